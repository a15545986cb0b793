/**
 * The slab allocator for keys and records. Each 1 MiB slab is divided into slots of one size class,
 * and adjacent classes differ by about 12%. The first slab of a class is smaller.
 *
 * A freed slot returns to its slab. An empty slab goes to a pool shared by all size classes. An
 * allocation larger than a quarter of a slab gets a dedicated slab with a buffer of matching size.
 * Nothing is ever moved.
 *
 * A buffer takes a long time to be freed: V8 does not account for shared memory, and every thread
 * that has seen a buffer retains it until its next full garbage collection. Freeing the slabs of one
 * compaction and allocating others before the next would therefore leak. The pool frees a slab only
 * if it stays unused, or to make up for a slab of another size.
 *
 * The cost is fragmentation. If the workload shifts from many small values to many large ones, the
 * few remaining small values keep their slabs alive.
 *
 * Memory ordering (see also shared-control.ts): a slab's epoch is stored atomically before anything
 * in its new buffer is linked, so a reader that follows such a link detects an outdated buffer.
 */
import { assert } from "../../assert.ts";
import {
  CONTROL_EPOCHS,
  SLAB_BYTES,
  SLAB_UNITS,
  SLAB_UNITS_LOG2,
  SLAB_UNITS_MASK,
  SLABS_MAX,
  VALUE_BYTES_MAX,
  type SharedTableGrowth,
} from "./layout.ts";
import { createSlabBuffer } from "./slab-buffers.ts";
import { EMPTY_BYTES, EMPTY_VIEW } from "../../bytes.ts";

/**
 * The fraction by which a pooled slab may exceed the requested size and still be reused. It limits
 * the memory wasted per large value.
 */
const SLAB_REUSE_SLACK = 1 / 4;
/** Larger allocations get a dedicated slab. */
const SLOT_UNITS_MAX = SLAB_UNITS / 4;
const SIZE_CLASSES = 104;
/** A small table uses a few slots of many classes, and malloc() often clears a new buffer, which makes all of it resident. */
const FIRST_SLAB_BYTES = 64 << 10;
/** Pseudo size classes for a slab that holds one large allocation, and for a pooled slab. */
const LARGE = 254;
const POOLED = 255;
/** The pool keeps an eighth of all memory indefinitely, or this much if that is larger. */
const POOL_BYTES_MIN: number = 4 * SLAB_BYTES;

const NO_WORDS = new Uint32Array(0);

/**
 * Returns the smallest size class that fits this many units. There is one class per size up to 16
 * units, and eight classes per doubling above that.
 */
export function sizeClassFor(units: number): number {
  if (units <= 16) return units - 1;
  const log2 = 31 - Math.clz32(units - 1);
  return 16 + (log2 - 4) * 8 + ((units - 1) >> (log2 - 3)) - 8;
}

export function sizeClassUnits(sizeClass: number): number {
  if (sizeClass < 16) return sizeClass + 1;
  return ((((sizeClass - 16) & 7) + 9) << ((sizeClass - 16) >> 3)) << 1;
}

export class SlabAllocator {
  /**
   * Buffers by slab number, empty if there is none. A slot's first word is at (ref &
   * SLAB_UNITS_MASK) << 1.
   */
  readonly words: Uint32Array[] = [NO_WORDS];
  readonly bytes: Uint8Array[] = [EMPTY_BYTES];
  readonly views: DataView[] = [EMPTY_VIEW];
  /** Total size of all buffers, including pooled ones. */
  memoryBytes = 0;

  readonly #control: Uint32Array;
  readonly #maxSlabs: number;
  /** Undefined if the slabs are temporary. */
  readonly #onGrowth: ((growth: SharedTableGrowth) => void) | undefined;
  #epoch = 0;

  /**
   * Per slab: its size class, the number of slots in use, the head of its free list plus 1, the
   * first never-used unit, and its neighbors in the `#partialSlabs` list.
   */
  readonly #sizeClass: number[] = [POOLED];
  readonly #usedSlots: number[] = [0];
  readonly #freeListHead: number[] = [0];
  readonly #firstUnusedUnit: number[] = [0];
  readonly #next: number[] = [0];
  readonly #previous: number[] = [0];
  /** Per size class: the head of the list of slabs with a free slot, or 0. */
  readonly #partialSlabs: Uint16Array = new Uint16Array(SIZE_CLASSES);
  readonly #openedClasses = new Set<number>();
  /** Empty slabs, most recently emptied last. */
  readonly #pool: number[] = [];
  #pooledBytes = 0;
  /** The number of slabs at the start of the pool that have been there since the last trim(). */
  #idleSlabs = 0;
  readonly #freeSlabNumbers: number[] = [];

  /** Without `onGrowth`, the slabs are temporary: they are not shared, and dispose() can free them. */
  constructor(control: Uint32Array, maxSlabs: number, onGrowth: ((growth: SharedTableGrowth) => void) | undefined) {
    assert(maxSlabs <= SLABS_MAX, "slab numbers must fit in 15 bits");
    this.#control = control;
    this.#maxSlabs = maxSlabs;
    this.#onGrowth = onGrowth;
  }

  /** The number of slabs that can still be added. */
  get slabsAvailable(): number {
    return this.#maxSlabs - this.words.length + this.#freeSlabNumbers.length + this.#pool.length;
  }

  /** Returns all buffers, as the notifications that a new reader needs. */
  buffers(): SharedTableGrowth[] {
    const buffers: SharedTableGrowth[] = [];
    for (let slab = 1; slab < this.words.length; slab++) {
      const words = this.words[slab]!;
      if (words.length === 0) continue;
      const epoch = this.#control[CONTROL_EPOCHS + slab]!;
      buffers.push({ kind: "records", number: slab, epoch, buffer: words.buffer as SharedArrayBuffer });
    }
    return buffers;
  }

  /** Allocates at least this many uninitialized bytes. The caller must check `slabsAvailable` first. */
  allocate(bytes: number): number {
    const units = (bytes + 7) >>> 3;
    if (units > SLOT_UNITS_MAX) return this.#allocateLarge(units);
    const sizeClass = sizeClassFor(units);
    let slab = this.#partialSlabs[sizeClass]!;
    if (slab === 0) slab = this.#openSlab(sizeClass);
    const freeListHead = this.#freeListHead[slab]!;
    const slotUnits = sizeClassUnits(sizeClass);
    let unit: number;
    if (freeListHead !== 0) {
      unit = freeListHead - 1;
      this.#freeListHead[slab] = this.words[slab]![unit << 1]!;
    } else {
      unit = this.#firstUnusedUnit[slab]!;
      this.#firstUnusedUnit[slab] = unit + slotUnits;
    }
    this.#usedSlots[slab]!++;
    if (this.#isFull(slab, slotUnits)) this.#unlink(slab, sizeClass);
    return ((slab << SLAB_UNITS_LOG2) | unit) >>> 0;
  }

  /**
   * Frees an allocation. Its first word is overwritten immediately, so it must already be
   * unreachable for readers.
   */
  release(ref: number): void {
    const slab = ref >>> SLAB_UNITS_LOG2;
    const sizeClass = this.#sizeClass[slab]!;
    assert(sizeClass !== POOLED, "a released slot must be in use");
    if (sizeClass === LARGE) {
      this.#returnToPool(slab);
      return;
    }
    const unit = ref & SLAB_UNITS_MASK;
    const wasFull = this.#isFull(slab, sizeClassUnits(sizeClass));
    this.words[slab]![unit << 1] = this.#freeListHead[slab]!;
    this.#freeListHead[slab] = unit + 1;
    const used = --this.#usedSlots[slab]!;
    if (wasFull) this.#link(slab, sizeClass);
    // Keep a size class's last slab with a free slot. Otherwise a put and its compaction could
    // repeatedly take and return the same slab.
    if (used === 0 && (this.#partialSlabs[sizeClass] !== slab || this.#next[slab] !== 0)) {
      this.#unlink(slab, sizeClass);
      this.#returnToPool(slab);
    }
  }

  /** Frees the excess slabs that have been in the pool since the last call. */
  trim(): void {
    while (this.#idleSlabs > 0 && this.#hasExcess) this.#dropOldest();
    this.#idleSlabs = this.#pool.length;
  }

  /** Returns temporary slabs to the operating system at once, which neither a collection nor free() would do. */
  dispose(): void {
    assert(this.#onGrowth === undefined, "other threads may be reading shared slabs");
    for (const { buffer, length } of this.bytes) if (length > 0) (buffer as ArrayBuffer).resize(0);
    // Any further use now throws.
    for (const views of [this.words, this.bytes, this.views]) views.length = 0;
    this.memoryBytes = 0;
  }

  get #hasExcess(): boolean {
    return this.#pooledBytes > Math.max(POOL_BYTES_MIN, this.memoryBytes / 8);
  }

  #isFull(slab: number, slotUnits: number): boolean {
    return this.#freeListHead[slab] === 0 && this.#firstUnusedUnit[slab]! + slotUnits > this.words[slab]!.length >>> 1;
  }

  #openSlab(sizeClass: number): number {
    const isFirst = !this.#openedClasses.has(sizeClass) && sizeClassUnits(sizeClass) * 8 <= FIRST_SLAB_BYTES / 4;
    this.#openedClasses.add(sizeClass);
    const slab = this.#acquireSlab(isFirst && this.#pooledBytes < SLAB_BYTES ? FIRST_SLAB_BYTES : SLAB_BYTES);
    this.#sizeClass[slab] = sizeClass;
    this.#usedSlots[slab] = 0;
    this.#freeListHead[slab] = 0;
    this.#firstUnusedUnit[slab] = 0;
    this.#link(slab, sizeClass);
    return slab;
  }

  #allocateLarge(units: number): number {
    assert(units <= (VALUE_BYTES_MAX >>> 3) + SLAB_UNITS, "the value size must fit in the record header");
    // Round up as for small allocations, so that values of similar size can reuse each other's
    // slabs.
    const slab = this.#acquireSlab(sizeClassUnits(sizeClassFor(units)) * 8);
    this.#sizeClass[slab] = LARGE;
    return (slab << SLAB_UNITS_LOG2) >>> 0;
  }

  /** Returns an empty slab with a buffer of at least this many bytes. */
  #acquireSlab(bytes: number): number {
    for (let at = this.#pool.length - 1; at >= 0; at--) {
      const slab = this.#pool[at]!;
      const { length } = this.bytes[slab]!;
      if (length < bytes || length > bytes * (1 + SLAB_REUSE_SLACK)) continue;
      this.#pool.splice(at, 1);
      this.#pooledBytes -= length;
      if (at < this.#idleSlabs) this.#idleSlabs--;
      return slab;
    }
    const keptBytes = this.#pooledBytes - bytes;
    while (this.#pooledBytes > keptBytes && this.#hasExcess) this.#dropOldest();
    if (this.#freeSlabNumbers.length === 0 && this.words.length === this.#maxSlabs) this.#dropOldest();
    return this.#add(bytes);
  }

  #returnToPool(slab: number): void {
    this.#sizeClass[slab] = POOLED;
    this.#pool.push(slab);
    this.#pooledBytes += this.bytes[slab]!.length;
  }

  #dropOldest(): void {
    const slab = this.#pool.shift();
    if (slab === undefined) return;
    this.#idleSlabs = Math.max(0, this.#idleSlabs - 1);
    this.#pooledBytes -= this.bytes[slab]!.length;
    this.#drop(slab);
  }

  #add(bytes: number): number {
    const slab = this.#freeSlabNumbers.pop() ?? this.words.length;
    assert(slab < this.#maxSlabs, "the table's address space must not be exhausted");
    const shared = this.#onGrowth === undefined ? undefined : createSlabBuffer(bytes);
    const buffer = shared ?? new ArrayBuffer(bytes, { maxByteLength: bytes });
    this.words[slab] = new Uint32Array(buffer, 0, bytes / 4);
    this.bytes[slab] = new Uint8Array(buffer, 0, bytes);
    this.views[slab] = new DataView(buffer, 0, bytes);
    if (slab === this.#sizeClass.length) {
      for (const column of [
        this.#sizeClass,
        this.#usedSlots,
        this.#freeListHead,
        this.#firstUnusedUnit,
        this.#next,
        this.#previous,
      ])
        column.push(0);
    }
    this.memoryBytes += bytes;
    this.#notify(slab, shared);
    return slab;
  }

  #drop(slab: number): void {
    this.memoryBytes -= this.bytes[slab]!.length;
    this.words[slab] = NO_WORDS;
    this.bytes[slab] = EMPTY_BYTES;
    this.views[slab] = EMPTY_VIEW;
    this.#freeSlabNumbers.push(slab);
    this.#notify(slab, undefined);
  }

  #notify(slab: number, buffer: SharedArrayBuffer | undefined): void {
    // The epoch lets a reader that has not been notified yet detect that its buffer for this slab
    // is stale.
    this.#epoch = (this.#epoch + 1) >>> 0;
    Atomics.store(this.#control, CONTROL_EPOCHS + slab, this.#epoch);
    this.#onGrowth?.({ kind: "records", number: slab, epoch: this.#epoch, buffer });
  }

  #link(slab: number, sizeClass: number): void {
    const head = this.#partialSlabs[sizeClass]!;
    this.#next[slab] = head;
    this.#previous[slab] = 0;
    if (head !== 0) this.#previous[head] = slab;
    this.#partialSlabs[sizeClass] = slab;
  }

  #unlink(slab: number, sizeClass: number): void {
    const next = this.#next[slab]!;
    const previous = this.#previous[slab]!;
    if (next !== 0) this.#previous[next] = previous;
    if (previous !== 0) this.#next[previous] = next;
    else this.#partialSlabs[sizeClass] = next;
    this.#next[slab] = 0;
    this.#previous[slab] = 0;
  }
}
