/**
 * Throttles a large snapshot while clients are writing. Unthrottled, it would take two thirds of a
 * small machine away from them. At this rate, 1 GB takes half a minute.
 */

/** Snapshots up to this size finish too quickly to need throttling. */
const FREE_BYTES = 64 << 20;
const BYTES_PER_MS = 32_000;
/** Clients count as writing for this long after the log last grew. */
const BUSY_MS = 100;

export class SnapshotPace {
  /** No further chunk may be sent once the stream has reached this many bytes. */
  allowedBytes: number = FREE_BYTES;
  #lastIndex = 0;
  #busyUntil = 0;
  #lookedAt = 0;

  /** Called in every iteration. Returns the latest time for the next one. */
  advance(now: number, lastIndex: number, sentBytes: number): number {
    if (lastIndex !== this.#lastIndex) this.#busyUntil = now + BUSY_MS;
    // Cap the credit that a stalled stream accumulates, so that no burst follows.
    const earned = Math.min(this.allowedBytes + (now - this.#lookedAt) * BYTES_PER_MS, sentBytes + BUSY_MS * BYTES_PER_MS);
    this.allowedBytes = now < this.#busyUntil ? Math.max(FREE_BYTES, earned) : Number.POSITIVE_INFINITY;
    this.#lastIndex = lastIndex;
    this.#lookedAt = now;
    return sentBytes < this.allowedBytes ? Number.POSITIVE_INFINITY : now + 1 + (sentBytes - this.allowedBytes) / BYTES_PER_MS;
  }
}
