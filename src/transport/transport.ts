/**
 * The peer transport, as seen by a node. A member sends to each peer on two connections: one for
 * consensus, on which heartbeats and votes overtake larger frames, and one for snapshots. A frame
 * that cannot be sent immediately is dropped, because Raft retransmits.
 */
import type { LatencyCounts } from "../core/latency-histogram.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { TlsConfig } from "./peer-tls.ts";
import type { ConnectionProblem } from "./connection-problem.ts";

/** The handshake that each side sends before anything else. */
export interface Hello {
  readonly clusterId: string;
  readonly memberId: MemberId;
  readonly incarnation: string;
  readonly name: string;
  /** The address at which others dial the member. Empty if it does not listen. */
  readonly peerAddress: string;
  /** A random number, new for each start of the node. */
  readonly bootId: number;
  /** The range of peer protocol versions and the highest feature level that this member supports. */
  readonly minProtocol: number;
  readonly maxProtocol: number;
  readonly featureLevel: number;
  /** How long the member rejects votes after hearing from a leader. Leader leases depend on it. */
  readonly electionTimeoutMs: number;
}

/** A member to stay connected to. */
export interface PeerAddress {
  readonly id: MemberId;
  /** The address, as "host:port". Empty if the member only dials, and is reached on its own connection. */
  readonly address: string;
}

/** "urgent" frames overtake queued "bulk" frames. "snapshot" frames have their own connection. */
export type Lane = "urgent" | "bulk" | "snapshot";

/** Traffic with another member since it became a peer. Bytes are counted at the connection level. */
export interface PeerTraffic {
  readonly member: MemberId;
  readonly isUp: boolean;
  readonly sentBytes: number;
  readonly receivedBytes: number;
  /** Number of frames dropped because the connection was down or full. */
  readonly sendFailures: number;
  /** Round-trip times of pings. */
  readonly roundTrips: LatencyCounts;
}

/** An inbound connection that was rejected at the TLS level. */
export interface RejectedConnection {
  readonly ip: string;
  /** The subject of its certificate, if it presented one. */
  readonly certificate: string | undefined;
  readonly problem: string;
}

/** A request to whoever may be listening at an address, where most likely nobody is. */
export interface AddressProbe {
  readonly address: string;
  readonly request: Uint8Array;
  /** How long to wait for a connection, which a machine accepts even if the process is busy, and then for the response. */
  readonly connectMs: number;
  readonly responseMs: number;
}

/** What came of a probe at one of the address's endpoints. "refused" means that nothing listens there. */
export type ProbeOutcome = Uint8Array | "refused" | "unknown";

export interface TransportEvents {
  /**
   * Validates the peer's handshake, for both inbound and outbound connections. Returning a string
   * rejects it, and the string is sent to the peer.
   */
  admit(hello: Hello): string | undefined;
  /**
   * Responds to a request from a node that wants to join. `isTrusted` means that the requester
   * presented the join key or a certificate from the members' CA, or is on this machine. Returns
   * undefined if the request is not understood.
   */
  onRequest?(request: Uint8Array, isTrusted: boolean): Uint8Array | undefined;
  /** Receives a frame. The receiver owns the bytes, and nothing else modifies them. */
  onFrame(from: MemberId, lane: Lane, frame: Uint8Array): void;
  onUp(peer: MemberId, hello: Hello): void;
  onDown(peer: MemberId, reason: string): void;
  /**
   * Called when the address at which the peer was last connected no longer accepts a connection.
   * Unlike onDown, this suggests that the peer's process has exited. `isRefused` means that its machine said so.
   */
  onRedialFailed?(peer: MemberId, isRefused: boolean): void;
  /** Called when the peer has responded to a ping on the connection that this member dialed. */
  onPong?(peer: MemberId): void;
  /** Called with the reason whenever a connection to the peer fails or breaks. */
  onProblem?(peer: MemberId, problem: ConnectionProblem): void;
  /** Called when the peer rejects this member's handshake. */
  onRejected(peer: MemberId, reason: string): void;
  onRejectedConnection?(connection: RejectedConnection): void;
  /** Returns whether the cluster may have members that support only feature level 1. */
  mayHaveLevel1Peers?(): boolean;
}

/** One member's peer connections. The simulator has its own implementation. */
export interface Transport {
  /** Sets the members to stay connected to. Connections to and from any other member are closed. */
  setPeers(peers: readonly PeerAddress[]): void;
  /**
   * Sends a frame. Returns false if it was dropped because the connection is down or a limit was
   * reached.
   *
   * The bytes are not copied, and must not change until the peer has received them.
   */
  send(to: MemberId, lane: Lane, frame: readonly Uint8Array[]): boolean;
  /**
   * Sends all queued frames synchronously. Otherwise they are sent once the currently running code
   * finishes, in one write per peer.
   */
  flush(): void;
  /**
   * Sends a request to a member at "host:port" to which there is no peer connection. Resolves with
   * the response, or rejects with a PeerRequestError if there is none.
   */
  sendRequest?(address: string, request: Uint8Array): Promise<Uint8Array>;
  /** Opens the snapshot lane's connection in advance, which saves two round trips. Absent if the lane has no connection. */
  preconnectSnapshot?(to: MemberId): void;
  /** Pings a peer now, if it is connected. */
  ping(to: MemberId): void;
  /** Returns the measured round-trip time to a peer, or 0 if the connection is down. */
  roundTripMs(to: MemberId): number;
  /** Returns the bytes queued on the lane. */
  pendingBytes(to: MemberId, lane: Lane): number;
  /**
   * Uses new certificates for new connections, while open ones keep theirs. If the certificates are
   * invalid, throws INVALID_ARGUMENT and keeps the old ones. Absent if connections are never
   * encrypted.
   */
  setTls?(tls: TlsConfig): void;
  /** Returns the traffic with each peer. Absent if traffic is not metered. */
  traffic?(): readonly PeerTraffic[];
  /** Returns one message for each peer host name whose last lookup failed. Absent if there are no names. */
  unresolvedNames?(): readonly string[];
  /** The addresses on which this member listens, or undefined if it does not listen. */
  readonly listening: string | undefined;
  close(): Promise<void>;
}
