/**
 * Writes the protobuf wire format back to front, so that a field's length is known by the time its
 * prefix is written and nothing is written twice. Callers must write fields in descending order.
 * Messages whose size can be computed up front are written by kv-responses.ts instead.
 */
import { varint64Bytes, varintBytes, writeVarint, writeVarint64 } from "../../core/varint.ts";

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
    const start = this.#prepend(value < 0x80 ? 1 : varintBytes(value));
    if (value < 0x80) this.#buffer[start] = value;
    else writeVarint(this.#buffer, start, value);
  }

  /** Writes a signed integer as a varint. Negative ones take ten bytes. */
  int64(value: number): void {
    if (value >= 0) return this.varint(value);
    const high = Math.floor(value / 4_294_967_296);
    this.#varint64(high >>> 0, value - high * 4_294_967_296);
  }

  double(value: number): void {
    const start = this.#prepend(8);
    this.#buffer.writeDoubleLE(value, start);
  }

  /** Writes 16 hex digits as a varint. */
  id(id: string): void {
    this.#varint64(Number.parseInt(id.slice(0, -8), 16), Number.parseInt(id.slice(-8), 16));
  }

  bytes(value: Uint8Array): void {
    const start = this.#prepend(value.length);
    this.#buffer.set(value, start);
  }

  text(value: string): void {
    const start = this.#prepend(Buffer.byteLength(value, "utf8"));
    this.#buffer.write(value, start, "utf8");
  }

  #varint64(high: number, low: number): void {
    const start = this.#prepend(varint64Bytes(high, low));
    writeVarint64(this.#buffer, start, high, low);
  }

  /** Returns the offset of this many new bytes in the buffer, which it may replace. */
  #prepend(bytes: number): number {
    if (bytes > this.#start) this.#grow(bytes);
    this.#start -= bytes;
    return this.#start;
  }

  #grow(bytes: number): void {
    const { length } = this;
    const capacity = Math.max(this.#buffer.length * 2, length + bytes);
    const grown = Buffer.allocUnsafe(capacity);
    this.#buffer.copy(grown, capacity - length, this.#start);
    this.#buffer = grown;
    this.#start = capacity - length;
  }
}
