/**
 * An outbound peer connection, which this member dials and keeps open. The consensus connection is
 * dialed at startup, and the snapshot connection on demand.
 *
 * Only the dialing side sends messages, so each direction between two members fails and recovers
 * independently, and simultaneous dials are harmless.
 *
 *   idle -> dialling -> up -> waiting -> dialling -> ...
 *
 * "dialling" ends in "up" once both handshakes are accepted, and otherwise in "waiting". "waiting"
 * ends after a backoff, or when the peer shows that it is alive (nudge). For snapshots, it ends in
 * "idle".
 */
import { isIP } from "node:net";
import type { MemberId } from "../core/raft/configuration.ts";
import type { Clock, Timer } from "../host/clock.ts";
import type { Random } from "../host/random.ts";
import type { MemberPlace } from "../host/address.ts";
import { nextBackoff, withJitter } from "../host/backoff.ts";
import { PeerConnection } from "./connection.ts";
import type { FrameLane } from "./frame.ts";
import { commonProtocol, decodeControl, type LinkPurpose } from "./hello.ts";
import type { TransportLimits } from "./limits.ts";
import type { PeerResolver } from "./peer-resolver.ts";
import { explainClosed } from "./socket-problem.ts";
import { dial, isTlsOptional, type DialTarget, type DialTls } from "./peer-tls.ts";
import type { TrafficMeter } from "./traffic-meter.ts";
import type { Hello, Lane } from "./transport.ts";

/** Context shared by all of a transport's connections. */
export interface LinkContext {
  readonly clock: Clock;
  readonly random: Random;
  readonly limits: TransportLimits;
  readonly resolver: PeerResolver;
  hello(): Hello;
  judge(hello: Hello): string | undefined;
  /** Returns undefined if the member is not a peer. */
  meter(member: MemberId): TrafficMeter | undefined;
  /** Returns the current certificates, or undefined if peer connections are not encrypted. */
  tls(): DialTls | undefined;
  /** Addresses at which any of the members may be found. */
  readonly hints: readonly MemberPlace[];
  /** Returns the member's last inbound dial, if there was one. */
  lastCall(member: MemberId): PeerCall | undefined;
}

/** What a peer revealed about itself when it dialed this member. */
export interface PeerCall {
  /** Its source address. A Unix domain socket has none. */
  readonly ip: string | undefined;
  /** Its advertised peer addresses. */
  readonly places: readonly MemberPlace[];
}

/** Timeout for the first dial back to a peer that connected from an unexpected address. */
const CALL_BACK_MS = 1_000;

/** Events that an outbound connection reports to its transport. */
export interface OutgoingLinkEvents {
  onUp(hello: Hello): void;
  /** Called once after onUp. */
  onDown(reason: string): void;
  onRefused(reason: string): void;
  /** The connection could not be established, or it broke. */
  onProblem(problem: string): void;
}

/** The outbound connection to one peer, for one purpose. */
export class OutgoingLink {
  readonly #context: LinkContext;
  readonly #peer: MemberId;
  /** The peer's addresses, which are tried in sequence. */
  readonly #places: readonly MemberPlace[];
  readonly #purpose: LinkPurpose;
  readonly #events: OutgoingLinkEvents;
  #state: "idle" | "dialling" | "up" | "waiting" | "closed" = "idle";
  #connection: PeerConnection | undefined;
  #timer: Timer | undefined;
  /** Number of failures since the last connection that survived at least one beat. */
  #backoffMs = 0;
  /** Index of the next dial among all targets. */
  #attempts = 0;
  /** The target of the last dial. */
  #target: DialTarget | undefined;
  /**
   * Whether the last dial went to an address known only from the peer's inbound dial. Another
   * process may respond there, so a rejection says nothing about the peer and the next address is
   * tried immediately.
   */
  #isGuess = false;
  /** The boot ID of the remote process, while the connection is up. */
  #bootId = 0;
  /**
   * The peer dialed us during this dial. It may have rejected ours just before, when it did not
   * know this member yet.
   */
  #wasCalled = false;
  /** Why either side rejected the other during the last dial. */
  #refusal: string | undefined;
  /** Why none of the peer's own addresses can be dialed. */
  #unknown: string | undefined;
  #beatsIdle = 0;
  /** When the last ping was sent, if it is still unacknowledged. */
  #askedAt: number | undefined;
  #lastFailure: string | undefined;
  /** With optional TLS: whether the next dial uses plaintext. */
  #usesPlaintext = false;
  /** With optional TLS: the target accepted the TCP connection, so the other mode is worth trying there. */
  #mayFallBack = false;

  constructor(
    context: LinkContext,
    peer: { readonly id: MemberId; readonly places: readonly MemberPlace[] },
    purpose: LinkPurpose,
    events: OutgoingLinkEvents,
  ) {
    this.#context = context;
    this.#peer = peer.id;
    this.#places = peer.places;
    this.#purpose = purpose;
    this.#events = events;
  }

  get isUp(): boolean {
    return this.#state === "up";
  }

  /** Why the last dial failed or the last connection closed. Undefined while a connection is up. */
  get lastFailure(): string | undefined {
    return this.#lastFailure;
  }

  /** Sends a frame. Returns false if it was dropped, in which case `written` is not called. */
  send(lane: Lane, parts: readonly Uint8Array[], written: (() => void) | undefined): boolean {
    if (this.#purpose === "snapshot") {
      if (this.#state === "idle") this.start();
      // Frames sent while dialing are queued until the connection is up, and dropped if the dial
      // fails.
      if (this.#state === "dialling" && this.#refusal !== undefined) return false;
    } else if (this.#state !== "up") return false;
    this.#beatsIdle = 0;
    return this.#connection?.queue.offer(lane, parts, written) ?? false;
  }

  flush(): void {
    this.#connection?.queue.flush();
  }

  pendingBytes(lane: Lane): number {
    return this.#connection?.queue.pendingBytes(lane) ?? 0;
  }

  /** Starts dialing. Idempotent. */
  start(): void {
    if (this.#state !== "idle") return;
    this.#dial();
  }

  /**
   * Cuts the backoff short, because the peer has just dialed this member and is evidently alive. It
   * may have moved, so its source address is tried first.
   *
   * A new `bootId` means that the peer has restarted and the old connection is dead, so that is
   * closed immediately. Otherwise it would take many seconds to notice, because a machine that
   * loses power does not close its connections.
   */
  nudge(bootId: number): void {
    if (this.#state === "up" && bootId !== this.#bootId) this.#connection?.close("the peer restarted");
    this.#wasCalled = true;
    this.#dialNow();
  }

  /** Ends a backoff, and aborts a dial to an address that the peer has left. */
  #dialNow(): void {
    if (this.#purpose === "snapshot") return;
    const { own, called, guessed } = this.#targets();
    const likely = called.length > 0 ? called.slice(0, 1) : [...own, ...guessed];
    const isElsewhere = !likely.some((target) => isSameTarget(target, this.#target));
    if (this.#state === "dialling" && isElsewhere) {
      this.#mayFallBack = false;
      this.#connection?.close("the peer moved to another address");
    }
    if (this.#state !== "waiting") return;
    if (called.length > 0) this.#attempts = 0;
    this.#timer?.cancel();
    this.#dial();
  }

  /** Called when a host's addresses are resolved or change. */
  onResolved(host: string): void {
    if (this.#places.some((place) => "host" in place && place.host === host)) this.#dialNow();
  }

  beat(): void {
    const connection = this.#connection;
    if (this.#state !== "up" || connection === undefined) return;
    this.#backoffMs = 0;
    const { limits } = this.#context;
    if (this.#purpose === "snapshot") {
      this.#beatsIdle = connection.queue.pendingBytes("snapshot") === 0 ? this.#beatsIdle + 1 : 0;
      if (this.#beatsIdle > limits.beatsIdleMax) {
        connection.close("idle");
        return;
      }
    }
    this.#askedAt ??= this.#context.clock.now();
    connection.beat(true, this.#purpose === "snapshot" ? limits.beatsSilentSnapshotMax : limits.beatsSilentMax);
  }

  /** Closes the connection permanently. */
  close(reason: string): void {
    const connection = this.#connection;
    const wasUp = this.#state === "up";
    this.#state = "closed";
    this.#timer?.cancel();
    this.#connection = undefined;
    connection?.close(reason);
    if (wasUp) this.#events.onDown(reason);
  }

  /**
   * Returns the dial targets for the peer's addresses. `called` lists where its last inbound dial
   * shows it to be instead, for example when a container has restarted with a new address and DNS
   * still has the old one. `guessed` is for a peer that still advertises its old IP address, or
   * that has moved together with all the others.
   */
  #targets(): Readonly<Record<"own" | "called" | "guessed", readonly DialTarget[]>> {
    const { resolver, hints } = this.#context;
    const resolved = (all: readonly MemberPlace[]): readonly DialTarget[] =>
      all.flatMap((place): readonly DialTarget[] =>
        "path" in place ? [place] : resolver.addresses(place.host).map((ip) => ({ ip, ...place })),
      );
    const own = resolved(this.#places);
    const { ip: caller, places = [] } = this.#context.lastCall(this.#peer) ?? {};
    const isKnown = caller === undefined || own.some((target) => "ip" in target && target.ip === caller);
    const called = places.flatMap((place): readonly DialTarget[] => {
      if ("path" in place) return [place];
      if (isIP(place.host) !== 0) return [{ ip: place.host, ...place }];
      return isKnown ? [] : [{ ip: caller, ...place }];
    });
    const guessed = places.flatMap((place): readonly DialTarget[] =>
      isKnown || "path" in place || isIP(place.host) === 0 ? [] : [{ ip: caller, ...place }],
    );
    const isNew = (target: DialTarget): boolean => !own.some((other) => isSameTarget(other, target));
    return { own, called: called.filter(isNew), guessed: [...guessed, ...resolved(hints).filter(isNew)] };
  }

  #dial(): void {
    const { limits, resolver } = this.#context;
    const { own, called, guessed } = this.#targets();
    const targets = [...called, ...own, ...guessed];
    const at = this.#attempts % Math.max(1, targets.length);
    const isCallBack = this.#attempts === 0 && called.length > 0;
    this.#isGuess = isCallBack || at >= called.length + own.length;
    const target = targets[at];
    this.#attempts += 1;
    this.#target = target;
    this.#wasCalled = false;
    this.#refusal = undefined;
    const hosts = own.length > 0 ? [] : this.#places.flatMap((place) => ("host" in place ? [place.host] : []));
    const unknown = hosts.map((host) => `cannot resolve ${host}: ${resolver.problem(host) ?? "no addresses"}`).join("; ");
    this.#unknown = own.length > 0 ? undefined : unknown;
    if (target === undefined) return this.#wait(unknown);
    this.#connect(target, isCallBack ? Math.min(CALL_BACK_MS, limits.handshakeTimeoutMs) : limits.handshakeTimeoutMs, false);
  }

  #connect(target: DialTarget, timeoutMs: number, isFallback: boolean): void {
    const { clock, limits } = this.#context;
    const tls = this.#context.tls();
    this.#state = "dialling";
    this.#mayFallBack = false;
    const socket = dial(target, this.#usesPlaintext ? undefined : tls, () =>
      connection.sendHello(this.#context.hello(), this.#purpose, this.#peer),
    );
    if (isTlsOptional(tls) && !isFallback) socket.once("connect", () => (this.#mayFallBack = true));
    const connection: PeerConnection = new PeerConnection(socket, limits, {
      onFrame: (lane, body) => this.#onFrame(connection, lane, body),
      onClosed: (reason) => this.#onClosed(connection, reason),
    });
    this.#connection = connection;
    this.#timer = clock.setTimer(timeoutMs, () => connection.close(`handshake timed out after ${timeoutMs} ms`));
  }

  #onFrame(connection: PeerConnection, lane: FrameLane, body: Uint8Array): void {
    const control = lane === "control" ? decodeControl(body) : undefined;
    switch (control?.kind) {
      case "refusal":
        this.#refusal = `rejected by the peer: ${control.reason}`;
        connection.close(this.#refusal);
        if (!this.#isGuess) this.#events.onRefused(control.reason);
        return;
      case "hello":
        if (this.#state === "dialling" && control.purpose === this.#purpose) this.#onHello(connection, control.hello);
        else connection.close("unexpected hello");
        return;
      case "pong":
        if (this.#state === "up") this.#onPong();
        else connection.close("the first frame was not a hello");
        return;
      case "ping":
      case "unknown":
        if (this.#state !== "up") connection.close("the first frame was not a hello");
        return;
      case "question":
      case "answer":
      case undefined:
        connection.close("unexpected frame");
    }
  }

  #onPong(): void {
    const { clock, meter } = this.#context;
    if (this.#askedAt !== undefined && this.#purpose === "consensus")
      meter(this.#peer)?.roundTrips.add(clock.now() - this.#askedAt);
    this.#askedAt = undefined;
  }

  #onHello(connection: PeerConnection, hello: Hello): void {
    const refusal = this.#judge(hello);
    // The handshake callback may have changed the peers.
    if (this.#connection !== connection || this.#state !== "dialling") return;
    if (refusal !== undefined) {
      this.#refusal = `rejected by this member: ${refusal}`;
      if (!this.#isGuess) this.#lastFailure = this.#refusal;
      // The handshake timer bounds the wait for the peer.
      connection.refuse(refusal);
      return;
    }
    this.#timer?.cancel();
    this.#isGuess = false;
    this.#state = "up";
    this.#bootId = hello.bootId;
    this.#lastFailure = undefined;
    this.#beatsIdle = 0;
    this.#askedAt = undefined;
    connection.meterBy(this.#context.meter(this.#peer));
    connection.open();
    this.#events.onUp(hello);
  }

  #judge(hello: Hello): string | undefined {
    const own = this.#context.hello();
    if (hello.memberId !== this.#peer) {
      return `found member ${hello.memberId} (${hello.name}) at the address of member ${this.#peer}`;
    }
    return protocolRefusal(own, hello) ?? this.#context.judge(hello);
  }

  #onClosed(connection: PeerConnection, reason: string): void {
    if (this.#connection !== connection) return;
    this.#connection = undefined;
    this.#timer?.cancel();
    const wasUp = this.#state === "up";
    if (reason === "idle") this.#state = "idle";
    else if (this.#refusal !== undefined) this.#wait(this.#refusal);
    else if (!wasUp && this.#mayFallBack) {
      this.#usesPlaintext = !this.#usesPlaintext;
      this.#connect(this.#target!, this.#context.limits.handshakeTimeoutMs, true);
    } else {
      const wasTlsHandshake = !wasUp && !this.#usesPlaintext && this.#context.tls() !== undefined;
      // The peer may be restarting with TLS required, and would log a plaintext attempt.
      this.#usesPlaintext = false;
      this.#wait(explainClosed(reason, wasTlsHandshake));
    }
    if (wasUp) this.#events.onDown(reason);
  }

  #wait(reason: string): void {
    const { clock, limits, random, resolver } = this.#context;
    for (const place of this.#places) if ("host" in place) resolver.refresh(place.host);
    this.#state = "waiting";
    // If the address was only a guess, another process may have responded, which says nothing about
    // the peer.
    const problem = this.#isGuess ? this.#unknown : reason;
    if (problem !== undefined) {
      this.#lastFailure = problem;
      this.#events.onProblem(problem);
    }
    this.#backoffMs = nextBackoff(this.#backoffMs, limits.backoffMinMs, limits.backoffMaxMs);
    const longestMs =
      this.#isGuess || (this.#refusal !== undefined && this.#wasCalled)
        ? limits.backoffMinMs
        : this.#refusal !== undefined
          ? limits.backoffRefusedMs
          : this.#backoffMs;
    this.#timer = clock.setTimer(withJitter(longestMs, random), () => {
      if (this.#purpose === "snapshot") this.#state = "idle";
      else this.#dial();
    });
  }
}

function isSameTarget(one: DialTarget, other: DialTarget | undefined): boolean {
  if (other === undefined || "path" in one || "path" in other)
    return other !== undefined && "path" in one && "path" in other && one.path === other.path;
  return one.ip === other.ip && one.port === other.port;
}

/** Returns why two members cannot communicate, or undefined if they can. */
export function protocolRefusal(own: Hello, other: Hello): string | undefined {
  if (commonProtocol(own, other) !== undefined) return undefined;
  const range = ({ protocolMin, protocolMax }: Hello): string => `${protocolMin} to ${protocolMax}`;
  return `no common protocol version: ${own.name} supports ${range(own)}, ${other.name} supports ${range(other)}`;
}
