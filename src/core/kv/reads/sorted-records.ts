/**
 * A stable top-k sort of records by a field other than the key. Only the first `capacity` records are
 * retained, so finding the newest few of a million keys takes about a million comparisons instead
 * of a full sort.
 */
import { compareBytes, commonPrefixLength } from "../../bytes.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import { IncrementalSort } from "../table/incremental-sort.ts";
import type { RecordRef, Table } from "../table/table.ts";

/**
 * When a range is sorted by value, comparing this many bytes (2 ** 10) costs about as much as
 * handling one record.
 */
const SORT_BYTES_PER_RECORD_LOG2 = 10;

/** Call add() for every record, then step() until it returns true. at() then returns them in order. */
export class SortedRecords {
  readonly #table: Table;
  readonly #sortBy: RangeRequest["sortBy"];
  readonly #sign: number;
  readonly #capacity: number;
  /**
   * The retained records, stored by column. Once there are `#capacity`, they form a binary heap whose
   * root is the next to be evicted.
   */
  readonly #refs: RecordRef[] = [];
  readonly #sortKeys: number[] = [];
  readonly #arrivalOrder: number[] = [];
  #addedCount = 0;
  /** The extra cost of the last comparisons, in records. */
  #cost = 0;
  #sort: IncrementalSort | undefined = undefined;

  constructor(table: Table, { sortBy, order }: Pick<RangeRequest, "sortBy" | "order">, capacity: number) {
    this.#table = table;
    this.#sortBy = sortBy;
    this.#sign = order === "ascending" ? 1 : -1;
    this.#capacity = capacity;
  }

  /** The number of retained records. */
  get length(): number {
    return this.#refs.length;
  }

  /** Adds a record and returns the cost, in records. */
  add(ref: RecordRef): number {
    const at = this.#refs.length;
    this.#cost = 0;
    if (at < this.#capacity) {
      this.#set(at, ref);
      // No heap is needed if all records are kept.
      if (this.#capacity !== Number.POSITIVE_INFINITY) this.#siftUp(at);
    } else if (this.#sortsBeforeRoot(ref)) {
      this.#set(0, ref);
      this.#siftDown();
    }
    this.#addedCount++;
    return this.#cost;
  }

  /** Makes up to `maxComparisons` comparisons. Returns true when all records are in order. */
  step(maxComparisons: number): boolean {
    this.#sort ??= new IncrementalSort(this.#refs.length, (left, right) => {
      this.#cost = 0;
      const comparison = this.#compare(left, right);
      this.#sort!.extraCost = this.#cost;
      return comparison;
    });
    return this.#sort.step(maxComparisons);
  }

  at(index: number): RecordRef {
    return this.#refs[this.#sort!.order[index]!]!;
  }

  #set(at: number, ref: RecordRef): void {
    this.#refs[at] = ref;
    this.#sortKeys[at] = this.#sortKey(ref);
    this.#arrivalOrder[at] = this.#addedCount;
  }

  #sortKey(ref: RecordRef): number {
    switch (this.#sortBy) {
      case "version":
        return this.#sign * this.#table.version(ref);
      case "createRevision":
        return this.#sign * this.#table.createRevision(ref);
      case "modRevision":
        return this.#sign * this.#table.revision(ref);
      default:
        return 0;
    }
  }

  /**
   * Returns whether a new record sorts before the heap's root. On a tie it does not, because it was
   * added later.
   */
  #sortsBeforeRoot(ref: RecordRef): boolean {
    return this.#sortBy === "value" ? this.#compareValues(ref, this.#refs[0]!) < 0 : this.#sortKey(ref) < this.#sortKeys[0]!;
  }

  #compare(left: number, right: number): number {
    const comparison =
      this.#sortBy === "value"
        ? this.#compareValues(this.#refs[left]!, this.#refs[right]!)
        : this.#sortKeys[left]! - this.#sortKeys[right]!;
    return comparison === 0 ? this.#arrivalOrder[left]! - this.#arrivalOrder[right]! : comparison;
  }

  #compareValues(left: RecordRef, right: RecordRef): number {
    const a = this.#table.value(left);
    const b = this.#table.value(right);
    const prefixLength = commonPrefixLength(a, b);
    this.#cost += prefixLength >>> SORT_BYTES_PER_RECORD_LOG2;
    return this.#sign * compareBytes(a.subarray(prefixLength), b.subarray(prefixLength));
  }

  #siftUp(from: number): void {
    for (let at = from; at > 0;) {
      const parent = (at - 1) >>> 1;
      if (this.#compare(at, parent) <= 0) return;
      this.#swap(at, parent);
      at = parent;
    }
  }

  #siftDown(): void {
    for (let at = 0; ;) {
      let child = at * 2 + 1;
      if (child >= this.#refs.length) return;
      if (child + 1 < this.#refs.length && this.#compare(child + 1, child) > 0) child++;
      this.#cost++;
      if (this.#compare(child, at) <= 0) return;
      this.#swap(child, at);
      at = child;
    }
  }

  #swap(a: number, b: number): void {
    for (const column of [this.#refs, this.#sortKeys, this.#arrivalOrder]) {
      const saved = column[a]!;
      column[a] = column[b]!;
      column[b] = saved;
    }
  }
}
