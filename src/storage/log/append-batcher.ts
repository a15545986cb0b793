/**
 * Group commit: batches log writes while earlier appends are in flight, and packs them, in the
 * caller's thread, into buffers that the disk writes as is. A record is copied once, when it is
 * sent, so only in-flight appends need a buffer. The buffers are shared memory to avoid a copy to
 * the disk thread, and are reused once the disk has responded.
 *
 * Memory ordering: one thread owns a buffer at a time. The request transfers it to the disk thread
 * (storage/thread/request-ring.ts), and the reply, a message, transfers it back.
 */
import { copyToShared } from "../../host/threads/node-shared-memory.ts";
import { GROUP_HEADER_BYTES, RECORD_ENTRY, LOG_RECORD_HEADER_BYTES } from "./log-format.ts";
import { voteRecordBytes, writeVoteRecord } from "./log-state.ts";
import type { LogWrite } from "../storage.ts";
import { APPEND_BATCH_BYTES_MAX, APPEND_BUFFERS_POOLED_MAX, APPEND_POOLED_BUFFER_BYTES_MAX } from "../limits.ts";

/**
 * Minimum size of a batch buffer. Larger ones are rounded up to a power of two, so that a slightly
 * larger write can reuse them.
 */
const APPEND_BUFFER_BYTES_MIN = 64 * 1024;

/** Settles the promise of one write. */
export interface AppendWaiter {
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

interface BatchBuffer {
  readonly buffer: Uint8Array;
  readonly view: DataView;
}

/** A batch of writes sent to the disk together. */
export interface AppendBatch extends BatchBuffer {
  readonly usedBytes: number;
  readonly waiters: AppendWaiter[];
}

/** A vote or entry record that has not been sent yet. */
interface QueuedRecord {
  readonly vote: LogWrite["vote"];
  readonly record: Uint8Array | undefined;
  readonly bytes: number;
  /** Waiters for this write and all writes before it. */
  waiters: AppendWaiter[] | undefined;
}

/** Returns a write's size in the log, before rounding up to a sector. */
export function logWriteBytes(write: LogWrite): number {
  let bytes = write.vote === undefined ? 0 : voteRecordBytes(write.vote);
  for (const entry of write.entries) bytes += LOG_RECORD_HEADER_BYTES + entry.record.byteLength;
  return bytes;
}

export class AppendBatcher {
  #queue: QueuedRecord[] = [];
  /** Reusable buffers, sorted by size. */
  readonly #pool: BatchBuffer[] = [];
  /** Total size of the unsent writes. */
  bytes = 0;

  /** Adds a write. Its records must not change until the waiter is settled. */
  add({ vote, entries }: LogWrite, waiter: AppendWaiter): void {
    if (vote !== undefined) this.#push({ vote, record: undefined, bytes: voteRecordBytes(vote), waiters: undefined });
    for (const { record } of entries) {
      this.#push({ vote: undefined, record, bytes: LOG_RECORD_HEADER_BYTES + record.byteLength, waiters: undefined });
    }
    this.attachToLast(waiter);
  }

  #push(queued: QueuedRecord): void {
    this.#queue.push(queued);
    this.bytes += queued.bytes;
  }

  get isEmpty(): boolean {
    return this.#queue.length === 0;
  }

  /** Attaches a waiter to the last queued write. Returns false if there is none. */
  attachToLast(waiter: AppendWaiter): boolean {
    const last = this.#queue.at(-1);
    if (last === undefined) return false;
    if (last.waiters === undefined) last.waiters = [waiter];
    else last.waiters.push(waiter);
    return true;
  }

  /** Packs the next batch. A write with several entries may be split across batches, in order. */
  nextBatch(): AppendBatch | undefined {
    let count = 0;
    let bytes = 0;
    for (const queued of this.#queue) {
      if (count > 0 && bytes + queued.bytes > APPEND_BATCH_BYTES_MAX) break;
      bytes += queued.bytes;
      count++;
    }
    if (count === 0) return undefined;
    this.bytes -= bytes;
    const { buffer, view } = this.#acquireBuffer(GROUP_HEADER_BYTES + bytes);
    const waiters: AppendWaiter[] = [];
    let offset = GROUP_HEADER_BYTES;
    for (let i = 0; i < count; i++) {
      const queued = this.#queue[i]!;
      const { vote, record } = queued;
      if (vote !== undefined) writeVoteRecord(view, offset, vote);
      if (record !== undefined) {
        view.setUint32(offset, record.byteLength, true);
        view.setUint32(offset + 4, RECORD_ENTRY, true);
        copyToShared(record, buffer, offset + LOG_RECORD_HEADER_BYTES);
      }
      offset += queued.bytes;
      if (queued.waiters !== undefined) waiters.push(...queued.waiters);
    }
    if (count === this.#queue.length) this.#queue = [];
    else this.#queue.splice(0, count);
    return { buffer, view, usedBytes: offset, waiters };
  }

  /**
   * Returns a buffer to the pool after the disk has responded. The largest buffers are kept. A
   * dropped buffer stays in memory until both threads have run GC, which can take long because V8
   * does not account for shared memory.
   */
  recycle({ buffer, view }: BatchBuffer): void {
    if (buffer.byteLength > APPEND_POOLED_BUFFER_BYTES_MAX) return;
    this.#pool.push({ buffer, view });
    this.#pool.sort((a, b) => a.buffer.byteLength - b.buffer.byteLength);
    if (this.#pool.length > APPEND_BUFFERS_POOLED_MAX) this.#pool.shift();
  }

  #acquireBuffer(bytes: number): BatchBuffer {
    const index = this.#pool.findIndex((pooled) => pooled.buffer.byteLength >= bytes);
    if (index >= 0) return this.#pool.splice(index, 1)[0]!;
    // Round up to a power of two, so that a slightly larger write can reuse the buffer.
    const size = bytes <= APPEND_BUFFER_BYTES_MIN ? APPEND_BUFFER_BYTES_MIN : 2 ** Math.ceil(Math.log2(bytes));
    const buffer = new Uint8Array(new SharedArrayBuffer(size));
    return { buffer, view: new DataView(buffer.buffer) };
  }
}
