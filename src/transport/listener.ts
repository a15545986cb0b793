/**
 * Accepts inbound peer connections, on which this member receives.
 *
 * A connection is unauthenticated until its handshake is accepted, and gets few resources until
 * then: the number of such connections, their lifetime and their frame size are all limited.
 */
import { createServer, type Server, type Socket } from "node:net";
import { createServer as createTlsServer, type Server as TlsServer, type TLSSocket } from "node:tls";
import type { MemberId } from "../core/raft/configuration.ts";
import { EngineError, invalidArgument } from "../errors.ts";
import type { Timer } from "../host/clock.ts";
import { formatMemberPlaces, isLoopback, type MemberPlace } from "../host/address.ts";
import { sourceOf } from "../host/fair-share.ts";
import { listenAt, machineAddresses } from "../host/node-listening.ts";
import { sniffTls } from "../host/tls-sniffer.ts";
import { PeerConnection, KEEP_ALIVE_MS } from "./connection.ts";
import type { FrameLane } from "./frame.ts";
import { decodeControl, encodeAnswer, type ControlFrame, type LinkPurpose } from "./hello.ts";
import { protocolRefusal, type LinkContext } from "./outgoing-link.ts";
import {
  contextOptions,
  isTlsOptional,
  listenerOptions,
  refusalOfCaller,
  verifiesCallers,
  type LinkSecurity,
  type TlsConfig,
} from "./peer-tls.ts";
import { socketProblem } from "./socket-problem.ts";
import type { Hello, Lane, RefusedCaller } from "./transport.ts";

/** Events that a listener reports to its transport. */
export interface ListenerEvents {
  onFrame(from: MemberId, lane: Lane, frame: Uint8Array): void;
  /** Called when a member's handshake is accepted. `ip` is its source address, if it has one. */
  onAccepted(hello: Hello, ip: string | undefined): void;
  /**
   * Responds to a non-member. `isTrusted` means that the requester presented the join key or a
   * certificate from the members' CA, or is on this machine.
   */
  onQuestion(question: Uint8Array, isTrusted: boolean): Uint8Array | undefined;
  /** Called when a member rejects this member's handshake. */
  onRefused(member: MemberId, reason: string): void;
  onRefusedCaller(caller: RefusedCaller): void;
}

/** The accepting side tolerates silence for longer than the dialing side, which sends the pings. */
const ACCEPTED_PATIENCE = 3;
/** A rejected certificate's subject is truncated to this length in reports. */
const SUBJECT_MAX = 200;

/** A connection that is still handshaking. */
interface Stranger {
  readonly socket: Socket;
  connection: PeerConnection | undefined;
  timer: Timer | undefined;
  /** Identifies the connection once its TLS handshake completes. */
  readonly key: string;
}

/** A connection that has completed its handshake. */
interface Accepted {
  readonly connection: PeerConnection;
  readonly member: MemberId;
  readonly purpose: LinkPurpose;
}

/**
 * Chooses the handshake to evict: the oldest of the largest group, by source and by whether it has sent
 * anything. Evicting the oldest of all would let a flood of idle connections displace a member within
 * one round trip, before its handshake can finish.
 */
function victimOf(strangers: ReadonlySet<Stranger>): Stranger {
  const groups = new Map<string, Stranger[]>();
  for (const stranger of strangers) {
    const key = `${sourceOf(stranger.socket.remoteAddress ?? "local")} ${stranger.socket.bytesRead > 0}`;
    const group = groups.get(key) ?? [];
    groups.set(key, group);
    group.push(stranger);
  }
  return [...groups.values()].reduce((largest, group) => (group.length > largest.length ? group : largest))[0]!;
}

/** Accepts connections on any number of addresses. */
export class Listener {
  readonly #context: LinkContext;
  readonly #events: ListenerEvents;
  readonly #servers: Server[] = [];
  /** Does not listen. Accepted connections are handed to it for the TLS handshake. */
  readonly #tlsServer: TlsServer | undefined;
  #tls: LinkSecurity | undefined;
  /** Unauthenticated connections, oldest first. */
  readonly #strangers = new Set<Stranger>();
  readonly #strangersByKey = new Map<string, Stranger>();
  readonly #accepted = new Set<Accepted>();
  #closed = false;

  constructor(context: LinkContext, tls: LinkSecurity | undefined, events: ListenerEvents) {
    this.#context = context;
    this.#events = events;
    this.#tls = tls;
    if (tls !== undefined) {
      const options = { ...listenerOptions(tls), handshakeTimeout: context.limits.handshakeTimeoutMs };
      this.#tlsServer = createTlsServer(options, (socket) => this.#onSecure(socket));
      this.#tlsServer.on("tlsClientError", (error: NodeJS.ErrnoException, socket) => {
        const problem = "joinKeys" in tls ? "the peer did not present the join key" : socketProblem(error);
        // Many programs connect only to probe the port.
        if (error.code?.startsWith("ERR_SSL") === true) this.#tellRefused(socket, problem);
        socket.destroy();
      });
    }
  }

  /**
   * Listens on an additional address, and resolves with it and its bound port. Rejects with IN_USE,
   * or with INVALID_ARGUMENT if the address is not local or not allowed.
   */
  async listen(place: MemberPlace): Promise<MemberPlace> {
    const at = formatMemberPlaces([place]);
    try {
      // Without "exclusive", a node:cluster process would share the port with its siblings, and a
      // peer connection could land on any of them.
      const { servers, port } = await listenAt(() => this.#createServer("path" in place), place, { exclusive: true });
      this.#servers.push(...servers);
      return "path" in place ? place : { ...place, port };
    } catch (error) {
      if (EngineError.is(error)) throw error;
      const { code, message } = error as NodeJS.ErrnoException;
      if (code === "EADDRNOTAVAIL") {
        const own = machineAddresses().join(", ");
        const advice = "if the member has moved, listen on its new address, and it will announce that to the others";
        throw invalidArgument(
          "peer.listen",
          `cannot listen on ${at}: not an address of this machine (available: ${own}); ${advice}`,
        );
      }
      if (code !== "EADDRINUSE") throw invalidArgument("peer.listen", `cannot listen on ${at}: ${code ?? message}`);
      throw new EngineError("IN_USE", `${at} is in use`, { what: "port", at }, { cause: error });
    }
  }

  /** `isLocal` is true for a Unix domain socket, whose connections have no port. */
  #createServer(isLocal: boolean): Server {
    const options = { noDelay: true, keepAlive: true, keepAliveInitialDelay: KEEP_ALIVE_MS };
    return createServer(options, (socket) => this.#onConnection(socket, isLocal));
  }

  /** Numbers of handshaking and established connections. */
  get counts(): { readonly strangers: number; readonly accepted: number } {
    return { strangers: this.#strangers.size, accepted: this.#accepted.size };
  }

  /** Sets the certificates for new connections. */
  setTls(tls: TlsConfig): void {
    this.#tlsServer?.setSecureContext(contextOptions(tls));
    this.#tls = tls;
  }

  closeMember(member: MemberId, reason: string): void {
    for (const accepted of this.#accepted) if (accepted.member === member) accepted.connection.close(reason);
  }

  beat(): void {
    for (const { connection } of this.#accepted) connection.beat(false, this.#context.limits.beatsSilentMax * ACCEPTED_PATIENCE);
  }

  async close(): Promise<void> {
    this.#closed = true;
    for (const stranger of this.#strangers) this.#drop(stranger, "the transport is closing");
    for (const { connection } of this.#accepted) connection.close("the transport is closing");
    await Promise.all(this.#servers.map((server) => new Promise((resolve) => server.close(resolve))));
  }

  #onConnection(socket: Socket, isLocal: boolean): void {
    // Without an error listener, Node.js would raise an uncaught exception.
    socket.on("error", () => {});
    const key = `${socket.remoteAddress}|${socket.remotePort}`;
    if (this.#closed || (socket.remotePort === undefined && !isLocal)) {
      socket.destroy();
      return;
    }
    if (this.#strangers.size >= this.#context.limits.strangersMax)
      this.#drop(victimOf(this.#strangers), "too many pending handshakes");
    const stranger: Stranger = { socket, connection: undefined, timer: undefined, key };
    this.#strangers.add(stranger);
    this.#strangersByKey.set(key, stranger);
    socket.once("close", () => this.#drop(stranger, "connection lost"));
    stranger.timer = this.#context.clock.setTimer(this.#context.limits.handshakeTimeoutMs, () =>
      this.#drop(stranger, "handshake timed out"),
    );
    const onTls = (): void => void this.#tlsServer!.emit("connection", socket);
    const onPlaintext = (): void => this.#converse(stranger, socket);
    if (this.#tls === undefined) onPlaintext();
    else if (isTlsOptional(this.#tls)) sniffTls(socket, onTls, onPlaintext);
    else onTls();
  }

  #onSecure(socket: TLSSocket): void {
    const stranger = this.#strangersByKey.get(`${socket.remoteAddress}|${socket.remotePort}`);
    const refusal = refusalOfCaller(socket, this.#tls!);
    if (refusal !== undefined) this.#tellRefused(socket, refusal);
    if (stranger === undefined || stranger.connection !== undefined || refusal !== undefined) {
      socket.on("error", () => {});
      socket.destroy();
    } else this.#converse(stranger, socket);
  }

  #tellRefused(socket: TLSSocket, problem: string): void {
    const certificate = socket.getPeerX509Certificate()?.subject?.replaceAll("\n", ", ").slice(0, SUBJECT_MAX);
    this.#events.onRefusedCaller({ ip: socket.remoteAddress ?? "unknown", certificate, problem });
  }

  #converse(stranger: Stranger, socket: Socket): void {
    let accepted: Accepted | undefined;
    const connection: PeerConnection = new PeerConnection(socket, this.#context.limits, {
      onFrame: (lane, body) => {
        if (accepted === undefined) {
          accepted = this.#onFirstFrame(stranger, connection, lane, body);
          // The acceptance callback may have closed the connection, and `accepted` was not set yet
          // when onClosed ran.
          if (accepted !== undefined && connection.isClosed) this.#accepted.delete(accepted);
        } else this.#onFrame(accepted, lane, body);
      },
      onClosed: () => {
        this.#forget(stranger);
        if (accepted !== undefined) this.#accepted.delete(accepted);
      },
    });
    stranger.connection = connection;
  }

  #onFirstFrame(stranger: Stranger, connection: PeerConnection, lane: FrameLane, body: Uint8Array): Accepted | undefined {
    const control = lane === "control" ? decodeControl(body) : undefined;
    if (control?.kind === "question") {
      const isTrusted = verifiesCallers(this.#tls) || isLoopback(stranger.socket.remoteAddress ?? "localhost");
      const answer = this.#events.onQuestion(control.bytes, isTrusted);
      if (answer === undefined) connection.close("unrecognized request");
      else connection.finish(encodeAnswer(answer));
      return undefined;
    }
    if (control?.kind !== "hello") {
      connection.close("the first frame was not a hello");
      return undefined;
    }
    const refusal = this.#judge(control.hello, control.wanted);
    if (connection.isClosed) return undefined;
    if (refusal !== undefined) {
      // The connection stays unauthenticated, so the handshake timeout still applies.
      connection.refuse(refusal);
      return undefined;
    }
    this.#forget(stranger);
    const { purpose, hello } = control;
    const accepted: Accepted = { connection, member: hello.memberId, purpose };
    // A peer redials only after abandoning its previous connection.
    for (const older of this.#accepted) {
      if (older.member === accepted.member && older.purpose === purpose) older.connection.close("replaced by a newer connection");
    }
    this.#accepted.add(accepted);
    connection.meterBy(this.#context.meter(hello.memberId));
    connection.sendHello(this.#context.hello(), purpose);
    connection.open();
    this.#events.onAccepted(hello, stranger.socket.remoteAddress?.replace(/^::ffff:(?=\d+\.)/, ""));
    return accepted;
  }

  #judge(hello: Hello, wanted: MemberId | undefined): string | undefined {
    const own = this.#context.hello();
    if (hello.memberId === own.memberId) return `a process with the same member ID dialed ${own.name}`;
    if (this.#accepted.size >= this.#context.limits.acceptedMax) return `${own.name} has too many connections`;
    const refusal = protocolRefusal(own, hello) ?? this.#context.judge(hello);
    // The dialer must not mistake this rejection for one from the member that it wanted. A member
    // of another cluster may still say so, because its ID means nothing to the dialer.
    return refusal?.startsWith("cluster:") === true ? refusal : (this.#refuseMisdialled(wanted) ?? refusal);
  }

  /**
   * Rejects a dial that was meant for another member. Accepting it would replace the dialer's real
   * connection to this member.
   */
  #refuseMisdialled(wanted: MemberId | undefined): string | undefined {
    const { memberId, name } = this.#context.hello();
    if (wanted === undefined || wanted === memberId) return undefined;
    return `found member ${memberId} (${name}) at the address of member ${wanted}`;
  }

  #onFrame(accepted: Accepted, lane: FrameLane, body: Uint8Array): void {
    if (lane === "control") this.#onControl(accepted, decodeControl(body));
    else if ((lane === "snapshot") === (accepted.purpose === "snapshot")) this.#events.onFrame(accepted.member, lane, body);
    else accepted.connection.close(`unexpected frame on lane ${lane} of the ${accepted.purpose} connection`);
  }

  #onControl({ connection, member }: Accepted, control: ControlFrame | undefined): void {
    switch (control?.kind) {
      case "ping":
        connection.answerPing();
        return;
      case "refusal":
        connection.close("rejected by the peer");
        this.#events.onRefused(member, control.reason);
        return;
      case "pong":
      case "unknown":
        return;
      case "hello":
      case "question":
      case "answer":
      case undefined:
        connection.close("unexpected control frame");
    }
  }

  #drop(stranger: Stranger, reason: string): void {
    if (!this.#strangers.has(stranger)) return;
    this.#forget(stranger);
    if (stranger.connection !== undefined) stranger.connection.close(reason);
    // With TLS, this socket no longer owns its handle. Destroying it also closes the TLS socket.
    stranger.socket.destroy();
  }

  #forget(stranger: Stranger): void {
    stranger.timer?.cancel();
    this.#strangers.delete(stranger);
    if (this.#strangersByKey.get(stranger.key) === stranger) this.#strangersByKey.delete(stranger.key);
  }
}
