/**
 * Slows a large snapshot down while clients write. At full speed it would take two thirds of a
 * small machine from them. With this pace, 1 GB takes half a minute.
 */

/** A snapshot of this size is over so soon that it is not slowed down. */
const FREE_BYTES = 64 << 20;
const BYTES_PER_MS = 32_000;
/** Clients count as writing for this long after the log has grown. */
const BUSY_MS = 100;

export class SnapshotPace {
  /** No further chunk may leave once this many bytes of the stream were sent. */
  allowedBytes: number = FREE_BYTES;
  #lastIndex = 0;
  #busyUntil = 0;
  #lookedAt = 0;

  /** Runs in each turn. Returns when the next turn must come at the latest. */
  advance(now: number, lastIndex: number, sentBytes: number): number {
    if (lastIndex !== this.#lastIndex) this.#busyUntil = now + BUSY_MS;
    // A stream that has stalled saves up little, so that no burst follows.
    const earned = Math.min(this.allowedBytes + (now - this.#lookedAt) * BYTES_PER_MS, sentBytes + BUSY_MS * BYTES_PER_MS);
    this.allowedBytes = now < this.#busyUntil ? Math.max(FREE_BYTES, earned) : Number.POSITIVE_INFINITY;
    this.#lastIndex = lastIndex;
    this.#lookedAt = now;
    return sentBytes < this.allowedBytes ? Number.POSITIVE_INFINITY : now + 1 + (sentBytes - this.allowedBytes) / BYTES_PER_MS;
  }
}
