/**
 * A latency histogram for one kind of call. Calls may be reported individually or in batches, in
 * which case each counts with the batch's mean latency.
 */

export interface LatencyCounts {
  readonly count: number;
  readonly sumMs: number;
  /**
   * The number of calls in each bucket of LATENCY_BUCKETS_MS, followed by an overflow bucket for
   * calls that exceeded the highest bound.
   */
  readonly buckets: readonly number[];
}

/** The upper bounds of the buckets in milliseconds: 1, 2, 4, and so on up to 8,192. */
export const LATENCY_BUCKETS_MS: readonly number[] = Array.from({ length: 14 }, (_, power) => 2 ** power);

/** Returns the bucket index for a latency in milliseconds. */
export function latencyBucket(ms: number): number {
  let bucket = 0;
  while (bucket < LATENCY_BUCKETS_MS.length && ms > LATENCY_BUCKETS_MS[bucket]!) bucket++;
  return bucket;
}

export class LatencyHistogram implements LatencyCounts {
  count = 0;
  sumMs = 0;
  readonly buckets: number[] = [...LATENCY_BUCKETS_MS.map(() => 0), 0];

  /**
   * Reports cumulative totals: `count` calls so far, which took `sumMs` altogether. The calls since
   * the last report are added to the histogram.
   */
  observeTotals(count: number, sumMs: number): void {
    const newCalls = count - this.count;
    if (newCalls <= 0) return;
    this.buckets[latencyBucket((sumMs - this.sumMs) / newCalls)]! += newCalls;
    this.count = count;
    this.sumMs = sumMs;
  }

  /** Records one call. */
  add(ms: number): void {
    this.observeTotals(this.count + 1, this.sumMs + ms);
  }
}
