/**
 * Computes how many keys a transaction's ranges will scan. This is known before anything is
 * written, so a transaction that would block other writes for too long is rejected as a whole.
 *
 * Every member computes the same number, including members that will skip the ranges because no
 * local caller is waiting for the results.
 */
import type { RangeRequest } from "../commands/range-request.ts";
import { TXN_KEYS_MAX } from "../limits.ts";
import { isFiltered } from "../reads/range.ts";
import type { RevisionedData } from "../state/state.ts";
import type { TableCursor } from "../table/table.ts";

/** When sorting by value, comparing this many bytes (2 ** 10) costs about as much as one more key. */
const COMPARED_BYTES_A_KEY_LOG2 = 10;
/** Sorting by a number is cheap: a comparison costs a quarter (2 ** -2) of advancing to the next key. */
const NUMBERS_A_KEY_LOG2 = 2;

/** For each range, call add() and then step() until `isDone` is true. */
export class TxnWeight {
  /** The weight of all ranges so far. */
  keys = 0;
  readonly #data: RevisionedData;
  readonly #revision: number;
  /** Set if the keys of the current range must be scanned individually. */
  #walk: TableCursor | undefined = undefined;
  #walkRevision = 0;
  #factor = 1;

  /** `revision` is the revision at which the transaction starts, which is the latest. */
  constructor(data: RevisionedData, revision: number) {
    this.#data = data;
    this.#revision = revision;
  }

  get isDone(): boolean {
    return this.#walk === undefined;
  }

  /** Adds a range. Its revision must be readable. */
  add(request: RangeRequest): void {
    const { interval, limit, sortBy, countOnly } = request;
    const { table } = this.#data;
    const isPast = request.revision !== undefined && request.revision < this.#revision;
    if (countOnly && !isPast) return;
    const live = table.count(interval);
    const kept = limit === 0 ? live : Math.min(limit, live);
    const comparisons = sortBy === "key" || countOnly ? 0 : 32 - Math.clz32(kept);
    this.#factor = 1 + (sortBy === "value" ? comparisons : comparisons >>> NUMBERS_A_KEY_LOG2);
    // Each value costs at least one key, so skip the scan if that alone exceeds the limit.
    const isTooLarge = !isPast && this.keys + this.#factor * live > TXN_KEYS_MAX;
    if (isPast || (sortBy === "value" && !isTooLarge)) {
      this.#walk = table.cursor(interval, "ascending");
      this.#walkRevision = request.revision ?? this.#revision;
    } else this.keys += this.#factor * (sortBy === "key" && !isFiltered(request) ? kept : live);
  }

  /** Scans up to `budget` keys and returns the remaining budget. */
  step(budget: number): number {
    const { table, ledger } = this.#data;
    const walk = this.#walk;
    for (let left = budget; left > 0 && walk !== undefined; left--) {
      const newest = walk.next();
      if (newest === 0 || this.keys > TXN_KEYS_MAX) {
        this.#walk = undefined;
        return left - 1;
      }
      // Skip compacted tombstones, because some members may already have freed them.
      if (table.version(newest) === 0 && table.revision(newest) <= ledger.compactRevision) continue;
      const ref = table.asOf(newest, this.#walkRevision);
      const comparedBytes = ref === 0 ? 0 : table.valueBytes(ref);
      this.keys += this.#factor * (1 + (comparedBytes >>> COMPARED_BYTES_A_KEY_LOG2));
    }
    return 0;
  }
}
