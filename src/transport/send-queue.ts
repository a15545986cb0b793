/**
 * The outbound frames of one connection: a queue per lane, drained in priority order.
 *
 * All frames from one iteration are sent in one write. The socket is given only a small share at a
 * time while the rest waits here, so an urgent frame waits only for that share and for the frame in
 * progress.
 */
import type { Socket } from "node:net";
import { PEER_FRAME_HEADER_BYTES, writeFrameHeader, type FrameLane } from "./frame.ts";
import type { TransportLimits } from "./limits.ts";
import { assert } from "../core/assert.ts";
import { EMPTY_BYTES } from "../core/bytes.ts";
import { TwoPriorityQueue } from "../core/two-priority-queue.ts";

/**
 * Frame parts up to this size are coalesced with the headers into one buffer. Larger parts go to
 * the socket without copying.
 */
const SEND_COPY_BYTES_MAX = 2048;
/** Size of the buffers in which small parts are coalesced. */
const SEND_CHUNK_BYTES_MAX = 16 << 10;
/** Limit on the bytes queued in the control lane. It fits a ping and a pong. */
const CONTROL_LANE_BYTES_MAX = 1024;
/** Overhead charged per queued frame, so that a very large number of small frames also reaches the lane's limit. */
const QUEUED_FRAME_OVERHEAD_BYTES = 64;
/** The lanes, in priority order. */
const LANE_ORDER: readonly FrameLane[] = ["control", "urgent", "bulk", "snapshot"];
const SETTLED = Promise.resolve();

export type LaneLimits = Pick<TransportLimits, "maxUrgentBytes" | "maxBulkBytes" | "maxSnapshotBytes" | "maxSocketBytes">;

interface QueuedFrame {
  readonly lane: number;
  readonly parts: readonly Uint8Array[];
  readonly bytes: number;
  readonly onWritten: (() => void) | undefined;
}

/** One write to the socket, and the frames that end in it. */
interface Batch {
  readonly bytes: number;
  readonly frames: readonly QueuedFrame[];
}

export class PeerSendQueue {
  readonly #socket: Socket;
  readonly #maxSocketBytes: number;
  readonly #maxLaneBytes: readonly number[];
  readonly #queues: readonly TwoPriorityQueue<QueuedFrame>[] = LANE_ORDER.map(() => new TwoPriorityQueue());
  /** Per lane, the bytes that were offered but not yet written. */
  readonly #pendingBytesByLane: number[] = LANE_ORDER.map(() => 0);
  readonly #batches: Batch[] = [];
  #bytesInSocket = 0;
  #bytesQueued = 0;
  #batchesWritten = 0;
  /** The frame that did not fit into the last batch, and how much of it was sent. */
  #currentFrame: QueuedFrame | undefined;
  #currentPart = 0;
  #currentOffset = 0;
  #flowing = false;
  #flushing = false;
  #closed = false;

  constructor(socket: Socket, limits: LaneLimits) {
    this.#socket = socket;
    this.#maxSocketBytes = limits.maxSocketBytes;
    this.#maxLaneBytes = [CONTROL_LANE_BYTES_MAX, limits.maxUrgentBytes, limits.maxBulkBytes, limits.maxSnapshotBytes];
  }

  /** Starts sending, including the frames that were offered earlier. */
  open(): void {
    this.#flowing = true;
    this.#flushSoon();
  }

  /**
   * Enqueues a frame. Returns false if the lane is full or the queue is closed, in which case
   * `onWritten` is not called.
   */
  offer(lane: FrameLane, parts: readonly Uint8Array[], onWritten?: () => void): boolean {
    const laneIndex = LANE_ORDER.indexOf(lane);
    let bytes = PEER_FRAME_HEADER_BYTES;
    for (const part of parts) bytes += part.byteLength;
    const pending = this.pendingBytes(lane) + bytes + QUEUED_FRAME_OVERHEAD_BYTES;
    if (this.#closed || pending > (this.#maxLaneBytes[laneIndex] as number)) return false;
    this.#pendingBytesByLane[laneIndex] = pending;
    this.#bytesQueued += bytes;
    this.#queues[laneIndex]!.add({ lane: laneIndex, parts, bytes, onWritten });
    this.#flushSoon();
    return true;
  }

  /**
   * Returns the size of the frames that the kernel has not fully accepted, including headers and
   * per-frame overhead.
   */
  pendingBytes(lane: FrameLane): number {
    return this.#pendingBytesByLane[LANE_ORDER.indexOf(lane)] as number;
  }

  /** Whether the socket has bytes that the kernel has not accepted yet. */
  get isWriting(): boolean {
    return this.#bytesInSocket > 0;
  }

  /** Number of writes that the kernel has accepted. Used to detect progress. */
  get completedWrites(): number {
    return this.#batchesWritten;
  }

  /**
   * Closes the queue and calls `onWritten` for every queued or in-flight frame. The socket must
   * already be destroyed, because the bytes may change from then on.
   */
  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    const dropped: QueuedFrame[] = [];
    for (const batch of this.#batches) dropped.push(...batch.frames);
    if (this.#currentFrame !== undefined) dropped.push(this.#currentFrame);
    for (let frame = this.#dequeue(); frame !== undefined; frame = this.#dequeue()) dropped.push(frame);
    this.#batches.length = 0;
    this.#currentFrame = undefined;
    this.#bytesInSocket = 0;
    this.#bytesQueued = 0;
    this.#pendingBytesByLane.fill(0);
    for (const frame of dropped) frame.onWritten?.();
  }

  /** Sends the queued frames now instead of in a microtask. */
  flush(): void {
    if (this.#flushing) this.#flush();
  }

  #flushSoon(): void {
    if (this.#flushing || !this.#flowing || this.#closed) return;
    this.#flushing = true;
    // Flush in a microtask, so that everything that one iteration sends to a peer becomes one
    // write. A promise is cheaper than process.nextTick().
    void SETTLED.then(this.#flush);
  }

  readonly #flush = (): void => {
    this.#flushing = false;
    if (this.#closed || this.#bytesQueued === 0) return;
    const freeBytes = this.#maxSocketBytes - this.#bytesInSocket;
    // A few large writes are cheaper than many small ones, so wait until half of the share is free
    // again.
    if (freeBytes < this.#maxSocketBytes / 2) return;
    this.#write(freeBytes);
  };

  #write(freeBytes: number): void {
    const chunks: Uint8Array[] = [];
    const frames: QueuedFrame[] = [];
    /**
     * The buffer in which small parts are coalesced. The bytes from `from` to `to` are not in
     * `chunks` yet.
     */
    let chunk: Uint8Array = EMPTY_BYTES;
    let from = 0;
    let to = 0;
    let bytes = 0;
    const reserve = (length: number): void => {
      if (chunk.byteLength - to >= length) return;
      if (to > from) chunks.push(chunk.subarray(from, to));
      // The memory is uninitialized, and small buffers come from the Node.js pool. Every byte that
      // is sent is written first.
      chunk = Buffer.allocUnsafe(Math.max(length, Math.min(SEND_CHUNK_BYTES_MAX, this.#bytesQueued, freeBytes - bytes)));
      from = 0;
      to = 0;
    };
    while (bytes < freeBytes) {
      let frame = this.#currentFrame;
      if (frame === undefined) {
        frame = this.#dequeue();
        if (frame === undefined) break;
        this.#currentFrame = frame;
        this.#currentPart = 0;
        this.#currentOffset = 0;
        reserve(PEER_FRAME_HEADER_BYTES);
        writeFrameHeader(chunk, to, LANE_ORDER[frame.lane] as FrameLane, frame.parts);
        to += PEER_FRAME_HEADER_BYTES;
        bytes += PEER_FRAME_HEADER_BYTES;
        this.#bytesQueued -= PEER_FRAME_HEADER_BYTES;
      }
      while (this.#currentPart < frame.parts.length) {
        const part = frame.parts[this.#currentPart] as Uint8Array;
        // An empty part needs no space. If it waited for some, its frame would stay unfinished with
        // nothing left to send.
        if (bytes >= freeBytes && part.byteLength > 0) break;
        let partBytes: number;
        if (part.byteLength <= SEND_COPY_BYTES_MAX) {
          partBytes = part.byteLength;
          reserve(partBytes);
          chunk.set(part, to);
          to += partBytes;
        } else {
          partBytes = Math.min(part.byteLength - this.#currentOffset, freeBytes - bytes);
          if (to > from) chunks.push(chunk.subarray(from, to));
          from = to;
          chunks.push(part.subarray(this.#currentOffset, this.#currentOffset + partBytes));
        }
        bytes += partBytes;
        this.#bytesQueued -= partBytes;
        this.#currentOffset += partBytes;
        if (this.#currentOffset === part.byteLength) {
          this.#currentPart += 1;
          this.#currentOffset = 0;
        }
      }
      if (this.#currentPart < frame.parts.length) break;
      frames.push(frame);
      this.#currentFrame = undefined;
    }
    if (to > from) chunks.push(chunk.subarray(from, to));
    assert(chunks.length > 0 && this.#bytesQueued >= 0, "a batch takes some of the queued bytes");
    this.#bytesInSocket += bytes;
    this.#batches.push({ bytes, frames });
    const isAwaited = this.#batches.length > 1 || this.#bytesQueued > 0 || frames.some(hasCallback);
    // A TLS socket never completes a write at once.
    if (chunks.length === 1 && !isAwaited && !("encrypted" in this.#socket)) this.#writeSmall(chunks[0]!);
    else this.#writeChunks(chunks);
  }

  /** The kernel usually accepts such a batch at once, and a callback would cost a tick. */
  #writeSmall(chunk: Uint8Array): void {
    const socket = this.#socket;
    socket.write(chunk);
    if (socket.writable && socket.writableLength === 0) this.#onWritten();
    else socket.write(EMPTY_BYTES, this.#onWritten);
  }

  #writeChunks(chunks: Uint8Array[]): void {
    const last = chunks.pop()!;
    if (chunks.length > 0) this.#socket.cork();
    for (const earlier of chunks) this.#socket.write(earlier);
    this.#socket.write(last, this.#onWritten);
    if (chunks.length > 0) this.#socket.uncork();
  }

  #dequeue(): QueuedFrame | undefined {
    for (const queue of this.#queues) {
      const frame = queue.first;
      if (frame === undefined) continue;
      queue.removeFirst();
      return frame;
    }
    return undefined;
  }

  /**
   * Called by the socket once per batch, in order. Errors are ignored here, because the connection
   * closes and reports them.
   */
  readonly #onWritten = (error?: Error | null): void => {
    if (this.#closed || (error !== undefined && error !== null)) return;
    const batch = this.#batches.shift();
    if (batch === undefined) return;
    this.#bytesInSocket -= batch.bytes;
    this.#batchesWritten += 1;
    for (const frame of batch.frames) {
      this.#pendingBytesByLane[frame.lane]! -= frame.bytes + QUEUED_FRAME_OVERHEAD_BYTES;
      assert(this.#pendingBytesByLane[frame.lane]! >= 0, "a frame leaves its lane once");
    }
    if (this.#bytesQueued > 0) this.#flushSoon();
    for (const frame of batch.frames) frame.onWritten?.();
  };
}

function hasCallback({ onWritten }: QueuedFrame): boolean {
  return onWritten !== undefined;
}
