/**
 * A view's key-values: a map for point lookups, plus a lazily built sorted list. Each iteration
 * gets its own list, so it stays at one revision even across an await.
 */
import { mapKey, type KeyInterval } from "../../core/bytes.ts";
import { decodeText } from "../../host/text.ts";
import { toBytes } from "../calls/arguments.ts";
import type { Key, KeyValue } from "../kv.ts";
import { assert } from "../../core/assert.ts";

interface Slot {
  readonly kv: KeyValue;
  /** The key as a byte string, which sorts in byte order. */
  readonly sortKey: string;
  isLive: boolean;
}

export class SortedKeyValues {
  readonly #slots = new Map<string, Slot>();
  #sorted: readonly Slot[] = [];
  /** Live slots not yet in `#sorted`. */
  readonly #added = new Set<Slot>();
  #isSorted = true;

  get size(): number {
    return this.#slots.size;
  }

  get(key: Key): KeyValue | undefined {
    return this.#slots.get(typeof key === "string" ? key : toLookupKey(toBytes(key, "key")))?.kv;
  }

  /** Puts a key-value, or deletes the key if `kv` is undefined. */
  set(key: Uint8Array, kv: KeyValue | undefined): void {
    const lookupKey = toLookupKey(key);
    const previous = this.#slots.get(lookupKey);
    this.#isSorted = false;
    if (previous !== undefined) {
      previous.isLive = false;
      this.#added.delete(previous);
    }
    if (kv === undefined) {
      this.#slots.delete(lookupKey);
      return;
    }
    const slot = { kv, sortKey: previous?.sortKey ?? mapKey(key), isLive: true };
    this.#slots.set(lookupKey, slot);
    this.#added.add(slot);
  }

  /** The first call after a change is linear in the size of the whole copy. */
  list(interval?: KeyInterval): KeyValue[] {
    if (!this.#isSorted) {
      // The sort detects that the old part is already ordered and only merges in the new slots.
      const slots = [...this.#sorted.filter(({ isLive }) => isLive), ...this.#added];
      this.#sorted = slots.sort((a, b) => (a.sortKey < b.sortKey ? -1 : 1));
      this.#added.clear();
      this.#isSorted = true;
      assert(this.#sorted.length === this.size, "the sorted list has exactly the live slots");
    }
    const from = interval === undefined ? 0 : this.#lowerBound(interval.start);
    const to = interval?.end === undefined ? this.size : this.#lowerBound(interval.end);
    return this.#sorted.slice(from, to).map(({ kv }) => kv);
  }

  #lowerBound(key: Uint8Array): number {
    const sortKey = mapKey(key);
    let low = 0;
    let high = this.#sorted.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#sorted[middle]!.sortKey < sortKey) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/**
 * Returns the key as a string. Non-UTF-8 keys are prefixed with a lone surrogate, which no valid
 * string contains.
 */
function toLookupKey(key: Uint8Array): string {
  return decodeText(key) ?? `\ud800${mapKey(key)}`;
}
