/**
 * Splits a socket's bytes into frames (RFC 9113, section 4.1). A frame contained in one chunk is
 * delivered without a copy, and any other is reassembled in its own buffer. At most one frame is
 * buffered.
 */
import { FRAME_BYTES_DEFAULT, HTTP2_FRAME_HEADER_BYTES } from "./protocol.ts";

export interface FrameSink {
  /**
   * Receives a frame whose payload is source[start, end). Returns false to stop the reader because
   * the connection has ended.
   */
  onFrame(type: number, flags: number, streamId: number, source: Buffer, start: number, end: number): boolean;
  /** Called for a frame larger than FRAME_BYTES_DEFAULT. Nothing more is read. */
  onFrameTooLarge(length: number): void;
}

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
    const end = chunk.length;
    for (let offset = 0; offset < end && !this.#stopped;) {
      if (this.#unreadChunks !== undefined) {
        this.#unreadChunks.push(chunk.subarray(offset));
        return;
      }
      if (this.#partial === undefined) {
        // Without its whole header, a frame's size is not known yet.
        const size = end - offset < HTTP2_FRAME_HEADER_BYTES ? HTTP2_FRAME_HEADER_BYTES : this.#readSize(chunk, offset);
        if (size < 0) return;
        if (offset + size <= end) {
          if (!this.#emit(chunk, offset, offset + size)) return;
          offset += size;
          continue;
        }
        this.#partial = Buffer.allocUnsafe(size);
      }
      const partial = this.#partial;
      const copied = chunk.copy(partial, this.#partialBytes, offset);
      offset += copied;
      this.#partialBytes += copied;
      if (this.#partialBytes < partial.length) return;
      const size = this.#readSize(partial, 0);
      if (size > partial.length) this.#partial = Buffer.concat([partial], size);
      else {
        this.#partial = undefined;
        this.#partialBytes = 0;
        if (size < 0 || !this.#emit(partial, 0, size)) return;
      }
    }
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

  /** Drops any partial frame and stops reading. */
  stop(): void {
    this.#stopped = true;
    this.#unreadChunks = undefined;
    this.#partial = undefined;
    this.#partialBytes = 0;
  }

  #emit(source: Buffer, offset: number, end: number): boolean {
    const streamId =
      ((source[offset + 5]! & 0x7f) << 24) | (source[offset + 6]! << 16) | (source[offset + 7]! << 8) | source[offset + 8]!;
    return this.#sink.onFrame(source[offset + 3]!, source[offset + 4]!, streamId, source, offset + HTTP2_FRAME_HEADER_BYTES, end);
  }

  /** Returns the size of the frame with this header. If it is too large, stops the reader and returns -1. */
  #readSize(source: Buffer, offset: number): number {
    const length = (source[offset]! << 16) | (source[offset + 1]! << 8) | source[offset + 2]!;
    if (length <= FRAME_BYTES_DEFAULT) return HTTP2_FRAME_HEADER_BYTES + length;
    this.stop();
    this.#sink.onFrameTooLarge(length);
    return -1;
  }
}
