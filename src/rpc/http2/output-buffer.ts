/**
 * A socket's outgoing frame buffer. Frames are built in pooled chunks, and everything produced in
 * one event-loop iteration is written together. An idle connection holds no chunk. Large payloads
 * are not copied, but written as separate segments between the chunks.
 */
import type { Socket } from "node:net";
import { FRAME_BYTES_DEFAULT, HTTP2_FRAME_HEADER_BYTES, FrameType } from "./protocol.ts";

/** Size of the pooled chunks in which frames are built. One holds a maximum-size frame with its header. */
const HTTP2_OUTPUT_CHUNK_BYTES = 32_768;
/** Maximum number of free chunks pooled per server or client, 2 MiB in total. */
const HTTP2_POOLED_CHUNKS_MAX = 64;
/**
 * Pending size at which output is flushed before the end of the event-loop iteration. Half of the
 * default `outputBytesHigh`.
 */
const HTTP2_EARLY_FLUSH_BYTES = 65_536;

interface Chunk {
  readonly buffer: Buffer;
  /** Number of the chunk's regions that the socket has yet to write. */
  inFlight: number;
}

/** The chunk pool of one server or client. */
export class ChunkPool {
  readonly #free: Chunk[] = [];

  /** Returns a chunk of at least `bytes` bytes. */
  acquire(bytes: number): Chunk {
    if (bytes > HTTP2_OUTPUT_CHUNK_BYTES) return { buffer: Buffer.allocUnsafeSlow(bytes), inFlight: 0 };
    return this.#free.pop() ?? { buffer: Buffer.allocUnsafeSlow(HTTP2_OUTPUT_CHUNK_BYTES), inFlight: 0 };
  }

  release(chunk: Chunk): void {
    if (chunk.buffer.length === HTTP2_OUTPUT_CHUNK_BYTES && this.#free.length < HTTP2_POOLED_CHUNKS_MAX) this.#free.push(chunk);
  }
}

const NO_BUFFER: Buffer = Buffer.alloc(0);

export class OutputBuffer {
  /** The chunk in which the next frame is built. Call `reserve` first. */
  buffer: Buffer = NO_BUFFER;
  /** The position of the next byte in `buffer`. */
  position = 0;
  readonly #socket: Socket;
  readonly #pool: ChunkPool;
  #chunk: Chunk | undefined;
  /** The bytes from #regionStart to `position` have not been passed to the socket yet. */
  #regionStart = 0;
  #segments: Buffer[] | undefined;
  #segmentChunks: (Chunk | undefined)[] | undefined;
  #segmentBytes = 0;
  /** The chunks of the socket's in-flight writes, in order. */
  readonly #inFlight: (Chunk | undefined)[] = [];
  /** Offset in `buffer`, length and stream of the last frame, if it is a DATA frame that can still grow. */
  #dataOffset = -1;
  #dataLength = 0;
  #dataStreamId = 0;
  /** Number of completed socket writes. If it stalls, the peer is not reading. */
  writesCompleted = 0;

  constructor(socket: Socket, pool: ChunkPool) {
    this.#socket = socket;
    this.#pool = pool;
  }

  /** Bytes not yet passed to the socket. */
  get pendingBytes(): number {
    return this.#segmentBytes + this.position - this.#regionStart;
  }

  /** Bytes not yet accepted by the OS, including `pendingBytes`. */
  get unsentBytes(): number {
    return this.pendingBytes + this.#socket.writableLength;
  }

  /** Whether the socket has writes in flight. */
  get isWriting(): boolean {
    return this.#inFlight.length > 0;
  }

  /** Ensures space for this many bytes at `position`. The last DATA frame can no longer grow afterwards. */
  reserve(bytes: number): void {
    this.#dataOffset = -1;
    if (this.buffer.length - this.position < bytes) this.#nextChunk(bytes);
  }

  /** Writes a frame header. Call `reserve` first. */
  writeFrameHeader(length: number, type: number, flags: number, streamId: number): void {
    const { buffer } = this;
    const frameOffset = this.position;
    buffer[frameOffset] = length >>> 16;
    buffer[frameOffset + 1] = length >>> 8;
    buffer[frameOffset + 2] = length;
    buffer[frameOffset + 3] = type;
    buffer[frameOffset + 4] = flags;
    buffer[frameOffset + 5] = streamId >>> 24;
    buffer[frameOffset + 6] = streamId >>> 16;
    buffer[frameOffset + 7] = streamId >>> 8;
    buffer[frameOffset + 8] = streamId;
    this.position = frameOffset + HTTP2_FRAME_HEADER_BYTES;
  }

  /**
   * Reserves `length` bytes for a stream's data and returns their offset in `buffer`. Extends the
   * last frame if it belongs to the same stream and can grow, and otherwise starts a new one.
   * `length` is at most FRAME_BYTES_DEFAULT.
   */
  reserveData(streamId: number, length: number, flags: number): number {
    const frameOffset = this.#dataOffset;
    if (
      frameOffset >= 0 &&
      this.#dataStreamId === streamId &&
      this.#dataLength + length <= FRAME_BYTES_DEFAULT &&
      this.buffer.length - this.position >= length
    ) {
      const { buffer } = this;
      const newLength = this.#dataLength + length;
      buffer[frameOffset] = newLength >>> 16;
      buffer[frameOffset + 1] = newLength >>> 8;
      buffer[frameOffset + 2] = newLength;
      buffer[frameOffset + 4]! |= flags;
      this.#dataLength = newLength;
      if (flags !== 0) this.#dataOffset = -1;
    } else {
      this.reserve(HTTP2_FRAME_HEADER_BYTES + length);
      const start = this.position;
      this.writeFrameHeader(length, FrameType.data, flags, streamId);
      if (flags === 0) {
        this.#dataOffset = start;
        this.#dataLength = length;
        this.#dataStreamId = streamId;
      }
    }
    const offset = this.position;
    this.position = offset + length;
    return offset;
  }

  /**
   * Sets flags on the last frame if it is a DATA frame of this stream that can still grow. Returns
   * whether it did.
   */
  setDataFlags(streamId: number, flags: number): boolean {
    if (this.#dataOffset < 0 || this.#dataStreamId !== streamId) return false;
    this.buffer[this.#dataOffset + 4]! |= flags;
    this.#dataOffset = -1;
    return true;
  }

  /** Appends bytes without copying them. They must not be modified until they are written. */
  appendSegment(bytes: Uint8Array): void {
    this.#dataOffset = -1;
    this.#closeRegion();
    this.#addSegment(bytes instanceof Buffer ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength), undefined);
  }

  /** Whether enough bytes are pending to flush before the end of the event-loop iteration. */
  get shouldFlushEarly(): boolean {
    return this.pendingBytes >= HTTP2_EARLY_FLUSH_BYTES;
  }

  /** Passes all pending bytes to the socket, in one system call. */
  flush(): void {
    this.#dataOffset = -1;
    const segments = this.#segments;
    const chunk = this.#chunk;
    if (segments === undefined) {
      if (chunk === undefined || this.position === this.#regionStart) return;
      const region = this.buffer.subarray(this.#regionStart, this.position);
      this.#regionStart = this.position;
      chunk.inFlight++;
      this.#inFlight.push(chunk);
      this.#socket.write(region, this.#onWritten);
      return;
    }
    this.#closeRegion();
    const chunks = this.#segmentChunks!;
    this.#segments = undefined;
    this.#segmentChunks = undefined;
    this.#segmentBytes = 0;
    this.#socket.cork();
    for (let i = 0; i < segments.length; i++) {
      this.#inFlight.push(chunks[i]);
      this.#socket.write(segments[i]!, this.#onWritten);
    }
    this.#socket.uncork();
  }

  /** Drops the pending bytes. Chunks that the socket may still be reading are not returned to the pool. */
  drop(): void {
    this.#useChunk(undefined);
    this.#segments = undefined;
    this.#segmentChunks = undefined;
    this.#segmentBytes = 0;
  }

  #nextChunk(bytes: number): void {
    this.#closeRegion();
    const previousChunk = this.#chunk;
    this.#useChunk(this.#pool.acquire(bytes));
    if (previousChunk !== undefined && previousChunk.inFlight === 0) this.#pool.release(previousChunk);
  }

  #useChunk(chunk: Chunk | undefined): void {
    this.#chunk = chunk;
    this.buffer = chunk === undefined ? NO_BUFFER : chunk.buffer;
    this.position = 0;
    this.#regionStart = 0;
    this.#dataOffset = -1;
  }

  #closeRegion(): void {
    const chunk = this.#chunk;
    if (chunk === undefined || this.position === this.#regionStart) return;
    chunk.inFlight++;
    this.#addSegment(this.buffer.subarray(this.#regionStart, this.position), chunk);
    this.#regionStart = this.position;
  }

  #addSegment(bytes: Buffer, chunk: Chunk | undefined): void {
    (this.#segments ??= []).push(bytes);
    (this.#segmentChunks ??= []).push(chunk);
    this.#segmentBytes += bytes.length;
  }

  readonly #onWritten = (error?: Error | null): void => {
    this.writesCompleted++;
    const chunk = this.#inFlight.shift();
    // After an error the OS may still be reading the chunk, so it is not returned to the pool.
    if (error !== undefined && error !== null) return;
    if (chunk === undefined || --chunk.inFlight > 0) return;
    if (chunk === this.#chunk) {
      if (this.position !== this.#regionStart) return;
      this.#useChunk(undefined);
    }
    this.#pool.release(chunk);
  };
}
