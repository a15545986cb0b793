/**
 * Writes the protobuf wire format back to front, so that a field's length is known by the time its
 * prefix is written and nothing is written twice. Callers must write fields in descending order.
 * Messages whose size can be computed up front are written by kv-responses.ts instead.
 */

/** Builds one message, back to front. */
export class ProtoWriter {
  #buffer: Buffer;
  #start: number;

  constructor(capacityBytes = 256) {
    this.#buffer = Buffer.allocUnsafe(capacityBytes);
    this.#start = capacityBytes;
  }

  /** Number of bytes written. */
  get length(): number {
    return this.#buffer.length - this.#start;
  }

  /** Returns the written bytes. The writer must not be used afterwards. */
  finish(): Uint8Array {
    return this.#buffer.subarray(this.#start);
  }

  /** Writes an unsigned varint below 2^53. */
  varint(value: number): void {
    if (value < 0x80) {
      this.#reserve(1);
      this.#buffer[--this.#start] = value;
      return;
    }
    const bytes = varintBytes(value);
    this.#reserve(bytes);
    this.#start -= bytes;
    writeVarint(this.#buffer, this.#start, value);
  }

  /** Writes a signed integer as a varint. Negative ones take ten bytes. */
  int64(value: number): void {
    if (value >= 0) {
      this.varint(value);
      return;
    }
    const high = Math.floor(value / 4_294_967_296);
    this.#varint64(high >>> 0, value - high * 4_294_967_296);
  }

  /** Writes 16 hex digits as a varint. */
  id(id: string): void {
    this.#varint64(Number.parseInt(id.slice(0, -8), 16), Number.parseInt(id.slice(-8), 16));
  }

  bytes(value: Uint8Array): void {
    this.#reserve(value.length);
    this.#start -= value.length;
    this.#buffer.set(value, this.#start);
  }

  text(value: string): void {
    const length = Buffer.byteLength(value, "utf8");
    this.#reserve(length);
    this.#start -= length;
    this.#buffer.write(value, this.#start, "utf8");
  }

  #varint64(high: number, low: number): void {
    const bytes = varint64Bytes(high, low);
    this.#reserve(bytes);
    this.#start -= bytes;
    writeVarint64(this.#buffer, this.#start, high, low);
  }

  #reserve(bytes: number): void {
    if (bytes <= this.#start) return;
    const { length } = this;
    const capacity = Math.max(this.#buffer.length * 2, length + bytes);
    const grown = Buffer.allocUnsafe(capacity);
    this.#buffer.copy(grown, capacity - length, this.#start);
    this.#buffer = grown;
    this.#start = capacity - length;
  }
}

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
