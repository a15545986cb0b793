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
  #partial: Buffer | undefined;
  #partialBytes = 0;
  #stopped = false;
  /** Chunks received while paused. Undefined if the reader is not paused. */
  #unreadChunks: Buffer[] | undefined;

  constructor(sink: FrameSink) {
    this.#sink = sink;
  }

  /** Whether a frame is partially received. */
  get isInFrame(): boolean {
    return this.#partialBytes > 0;
  }

  /** Feeds the next bytes. The sink may retain views of them after this call. */
  push(chunk: Buffer): void {
    let offset = 0;
    if (this.#stopped) return;
    if (this.isPaused) return this.#bufferUnread(chunk);
    if (this.#partialBytes > 0) {
      offset = this.#completePartial(chunk);
      if (offset < 0) return;
    }
    const end = chunk.length;
    while (end - offset >= HTTP2_FRAME_HEADER_BYTES) {
      if (this.#unreadChunks !== undefined) return this.#bufferUnread(chunk.subarray(offset));
      const length = (chunk[offset]! << 16) | (chunk[offset + 1]! << 8) | chunk[offset + 2]!;
      const frameEnd = offset + HTTP2_FRAME_HEADER_BYTES + length;
      if (length > FRAME_BYTES_DEFAULT) return this.#onTooLarge(length);
      if (frameEnd > end) break;
      if (!this.#emit(chunk, offset, frameEnd)) return;
      offset = frameEnd;
    }
    if (offset < end) this.#startPartial(chunk, offset, end);
  }

  get isPaused(): boolean {
    return this.#unreadChunks !== undefined;
  }

  /** Emits no frame after the current one until resume(). The caller must stop reading its socket. */
  pause(): void {
    this.#unreadChunks ??= [];
  }

  resume(): void {
    const unread = this.#unreadChunks ?? [];
    this.#unreadChunks = undefined;
    for (const chunk of unread) this.push(chunk);
  }

  #bufferUnread(chunk: Buffer): void {
    this.#unreadChunks!.push(chunk);
  }

  /** Drops any partial frame and stops reading. */
  stop(): void {
    this.#stopped = true;
    this.#unreadChunks = undefined;
    this.#partial = undefined;
    this.#partialBytes = 0;
  }

  #emit(source: Buffer, offset: number, frameEnd: number): boolean {
    const streamId =
      ((source[offset + 5]! & 0x7f) << 24) | (source[offset + 6]! << 16) | (source[offset + 7]! << 8) | source[offset + 8]!;
    return (
      this.#sink.onFrame(
        source[offset + 3]!,
        source[offset + 4]!,
        streamId,
        source,
        offset + HTTP2_FRAME_HEADER_BYTES,
        frameEnd,
      ) && !this.#stopped
    );
  }

  #onTooLarge(length: number): void {
    this.stop();
    this.#sink.onFrameTooLarge(length);
  }

  #startPartial(chunk: Buffer, offset: number, end: number): void {
    const available = end - offset;
    let size = HTTP2_FRAME_HEADER_BYTES;
    if (available >= HTTP2_FRAME_HEADER_BYTES) size += (chunk[offset]! << 16) | (chunk[offset + 1]! << 8) | chunk[offset + 2]!;
    this.#partial = Buffer.allocUnsafe(size);
    chunk.copy(this.#partial, 0, offset, end);
    this.#partialBytes = available;
  }

  /**
   * Completes the partial frame from the chunk. Returns the number of bytes consumed, or -1 if the
   * reader must stop or wait for more.
   */
  #completePartial(chunk: Buffer): number {
    let partial = this.#partial!;
    let offset = 0;
    if (this.#partialBytes < HTTP2_FRAME_HEADER_BYTES) {
      const copied = Math.min(HTTP2_FRAME_HEADER_BYTES - this.#partialBytes, chunk.length);
      chunk.copy(partial, this.#partialBytes, 0, copied);
      offset = copied;
      this.#partialBytes += copied;
      if (this.#partialBytes < HTTP2_FRAME_HEADER_BYTES) return -1;
    }
    const length = (partial[0]! << 16) | (partial[1]! << 8) | partial[2]!;
    if (length > FRAME_BYTES_DEFAULT) {
      this.#onTooLarge(length);
      return -1;
    }
    const size = HTTP2_FRAME_HEADER_BYTES + length;
    if (partial.length < size) {
      const larger = Buffer.allocUnsafe(size);
      partial.copy(larger, 0, 0, this.#partialBytes);
      this.#partial = partial = larger;
    }
    const copied = Math.min(size - this.#partialBytes, chunk.length - offset);
    chunk.copy(partial, this.#partialBytes, offset, offset + copied);
    offset += copied;
    this.#partialBytes += copied;
    if (this.#partialBytes < size) return -1;
    this.#partial = undefined;
    this.#partialBytes = 0;
    return this.#emit(partial, 0, size) ? offset : -1;
  }
}
