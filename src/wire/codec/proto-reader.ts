/**
 * Reads the protobuf wire format: tags, varints, lengths and unknown fields. Every length is
 * bounds-checked, and invalid input throws MalformedMessage. Message schemas are left to
 * message-codec.ts.
 */
import { wordsToHex } from "../../core/bytes.ts";
import { decodeText } from "../../host/text.ts";
import { NO_ID } from "../schema/messages.ts";

/** Maximum nesting depth of unknown protobuf groups. It bounds the recursion that skips them. */
const PROTO_GROUP_NESTING_MAX = 32;
export const WIRE_VARINT = 0;
export const WIRE_FIXED64 = 1;
export const WIRE_BYTES = 2;
const WIRE_START_GROUP = 3;
const WIRE_END_GROUP = 4;
const WIRE_FIXED32 = 5;

/** The only error that the decoders throw: the bytes are not a valid message of the expected type. */
export class MalformedMessage extends Error {
  override readonly name = "MalformedMessage";
}

export class TooManyFields extends MalformedMessage {
  constructor(max: number) {
    super(`request has more than ${max} fields and list elements`);
  }
}

/** A cursor over the bytes of one message. */
export class ProtoReader {
  readonly bytes: Uint8Array;
  offset: number;
  readonly end: number;
  /** The low and high 32 bits of the last varint. */
  #low = 0;
  #high = 0;

  constructor(bytes: Uint8Array, offset = 0, end: number = bytes.length) {
    this.bytes = bytes;
    this.offset = offset;
    this.end = end;
  }

  /** Reads the next tag, which is the field number * 8 + the wire type. */
  tag(): number {
    const byte = this.bytes[this.offset]!;
    if (byte < 0x80 && this.offset < this.end) {
      this.offset++;
      if (byte < 8) throw new MalformedMessage("illegal tag 0");
      return byte;
    }
    this.#varint();
    if (this.#high !== 0 || this.#low < 8) throw new MalformedMessage("illegal tag");
    return this.#low;
  }

  /** Reads an int32 or an enum: the low 32 bits, signed. */
  int32(): number {
    this.#varint();
    return this.#low | 0;
  }

  uint32(): number {
    this.#varint();
    return this.#low;
  }

  bool(): boolean {
    this.#varint();
    return (this.#low | this.#high) !== 0;
  }

  /** Reads a signed integer, clamped to ±(2^53 - 1). No counter here gets that large. */
  int64(): number {
    const byte = this.bytes[this.offset]!;
    if (byte < 0x80 && this.offset < this.end) {
      this.offset++;
      return byte;
    }
    this.#varint();
    const low = this.#low;
    const high = this.#high;
    if (high < 0x80000000) return high < 0x200000 ? high * 4_294_967_296 + low : Number.MAX_SAFE_INTEGER;
    const value = (high - 0x1_0000_0000) * 4_294_967_296 + low;
    return Math.max(value, Number.MIN_SAFE_INTEGER);
  }

  uint64(): number {
    this.#varint();
    return this.#high < 0x200000 ? this.#high * 4_294_967_296 + this.#low : Number.MAX_SAFE_INTEGER;
  }

  double(): number {
    this.#advance(8);
    return new DataView(this.bytes.buffer, this.bytes.byteOffset + this.offset - 8, 8).getFloat64(0, true);
  }

  /** Reads 64 bits as 16 hex digits. */
  id(): string {
    this.#varint();
    return this.#low === 0 && this.#high === 0 ? NO_ID : wordsToHex(this.#high, this.#low);
  }

  /** Reads a bytes field without copying. */
  view(): Uint8Array {
    const length = this.length();
    this.offset += length;
    return this.bytes.subarray(this.offset - length, this.offset);
  }

  /** Returns a reader for a message field, or for a packed list. */
  nested(): ProtoReader {
    const length = this.length();
    this.offset += length;
    return new ProtoReader(this.bytes, this.offset - length, this.offset);
  }

  text(): string {
    const bytes = this.view();
    let i = 0;
    while (i < bytes.length && bytes[i]! <= 0x7f) i++;
    if (i === bytes.length) return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString("latin1");
    const text = decodeText(bytes);
    if (text === undefined) throw new MalformedMessage("string field contains invalid UTF-8");
    return text;
  }

  /** Reads a length and checks that it fits in the remaining input. */
  length(): number {
    const byte = this.bytes[this.offset]!;
    let length = byte;
    if (byte < 0x80 && this.offset < this.end) {
      this.offset++;
    } else {
      this.#varint();
      if (this.#high !== 0) throw new MalformedMessage("length exceeds the remaining input");
      length = this.#low;
    }
    if (length > this.end - this.offset) throw new MalformedMessage("unexpected EOF");
    return length;
  }

  /** Skips the field with this tag. */
  skip(tag: number, depth = 0): void {
    switch (tag & 7) {
      case WIRE_VARINT:
        return this.#varint();
      case WIRE_FIXED64:
        return this.#advance(8);
      case WIRE_BYTES:
        return this.#advance(this.length());
      case WIRE_FIXED32:
        return this.#advance(4);
      case WIRE_START_GROUP:
        if (depth >= PROTO_GROUP_NESTING_MAX) throw new MalformedMessage("groups nested too deeply");
        for (;;) {
          if (this.offset >= this.end) throw new MalformedMessage("unexpected EOF");
          const inner = this.tag();
          if ((inner & 7) === WIRE_END_GROUP) {
            if (inner >>> 3 !== tag >>> 3) throw new MalformedMessage("mismatched end group tag");
            return;
          }
          this.skip(inner, depth + 1);
        }
      default:
        throw new MalformedMessage(`illegal wire type ${tag & 7}`);
    }
  }

  #advance(bytes: number): void {
    if (bytes > this.end - this.offset) throw new MalformedMessage("unexpected EOF");
    this.offset += bytes;
  }

  #varint(): void {
    const { bytes, end } = this;
    let { offset } = this;
    let low = 0;
    let high = 0;
    for (let shift = 0; shift < 70; shift += 7) {
      if (offset >= end) throw new MalformedMessage("unexpected EOF");
      const byte = bytes[offset++]!;
      const bits = byte & 0x7f;
      if (shift < 28) low |= bits << shift;
      else if (shift === 28) {
        low |= bits << 28;
        high = bits >>> 4;
      } else if (shift < 63) high |= bits << (shift - 32);
      else if (bits > 1) throw new MalformedMessage("varint overflows 64 bits");
      else high |= bits << 31;
      if (byte < 0x80) {
        this.offset = offset;
        this.#low = low >>> 0;
        this.#high = high >>> 0;
        return;
      }
    }
    throw new MalformedMessage("varint overflows 64 bits");
  }
}
