/**
 * Encodes KV responses directly from the node's packed results (core/kv/table/packed-kv.ts). Each
 * encoder computes the size first and then fills a single buffer, with no per-key objects. Fields
 * with default values are omitted, as proto3 requires.
 */
import { KV_HEADER_BYTES, type UnpackedKv } from "../core/kv/table/packed-kv.ts";
import type { LeaseIds } from "../core/kv/reads/lease-reads.ts";
import { varintBytes, wordsBytes, writeVarint, writeWords } from "./codec/proto-writer.ts";

const EMPTY = new Uint8Array(0);

/** Encodes a response header (field 1). */
export interface Heads {
  /**
   * Returns the size of a header with this revision, including tag and length. 0 means no revision.
   */
  size(revision: number): number;
  /** Writes the header, and returns the offset after it. */
  write(buffer: Uint8Array, start: number, revision: number): number;
}

/** The header of a response nested in a transaction, which carries only a revision. */
export const INNER_HEADS: Heads = {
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
export class ResponseHeads implements Heads {
  /** Fields 1 and 2, encoded. Empty until the node has joined its cluster. */
  #ids: Uint8Array = EMPTY;
  readonly #member: { readonly clusterId: string; readonly memberId: string };
  readonly #term: () => number;

  /** Both IDs are 16 hex digits. `term` returns the current term. */
  constructor(member: { readonly clusterId: string; readonly memberId: string }, term: () => number) {
    this.#member = member;
    this.#term = term;
  }

  #encodeIds(): void {
    const { clusterId, memberId } = this.#member;
    if (clusterId === "") return;
    const ids = Buffer.alloc(32);
    let at = writeId(ids, 0, 0x08, clusterId);
    at = writeId(ids, at, 0x10, memberId);
    this.#ids = ids.subarray(0, at);
  }

  size(revision: number): number {
    if (this.#ids.length === 0) this.#encodeIds();
    return 2 + this.#bodyBytes(revision, this.#term());
  }

  write(buffer: Uint8Array, start: number, revision: number): number {
    const term = this.#term();
    let at = start;
    buffer[at++] = 0x0a;
    buffer[at++] = this.#bodyBytes(revision, term);
    const ids = this.#ids;
    for (let i = 0; i < ids.length; i++) buffer[at++] = ids[i]!;
    if (revision !== 0) {
      buffer[at++] = 0x18;
      at = writeVarint(buffer, at, revision);
    }
    if (term !== 0) {
      buffer[at++] = 0x20;
      at = writeVarint(buffer, at, term);
    }
    return at;
  }

  // Always below 128 (two IDs and two varints), so the length prefix is one byte.
  #bodyBytes(revision: number, term: number): number {
    return this.#ids.length + (revision === 0 ? 0 : 1 + varintBytes(revision)) + (term === 0 ? 0 : 1 + varintBytes(term));
  }
}

function writeId(buffer: Uint8Array, start: number, tag: number, id: string): number {
  buffer[start] = tag;
  return writeWords(buffer, start + 1, Number.parseInt(id.slice(0, -8), 16), Number.parseInt(id.slice(-8), 16));
}

/** Returns the size of a mvccpb.KeyValue, without tag and length. */
export function kvBytes(kv: UnpackedKv, withValue: boolean): number {
  return sizeOf(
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
  let at = start;
  buffer[at++] = tag;
  at = writeVarint(buffer, at, bytes);
  const { lease } = kv;
  const high = lease === undefined ? 0 : Number.parseInt(lease.slice(0, 8), 16);
  const low = lease === undefined ? 0 : Number.parseInt(lease.slice(8), 16);
  return writeFields(buffer, at, kv.key, kv.createRevision, kv.modRevision, kv.version, withValue ? kv.value : EMPTY, high, low);
}

function leaseBytes(lease: string | undefined): number {
  return lease === undefined ? 0 : 1 + wordsBytes(Number.parseInt(lease.slice(0, 8), 16), Number.parseInt(lease.slice(8), 16));
}

function sizeOf(key: number, value: number, createRevision: number, modRevision: number, version: number, lease: number): number {
  let bytes = lease;
  if (key > 0) bytes += 1 + varintBytes(key) + key;
  if (createRevision > 0) bytes += 1 + varintBytes(createRevision);
  if (modRevision > 0) bytes += 1 + varintBytes(modRevision);
  if (version > 0) bytes += 1 + varintBytes(version);
  if (value > 0) bytes += 1 + varintBytes(value) + value;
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
  let at = writeBytes(buffer, start, 0x0a, key);
  if (createRevision > 0) {
    buffer[at] = 0x10;
    at = writeVarint(buffer, at + 1, createRevision);
  }
  if (modRevision > 0) {
    buffer[at] = 0x18;
    at = writeVarint(buffer, at + 1, modRevision);
  }
  if (version > 0) {
    buffer[at] = 0x20;
    at = writeVarint(buffer, at + 1, version);
  }
  at = writeBytes(buffer, at, 0x2a, value);
  if (leaseHigh !== 0 || leaseLow !== 0) {
    buffer[at] = 0x30;
    at = writeWords(buffer, at + 1, leaseHigh, leaseLow);
  }
  return at;
}

/** Writes a bytes field, or nothing if it is empty. */
function writeBytes(buffer: Uint8Array, start: number, tag: number, bytes: Uint8Array): number {
  if (bytes.length === 0) return start;
  buffer[start] = tag;
  const at = writeVarint(buffer, start + 1, bytes.length);
  buffer.set(bytes, at);
  return at + bytes.length;
}

/** Encodes a PutResponse. `before` is its prev_kv. */
export function encodePutResponse(heads: Heads, revision: number, before: UnpackedKv | undefined): Uint8Array {
  const kv = before === undefined ? 0 : kvBytes(before, true);
  const size = heads.size(revision) + (before === undefined ? 0 : 1 + varintBytes(kv) + kv);
  const buffer = Buffer.allocUnsafe(size);
  const at = heads.write(buffer, 0, revision);
  if (before !== undefined) writeProtoKv(buffer, at, 0x12, before, kv, true);
  return buffer;
}

/** Encodes the RangeResponse for one key. */
export function encodePointResponse(
  heads: ResponseHeads,
  revision: number,
  kv: UnpackedKv | undefined,
  shape: { readonly keys_only: boolean; readonly count_only: boolean },
): Uint8Array {
  if (kv === undefined) {
    const buffer = Buffer.allocUnsafe(heads.size(revision));
    heads.write(buffer, 0, revision);
    return buffer;
  }
  const withValue = !shape.keys_only;
  const bytes = shape.count_only ? 0 : kvBytes(kv, withValue);
  const buffer = Buffer.allocUnsafe(heads.size(revision) + (shape.count_only ? 0 : 1 + varintBytes(bytes) + bytes) + 2);
  let at = heads.write(buffer, 0, revision);
  if (!shape.count_only) at = writeProtoKv(buffer, at, 0x12, kv, bytes, withValue);
  buffer[at] = 0x20;
  buffer[at + 1] = 1;
  return buffer;
}

/** A range result from the node, with its kvs packed back to back. */
export interface PackedRange {
  readonly kvs: Uint8Array;
  readonly returned: number;
  readonly count: number;
  readonly more: boolean;
  readonly revision: number;
}

/** Encodes a RangeResponse, without a header if `heads` is undefined. */
export function encodeRangeResponse(heads: Heads | undefined, range: PackedRange): Uint8Array {
  const { count, more, revision } = range;
  const size =
    (heads?.size(revision) ?? 0) +
    packedBytes(range.kvs, range.returned) +
    (more ? 2 : 0) +
    (count > 0 ? 1 + varintBytes(count) : 0);
  const buffer = Buffer.allocUnsafe(size);
  let at = heads?.write(buffer, 0, revision) ?? 0;
  at = writePacked(buffer, at, 0x12, range.kvs, range.returned);
  if (more) {
    buffer[at++] = 0x18;
    buffer[at++] = 1;
  }
  if (count > 0) {
    buffer[at] = 0x20;
    writeVarint(buffer, at + 1, count);
  }
  return buffer;
}

/** Encodes a DeleteRangeResponse. `before` is its prev_kvs. */
export function encodeDeleteResponse(heads: Heads, revision: number, deleted: number, before: readonly UnpackedKv[]): Uint8Array {
  let size = heads.size(revision) + (deleted > 0 ? 1 + varintBytes(deleted) : 0);
  for (const kv of before) {
    const bytes = kvBytes(kv, true);
    size += 1 + varintBytes(bytes) + bytes;
  }
  const buffer = Buffer.allocUnsafe(size);
  let at = heads.write(buffer, 0, revision);
  if (deleted > 0) {
    buffer[at] = 0x10;
    at = writeVarint(buffer, at + 1, deleted);
  }
  for (const kv of before) at = writeProtoKv(buffer, at, 0x1a, kv, kvBytes(kv, true), true);
  return buffer;
}

/** Encodes a TxnResponse. `responses` holds the already encoded chunks of the field of that name. */
export function encodeTxnResponse(
  heads: Heads,
  revision: number,
  succeeded: boolean,
  responses: readonly Uint8Array[],
): Uint8Array {
  let bytes = 0;
  for (const response of responses) bytes += response.length;
  const buffer = Buffer.allocUnsafe(heads.size(revision) + (succeeded ? 2 : 0) + bytes);
  let at = heads.write(buffer, 0, revision);
  if (succeeded) {
    buffer[at++] = 0x10;
    buffer[at++] = 1;
  }
  for (const response of responses) {
    buffer.set(response, at);
    at += response.length;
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
  let at = start;
  let offset = 0;
  for (let i = 0; i < count; i++) {
    at = writePackedKv(buffer, at, tag, kvs, view, offset);
    offset = packedEnd(view, offset);
  }
  return at;
}

/** Returns the offset after the packed kv at `offset`. */
export function packedEnd(view: DataView, offset: number): number {
  return offset + KV_HEADER_BYTES + view.getUint32(offset + 32, true) + view.getUint32(offset + 36, true);
}

/** Returns the size of the packed kv at `offset` as a mvccpb.KeyValue. */
export function protoKvBytes(view: DataView, offset: number): number {
  const high = view.getUint32(offset + 24, true);
  const low = view.getUint32(offset + 28, true);
  return sizeOf(
    view.getUint32(offset + 32, true),
    view.getUint32(offset + 36, true),
    view.getFloat64(offset, true),
    view.getFloat64(offset + 8, true),
    view.getFloat64(offset + 16, true),
    high === 0 && low === 0 ? 0 : 1 + wordsBytes(high, low),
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
  const at = writeVarint(buffer, start + 1, protoKvBytes(view, offset));
  const keyAt = offset + KV_HEADER_BYTES;
  const valueAt = keyAt + view.getUint32(offset + 32, true);
  return writeFields(
    buffer,
    at,
    kvs.subarray(keyAt, valueAt),
    view.getFloat64(offset, true),
    view.getFloat64(offset + 8, true),
    view.getFloat64(offset + 16, true),
    kvs.subarray(valueAt, valueAt + view.getUint32(offset + 36, true)),
    view.getUint32(offset + 24, true),
    view.getUint32(offset + 28, true),
  );
}

/** Encodes a LeaseLeasesResponse. */
export function encodeLeases(heads: Heads, revision: number, { count, idHigh, idLow }: LeaseIds): Uint8Array {
  let size = heads.size(revision);
  for (let at = 0; at < count; at++) size += 3 + wordsBytes(idHigh[at]!, idLow[at]!);
  const buffer = Buffer.allocUnsafe(size);
  let end = heads.write(buffer, 0, revision);
  for (let at = 0; at < count; at++) {
    buffer[end] = 0x12;
    buffer[end + 1] = 1 + wordsBytes(idHigh[at]!, idLow[at]!);
    buffer[end + 2] = 0x08;
    end = writeWords(buffer, end + 3, idHigh[at]!, idLow[at]!);
  }
  return buffer;
}
