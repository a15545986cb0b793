/**
 * Iterates over the keys in an interval. The cursor stays valid while keys are added and removed:
 * it saves the last key that it returned and seeks again if the tree has changed.
 * It skips whole subtrees of tombstones (key-tree.ts), so each step takes logarithmic time.
 */
import { assert } from "../../assert.ts";
import { compareBytes, type KeyInterval } from "../../bytes.ts";
import type { RecordRef, Table, TableCursor } from "./table.ts";
import type { KeyTree, TreePosition } from "./key-tree.ts";
import { KEY_BYTES, KEY_HEAD, KEY_HEADER_BYTES, RECORD_KEY, SLAB_UNITS_LOG2, SLAB_UNITS_MASK } from "./layout.ts";
import type { SlabAllocator } from "./slab-allocator.ts";
import { COUNTS, NONE } from "./tree-nodes.ts";

const NO_POSITION: TreePosition = { nodes: [], slots: [] };

/** A cursor that has crossed this many leaves is likely to visit all of the next one. */
const PREFETCH_AFTER_LEAVES = 2;

export class PackedCursor implements TableCursor {
  readonly #table: Table;
  readonly #tree: KeyTree;
  readonly #slabs: SlabAllocator;
  readonly #start: Uint8Array;
  readonly #end: Uint8Array | undefined;
  readonly #step: 1 | -1;
  readonly #revision: number;
  /** A copy of the last key returned, since the table may have freed the original. */
  #last: Uint8Array = new Uint8Array(32);
  #lastKeyBytes = -1;
  #generation = -1;
  #leavesEntered = 0;
  /** At each depth, the next slot to visit, and the first slot beyond the interval. */
  #position = NO_POSITION;
  #boundary = NO_POSITION;

  constructor(
    { table, tree, slabs }: { readonly table: Table; readonly tree: KeyTree; readonly slabs: SlabAllocator },
    interval: KeyInterval,
    order: "ascending" | "descending",
    revision: number,
  ) {
    this.#table = table;
    this.#tree = tree;
    this.#slabs = slabs;
    this.#start = interval.start.slice();
    this.#end = interval.end?.slice();
    this.#step = order === "ascending" ? 1 : -1;
    this.#revision = revision;
  }

  next(): RecordRef {
    if (this.#generation !== this.#tree.generation && !this.#seek()) return 0;
    const { height, inner, leaves } = this.#tree;
    const { nodes, slots } = this.#position;
    const step = this.#step;
    for (let depth = height; ;) {
      const node = nodes[depth]!;
      const isAtBoundary = node === this.#boundary.nodes[depth];
      const stop = isAtBoundary ? this.#boundary.slots[depth]! : step > 0 ? (depth === height ? leaves : inner).size(node) : -1;
      const slot = this.#skipTombstones(height - depth, node, slots[depth]!, stop);
      if (slot === stop) {
        if (isAtBoundary) break;
        depth--;
        continue;
      }
      slots[depth] = slot + step;
      if (depth === height) return this.#readKey(leaves.key(node, slot));
      const child = inner.child(node, slot);
      nodes[++depth] = child;
      if (depth === height && ++this.#leavesEntered > PREFETCH_AFTER_LEAVES) this.#prefetch(child);
      slots[depth] = step > 0 ? 0 : (depth === height ? leaves : inner).size(child) - 1;
    }
    // The skipped keys may be put again later, so make the next call seek again.
    this.#generation = -1;
    return 0;
  }

  /**
   * Touches a leaf's keys and their records, which are scattered in memory. In one short loop, the CPU overlaps the cache
   * misses. The assertion keeps the compiler from removing the loads.
   */
  #prefetch(leaf: number): void {
    const { leaves } = this.#tree;
    const { words } = this.#slabs;
    for (let slot = leaves.size(leaf) - 1; slot >= 0; slot--) {
      const key = leaves.key(leaf, slot);
      const record = words[key >>> SLAB_UNITS_LOG2]![((key & SLAB_UNITS_MASK) << 1) + KEY_HEAD]!;
      const owner = words[record >>> SLAB_UNITS_LOG2]![((record & SLAB_UNITS_MASK) << 1) + RECORD_KEY];
      assert(owner === key, "a key's newest record must refer to it");
    }
  }

  /** Returns the first slot from `from` under which there may be a key to return, or `stop`. Leaves have height 0. */
  #skipTombstones(height: number, node: number, from: number, stop: number): number {
    const nodes = height === 0 ? this.#tree.leaves : this.#tree.inner;
    const words = nodes.words(node);
    const counts = nodes.base(node) + COUNTS;
    const step = this.#step;
    let live = from;
    while (live !== stop && words[counts + live] === 0) live += step;
    if (live === from || nodes.lastDeletion(node) <= this.#revision) return live;
    let slot = from;
    while (slot !== live && this.#lastDeletion(height, node, slot) <= this.#revision) slot += step;
    return slot;
  }

  /** Returns the revision of the last deletion under a slot that has no live key. */
  #lastDeletion(height: number, node: number, slot: number): number {
    const { inner, leaves } = this.#tree;
    if (height > 0) return (height === 1 ? leaves : inner).lastDeletion(inner.child(node, slot));
    const key = leaves.key(node, slot);
    return this.#table.revision(this.#slabs.words[key >>> SLAB_UNITS_LOG2]![((key & SLAB_UNITS_MASK) << 1) + KEY_HEAD]!);
  }

  /** Returns false if the tree or the interval is empty. */
  #seek(): boolean {
    const start = this.#start;
    const end = this.#end;
    if (this.#tree.root === NONE || (end !== undefined && compareBytes(start, end) >= 0)) return false;
    const isAscending = this.#step > 0;
    this.#generation = this.#tree.generation;
    this.#position =
      this.#lastKeyBytes >= 0
        ? this.#locate(this.#last, this.#lastKeyBytes, isAscending)
        : this.#locate(isAscending ? start : end);
    this.#boundary = this.#locate(isAscending ? end : start);
    return true;
  }

  /** Returns the slots that follow a key's position in the cursor's direction. */
  #locate(key: Uint8Array | undefined, length = key?.length ?? 0, orEqual = false): TreePosition {
    const { height } = this.#tree;
    const position = this.#tree.locate(key, length, orEqual);
    for (let depth = 0; depth < height; depth++) position.slots[depth]! += this.#step;
    if (this.#step < 0) position.slots[height]!--;
    return position;
  }

  /** Returns the key's newest record and saves the key. */
  #readKey(key: number): RecordRef {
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
