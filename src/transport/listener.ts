/**
 * Accepts inbound peer connections, on which this member receives.
 *
 * A connection is unauthenticated until its handshake is accepted, and gets few resources until
 * then: the number of such connections, their lifetime and their frame size are all limited.
 */
import type { Server, Socket } from "node:net";
import type { Server as TlsServer, TLSSocket } from "node:tls";
import { createTcpServer, createTlsServer } from "../host/node-builtins.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import { EngineError, invalidArgument } from "../errors.ts";
import type { Timer } from "../host/time/clock.ts";
import { formatMemberEndpoints, isLoopback, type MemberEndpoint } from "../host/network/address.ts";
import { networkSource } from "../host/memory/fair-share.ts";
import { listenAt, machineAddresses } from "../host/network/node-listener.ts";
import { sniffTls } from "../host/tls/tls-sniffer.ts";
import { PeerConnection } from "./peer-connection.ts";
import { PEER_TCP_KEEP_ALIVE_MS } from "./limits.ts";
import type { FrameLane } from "./frame.ts";
import {
  decodeControl,
  encodeControlResponse,
  encodeRejection,
  encodeHello,
  type ControlFrame,
  type ConnectionPurpose,
} from "./control-frames.ts";
import { checkProtocol, type PeerContext } from "./outbound-connection.ts";
import {
  checkPlaintextPeer,
  contextOptions,
  listenerOptions,
  usesJoinKey,
  verifyInboundPeer,
  verifiesInboundPeers,
  type PeerSecurity,
  type TlsConfig,
} from "./peer-tls.ts";
import { describeSocketError, wrongMemberRejection } from "./socket-errors.ts";
import type { ReturnPath } from "./return-path.ts";
import type { Hello } from "./transport.ts";
import { assert } from "../core/assert.ts";
import { formatHandshakeRejection, parseHandshakeRejection } from "./handshake-rejection.ts";

/** A rejected certificate's subject is truncated to this length in reports. */
const REJECTED_SUBJECT_LENGTH_MAX = 200;
/** The accepting side tolerates silence this many times longer than the dialing side, which sends the pings. */
const INBOUND_SILENCE_FACTOR = 3;

interface ListenerHost {
  /** Called when a member's handshake is accepted. `ip` is its source address, if it has one. */
  onAccepted(hello: Hello, ip: string | undefined): void;
  /** Returns undefined unless the member is a peer without an address. */
  returnPath(member: MemberId): ReturnPath | undefined;
}

interface PendingHandshake {
  readonly socket: Socket;
  connection: PeerConnection | undefined;
  timer: Timer | undefined;
  /** Identifies the connection once its TLS handshake completes. */
  readonly key: string;
  isPlaintextFallback?: true;
}

interface InboundConnection {
  readonly connection: PeerConnection;
  readonly member: MemberId;
  readonly hello: Hello;
  readonly purpose: ConnectionPurpose;
}

/**
 * Chooses the handshake to evict: the oldest of the largest set, by source and by whether it has sent
 * anything. Evicting the oldest of all would let a flood of idle connections displace a member within
 * one round trip, before its handshake can finish.
 */
function chooseEviction(handshakes: ReadonlySet<PendingHandshake>): PendingHandshake {
  const bySource = Map.groupBy(
    handshakes,
    ({ socket }) => `${networkSource(socket.remoteAddress ?? "local")} ${socket.bytesRead > 0}`,
  );
  return [...bySource.values()].reduce((largest, alike) => (alike.length > largest.length ? alike : largest))[0]!;
}

export class Listener {
  readonly #context: PeerContext;
  readonly #host: ListenerHost;
  readonly #servers: Server[] = [];
  /** Does not listen. Accepted connections are handed to it for the TLS handshake. */
  readonly #tlsServer: TlsServer | undefined;
  #tls: PeerSecurity | undefined;
  /** Unauthenticated connections, oldest first. */
  readonly #handshakes = new Set<PendingHandshake>();
  readonly #accepted = new Set<InboundConnection>();
  #closed = false;

  constructor(context: PeerContext, tls: PeerSecurity | undefined, host: ListenerHost) {
    this.#context = context;
    this.#host = host;
    this.#tls = tls;
    if (tls !== undefined) {
      const options = { ...listenerOptions(tls), handshakeTimeout: context.limits.handshakeTimeoutMs };
      this.#tlsServer = createTlsServer(options, (socket) => this.#onSecure(socket));
      this.#tlsServer.on("tlsClientError", (error: NodeJS.ErrnoException, socket) => {
        // Many programs connect only to probe the port.
        if (error.code?.startsWith("ERR_SSL") === true) this.#reportRejected(socket, describeSocketError(error));
        socket.destroy();
      });
    }
  }

  /**
   * Listens on an additional address, and resolves with it and its bound port. Rejects with IN_USE,
   * or with INVALID_ARGUMENT if the address is not local or not allowed.
   */
  async listen(endpoint: MemberEndpoint): Promise<MemberEndpoint> {
    const address = formatMemberEndpoints([endpoint]);
    const options = { noDelay: true, keepAlive: true, keepAliveInitialDelay: PEER_TCP_KEEP_ALIVE_MS };
    const createServer = (): Server => createTcpServer(options, (socket) => this.#onConnection(socket, "path" in endpoint));
    try {
      // Without "exclusive", a node:cluster process would share the port with its siblings, and a
      // peer connection could land on any of them.
      const { servers, port } = await listenAt(createServer, endpoint, { exclusive: true });
      this.#servers.push(...servers);
      return "path" in endpoint ? endpoint : { ...endpoint, port };
    } catch (error) {
      if (EngineError.is(error)) throw error;
      const { code, message } = error as NodeJS.ErrnoException;
      if (code === "EADDRNOTAVAIL") {
        const localAddresses = machineAddresses().join(", ");
        const advice = "if the member has moved, listen on its new address, and it will announce that to the others";
        throw invalidArgument(
          "peer.listen",
          `cannot listen on ${address}: not an address of this machine (available: ${localAddresses}); ${advice}`,
        );
      }
      if (code !== "EADDRINUSE") throw invalidArgument("peer.listen", `cannot listen on ${address}: ${code ?? message}`);
      throw new EngineError("IN_USE", `${address} is in use`, { resource: "port", location: address }, { cause: error });
    }
  }

  hasAccepted(member: MemberId): boolean {
    return [...this.#accepted].some((each) => each.member === member);
  }

  /** Numbers of handshaking and established connections. */
  get counts(): { readonly handshaking: number; readonly accepted: number } {
    return { handshaking: this.#handshakes.size, accepted: this.#accepted.size };
  }

  /** Sets the certificates for new connections. */
  setTls(tls: TlsConfig): void {
    this.#tlsServer?.setSecureContext(contextOptions(tls));
    this.#tls = tls;
  }

  /** Closes the connections of all other members, including those that were admitted and never became peers. */
  retainMembers(members: ReadonlyMap<MemberId, unknown>): void {
    for (const { member, connection } of this.#accepted) if (!members.has(member)) connection.close("no longer a peer");
  }

  /** Hands the member's connection to its return path, if it has both. Either may come first. */
  offerReturnPath(member: MemberId): void {
    const path = this.#host.returnPath(member);
    if (path === undefined || path.isUp) return;
    const accepted = [...this.#accepted].find((each) => each.member === member && each.purpose === "consensus");
    if (accepted?.hello.peerAddress === "") path.onAccepted(accepted.connection, accepted.hello);
  }

  checkLiveness(): void {
    for (const { connection } of this.#accepted)
      connection.beat(this.#context.limits.maxSilentIntervals * INBOUND_SILENCE_FACTOR, { sendsPings: false });
  }

  async close(): Promise<void> {
    this.#closed = true;
    for (const handshake of this.#handshakes) this.#drop(handshake, "the transport is closing");
    for (const { connection } of this.#accepted) connection.close("the transport is closing");
    await Promise.all(this.#servers.map((server) => new Promise((resolve) => server.close(resolve))));
  }

  /** `isLocal` is true for a Unix domain socket, whose connections have no port. */
  #onConnection(socket: Socket, isLocal: boolean): void {
    // Without an error listener, Node.js would raise an uncaught exception.
    socket.on("error", () => {});
    const key = `${socket.remoteAddress}|${socket.remotePort}`;
    if (this.#closed || (socket.remotePort === undefined && !isLocal)) return void socket.destroy();
    if (this.#handshakes.size >= this.#context.limits.maxHandshakes)
      this.#drop(chooseEviction(this.#handshakes), "too many pending handshakes");
    assert(this.#handshakes.size < this.#context.limits.maxHandshakes, "an eviction frees a slot for the new handshake");
    const handshake: PendingHandshake = { socket, connection: undefined, timer: undefined, key };
    this.#handshakes.add(handshake);
    socket.once("close", () => this.#drop(handshake, "connection lost"));
    handshake.timer = this.#context.clock.setTimer(this.#context.limits.handshakeTimeoutMs, () =>
      this.#drop(handshake, "handshake timed out"),
    );
    const onTls = (): void => void this.#tlsServer!.emit("connection", socket);
    const onPlaintext = (): void => this.#startHandshake(handshake, socket);
    const onFallback = (): void => {
      handshake.isPlaintextFallback = true;
      onPlaintext();
    };
    if (this.#tls === undefined || isLocal) onPlaintext();
    else if (this.#context.mayUsePlaintext()) sniffTls(socket, onTls, onFallback);
    else onTls();
  }

  #onSecure(socket: TLSSocket): void {
    const handshake = [...this.#handshakes].findLast(({ key }) => key === `${socket.remoteAddress}|${socket.remotePort}`);
    const rejection = verifyInboundPeer(socket, this.#tls!);
    if (rejection !== undefined) this.#reportRejected(socket, rejection);
    if (handshake === undefined || handshake.connection !== undefined || rejection !== undefined) {
      socket.on("error", () => {});
      socket.destroy();
    } else this.#startHandshake(handshake, socket);
  }

  #reportRejected(socket: TLSSocket, reason: string): void {
    const problem = usesJoinKey(this.#tls) ? "the peer did not present the join key" : reason;
    const certificate = socket.getPeerX509Certificate()?.subject?.replaceAll("\n", ", ").slice(0, REJECTED_SUBJECT_LENGTH_MAX);
    this.#context.events.onRejectedConnection?.({ ip: socket.remoteAddress ?? "unknown", certificate, problem });
  }

  #startHandshake(handshake: PendingHandshake, socket: Socket): void {
    let accepted: InboundConnection | undefined;
    const connection: PeerConnection = new PeerConnection(socket, this.#context.limits, {
      onFrame: (lane, body) => {
        if (accepted === undefined) {
          accepted = this.#onFirstFrame(handshake, lane === "control" ? decodeControl(body) : undefined);
          // The acceptance callback may have closed the connection, and `accepted` was not set yet
          // when onClosed ran.
          if (accepted !== undefined && connection.isClosed) this.#accepted.delete(accepted);
          if (accepted !== undefined) this.offerReturnPath(accepted.member);
        } else this.#onFrame(accepted, lane, body);
      },
      onClosed: (reason) => {
        this.#untrack(handshake);
        if (accepted === undefined) return;
        this.#accepted.delete(accepted);
        this.#host.returnPath(accepted.member)?.onClosed(connection, reason);
      },
    });
    handshake.connection = connection;
  }

  #onFirstFrame(handshake: PendingHandshake, control: ControlFrame | undefined): InboundConnection | undefined {
    const connection = handshake.connection!;
    if (handshake.isPlaintextFallback && !this.#context.mayUsePlaintext()) {
      connection.close("plaintext is no longer allowed");
      return undefined;
    }
    if (control?.kind === "request") {
      const isTrusted = verifiesInboundPeers(this.#tls) || isLoopback(handshake.socket.remoteAddress ?? "localhost");
      const response = this.#context.events.onRequest?.(control.bytes, isTrusted);
      if (response === undefined) connection.close("unrecognized request");
      else connection.finish(encodeControlResponse(response));
      return undefined;
    }
    if (control?.kind !== "hello") {
      connection.close("the first frame was not a hello");
      return undefined;
    }
    const rejection =
      (handshake.isPlaintextFallback && checkPlaintextPeer(this.#tls, control.hello.featureLevel)) ??
      this.#checkHello(control.hello, control.target);
    if (connection.isClosed) return undefined;
    if (rejection !== undefined) {
      // The connection stays unauthenticated, so the handshake timeout still applies.
      connection.finish(encodeRejection(rejection));
      return undefined;
    }
    this.#untrack(handshake);
    const { purpose, hello } = control;
    const accepted: InboundConnection = { connection, member: hello.memberId, hello, purpose };
    // A peer redials only after abandoning its previous connection.
    for (const older of this.#accepted) {
      if (older.member === accepted.member && older.purpose === purpose) older.connection.close("replaced by a newer connection");
    }
    this.#accepted.add(accepted);
    connection.sendControl(encodeHello(this.#context.hello(), purpose));
    connection.open(this.#context.meter(hello.memberId));
    this.#host.onAccepted(hello, handshake.socket.remoteAddress?.replace(/^::ffff:(?=\d+\.)/, ""));
    return accepted;
  }

  #checkHello(hello: Hello, target: MemberId | undefined): string | undefined {
    const local = this.#context.hello();
    if (hello.memberId === local.memberId) return formatHandshakeRejection("sameId", `dialed ${local.name}`);
    if (this.#accepted.size >= this.#context.limits.maxAccepted) return `${local.name} has too many connections`;
    const rejection = checkProtocol(local, hello) ?? this.#context.events.admit(hello);
    // Member IDs from another cluster mean nothing to the dialer.
    const isOtherCluster = rejection !== undefined && parseHandshakeRejection(rejection).code === "cluster";
    if (target === undefined || target === local.memberId || isOtherCluster) return rejection;
    // Accepting a dial that was meant for another member would replace the dialer's real connection to this one. This takes
    // precedence, so that the dialer does not attribute any other rejection to the member that it wanted.
    return wrongMemberRejection(local, target);
  }

  #onFrame(accepted: InboundConnection, lane: FrameLane, body: Uint8Array): void {
    if (lane === "control") this.#onControl(accepted, decodeControl(body));
    else if ((lane === "snapshot") === (accepted.purpose === "snapshot"))
      this.#context.events.onFrame(accepted.member, lane, body);
    else accepted.connection.close(`unexpected frame on lane ${lane} of the ${accepted.purpose} connection`);
  }

  #onControl({ connection, member }: InboundConnection, control: ControlFrame | undefined): void {
    switch (control?.kind) {
      case "ping":
        return connection.sendPong();
      case "rejection":
        connection.close("rejected by the peer");
        this.#context.events.onRejected(member, control.reason);
        return;
      case "pong":
        return this.#host.returnPath(member)?.onPong();
      case "unknown":
        return;
      case "hello":
      case "request":
      case "response":
      case undefined:
        connection.close("unexpected control frame");
    }
  }

  #drop(handshake: PendingHandshake, reason: string): void {
    if (!this.#handshakes.has(handshake)) return;
    this.#untrack(handshake);
    handshake.connection?.close(reason);
    // With TLS, this socket no longer owns its handle. Destroying it also closes the TLS socket.
    handshake.socket.destroy();
  }

  #untrack(handshake: PendingHandshake): void {
    handshake.timer?.cancel();
    this.#handshakes.delete(handshake);
  }
}
