/**
 * Byte utilities: key comparison, key intervals, and ByteWriter, a growable buffer.
 *
 * Keys are ordered lexicographically by unsigned byte, so a prefix sorts before any longer key.
 * Numbers are written little-endian.
 */

/**
 * Compares two keys. The result is negative if `left` sorts first, positive if `right` does, and 0
 * if they are equal.
 */
export function compareBytes(left: Uint8Array, right: Uint8Array): number {
  const length = Math.min(left.length, right.length);
  for (let i = 0; i < length; i++) {
    const difference = left[i]! - right[i]!;
    if (difference !== 0) return difference;
  }
  return left.length - right.length;
}

/** Returns the length of the common prefix, which is how far a comparison has to scan. */
export function commonPrefixLength(left: Uint8Array, right: Uint8Array): number {
  const length = Math.min(left.length, right.length);
  let at = 0;
  while (at < length && left[at] === right[at]) at++;
  return at;
}

export function equalBytes(left: Uint8Array, right: Uint8Array): boolean {
  if (left.length !== right.length) return false;
  for (let i = 0; i < left.length; i++) {
    if (left[i] !== right[i]) return false;
  }
  return true;
}

export function contains(interval: KeyInterval, key: Uint8Array): boolean {
  return compareBytes(key, interval.start) >= 0 && (interval.end === undefined || compareBytes(key, interval.end) < 0);
}

/**
 * Returns the key's immediate successor: the exclusive end of the interval containing only `key`,
 * and the start of the page after `key`.
 */
export function keyAfter(key: Uint8Array): Uint8Array {
  const after = new Uint8Array(key.length + 1);
  after.set(key);
  return after;
}

/**
 * Returns the interval containing only this key. Its bounds share one buffer, so it is copied only
 * once when posted to another thread.
 */
export function singleKeyInterval(key: Uint8Array): KeyInterval {
  const end = keyAfter(key);
  return { start: end.subarray(0, key.length), end };
}

/** Returns the combined size of both bounds. */
export function boundBytes({ start, end }: KeyInterval): number {
  return start.length + (end?.length ?? 0);
}

/**
 * Returns the first key that sorts after every key with this prefix, or undefined if there is no
 * such key. Example: "a" gives "b", and the byte 0xff gives undefined.
 */
export function prefixEnd(prefix: Uint8Array): Uint8Array | undefined {
  let length = prefix.length;
  while (length > 0 && prefix[length - 1] === 0xff) length--;
  if (length === 0) return undefined;
  const end = new Uint8Array(length);
  for (let i = 0; i < length; i++) end[i] = prefix[i]!;
  end[length - 1]!++;
  return end;
}

/** Converts bytes to a byte string (one character per byte), for use as a Map key. The result is not text. */
export function mapKey(bytes: Uint8Array): string {
  const length = bytes.length;
  if (length <= 1024) return String.fromCharCode.apply(null, bytes as unknown as number[]);
  let text = "";
  for (let at = 0; at < length; at += 1024) {
    text += String.fromCharCode.apply(null, bytes.subarray(at, at + 1024) as unknown as number[]);
  }
  return text;
}

/** The inverse of mapKey(). */
export function mapKeyToBytes(text: string): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) bytes[i] = text.charCodeAt(i);
  return bytes;
}

/**
 * Uses a loop for up to 32 bytes, which covers most keys, because the fixed overhead of
 * TypedArray.set exceeds the cost of a short loop.
 */
export function copyBytes(from: Uint8Array, to: Uint8Array, at: number): void {
  const length = from.length;
  if (length > 32) {
    to.set(from, at);
    return;
  }
  for (let i = 0; i < length; i++) to[at + i] = from[i]!;
}

/** Returns a longer copy of a typed array, padded with zeros. */
export function grown<T extends Uint8Array | Uint32Array | Float64Array>(array: T, length: number): T {
  const copy = new (array.constructor as new (length: number) => T)(length);
  copy.set(array);
  return copy;
}

/** Reads a little-endian u32 without the cost of creating a DataView. Bytes past the end count as zero. */
export function wordAt(bytes: Uint8Array, at: number): number {
  return (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0;
}

/** Shared, so it must never reach the application, or a message whose buffers are transferred. */
export const EMPTY_BYTES: Uint8Array<ArrayBuffer> = new Uint8Array(0);
export const EMPTY_VIEW: DataView = new DataView(EMPTY_BYTES.buffer);

const SCRATCH_VIEWS_MAX = 1_024;

/**
 * A growable buffer that doubles when full. `length` is the number of bytes written. It is
 * unbounded, so the caller must limit what it writes.
 */
export class ByteWriter {
  length = 0;
  #capacityBytes: number;
  #buffer: Uint8Array<ArrayBuffer> = EMPTY_BYTES;
  #view: DataView = EMPTY_VIEW;

  /** The views that written() has returned, by length. */
  #views: (Uint8Array<ArrayBuffer> | undefined)[] | undefined;

  /**
   * Allocation is deferred until the first write. A scratch writer holds many short values in turn, and reuses its views,
   * because creating one costs as much as the writing.
   */
  constructor(capacityBytes = 256, isScratch = false) {
    this.#capacityBytes = capacityBytes;
    this.#views = isScratch ? [] : undefined;
  }

  /** Reserves capacity for `bytes` more bytes, so that the following writes need not grow the buffer. */
  reserve(bytes: number): void {
    if (this.length + bytes > this.#buffer.length) this.#grow(this.length + bytes);
  }

  #grow(needed: number): void {
    const resized = new Uint8Array(Math.max(needed, this.#buffer.length * 2, this.#capacityBytes));
    if (this.length > 0) resized.set(this.#buffer.subarray(0, this.length));
    this.#buffer = resized;
    this.#view = new DataView(resized.buffer);
    this.#views &&= Array.from({ length: SCRATCH_VIEWS_MAX });
  }

  u8(value: number): void {
    this.reserve(1);
    this.#buffer[this.length++] = value;
  }

  u32(value: number): void {
    this.reserve(4);
    this.#view.setUint32(this.length, value, true);
    this.length += 4;
  }

  f64(value: number): void {
    this.reserve(8);
    this.#view.setFloat64(this.length, value, true);
    this.length += 8;
  }

  /** Writes a u32 in one to five bytes, as unsigned LEB128. */
  varint(value: number): void {
    this.reserve(5);
    let rest = value;
    for (; rest > 0x7f; rest >>>= 7) this.#buffer[this.length++] = rest | 0x80;
    this.#buffer[this.length++] = rest;
  }

  raw(bytes: Uint8Array): void {
    this.reserve(bytes.length);
    copyBytes(bytes, this.#buffer, this.length);
    this.length += bytes.length;
  }

  /** Writes the length as a u32, and then the bytes. */
  bytes(bytes: Uint8Array): void {
    this.u32(bytes.length);
    if (bytes.length > 0) this.raw(bytes);
  }

  /** A view of the whole buffer, valid until the buffer grows. */
  get view(): DataView {
    return this.#view;
  }

  setU8(at: number, value: number): void {
    this.#buffer[at] = value;
  }

  setU32(at: number, value: number): void {
    this.#view.setUint32(at, value, true);
  }

  setF64(at: number, value: number): void {
    this.#view.setFloat64(at, value, true);
  }

  /** Returns a view of the bytes written since `from`. The view is valid until the next write. */
  written(from = 0): Uint8Array<ArrayBuffer> {
    const views = this.#views;
    if (views === undefined || from > 0 || this.length >= views.length) return this.#buffer.subarray(from, this.length);
    return (views[this.length] ??= this.#buffer.subarray(0, this.length));
  }

  /**
   * Transfers the buffer to the caller as a view of the written bytes. The next write allocates a
   * new buffer of about the same size.
   */
  take(): Uint8Array<ArrayBuffer> {
    // An empty result is a new array, not the shared EMPTY_BYTES, because the caller may transfer its
    // buffer to another thread.
    const bytes = this.length === 0 ? new Uint8Array(0) : this.#buffer.subarray(0, this.length);
    this.#capacityBytes = Math.min(65_536, Math.max(256, this.length));
    this.#buffer = EMPTY_BYTES;
    this.length = 0;
    return bytes;
  }
}

/**
 * A half-open key interval. An undefined `end` means no upper bound, and an empty `start` means no
 * lower bound.
 */
export interface KeyInterval {
  readonly start: Uint8Array;
  readonly end: Uint8Array | undefined;
}

/** Formats a 64-bit value, given as two words, as 16 lowercase hex digits. */
export function wordsToHex(high: number, low: number): string {
  // toString(16) is slow for numbers above 2^31, and a concatenated string is slow to hash.
  // oxfmt-ignore
  return String.fromCharCode(
    hexDigit(high >>> 28), hexDigit(high >>> 24), hexDigit(high >>> 20), hexDigit(high >>> 16),
    hexDigit(high >>> 12), hexDigit(high >>> 8), hexDigit(high >>> 4), hexDigit(high),
    hexDigit(low >>> 28), hexDigit(low >>> 24), hexDigit(low >>> 20), hexDigit(low >>> 16),
    hexDigit(low >>> 12), hexDigit(low >>> 8), hexDigit(low >>> 4), hexDigit(low),
  );
}

/** Returns the character code of the hex digit for the lowest four bits. */
function hexDigit(bits: number): number {
  const digit = bits & 15;
  return digit + (digit > 9 ? 0x57 : 0x30);
}
