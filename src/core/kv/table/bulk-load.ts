/**
 * Builds the ordered index of a table that is being loaded. Keys that arrive in scattered order would each cost a descent
 * with several cache misses. Instead they are collected, sorted by a most-significant-digit radix sort, and added a leaf at a
 * time. Keys that arrive in ascending order, as in a snapshot, need no sort, and are added while they are in the CPU's cache.
 */
import { grown } from "../../bytes.ts";
import type { KeyTree } from "./key-tree.ts";
import { KEY_BYTES, KEY_HEADER_BYTES, SLAB_UNITS_LOG2, SLAB_UNITS_MASK } from "./layout.ts";
import type { SlabAllocator } from "./slab-allocator.ts";

/** Keys visited between two yields. */
export const BULK_LOAD_SLICE_KEYS = 1_024;
/** Up to this many keys, an insertion sort is faster than another pass over all digits. */
const INSERTION_SORT_KEYS_MAX = 16;
/** Sorted keys are added to the tree once there are this many. */
const SORTED_RUN_KEYS = 512;
/** A digit is 0 at the end of a key, and otherwise its byte plus 1. */
const DIGITS = 257;

export class BulkLoad {
  readonly #slabs: SlabAllocator;
  readonly #tree: KeyTree;
  /** The keys that are not in the tree yet. */
  #keys = new Uint32Array(BULK_LOAD_SLICE_KEYS);
  #count = 0;
  #isSorted = true;
  /** How many of them finish() has added so far. */
  #inserted = 0;

  constructor(slabs: SlabAllocator, tree: KeyTree) {
    this.#slabs = slabs;
    this.#tree = tree;
  }

  /** Takes the reference of a key that was not added before. */
  add(key: number): void {
    if (this.#count === this.#keys.length) {
      if (this.#isSorted) {
        this.#tree.insertSorted(this.#keys);
        this.#count = 0;
      } else this.#keys = grown(this.#keys, 2 * this.#count);
    }
    this.#isSorted &&= this.#count === 0 || this.#isBefore(this.#keys[this.#count - 1]!, key, 0);
    this.#keys[this.#count++] = key;
  }

  /** Adds the remaining keys to the tree, as live. Yields the number of keys that each step has visited. */
  *finish(): Generator<number, void> {
    if (!this.#isSorted) yield* this.#sort();
    yield* this.#insertBefore(this.#count);
  }

  *#insertBefore(end: number): Generator<number, void> {
    yield* inSlices(this.#inserted, end, (from, to) => this.#tree.insertSorted(this.#keys.subarray(from, to)));
    this.#inserted = end;
  }

  /** Sorts the lowest keys first, and adds them to the tree while they are still in the CPU's cache. */
  *#sort(): Generator<number, void> {
    const keys = this.#keys;
    const distributed = new Uint32Array(this.#count);
    const digits = new Uint16Array(this.#count);
    const offsets = new Uint32Array(DIGITS);
    /** The keys of a range have their first `sharedBytes` in common. */
    const ranges = [{ start: 0, end: this.#count, sharedBytes: 0 }];
    for (let range = ranges.pop(); range !== undefined; range = ranges.pop()) {
      const { start, end, sharedBytes } = range;
      if (start - this.#inserted >= SORTED_RUN_KEYS) yield* this.#insertBefore(start);
      if (end - start <= INSERTION_SORT_KEYS_MAX) {
        this.#sortByInsertion(start, end, sharedBytes);
        continue;
      }
      // The keys are distinct, so they have at least two different digits after their common prefix.
      let position = this.#lengthOf(keys[start]!);
      yield* inSlices(start, end, (from, to) => {
        for (let at = from; at < to && position > sharedBytes; at++)
          position = this.#mismatch(keys[start]!, keys[at]!, sharedBytes, position);
      });
      offsets.fill(0);
      yield* inSlices(start, end, (from, to) => {
        for (let at = from; at < to; at++) offsets[(digits[at] = this.#digitAt(keys[at]!, position))]!++;
      });
      for (let digit = DIGITS - 1, offset = end; digit >= 0; digit--) {
        const count = offsets[digit]!;
        offset -= count;
        if (count > 1) ranges.push({ start: offset, end: offset + count, sharedBytes: position + 1 });
        offsets[digit] = offset;
      }
      yield* inSlices(start, end, (from, to) => {
        for (let at = from; at < to; at++) distributed[offsets[digits[at]!]!++] = keys[at]!;
      });
      keys.set(distributed.subarray(start, end), start);
    }
  }

  #sortByInsertion(start: number, end: number, sharedBytes: number): void {
    const keys = this.#keys;
    for (let next = start + 1; next < end; next++) {
      const key = keys[next]!;
      let at = next;
      for (; at > start && this.#isBefore(key, keys[at - 1]!, sharedBytes); at--) keys[at] = keys[at - 1]!;
      keys[at] = key;
    }
  }

  #isBefore(left: number, right: number, sharedBytes: number): boolean {
    const position = this.#mismatch(left, right, sharedBytes, this.#lengthOf(left));
    return this.#digitAt(left, position) < this.#digitAt(right, position);
  }

  /** Returns the first position from `from` at which the keys differ, or `limit`, which must not exceed the length of `left`. */
  #mismatch(left: number, right: number, from: number, limit: number): number {
    const leftBytes = this.#slabs.bytes[left >>> SLAB_UNITS_LOG2]!;
    const rightBytes = this.#slabs.bytes[right >>> SLAB_UNITS_LOG2]!;
    const leftStart = startOf(left);
    const rightStart = startOf(right);
    const end = Math.min(limit, this.#lengthOf(right));
    let position = from;
    while (position < end && leftBytes[leftStart + position] === rightBytes[rightStart + position]) position++;
    return position;
  }

  #digitAt(key: number, position: number): number {
    return position < this.#lengthOf(key) ? this.#slabs.bytes[key >>> SLAB_UNITS_LOG2]![startOf(key) + position]! + 1 : 0;
  }

  #lengthOf(key: number): number {
    return this.#slabs.words[key >>> SLAB_UNITS_LOG2]![((key & SLAB_UNITS_MASK) << 1) + KEY_BYTES]!;
  }
}

/** Returns the offset of a key's first byte in its slab. */
function startOf(key: number): number {
  return (key & SLAB_UNITS_MASK) * 8 + KEY_HEADER_BYTES;
}

/** Visits a range in slices, and yields the size of each. */
export function* inSlices(start: number, end: number, visit: (from: number, to: number) => void): Generator<number, void> {
  for (let from = start; from < end; from += BULK_LOAD_SLICE_KEYS) {
    const to = Math.min(end, from + BULK_LOAD_SLICE_KEYS);
    visit(from, to);
    yield to - from;
  }
}
