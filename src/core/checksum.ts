/**
 * CRC-32 (IEEE 802.3), table-driven, eight bytes at a time. It detects accidental corruption but
 * not deliberate tampering.
 */

/** Computes what crc32() does. Callers that process much data accept a native implementation, which is several times faster. */
export type Crc32 = (bytes: Uint8Array, crc: number) => number;

const TABLES = new Int32Array(8 * 256);

/** The tables are filled on first use. Most clients never need them, and V8 spends milliseconds optimizing the loops. */
function getTables(): Int32Array {
  return TABLES[1] === 0 ? fillTables(TABLES) : TABLES;
}

function fillTables(tables: Int32Array): Int32Array {
  for (let byte = 0; byte < 256; byte++) {
    let crc = byte;
    for (let bit = 0; bit < 8; bit++) crc = (crc & 1) === 1 ? (crc >>> 1) ^ 0xedb88320 : crc >>> 1;
    tables[byte] = crc;
  }
  for (let at = 256; at < tables.length; at++) {
    const previous = tables[at - 256]!;
    tables[at] = (previous >>> 8) ^ tables[previous & 255]!;
  }
  return tables;
}

/** Computes the checksum of `bytes`. To checksum incrementally, pass the previous result as `crc`. */
export function crc32(bytes: Uint8Array, crc = 0): number {
  return crc32Between(new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength), 0, bytes.byteLength, crc);
}

/** Like crc32(), a byte at a time. For a few dozen bytes, that costs less than creating a view or calling native code. */
export function crc32OfShort(bytes: Uint8Array, crc = 0): number {
  const tables = getTables();
  let value = ~crc;
  for (let at = 0; at < bytes.length; at++) value = (value >>> 8) ^ tables[(value ^ bytes[at]!) & 255]!;
  return ~value >>> 0;
}

/** Like crc32(), for the bytes of a view from `from` up to `to`. Does not allocate. */
export function crc32Between(view: DataView, from: number, to: number, crc = 0): number {
  const tables = getTables();
  let value = ~crc;
  let at = from;
  for (; at + 8 <= to; at += 8) {
    value ^= view.getInt32(at, true);
    const next = view.getInt32(at + 4, true);
    value =
      tables[1792 + (value & 255)]! ^
      tables[1536 + ((value >>> 8) & 255)]! ^
      tables[1280 + ((value >>> 16) & 255)]! ^
      tables[1024 + (value >>> 24)]! ^
      tables[768 + (next & 255)]! ^
      tables[512 + ((next >>> 8) & 255)]! ^
      tables[256 + ((next >>> 16) & 255)]! ^
      tables[next >>> 24]!;
  }
  for (; at < to; at++) value = (value >>> 8) ^ tables[(value ^ view.getUint8(at)) & 255]!;
  return ~value >>> 0;
}
