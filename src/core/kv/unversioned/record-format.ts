/**
 * What all unversioned records share. Numbers are little-endian.
 *
 *   key     prefix | u8 0xff | u8 tag | name
 *   value   u8 type | u8 flags | u16 userHash | u32 extraBytes | f64 list | f64 rank | f64 tiebreak | body
 *
 * The prefix is that of a queue, for example. It is a part of the key space, so permissions and
 * quotas on a namespace cover its records. It never contains 0xff, so no name can reach another prefix's records.
 *
 * Each feature declares the types of its records, and docs/formats.md lists them all.
 *
 * A record is in at most one list, at the position in its header (list-index.ts). `extraBytes` is the size of other
 * records that are charged to its list and type.
 */
import { ByteReader } from "../../byte-reader.ts";
import { ByteWriter } from "../../bytes.ts";
import { RECORD_PREFIX_BYTES_MAX, UNVERSIONED_RECORD_OVERHEAD_BYTES } from "../../limits.ts";
import type { UnpackedKv } from "../table/packed-kv.ts";
import type { ListPosition } from "./list-index.ts";

export const HEADER_BYTES = 32;
const SEPARATOR = 0xff;

/** The lists that all prefixes share. */
export const NO_LIST = 0;
/** Timers, ordered by when their prefix has work: on the cluster's wall clock, and on the window clock. */
export const WALL_TIMERS = 1;
export const WINDOW_TIMERS = 2;
/** The records that depend on a lease, ordered by the two words of the lease ID. Lists 4 to 7 belong to features. */
export const LEASED_RECORDS = 3;
/** A prefix's ID is a multiple of this, and its own lists follow that ID. The shared lists are those of ID 0. */
export const LISTS_PER_PREFIX = 16;

export interface RecordHeader extends ListPosition {
  readonly type: number;
  readonly flags: number;
  readonly extraBytes: number;
  /** The hash of the user whose share of the space the record counts toward (space-budget.ts), or 0. */
  readonly userHash?: number;
}

const keyWriter = new ByteWriter(1_024, true);
const valueWriter = new ByteWriter(1_024, true);

export function isRecordPrefix(key: Uint8Array): boolean {
  if (key.length === 0 || key.length > RECORD_PREFIX_BYTES_MAX) return false;
  for (let at = 0; at < key.length; at++) if (key[at] === SEPARATOR) return false;
  return true;
}

/** Returns a record's key, which is valid until the next call. */
export function recordKey(prefix: Uint8Array, tag: number, name?: Uint8Array): Uint8Array {
  keyWriter.length = 0;
  keyWriter.raw(prefix);
  keyWriter.u8(SEPARATOR);
  keyWriter.u8(tag);
  if (name !== undefined) keyWriter.raw(name);
  return keyWriter.written();
}

/** Like recordKey(), for a name with one character per byte. */
export function recordKeyOfText(prefix: Uint8Array, tag: number, name: string): Uint8Array {
  recordKey(prefix, tag);
  for (let at = 0; at < name.length; at++) keyWriter.u8(name.charCodeAt(at));
  return keyWriter.written();
}

/** Returns views of the parts of a record's key. */
export function splitRecordKey(key: Uint8Array): { prefix: Uint8Array; tag: number | undefined; name: Uint8Array } {
  const found = key.indexOf(SEPARATOR);
  const at = found < 0 ? key.length : found;
  return { prefix: key.subarray(0, at), tag: key[at + 1], name: key.subarray(at + 2) };
}

/** Starts a record's value in a shared buffer, which the next call reuses. */
export function beginRecord({ type, flags, userHash = 0, extraBytes, list, rank, tiebreak }: RecordHeader): ByteWriter {
  valueWriter.length = 0;
  valueWriter.u32((type | (flags << 8) | (userHash << 16)) >>> 0);
  valueWriter.u32(extraBytes);
  valueWriter.f64(list);
  valueWriter.f64(rank);
  valueWriter.f64(tiebreak);
  return valueWriter;
}

export function readHeader(view: DataView, at: number): Required<RecordHeader> {
  return {
    type: view.getUint8(at),
    flags: view.getUint8(at + 1),
    userHash: view.getUint16(at + 2, true),
    extraBytes: view.getUint32(at + 4, true),
    list: view.getFloat64(at + 8, true),
    rank: view.getFloat64(at + 16, true),
    tiebreak: view.getFloat64(at + 24, true),
  };
}

/** Reads the header at the start of a record's value. */
export function openRecord(reader: ByteReader): RecordHeader {
  const word = reader.u32();
  const type = word & 0xff;
  const flags = (word >>> 8) & 0xff;
  return { type, flags, extraBytes: reader.u32(), list: reader.f64(), rank: reader.f64(), tiebreak: reader.f64() };
}

/** `value` must be at least as long as a header. */
export function headerOf(value: Uint8Array): RecordHeader {
  return readHeader(new DataView(value.buffer, value.byteOffset, HEADER_BYTES), 0);
}

/** A record of a snapshot, which is not validated yet. It is valid until the snapshot's next bytes are read. */
export class SnapshotRecord {
  readonly kv: UnpackedKv;
  readonly header: RecordHeader;
  readonly prefixBytes: number;
  readonly tag: number | undefined;
  readonly nameBytes: number;
  readonly valueBytes: number;
  readonly #view: DataView;

  /** The value must be at least as long as a header, and end at `kv.next` in `view`. */
  constructor(kv: UnpackedKv, view: DataView) {
    const { key } = kv;
    let prefixBytes = 0;
    while (prefixBytes < key.length && key[prefixBytes] !== SEPARATOR) prefixBytes++;
    this.kv = kv;
    this.prefixBytes = prefixBytes;
    this.tag = key[prefixBytes + 1];
    this.nameBytes = Math.max(0, key.length - prefixBytes - 2);
    this.valueBytes = kv.value.length;
    this.header = readHeader(view, kv.next - this.valueBytes);
    this.#view = view;
  }

  get name(): Uint8Array {
    return this.kv.key.subarray(this.prefixBytes + 2);
  }

  /** Returns a reader of the whole value. */
  read(): ByteReader {
    return new ByteReader().openAt(this.#view, this.kv.next - this.valueBytes, this.valueBytes);
  }
}

/** Returns a record's logical size, which counts against the storage quota. */
export function recordBytes(keyBytes: number, valueBytes: number): number {
  return UNVERSIONED_RECORD_OVERHEAD_BYTES + keyBytes + valueBytes;
}
