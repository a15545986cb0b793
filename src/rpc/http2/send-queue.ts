/**
 * Outbound data of one stream that is waiting for a flow-control window or for the socket. Small
 * writes are coalesced so that they go out in few frames. Large ones are retained without copying
 * and must not be modified. Bounded by the connection's `sendQueueBytesMax`.
 */
import { assert } from "../../core/assert.ts";
import type { HeaderTemplate } from "../hpack/encoder.ts";

const GATHERED_BYTES_MAX = 4096;
const TAIL_BYTES_MIN = 512;
const TAIL_BYTES_MAX = 16_384;

/** Trailers queued behind the data. */
export interface Trailers {
  readonly template: HeaderTemplate | undefined;
  /** Alternating names and values, sent after those of the template. */
  readonly fields: readonly string[] | undefined;
}

interface Piece {
  readonly bytes: Buffer;
  start: number;
  end: number;
  /** Whether more data can be appended after `end`. */
  readonly growable: boolean;
}

/** The queued data of one stream. */
export class StreamSendQueue {
  /** Number of queued bytes. */
  bytes = 0;
  /** Whether the stream ends after the queued bytes. */
  ended = false;
  trailers: Trailers | undefined = undefined;
  readonly #pieces: Piece[] = [];
  #first = 0;

  /** Appends bytes. A large array is retained without copying. */
  push(bytes: Uint8Array): void {
    const length = bytes.length;
    if (length === 0) return;
    this.bytes += length;
    if (length > GATHERED_BYTES_MAX) {
      const whole = Buffer.from(bytes.buffer, bytes.byteOffset, length);
      this.#pieces.push({ bytes: whole, start: 0, end: length, growable: false });
      return;
    }
    let tail = this.#pieces.at(-1);
    if (tail === undefined || !tail.growable || tail.bytes.length - tail.end < length) {
      const grown = tail !== undefined && tail.growable ? tail.bytes.length * 2 : TAIL_BYTES_MIN;
      const size = Math.max(length, Math.min(grown, TAIL_BYTES_MAX));
      tail = { bytes: Buffer.allocUnsafeSlow(size), start: 0, end: 0, growable: true };
      this.#pieces.push(tail);
    }
    tail.bytes.set(bytes, tail.end);
    tail.end += length;
  }

  /** Moves the first `length` bytes into the target. */
  copyTo(target: Buffer, at: number, length: number): void {
    assert(length <= this.bytes, "only queued bytes are sent");
    this.bytes -= length;
    while (length > 0) {
      const piece = this.#pieces[this.#first]!;
      const count = Math.min(length, piece.end - piece.start);
      piece.bytes.copy(target, at, piece.start, piece.start + count);
      at += count;
      length -= count;
      this.#advance(piece, count);
    }
  }

  /**
   * Dequeues up to `lengthMax` bytes and returns a view of them. The view never spans buffers, and
   * its contents are not modified afterward.
   */
  take(lengthMax: number): Buffer {
    const piece = this.#pieces[this.#first]!;
    const count = Math.min(lengthMax, piece.end - piece.start);
    const view = piece.bytes.subarray(piece.start, piece.start + count);
    this.bytes -= count;
    this.#advance(piece, count);
    return view;
  }

  #advance(piece: Piece, count: number): void {
    piece.start += count;
    if (piece.start < piece.end) return;
    this.#first++;
    if (this.#first === this.#pieces.length) {
      this.#pieces.length = 0;
      this.#first = 0;
    } else if (this.#first >= 64) {
      this.#pieces.splice(0, this.#first);
      this.#first = 0;
    }
  }
}
