/** The keys that a listing may see: those in its interval that its caller may read, at one revision. */
import { mapKey } from "../../core/bytes.ts";
import { AFTER_ALL_KEYS, clipSpan, type Span } from "../../core/key-spans.ts";
import { spanToInterval } from "../../core/kv/auth/grants.ts";
import { liveAsOf, type RecordRef, type Table, type TableCursor } from "../../core/kv/table/table.ts";

/** A computation that yields its cost so far, in records, wherever it may be suspended. */
export type Sliced<T> = Generator<number, T, void>;

/** Returned by KeyWalk.next() for a key that did not exist at the revision. */
export const ABSENT = -1;

export class VisibleKeys {
  readonly table: Table;
  readonly revision: number;
  /** Sorted and disjoint. */
  readonly spans: readonly Span[];

  constructor(table: Table, revision: number, spans: readonly Span[]) {
    this.table = table;
    this.revision = revision;
    this.spans = spans;
  }

  keyOf(ref: RecordRef): string {
    return mapKey(this.table.key(ref));
  }

  sizeOf(ref: RecordRef): number {
    return this.table.keyBytes(ref) + this.table.valueBytes(ref);
  }

  has(key: string): boolean {
    const span = this.spanAfter(key);
    return span !== undefined && span[0] <= key;
  }

  /** Returns the first span that ends after the key. */
  spanAfter(key: string): Span | undefined {
    let low = 0;
    for (let high = this.spans.length; low < high;) {
      const middle = (low + high) >>> 1;
      if (this.spans[middle]![1] > key) high = middle;
      else low = middle + 1;
    }
    return this.spans[low];
  }

  walk(start = "", end: string = AFTER_ALL_KEYS): KeyWalk {
    return new KeyWalk(this, start, end);
  }
}

/** Iterates over visible keys in order. It stays valid while the table changes. */
export class KeyWalk {
  readonly #keys: VisibleKeys;
  readonly #end: string;
  /** Where the next cursor starts. */
  #position: string;
  #cursor: TableCursor | undefined;

  constructor(keys: VisibleKeys, start: string, end: string) {
    this.#keys = keys;
    this.#position = start;
    this.#end = end;
  }

  seek(key: string): void {
    this.#position = key;
    this.#cursor = undefined;
  }

  /** Returns the next record, ABSENT, or 0 at the end. Each call takes a short time, however many keys are deleted. */
  next(): RecordRef {
    const { table, revision } = this.#keys;
    if (this.#cursor === undefined) {
      const span = this.#keys.spanAfter(this.#position);
      if (span === undefined) return 0;
      const clipped = clipSpan(span, [this.#position, this.#end]);
      if (clipped[0] >= clipped[1]) return 0;
      this.#cursor = table.cursor(spanToInterval(clipped), "ascending", revision);
      this.#position = clipped[1];
    }
    const newest = this.#cursor.next();
    if (newest === 0) {
      this.#cursor = undefined;
      return ABSENT;
    }
    return liveAsOf(table, newest, revision) || ABSENT;
  }
}
