/**
 * Measures how far the on-disk copy of the state lags while it is being written. Overwritten values
 * stay in memory until the write completes, so limiting the lag bounds that memory.
 *
 * A leader stops proposing while too much log has accumulated since the copy started, which also
 * suffices for members whose disks are as fast as the leader's. A member with a slower disk stops
 * applying once it has applied too much since the copy started.
 */
import { assert } from "../../core/assert.ts";
import type { Storage } from "../../storage/storage.ts";

export interface CheckpointLagOptions {
  readonly storage: Pick<Storage, "logBytes">;
  /** Bytes of log that may accumulate before a leader stops proposing. */
  readonly maxProposedBytes: number;
  /** Bytes of entries that may be applied in the meantime. */
  readonly maxAppliedBytes: number;
}

export class CheckpointLag {
  readonly #options: CheckpointLagOptions;
  #appliedBytes = 0;
  /** Applied bytes and log size when the copy started. Infinity if none is in progress. */
  #appliedBytesAtStart = Number.POSITIVE_INFINITY;
  #logBytesAtStart = Number.POSITIVE_INFINITY;

  constructor(options: CheckpointLagOptions) {
    this.#options = options;
  }

  /** Called when a copy of the current state starts. */
  begin(): void {
    assert(this.#appliedBytesAtStart === Number.POSITIVE_INFINITY, "one copy of the state is written at a time");
    this.#appliedBytesAtStart = this.#appliedBytes;
    this.#logBytesAtStart = this.#options.storage.logBytes;
  }

  /** Called when the copy completes or is aborted. */
  end(): void {
    this.#appliedBytesAtStart = Number.POSITIVE_INFINITY;
    this.#logBytesAtStart = Number.POSITIVE_INFINITY;
  }

  onApplied(bytes: number): void {
    this.#appliedBytes += bytes;
  }

  get blocksProposals(): boolean {
    const { storage, maxProposedBytes } = this.#options;
    return storage.logBytes - this.#logBytesAtStart > maxProposedBytes;
  }

  get blocksApply(): boolean {
    return this.#appliedBytes - this.#appliedBytesAtStart > this.#options.maxAppliedBytes;
  }
}
