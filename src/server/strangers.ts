/**
 * Bounds the connections on which nobody has shown a valid user, while auth is on. Without this,
 * anybody could take all places for connections and keep them for ever.
 *
 * A stranger is asked to leave after a minute, in a way that costs it no call: with GOAWAY, or
 * with "Connection: close" on its next answer. So probes and scrapers, which never log in, notice
 * nothing. What is still open later is cut off. If there are too many, the oldest one of the
 * address with the most is cut off at once, so that a new client always gets its chance to log in.
 */
import type { Socket } from "node:net";
import { FairShare, type Share } from "../host/fair-share.ts";
import { callPeerOf, type CallPeer } from "../rpc/index.ts";

/** Deadlines for an unauthenticated connection, measured from when it was opened. */
export interface StrangerTimes {
  readonly askedMs: number;
  readonly cutMs: number;
  /** How often the deadlines are checked. */
  readonly checkMs: number;
}

/** An idle HTTP/1.1 connection times out between the two deadlines. */
const TIMES: StrangerTimes = { askedMs: 60_000, cutMs: 150_000, checkMs: 5_000 };

interface Stranger {
  readonly socket: Socket;
  readonly sinceMs: number;
  readonly share: Share;
  isAsked: boolean;
}

export interface StrangersOptions {
  readonly countMax: number;
  readonly onEvicted?: () => void;
  readonly isAuthEnabled: () => boolean;
  /** Asks an HTTP/2 client to move to a new connection. */
  readonly askToLeave: (socket: Socket) => void;
}

/** The unauthenticated connections of one server thread. */
export class Strangers {
  readonly #options: StrangersOptions;
  readonly #times: StrangerTimes;
  /** Oldest first. */
  readonly #strangers = new Map<CallPeer, Stranger>();
  readonly #budget: FairShare;
  #timer: NodeJS.Timeout | undefined;

  constructor(options: StrangersOptions, times: StrangerTimes = TIMES) {
    this.#options = options;
    this.#times = times;
    this.#budget = new FairShare(options.countMax);
  }

  get countMax(): number {
    return this.#options.countMax;
  }

  /** Tracks a new connection. */
  add(socket: Socket): void {
    if (!this.#options.isAuthEnabled()) return;
    const peer = callPeerOf(socket);
    const share = this.#budget.add(peer.address, this, () => {
      this.#options.onEvicted?.();
      this.#cut(peer);
    });
    this.#strangers.set(peer, { socket, sinceMs: performance.now(), share, isAsked: false });
    socket.once("close", () => this.#forget(peer));
    this.#timer ??= setInterval(() => this.#check(), this.#times.checkMs).unref();
    share.grow(1);
  }

  /** Records that an authenticated user made a call on this peer's connection. */
  welcome(peer: CallPeer): void {
    if (this.#strangers.size > 0) this.#forget(peer);
  }

  /** Returns whether this peer's connection should close after its next response. */
  isAskedToLeave(peer: CallPeer): boolean {
    return this.#strangers.get(peer)?.isAsked === true;
  }

  #check(): void {
    if (!this.#options.isAuthEnabled()) for (const peer of this.#strangers.keys()) this.#forget(peer);
    const nowMs = performance.now();
    for (const [peer, stranger] of this.#strangers) {
      const ageMs = nowMs - stranger.sinceMs;
      if (ageMs < this.#times.askedMs) break;
      if (!stranger.isAsked) this.#options.askToLeave(stranger.socket);
      else if (ageMs >= this.#times.cutMs) this.#cut(peer);
      stranger.isAsked = true;
    }
    if (this.#strangers.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  #cut(peer: CallPeer): void {
    this.#strangers.get(peer)?.socket.destroy();
    this.#forget(peer);
  }

  #forget(peer: CallPeer): void {
    this.#strangers.get(peer)?.share.release();
    this.#strangers.delete(peer);
  }
}
