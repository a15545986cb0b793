/**
 * Encodes KV responses directly from the node's packed results (core/kv/table/packed-kv.ts). Each
 * encoder computes the size first and then fills a single buffer, with no per-key objects. Fields
 * with default values are omitted, as proto3 requires.
 */
import type { FromNode } from "../../protocol/messages.ts";
import { KV_HEADER_BYTES, type UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import type { LeaseIds } from "../../core/kv/reads/lease-reads.ts";
import { varintBytes, varint64Bytes, writeVarint, writeVarint64 } from "../../core/varint.ts";
import { encodeProto } from "../../wire/codec/message-codec.ts";
import { freeBuffer } from "../../host/memory/free-buffer.ts";
import { assert } from "../../core/assert.ts";

/** Encodes a response header (field 1). */
export interface HeaderEncoder {
  /** Returns the size of a header with this revision, including tag and length. 0 means no revision. */
  size(revision: number): number;
  /** Writes the header, and returns the offset after it. */
  write(buffer: Uint8Array, start: number, revision: number): number;
}

/** The header of a response nested in a transaction, which carries only a revision. */
export const NESTED_HEADER_ENCODER: HeaderEncoder = {
  size: (revision) => 3 + varintBytes(revision),
  write: (buffer, start, revision) =>
    writeTagged(buffer, writeTagged(buffer, start, 0x0a, 1 + varintBytes(revision)), 0x18, revision),
};

/**
 * The header of all other responses: the IDs, which are encoded once and cached, then the revision
 * and the term.
 */
export class ResponseHeaderEncoder implements HeaderEncoder {
  /** Fields 1 and 2, encoded. Empty until the node has joined its cluster. */
  #ids: Uint8Array = new Uint8Array(0);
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
    return writeInteger(buffer, writeInteger(buffer, position, 0x18, revision), 0x20, term);
  }

  /** Returns a response that has only a header. */
  encode(revision: number): Uint8Array {
    const buffer = Buffer.allocUnsafe(this.size(revision));
    this.write(buffer, 0, revision);
    return buffer;
  }

  // Always below 128 (two IDs and two varints), so the length prefix is one byte.
  #bodyBytes(revision: number, term: number): number {
    return this.#ids.length + integerBytes(revision) + integerBytes(term);
  }
}

/** Returns the size of a length-delimited field with a one-byte tag. */
export function delimitedBytes(length: number): number {
  return 1 + varintBytes(length) + length;
}

const integerBytes = (value: number): number => (value > 0 ? 1 + varintBytes(value) : 0);
const optionalBytes = (length: number): number => (length > 0 ? delimitedBytes(length) : 0);
const leaseBytes = (high: number, low: number): number => (high === 0 && low === 0 ? 0 : 1 + varint64Bytes(high, low));
const highWordOf = (lease: string | undefined): number => (lease === undefined ? 0 : Number.parseInt(lease.slice(0, 8), 16));
const lowWordOf = (lease: string | undefined): number => (lease === undefined ? 0 : Number.parseInt(lease.slice(8), 16));

/** Writes a one-byte tag and a varint: a field's value or length. Like all writers here, returns the offset after it. */
export function writeTagged(buffer: Uint8Array, start: number, tag: number, value: number): number {
  buffer[start] = tag;
  return writeVarint(buffer, start + 1, value);
}

function writeInteger(buffer: Uint8Array, start: number, tag: number, value: number): number {
  return value > 0 ? writeTagged(buffer, start, tag, value) : start;
}

function writeBytes(buffer: Uint8Array, start: number, tag: number, bytes: Uint8Array): number {
  if (bytes.length === 0) return start;
  const position = writeTagged(buffer, start, tag, bytes.length);
  buffer.set(bytes, position);
  return position + bytes.length;
}

function writeRevisions(buffer: Uint8Array, start: number, create: number, mod: number, version: number): number {
  const position = writeInteger(buffer, start, 0x10, create);
  return writeInteger(buffer, writeInteger(buffer, position, 0x18, mod), 0x20, version);
}

function writeLease(buffer: Uint8Array, start: number, high: number, low: number): number {
  if (high === 0 && low === 0) return start;
  buffer[start] = 0x30;
  return writeVarint64(buffer, start + 1, high, low);
}

/** Encodes the tag and length that precede a field of this size. */
export function fieldPrefix(tag: number, bytes: number): Uint8Array {
  const prefix = Buffer.allocUnsafe(1 + varintBytes(bytes));
  writeTagged(prefix, 0, tag, bytes);
  return prefix;
}

/** Returns the size of a mvccpb.KeyValue, without tag and length. */
function kvBytes({ key, createRevision, modRevision, version, value, lease }: UnpackedKv, withValue: boolean): number {
  const revisions = integerBytes(createRevision) + integerBytes(modRevision) + integerBytes(version);
  const contents = optionalBytes(key.length) + (withValue ? optionalBytes(value.length) : 0);
  return revisions + contents + leaseBytes(highWordOf(lease), lowWordOf(lease));
}

/** Writes a mvccpb.KeyValue of this size as a field. */
function writeKv(buffer: Uint8Array, start: number, tag: number, kv: UnpackedKv, bytes: number, withValue: boolean): number {
  let position = writeBytes(buffer, writeTagged(buffer, start, tag, bytes), 0x0a, kv.key);
  position = writeRevisions(buffer, position, kv.createRevision, kv.modRevision, kv.version);
  if (withValue) position = writeBytes(buffer, position, 0x2a, kv.value);
  return writeLease(buffer, position, highWordOf(kv.lease), lowWordOf(kv.lease));
}

/** The buffers are not zeroed, so a byte that was counted but not written would leak memory to the client. */
export function checkFilled(buffer: Uint8Array, end: number): Uint8Array {
  assert(end === buffer.length, "a response fills its buffer exactly");
  return buffer;
}

export function encodePutResponse(headerEncoder: HeaderEncoder, revision: number, prevKv: UnpackedKv | undefined): Uint8Array {
  const bytes = prevKv === undefined ? 0 : kvBytes(prevKv, true);
  const buffer = Buffer.allocUnsafe(headerEncoder.size(revision) + (prevKv === undefined ? 0 : delimitedBytes(bytes)));
  const position = headerEncoder.write(buffer, 0, revision);
  return checkFilled(buffer, prevKv === undefined ? position : writeKv(buffer, position, 0x12, prevKv, bytes, true));
}

/** Encodes the RangeResponse for one key. */
export function encodePointResponse(
  headerEncoder: ResponseHeaderEncoder,
  revision: number,
  kv: UnpackedKv | undefined,
  flags: { readonly keys_only: boolean; readonly count_only: boolean },
): Uint8Array {
  if (kv === undefined) return headerEncoder.encode(revision);
  const bytes = flags.count_only ? 0 : kvBytes(kv, !flags.keys_only);
  const buffer = Buffer.allocUnsafe(headerEncoder.size(revision) + (flags.count_only ? 0 : delimitedBytes(bytes)) + 2);
  let position = headerEncoder.write(buffer, 0, revision);
  if (!flags.count_only) position = writeKv(buffer, position, 0x12, kv, bytes, !flags.keys_only);
  return checkFilled(buffer, writeTagged(buffer, position, 0x20, 1));
}

/** A range result from the node, with its kvs packed back to back. */
export type PackedRange = Omit<Extract<FromNode, { readonly kind: "range" }>, "kind" | "call">;

export function encodeRangeResponse(
  headerEncoder: HeaderEncoder,
  { kvs, returned, count, more, revision }: PackedRange,
): Uint8Array {
  const size = headerEncoder.size(revision) + packedBytes(kvs, returned) + integerBytes(Number(more)) + integerBytes(count);
  const buffer = Buffer.allocUnsafe(size);
  const position = writePacked(buffer, headerEncoder.write(buffer, 0, revision), 0x12, kvs, returned);
  return checkFilled(buffer, writeInteger(buffer, writeInteger(buffer, position, 0x18, Number(more)), 0x20, count));
}

export function encodeDeleteResponse(
  headerEncoder: HeaderEncoder,
  revision: number,
  deleted: number,
  prevKvs: readonly UnpackedKv[],
): Uint8Array {
  let size = headerEncoder.size(revision) + integerBytes(deleted);
  for (const kv of prevKvs) size += delimitedBytes(kvBytes(kv, true));
  const buffer = Buffer.allocUnsafe(size);
  let position = writeInteger(buffer, headerEncoder.write(buffer, 0, revision), 0x10, deleted);
  for (const kv of prevKvs) position = writeKv(buffer, position, 0x1a, kv, kvBytes(kv, true), true);
  return checkFilled(buffer, position);
}

/** Encodes a TxnResponse. `responses` holds the already encoded chunks of the field of that name, and is freed. */
export function encodeTxnResponse(
  headerEncoder: HeaderEncoder,
  revision: number,
  succeeded: boolean,
  responses: readonly Uint8Array[],
): Uint8Array {
  let bytes = 0;
  for (const response of responses) bytes += response.length;
  const buffer = Buffer.allocUnsafe(headerEncoder.size(revision) + (succeeded ? 2 : 0) + bytes);
  let position = writeInteger(buffer, headerEncoder.write(buffer, 0, revision), 0x10, Number(succeeded));
  for (const response of responses) {
    buffer.set(response, position);
    position += response.length;
    freeBuffer(response);
  }
  return buffer;
}

/** Returns the encoded size of packed kvs as a repeated field with a one-byte tag. */
export function packedBytes(kvs: Uint8Array, count: number): number {
  const view = new DataView(kvs.buffer, kvs.byteOffset, kvs.byteLength);
  let size = 0;
  for (let i = 0, offset = 0; i < count; i++, offset = packedEnd(view, offset))
    size += delimitedBytes(protoKvBytes(view, offset));
  return size;
}

/** Writes packed kvs as a repeated field, and returns the offset after them. */
export function writePacked(buffer: Uint8Array, start: number, tag: number, kvs: Uint8Array, count: number): number {
  const view = new DataView(kvs.buffer, kvs.byteOffset, kvs.byteLength);
  let position = start;
  for (let i = 0, offset = 0; i < count; i++, offset = packedEnd(view, offset))
    position = writePackedKv(buffer, position, tag, kvs, view, offset);
  return position;
}

/** Returns the offset after the packed kv at `offset`. */
export function packedEnd(view: DataView, offset: number): number {
  return offset + KV_HEADER_BYTES + view.getUint32(offset + 32, true) + view.getUint32(offset + 36, true);
}

/** Returns the size of the packed kv at `offset` as a mvccpb.KeyValue. */
export function protoKvBytes(view: DataView, offset: number): number {
  const revisions =
    integerBytes(view.getFloat64(offset, true)) +
    integerBytes(view.getFloat64(offset + 8, true)) +
    integerBytes(view.getFloat64(offset + 16, true));
  const contents = optionalBytes(view.getUint32(offset + 32, true)) + optionalBytes(view.getUint32(offset + 36, true));
  return revisions + contents + leaseBytes(view.getUint32(offset + 24, true), view.getUint32(offset + 28, true));
}

/** Writes the packed kv at offset `at` as a field with this tag. */
export function writePackedKv(
  buffer: Uint8Array,
  start: number,
  tag: number,
  kvs: Uint8Array,
  view: DataView,
  at: number,
): number {
  const valueOffset = at + KV_HEADER_BYTES + view.getUint32(at + 32, true);
  const create = view.getFloat64(at, true);
  let position = writeTagged(buffer, start, tag, protoKvBytes(view, at));
  position = writeBytes(buffer, position, 0x0a, kvs.subarray(at + KV_HEADER_BYTES, valueOffset));
  position = writeRevisions(buffer, position, create, view.getFloat64(at + 8, true), view.getFloat64(at + 16, true));
  position = writeBytes(buffer, position, 0x2a, kvs.subarray(valueOffset, packedEnd(view, at)));
  return writeLease(buffer, position, view.getUint32(at + 24, true), view.getUint32(at + 28, true));
}

/** Encodes a LeaseTimeToLiveResponse from its other fields, which are already encoded, and its keys. */
export function encodeLeaseKeys(head: Uint8Array, keys: readonly Uint8Array[]): Uint8Array {
  const buffer = Buffer.allocUnsafe(keys.reduce((size, key) => size + optionalBytes(key.length), head.length));
  buffer.set(head);
  let position = head.length;
  for (const key of keys) position = writeBytes(buffer, position, 0x2a, key);
  return checkFilled(buffer, position);
}

export function encodeLeases(headerEncoder: HeaderEncoder, revision: number, { count, idHigh, idLow }: LeaseIds): Uint8Array {
  let size = headerEncoder.size(revision);
  for (let i = 0; i < count; i++) size += 3 + varint64Bytes(idHigh[i]!, idLow[i]!);
  const buffer = Buffer.allocUnsafe(size);
  let position = headerEncoder.write(buffer, 0, revision);
  for (let i = 0; i < count; i++) {
    position = writeTagged(buffer, position, 0x12, 1 + varint64Bytes(idHigh[i]!, idLow[i]!));
    buffer[position] = 0x08;
    position = writeVarint64(buffer, position + 1, idHigh[i]!, idLow[i]!);
  }
  return checkFilled(buffer, position);
}
