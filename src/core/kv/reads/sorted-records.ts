/**
 * A stable top-k sort of records by a field other than the key. Only the first `most` records are
 * retained, so finding the newest few of a million keys takes about a million comparisons instead
 * of a full sort.
 */
import { compareBytes, sharedBytes } from "../../bytes.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import { SlicedSort } from "../table/sliced-sort.ts";
import type { RecordRef, Table } from "../table/table.ts";

/** Comparing this many bytes (2 ** 10) costs about as much as handling one record. */
const COMPARED_BYTES_A_RECORD_LOG2 = 10;

/** Call add() for every record, then step() until it returns true. at() then returns them in order. */
export class SortedRecords {
  readonly #table: Table;
  readonly #sortBy: RangeRequest["sortBy"];
  readonly #sign: number;
  readonly #most: number;
  /**
   * The retained records, stored by column. Once there are `#most`, they form a binary heap whose
   * root is the next to be evicted.
   */
  readonly #refs: RecordRef[] = [];
  readonly #numbers: number[] = [];
  readonly #came: number[] = [];
  #added = 0;
  /** The extra cost of the last comparisons, in records. */
  #cost = 0;
  #sort: SlicedSort | undefined = undefined;

  constructor(table: Table, { sortBy, order }: Pick<RangeRequest, "sortBy" | "order">, most: number) {
    this.#table = table;
    this.#sortBy = sortBy;
    this.#sign = order === "ascending" ? 1 : -1;
    this.#most = most;
  }

  /** The number of retained records. */
  get length(): number {
    return this.#refs.length;
  }

  /** Adds a record and returns the cost, in records. */
  add(ref: RecordRef): number {
    const at = this.#refs.length;
    this.#cost = 0;
    if (at < this.#most) {
      this.#set(at, ref);
      // No heap is needed if all records are kept.
      if (this.#most !== Number.POSITIVE_INFINITY) this.#siftUp(at);
    } else if (this.#isBeforeFirst(ref)) {
      this.#set(0, ref);
      this.#siftDown();
    }
    this.#added++;
    return this.#cost;
  }

  /** Makes up to `comparisonsMax` comparisons. Returns true when all records are in order. */
  step(comparisonsMax: number): boolean {
    this.#sort ??= new SlicedSort(this.#refs.length, (left, right) => {
      this.#cost = 0;
      const compared = this.#compare(left, right);
      this.#sort!.extraCost = this.#cost;
      return compared;
    });
    return this.#sort.step(comparisonsMax);
  }

  at(place: number): RecordRef {
    return this.#refs[this.#sort!.order[place]!]!;
  }

  #set(at: number, ref: RecordRef): void {
    this.#refs[at] = ref;
    this.#numbers[at] = this.#number(ref);
    this.#came[at] = this.#added;
  }

  #number(ref: RecordRef): number {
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
  #isBeforeFirst(ref: RecordRef): boolean {
    return this.#sortBy === "value" ? this.#compareValues(ref, this.#refs[0]!) < 0 : this.#number(ref) < this.#numbers[0]!;
  }

  #compare(left: number, right: number): number {
    const compared =
      this.#sortBy === "value"
        ? this.#compareValues(this.#refs[left]!, this.#refs[right]!)
        : this.#numbers[left]! - this.#numbers[right]!;
    return compared === 0 ? this.#came[left]! - this.#came[right]! : compared;
  }

  #compareValues(left: RecordRef, right: RecordRef): number {
    const one = this.#table.value(left);
    const other = this.#table.value(right);
    const shared = sharedBytes(one, other);
    this.#cost += shared >>> COMPARED_BYTES_A_RECORD_LOG2;
    return this.#sign * compareBytes(one.subarray(shared), other.subarray(shared));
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

  #swap(one: number, other: number): void {
    for (const column of [this.#refs, this.#numbers, this.#came]) {
      const kept = column[one]!;
      column[one] = column[other]!;
      column[other] = kept;
    }
  }
}
