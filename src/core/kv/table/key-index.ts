/**
 * Finds the place of a key from its hash. It is an extendible hash index (Fagin, Nievergelt,
 * Pippenger and Strong, 1979) in shared memory.
 *
 * The low bits of the hash choose an entry of a directory with at most 65,536 entries. The entry
 * names a segment of 2,048 slots. The high bits choose the slot in which a search begins; it
 * continues with the slots behind (linear probing). A full segment is replaced by two new ones,
 * which are written while readers still use the old one. Nothing larger is ever rebuilt, so the
 * longest pause is about 20 µs for any number of keys. Segments are never merged. After many
 * deletions, 14 bytes remain for each key that there was at the peak.
 *
 * Readers need no lock here. A slot's hash is written before its reference, and a segment before
 * the directory entry that names it. A replaced segment is used again only after the caller has
 * warned the readers (`retired`, reclaim()).
 */
import { assert } from "../../assert.ts";
import type { Slabs } from "./slabs.ts";
import {
  CONTROL_DEPTH,
  CONTROL_DIRECTORY,
  DIRECTORY_DEPTH_MAX,
  HASH_BITS,
  KEY_BYTES,
  KEY_HEADER_BYTES,
  SEGMENT_SLOTS,
  SEGMENT_SLOTS_LOG2,
  SEGMENT_WORDS,
  SEGMENTS_LOG2,
  SEGMENTS_MASK,
  SLAB_UNITS_LOG2,
  SLAB_UNITS_MASK,
  SLOT_DELETED,
  type SharedTableGrowth,
} from "./layout.ts";

/**
 * The number of used slots, deleted ones included, at which a full segment is replaced. It is
 * split in two, or copied without the deleted slots if there are many of them.
 */
const USED_MAX = (SEGMENT_SLOTS * 3) / 4;
const LIVE_SPLIT = SEGMENT_SLOTS / 2;
/**
 * The largest number of keys. With an even hash, no segment of the largest directory is then more
 * than two thirds full.
 */
export const INDEX_KEYS_MAX: number = 1 << 26;

/** The hash index of one table, on the writer's side. */
export class KeyIndex {
  readonly #control: Uint32Array;
  readonly #slabs: Slabs;
  readonly #onGrowth: (growth: SharedTableGrowth) => void;
  readonly #buffers: Uint32Array[] = [];
  /**
   * For each segment: how many bits of the hash its keys have in common, how many slots are used,
   * and how many of those are deleted.
   */
  readonly #depths: number[] = [];
  readonly #used: number[] = [];
  readonly #deleted: number[] = [];
  /** Segments that are free, and segments that were replaced but may still be read. */
  readonly #free: number[] = [];
  readonly #retired: number[] = [];
  #depth = 0;

  constructor(options: {
    readonly control: Uint32Array;
    readonly slabs: Slabs;
    readonly onGrowth: (growth: SharedTableGrowth) => void;
  }) {
    this.#control = options.control;
    this.#slabs = options.slabs;
    this.#onGrowth = options.onGrowth;
    this.#control[CONTROL_DIRECTORY] = this.#takeSegment(0);
  }

  get memoryBytes(): number {
    return this.#buffers.length * SEGMENT_WORDS * 4 * (SEGMENTS_MASK + 1);
  }

  /** Tells whether replaced segments wait for reclaim(). */
  get retired(): boolean {
    return this.#retired.length > 0;
  }

  buffers(): SharedTableGrowth[] {
    return this.#buffers.map((words, number) => ({ kind: "index", number, epoch: 0, buffer: words.buffer as SharedArrayBuffer }));
  }

  /** Returns the key's reference, or 0 if the key is not in the index. */
  find(key: Uint8Array, hash: number): number {
    const segment = this.#segment(hash);
    const words = this.#buffers[segment >>> SEGMENTS_LOG2]!;
    const base = (segment & SEGMENTS_MASK) * SEGMENT_WORDS;
    for (let slot = hash >>> (HASH_BITS - SEGMENT_SLOTS_LOG2); ; slot = (slot + 1) & (SEGMENT_SLOTS - 1)) {
      const at = base + slot * 2;
      const ref = words[at]!;
      if (ref === 0) return 0;
      if (words[at + 1] === hash && ref !== SLOT_DELETED && this.#isKey(ref, key)) return ref;
    }
  }

  /** Adds a key, which must not be in the index. */
  insert(ref: number, hash: number): void {
    let segment = this.#segment(hash);
    while (this.#used[segment]! >= USED_MAX) {
      if (!this.#relieve(segment)) break;
      segment = this.#segment(hash);
    }
    assert(this.#used[segment]! < SEGMENT_SLOTS - 1, "a segment of the key index keeps an empty slot");
    this.#place(segment, ref, hash);
  }

  /** Removes a key, which must be in the index. */
  remove(ref: number, hash: number): void {
    const segment = this.#segment(hash);
    const words = this.#buffers[segment >>> SEGMENTS_LOG2]!;
    const base = (segment & SEGMENTS_MASK) * SEGMENT_WORDS;
    for (let slot = hash >>> (HASH_BITS - SEGMENT_SLOTS_LOG2); ; slot = (slot + 1) & (SEGMENT_SLOTS - 1)) {
      const at = base + slot * 2;
      assert(words[at] !== 0, "a key that is removed is in the key index");
      if (words[at] !== ref) continue;
      // If the next slot is empty, every search ends there anyway. So this slot can become empty
      // too, and needs no mark.
      const end = words[base + ((slot + 1) & (SEGMENT_SLOTS - 1)) * 2] === 0;
      Atomics.store(words, at, end ? 0 : SLOT_DELETED);
      if (end) this.#used[segment]!--;
      else this.#deleted[segment]!++;
      return;
    }
  }

  /**
   * Makes the replaced segments free. The caller has made sure that no reader which began earlier
   * can finish with what it reads.
   */
  reclaim(): void {
    while (this.#retired.length > 0) this.#free.push(this.#retired.pop()!);
  }

  #segment(hash: number): number {
    return this.#control[CONTROL_DIRECTORY + (hash & ((1 << this.#depth) - 1))]!;
  }

  #isKey(ref: number, key: Uint8Array): boolean {
    const slab = ref >>> SLAB_UNITS_LOG2;
    const at = (ref & SLAB_UNITS_MASK) << 1;
    if (this.#slabs.words[slab]![at + KEY_BYTES] !== key.length) return false;
    const bytes = this.#slabs.bytes[slab]!;
    const from = at * 4 + KEY_HEADER_BYTES;
    for (let i = 0; i < key.length; i++) {
      if (bytes[from + i] !== key[i]) return false;
    }
    return true;
  }

  #place(segment: number, ref: number, hash: number): void {
    const words = this.#buffers[segment >>> SEGMENTS_LOG2]!;
    const base = (segment & SEGMENTS_MASK) * SEGMENT_WORDS;
    for (let slot = hash >>> (HASH_BITS - SEGMENT_SLOTS_LOG2); ; slot = (slot + 1) & (SEGMENT_SLOTS - 1)) {
      const at = base + slot * 2;
      const found = words[at]!;
      if (found !== 0 && found !== SLOT_DELETED) continue;
      words[at + 1] = hash;
      Atomics.store(words, at, ref);
      if (found === 0) this.#used[segment]!++;
      else this.#deleted[segment]!--;
      return;
    }
  }

  /**
   * Splits a segment, or copies it without its deleted slots. Returns false if neither is
   * possible.
   */
  #relieve(segment: number): boolean {
    const live = this.#used[segment]! - this.#deleted[segment]!;
    const depth = this.#depths[segment]!;
    const splits = live >= LIVE_SPLIT && depth < DIRECTORY_DEPTH_MAX;
    if (!splits && this.#deleted[segment] === 0) return false;
    if (splits && depth === this.#depth) this.#doubleDirectory();

    const low = this.#takeSegment(splits ? depth + 1 : depth);
    const high = splits ? this.#takeSegment(depth + 1) : low;
    const words = this.#buffers[segment >>> SEGMENTS_LOG2]!;
    const base = (segment & SEGMENTS_MASK) * SEGMENT_WORDS;
    let anyHash = 0;
    for (let at = base; at < base + SEGMENT_WORDS; at += 2) {
      const ref = words[at]!;
      if (ref === 0 || ref === SLOT_DELETED) continue;
      anyHash = words[at + 1]!;
      this.#place(((anyHash >>> depth) & 1) === 0 ? low : high, ref, anyHash);
    }

    // If the segment has no live key, the directory shows which hashes belong to it.
    const directory = this.#control;
    const first = live > 0 ? anyHash & ((1 << depth) - 1) : directory.indexOf(segment, CONTROL_DIRECTORY) - CONTROL_DIRECTORY;
    for (let entry = first; entry < 1 << this.#depth; entry += 1 << depth) {
      Atomics.store(directory, CONTROL_DIRECTORY + entry, ((entry >>> depth) & 1) === 0 ? low : high);
    }
    this.#retired.push(segment);
    return true;
  }

  #doubleDirectory(): void {
    // The upper half of the new directory is a copy of the lower half. Readers use it only after
    // the depth has changed, and then find the same segments as before.
    const size = 1 << this.#depth;
    this.#control.copyWithin(CONTROL_DIRECTORY + size, CONTROL_DIRECTORY, CONTROL_DIRECTORY + size);
    this.#depth++;
    Atomics.store(this.#control, CONTROL_DEPTH, this.#depth);
  }

  #takeSegment(depth: number): number {
    let segment = this.#free.pop();
    if (segment === undefined) {
      segment = this.#depths.length;
      if ((segment & SEGMENTS_MASK) === 0) this.#addBuffer();
      this.#depths.push(depth);
      this.#used.push(0);
      this.#deleted.push(0);
      return segment;
    }
    const base = (segment & SEGMENTS_MASK) * SEGMENT_WORDS;
    this.#buffers[segment >>> SEGMENTS_LOG2]!.fill(0, base, base + SEGMENT_WORDS);
    this.#depths[segment] = depth;
    this.#used[segment] = 0;
    this.#deleted[segment] = 0;
    return segment;
  }

  #addBuffer(): void {
    const buffer = new SharedArrayBuffer(SEGMENT_WORDS * 4 * (SEGMENTS_MASK + 1));
    const number = this.#buffers.push(new Uint32Array(buffer)) - 1;
    this.#onGrowth({ kind: "index", number, epoch: 0, buffer });
  }
}
