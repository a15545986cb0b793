/**
 * Throttles a large snapshot while clients are writing. Unthrottled, it would take two thirds of a
 * small machine away from them. At this rate, 1 GB takes half a minute.
 */

/** Snapshots up to this size finish too quickly to need throttling. */
const SNAPSHOT_UNTHROTTLED_BYTES = 64 << 20;
const SNAPSHOT_THROTTLE_BYTES_PER_MS = 32_000;
/** Snapshots are throttled for this long after the log last grew. */
const SNAPSHOT_BUSY_WINDOW_MS = 100;

export class SnapshotThrottle {
  /** No further chunk may be sent once the stream has reached this many bytes. */
  allowedBytes: number = SNAPSHOT_UNTHROTTLED_BYTES;
  #lastIndex = 0;
  #busyUntil = 0;
  #updatedAt = 0;

  /** Called in every iteration. Returns the latest time for the next one. */
  advance(now: number, lastIndex: number, sentBytes: number): number {
    if (lastIndex !== this.#lastIndex) this.#busyUntil = now + SNAPSHOT_BUSY_WINDOW_MS;
    // Cap the credit that a stalled stream accumulates, so that no burst follows.
    const earned = Math.min(
      this.allowedBytes + (now - this.#updatedAt) * SNAPSHOT_THROTTLE_BYTES_PER_MS,
      sentBytes + SNAPSHOT_BUSY_WINDOW_MS * SNAPSHOT_THROTTLE_BYTES_PER_MS,
    );
    this.allowedBytes = now < this.#busyUntil ? Math.max(SNAPSHOT_UNTHROTTLED_BYTES, earned) : Number.POSITIVE_INFINITY;
    this.#lastIndex = lastIndex;
    this.#updatedAt = now;
    return sentBytes < this.allowedBytes
      ? Number.POSITIVE_INFINITY
      : now + 1 + (sentBytes - this.allowedBytes) / SNAPSHOT_THROTTLE_BYTES_PER_MS;
  }
}
