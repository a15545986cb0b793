/**
 * Group commit: batches log writes while earlier appends are in flight, and packs them, in the
 * caller's thread, into buffers that the disk writes as is. A record is copied once, when it is
 * sent, so only in-flight appends need a buffer. The buffers are shared memory to avoid a copy to
 * the disk thread, and are reused once the disk has responded.
 */
import { GROUP_HEADER_BYTES, RECORD_ENTRY, LOG_RECORD_HEADER_BYTES } from "./log-format.ts";
import { voteRecordBytes, writeVoteRecord } from "./log-state.ts";
import type { LogWrite } from "../storage.ts";

/** Appends in flight to the disk thread: one is being synced while the next one is ready. */
export const APPENDS_IN_FLIGHT_DEFAULT = 2;

/** Settles the promise of one write. */
export interface AppendWaiter {
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

interface Memory {
  readonly buffer: Uint8Array;
  readonly view: DataView;
}

/** A batch of writes sent to the disk together. */
export interface Gathered extends Memory {
  readonly used: number;
  readonly waiters: AppendWaiter[];
}

/** A vote or entry record that has not been sent yet. */
interface Waiting {
  readonly vote: LogWrite["vote"];
  readonly record: Uint8Array | undefined;
  readonly bytes: number;
  /** Waiters for this write and all writes before it. */
  waiters: AppendWaiter[] | undefined;
}

/** Maximum batch size. A larger record is sent alone. */
const GATHERED_BYTES = 1024 * 1024;
const BUFFER_BYTES_MIN = 64 * 1024;
/** The pool keeps one buffer per append that can be in flight. */
export const POOLED_MAX: number = APPENDS_IN_FLIGHT_DEFAULT;
export const POOLED_BYTES_MAX: number = 4 * GATHERED_BYTES;

/** Returns a write's size in the log, before rounding up to a sector. */
export function recordBytes(write: LogWrite): number {
  let bytes = write.vote === undefined ? 0 : voteRecordBytes(write.vote);
  for (const entry of write.entries) bytes += LOG_RECORD_HEADER_BYTES + entry.record.byteLength;
  return bytes;
}

export class AppendGatherer {
  #queue: Waiting[] = [];
  /** Reusable buffers, sorted by size. */
  readonly #pool: Memory[] = [];
  /** Total size of the unsent writes. */
  bytes = 0;

  /** Adds a write. Its records must not change until the waiter is settled. */
  add({ vote, entries }: LogWrite, waiter: AppendWaiter): void {
    if (vote !== undefined) this.#push({ vote, record: undefined, bytes: voteRecordBytes(vote), waiters: undefined });
    for (const { record } of entries) {
      this.#push({ vote: undefined, record, bytes: LOG_RECORD_HEADER_BYTES + record.byteLength, waiters: undefined });
    }
    this.joinLast(waiter);
  }

  #push(waiting: Waiting): void {
    this.#queue.push(waiting);
    this.bytes += waiting.bytes;
  }

  get isEmpty(): boolean {
    return this.#queue.length === 0;
  }

  /** Attaches a waiter to the last queued write. Returns false if there is none. */
  joinLast(waiter: AppendWaiter): boolean {
    const last = this.#queue.at(-1);
    if (last === undefined) return false;
    if (last.waiters === undefined) last.waiters = [waiter];
    else last.waiters.push(waiter);
    return true;
  }

  /** Packs the next batch. A write with several entries may be split across batches, in order. */
  take(): Gathered | undefined {
    let count = 0;
    let bytes = 0;
    for (const waiting of this.#queue) {
      if (count > 0 && bytes + waiting.bytes > GATHERED_BYTES) break;
      bytes += waiting.bytes;
      count++;
    }
    if (count === 0) return undefined;
    this.bytes -= bytes;
    const { buffer, view } = this.#bufferOf(GROUP_HEADER_BYTES + bytes);
    const waiters: AppendWaiter[] = [];
    let at = GROUP_HEADER_BYTES;
    for (let i = 0; i < count; i++) {
      const waiting = this.#queue[i]!;
      const { vote, record } = waiting;
      if (vote !== undefined) writeVoteRecord(view, at, vote);
      if (record !== undefined) {
        view.setUint32(at, record.byteLength, true);
        view.setUint32(at + 4, RECORD_ENTRY, true);
        buffer.set(record, at + LOG_RECORD_HEADER_BYTES);
      }
      at += waiting.bytes;
      if (waiting.waiters !== undefined) waiters.push(...waiting.waiters);
    }
    if (count === this.#queue.length) this.#queue = [];
    else this.#queue.splice(0, count);
    return { buffer, view, used: at, waiters };
  }

  /**
   * Returns a buffer to the pool after the disk has responded. The largest buffers are kept. A
   * dropped buffer stays in memory until both threads have run GC, which can take long because V8
   * does not account for shared memory.
   */
  giveBack({ buffer, view }: Memory): void {
    if (buffer.byteLength > POOLED_BYTES_MAX) return;
    this.#pool.push({ buffer, view });
    this.#pool.sort((a, b) => a.buffer.byteLength - b.buffer.byteLength);
    if (this.#pool.length > POOLED_MAX) this.#pool.shift();
  }

  #bufferOf(bytes: number): Memory {
    const at = this.#pool.findIndex((pooled) => pooled.buffer.byteLength >= bytes);
    if (at >= 0) return this.#pool.splice(at, 1)[0]!;
    // Round up to a power of two, so that a slightly larger write can reuse the buffer.
    const size = bytes <= BUFFER_BYTES_MIN ? BUFFER_BYTES_MIN : 2 ** Math.ceil(Math.log2(bytes));
    const buffer = new Uint8Array(new SharedArrayBuffer(size));
    return { buffer, view: new DataView(buffer.buffer) };
  }
}
