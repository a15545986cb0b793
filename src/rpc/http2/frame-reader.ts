/**
 * Splits a socket's bytes into frames (RFC 9113, section 4.1). A frame contained in one chunk is
 * delivered without a copy, and any other is reassembled in its own buffer. At most one frame is
 * buffered.
 */
import { FRAME_BYTES_DEFAULT, HTTP2_FRAME_HEADER_BYTES } from "./protocol.ts";

/** Receives the frames. */
export interface FrameSink {
  /**
   * Receives a frame whose payload is source[start, end). Returns false to stop the reader because
   * the connection has ended.
   */
  onFrame(type: number, flags: number, streamId: number, source: Buffer, start: number, end: number): boolean;
  /** Called for a frame larger than FRAME_BYTES_DEFAULT. Nothing more is read. */
  onFrameTooLarge(length: number): void;
}

/** Splits one connection's input into frames. */
export class Http2FrameReader {
  readonly #sink: FrameSink;
  /** The partial frame, and how many of its bytes have arrived. */
  #held: Buffer | undefined;
  #heldBytes = 0;
  #stopped = false;
  /** The bytes that have arrived during a pause. Undefined if there is no pause. */
  #unread: Buffer[] | undefined;

  constructor(sink: FrameSink) {
    this.#sink = sink;
  }

  /** Whether a frame is partially received. */
  get isInFrame(): boolean {
    return this.#heldBytes > 0;
  }

  /** Feeds the next bytes. The sink may retain views of them after this call. */
  push(chunk: Buffer): void {
    let at = 0;
    if (this.#stopped) return;
    if (this.isPaused) return this.#keep(chunk);
    if (this.#heldBytes > 0) {
      at = this.#completeHeld(chunk);
      if (at < 0) return;
    }
    const end = chunk.length;
    while (end - at >= HTTP2_FRAME_HEADER_BYTES) {
      if (this.#unread !== undefined) return this.#keep(chunk.subarray(at));
      const length = (chunk[at]! << 16) | (chunk[at + 1]! << 8) | chunk[at + 2]!;
      const frameEnd = at + HTTP2_FRAME_HEADER_BYTES + length;
      if (length > FRAME_BYTES_DEFAULT) return this.#tooLarge(length);
      if (frameEnd > end) break;
      if (!this.#emit(chunk, at, frameEnd)) return;
      at = frameEnd;
    }
    if (at < end) this.#hold(chunk, at, end);
  }

  get isPaused(): boolean {
    return this.#unread !== undefined;
  }

  /** Emits no frame after the current one until resume(). The caller must stop reading its socket. */
  pause(): void {
    this.#unread ??= [];
  }

  resume(): void {
    const unread = this.#unread ?? [];
    this.#unread = undefined;
    for (const chunk of unread) this.push(chunk);
  }

  #keep(chunk: Buffer): void {
    this.#unread!.push(chunk);
  }

  /** Drops any partial frame and stops reading. */
  stop(): void {
    this.#stopped = true;
    this.#unread = undefined;
    this.#held = undefined;
    this.#heldBytes = 0;
  }

  #emit(source: Buffer, at: number, frameEnd: number): boolean {
    const streamId = ((source[at + 5]! & 0x7f) << 24) | (source[at + 6]! << 16) | (source[at + 7]! << 8) | source[at + 8]!;
    return (
      this.#sink.onFrame(source[at + 3]!, source[at + 4]!, streamId, source, at + HTTP2_FRAME_HEADER_BYTES, frameEnd) &&
      !this.#stopped
    );
  }

  #tooLarge(length: number): void {
    this.stop();
    this.#sink.onFrameTooLarge(length);
  }

  #hold(chunk: Buffer, at: number, end: number): void {
    const available = end - at;
    let size = HTTP2_FRAME_HEADER_BYTES;
    if (available >= HTTP2_FRAME_HEADER_BYTES) size += (chunk[at]! << 16) | (chunk[at + 1]! << 8) | chunk[at + 2]!;
    this.#held = Buffer.allocUnsafe(size);
    chunk.copy(this.#held, 0, at, end);
    this.#heldBytes = available;
  }

  /**
   * Completes the partial frame from the chunk. Returns the number of bytes consumed, or -1 if the
   * reader must stop or wait for more.
   */
  #completeHeld(chunk: Buffer): number {
    let held = this.#held!;
    let at = 0;
    if (this.#heldBytes < HTTP2_FRAME_HEADER_BYTES) {
      const copied = Math.min(HTTP2_FRAME_HEADER_BYTES - this.#heldBytes, chunk.length);
      chunk.copy(held, this.#heldBytes, 0, copied);
      at = copied;
      this.#heldBytes += copied;
      if (this.#heldBytes < HTTP2_FRAME_HEADER_BYTES) return -1;
    }
    const length = (held[0]! << 16) | (held[1]! << 8) | held[2]!;
    if (length > FRAME_BYTES_DEFAULT) {
      this.#tooLarge(length);
      return -1;
    }
    const size = HTTP2_FRAME_HEADER_BYTES + length;
    if (held.length < size) {
      const larger = Buffer.allocUnsafe(size);
      held.copy(larger, 0, 0, this.#heldBytes);
      this.#held = held = larger;
    }
    const copied = Math.min(size - this.#heldBytes, chunk.length - at);
    chunk.copy(held, this.#heldBytes, at, at + copied);
    at += copied;
    this.#heldBytes += copied;
    if (this.#heldBytes < size) return -1;
    this.#held = undefined;
    this.#heldBytes = 0;
    return this.#emit(held, 0, size) ? at : -1;
  }
}
