/**
 * Reads single keys of a table from another thread in the same process. Reads are synchronous and
 * go directly to shared memory at the published revision, without a message to the table's thread.
 *
 * Memory can be reused while it is being read. The reader detects this afterward from the table's
 * reclamation counter and retries. Until then it may be looking at garbage, so every loop here is
 * bounded and every offset is bounds-checked. shared-control.ts explains the memory ordering.
 *
 * This class reads only one key at a time. Ranges, multiple keys at one revision, and past
 * revisions are read in the table's own thread.
 */
import { hashKey } from "./key-hash.ts";
import {
  CAUSE_SHIFT,
  CONTROL_DEPTH,
  CONTROL_DIRECTORY,
  CONTROL_EPOCHS,
  CONTROL_RECLAMATIONS,
  CONTROL_SLOTS,
  FLAG_LEASE,
  HASH_BITS,
  KEY_BYTES,
  KEY_HEAD,
  KEY_HEADER_BYTES,
  LEASE_BYTES,
  leaseAt,
  PUBLISHED_SLOT,
  RECORD_CREATE_HIGH,
  RECORD_CREATE_LOW,
  RECORD_HEADER_BYTES,
  RECORD_PREVIOUS,
  RECORD_REVISION_HIGH,
  RECORD_REVISION_LOW,
  RECORD_VALUE_BYTES,
  SEGMENT_SLOTS,
  SEGMENT_SLOTS_LOG2,
  SEGMENT_WORDS,
  SEGMENTS_LOG2,
  SEGMENTS_MASK,
  SHARED_SLOTS,
  SLAB_UNITS_LOG2,
  SLAB_UNITS_MASK,
  SLOT_DELETED,
  VALUE_BYTES_MASK,
  versionAt,
  combineWords,
  type SharedTableGrowth,
  type SharedTableHandle,
} from "./layout.ts";

/**
 * Maximum number of attempts at a read while the writer keeps reclaiming memory. After that, the
 * read goes to the table's own thread.
 */
const SHARED_READ_ATTEMPTS_MAX = 8;
/**
 * Maximum number of a key's unpublished records to skip before abandoning the read. It bounds the
 * loop, since the reader may be looking at reused memory.
 */
const SHARED_READ_UNPUBLISHED_MAX = 4096;
/**
 * Values up to this size are copied into pooled buffers, since a separate ArrayBuffer would cost
 * more than the rest of the read.
 */
const SHARED_READ_POOLED_BYTES_MAX = 1024;
/** Size of one pooled buffer. A small value retains its whole buffer, so this is kept small. */
const SHARED_READ_POOL_BYTES = 16_384;

/** A key's record at the published revision, owned by the caller. */
export interface SharedHit {
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: string | undefined;
  /**
   * Nothing else writes to these bytes, unless the reader's values are transient. A small value shares its
   * ArrayBuffer with others and retains that whole buffer.
   */
  readonly value: Uint8Array<ArrayBuffer>;
}

const AGAIN = "again";
const RETRY = "retry";

/** Reads one table from another thread. Each thread needs its own reader. */
export class SharedTableReader {
  readonly #control: Uint32Array;
  readonly #slots: BigUint64Array;
  readonly #seedLow: number;
  readonly #seedHigh: number;
  readonly #index: Uint32Array[] = [];
  /** The buffers by slab number, and the epoch of each. */
  readonly #words: (Uint32Array | undefined)[] = [];
  readonly #bytes: (Uint8Array | undefined)[] = [];
  readonly #epochs: number[] = [];
  readonly #areValuesTransient: boolean;
  #pool: Uint32Array<ArrayBuffer> = new Uint32Array(SHARED_READ_POOL_BYTES / 4);
  #pooledWords = 0;
  readonly #float: Float64Array = new Float64Array(1);
  readonly #bits: BigUint64Array = new BigUint64Array(this.#float.buffer);

  /** A transient value is valid only until the next get(), which saves allocating and clearing memory for it. */
  constructor(handle: SharedTableHandle, areValuesTransient = false) {
    this.#areValuesTransient = areValuesTransient;
    this.#control = new Uint32Array(handle.control);
    this.#slots = new BigUint64Array(handle.control, CONTROL_SLOTS * 4, SHARED_SLOTS);
    this.#seedLow = handle.hashSeedLow;
    this.#seedHigh = handle.hashSeedHigh;
    for (const growth of handle.buffers) this.add(growth);
  }

  /**
   * Registers a buffer that was added or removed. Calls must be made in the order in which the
   * table reported the changes. Until a new buffer is registered, reads of its keys return "retry".
   */
  add(growth: SharedTableGrowth): void {
    const { kind, number, epoch, buffer } = growth;
    if (kind === "index") {
      if (buffer !== undefined) this.#index[number] = new Uint32Array(buffer);
      return;
    }
    while (this.#words.length <= number) {
      this.#words.push(undefined);
      this.#bytes.push(undefined);
      this.#epochs.push(0);
    }
    this.#words[number] = buffer === undefined ? undefined : new Uint32Array(buffer);
    this.#bytes[number] = buffer === undefined ? undefined : new Uint8Array(buffer);
    this.#epochs[number] = epoch;
  }

  /**
   * Returns the record for the key in the first `keyBytes` bytes of `key`, or undefined if the key
   * is absent or deleted.
   *
   * Returns "retry" if the read must go to the table's own thread: the record is in a buffer that is
   * not registered here yet, the index has just doubled, or memory was reclaimed during every attempt.
   */
  get(key: Uint8Array, keyBytes: number = key.length): SharedHit | undefined | "retry" {
    const hash = hashKey(key, 0, keyBytes, this.#seedLow, this.#seedHigh);
    for (let attempt = 0; attempt < SHARED_READ_ATTEMPTS_MAX; attempt++) {
      const reclamations = Atomics.load(this.#control, CONTROL_RECLAMATIONS);
      const result = this.#read(key, keyBytes, hash);
      // Unlike a load, an addition cannot be reordered before the plain loads above.
      if (Atomics.add(this.#control, CONTROL_RECLAMATIONS, 0) !== reclamations || result === AGAIN) continue;
      return result;
    }
    return RETRY;
  }

  /** Returns the newest revision that get() can read. */
  published(): number {
    return this.shared(PUBLISHED_SLOT);
  }

  /** Returns the number that the table's writer set in this slot, initially 0. */
  shared(slot: number): number {
    this.#bits[0] = Atomics.load(this.#slots, slot);
    return this.#float[0]!;
  }

  #read(key: Uint8Array, keyBytes: number, hash: number): SharedHit | undefined | "retry" | "again" {
    const published = this.published();
    const keyRef = this.#find(key, keyBytes, hash);
    if (keyRef === 0) return undefined;
    if (keyRef === SLOT_DELETED) return RETRY;

    let ref = Atomics.load(this.#words[keyRef >>> SLAB_UNITS_LOG2]!, ((keyRef & SLAB_UNITS_MASK) << 1) + KEY_HEAD);
    for (let skipped = 0; skipped < SHARED_READ_UNPUBLISHED_MAX; skipped++) {
      if (ref === 0) {
        // Either the key had no record at the published revision, or that record was compacted
        // after this read started. In the latter case a newer revision has been published since, so
        // retry.
        return this.published() === published ? undefined : AGAIN;
      }
      const slab = ref >>> SLAB_UNITS_LOG2;
      if (!this.#isSlabCurrent(slab)) return RETRY;
      const words = this.#words[slab]!;
      const recordAt = (ref & SLAB_UNITS_MASK) << 1;
      if (recordAt >= words.length) return AGAIN;
      const revision = combineWords(words[recordAt + RECORD_REVISION_LOW]!, words[recordAt + RECORD_REVISION_HIGH]!);
      if (revision <= published) return this.#copy(slab, recordAt, revision);
      ref = Atomics.load(words, recordAt + RECORD_PREVIOUS);
    }
    return RETRY;
  }

  /**
   * Returns the key's reference, 0 if the key is absent, or SLOT_DELETED if this thread cannot
   * determine which.
   */
  #find(key: Uint8Array, keyBytes: number, hash: number): number {
    const depth = Atomics.load(this.#control, CONTROL_DEPTH);
    const segment = Atomics.load(this.#control, CONTROL_DIRECTORY + (hash & ((1 << depth) - 1)));
    // If the directory has doubled meanwhile, that entry may point to the wrong half of a split segment.
    if (Atomics.load(this.#control, CONTROL_DEPTH) !== depth) return SLOT_DELETED;
    const words = this.#index[segment >>> SEGMENTS_LOG2];
    if (words === undefined) return SLOT_DELETED;
    const base = (segment & SEGMENTS_MASK) * SEGMENT_WORDS;
    const startSlot = hash >>> (HASH_BITS - SEGMENT_SLOTS_LOG2);
    for (let probe = 0; probe < SEGMENT_SLOTS; probe++) {
      const at = base + ((startSlot + probe) & (SEGMENT_SLOTS - 1)) * 2;
      const ref = Atomics.load(words, at);
      if (ref === 0) return 0;
      if (words[at + 1] !== hash || ref === SLOT_DELETED) continue;
      const slab = ref >>> SLAB_UNITS_LOG2;
      if (!this.#isSlabCurrent(slab)) return SLOT_DELETED;
      if (this.#matchesKey(slab, (ref & SLAB_UNITS_MASK) << 1, key, keyBytes)) return ref;
    }
    return 0;
  }

  /** Returns whether this reader's buffer for the slab is the one that the table currently uses. */
  #isSlabCurrent(slab: number): boolean {
    return this.#words[slab] !== undefined && this.#epochs[slab] === Atomics.load(this.#control, CONTROL_EPOCHS + slab);
  }

  #matchesKey(slab: number, at: number, key: Uint8Array, keyBytes: number): boolean {
    if (this.#words[slab]![at + KEY_BYTES] !== keyBytes) return false;
    const bytes = this.#bytes[slab]!;
    const from = at * 4 + KEY_HEADER_BYTES;
    for (let i = 0; i < keyBytes; i++) {
      if (bytes[from + i] !== key[i]) return false;
    }
    return true;
  }

  #copy(slab: number, recordAt: number, modRevision: number): SharedHit | undefined | "again" {
    const words = this.#words[slab]!;
    const word = words[recordAt + RECORD_VALUE_BYTES]!;
    if (word >>> CAUSE_SHIFT !== 0) return undefined;
    const bytes = this.#bytes[slab]!;
    const from = recordAt * 4 + RECORD_HEADER_BYTES + ((word & FLAG_LEASE) === 0 ? 0 : LEASE_BYTES);
    const length = word & VALUE_BYTES_MASK;
    if (from + length > bytes.length) return AGAIN;
    const value =
      length <= (this.#areValuesTransient ? SHARED_READ_POOL_BYTES : SHARED_READ_POOLED_BYTES_MAX)
        ? this.#copyToPool(words, from >>> 2, length)
        : (bytes.slice(from, from + length) as Uint8Array<ArrayBuffer>);
    return {
      createRevision: combineWords(words[recordAt + RECORD_CREATE_LOW]!, words[recordAt + RECORD_CREATE_HIGH]!),
      modRevision,
      version: versionAt(words, recordAt),
      lease: leaseAt(words, recordAt),
      value,
    };
  }

  /**
   * Copies a small value into a pooled buffer, since a separate ArrayBuffer would cost more than
   * the rest of the read. Values are word-aligned.
   */
  #copyToPool(words: Uint32Array, from: number, length: number): Uint8Array<ArrayBuffer> {
    const count = (length + 3) >>> 2;
    if (this.#areValuesTransient) {
      this.#pool.set(words.subarray(from, from + count));
      return new Uint8Array(this.#pool.buffer, 0, length);
    }
    if (this.#pooledWords + count > this.#pool.length) {
      this.#pool = new Uint32Array(this.#pool.length);
      this.#pooledWords = 0;
    }
    const pool = this.#pool;
    const at = this.#pooledWords;
    for (let i = 0; i < count; i++) pool[at + i] = words[from + i]!;
    this.#pooledWords = at + count;
    return new Uint8Array(pool.buffer, at * 4, length);
  }
}
