/**
 * The on-disk format of a store's segments. Like the log (log-format.ts), a segment consists of
 * groups. Each group is one part of a batch, and a batch's parts are contiguous within one segment.
 * A batch without its last part is ignored. docs/formats.md describes every byte.
 *
 *   head     JSON: { store: 1, segment, previousBytes }, see StoreHead in segment-store-file.ts
 *   part     begins every other group: f64 durableBytes | u32 flags | u32 zero | f64 records
 *   put      u32 CRC-32 of what follows | u8 length of the key | key | value
 *   delete   u8 length of the key | key
 */
import { zlibCrc32 } from "../../host/node-builtins.ts";
import { copyToShared } from "../../host/threads/node-shared-memory.ts";
import { crc32Between } from "../../core/checksum.ts";
import { GROUP_HEADER_BYTES, LOG_RECORD_HEADER_BYTES, writeRecordHeader } from "../log/log-format.ts";
import type { RecordBatch } from "./record-store.ts";
import { BATCH_PART_BYTES_MAX } from "../limits.ts";

/** A part's buffer is reused up to this size, which fits the largest value that the engine accepts by default. */
const BATCH_PART_BUFFER_BYTES_MAX = 2 * 1024 * 1024;
/** Initial size of a part's buffer, which grows in powers of two. */
const BATCH_PART_BUFFER_BYTES_MIN = 4096;
/** Up to this size, computing a put's checksum in JavaScript is faster than calling zlib. */
const PUT_INLINE_CRC_BYTES_MAX = 512;
/** Record kinds in a store, distinct from those of the log. */
export const RECORD_STORE_HEAD = 32;
export const RECORD_PART = 33;
export const RECORD_PUT = 34;
export const RECORD_DELETE = 35;
export const RECORD_HINT_HEAD = 36;

export const PART_LAST = 1;
/** Flags a part whose records were moved from an older segment. They do not change the store's contents. */
export const PART_MOVED = 2;

const PART_BYTES = 24;
/** Space reserved at the start of a part for the group header and the record that describes the part. */
export const PART_HEADER_BYTES: number = GROUP_HEADER_BYTES + LOG_RECORD_HEADER_BYTES + PART_BYTES;
/** Size of a put, excluding its key and value. */
export const PUT_OVERHEAD_BYTES: number = LOG_RECORD_HEADER_BYTES + 5;

export interface Part {
  /** The segment was synced up to here when the part was written. */
  readonly durableBytes: number;
  readonly flags: number;
  /** The store's record count after this batch. 0 in all parts but the last. */
  readonly records: number;
}

/** Writes the record that describes the part, between the group header and the other records. */
export function writePart(group: Uint8Array, part: Part): void {
  const view = new DataView(group.buffer, group.byteOffset, PART_HEADER_BYTES);
  const offset = writeRecordHeader(view, GROUP_HEADER_BYTES, { kind: RECORD_PART, bytes: PART_BYTES });
  view.setFloat64(offset, part.durableBytes, true);
  view.setUint32(offset + 8, part.flags, true);
  view.setUint32(offset + 12, 0, true);
  view.setFloat64(offset + 16, part.records, true);
}

/** Returns undefined if the group is not a part of a batch. */
export function readPart(group: Uint8Array): Part | undefined {
  if (group.byteLength < PART_HEADER_BYTES) return undefined;
  const view = new DataView(group.buffer, group.byteOffset, PART_HEADER_BYTES);
  if (view.getUint32(GROUP_HEADER_BYTES, true) !== PART_BYTES || view.getUint32(GROUP_HEADER_BYTES + 4, true) !== RECORD_PART)
    return undefined;
  const offset = GROUP_HEADER_BYTES + LOG_RECORD_HEADER_BYTES;
  const durableBytes = view.getFloat64(offset, true);
  const records = view.getFloat64(offset + 16, true);
  if (!Number.isSafeInteger(durableBytes) || !Number.isSafeInteger(records) || records < 0) return undefined;
  return { durableBytes, flags: view.getUint32(offset + 8, true), records };
}

/**
 * Receives a part's records in order, as offsets into its bytes, because allocating a view per
 * record would dominate the cost.
 */
export interface PartReader {
  /**
   * The record spans `offset` to `end`, including its header. The value runs from the end of the key to
   * `end`.
   */
  put(keyOffset: number, keyBytes: number, offset: number, end: number): void;
  delete?(keyOffset: number, keyBytes: number): void;
}

/** Reads the records of a part. Returns undefined on success, or a description of the problem. */
export function readRecords(bytes: Uint8Array, reader: PartReader): string | undefined {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  for (let offset = PART_HEADER_BYTES; offset < bytes.byteLength;) {
    if (bytes.byteLength - offset < LOG_RECORD_HEADER_BYTES) return "a truncated record";
    const bodyOffset = offset + LOG_RECORD_HEADER_BYTES;
    const end = bodyOffset + view.getUint32(offset, true);
    const kind = view.getUint32(offset + 4, true);
    if (end > bytes.byteLength) return "a truncated record";
    if (kind !== RECORD_PUT && kind !== RECORD_DELETE) return `a record of unknown kind ${kind}`;
    const keyOffset = kind === RECORD_PUT ? bodyOffset + 5 : bodyOffset + 1;
    const keyBytes = keyOffset <= end ? bytes[keyOffset - 1]! : 0;
    if (keyBytes === 0 || keyOffset + keyBytes > end || (kind === RECORD_DELETE && keyOffset + keyBytes !== end))
      return "a record with an invalid key";
    if (kind === RECORD_PUT) reader.put(keyOffset, keyBytes, offset, end);
    else reader.delete?.(keyOffset, keyBytes);
    offset = end;
  }
  return undefined;
}

/**
 * Returns the checksum of the put that spans `offset` to `end`, including its header. Each put has its
 * own checksum so that it can be read and verified alone.
 */
export function putChecksum(view: DataView, offset: number, end: number): number {
  return rangeChecksum(view, offset + LOG_RECORD_HEADER_BYTES + 4, end);
}

/** Returns the CRC-32 of a part of a view. */
export function rangeChecksum(view: DataView, from: number, end: number): number {
  if (end - from <= PUT_INLINE_CRC_BYTES_MAX) return crc32Between(view, from, end);
  return zlibCrc32(new Uint8Array(view.buffer, view.byteOffset + from, end - from));
}

/** Verifies a put that was read from a segment. */
export function isValidPut(record: Uint8Array): boolean {
  if (record.byteLength < PUT_OVERHEAD_BYTES) return false;
  const view = new DataView(record.buffer, record.byteOffset, record.byteLength);
  if (view.getUint32(0, true) !== record.byteLength - LOG_RECORD_HEADER_BYTES || view.getUint32(4, true) !== RECORD_PUT)
    return false;
  return view.getUint32(LOG_RECORD_HEADER_BYTES, true) === putChecksum(view, 0, record.byteLength);
}

/**
 * Packs puts and deletes into the parts of a batch, leaving space for the header that the store
 * adds. The store also fills in the checksums of the puts, to move that work to its own thread, so
 * the parts are in shared memory. All parts reuse one buffer, because many short-lived buffers of
 * this size would cause GC pressure.
 *
 * Memory ordering: the disk thread owns a part from the request until the reply, both of which are
 * messages. The caller must await the write before it starts another record.
 */
export class PartWriter {
  #bytes: Uint8Array = new Uint8Array(0);
  #view: DataView = new DataView(this.#bytes.buffer);
  #used = PART_HEADER_BYTES;

  /** Whether the part should be written before more records are added. */
  get isFull(): boolean {
    return this.#used >= BATCH_PART_BYTES_MAX;
  }

  /** Discards the current part. */
  clear(): void {
    this.#used = PART_HEADER_BYTES;
  }

  put(key: Uint8Array, value: Uint8Array): void {
    const offset = this.beginPut(key.length, value.length);
    this.#bytes.set(key, offset);
    copyToShared(value, this.#bytes, offset + key.length);
  }

  /**
   * Reserves a put without writing its key and value. Returns the key's offset in `bytes`, which
   * the value follows.
   */
  beginPut(keyBytes: number, valueBytes: number): number {
    const bodyOffset = this.#beginRecord(RECORD_PUT, 5 + keyBytes + valueBytes);
    this.#view.setUint32(bodyOffset, 0, true);
    this.#view.setUint8(bodyOffset + 4, keyBytes);
    return bodyOffset + 5;
  }

  delete(key: Uint8Array): void {
    const offset = this.beginDelete(key.length);
    this.#bytes.set(key, offset);
  }

  /** Reserves a delete without writing its key. Returns the key's offset in `bytes`. */
  beginDelete(keyBytes: number): number {
    const bodyOffset = this.#beginRecord(RECORD_DELETE, 1 + keyBytes);
    this.#view.setUint8(bodyOffset, keyBytes);
    return bodyOffset + 1;
  }

  /** The part's buffer. Valid until the next record is started. */
  get bytes(): Uint8Array {
    return this.#bytes;
  }

  get view(): DataView {
    return this.#view;
  }

  /**
   * Returns the part and starts the next one in the same buffer, so the view is valid only until
   * the next record is started.
   */
  take(): Uint8Array {
    if (this.#bytes.length === 0) this.#grow(PART_HEADER_BYTES);
    const part = this.#bytes.subarray(0, this.#used);
    this.#used = PART_HEADER_BYTES;
    // Drop a buffer that a single large record has inflated.
    if (this.#bytes.length > BATCH_PART_BUFFER_BYTES_MAX) this.#bytes = new Uint8Array(0);
    return part;
  }

  #beginRecord(kind: number, bytes: number): number {
    const end = this.#used + LOG_RECORD_HEADER_BYTES + bytes;
    if (end > this.#bytes.length) {
      // A large record gets little more than it needs, but enough that the small ones after it do not each copy the buffer.
      const isLarge = end > BATCH_PART_BUFFER_BYTES_MAX;
      this.#grow(isLarge ? Math.ceil(1.25 * end) : Math.max(BATCH_PART_BUFFER_BYTES_MIN, 2 ** Math.ceil(Math.log2(end))));
    }
    const bodyOffset = writeRecordHeader(this.#view, this.#used, { kind, bytes });
    this.#used = end;
    return bodyOffset;
  }

  #grow(bytes: number): void {
    const grown = new Uint8Array(new SharedArrayBuffer(bytes));
    grown.set(this.#bytes.subarray(0, Math.min(this.#used, this.#bytes.length)));
    this.#bytes = grown;
    this.#view = new DataView(grown.buffer);
  }
}

/**
 * Returns the parts of a batch, at least one. Each part is valid until the next one is requested.
 */
export function* packBatch(batch: RecordBatch): Generator<{ readonly part: Uint8Array; readonly last: boolean }> {
  const writer = new PartWriter();
  for (const [key, value] of batch.puts) {
    if (writer.isFull) yield { part: writer.take(), last: false };
    writer.put(key, value);
  }
  for (const key of batch.deletes) {
    if (writer.isFull) yield { part: writer.take(), last: false };
    writer.delete(key);
  }
  yield { part: writer.take(), last: true };
}

/** Collects the records of a batch that packBatch() has packed. */
export class BatchReader {
  readonly puts: [Uint8Array, Uint8Array][] = [];
  readonly deletes: Uint8Array[] = [];

  /** Adds views into a copy of the part. Returns undefined on success, or a description of the problem. */
  add(part: Uint8Array): string | undefined {
    const copy = new Uint8Array(part);
    return readRecords(copy, {
      put: (keyOffset, keyBytes, _offset, end) =>
        this.puts.push([copy.subarray(keyOffset, keyOffset + keyBytes), copy.subarray(keyOffset + keyBytes, end)]),
      delete: (keyOffset, keyBytes) => this.deletes.push(copy.subarray(keyOffset, keyOffset + keyBytes)),
    });
  }
}
