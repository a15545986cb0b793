/**
 * Iterates over the keys in an interval. The cursor stays valid while keys are added and removed:
 * it saves the last key that it returned and seeks again if the tree has changed.
 */
import type { KeyInterval } from "../../bytes.ts";
import type { RecordRef, TableCursor } from "./table.ts";
import type { KeyOrder } from "./key-order.ts";
import { KEY_BYTES, KEY_HEAD, KEY_HEADER_BYTES, SLAB_UNITS_LOG2, SLAB_UNITS_MASK } from "./layout.ts";
import type { Slabs } from "./slabs.ts";
import { NONE } from "./tree-nodes.ts";

/** The cursor of PackedTable. */
export class PackedCursor implements TableCursor {
  readonly #order: KeyOrder;
  readonly #slabs: Slabs;
  readonly #start: Uint8Array;
  readonly #end: Uint8Array | undefined;
  readonly #ascending: boolean;
  readonly #liveOnly: boolean;
  /** A copy of the last key returned, since the table may have freed the original. */
  #last: Uint8Array = new Uint8Array(32);
  #lastBytes = -1;
  #generation = -1;
  #leaf: number = NONE;
  /** The next slot to return, and the slots of this leaf that belong to the interval. */
  #slot = 0;
  #from = 0;
  #to = 0;

  constructor(
    order: KeyOrder,
    slabs: Slabs,
    interval: KeyInterval,
    { ascending, liveOnly }: { readonly ascending: boolean; readonly liveOnly: boolean },
  ) {
    this.#order = order;
    this.#slabs = slabs;
    this.#start = interval.start.slice();
    this.#end = interval.end?.slice();
    this.#ascending = ascending;
    this.#liveOnly = liveOnly;
  }

  next(): RecordRef {
    if (this.#generation !== this.#order.generation) this.#seek();
    while (this.#leaf !== NONE) {
      while (this.#slot >= this.#from && this.#slot < this.#to) {
        const slot = this.#slot;
        this.#slot += this.#ascending ? 1 : -1;
        if (!this.#liveOnly || this.#order.leaves.count(this.#leaf, slot) > 0) return this.#take(slot);
      }
      // The interval either ends inside this leaf or continues in the next one.
      const ends = this.#ascending ? this.#to < this.#order.leaves.size(this.#leaf) : this.#from > 0;
      if (ends) break;
      this.#enter(this.#ascending ? this.#order.leaves.next(this.#leaf) : this.#order.leaves.previous(this.#leaf));
      this.#slot = this.#ascending ? this.#from : this.#to - 1;
    }
    // A live cursor skips deleted keys, which may be put again later, so make the next call seek
    // again.
    if (this.#liveOnly) this.#generation = -1;
    return 0;
  }

  #seek(): void {
    this.#generation = this.#order.generation;
    const key = this.#lastBytes >= 0 ? this.#last : this.#ascending ? this.#start : this.#end;
    if (key === undefined) {
      this.#enter(this.#order.outermostLeaf("last"));
      this.#slot = this.#to - 1;
      return;
    }
    const length = this.#lastBytes >= 0 ? this.#lastBytes : key.length;
    this.#enter(this.#order.findLeaf(key, length));
    if (this.#leaf === NONE) return;
    this.#slot = this.#ascending
      ? this.#order.slotsBelow(this.#leaf, key, length, this.#lastBytes >= 0)
      : this.#order.slotsBelow(this.#leaf, key, length, false) - 1;
  }

  #enter(leaf: number): void {
    this.#leaf = leaf;
    if (leaf === NONE) return;
    const order = this.#order;
    const start = this.#start;
    const end = this.#end;
    this.#from = start.length === 0 ? 0 : order.slotsBelow(leaf, start, start.length, false);
    this.#to = end === undefined ? order.leaves.size(leaf) : order.slotsBelow(leaf, end, end.length, false);
  }

  /** Returns the newest record of the slot's key and saves the key. */
  #take(slot: number): RecordRef {
    const key = this.#order.leaves.key(this.#leaf, slot);
    const slab = key >>> SLAB_UNITS_LOG2;
    const at = (key & SLAB_UNITS_MASK) << 1;
    const words = this.#slabs.words[slab]!;
    const bytes = this.#slabs.bytes[slab]!;
    const length = words[at + KEY_BYTES]!;
    if (length > this.#last.length) this.#last = new Uint8Array(length * 2);
    const from = at * 4 + KEY_HEADER_BYTES;
    for (let i = 0; i < length; i++) this.#last[i] = bytes[from + i]!;
    this.#lastBytes = length;
    return words[at + KEY_HEAD]!;
  }
}
