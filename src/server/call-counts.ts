/**
 * Counts the calls that have begun and ended, the time that unary calls took, and the bytes of
 * messages. The memory is shared by all front ends of a server. Each front end writes to its own
 * part, and any of them can read the sum. A reader may see numbers that are a moment old.
 */

import { CALL_TIME_BUCKETS_MS, callTimeBucket, type CallTimes } from "../client/opening/engine-internals.ts";

/** The number of gRPC's codes, from OK to UNAUTHENTICATED. */
const CODES = 17;
/** The places that do not belong to a method: bytes received, bytes sent, and evictions. */
const COMMON = 3;
const BUCKETS = CALL_TIME_BUCKETS_MS.length + 1;
/**
 * The places of one method: calls that have begun, calls that have ended by their code, calls that
 * have ended by their time, and the sum of these times.
 */
const METHOD = 1 + CODES + BUCKETS + 1;

/** Creates the memory for this many methods and front ends. */
export function createCallCounts(methods: number, frontEnds: number): SharedArrayBuffer {
  return new SharedArrayBuffer(8 * (COMMON + methods * METHOD) * frontEnds);
}

/** The counts, as one front end writes and reads them. */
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

  /** Records how long a call took that has ended. */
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
