/**
 * The outbound frames of one connection: a queue per lane, drained in priority order.
 *
 * All frames from one iteration are sent in one write. The socket is given only a small share at a
 * time while the rest waits here, so an urgent frame waits only for that share and for the frame in
 * progress.
 *
 * Parts of up to PART_COPIED_MAX bytes are coalesced with the headers into one buffer. Larger parts
 * go to the socket in slices, without copying.
 */
import type { Socket } from "node:net";
import { PEER_FRAME_HEADER_BYTES, writeFrameHeader, type FrameLane } from "./frame.ts";

/** The lanes, in priority order. */
const ORDER: readonly FrameLane[] = ["control", "urgent", "bulk", "snapshot"];
const SETTLED = Promise.resolve();
const PART_COPIED_MAX = 2048;
const NOTHING = new Uint8Array(0);
const PIECE_BYTES_MAX = 16 << 10;
/** Limit for the control lane. It fits a ping or a pong. */
const CONTROL_BYTES_MAX = 1024;
/**
 * Overhead charged per queued frame, so that a very large number of small frames also reaches the
 * lane's limit.
 */
const WAITING_OVERHEAD_BYTES = 64;

/** Limits on queued bytes; see TransportLimits. */
export interface LaneBounds {
  readonly urgentBytesMax: number;
  readonly bulkBytesMax: number;
  readonly snapshotBytesMax: number;
  readonly socketBytesMax: number;
}

interface Waiting {
  readonly lane: number;
  readonly parts: readonly Uint8Array[];
  readonly bytes: number;
  readonly written: (() => void) | undefined;
}

/** A frame queue that dequeues without shifting the other frames. */
class FrameQueue {
  readonly #frames: (Waiting | undefined)[] = [];
  #first = 0;

  add(frame: Waiting): void {
    this.#frames.push(frame);
  }

  take(): Waiting | undefined {
    const frame = this.#frames[this.#first];
    if (frame === undefined) return undefined;
    this.#frames[this.#first] = undefined;
    this.#first += 1;
    if (this.#first === this.#frames.length || this.#first >= 1024) {
      this.#frames.splice(0, this.#first);
      this.#first = 0;
    }
    return frame;
  }
}

/** One write to the socket, and the frames that end in it. */
interface Batch {
  readonly bytes: number;
  readonly frames: readonly Waiting[];
}

/** The send queue of one connection. */
export class PeerSendQueue {
  readonly #socket: Socket;
  readonly #socketBytesMax: number;
  readonly #bounds: readonly number[];
  readonly #queues: readonly FrameQueue[] = ORDER.map(() => new FrameQueue());
  /** Per lane, the bytes that were offered but not yet written. */
  readonly #pending: number[] = ORDER.map(() => 0);
  readonly #batches: Batch[] = [];
  #bytesInSocket = 0;
  #bytesWaiting = 0;
  #batchesWritten = 0;
  /** The frame that did not fit into the last batch, and how much of it was sent. */
  #current: Waiting | undefined;
  #currentPart = 0;
  #currentOffset = 0;
  #flowing = false;
  #flushing = false;
  #closed = false;

  constructor(socket: Socket, bounds: LaneBounds) {
    this.#socket = socket;
    this.#socketBytesMax = bounds.socketBytesMax;
    this.#bounds = [CONTROL_BYTES_MAX, bounds.urgentBytesMax, bounds.bulkBytesMax, bounds.snapshotBytesMax];
  }

  /** Starts sending, including the frames that were offered earlier. */
  open(): void {
    this.#flowing = true;
    this.#flushSoon();
  }

  /**
   * Enqueues a frame. Returns false if the lane is full or the queue is closed, in which case
   * `written` is not called.
   */
  offer(lane: FrameLane, parts: readonly Uint8Array[], written: (() => void) | undefined): boolean {
    const code = ORDER.indexOf(lane);
    let bytes = PEER_FRAME_HEADER_BYTES;
    for (const part of parts) bytes += part.byteLength;
    const pending = this.pendingBytes(lane) + bytes + WAITING_OVERHEAD_BYTES;
    if (this.#closed || pending > (this.#bounds[code] as number)) return false;
    this.#pending[code] = pending;
    this.#bytesWaiting += bytes;
    (this.#queues[code] as FrameQueue).add({ lane: code, parts, bytes, written });
    this.#flushSoon();
    return true;
  }

  /**
   * Returns the size of the frames that the kernel has not fully accepted, including headers and
   * per-frame overhead.
   */
  pendingBytes(lane: FrameLane): number {
    return this.#pending[ORDER.indexOf(lane)] as number;
  }

  /** Whether the socket has bytes that the kernel has not accepted yet. */
  get isWriting(): boolean {
    return this.#bytesInSocket > 0;
  }

  /** Number of writes that the kernel has accepted. Used to detect progress. */
  get writesTaken(): number {
    return this.#batchesWritten;
  }

  /**
   * Closes the queue and calls `written` for every queued or in-flight frame. The socket must
   * already be destroyed, because the bytes may change from then on.
   */
  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    const dropped: Waiting[] = [];
    for (const batch of this.#batches) dropped.push(...batch.frames);
    if (this.#current !== undefined) dropped.push(this.#current);
    for (const queue of this.#queues) {
      for (let frame = queue.take(); frame !== undefined; frame = queue.take()) dropped.push(frame);
    }
    this.#batches.length = 0;
    this.#current = undefined;
    this.#bytesInSocket = 0;
    this.#bytesWaiting = 0;
    this.#pending.fill(0);
    for (const frame of dropped) frame.written?.();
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
    if (this.#closed || this.#bytesWaiting === 0) return;
    const room = this.#socketBytesMax - this.#bytesInSocket;
    // A few large writes are cheaper than many small ones, so wait until half of the share is free
    // again.
    if (room < this.#socketBytesMax / 2) return;
    this.#write(room);
  };

  #write(room: number): void {
    const pieces: Uint8Array[] = [];
    const frames: Waiting[] = [];
    /**
     * The buffer in which small parts are coalesced. The bytes from `from` to `to` are not in
     * `pieces` yet.
     */
    let piece: Uint8Array = NOTHING;
    let from = 0;
    let to = 0;
    let bytes = 0;
    const reserve = (length: number): void => {
      if (piece.byteLength - to >= length) return;
      if (to > from) pieces.push(piece.subarray(from, to));
      // The memory is uninitialized, and small buffers come from the Node.js pool. Every byte that
      // is sent is written first.
      piece = Buffer.allocUnsafe(Math.max(length, Math.min(PIECE_BYTES_MAX, this.#bytesWaiting, room - bytes)));
      from = 0;
      to = 0;
    };
    while (bytes < room) {
      let frame = this.#current;
      if (frame === undefined) {
        frame = this.#take();
        if (frame === undefined) break;
        this.#current = frame;
        this.#currentPart = 0;
        this.#currentOffset = 0;
        reserve(PEER_FRAME_HEADER_BYTES);
        writeFrameHeader(piece, to, ORDER[frame.lane] as FrameLane, frame.parts);
        to += PEER_FRAME_HEADER_BYTES;
        bytes += PEER_FRAME_HEADER_BYTES;
        this.#bytesWaiting -= PEER_FRAME_HEADER_BYTES;
      }
      while (this.#currentPart < frame.parts.length) {
        const part = frame.parts[this.#currentPart] as Uint8Array;
        // An empty part needs no space. If it waited for some, its frame would stay unfinished with
        // nothing left to send.
        if (bytes >= room && part.byteLength > 0) break;
        let taken: number;
        if (part.byteLength <= PART_COPIED_MAX) {
          taken = part.byteLength;
          reserve(taken);
          piece.set(part, to);
          to += taken;
        } else {
          taken = Math.min(part.byteLength - this.#currentOffset, room - bytes);
          if (to > from) pieces.push(piece.subarray(from, to));
          from = to;
          pieces.push(part.subarray(this.#currentOffset, this.#currentOffset + taken));
        }
        bytes += taken;
        this.#bytesWaiting -= taken;
        this.#currentOffset += taken;
        if (this.#currentOffset === part.byteLength) {
          this.#currentPart += 1;
          this.#currentOffset = 0;
        }
      }
      if (this.#currentPart < frame.parts.length) break;
      frames.push(frame);
      this.#current = undefined;
    }
    if (to > from) pieces.push(piece.subarray(from, to));
    this.#bytesInSocket += bytes;
    this.#batches.push({ bytes, frames });
    const last = pieces.pop();
    if (last === undefined) return;
    if (pieces.length > 0) this.#socket.cork();
    for (const earlier of pieces) this.#socket.write(earlier);
    this.#socket.write(last, this.#onWritten);
    if (pieces.length > 0) this.#socket.uncork();
  }

  #take(): Waiting | undefined {
    for (const queue of this.#queues) {
      const frame = queue.take();
      if (frame !== undefined) return frame;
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
      this.#pending[frame.lane] = (this.#pending[frame.lane] as number) - frame.bytes - WAITING_OVERHEAD_BYTES;
    }
    this.#flushSoon();
    for (const frame of batch.frames) frame.written?.();
  };
}
