/**
 * The bytes of the log. The log consists of groups, and each group has records. One group is what
 * one sync makes durable. docs/formats.md describes every byte. This code makes no file calls.
 *
 * A group begins at the start of a sector. So no sector of an acknowledged group is ever written
 * again. A group has one CRC for its header, its records and its place in the log. So a group that
 * was copied, moved or left over from another segment is not valid.
 *
 *   header, 32 bytes, little-endian         record: 8 bytes of header, then its bytes
 *    0  u32  magic                           0  u32  bytes
 *    4  u8   format version                  4  u8   kind
 *    5  u8   kind: 1 head, 2 data            5  3 bytes of zeros
 *    6  u16  zero
 *    8  u32  bytes of records
 *   12  u32  CRC
 *   16  f64  group number, rising by one
 *   24  u32  nonce of the segment
 *   28  u32  zero
 *
 * The header and the CRC stay the same in all later versions. Only the meaning of the records may
 * change. So an old version can tell a newer format from a damaged file.
 */
import { encodeJson } from "../../host/text.ts";
import { crc32 } from "node:zlib";

export const SECTOR_BYTES = 512;
export const LOG_FORMAT_VERSION = 1;
export const GROUP_HEADER_BYTES = 32;
export const LOG_RECORD_HEADER_BYTES = 8;
/**
 * The most bytes that the records of one group can have. The header has space for a larger number,
 * but the group must fit into memory.
 */
export const GROUP_BYTES_MAX: number = 1024 * 1024 * 1024;

/** The letters "dlog" as a little-endian number. It is not zero, so zeros are never a group. */
const MAGIC = 0x676f6c64;

export type GroupKind = "head" | "data";

export const RECORD_ENTRY = 1;
export const RECORD_VOTE = 2;
export const RECORD_BASE = 3;
export const RECORD_HEAD = 4;

/**
 * The place of a group. Each segment has a random nonce that no caller knows. So no value that a
 * caller stores can look like a valid group.
 */
export interface GroupPlace {
  readonly segment: number;
  readonly nonce: number;
  readonly offset: number;
}

export interface GroupHeader {
  readonly version: number;
  readonly kind: GroupKind;
  readonly number: number;
  readonly nonce: number;
  readonly recordBytes: number;
}

/** The checksum begins with the place, in 16 bytes, and the header without its CRC. */
const SALT_BYTES = 16;
const salted = new Uint8Array(SALT_BYTES + GROUP_HEADER_BYTES);
const saltedView = new DataView(salted.buffer);

/** `group` begins with the header. */
function checksumBegin(place: GroupPlace, group: Uint8Array): number {
  saltedView.setFloat64(0, place.segment, true);
  saltedView.setFloat64(8, place.offset, true);
  for (let at = 0; at < GROUP_HEADER_BYTES; at++) salted[SALT_BYTES + at] = group[at]!;
  saltedView.setUint32(SALT_BYTES + 12, 0, true);
  return crc32(salted);
}

/**
 * Writes the header at the start of `parts[0]`. The records are the rest of `parts[0]` and all of
 * the other parts, in this order.
 */
export function sealGroup(
  group: { readonly place: GroupPlace; readonly kind: GroupKind; readonly number: number },
  parts: readonly Uint8Array[],
): void {
  const first = parts[0]!;
  const view = new DataView(first.buffer, first.byteOffset, GROUP_HEADER_BYTES);
  let recordBytes = -GROUP_HEADER_BYTES;
  for (const part of parts) recordBytes += part.byteLength;
  view.setUint32(0, MAGIC, true);
  view.setUint8(4, LOG_FORMAT_VERSION);
  view.setUint8(5, group.kind === "head" ? 1 : 2);
  view.setUint16(6, 0, true);
  view.setUint32(8, recordBytes, true);
  view.setUint32(12, 0, true);
  view.setFloat64(16, group.number, true);
  view.setUint32(24, group.place.nonce, true);
  view.setUint32(28, 0, true);
  let checksum = checksumBegin(group.place, first);
  checksum = crc32(first.subarray(GROUP_HEADER_BYTES), checksum);
  for (let at = 1; at < parts.length; at++) checksum = crc32(parts[at]!, checksum);
  view.setUint32(12, checksum, true);
}

/**
 * Reads the header at the start of `bytes`, but does not check the CRC. Returns undefined if the
 * bytes do not look like a header.
 */
export function readGroupHeader(bytes: Uint8Array): GroupHeader | undefined {
  if (bytes.byteLength < GROUP_HEADER_BYTES) return undefined;
  const view = new DataView(bytes.buffer, bytes.byteOffset, GROUP_HEADER_BYTES);
  if (view.getUint32(0, true) !== MAGIC) return undefined;
  const kind = view.getUint8(5);
  const version = view.getUint8(4);
  const number = view.getFloat64(16, true);
  const recordBytes = view.getUint32(8, true);
  if ((kind !== 1 && kind !== 2) || version === 0 || recordBytes > GROUP_BYTES_MAX) return undefined;
  if (!Number.isSafeInteger(number) || number < 1) return undefined;
  return { version, kind: kind === 1 ? "head" : "data", number, nonce: view.getUint32(24, true), recordBytes };
}

/** Returns true if `group`, with its header, is what was written at `place`. */
export function verifyGroup(place: GroupPlace, group: Uint8Array): boolean {
  const stored = new DataView(group.buffer, group.byteOffset, GROUP_HEADER_BYTES).getUint32(12, true);
  return crc32(group.subarray(GROUP_HEADER_BYTES), checksumBegin(place, group)) === stored;
}

export function roundUpToSector(bytes: number): number {
  return Math.ceil(bytes / SECTOR_BYTES) * SECTOR_BYTES;
}

export function wholeSectors(bytes: number): number {
  return Math.floor(bytes / SECTOR_BYTES) * SECTOR_BYTES;
}

/** Writes the header of a record. Returns the offset at which the record's bytes begin. */
export function writeRecordHeader(
  view: DataView,
  offset: number,
  record: { readonly kind: number; readonly bytes: number },
): number {
  view.setUint32(offset, record.bytes, true);
  view.setUint32(offset + 4, record.kind, true);
  return offset + LOG_RECORD_HEADER_BYTES;
}

/** Makes a group with one record, whose bytes are JSON. sealGroup() must still write its header. */
export function jsonGroup(kind: number, value: object): Uint8Array {
  const json = encodeJson(value);
  const group = new Uint8Array(GROUP_HEADER_BYTES + LOG_RECORD_HEADER_BYTES + json.byteLength);
  const at = writeRecordHeader(new DataView(group.buffer), GROUP_HEADER_BYTES, { kind, bytes: json.byteLength });
  group.set(json, at);
  return group;
}
