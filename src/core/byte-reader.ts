/** Reads little-endian fields from untrusted bytes. */
import { EMPTY_VIEW, EMPTY_BYTES } from "./bytes.ts";

/**
 * Never throws. A read past the end returns zero or no bytes, and invalidates the input, as does a failed check().
 * The decoder can therefore read all fields, and ask once at the end.
 */
export class ByteReader {
  #view: DataView = EMPTY_VIEW;
  #at = 0;
  #end = 0;
  #isValid = true;

  /** Whether unread bytes remain, and nothing was invalid so far. */
  get hasMore(): boolean {
    return this.#isValid && this.#at < this.#end;
  }

  open(bytes: Uint8Array): this {
    return this.openAt(new DataView(bytes.buffer, bytes.byteOffset, bytes.length), 0, bytes.length);
  }

  /** Reads a part of an existing view, because creating one costs as much as decoding a small record. */
  openAt(view: DataView, at: number, length: number): this {
    this.#view = view;
    this.#at = at;
    this.#end = at + length;
    this.#isValid = true;
    return this;
  }

  /** Drops the reference to the input. Returns whether it was valid, and was read to its end. */
  close(): boolean {
    const isComplete = this.#isValid && this.#at === this.#end;
    this.#view = EMPTY_VIEW;
    this.#end = 0;
    this.#at = 0;
    return isComplete;
  }

  check(condition: boolean): void {
    if (!condition) this.#isValid = false;
  }

  u8(): number {
    return this.#advance(1) ? this.#view.getUint8(this.#at - 1) : 0;
  }

  /** Reads a byte that must be 0 or 1. */
  flag(): boolean {
    const byte = this.u8();
    this.check(byte <= 1);
    return byte === 1;
  }

  u32(): number {
    return this.#advance(4) ? this.#view.getUint32(this.#at - 4, true) : 0;
  }

  f64(): number {
    return this.#advance(8) ? this.#view.getFloat64(this.#at - 8, true) : 0;
  }

  /** Reads what ByteWriter.varint() wrote. */
  varint(): number {
    const first = this.u8();
    return first <= 0x7f ? first : this.#longVarint(first);
  }

  #longVarint(first: number): number {
    let byte = first;
    let value = byte & 0x7f;
    for (let shift = 7; byte > 0x7f && shift < 32; shift += 7) {
      byte = this.u8();
      value += (byte & 0x7f) * 2 ** shift;
    }
    this.check(byte <= 0x7f && value <= 0xffff_ffff);
    return value;
  }

  /** Reads what ByteWriter.bytes() wrote, as a view of the input. */
  bytes(maxLength: number = Number.POSITIVE_INFINITY): Uint8Array {
    return this.raw(this.u32(), maxLength);
  }

  /** Reads `length` bytes, as a view of the input. */
  raw(length: number, maxLength: number): Uint8Array {
    this.check(length <= maxLength);
    if (length === 0 || !this.#advance(length)) return EMPTY_BYTES;
    return new Uint8Array(this.#view.buffer, this.#view.byteOffset + this.#at - length, length);
  }

  skip(bytes: number): void {
    this.#advance(bytes);
  }

  #advance(bytes: number): boolean {
    if (this.#at + bytes > this.#end) {
      this.#isValid = false;
      return false;
    }
    this.#at += bytes;
    return true;
  }
}

/** Reads a sequence of what ByteWriter.bytes() wrote, such as the keys of point reads. */
export class ByteStringReader {
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  #at = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  }

  /** Returns a view of the next string, or undefined if no complete one remains. */
  next(): Uint8Array | undefined {
    const remaining = this.#bytes.length - this.#at - 4;
    if (remaining < 0) return undefined;
    const length = this.#view.getUint32(this.#at, true);
    if (length > remaining) return undefined;
    const start = this.#at + 4;
    this.#at = start + length;
    return this.#bytes.subarray(start, this.#at);
  }
}
