/**
 * Computes how many keys a transaction's ranges will scan. This is known before anything is
 * written, so a transaction that would block other writes for too long is rejected as a whole.
 *
 * Every member computes the same number, including members that will skip the ranges because no
 * local caller is waiting for the results.
 */
import type { RangeRequest } from "../commands/range-request.ts";
import { TXN_KEYS_MAX } from "../../limits.ts";
import { isFiltered } from "../reads/range-reader.ts";
import type { MvccStore } from "../state/mvcc-store.ts";
import type { TableCursor } from "../table/table.ts";

/**
 * When a transaction sorts by value, comparing this many bytes (2 ** 10) costs about as much as
 * scanning one more key. The cost counts toward TXN_KEYS_MAX, so it must be the same on all
 * members.
 */
const TXN_SORT_BYTES_PER_KEY_LOG2 = 10;
/**
 * When a transaction sorts by a number, a comparison costs a quarter (2 ** -2) of advancing to the
 * next key. The cost counts toward TXN_KEYS_MAX, so it must be the same on all members.
 */
const TXN_SORT_COMPARISONS_PER_KEY_LOG2 = 2;

/** For each range, call add() and then step() until `isDone` is true. */
export class TxnScanCost {
  /** The weight of all ranges so far. */
  keys = 0;
  readonly #data: MvccStore;
  readonly #revision: number;
  /** Set if the keys of the current range must be scanned individually. */
  #cursor: TableCursor | undefined = undefined;
  #scanRevision = 0;
  #costPerKey = 1;

  /** `revision` is the revision at which the transaction starts, which is the latest. */
  constructor(data: MvccStore, revision: number) {
    this.#data = data;
    this.#revision = revision;
  }

  get isDone(): boolean {
    return this.#cursor === undefined;
  }

  /** Adds a range. Its revision must be readable. */
  add(request: RangeRequest): void {
    const { interval, limit, sortBy, countOnly } = request;
    const { table } = this.#data;
    const isPast = request.revision !== undefined && request.revision < this.#revision;
    if (countOnly && !isPast) return;
    const liveCount = table.count(interval);
    const resultCount = limit === 0 ? liveCount : Math.min(limit, liveCount);
    const comparisons = sortBy === "key" || countOnly ? 0 : 32 - Math.clz32(resultCount);
    this.#costPerKey = 1 + (sortBy === "value" ? comparisons : comparisons >>> TXN_SORT_COMPARISONS_PER_KEY_LOG2);
    // Every live key costs at least `#costPerKey`, so skip the scan if that minimum already exceeds the limit.
    const isTooLarge = !isPast && this.keys + this.#costPerKey * liveCount > TXN_KEYS_MAX;
    if (isPast || (sortBy === "value" && !isTooLarge)) {
      this.#scanRevision = request.revision ?? this.#revision;
      // Earlier tombstones never count, because some members may already have freed them.
      this.#cursor = table.cursor(interval, "ascending", this.#scanRevision);
    } else this.keys += this.#costPerKey * (sortBy === "key" && !isFiltered(request) ? resultCount : liveCount);
  }

  /** Scans up to `budget` keys and returns the remaining budget. */
  step(budget: number): number {
    const { table } = this.#data;
    const cursor = this.#cursor;
    for (let remaining = budget; remaining > 0 && cursor !== undefined; remaining--) {
      const newest = cursor.next();
      if (newest === 0 || this.keys > TXN_KEYS_MAX) {
        this.#cursor = undefined;
        return remaining - 1;
      }
      const ref = table.asOf(newest, this.#scanRevision);
      const comparedBytes = ref === 0 ? 0 : table.valueBytes(ref);
      this.keys += this.#costPerKey * (1 + (comparedBytes >>> TXN_SORT_BYTES_PER_KEY_LOG2));
    }
    return 0;
  }
}
