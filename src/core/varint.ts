/** Sizes and encodings of protobuf varints. */

/** Returns the size of an unsigned varint below 2^53. */
export function varintBytes(value: number): number {
  if (value < 0x80) return 1;
  if (value < 0x4000) return 2;
  if (value < 0x200000) return 3;
  if (value < 0x10000000) return 4;
  let bytes = 5;
  for (let rest = Math.floor(value / 0x800000000); rest > 0; rest = Math.floor(rest / 128)) bytes++;
  return bytes;
}

/** Writes an unsigned varint below 2^53, and returns the offset after it. */
export function writeVarint(buffer: Uint8Array, offset: number, value: number): number {
  let rest = value;
  let cursor = offset;
  while (rest > 0x7fffffff) {
    buffer[cursor++] = (rest % 128) | 0x80;
    rest = Math.floor(rest / 128);
  }
  while (rest > 0x7f) {
    buffer[cursor++] = (rest & 0x7f) | 0x80;
    rest >>>= 7;
  }
  buffer[cursor++] = rest;
  return cursor;
}

/** Returns the varint size of a 64-bit value given as two 32-bit words. */
export function varint64Bytes(high: number, low: number): number {
  if (high === 0) return varintBytes(low);
  let bytes = 5;
  for (let rest = high >>> 3; rest > 0; rest >>>= 7) bytes++;
  return bytes;
}

/** Writes a 64-bit value, given as two 32-bit words, as a varint. Returns the offset after it. */
export function writeVarint64(buffer: Uint8Array, offset: number, high: number, low: number): number {
  if (high === 0) return writeVarint(buffer, offset, low);
  let cursor = offset;
  for (let shift = 0; shift < 28; shift += 7) buffer[cursor++] = ((low >>> shift) & 0x7f) | 0x80;
  const middle = (low >>> 28) | ((high & 7) << 4);
  let rest = high >>> 3;
  if (rest === 0) {
    buffer[cursor++] = middle;
    return cursor;
  }
  buffer[cursor++] = middle | 0x80;
  while (rest > 0x7f) {
    buffer[cursor++] = (rest & 0x7f) | 0x80;
    rest >>>= 7;
  }
  buffer[cursor++] = rest;
  return cursor;
}
