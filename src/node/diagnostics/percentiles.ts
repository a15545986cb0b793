/** A histogram with eight buckets per doubling, from 8 µs to over two minutes. The metrics' buckets are too coarse for charts. */

const BUCKETS_PER_DOUBLING = 8;
const LOWEST_POWER = -7;
const BUCKETS = 24 * BUCKETS_PER_DOUBLING;

export class Percentiles {
  count = 0;
  readonly #buckets = new Float64Array(BUCKETS);

  add(ms: number, count: number): void {
    const bucket = ms > 0 ? Math.floor((Math.log2(ms) - LOWEST_POWER) * BUCKETS_PER_DOUBLING) : 0;
    this.#buckets[Math.max(0, Math.min(BUCKETS - 1, bucket))]! += count;
    this.count += count;
  }

  merge(other: Percentiles): void {
    other.#buckets.forEach((count, bucket) => (this.#buckets[bucket]! += count));
    this.count += other.count;
  }

  /** Returns the middle of the bucket that holds the quantile, or undefined if the histogram is empty. */
  quantile(fraction: number): number | undefined {
    if (this.count === 0) return undefined;
    let remaining = this.count * fraction;
    const bucket = this.#buckets.findIndex((count) => (remaining -= count) <= 0);
    return Number((2 ** (LOWEST_POWER + (bucket + 0.5) / BUCKETS_PER_DOUBLING)).toPrecision(3));
  }

  clear(): void {
    if (this.count > 0) this.#buckets.fill(0);
    this.count = 0;
  }
}
