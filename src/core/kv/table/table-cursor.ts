/**
 * Iterates over the keys in an interval. The cursor stays valid while keys are added and removed:
 * it saves the last key that it returned and seeks again if the tree has changed.
 */
import type { KeyInterval } from "../../bytes.ts";
import type { RecordRef, TableCursor } from "./table.ts";
import type { KeyTree } from "./key-tree.ts";
import { KEY_BYTES, KEY_HEAD, KEY_HEADER_BYTES, SLAB_UNITS_LOG2, SLAB_UNITS_MASK } from "./layout.ts";
import type { SlabAllocator } from "./slab-allocator.ts";
import { NONE } from "./tree-nodes.ts";

/** The cursor of PackedTable. */
export class PackedCursor implements TableCursor {
  readonly #tree: KeyTree;
  readonly #slabs: SlabAllocator;
  readonly #start: Uint8Array;
  readonly #end: Uint8Array | undefined;
  readonly #ascending: boolean;
  readonly #liveOnly: boolean;
  /** A copy of the last key returned, since the table may have freed the original. */
  #last: Uint8Array = new Uint8Array(32);
  #lastKeyBytes = -1;
  #generation = -1;
  #leaf: number = NONE;
  /** The next slot to return, and the slots of this leaf that belong to the interval. */
  #slot = 0;
  #from = 0;
  #to = 0;

  constructor(
    tree: KeyTree,
    slabs: SlabAllocator,
    interval: KeyInterval,
    { ascending, liveOnly }: { readonly ascending: boolean; readonly liveOnly: boolean },
  ) {
    this.#tree = tree;
    this.#slabs = slabs;
    this.#start = interval.start.slice();
    this.#end = interval.end?.slice();
    this.#ascending = ascending;
    this.#liveOnly = liveOnly;
  }

  next(): RecordRef {
    if (this.#generation !== this.#tree.generation) this.#seek();
    while (this.#leaf !== NONE) {
      while (this.#slot >= this.#from && this.#slot < this.#to) {
        const slot = this.#slot;
        this.#slot += this.#ascending ? 1 : -1;
        if (!this.#liveOnly || this.#tree.leaves.count(this.#leaf, slot) > 0) return this.#readSlot(slot);
      }
      // The interval either ends inside this leaf or continues in the next one.
      const isLastLeaf = this.#ascending ? this.#to < this.#tree.leaves.size(this.#leaf) : this.#from > 0;
      if (isLastLeaf) break;
      this.#enter(this.#ascending ? this.#tree.leaves.next(this.#leaf) : this.#tree.leaves.previous(this.#leaf));
      this.#slot = this.#ascending ? this.#from : this.#to - 1;
    }
    // A live cursor skips deleted keys, which may be put again later, so make the next call seek
    // again.
    if (this.#liveOnly) this.#generation = -1;
    return 0;
  }

  #seek(): void {
    this.#generation = this.#tree.generation;
    const key = this.#lastKeyBytes >= 0 ? this.#last : this.#ascending ? this.#start : this.#end;
    if (key === undefined) {
      this.#enter(this.#tree.outermostLeaf("last"));
      this.#slot = this.#to - 1;
      return;
    }
    const length = this.#lastKeyBytes >= 0 ? this.#lastKeyBytes : key.length;
    this.#enter(this.#tree.findLeaf(key, length));
    if (this.#leaf === NONE) return;
    this.#slot = this.#ascending
      ? this.#tree.slotsBelow(this.#leaf, key, length, this.#lastKeyBytes >= 0)
      : this.#tree.slotsBelow(this.#leaf, key, length, false) - 1;
  }

  #enter(leaf: number): void {
    this.#leaf = leaf;
    if (leaf === NONE) return;
    const tree = this.#tree;
    const start = this.#start;
    const end = this.#end;
    this.#from = start.length === 0 ? 0 : tree.slotsBelow(leaf, start, start.length, false);
    this.#to = end === undefined ? tree.leaves.size(leaf) : tree.slotsBelow(leaf, end, end.length, false);
  }

  /** Returns the newest record of the slot's key and saves the key. */
  #readSlot(slot: number): RecordRef {
    const key = this.#tree.leaves.key(this.#leaf, slot);
    const slab = key >>> SLAB_UNITS_LOG2;
    const at = (key & SLAB_UNITS_MASK) << 1;
    const words = this.#slabs.words[slab]!;
    const bytes = this.#slabs.bytes[slab]!;
    const length = words[at + KEY_BYTES]!;
    if (length > this.#last.length) this.#last = new Uint8Array(length * 2);
    const from = at * 4 + KEY_HEADER_BYTES;
    for (let i = 0; i < length; i++) this.#last[i] = bytes[from + i]!;
    this.#lastKeyBytes = length;
    return words[at + KEY_HEAD]!;
  }
}
