/**
 * Links between members, as a node sees them. A member sends to a peer on two connections: one for
 * consensus, on which heartbeats and votes overtake larger frames, and one for snapshots. A frame
 * that cannot be sent at once is dropped, because Raft sends it again.
 */
import type { CallTimes } from "../core/time-histogram.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { TlsConfig } from "./peer-tls.ts";

/** The hello that each side sends before anything else. */
export interface Hello {
  readonly clusterId: string;
  readonly memberId: MemberId;
  readonly incarnation: string;
  readonly name: string;
  /** Where others dial the member. It is empty if it listens nowhere. */
  readonly peerAddress: string;
  /** A random number for each start of the node. */
  readonly bootId: number;
  /**
   * The versions of the protocol between members that this one supports, and the features that its
   * state can express.
   */
  readonly protocolMin: number;
  readonly protocolMax: number;
  readonly featureLevel: number;
  /**
   * For how long the member keeps to a leader that it has heard from. Leader leases depend on it.
   */
  readonly electionTimeoutMs: number;
}

/** A member to keep links to. */
export interface PeerAddress {
  readonly id: MemberId;
  /** The address, as "host:port". */
  readonly address: string;
}

/**
 * "urgent" frames overtake "bulk" frames that wait. "snapshot" frames have their own connection.
 */
export type Lane = "urgent" | "bulk" | "snapshot";

/**
 * The traffic between this member and another since the other became a peer. The bytes are those
 * of the connections.
 */
export interface PeerTraffic {
  readonly member: MemberId;
  readonly isUp: boolean;
  readonly sentBytes: number;
  readonly receivedBytes: number;
  /** The number of frames that were dropped because the link was down or full. */
  readonly sendFailures: number;
  /** How long the answers to pings took. */
  readonly roundTrips: CallTimes;
}

/** Somebody who has called this member and was refused because of TLS. */
export interface RefusedCaller {
  readonly ip: string;
  /** Whom its certificate names, if it has shown one. */
  readonly certificate: string | undefined;
  readonly problem: string;
}

/** The events that a transport reports to its node. */
export interface TransportEvents {
  /**
   * Decides on the hello of the other side, for incoming and outgoing connections. A text refuses
   * it and is sent to the other side.
   */
  judge(hello: Hello): string | undefined;
  /**
   * Answers a question of somebody who is no member and wants to be. `isTrusted` says that the
   * asker has shown a certificate of the members' authority or the join key, or is on this
   * machine. Returns undefined if the question is not understood.
   */
  onQuestion?(question: Uint8Array, isTrusted: boolean): Uint8Array | undefined;
  /** Receives a frame. The bytes belong to the receiver, and nobody else changes them. */
  onFrame(from: MemberId, lane: Lane, frame: Uint8Array): void;
  onUp(peer: MemberId, hello: Hello): void;
  onDown(peer: MemberId, reason: string): void;
  /**
   * Called each time when no connection to the peer could be made, or when it broke. The text says
   * why.
   */
  onProblem?(peer: MemberId, problem: string): void;
  /** Called when the other side has refused the hello of this member. */
  onRefused(peer: MemberId, reason: string): void;
  onRefusedCaller?(caller: RefusedCaller): void;
}

/** The links of one member. The simulator has another implementation. */
export interface Transport {
  /** Sets the members to keep links to. The links of a removed peer are closed. */
  setPeers(peers: readonly PeerAddress[]): void;
  /**
   * Sends a frame. Returns false if it was dropped because the link is down or a bound is reached.
   *
   * The bytes must not change until `written` was called. It is always called exactly once, and
   * never during send().
   */
  send(to: MemberId, lane: Lane, frame: readonly Uint8Array[], written?: () => void): boolean;
  /**
   * Sends everything that waits for other members during this call. Without this call, the frames
   * leave after the code that is running, with one write for each peer.
   */
  flush(): void;
  /**
   * Asks a member to which there is no link, at "host:port". Resolves with its answer. Rejects with
   * UNAVAILABLE if there is none.
   */
  ask?(address: string, question: Uint8Array): Promise<Uint8Array>;
  /** Returns the bytes that wait on the lane. */
  pendingBytes(to: MemberId, lane: Lane): number;
  /**
   * Uses new certificates for later connections. Open connections keep theirs. If the new ones are
   * invalid, it throws INVALID_ARGUMENT and keeps the old ones. The method is absent if links are
   * never encrypted.
   */
  setTls?(tls: TlsConfig): void;
  /** Returns the traffic with each peer. It is absent if nobody counts it. */
  traffic?(): readonly PeerTraffic[];
  /** The places at which this member listens, or undefined if it does not listen. */
  readonly listening: string | undefined;
  close(): Promise<void>;
}
