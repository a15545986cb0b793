/**
 * A connection that this member dials and keeps open. For consensus it is dialled from the
 * beginning, for snapshots when there is something to send.
 *
 * Only the side that has dialled sends messages. So each direction between two members fails and
 * recovers by itself, and it does no harm if both members dial at the same time.
 *
 *   idle -> dialling -> up -> waiting -> dialling -> ...
 *
 * The state "dialling" ends when both hellos were accepted, or in "waiting". The state "waiting"
 * ends after some time, or when the peer shows that it is there (nudge). For snapshots it ends in
 * "idle".
 */
import { isIP } from "node:net";
import type { MemberId } from "../core/raft/configuration.ts";
import type { Clock, Timer } from "../host/clock.ts";
import type { Random } from "../host/random.ts";
import type { MemberPlace } from "../host/address.ts";
import { PeerConnection } from "./connection.ts";
import type { FrameLane } from "./frame.ts";
import { commonProtocol, decodeControl, type LinkPurpose } from "./hello.ts";
import type { TransportLimits } from "./limits.ts";
import type { PeerResolver } from "./peer-resolver.ts";
import { explainClosed } from "./socket-problem.ts";
import { dial, isTlsOptional, type DialTarget, type DialTls } from "./peer-tls.ts";
import type { TrafficMeter } from "./traffic-meter.ts";
import type { Hello, Lane } from "./transport.ts";

/** All links of a transport share this context. */
export interface LinkContext {
  readonly clock: Clock;
  readonly random: Random;
  readonly limits: TransportLimits;
  readonly resolver: PeerResolver;
  hello(): Hello;
  judge(hello: Hello): string | undefined;
  /** Returns undefined if the member is not a peer. */
  meter(member: MemberId): TrafficMeter | undefined;
  /** Returns the present certificates, or undefined if links are not encrypted. */
  tls(): DialTls | undefined;
  /** Places at which any of the members may be. */
  readonly hints: readonly MemberPlace[];
  /** Returns the last call of the member, if there was one. */
  lastCall(member: MemberId): PeerCall | undefined;
}

/** Holds what a peer has told of itself when it dialled this member. */
export interface PeerCall {
  /** The address from which it has called. A socket in the file system has none. */
  readonly ip: string | undefined;
  /** Where it says that others reach it. */
  readonly places: readonly MemberPlace[];
}

/** How long the first dial back to a caller may take that is not where it should be. */
const CALL_BACK_MS = 1_000;

/** The events that a link reports to its transport. */
export interface OutgoingLinkEvents {
  onUp(hello: Hello): void;
  /** Called once after onUp. */
  onDown(reason: string): void;
  onRefused(reason: string): void;
  /** No connection could be made, or it broke. */
  onProblem(problem: string): void;
}

/** The link to one peer, for one purpose. */
export class OutgoingLink {
  readonly #context: LinkContext;
  readonly #peer: MemberId;
  /** The places of the peer, which are tried one after another. */
  readonly #places: readonly MemberPlace[];
  readonly #purpose: LinkPurpose;
  readonly #events: OutgoingLinkEvents;
  #state: "idle" | "dialling" | "up" | "waiting" | "closed" = "idle";
  #connection: PeerConnection | undefined;
  #timer: Timer | undefined;
  /** The number of failures since the last connection that lasted for at least one beat. */
  #failures = 0;
  /** The place of the next dial among all targets. */
  #attempts = 0;
  /** The target of the last dial. */
  #target: DialTarget | undefined;
  /**
   * It is true if the last dial went to a place that only a call of the peer has shown. Somebody
   * else may answer there. So a refusal says nothing about the peer, and the next place is tried
   * at once.
   */
  #isGuess = false;
  /** The boot id of the process at the other end, while the link is up. */
  #bootId = 0;
  /**
   * The peer has called during this dial. It may have refused the dial just before, when it did not
   * know this member yet.
   */
  #wasCalled = false;
  /** Why one of the sides has refused the other during the last dial. */
  #refusal: string | undefined;
  /** Why none of the peer's own places can be dialled. */
  #unknown: string | undefined;
  #beatsIdle = 0;
  /** The time of the last ping, if it is not answered yet. */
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

  /**
   * Why the last dial failed or the last connection ended. It is undefined while a connection is
   * up.
   */
  get lastFailure(): string | undefined {
    return this.#lastFailure;
  }

  /** Sends a frame. Returns false if it was dropped; `written` is not called then. */
  send(lane: Lane, parts: readonly Uint8Array[], written: (() => void) | undefined): boolean {
    if (this.#purpose === "snapshot") {
      if (this.#state === "idle") this.start();
      // Frames that are sent while the link is dialling go out when it is up. If the dial fails,
      // they are dropped.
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

  /** Begins to dial, unless this was called before. */
  start(): void {
    if (this.#state !== "idle") return;
    this.#dial();
  }

  /**
   * Reacts to a sign that the peer is there: it has just dialled this member. So there is no
   * reason to wait longer before dialling. The peer may have moved, so the place from which it has
   * called comes first.
   *
   * If the peer has restarted, its `bootId` is new, and the old connection leads nowhere. It is
   * closed at once. Otherwise this side would notice only after many seconds, because a machine
   * that has lost power does not close its connections.
   */
  nudge(bootId: number): void {
    if (this.#state === "up" && bootId !== this.#bootId) this.#connection?.close("the other side has restarted");
    this.#wasCalled = true;
    this.#dialNow();
  }

  /** Ends a wait, and a dial to a place where the peer is no more. */
  #dialNow(): void {
    if (this.#purpose === "snapshot") return;
    const { own, called, guessed } = this.#targets();
    const likely = called.length > 0 ? called.slice(0, 1) : [...own, ...guessed];
    const isElsewhere = !likely.some((target) => isSameTarget(target, this.#target));
    if (this.#state === "dialling" && isElsewhere) {
      this.#mayFallBack = false;
      this.#connection?.close("the other side is elsewhere");
    }
    if (this.#state !== "waiting") return;
    if (called.length > 0) this.#attempts = 0;
    this.#timer?.cancel();
    this.#dial();
  }

  /** The addresses of a host were found, or have changed. */
  onResolved(host: string): void {
    if (this.#places.some((place) => "host" in place && place.host === host)) this.#dialNow();
  }

  beat(): void {
    const connection = this.#connection;
    if (this.#state !== "up" || connection === undefined) return;
    this.#failures = 0;
    const { limits } = this.#context;
    if (this.#purpose === "snapshot") {
      this.#beatsIdle = connection.queue.pendingBytes("snapshot") === 0 ? this.#beatsIdle + 1 : 0;
      if (this.#beatsIdle > limits.beatsIdleMax) {
        connection.close("not in use");
        return;
      }
    }
    this.#askedAt ??= this.#context.clock.now();
    connection.beat(true, this.#purpose === "snapshot" ? limits.beatsSilentSnapshotMax : limits.beatsSilentMax);
  }

  /** Closes the link for good. */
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
   * Returns the addresses of the peer's places. `called` has those where it is instead, going by
   * its last call. For example, a container has started again with another address, and the name
   * server still has the old one. `guessed` is for a peer that still names its old IP address, or
   * that has moved together with all others.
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
    const unknown = hosts
      .map((host) => `the address of ${host} is not known: ${resolver.problem(host) ?? "it has none"}`)
      .join("; ");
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
    this.#timer = clock.setTimer(timeoutMs, () => connection.close(`no handshake within ${timeoutMs} ms`));
  }

  #onFrame(connection: PeerConnection, lane: FrameLane, body: Uint8Array): void {
    const control = lane === "control" ? decodeControl(body) : undefined;
    switch (control?.kind) {
      case "refusal":
        this.#refusal = `refused by the other side: ${control.reason}`;
        connection.close(this.#refusal);
        if (!this.#isGuess) this.#events.onRefused(control.reason);
        return;
      case "hello":
        if (this.#state === "dialling" && control.purpose === this.#purpose) this.#onHello(connection, control.hello);
        else connection.close("an unexpected hello");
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
        connection.close("an unexpected frame");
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
    // The judge may have changed the peers.
    if (this.#connection !== connection || this.#state !== "dialling") return;
    if (refusal !== undefined) {
      this.#refusal = `refused by this side: ${refusal}`;
      if (!this.#isGuess) this.#lastFailure = this.#refusal;
      // The timer of the handshake ends the wait for the other side.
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
      return `member ${hello.memberId} (${hello.name}) answers at the address of member ${this.#peer}`;
    }
    return protocolRefusal(own, hello) ?? this.#context.judge(hello);
  }

  #onClosed(connection: PeerConnection, reason: string): void {
    if (this.#connection !== connection) return;
    this.#connection = undefined;
    this.#timer?.cancel();
    const wasUp = this.#state === "up";
    if (reason === "not in use") this.#state = "idle";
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
    // If the address was only a guess, somebody else may have answered. That says nothing about
    // the peer.
    const problem = this.#isGuess ? this.#unknown : reason;
    if (problem !== undefined) {
      this.#lastFailure = problem;
      this.#events.onProblem(problem);
    }
    this.#failures += 1;
    const doubled = limits.backoffMinMs * 2 ** Math.min(20, this.#failures - 1);
    const longestMs =
      this.#isGuess || (this.#refusal !== undefined && this.#wasCalled)
        ? limits.backoffMinMs
        : this.#refusal !== undefined
          ? limits.backoffRefusedMs
          : Math.min(limits.backoffMaxMs, doubled);
    this.#timer = clock.setTimer((longestMs * (1 + random.uint32() / 2 ** 32)) / 2, () => {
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

/** Returns why two members cannot talk to each other, or undefined if they can. */
export function protocolRefusal(own: Hello, other: Hello): string | undefined {
  if (commonProtocol(own, other) !== undefined) return undefined;
  const range = ({ protocolMin, protocolMax }: Hello): string => `${protocolMin} to ${protocolMax}`;
  return `no common protocol version: ${own.name} speaks ${range(own)}, ${other.name} ${range(other)}`;
}
