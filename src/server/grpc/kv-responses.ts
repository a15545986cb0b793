/**
 * Encodes KV responses directly from the node's packed results (core/kv/table/packed-kv.ts). Each
 * encoder computes the size first and then fills a single buffer, with no per-key objects. Fields
 * with default values are omitted, as proto3 requires.
 */
import { KV_HEADER_BYTES, type UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import type { LeaseIds } from "../../core/kv/reads/lease-reads.ts";
import { varintBytes, varint64Bytes, writeVarint, writeVarint64 } from "../../core/varint.ts";
import { encodeProto } from "../../wire/codec/message-codec.ts";

const EMPTY = new Uint8Array(0);

/** Encodes a response header (field 1). */
export interface HeaderEncoder {
  /**
   * Returns the size of a header with this revision, including tag and length. 0 means no revision.
   */
  size(revision: number): number;
  /** Writes the header, and returns the offset after it. */
  write(buffer: Uint8Array, start: number, revision: number): number;
}

/** The header of a response nested in a transaction, which carries only a revision. */
export const NESTED_HEADER_ENCODER: HeaderEncoder = {
  size: (revision) => 3 + varintBytes(revision),
  write: (buffer, start, revision) => {
    buffer[start] = 0x0a;
    buffer[start + 1] = 1 + varintBytes(revision);
    buffer[start + 2] = 0x18;
    return writeVarint(buffer, start + 3, revision);
  },
};

/**
 * The header of all other responses: the IDs, which are encoded once and cached, then the revision
 * and the term.
 */
export class ResponseHeaderEncoder implements HeaderEncoder {
  /** Fields 1 and 2, encoded. Empty until the node has joined its cluster. */
  #ids: Uint8Array = EMPTY;
  #clusterId = "";
  readonly #member: { readonly clusterId: string; readonly memberId: string };
  readonly #term: () => number;

  /** Both IDs are 16 hex digits. `term` returns the current term. */
  constructor(member: { readonly clusterId: string; readonly memberId: string }, term: () => number) {
    this.#member = member;
    this.#term = term;
  }

  #encodeIds(): void {
    const { clusterId, memberId } = this.#member;
    this.#clusterId = clusterId;
    this.#ids = encodeProto("etcdserverpb.ResponseHeader", { cluster_id: clusterId, member_id: memberId });
  }

  size(revision: number): number {
    if (this.#clusterId !== this.#member.clusterId) this.#encodeIds();
    return 2 + this.#bodyBytes(revision, this.#term());
  }

  write(buffer: Uint8Array, start: number, revision: number): number {
    const term = this.#term();
    let position = start;
    buffer[position++] = 0x0a;
    buffer[position++] = this.#bodyBytes(revision, term);
    const ids = this.#ids;
    for (let i = 0; i < ids.length; i++) buffer[position++] = ids[i]!;
    if (revision !== 0) {
      buffer[position++] = 0x18;
      position = writeVarint(buffer, position, revision);
    }
    if (term !== 0) {
      buffer[position++] = 0x20;
      position = writeVarint(buffer, position, term);
    }
    return position;
  }

  /** Returns a response that has only a header. */
  encode(revision: number): Uint8Array {
    const buffer = Buffer.allocUnsafe(this.size(revision));
    this.write(buffer, 0, revision);
    return buffer;
  }

  // Always below 128 (two IDs and two varints), so the length prefix is one byte.
  #bodyBytes(revision: number, term: number): number {
    return this.#ids.length + (revision === 0 ? 0 : 1 + varintBytes(revision)) + (term === 0 ? 0 : 1 + varintBytes(term));
  }
}

/** Returns the size of a mvccpb.KeyValue, without tag and length. */
export function kvBytes(kv: UnpackedKv, withValue: boolean): number {
  return keyValueSize(
    kv.key.length,
    withValue ? kv.value.length : 0,
    kv.createRevision,
    kv.modRevision,
    kv.version,
    leaseBytes(kv.lease),
  );
}

/** Writes a mvccpb.KeyValue with its tag. `bytes` is its size. Returns the offset after it. */
export function writeProtoKv(
  buffer: Uint8Array,
  start: number,
  tag: number,
  kv: UnpackedKv,
  bytes: number,
  withValue: boolean,
): number {
  let position = start;
  buffer[position++] = tag;
  position = writeVarint(buffer, position, bytes);
  const { lease } = kv;
  const high = lease === undefined ? 0 : Number.parseInt(lease.slice(0, 8), 16);
  const low = lease === undefined ? 0 : Number.parseInt(lease.slice(8), 16);
  return writeFields(
    buffer,
    position,
    kv.key,
    kv.createRevision,
    kv.modRevision,
    kv.version,
    withValue ? kv.value : EMPTY,
    high,
    low,
  );
}

function leaseBytes(lease: string | undefined): number {
  return lease === undefined ? 0 : 1 + varint64Bytes(Number.parseInt(lease.slice(0, 8), 16), Number.parseInt(lease.slice(8), 16));
}

function keyValueSize(
  keyBytes: number,
  valueBytes: number,
  createRevision: number,
  modRevision: number,
  version: number,
  leaseFieldBytes: number,
): number {
  let bytes = leaseFieldBytes;
  if (keyBytes > 0) bytes += 1 + varintBytes(keyBytes) + keyBytes;
  if (createRevision > 0) bytes += 1 + varintBytes(createRevision);
  if (modRevision > 0) bytes += 1 + varintBytes(modRevision);
  if (version > 0) bytes += 1 + varintBytes(version);
  if (valueBytes > 0) bytes += 1 + varintBytes(valueBytes) + valueBytes;
  return bytes;
}

function writeFields(
  buffer: Uint8Array,
  start: number,
  key: Uint8Array,
  createRevision: number,
  modRevision: number,
  version: number,
  value: Uint8Array,
  leaseHigh: number,
  leaseLow: number,
): number {
  let position = writeBytes(buffer, start, 0x0a, key);
  if (createRevision > 0) {
    buffer[position] = 0x10;
    position = writeVarint(buffer, position + 1, createRevision);
  }
  if (modRevision > 0) {
    buffer[position] = 0x18;
    position = writeVarint(buffer, position + 1, modRevision);
  }
  if (version > 0) {
    buffer[position] = 0x20;
    position = writeVarint(buffer, position + 1, version);
  }
  position = writeBytes(buffer, position, 0x2a, value);
  if (leaseHigh !== 0 || leaseLow !== 0) {
    buffer[position] = 0x30;
    position = writeVarint64(buffer, position + 1, leaseHigh, leaseLow);
  }
  return position;
}

/** Writes a bytes field, or nothing if it is empty. */
function writeBytes(buffer: Uint8Array, start: number, tag: number, bytes: Uint8Array): number {
  if (bytes.length === 0) return start;
  buffer[start] = tag;
  const position = writeVarint(buffer, start + 1, bytes.length);
  buffer.set(bytes, position);
  return position + bytes.length;
}

/** Encodes the tag and length that precede a field of this size. */
export function fieldPrefix(tag: number, bytes: number): Uint8Array {
  const prefix = Buffer.allocUnsafe(1 + varintBytes(bytes));
  prefix[0] = tag;
  writeVarint(prefix, 1, bytes);
  return prefix;
}

/** Encodes a PutResponse. */
export function encodePutResponse(headerEncoder: HeaderEncoder, revision: number, prevKv: UnpackedKv | undefined): Uint8Array {
  const prevKvBytes = prevKv === undefined ? 0 : kvBytes(prevKv, true);
  const size = headerEncoder.size(revision) + (prevKv === undefined ? 0 : 1 + varintBytes(prevKvBytes) + prevKvBytes);
  const buffer = Buffer.allocUnsafe(size);
  const position = headerEncoder.write(buffer, 0, revision);
  if (prevKv !== undefined) writeProtoKv(buffer, position, 0x12, prevKv, prevKvBytes, true);
  return buffer;
}

/** Encodes the RangeResponse for one key. */
export function encodePointResponse(
  headerEncoder: ResponseHeaderEncoder,
  revision: number,
  kv: UnpackedKv | undefined,
  flags: { readonly keys_only: boolean; readonly count_only: boolean },
): Uint8Array {
  if (kv === undefined) return headerEncoder.encode(revision);
  const withValue = !flags.keys_only;
  const bytes = flags.count_only ? 0 : kvBytes(kv, withValue);
  const buffer = Buffer.allocUnsafe(headerEncoder.size(revision) + (flags.count_only ? 0 : 1 + varintBytes(bytes) + bytes) + 2);
  let position = headerEncoder.write(buffer, 0, revision);
  if (!flags.count_only) position = writeProtoKv(buffer, position, 0x12, kv, bytes, withValue);
  buffer[position] = 0x20;
  buffer[position + 1] = 1;
  return buffer;
}

/** A range result from the node, with its kvs packed back to back. */
export interface PackedRange {
  readonly kvs: Uint8Array;
  readonly returned: number;
  readonly count: number;
  readonly more: boolean;
  readonly revision: number;
  /** The store's revision when the read began. Defaults to `revision`. */
  readonly storeRevision?: number;
}

/** Encodes a RangeResponse, without a header if `headerEncoder` is undefined. */
export function encodeRangeResponse(headerEncoder: HeaderEncoder | undefined, range: PackedRange): Uint8Array {
  const { count, more, revision } = range;
  const size =
    (headerEncoder?.size(revision) ?? 0) +
    packedBytes(range.kvs, range.returned) +
    (more ? 2 : 0) +
    (count > 0 ? 1 + varintBytes(count) : 0);
  const buffer = Buffer.allocUnsafe(size);
  let position = headerEncoder?.write(buffer, 0, revision) ?? 0;
  position = writePacked(buffer, position, 0x12, range.kvs, range.returned);
  if (more) {
    buffer[position++] = 0x18;
    buffer[position++] = 1;
  }
  if (count > 0) {
    buffer[position] = 0x20;
    writeVarint(buffer, position + 1, count);
  }
  return buffer;
}

/** Encodes a DeleteRangeResponse. */
export function encodeDeleteResponse(
  headerEncoder: HeaderEncoder,
  revision: number,
  deleted: number,
  prevKvs: readonly UnpackedKv[],
): Uint8Array {
  let size = headerEncoder.size(revision) + (deleted > 0 ? 1 + varintBytes(deleted) : 0);
  for (const kv of prevKvs) {
    const bytes = kvBytes(kv, true);
    size += 1 + varintBytes(bytes) + bytes;
  }
  const buffer = Buffer.allocUnsafe(size);
  let position = headerEncoder.write(buffer, 0, revision);
  if (deleted > 0) {
    buffer[position] = 0x10;
    position = writeVarint(buffer, position + 1, deleted);
  }
  for (const kv of prevKvs) position = writeProtoKv(buffer, position, 0x1a, kv, kvBytes(kv, true), true);
  return buffer;
}

/** Encodes a TxnResponse. `responses` holds the already encoded chunks of the field of that name. */
export function encodeTxnResponse(
  headerEncoder: HeaderEncoder,
  revision: number,
  succeeded: boolean,
  responses: readonly Uint8Array[],
): Uint8Array {
  let bytes = 0;
  for (const response of responses) bytes += response.length;
  const buffer = Buffer.allocUnsafe(headerEncoder.size(revision) + (succeeded ? 2 : 0) + bytes);
  let position = headerEncoder.write(buffer, 0, revision);
  if (succeeded) {
    buffer[position++] = 0x10;
    buffer[position++] = 1;
  }
  for (const response of responses) {
    buffer.set(response, position);
    position += response.length;
  }
  return buffer;
}

/** Returns the encoded size of packed kvs as a repeated field with a one-byte tag. */
export function packedBytes(kvs: Uint8Array, count: number): number {
  const view = new DataView(kvs.buffer, kvs.byteOffset, kvs.byteLength);
  let size = 0;
  let offset = 0;
  for (let i = 0; i < count; i++) {
    const bytes = protoKvBytes(view, offset);
    size += 1 + varintBytes(bytes) + bytes;
    offset = packedEnd(view, offset);
  }
  return size;
}

/** Writes packed kvs as a repeated field, and returns the offset after them. */
export function writePacked(buffer: Uint8Array, start: number, tag: number, kvs: Uint8Array, count: number): number {
  const view = new DataView(kvs.buffer, kvs.byteOffset, kvs.byteLength);
  let position = start;
  let offset = 0;
  for (let i = 0; i < count; i++) {
    position = writePackedKv(buffer, position, tag, kvs, view, offset);
    offset = packedEnd(view, offset);
  }
  return position;
}

/** Returns the offset after the packed kv at `offset`. */
export function packedEnd(view: DataView, offset: number): number {
  return offset + KV_HEADER_BYTES + view.getUint32(offset + 32, true) + view.getUint32(offset + 36, true);
}

/** Returns the size of the packed kv at `offset` as a mvccpb.KeyValue. */
export function protoKvBytes(view: DataView, offset: number): number {
  const high = view.getUint32(offset + 24, true);
  const low = view.getUint32(offset + 28, true);
  return keyValueSize(
    view.getUint32(offset + 32, true),
    view.getUint32(offset + 36, true),
    view.getFloat64(offset, true),
    view.getFloat64(offset + 8, true),
    view.getFloat64(offset + 16, true),
    high === 0 && low === 0 ? 0 : 1 + varint64Bytes(high, low),
  );
}

/** Writes the packed kv at `offset` as a field with this tag, and returns the offset after it. */
export function writePackedKv(
  buffer: Uint8Array,
  start: number,
  tag: number,
  kvs: Uint8Array,
  view: DataView,
  offset: number,
): number {
  buffer[start] = tag;
  const position = writeVarint(buffer, start + 1, protoKvBytes(view, offset));
  const keyOffset = offset + KV_HEADER_BYTES;
  const valueOffset = keyOffset + view.getUint32(offset + 32, true);
  return writeFields(
    buffer,
    position,
    kvs.subarray(keyOffset, valueOffset),
    view.getFloat64(offset, true),
    view.getFloat64(offset + 8, true),
    view.getFloat64(offset + 16, true),
    kvs.subarray(valueOffset, valueOffset + view.getUint32(offset + 36, true)),
    view.getUint32(offset + 24, true),
    view.getUint32(offset + 28, true),
  );
}

/** Encodes a LeaseLeasesResponse. */
export function encodeLeases(headerEncoder: HeaderEncoder, revision: number, { count, idHigh, idLow }: LeaseIds): Uint8Array {
  let size = headerEncoder.size(revision);
  for (let i = 0; i < count; i++) size += 3 + varint64Bytes(idHigh[i]!, idLow[i]!);
  const buffer = Buffer.allocUnsafe(size);
  let position = headerEncoder.write(buffer, 0, revision);
  for (let i = 0; i < count; i++) {
    buffer[position] = 0x12;
    buffer[position + 1] = 1 + varint64Bytes(idHigh[i]!, idLow[i]!);
    buffer[position + 2] = 0x08;
    position = writeVarint64(buffer, position + 3, idHigh[i]!, idLow[i]!);
  }
  return buffer;
}
