/**
 * Outbound data of one stream that is waiting for a flow-control window or for the socket. Small
 * writes are coalesced so that they go out in few frames. Large ones are retained without copying
 * and must not be modified. Bounded by the connection's `maxSendQueueBytes`.
 */
import { assert } from "../../core/assert.ts";
import type { HeaderTemplate } from "../hpack/encoder.ts";

/**
 * Queued writes up to this size are copied together so that they go out in few frames. Larger ones
 * are retained without copying.
 */
const SEND_QUEUE_COALESCED_BYTES_MAX = 4096;
/**
 * Initial size of a stream's coalescing buffer. Each further one doubles, so a stream with little
 * queued data holds little memory.
 */
const SEND_QUEUE_BUFFER_BYTES_MIN = 512;
/** Maximum size of a stream's coalescing buffer: one full DATA frame. */
const SEND_QUEUE_BUFFER_BYTES_MAX = 16_384;

interface Segment {
  readonly bytes: Buffer;
  start: number;
  end: number;
  /** Whether more data can be appended after `end`. */
  readonly growable: boolean;
}

export class StreamSendQueue {
  bytes = 0;
  /** Whether the stream ends after the queued bytes. */
  ended = false;
  /** Sent after the queued bytes. See Stream.end(). */
  trailers: { readonly template: HeaderTemplate | undefined; readonly fields: readonly string[] | undefined } | undefined =
    undefined;
  readonly #segments: Segment[] = [];
  #head = 0;

  /** Appends bytes. A large array is retained without copying. */
  push(bytes: Uint8Array): void {
    const length = bytes.length;
    if (length === 0) return;
    this.bytes += length;
    if (length > SEND_QUEUE_COALESCED_BYTES_MAX) {
      const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, length);
      this.#segments.push({ bytes: buffer, start: 0, end: length, growable: false });
      return;
    }
    let tail = this.#segments.at(-1);
    if (tail === undefined || !tail.growable || tail.bytes.length - tail.end < length) {
      const nextSize = tail !== undefined && tail.growable ? tail.bytes.length * 2 : SEND_QUEUE_BUFFER_BYTES_MIN;
      const size = Math.max(length, Math.min(nextSize, SEND_QUEUE_BUFFER_BYTES_MAX));
      tail = { bytes: Buffer.allocUnsafeSlow(size), start: 0, end: 0, growable: true };
      this.#segments.push(tail);
    }
    tail.bytes.set(bytes, tail.end);
    tail.end += length;
  }

  /** Moves the first `length` bytes into the target. */
  copyTo(target: Buffer, offset: number, length: number): void {
    assert(length <= this.bytes, "only queued bytes are sent");
    for (const end = offset + length; offset < end;) offset += this.dequeue(end - offset).copy(target, offset);
  }

  /**
   * Dequeues up to `maxLength` bytes and returns a view of them. The view never spans buffers, and
   * its contents are not modified afterward.
   */
  dequeue(maxLength: number): Buffer {
    const segment = this.#segments[this.#head]!;
    const count = Math.min(maxLength, segment.end - segment.start);
    const view = segment.bytes.subarray(segment.start, segment.start + count);
    this.bytes -= count;
    segment.start += count;
    if (segment.start === segment.end) this.#dropFirstSegment();
    return view;
  }

  #dropFirstSegment(): void {
    this.#head++;
    if (this.#head === this.#segments.length) {
      this.#segments.length = 0;
      this.#head = 0;
    } else if (this.#head >= 64) {
      this.#segments.splice(0, this.#head);
      this.#head = 0;
    }
  }
}
