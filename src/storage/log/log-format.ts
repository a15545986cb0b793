/**
 * The on-disk format of the log: a sequence of groups of records, where a group is what one sync
 * makes durable. docs/formats.md describes every byte. This file performs no I/O.
 *
 * Groups are sector-aligned, so no sector of an acknowledged group is ever changed. One CRC
 * covers a group's header, records and position in the log, so a group that was copied, moved or
 * left over from another segment is invalid.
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
 * In the log, a group is stored in pieces of 504 bytes, and each sector ends with a stamp:
 *
 *   504  u32  nonce of the segment
 *   508  u32  nonce XOR a hash of the sector's position; complemented in the group's last sector
 *
 * Stamps distinguish a torn write from corruption. A sector is written atomically, so after a power
 * loss it either has this segment's stamp or is unwritten: all zeros, or stamped for the segment
 * whose file was recycled. Anything else is corruption.
 *
 * The header, the CRC and the stamps stay the same in all later versions. Only the meaning of the
 * records may change, so that an old version can distinguish a newer format from a corrupt file.
 */
import { zlibCrc32 } from "../../host/node-builtins.ts";
import { encodeJson } from "../../host/text.ts";

/** Larger group buffers are not retained for reuse. The disk thread joins appends into groups of about 4 MiB. */
const GROUP_BUFFER_RETAINED_BYTES_MAX = 5 * 1024 * 1024;
export const SECTOR_BYTES = 512;
export const LOG_FORMAT_VERSION = 2;
/** The groups of a record store have no stamps, because their parts record what was synced. */
export const STORE_FORMAT_VERSION = 1;
const STAMP_OFFSET = SECTOR_BYTES - 8;
export const GROUP_HEADER_BYTES = 32;
export const LOG_RECORD_HEADER_BYTES = 8;
/**
 * Maximum total size of a group's records. The header could express more, but the group must fit in
 * memory.
 */
export const GROUP_BYTES_MAX: number = 1024 * 1024 * 1024;

/** "dlog" as a little-endian number. It is nonzero, so zeros never parse as a group. */
const MAGIC = 0x676f6c64;

export type GroupKind = "head" | "data";

export const RECORD_ENTRY = 1;
export const RECORD_VOTE = 2;
export const RECORD_BASE = 3;
export const RECORD_HEAD = 4;

/**
 * The position of a group. Each segment has a random nonce that callers never see, so no stored
 * value can pass for a valid group.
 */
export interface GroupPosition {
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

export interface NewGroup {
  readonly position: GroupPosition;
  readonly kind: GroupKind;
  readonly number: number;
  /** Default: STORE_FORMAT_VERSION. */
  readonly version?: number;
}

/** The checksum starts with the 16-byte position, followed by the header without its CRC. */
const SALT_BYTES = 16;
const salted = new Uint8Array(SALT_BYTES + GROUP_HEADER_BYTES);
const saltedView = new DataView(salted.buffer);

/** `group` begins with the header. */
function headerChecksum(position: GroupPosition, group: Uint8Array): number {
  saltedView.setFloat64(0, position.segment, true);
  saltedView.setFloat64(8, position.offset, true);
  for (let i = 0; i < GROUP_HEADER_BYTES; i++) salted[SALT_BYTES + i] = group[i]!;
  saltedView.setUint32(SALT_BYTES + 12, 0, true);
  return zlibCrc32(salted);
}

/** Writes the header at the start of `bytes`. The records follow it. */
export function sealGroup(group: NewGroup, bytes: Uint8Array): void {
  const view = new DataView(bytes.buffer, bytes.byteOffset, GROUP_HEADER_BYTES);
  const recordBytes = bytes.byteLength - GROUP_HEADER_BYTES;
  view.setUint32(0, MAGIC, true);
  view.setUint8(4, group.version ?? STORE_FORMAT_VERSION);
  view.setUint8(5, group.kind === "head" ? 1 : 2);
  view.setUint16(6, 0, true);
  view.setUint32(8, recordBytes, true);
  view.setUint32(12, 0, true);
  view.setFloat64(16, group.number, true);
  view.setUint32(24, group.position.nonce, true);
  view.setUint32(28, 0, true);
  view.setUint32(12, zlibCrc32(bytes.subarray(GROUP_HEADER_BYTES), headerChecksum(group.position, bytes)), true);
}

/** Reusable memory for one group at a time. */
export class GroupBuffer {
  #memory = new Uint8Array(0);

  /** Returns a view that is valid until the next call. Its content is undefined. */
  acquire(bytes: number): Uint8Array {
    if (bytes > GROUP_BUFFER_RETAINED_BYTES_MAX) return new Uint8Array(bytes);
    if (bytes > this.#memory.byteLength) this.#memory = new Uint8Array(Math.min(bytes * 2, GROUP_BUFFER_RETAINED_BYTES_MAX));
    return this.#memory.subarray(0, bytes);
  }
}

/** Returns the number of bytes that are written for a group of this length, header included. */
export function storedBytes(version: number, groupBytes: number): number {
  return version === STORE_FORMAT_VERSION ? groupBytes : Math.ceil(groupBytes / STAMP_OFFSET) * SECTOR_BYTES;
}

/**
 * Joins the parts of a group, seals it and stamps its sectors. The first part starts with space for
 * the header. Returns the bytes to write, backed by `buffer`.
 */
export function encodeGroup(group: Required<NewGroup>, parts: readonly Uint8Array[], buffer: GroupBuffer): Uint8Array {
  let bytes = 0;
  for (const part of parts) bytes += part.byteLength;
  const stored = buffer.acquire(storedBytes(group.version, bytes));
  let cursor = 0;
  for (const part of parts) {
    stored.set(part, cursor);
    cursor += part.byteLength;
  }
  sealGroup(group, stored.subarray(0, bytes));
  if (group.version === STORE_FORMAT_VERSION) return stored;
  stored.fill(0, bytes);
  const view = new DataView(stored.buffer, stored.byteOffset, stored.byteLength);
  const { nonce, offset } = group.position;
  const lastSector = stored.byteLength / SECTOR_BYTES - 1;
  // Iterate backward, so that no piece is overwritten before it has moved.
  for (let sector = lastSector; sector >= 0; sector--) {
    const start = sector * SECTOR_BYTES;
    if (sector > 0) stored.copyWithin(start, sector * STAMP_OFFSET, (sector + 1) * STAMP_OFFSET);
    const stamp = nonce ^ positionHash(offset + start);
    view.setUint32(start + STAMP_OFFSET, nonce, true);
    view.setInt32(start + STAMP_OFFSET + 4, sector === lastSector ? ~stamp : stamp, true);
  }
  return stored;
}

/**
 * Removes the stamps from the group at the start of `stored`, which is left unchanged. The result is
 * a view of `stored` or memory from `buffer`. It is not verified.
 */
export function decodeGroup(header: GroupHeader, stored: Uint8Array, buffer: GroupBuffer): Uint8Array {
  const bytes = GROUP_HEADER_BYTES + header.recordBytes;
  if (header.version === STORE_FORMAT_VERSION || bytes <= STAMP_OFFSET) return stored.subarray(0, bytes);
  const group = buffer.acquire(storedBytes(header.version, bytes));
  group.set(stored.subarray(0, group.byteLength));
  for (let sector = 1; sector * STAMP_OFFSET < bytes; sector++)
    group.copyWithin(sector * STAMP_OFFSET, sector * SECTOR_BYTES, sector * SECTOR_BYTES + STAMP_OFFSET);
  return group.subarray(0, bytes);
}

function positionHash(offset: number): number {
  return Math.imul(offset / SECTOR_BYTES + 1, 0x9e3779b1);
}

/** "written" and "last" are sectors of this segment, and "last" ends a group. */
export type SectorState = "written" | "last" | "unwritten" | "damaged";

/**
 * Classifies the sector at `position` in a stamped segment. `sector` is short at the end of the file. A
 * single flipped bit never turns one valid stamp into another.
 */
export function sectorState(position: Omit<GroupPosition, "segment">, sector: Uint8Array): SectorState {
  if (sector.every((byte) => byte === 0)) return "unwritten";
  if (sector.byteLength < SECTOR_BYTES) return "damaged";
  const view = new DataView(sector.buffer, sector.byteOffset, SECTOR_BYTES);
  const nonce = view.getUint32(STAMP_OFFSET, true);
  const flag = view.getInt32(STAMP_OFFSET + 4, true) ^ nonce ^ positionHash(position.offset);
  if (flag !== 0 && flag !== ~0) return "damaged";
  if (nonce !== position.nonce) return "unwritten";
  return flag === 0 ? "written" : "last";
}

/** Returns the end of the last sector in `sectors` whose stamp has this nonce, or 0. */
export function stampedBytes(nonce: number, sectors: Uint8Array): number {
  const view = new DataView(sectors.buffer, sectors.byteOffset, sectors.byteLength);
  let end = roundDownToSector(sectors.byteLength);
  while (end > 0 && view.getUint32(end - SECTOR_BYTES + STAMP_OFFSET, true) !== nonce) end -= SECTOR_BYTES;
  return end;
}

/**
 * Parses the header at the start of `bytes` without checking the CRC. Returns undefined if the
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

/** Returns whether `group`, including its header, is what was written at `position`. */
export function verifyGroup(position: GroupPosition, group: Uint8Array): boolean {
  const storedCrc = new DataView(group.buffer, group.byteOffset, GROUP_HEADER_BYTES).getUint32(12, true);
  return zlibCrc32(group.subarray(GROUP_HEADER_BYTES), headerChecksum(position, group)) === storedCrc;
}

export function roundUpToSector(bytes: number): number {
  return Math.ceil(bytes / SECTOR_BYTES) * SECTOR_BYTES;
}

export function roundDownToSector(bytes: number): number {
  return Math.floor(bytes / SECTOR_BYTES) * SECTOR_BYTES;
}

/** Writes a record header and returns the offset of the record's payload. */
export function writeRecordHeader(
  view: DataView,
  offset: number,
  record: { readonly kind: number; readonly bytes: number },
): number {
  view.setUint32(offset, record.bytes, true);
  view.setUint32(offset + 4, record.kind, true);
  return offset + LOG_RECORD_HEADER_BYTES;
}

/** Creates a group with one JSON record. sealGroup() must still write its header. */
export function createJsonGroup(kind: number, value: object): Uint8Array {
  const json = encodeJson(value);
  const group = new Uint8Array(GROUP_HEADER_BYTES + LOG_RECORD_HEADER_BYTES + json.byteLength);
  const payloadOffset = writeRecordHeader(new DataView(group.buffer), GROUP_HEADER_BYTES, { kind, bytes: json.byteLength });
  group.set(json, payloadOffset);
  return group;
}
