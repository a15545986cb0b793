/**
 * The layout of the table's shared memory. The one writer and the readers in other threads must
 * agree on it. All numbers are 32-bit words in the byte order of the machine, because this memory
 * never leaves the process. docs/formats.md does not describe it.
 *
 * A reference is a u32 that counts units of 8 bytes. Its upper 15 bits name a slab, and the lower
 * 17 a place in the first MiB of the slab. Slab 0 is never used, so no reference is 0.
 *
 *   key
 *     word 0      reference of the newest record
 *     word 1      hash of the key
 *     word 2      bytes of the key
 *     byte 12     the key
 *
 *   record
 *     word 0      reference of the record before, 0 if not held
 *     word 1      reference of the key
 *     word 2      flags (3 bits), bytes of the value (29 bits)
 *     word 3      revision, low 32 bits
 *     word 4      version, bits 42 to 52; revision, high 21 bits
 *     word 5      createRevision, low 32 bits (for a deletion: the record after it)
 *     word 6      version, bits 32 to 41; createRevision, high 21 bits
 *     word 7      version, low 32 bits
 *     words 8, 9  lease, high and low, if the flag says so
 *     byte 32/40  the value
 *
 * Once a record is linked, only two of its words can change: word 0, and word 5 of a deletion.
 */
import { hexOfWords } from "../../bytes.ts";

export const SLAB_UNITS_LOG2 = 17;
export const SLAB_UNITS: number = 1 << SLAB_UNITS_LOG2;
export const SLAB_UNITS_MASK: number = SLAB_UNITS - 1;
export const SLAB_BYTES: number = SLAB_UNITS * 8;
/** The number of slabs, slab 0 included. */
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
/**
 * For a deletion: the reference of the record that followed it. It takes the place of
 * createRevision.
 */
export const DELETION_NEXT: number = RECORD_CREATE_LOW;

/** A flag in word 2 of a record: a lease follows the header. */
export const FLAG_LEASE: number = 1 << 29;
/**
 * The position of the cause in word 2 of a record. The cause is 0 for a put, else 1 plus its
 * position in DELETION_CAUSES.
 */
export const CAUSE_SHIFT = 30;
export const VALUE_BYTES_MASK: number = FLAG_LEASE - 1;
export const VALUE_BYTES_MAX: number = VALUE_BYTES_MASK;

/** A number below 2^53 is stored as a low word of 32 bits and a high part of this many bits. */
export const HIGH_MASK = 0x1fffff;
export const HIGH_BITS = 21;
/** Every revision is below this number. */
export const REVISION_LIMIT: number = 2 ** (32 + HIGH_BITS);

/** The bits of a key's hash. The low ones choose a segment, the high ones a slot in it. */
export const HASH_BITS = 31;
/**
 * The slots of one segment of the hash index. A slot is a pair of words: the reference of the key,
 * and its hash.
 */
export const SEGMENT_SLOTS_LOG2 = 11;
export const SEGMENT_SLOTS: number = 1 << SEGMENT_SLOTS_LOG2;
export const SEGMENT_WORDS: number = SEGMENT_SLOTS * 2;
/** The number of segments in one buffer of the hash index. */
export const SEGMENTS_LOG2 = 6;
export const SEGMENTS_MASK: number = (1 << SEGMENTS_LOG2) - 1;
export const DIRECTORY_DEPTH_MAX = 16;
/**
 * Marks a slot whose key was removed. Searches continue behind it. The value cannot be a
 * reference, because the last unit of the last slab is never used.
 */
export const SLOT_DELETED = 0xffffffff;

/** The words of the control block. Its parts are on separate cache lines. */
export const CONTROL_RECLAMATIONS = 0;
export const CONTROL_DEPTH = 16;
export const CONTROL_SLOTS_SEQUENCE = 32;
/**
 * The slots begin here. Each has two words, the low one first. Slot 0 is the published revision,
 * an integer in two words. The others are floating-point numbers.
 */
export const CONTROL_SLOTS = 48;
export const SHARED_SLOTS = 16;
export const CONTROL_DIRECTORY = 128;
export const CONTROL_EPOCHS: number = CONTROL_DIRECTORY + (1 << DIRECTORY_DEPTH_MAX);
export const CONTROL_WORDS: number = CONTROL_EPOCHS + SLABS_MAX;

/**
 * Tells that a buffer was added, replaced or removed. It is plain data that can be sent to another
 * thread.
 */
export interface SharedTableGrowth {
  readonly kind: "records" | "index";
  readonly number: number;
  /**
   * The number of the change, which tells different buffers with the same slab number apart. It is
   * 0 for the index.
   */
  readonly epoch: number;
  /** The buffer, or undefined if it was removed. */
  readonly buffer: SharedArrayBuffer | undefined;
}

/**
 * Everything that a reader in another thread needs to begin. It is plain data, a few words for
 * each MiB of the table.
 */
export interface SharedTableHandle {
  readonly hashSeedLow: number;
  readonly hashSeedHigh: number;
  readonly control: SharedArrayBuffer;
  readonly buffers: readonly SharedTableGrowth[];
}

/** Joins the two words of a number below 2^53. */
export function wide(low: number, high: number): number {
  return (high & HIGH_MASK) * 4294967296 + low;
}

/** Returns the version of the record whose first word is at `at`. */
export function versionAt(words: Uint32Array, at: number): number {
  const high =
    ((words[at + RECORD_REVISION_HIGH]! >>> HIGH_BITS) << 10) | ((words[at + RECORD_CREATE_HIGH]! >>> HIGH_BITS) & 0x3ff);
  return wide(words[at + RECORD_VERSION_LOW]!, high);
}

/** Returns the lease of the record whose first word is at `at`, as 16 hex digits, or undefined. */
export function leaseAt(words: Uint32Array, at: number): string | undefined {
  if ((words[at + RECORD_VALUE_BYTES]! & FLAG_LEASE) === 0) return undefined;
  return hexOfWords(words[at + RECORD_LEASE_HIGH]!, words[at + RECORD_LEASE_LOW]!);
}
