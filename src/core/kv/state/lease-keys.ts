/**
 * Lists the keys of one lease in byte order, collecting and then sorting the records in slices. The
 * records must not change until the last one has been consumed, so either nothing is written in the
 * meantime or their revision is pinned. This object is read-only.
 */
import { compareBytes } from "../../bytes.ts";
import type { LeaseRefs } from "./lease-table.ts";
import { IncrementalSort } from "../table/incremental-sort.ts";
import type { RecordRef, Table } from "../table/table.ts";

/** Call prepare() until it returns more than 0, then next() until it returns 0. */
export class LeaseKeys {
  readonly count: number;
  readonly #table: Table;
  readonly #iterator: Iterator<RecordRef>;
  readonly #refs: Float64Array;
  #collected = 0;
  #sort: IncrementalSort | undefined = undefined;
  #sorted = false;
  #consumed = 0;

  constructor(table: Table, refs: LeaseRefs) {
    this.#table = table;
    this.count = refs.count;
    this.#iterator = refs.refs[Symbol.iterator]();
    this.#refs = new Float64Array(refs.count);
  }

  /** Collects all records immediately, so that the lease is free to change afterward. */
  collect(): void {
    this.#collect(this.count);
  }

  /**
   * Processes up to `budget` records and comparisons, and returns the remaining budget. If that is
   * positive, next() may be called.
   */
  prepare(budget: number): number {
    let remaining = budget;
    if (this.#collected < this.count) remaining = this.#collect(remaining);
    if (remaining <= 0 || this.#sorted) return remaining;
    if (this.count > 1) {
      const table = this.#table;
      const refs = this.#refs;
      this.#sort ??= new IncrementalSort(this.count, (a, b) => compareBytes(table.key(refs[a]!), table.key(refs[b]!)));
      // The sort does not report its comparison count. If it is unfinished, it used the whole
      // budget.
      if (!this.#sort.step(remaining)) return 0;
    }
    this.#sorted = true;
    return remaining;
  }

  /** Returns the next record, or 0 at the end. */
  next(): RecordRef {
    if (this.#consumed === this.count) return 0;
    const at = this.#consumed++;
    return this.#refs[this.#sort === undefined ? at : this.#sort.order[at]!]!;
  }

  #collect(budget: number): number {
    let remaining = budget;
    while (remaining > 0 && this.#collected < this.count) {
      this.#refs[this.#collected++] = this.#iterator.next().value as RecordRef;
      remaining--;
    }
    return remaining;
  }
}
