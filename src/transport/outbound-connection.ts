/**
 * An outbound peer connection, which this member dials and keeps open. The consensus connection is
 * dialed at startup, and the snapshot connection on demand.
 *
 * Only the dialing side sends messages, so each direction between two members fails and recovers
 * independently, and simultaneous dials are harmless. A member that does not listen also receives here (return-path.ts).
 *
 *   idle -> dialing -> up -> waiting -> dialing -> ...
 *
 * "dialing" ends in "up" once both handshakes are accepted, and otherwise in "waiting". "waiting"
 * ends after a backoff, or when the peer dials this member (onInboundDial). For snapshots, it ends in
 * "idle".
 */
import type { Socket } from "node:net";
import { isIP } from "../host/node-builtins.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import type { Clock, Timer } from "../host/time/clock.ts";
import type { Random } from "../host/random.ts";
import { hostsOf, type MemberEndpoint } from "../host/network/address.ts";
import { nextBackoff, withJitter } from "../host/time/backoff.ts";
import { PeerConnection } from "./peer-connection.ts";
import type { FrameLane } from "./frame.ts";
import { commonProtocol, decodeControl, encodeHello, encodeRejection, type ConnectionPurpose } from "./control-frames.ts";
import { PEER_ADVERTISED_ENDPOINTS_MAX, type TransportLimits } from "./limits.ts";
import type { PeerResolver } from "./peer-resolver.ts";
import { probeAlternatives } from "./happy-eyeballs.ts";
import { explainClosed, wrongMemberRejection, type CloseCause } from "./socket-errors.ts";
import { checkPlaintextPeer, dial, usesJoinKey, type DialTarget, type DialTls } from "./peer-tls.ts";
import type { TrafficMeter } from "./traffic-meter.ts";
import type { Hello, Lane, TransportEvents } from "./transport.ts";
import { assert } from "../core/assert.ts";
import type { PeerSendQueue } from "./send-queue.ts";
import { isTlsRejection, otherProblem, type ConnectionProblem } from "./connection-problem.ts";
import { parseHandshakeRejection } from "./handshake-rejection.ts";

/**
 * Timeout for the first dial back to a peer that connected from an unexpected address. Short,
 * because the address is only a guess.
 */
const DIAL_BACK_TIMEOUT_MS = 1_000;

/** Context shared by all of a transport's connections. */
export interface PeerContext {
  readonly clock: Clock;
  readonly random: Random;
  readonly limits: TransportLimits;
  readonly resolver: PeerResolver;
  readonly isListening: boolean;
  hello(): Hello;
  readonly events: TransportEvents;
  /** Returns undefined if the member is not a peer. */
  meter(member: MemberId): TrafficMeter | undefined;
  /** Returns the current certificates, or undefined if peer connections are not encrypted. */
  tls(): DialTls | undefined;
  /** Returns whether plaintext connections are allowed beside encrypted ones. */
  mayUsePlaintext(): boolean;
  /** Addresses at which any of the members may be found. */
  readonly hints: readonly MemberEndpoint[];
  /** Returns the member's last inbound dial, if there was one. */
  lastInboundDial(member: MemberId): InboundDial | undefined;
  /** Returns whether a connection that the member has dialed is open. */
  hasInboundConnection(member: MemberId): boolean;
}

/** What a peer revealed about itself when it dialed this member. */
export interface InboundDial {
  /** Its source address. A Unix domain socket has none. */
  readonly ip: string | undefined;
  /** Its advertised peer addresses. */
  readonly endpoints: readonly MemberEndpoint[];
}

export class OutboundConnection {
  readonly #context: PeerContext;
  readonly #peer: MemberId;
  /** The peer's addresses, which are tried in sequence, unless a probe finds that a later one responds sooner. */
  readonly #endpoints: readonly MemberEndpoint[];
  readonly #purpose: ConnectionPurpose;
  /** Undefined for a snapshot connection, which reports only rejections. */
  readonly #events: TransportEvents | undefined;
  #state: "idle" | "dialing" | "up" | "waiting" | "closed" = "idle";
  #connection: PeerConnection | undefined;
  #timer: Timer | undefined;
  /** The current backoff. Reset once a connection survives a keepalive interval. */
  #backoffMs = 0;
  /** Index of the next dial among all targets. */
  #attempts = 0;
  #target: DialTarget | undefined;
  #socket: Socket | undefined;
  #cancelProbes: (() => void) | undefined;
  /** The targets at which another process has responded since the peer was last heard from. They are not probed. */
  #deadEnds: readonly DialTarget[] = [];
  #connectedTarget: DialTarget | undefined;
  /**
   * Whether the last dial went to an address known only from the peer's inbound dial. Another
   * process may respond there, so a rejection says nothing about the peer and the next address is
   * tried immediately.
   */
  #isGuessedTarget = false;
  /** The boot ID of the remote process, while the connection is up. */
  #bootId = 0;
  /**
   * The peer dialed us during this dial. It may have rejected ours just before, when it did not
   * know this member yet.
   */
  #wasDialedByPeer = false;
  #isRejectionProvisional = false;
  /** Whether nothing listened at the target of the last dial. */
  #wasRefused = false;
  /** Why either side rejected the other during the last dial. */
  #rejection: ConnectionProblem | undefined;
  /** Why none of the peer's own addresses can be dialed. */
  #resolveProblem: ConnectionProblem | undefined;
  /** Whether preconnect() has dialed, and nothing has been sent since. */
  #isPreconnecting = false;
  #idleIntervals = 0;
  /** When the last ping was sent, if it is still unacknowledged. */
  #pingSentAt: number | undefined;
  #helloSentAt = 0;
  /** The last two round-trip times, starting with that of the handshake. */
  #roundTripsMs: readonly [number, number] = [0, 0];
  /** With optional TLS: whether the next dial uses plaintext. */
  #usesPlaintext = false;
  /** With optional TLS: the target accepted the TCP connection, so the other mode is worth trying there. */
  #mayFallBack = false;

  constructor(context: PeerContext, peer: MemberId, endpoints: readonly MemberEndpoint[], purpose: ConnectionPurpose) {
    this.#context = context;
    this.#peer = peer;
    this.#endpoints = endpoints;
    this.#purpose = purpose;
    this.#events = purpose === "consensus" ? context.events : undefined;
  }

  get isUp(): boolean {
    return this.#state === "up";
  }

  get queue(): PeerSendQueue | undefined {
    return this.#connection?.queue;
  }

  /** The lower of the last two samples, because a pause on either side inflates one. 0 while down. */
  get roundTripMs(): number {
    return this.isUp ? Math.min(...this.#roundTripsMs) : 0;
  }

  /** Sends a frame. Returns false if it was dropped. */
  send(lane: Lane, parts: readonly Uint8Array[]): boolean {
    if (this.#purpose === "snapshot") {
      this.#isPreconnecting = false;
      if (this.#state === "idle") this.start();
      // Frames sent while dialing are queued until the connection is up, and dropped if the dial
      // fails.
      if (this.#state === "dialing" && this.#rejection !== undefined) return false;
    } else if (this.#state !== "up") return false;
    this.#idleIntervals = 0;
    return this.queue?.offer(lane, parts) ?? false;
  }

  /** Makes the next dial go where `other` is connected. Frames that are queued for a dial would be lost if it went astray. */
  follow(other: OutboundConnection): void {
    if (this.#state !== "idle" || !other.isUp) return;
    const position = this.#targets().all.findIndex((target) => isSameTarget(target, other.#target));
    this.#attempts = Math.max(0, position);
  }

  /** Dials ahead of the first frame, if the peer can be at only one address. A failure causes no backoff. */
  preconnect(): void {
    const { own, called } = this.#targets();
    if (this.#state !== "idle" || own.length !== 1 || called.length > 0) return;
    this.#isPreconnecting = true;
    this.#attempts = 0;
    this.#dial();
  }

  /** Starts dialing. Idempotent. */
  start(): void {
    if (this.#state === "idle") this.#dial();
  }

  /**
   * Cuts the backoff short, because the peer has just dialed this member and is evidently alive. It
   * may have moved, so its source address is tried first.
   *
   * A new `bootId` means that the peer has restarted and the old connection is dead, so that is
   * closed immediately. Otherwise it would take many seconds to notice, because a machine that
   * loses power does not close its connections.
   */
  onInboundDial(bootId: number): void {
    if (this.#state === "up" && bootId !== this.#bootId) this.#connection?.close("the peer restarted");
    this.#wasDialedByPeer = true;
    this.#deadEnds = [];
    this.#dialNow();
  }

  /** Ends a backoff, and aborts a dial to an address that the peer has left. */
  #dialNow(): void {
    if (this.#purpose === "snapshot") return;
    const { own, called, guessed, isSourceKnown } = this.#targets();
    const likelyTargets = called.length > 0 ? called.slice(0, 1) : [...own, ...guessed];
    const isElsewhere = !likelyTargets.some((target) => isSameTarget(target, this.#target));
    if (this.#state === "dialing" && isElsewhere) {
      this.#mayFallBack = false;
      this.#connection?.close("the peer moved to another address");
    }
    if (this.#state === "dialing") this.#probeAlternatives();
    if (this.#state !== "waiting") return;
    if (called.length > 0 || isSourceKnown) this.#attempts = 0;
    this.#timer?.cancel();
    this.#dial();
  }

  /** Called when a host's addresses are resolved or change. */
  onResolved(host: string): void {
    if (hostsOf(this.#endpoints).includes(host)) this.#dialNow();
  }

  ping(): void {
    if (!this.isUp) return;
    this.#pingSentAt ??= this.#context.clock.now();
    this.#connection!.sendPing();
  }

  checkLiveness(): void {
    const connection = this.#connection;
    if (this.#state !== "up") return;
    assert(connection !== undefined, "a peer that is up has a connection");
    this.#backoffMs = 0;
    const { limits } = this.#context;
    if (this.#purpose === "snapshot") {
      this.#idleIntervals = connection.queue.pendingBytes("snapshot") === 0 ? this.#idleIntervals + 1 : 0;
      if (this.#idleIntervals > limits.maxIdleIntervals) {
        this.close("idle");
        this.#state = "idle";
        return;
      }
    }
    this.#pingSentAt ??= this.#context.clock.now();
    connection.beat(this.#purpose === "snapshot" ? limits.maxSnapshotSilentIntervals : limits.maxSilentIntervals, {
      sendsPings: true,
    });
  }

  /** Closes the connection permanently, without reporting it. */
  close(reason: string): void {
    const connection = this.#connection;
    this.#state = "closed";
    this.#timer?.cancel();
    this.#connection = undefined;
    connection?.close(reason);
  }

  /**
   * Returns the dial targets for the peer's addresses. `own` lists its known addresses. `called` lists other
   * addresses that its last inbound dial revealed, for example when a container has restarted with a new
   * address and DNS still has the old one. `guessed` is for a peer that still advertises its old IP address,
   * or that has moved together with all the others. `all` has them in the order in which they are dialed.
   */
  #targets(): Readonly<Record<"own" | "called" | "guessed" | "all", readonly DialTarget[]>> & {
    readonly isSourceKnown: boolean;
  } {
    const { resolver, hints } = this.#context;
    const own = toDialTargets(resolver, this.#endpoints);
    const { ip: sourceIp, endpoints = [] } = this.#context.lastInboundDial(this.#peer) ?? {};
    const isSourceKnown = sourceIp === undefined || own.some((target) => "ip" in target && target.ip === sourceIp);
    const called = endpoints.flatMap((endpoint): readonly DialTarget[] => {
      if ("path" in endpoint) return [endpoint];
      if (isIP(endpoint.host) !== 0) return [{ ip: endpoint.host, ...endpoint }];
      return isSourceKnown ? [] : [{ ip: sourceIp, ...endpoint }];
    });
    const guessed = endpoints.flatMap((endpoint): readonly DialTarget[] =>
      isSourceKnown || "path" in endpoint || isIP(endpoint.host) === 0 ? [] : [{ ip: sourceIp, ...endpoint }],
    );
    const isNew = (target: DialTarget): boolean => !own.some((other) => isSameTarget(other, target));
    const hinted = toDialTargets(resolver, hints).filter(isNew);
    const targets = { own, called: called.filter(isNew), guessed: [...guessed, ...hinted] };
    return { ...targets, all: [...targets.called, ...own, ...targets.guessed], isSourceKnown };
  }

  #dial(): void {
    const { resolver } = this.#context;
    const { own, called, all: targets } = this.#targets();
    const position = this.#attempts % Math.max(1, targets.length);
    const isDialBack = this.#attempts === 0 && called.length > 0;
    this.#isGuessedTarget = isDialBack || position >= called.length + own.length;
    const target = targets[position];
    this.#attempts += 1;
    this.#target = target;
    this.#wasDialedByPeer = this.#isRejectionProvisional = this.#wasRefused = false;
    this.#rejection = undefined;
    const hosts = own.length > 0 ? [] : hostsOf(this.#endpoints);
    const failures = hosts.map((host) => `cannot resolve ${host}: ${resolver.problem(host) ?? "no addresses"}`);
    const resolveProblem = otherProblem(failures.join("; "));
    this.#resolveProblem = own.length > 0 ? undefined : resolveProblem;
    if (target === undefined) return this.#backOff(resolveProblem);
    this.#connect(target, isDialBack ? DIAL_BACK_TIMEOUT_MS : Number.POSITIVE_INFINITY, { isFallback: false });
  }

  #connect(target: DialTarget, maxTimeoutMs: number, { isFallback }: { readonly isFallback: boolean }): void {
    const { clock, limits } = this.#context;
    const timeoutMs = Math.min(maxTimeoutMs, limits.handshakeTimeoutMs);
    assert(this.#connection === undefined, "a dial starts after the previous connection has closed");
    const tls = this.#context.tls();
    this.#state = "dialing";
    this.#mayFallBack = false;
    const socket = dial(target, this.#usesPlaintext ? undefined : tls, () => {
      this.#helloSentAt = clock.now();
      connection.sendControl(encodeHello(this.#context.hello(), this.#purpose, this.#peer));
    });
    socket.once("error", (error: NodeJS.ErrnoException) => (this.#wasRefused = error.code === "ECONNREFUSED"));
    if (this.#context.mayUsePlaintext() && !isFallback) socket.once("connect", () => (this.#mayFallBack = true));
    const connection: PeerConnection = new PeerConnection(socket, limits, {
      onFrame: (lane, body) => this.#onFrame(connection, lane, body),
      onClosed: (reason, cause) => this.#onClosed(connection, reason, cause),
    });
    this.#connection = connection;
    this.#timer = clock.setTimer(timeoutMs, () => connection.close(`handshake timed out after ${timeoutMs} ms`));
    this.#socket = socket;
    this.#probeAlternatives();
  }

  /** Returns the peer's other addresses that may still lead to it. */
  #alternatives(): readonly DialTarget[] {
    const { called, own } = this.#targets();
    const excluded = [this.#target, ...this.#deadEnds];
    return [...called, ...own].filter((target) => !excluded.some((other) => isSameTarget(target, other)));
  }

  #probeAlternatives(): void {
    this.#cancelProbes?.();
    this.#cancelProbes = probeAlternatives(this.#context.clock, this.#socket!, this.#alternatives(), (found) => {
      const { called, own } = this.#targets();
      const position = [...called, ...own].findIndex((target) => isSameTarget(target, found));
      if (position < 0 || this.#state !== "dialing") return;
      this.close("another address responded sooner");
      this.#attempts = position;
      this.#dial();
    });
  }

  #onFrame(connection: PeerConnection, lane: FrameLane, body: Uint8Array): void {
    const isReturnPath = !this.#context.isListening && this.#state === "up";
    if (isReturnPath && lane !== "control") return this.#context.events.onFrame(this.#peer, lane, body);
    const control = lane === "control" ? decodeControl(body) : undefined;
    if (isReturnPath && control?.kind === "ping") return connection.sendPong();
    switch (control?.kind) {
      case "rejection":
        this.#rejection = toRejectionProblem("the peer", control.reason);
        this.#isRejectionProvisional = parseHandshakeRejection(control.reason).code === "retry";
        if (this.#isRejectionProvisional) this.#attempts -= 1;
        connection.close(this.#rejection.message);
        if (!this.#isGuessedTarget) this.#context.events.onRejected(this.#peer, control.reason);
        return;
      case "hello":
        if (this.#state === "dialing" && control.purpose === this.#purpose) this.#onHello(connection, control.hello);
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
      case "request":
      case "response":
      case undefined:
        connection.close("unexpected frame");
    }
  }

  #onPong(): void {
    const { clock, meter } = this.#context;
    if (this.#pingSentAt !== undefined && this.#purpose === "consensus") {
      const roundTripMs = clock.now() - this.#pingSentAt;
      meter(this.#peer)?.roundTrips.add(roundTripMs);
      this.#roundTripsMs = [this.#roundTripsMs[1], roundTripMs];
    }
    this.#pingSentAt = undefined;
    this.#events?.onPong?.(this.#peer);
  }

  #onHello(connection: PeerConnection, hello: Hello): void {
    const rejection = this.#checkHello(hello);
    // The handshake callback may have changed the peers.
    if (this.#connection !== connection || this.#state !== "dialing") return;
    if (rejection !== undefined) {
      this.#rejection = toRejectionProblem("this member", rejection);
      // The handshake timer bounds the wait for the peer.
      connection.finish(encodeRejection(rejection));
      return;
    }
    this.#timer?.cancel();
    this.#isGuessedTarget = false;
    this.#state = "up";
    this.#connectedTarget = this.#target;
    this.#deadEnds = [];
    // The next dial tries this target again. Many hints are dead, and each may take a handshake timeout.
    this.#attempts -= 1;
    const handshakeMs = this.#context.clock.now() - this.#helloSentAt;
    this.#roundTripsMs = [handshakeMs, handshakeMs];
    this.#bootId = hello.bootId;
    this.#idleIntervals = 0;
    this.#pingSentAt = undefined;
    connection.open(this.#context.meter(this.#peer));
    this.#events?.onUp(this.#peer, hello);
  }

  #checkHello(hello: Hello): string | undefined {
    if (hello.memberId !== this.#peer) return wrongMemberRejection(hello, this.#peer);
    const isPlaintext = this.#usesPlaintext && "ip" in this.#target!;
    const rejection = isPlaintext ? checkPlaintextPeer(this.#context.tls(), hello.featureLevel) : undefined;
    return rejection ?? checkProtocol(this.#context.hello(), hello) ?? this.#context.events.admit(hello);
  }

  #onClosed(connection: PeerConnection, reason: string, cause: CloseCause): void {
    if (this.#connection !== connection) return;
    this.#connection = undefined;
    this.#timer?.cancel();
    const wasUp = this.#state === "up";
    assert(wasUp || this.#state === "dialing", "only a peer that is up or being dialed has a connection");
    if (this.#rejection !== undefined) {
      this.#usesPlaintext = false;
      this.#backOff(this.#rejection);
    } else if (!wasUp && this.#mayFallBack) {
      this.#usesPlaintext = !this.#usesPlaintext;
      this.#connect(this.#target!, Number.POSITIVE_INFINITY, { isFallback: true });
    } else {
      const wasTlsHandshake = !wasUp && !this.#usesPlaintext && this.#context.tls() !== undefined;
      // The peer may be restarting with TLS required, and would log a plaintext attempt.
      this.#usesPlaintext = false;
      const hasJoinKey = usesJoinKey(this.#context.tls());
      this.#backOff(explainClosed(reason, cause, { isTlsHandshake: wasTlsHandshake, hasJoinKey }));
      if (!wasUp && isSameTarget(this.#target!, this.#connectedTarget))
        this.#events?.onRedialFailed?.(this.#peer, this.#wasRefused);
    }
    if (wasUp) this.#events?.onDown(this.#peer, reason);
  }

  #backOff(reason: ConnectionProblem): void {
    const { clock, limits, random, resolver } = this.#context;
    for (const host of hostsOf(this.#endpoints)) resolver.refresh(host);
    this.#state = this.#isPreconnecting ? "idle" : "waiting";
    if (this.#isPreconnecting) return;
    // If the address was only a guess, another process may have responded, which says nothing about
    // the peer.
    const problem = this.#isGuessedTarget ? this.#resolveProblem : reason;
    if (problem !== undefined) this.#events?.onProblem?.(this.#peer, problem);
    this.#backoffMs = nextBackoff(this.#backoffMs, limits.backoffMinMs, limits.backoffMaxMs);
    const isNewDeadEnd = isFromOtherProcess(reason) && !this.#deadEnds.some((other) => isSameTarget(other, this.#target));
    if (isNewDeadEnd && this.#target !== undefined)
      this.#deadEnds = [this.#target, ...this.#deadEnds].slice(0, PEER_ADVERTISED_ENDPOINTS_MAX);
    const mayBeElsewhere = this.#isGuessedTarget || (isNewDeadEnd && this.#alternatives().length > 0);
    // A peer that keeps its own connection open will soon admit this member, and will not dial again to say so. A joiner
    // does that when it replays a configuration from before this member was added.
    const isUnwanted = this.#rejection !== undefined && !this.#context.hasInboundConnection(this.#peer);
    const backoffMs =
      mayBeElsewhere || this.#isRejectionProvisional || (this.#rejection !== undefined && this.#wasDialedByPeer)
        ? limits.backoffMinMs
        : isUnwanted
          ? limits.backoffRejectedMs
          : this.#backoffMs;
    this.#timer = clock.setTimer(withJitter(backoffMs, random), () => {
      if (this.#purpose === "snapshot") this.#state = "idle";
      else this.#dial();
    });
  }
}

/** Returns a target for each known address of the endpoints. */
export function toDialTargets(resolver: PeerResolver, endpoints: readonly MemberEndpoint[]): readonly DialTarget[] {
  return endpoints.flatMap((endpoint): readonly DialTarget[] =>
    "path" in endpoint ? [endpoint] : resolver.addresses(endpoint.host).map((ip) => ({ ip, ...endpoint })),
  );
}

/** Returns whether a dial may have failed because something other than the peer listens at the target. */
function isFromOtherProcess({ code }: ConnectionProblem): boolean {
  return code === "otherProcess" || isTlsRejection(code);
}

function toRejectionProblem(side: "the peer" | "this member", reason: string): ConnectionProblem {
  const { code } = parseHandshakeRejection(reason);
  const isOtherProcess = code === "cluster" || code === "otherMember" || code === "sameId";
  return { code: isOtherProcess ? "otherProcess" : "other", message: `rejected by ${side}: ${reason}` };
}

function isSameTarget(target: DialTarget, other: DialTarget | undefined): boolean {
  if (other === undefined) return false;
  if ("path" in target) return "path" in other && target.path === other.path;
  return "ip" in other && target.ip === other.ip && target.port === other.port;
}

/** Returns why two members cannot communicate, or undefined if they can. */
export function checkProtocol(local: Hello, remote: Hello): string | undefined {
  if (commonProtocol(local, remote) !== undefined) return undefined;
  const range = ({ minProtocol, maxProtocol }: Hello): string => `${minProtocol} to ${maxProtocol}`;
  return (
    `no common protocol version: ${local.name} supports ${range(local)}, ${remote.name} supports ${range(remote)}; ` +
    `run the same version of d-engine on both`
  );
}
