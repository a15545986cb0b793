/**
 * Limits the compacted history that snapshots and scans keep from being freed. The quota does not
 * count it, so a slow or malicious reader could otherwise make it grow for as long as others write.
 * Above the limit, snapshots and scans are aborted one at a time, oldest first.
 */
import { PINNED_HISTORY_BYTES_MIN } from "../limits.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";

/**
 * Interval between checks of pinned history. It gives the last aborted reader's history time to be
 * freed, so that the next is not aborted prematurely.
 */
const PINNED_HISTORY_CHECK_MS = 1_000;

/** A set of long-running readers of the state. */
export interface LongReaders {
  /** Aborts the oldest reader. Returns false if there is none. */
  abortOldest(max: number): boolean;
}

export class PinnedHistoryLimiter {
  readonly #readers: readonly LongReaders[];
  readonly #minBytes: number;
  #nextCheckAt = 0;
  #previousBytes = 0;

  /** Readers earlier in the list are aborted first. */
  constructor(readers: readonly LongReaders[], minBytes: number = PINNED_HISTORY_BYTES_MIN) {
    this.#readers = readers;
    this.#minBytes = minBytes;
  }

  /** Called once per iteration while there are readers. */
  poll(state: Pick<KvMachine, "retainedBytes" | "usedBytes">, now: number): void {
    if (now < this.#nextCheckAt) return;
    this.#nextCheckAt = now + PINNED_HISTORY_CHECK_MS;
    const { retainedBytes, usedBytes } = state;
    const isFalling = retainedBytes < this.#previousBytes;
    this.#previousBytes = retainedBytes;
    const max = Math.max(this.#minBytes, usedBytes);
    if (retainedBytes <= max || isFalling) return;
    for (const readers of this.#readers) if (readers.abortOldest(max)) return;
  }
}
