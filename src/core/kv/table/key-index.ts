/**
 * Maps a key's hash to its location. This is an extendible hash index (Fagin, Nievergelt, Pippenger
 * and Strong, 1979) in shared memory.
 *
 * The low bits of the hash select one of at most 65,536 directory entries, which points to a
 * segment of 2,048 slots. The high bits select the slot at which linear probing starts. A full
 * segment is replaced by two new ones, which are filled while readers still use the old one.
 * Nothing larger is ever rebuilt, so the longest pause is about 20 µs for any number of keys.
 * Segments are never merged: after mass deletion, the index still takes 14 bytes per key of its
 * peak size.
 *
 * Memory ordering (see also shared-control.ts): a slot's hash is written before its reference, a
 * segment before the directory entry that points to it, and the directory's new half before its
 * depth. The second of each pair is atomic. The depth only grows, and does so before any entry
 * depends on the new bit, so an entry is valid if the depth is the same before and after its load.
 * A replaced segment keeps its keys until the caller has notified the readers (`retired`, reclaim()).
 */
import { assert } from "../../assert.ts";
import type { SlabAllocator } from "./slab-allocator.ts";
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
 * The number of used slots, including tombstones, at which a segment is replaced. It is split in
 * two or, if it has many tombstones, copied without them.
 */
const SEGMENT_USED_MAX = (SEGMENT_SLOTS * 3) / 4;
const SPLIT_LIVE_MIN = SEGMENT_SLOTS / 2;

/** The writer's side of a table's hash index. */
export class KeyIndex {
  readonly #control: Uint32Array;
  readonly #slabs: SlabAllocator;
  readonly #onGrowth: (growth: SharedTableGrowth) => void;
  readonly #buffers: Uint32Array[] = [];
  /**
   * Per segment: the number of hash bits that its keys share (local depth), the number of used
   * slots, and how many of those are tombstones.
   */
  readonly #localDepths: number[] = [];
  readonly #usedSlots: number[] = [];
  readonly #deleted: number[] = [];
  /** Free segments, and replaced segments that readers may still be using. */
  readonly #free: number[] = [];
  readonly #retired: number[] = [];
  #globalDepth = 0;

  constructor(control: Uint32Array, slabs: SlabAllocator, onGrowth: (growth: SharedTableGrowth) => void) {
    this.#control = control;
    this.#slabs = slabs;
    this.#onGrowth = onGrowth;
    this.#control[CONTROL_DIRECTORY] = this.#allocateSegment(0);
  }

  get memoryBytes(): number {
    return this.#buffers.length * SEGMENT_WORDS * 4 * (SEGMENTS_MASK + 1);
  }

  /** Whether any replaced segments are waiting for reclaim(). */
  get retired(): boolean {
    return this.#retired.length > 0;
  }

  buffers(): SharedTableGrowth[] {
    return this.#buffers.map((words, number) => ({ kind: "index", number, epoch: 0, buffer: words.buffer as SharedArrayBuffer }));
  }

  /** Gives an unused index the segments for this many keys, which saves splitting them. */
  reserve(keys: number): void {
    assert(this.#localDepths.length === 1 && this.#usedSlots[0] === 0, "only an unused index is resized at once");
    while (keys > SEGMENT_USED_MAX * 2 ** this.#globalDepth && this.#globalDepth < DIRECTORY_DEPTH_MAX) this.#doubleDirectory();
    this.#localDepths[0] = this.#globalDepth;
    for (let entry = 1; entry < 1 << this.#globalDepth; entry++)
      Atomics.store(this.#control, CONTROL_DIRECTORY + entry, this.#allocateSegment(this.#globalDepth));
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
      if (words[at + 1] === hash && ref !== SLOT_DELETED && this.#matchesKey(ref, key)) return ref;
    }
  }

  /** Adds a key, which must not be in the index. */
  insert(ref: number, hash: number): void {
    let segment = this.#segment(hash);
    while (this.#usedSlots[segment]! >= SEGMENT_USED_MAX) {
      if (!this.#rebuildSegment(segment)) break;
      segment = this.#segment(hash);
    }
    assert(this.#usedSlots[segment]! < SEGMENT_SLOTS - 1, "a key index segment must keep an empty slot");
    this.#putSlot(segment, ref, hash);
  }

  /** Removes a key, which must be in the index. */
  remove(ref: number, hash: number): void {
    const segment = this.#segment(hash);
    const words = this.#buffers[segment >>> SEGMENTS_LOG2]!;
    const base = (segment & SEGMENTS_MASK) * SEGMENT_WORDS;
    for (let slot = hash >>> (HASH_BITS - SEGMENT_SLOTS_LOG2); ; slot = (slot + 1) & (SEGMENT_SLOTS - 1)) {
      const at = base + slot * 2;
      assert(words[at] !== 0, "a removed key must be in the key index");
      if (words[at] !== ref) continue;
      // If the next slot is empty, every probe stops there anyway, so this slot needs no tombstone.
      const isChainEnd = words[base + ((slot + 1) & (SEGMENT_SLOTS - 1)) * 2] === 0;
      Atomics.store(words, at, isChainEnd ? 0 : SLOT_DELETED);
      if (isChainEnd) this.#usedSlots[segment]!--;
      else this.#deleted[segment]!++;
      return;
    }
  }

  /**
   * Frees the replaced segments. The caller must have ensured that no read already in progress can
   * complete with what it has read.
   */
  reclaim(): void {
    while (this.#retired.length > 0) this.#free.push(this.#retired.pop()!);
  }

  #segment(hash: number): number {
    return this.#control[CONTROL_DIRECTORY + (hash & ((1 << this.#globalDepth) - 1))]!;
  }

  #matchesKey(ref: number, key: Uint8Array): boolean {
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

  #putSlot(segment: number, ref: number, hash: number): void {
    const words = this.#buffers[segment >>> SEGMENTS_LOG2]!;
    const base = (segment & SEGMENTS_MASK) * SEGMENT_WORDS;
    for (let slot = hash >>> (HASH_BITS - SEGMENT_SLOTS_LOG2); ; slot = (slot + 1) & (SEGMENT_SLOTS - 1)) {
      const at = base + slot * 2;
      const occupant = words[at]!;
      if (occupant !== 0 && occupant !== SLOT_DELETED) continue;
      words[at + 1] = hash;
      Atomics.store(words, at, ref);
      if (occupant === 0) this.#usedSlots[segment]!++;
      else this.#deleted[segment]!--;
      return;
    }
  }

  /** Splits a segment, or copies it without its tombstones. Returns false if neither is possible. */
  #rebuildSegment(segment: number): boolean {
    const live = this.#usedSlots[segment]! - this.#deleted[segment]!;
    const depth = this.#localDepths[segment]!;
    const shouldSplit = live >= SPLIT_LIVE_MIN && depth < DIRECTORY_DEPTH_MAX;
    if (!shouldSplit && this.#deleted[segment] === 0) return false;
    if (shouldSplit && depth === this.#globalDepth) this.#doubleDirectory();

    const low = this.#allocateSegment(shouldSplit ? depth + 1 : depth);
    const high = shouldSplit ? this.#allocateSegment(depth + 1) : low;
    const words = this.#buffers[segment >>> SEGMENTS_LOG2]!;
    const base = (segment & SEGMENTS_MASK) * SEGMENT_WORDS;
    let anyHash = 0;
    for (let at = base; at < base + SEGMENT_WORDS; at += 2) {
      const ref = words[at]!;
      if (ref === 0 || ref === SLOT_DELETED) continue;
      anyHash = words[at + 1]!;
      this.#putSlot(((anyHash >>> depth) & 1) === 0 ? low : high, ref, anyHash);
    }

    // If the segment has no live keys, search the directory for the hashes that map to it.
    const directory = this.#control;
    const first = live > 0 ? anyHash & ((1 << depth) - 1) : directory.indexOf(segment, CONTROL_DIRECTORY) - CONTROL_DIRECTORY;
    for (let entry = first; entry < 1 << this.#globalDepth; entry += 1 << depth) {
      Atomics.store(directory, CONTROL_DIRECTORY + entry, ((entry >>> depth) & 1) === 0 ? low : high);
    }
    this.#retired.push(segment);
    return true;
  }

  #doubleDirectory(): void {
    // The upper half of the new directory mirrors the lower half. Readers use it only after the
    // depth changes, and then find the same segments as before.
    const size = 1 << this.#globalDepth;
    this.#control.copyWithin(CONTROL_DIRECTORY + size, CONTROL_DIRECTORY, CONTROL_DIRECTORY + size);
    this.#globalDepth++;
    Atomics.store(this.#control, CONTROL_DEPTH, this.#globalDepth);
  }

  #allocateSegment(depth: number): number {
    const reused = this.#free.pop();
    const segment = reused ?? this.#localDepths.length;
    const base = (segment & SEGMENTS_MASK) * SEGMENT_WORDS;
    if (reused !== undefined) this.#buffers[segment >>> SEGMENTS_LOG2]!.fill(0, base, base + SEGMENT_WORDS);
    else if (base === 0) this.#addBuffer();
    this.#localDepths[segment] = depth;
    this.#usedSlots[segment] = 0;
    this.#deleted[segment] = 0;
    return segment;
  }

  #addBuffer(): void {
    const buffer = new SharedArrayBuffer(SEGMENT_WORDS * 4 * (SEGMENTS_MASK + 1));
    const number = this.#buffers.push(new Uint32Array(buffer)) - 1;
    this.#onGrowth({ kind: "index", number, epoch: 0, buffer });
  }
}
