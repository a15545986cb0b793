/**
 * The layout of the table's shared memory, on which the single writer and the readers in other
 * threads must agree. All numbers are 32-bit words in native byte order. This memory never leaves
 * the process, so docs/formats.md does not describe it.
 *
 * A reference is a u32 in units of 8 bytes. Its upper 15 bits select a slab, and its lower 17 bits
 * an offset in the slab's first MiB. Slab 0 is never used, so no reference is 0.
 *
 *   key
 *     word 0      reference to the newest record
 *     word 1      key hash
 *     word 2      key length in bytes
 *     byte 12     the key
 *
 *   record
 *     word 0      reference to the previous record, 0 if not retained
 *     word 1      reference to the key
 *     word 2      flags (3 bits), value length in bytes (29 bits)
 *     word 3      revision, low 32 bits
 *     word 4      version, bits 42 to 52; revision, high 21 bits
 *     word 5      createRevision, low 32 bits (for a tombstone: the next record)
 *     word 6      version, bits 32 to 41; createRevision, high 21 bits
 *     word 7      version, low 32 bits
 *     words 8, 9  lease, high and low, if the flag is set
 *     byte 32/40  the value
 *
 * A linked key or record is immutable except for word 0, which is accessed atomically, and word 5
 * of a tombstone, which readers do not use.
 */
import { wordsToHex } from "../../bytes.ts";

export const SLAB_UNITS_LOG2 = 17;
export const SLAB_UNITS: number = 1 << SLAB_UNITS_LOG2;
export const SLAB_UNITS_MASK: number = SLAB_UNITS - 1;
export const SLAB_BYTES: number = SLAB_UNITS * 8;
/** Maximum number of slabs, including slab 0. */
export const SLABS_MAX: number = 1 << (32 - SLAB_UNITS_LOG2);

export const KEY_HEAD = 0;
export const KEY_HASH = 1;
export const KEY_BYTES = 2;
export const KEY_HEADER_BYTES = 12;

export const RECORD_PREVIOUS = 0;
export const RECORD_KEY = 1;
export const RECORD_VALUE_BYTES = 2;
export const RECORD_REVISION_LOW = 3;
export const RECORD_REVISION_HIGH = 4;
export const RECORD_CREATE_LOW = 5;
export const RECORD_CREATE_HIGH = 6;
export const RECORD_VERSION_LOW = 7;
export const RECORD_LEASE_HIGH = 8;
export const RECORD_LEASE_LOW = 9;
export const RECORD_HEADER_BYTES = 32;
export const LEASE_BYTES = 8;
/** In a tombstone, the reference to the next record. Reuses the createRevision word. */
export const DELETION_NEXT: number = RECORD_CREATE_LOW;

/** A flag in word 2 of a record: a lease follows the header. */
export const FLAG_LEASE: number = 1 << 29;
/**
 * The bit position of the cause in word 2 of a record. The cause is 0 for a put, otherwise 1 plus
 * its position in CAUSES (event-queue.ts).
 */
export const CAUSE_SHIFT = 30;
export const VALUE_BYTES_MASK: number = FLAG_LEASE - 1;
export const VALUE_BYTES_MAX: number = VALUE_BYTES_MASK;

/** A number below 2^53 is stored as a low word of 32 bits and a high part of this many bits. */
export const HIGH_MASK = 0x1fffff;
export const HIGH_BITS = 21;
/** Exclusive upper bound on revisions. */
export const REVISION_LIMIT: number = 2 ** (32 + HIGH_BITS);

/** The width of a key's hash. The low bits select a segment, and the high bits a slot in it. */
export const HASH_BITS = 31;
/** Slots per segment of the hash index. A slot is two words: the key's reference and its hash. */
export const SEGMENT_SLOTS_LOG2 = 11;
export const SEGMENT_SLOTS: number = 1 << SEGMENT_SLOTS_LOG2;
export const SEGMENT_WORDS: number = SEGMENT_SLOTS * 2;
/** Segments per buffer of the hash index. */
export const SEGMENTS_LOG2 = 4;
export const SEGMENTS_MASK: number = (1 << SEGMENTS_LOG2) - 1;
export const DIRECTORY_DEPTH_MAX = 16;
/**
 * Tombstone for a slot whose key was removed. Probing continues past it. It cannot be a valid
 * reference, because the last unit of the last slab is never used.
 */
export const SLOT_DELETED = 0xffffffff;

/** Word offsets in the control block. Each part is on its own cache line. */
export const CONTROL_RECLAMATIONS = 0;
export const CONTROL_DEPTH = 16;
/**
 * Offset of the slots, each a 64-bit floating-point number. The table's writer assigns all but the
 * last, which holds the published revision.
 */
export const CONTROL_SLOTS = 32;
export const SHARED_SLOTS = 16;
export const PUBLISHED_SLOT: number = SHARED_SLOTS - 1;
export const CONTROL_DIRECTORY = 128;
export const CONTROL_EPOCHS: number = CONTROL_DIRECTORY + (1 << DIRECTORY_DEPTH_MAX);
export const CONTROL_WORDS: number = CONTROL_EPOCHS + SLABS_MAX;

/**
 * A notification that a buffer was added, replaced or removed. Plain data that can be sent to
 * another thread.
 */
export interface SharedTableGrowth {
  readonly kind: "records" | "index";
  readonly number: number;
  /**
   * The sequence number of the change, which distinguishes buffers that reuse a slab number. Always
   * 0 for the index.
   */
  readonly epoch: number;
  /** The buffer, or undefined if it was removed. */
  readonly buffer: SharedArrayBuffer | undefined;
}

/** Everything that another thread needs to start a reader. Plain data, a few words per MiB of table. */
export interface SharedTableHandle {
  readonly hashSeedLow: number;
  readonly hashSeedHigh: number;
  readonly control: SharedArrayBuffer;
  readonly buffers: readonly SharedTableGrowth[];
}

/** Combines the two words of a number below 2^53. */
export function combineWords(low: number, high: number): number {
  return (high & HIGH_MASK) * 4294967296 + low;
}

/** Returns the version of the record whose first word is at `at`. */
export function versionAt(words: Uint32Array, at: number): number {
  const high =
    ((words[at + RECORD_REVISION_HIGH]! >>> HIGH_BITS) << 10) | ((words[at + RECORD_CREATE_HIGH]! >>> HIGH_BITS) & 0x3ff);
  return combineWords(words[at + RECORD_VERSION_LOW]!, high);
}

/** Returns the lease of the record whose first word is at `at`, as 16 hex digits, or undefined. */
export function leaseAt(words: Uint32Array, at: number): string | undefined {
  if ((words[at + RECORD_VALUE_BYTES]! & FLAG_LEASE) === 0) return undefined;
  return wordsToHex(words[at + RECORD_LEASE_HIGH]!, words[at + RECORD_LEASE_LOW]!);
}
