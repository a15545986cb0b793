/**
 * Counters for started and completed calls, unary call latency and message bytes, in memory shared
 * by all server threads. Each thread writes to its own region, and any thread can read the totals,
 * which may be slightly stale.
 */

import { CALL_TIME_BUCKETS_MS, callTimeBucket, type CallTimes } from "../client/opening/engine-internals.ts";

/** Number of gRPC status codes, from OK to UNAUTHENTICATED. */
const CODES = 17;
/** The places that do not belong to a method: bytes received, bytes sent, and evictions. */
const COMMON = 3;
const BUCKETS = CALL_TIME_BUCKETS_MS.length + 1;
/**
 * Slots per method: started calls, completed calls by status code, the latency histogram, and the
 * latency sum.
 */
const METHOD = 1 + CODES + BUCKETS + 1;

/** Allocates counters for this many methods and server threads. */
export function createCallCounts(methods: number, frontEnds: number): SharedArrayBuffer {
  return new SharedArrayBuffer(8 * (COMMON + methods * METHOD) * frontEnds);
}

/** One server thread's view of the counters. */
export class CallCounts {
  readonly #all: Float64Array;
  readonly #own: Float64Array;
  readonly #stride: number;

  constructor(buffer: SharedArrayBuffer, place: { readonly frontEnd: number; readonly frontEnds: number }) {
    this.#all = new Float64Array(buffer);
    this.#stride = this.#all.length / place.frontEnds;
    this.#own = this.#all.subarray(place.frontEnd * this.#stride, (place.frontEnd + 1) * this.#stride);
  }

  started(method: number): void {
    this.#own[COMMON + method * METHOD]!++;
  }

  handled(method: number, code: number): void {
    this.#own[COMMON + method * METHOD + 1 + code]!++;
  }

  /** Records the latency of a completed call. */
  took(method: number, ms: number): void {
    const at = COMMON + method * METHOD + 1 + CODES;
    this.#own[at + callTimeBucket(ms)]!++;
    this.#own[at + BUCKETS]! += ms;
  }

  received(bytes: number): void {
    this.#own[0]! += bytes;
  }

  sent(bytes: number): void {
    this.#own[1]! += bytes;
  }

  evicted(): void {
    this.#own[2]!++;
  }

  get evictions(): number {
    return this.#sum(2);
  }

  get receivedBytes(): number {
    return this.#sum(0);
  }

  get sentBytes(): number {
    return this.#sum(1);
  }

  startedOf(method: number): number {
    return this.#sum(COMMON + method * METHOD);
  }

  handledOf(method: number, code: number): number {
    return this.#sum(COMMON + method * METHOD + 1 + code);
  }

  timesOf(method: number): CallTimes {
    const at = COMMON + method * METHOD + 1 + CODES;
    const buckets = Array.from({ length: BUCKETS }, (_, bucket) => this.#sum(at + bucket));
    return { buckets, count: buckets.reduce((sum, calls) => sum + calls, 0), sumMs: this.#sum(at + BUCKETS) };
  }

  #sum(at: number): number {
    let sum = 0;
    for (let i = at; i < this.#all.length; i += this.#stride) sum += this.#all[i]!;
    return sum;
  }
}
