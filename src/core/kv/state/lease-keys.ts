/**
 * Lists the keys of one lease in byte order, collecting and then sorting the records in slices. The
 * records must not change until the last one has been consumed, so either nothing is written in the
 * meantime or their revision is pinned. This object is read-only.
 */
import { compareBytes } from "../../bytes.ts";
import type { LeaseRefs } from "./lease-table.ts";
import { SlicedSort } from "../table/sliced-sort.ts";
import type { RecordRef, Table } from "../table/table.ts";

/** Call prepare() until it returns more than 0, then next() until it returns 0. */
export class LeaseKeys {
  readonly count: number;
  readonly #table: Table;
  readonly #gathering: Iterator<RecordRef>;
  readonly #gathered: Float64Array;
  #got = 0;
  #sort: SlicedSort | undefined = undefined;
  #sorted = false;
  #taken = 0;

  constructor(table: Table, refs: LeaseRefs) {
    this.#table = table;
    this.count = refs.count;
    this.#gathering = refs.refs[Symbol.iterator]();
    this.#gathered = new Float64Array(refs.count);
  }

  /** Collects all records immediately, so that the lease is free to change afterward. */
  gather(): void {
    this.#gatherSome(this.count);
  }

  /**
   * Processes up to `budget` records and comparisons, and returns the remaining budget. If that is
   * positive, next() may be called.
   */
  prepare(budget: number): number {
    let left = budget;
    if (this.#got < this.count) left = this.#gatherSome(left);
    if (left <= 0 || this.#sorted) return left;
    if (this.count > 1) {
      const table = this.#table;
      const gathered = this.#gathered;
      this.#sort ??= new SlicedSort(this.count, (one, other) =>
        compareBytes(table.key(gathered[one]!), table.key(gathered[other]!)),
      );
      // The sort does not report its comparison count. If it is unfinished, it used the whole
      // budget.
      if (!this.#sort.step(left)) return 0;
    }
    this.#sorted = true;
    return left;
  }

  /** Returns the next record, or 0 at the end. */
  next(): RecordRef {
    if (this.#taken === this.count) return 0;
    const at = this.#taken++;
    return this.#gathered[this.#sort === undefined ? at : this.#sort.order[at]!]!;
  }

  #gatherSome(budget: number): number {
    let left = budget;
    while (left > 0 && this.#got < this.count) {
      const { value } = this.#gathering.next();
      this.#gathered[this.#got++] = value as RecordRef;
      left--;
    }
    return left;
  }
}
