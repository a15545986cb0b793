/**
 * Limits the compacted history that snapshots and scans keep from being freed. The quota does not
 * count it, so a slow or malicious reader could otherwise make it grow for as long as others write.
 * Above the limit, those that pin the oldest history are aborted one at a time. Aborting a newer one would free nothing.
 */
import { PINNED_HISTORY_BYTES_MIN, PINNED_HISTORY_CHECK_MS } from "../limits.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";

/** A set of long-running readers of the state. */
export interface LongReaders {
  /** Aborts the oldest reader that pins this revision or an earlier one. Returns false if there is none. */
  abortOldest(revision: number, max: number): boolean;
}

type PinnedState = Pick<KvMachine, "retainedBytes" | "retainedHistoryBytes" | "usedBytes" | "lowestPinnedRevision">;

export class PinnedHistoryLimiter {
  readonly #snapshots: LongReaders;
  readonly #scans: LongReaders;
  readonly #minBytes: number;
  #nextCheckAt = 0;
  #previousBytes = 0;

  constructor(snapshots: LongReaders, scans: LongReaders, minBytes: number = PINNED_HISTORY_BYTES_MIN) {
    this.#snapshots = snapshots;
    this.#scans = scans;
    this.#minBytes = minBytes;
  }

  /** Called once per iteration while there are readers. */
  poll(state: PinnedState, now: number): void {
    if (now < this.#nextCheckAt) return;
    this.#nextCheckAt = now + PINNED_HISTORY_CHECK_MS;
    const { retainedBytes, usedBytes } = state;
    const isFalling = retainedBytes < this.#previousBytes;
    this.#previousBytes = retainedBytes;
    const max = Math.max(this.#minBytes, usedBytes);
    if (retainedBytes <= max || isFalling) return;
    // If most retained bytes are superseded unversioned records, abort the oldest snapshot, whatever its
    // revision. Scans do not pin such records.
    if (state.retainedHistoryBytes < retainedBytes / 2) this.#snapshots.abortOldest(Number.POSITIVE_INFINITY, max);
    else if (!this.#scans.abortOldest(state.lowestPinnedRevision, max))
      this.#snapshots.abortOldest(state.lowestPinnedRevision, max);
  }
}
