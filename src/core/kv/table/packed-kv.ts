/**
 * A packed key-value. Results, ranges, reads, watch events and snapshots all use this form.
 *
 *   f64 createRevision | f64 modRevision | f64 version
 *   | u32 lease, high word | u32 lease, low word | u32 keyBytes | u32 valueBytes | key | value
 *
 * In a deletion, createRevision and version are 0, and modRevision is the revision of the
 * deletion. In the result of a write, a negative version marks a value that was omitted.
 */
import { wordAt, type ByteWriter } from "../../bytes.ts";
import { canonicalLease, leaseFromWords, leaseHigh, leaseLow, writeLease } from "./lease-id.ts";
import type { RecordRef, Table } from "./table.ts";
import { VALUE_INLINE_BYTES } from "../../limits.ts";

export const KV_HEADER_BYTES = 40;

/** A decoded key-value pair. `key` and `value` are views into the encoded bytes. */
export interface UnpackedKv {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: string | undefined;
  /** The offset just past this pair. */
  readonly next: number;
}

/** Encodes a record. With `keysOnly`, the value is left empty. */
export function writeKv(writer: ByteWriter, table: Table, ref: RecordRef, keysOnly: boolean): void {
  const bytes = KV_HEADER_BYTES + table.keyBytes(ref) + (keysOnly ? 0 : table.valueBytes(ref));
  writer.reserve(bytes);
  packKv(writer.view, writer.length, table, ref, keysOnly);
  writer.length += bytes;
}

/** Returns whether a result omits the value, because it is long and would extend past `inlineEnd`. */
export function isOmitted(writer: ByteWriter, table: Table, ref: RecordRef, inlineEnd: number): boolean {
  const valueBytes = table.valueBytes(ref);
  return valueBytes > VALUE_INLINE_BYTES && writer.length + KV_HEADER_BYTES + table.keyBytes(ref) + valueBytes > inlineEnd;
}

/** Packs a record for the result of a write (results/omitted-values.ts). */
export function writeResultKv(writer: ByteWriter, table: Table, ref: RecordRef, omitsValue: boolean): void {
  const at = writer.length;
  writeKv(writer, table, ref, omitsValue);
  if (omitsValue) writer.setF64(at + 16, -table.version(ref));
}

/** Encodes a key-value pair that is not in a table. Its lease ID must have all 16 digits. */
export function writeUnpackedKv(writer: ByteWriter, kv: Omit<UnpackedKv, "next">): void {
  writer.f64(kv.createRevision);
  writer.f64(kv.modRevision);
  writer.f64(kv.version);
  writeLease(writer, kv.lease);
  writer.u32(kv.key.length);
  writer.u32(kv.value.length);
  writer.raw(kv.key);
  writer.raw(kv.value);
}

/** Encodes a record at offset `at`, where there must be enough space. */
export function packKv(view: DataView, at: number, table: Table, ref: RecordRef, keysOnly = false): void {
  const lease = table.lease(ref);
  const padded = lease === undefined ? undefined : canonicalLease(lease);
  view.setFloat64(at, table.createRevision(ref), true);
  view.setFloat64(at + 8, table.revision(ref), true);
  view.setFloat64(at + 16, table.version(ref), true);
  view.setUint32(at + 24, padded === undefined ? 0 : leaseHigh(padded), true);
  view.setUint32(at + 28, padded === undefined ? 0 : leaseLow(padded), true);
  view.setUint32(at + 32, table.keyBytes(ref), true);
  view.setUint32(at + 36, keysOnly ? 0 : table.valueBytes(ref), true);
  table.copyKeyAndValue(ref, view, at + KV_HEADER_BYTES, keysOnly);
}

/**
 * Returns the length of the key-value pair at `offset`, or 0 if its header is incomplete. The pair
 * may extend past the end of `bytes`.
 */
export function packedKvBytes(bytes: Uint8Array, offset: number): number {
  if (bytes.byteLength - offset < KV_HEADER_BYTES) return 0;
  return KV_HEADER_BYTES + wordAt(bytes, offset + 32) + wordAt(bytes, offset + 36);
}

/**
 * Decodes a key-value pair. The input comes from the engine itself and is not validated. If it is
 * truncated, so are the key and value. `view` must cover the same bytes, and saves creating one.
 */
export function decodeKv(
  bytes: Uint8Array,
  offset: number,
  view: DataView = new DataView(bytes.buffer, bytes.byteOffset, offset + KV_HEADER_BYTES),
): UnpackedKv {
  const keyAt = offset + KV_HEADER_BYTES;
  const valueAt = keyAt + view.getUint32(offset + 32, true);
  const next = valueAt + view.getUint32(offset + 36, true);
  return {
    key: bytes.subarray(keyAt, valueAt),
    value: bytes.subarray(valueAt, next),
    createRevision: view.getFloat64(offset, true),
    modRevision: view.getFloat64(offset + 8, true),
    version: view.getFloat64(offset + 16, true),
    lease: leaseFromWords(view.getUint32(offset + 24, true), view.getUint32(offset + 28, true)),
    next,
  };
}

/** Decodes `count` consecutive key-value pairs. */
export function decodeKvs(bytes: Uint8Array, offset: number, count: number): UnpackedKv[] {
  const kvs: UnpackedKv[] = [];
  for (let i = 0, at = offset; i < count; i++) {
    const kv = decodeKv(bytes, at);
    kvs.push(kv);
    at = kv.next;
  }
  return kvs;
}
