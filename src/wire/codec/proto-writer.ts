/**
 * Writes the protobuf wire format back to front, so that a field's length is known by the time its
 * prefix is written and nothing is written twice. Callers must write fields in descending order.
 * Messages whose size can be computed up front are written by kv-responses.ts instead.
 */
import { varint64Bytes, varintBytes, writeVarint, writeVarint64 } from "../../core/varint.ts";

/** Builds one message, back to front. */
export class ProtoWriter {
  #buffer = Buffer.allocUnsafe(256);
  #start = this.#buffer.length;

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

  double(value: number): void {
    this.#reserve(8);
    this.#buffer.writeDoubleLE(value, (this.#start -= 8));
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
