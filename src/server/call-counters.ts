/**
 * Counters for started and completed calls, unary call latency and message bytes, in memory shared
 * by all server threads. Each thread writes to its own region, and any thread can read the totals,
 * which may be slightly stale.
 *
 * Memory ordering: none is needed. Each slot has one writer, and only metrics read it. Slots are
 * aligned, so 64-bit CPUs do not tear them, but a reader may see a call complete before it sees it
 * start.
 */

import { assert } from "../core/assert.ts";
import { LATENCY_BUCKETS_MS, latencyBucket, type LatencyCounts } from "../core/latency-histogram.ts";

/** Number of gRPC status codes, from OK to UNAUTHENTICATED. */
export const STATUS_CODE_COUNT = 17;
/** The slots that do not belong to a method. */
export const Total = { receivedBytes: 0, sentBytes: 1, evictions: 2, dashboardCalls: 3 } as const;
type TotalSlot = (typeof Total)[keyof typeof Total];
const COMMON_SLOTS = Object.keys(Total).length;
const BUCKET_COUNT = LATENCY_BUCKETS_MS.length + 1;
/**
 * Slots per method: started calls, completed calls by status code, the latency histogram, and the
 * latency sum.
 */
const METHOD_SLOTS = 1 + STATUS_CODE_COUNT + BUCKET_COUNT + 1;

export function createCallCounters(methods: number, serverThreads: number): SharedArrayBuffer {
  return new SharedArrayBuffer(8 * (COMMON_SLOTS + methods * METHOD_SLOTS) * serverThreads);
}

/** One server thread's view of the counters. */
export class CallCounters {
  readonly #allSlots: Float64Array;
  readonly #threadSlots: Float64Array;
  readonly #stride: number;

  constructor(buffer: SharedArrayBuffer, thread: { readonly threadIndex: number; readonly serverThreads: number }) {
    this.#allSlots = new Float64Array(buffer);
    this.#stride = this.#allSlots.length / thread.serverThreads;
    assert(thread.threadIndex < thread.serverThreads && Number.isInteger(this.#stride), "each thread has its own region");
    this.#threadSlots = this.#allSlots.subarray(thread.threadIndex * this.#stride, (thread.threadIndex + 1) * this.#stride);
  }

  recordStarted(method: number): void {
    this.#threadSlots[COMMON_SLOTS + method * METHOD_SLOTS]!++;
  }

  recordHandled(method: number, code: number): void {
    this.#threadSlots[COMMON_SLOTS + method * METHOD_SLOTS + 1 + code]!++;
  }

  recordLatency(method: number, ms: number): void {
    const slot = COMMON_SLOTS + method * METHOD_SLOTS + 1 + STATUS_CODE_COUNT;
    this.#threadSlots[slot + latencyBucket(ms)]!++;
    this.#threadSlots[slot + BUCKET_COUNT]! += ms;
  }

  add(total: TotalSlot, amount: number): void {
    this.#threadSlots[total]! += amount;
  }

  getTotal(total: TotalSlot): number {
    return this.#sum(total);
  }

  getStarted(method: number): number {
    return this.#sum(COMMON_SLOTS + method * METHOD_SLOTS);
  }

  getHandled(method: number, code: number): number {
    return this.#sum(COMMON_SLOTS + method * METHOD_SLOTS + 1 + code);
  }

  getLatency(method: number): LatencyCounts {
    const slot = COMMON_SLOTS + method * METHOD_SLOTS + 1 + STATUS_CODE_COUNT;
    const buckets = Array.from({ length: BUCKET_COUNT }, (_, bucket) => this.#sum(slot + bucket));
    return { buckets, count: buckets.reduce((sum, calls) => sum + calls, 0), sumMs: this.#sum(slot + BUCKET_COUNT) };
  }

  #sum(slot: number): number {
    let sum = 0;
    for (let i = slot; i < this.#allSlots.length; i += this.#stride) sum += this.#allSlots[i]!;
    return sum;
  }
}
