/**
 * Gathers writes to the log while other appends are with the disk, and packs them into buffers that
 * the disk writes as they are. This happens in the caller's thread. A record is copied once, when
 * it is sent, so that only the appends that are with the disk need a buffer. The buffers are shared
 * memory, so that they are not copied for the disk thread. A buffer is used again when the disk has
 * answered.
 */
import { GROUP_HEADER_BYTES, RECORD_ENTRY, LOG_RECORD_HEADER_BYTES } from "./log-format.ts";
import { voteRecordBytes, writeVoteRecord } from "./log-state.ts";
import type { LogWrite } from "../storage.ts";

/** Settles the promise of one write. */
export interface AppendWaiter {
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

interface Memory {
  readonly buffer: Uint8Array;
  readonly view: DataView;
}

/** Writes that are sent to the disk together. */
export interface Gathered extends Memory {
  readonly used: number;
  readonly waiters: AppendWaiter[];
}

/** A vote, or the record of an entry, that is not sent yet. */
interface Waiting {
  readonly vote: LogWrite["vote"];
  readonly record: Uint8Array | undefined;
  readonly bytes: number;
  /** Waiters for this write and all writes before it. */
  waiters: AppendWaiter[] | undefined;
}

/** Writes are sent together up to this length. A longer record is sent alone. */
const GATHERED_BYTES = 1024 * 1024;
const BUFFER_BYTES_MIN = 64 * 1024;
/** The pool keeps one buffer for each append that can be with the disk at the same time. */
const POOLED_MAX = 2;
const POOLED_BYTES_MAX: number = 4 * GATHERED_BYTES;

/** Returns how many bytes a write takes in the log, before they are rounded up to a sector. */
export function recordBytes(write: LogWrite): number {
  let bytes = write.vote === undefined ? 0 : voteRecordBytes(write.vote);
  for (const entry of write.entries) bytes += LOG_RECORD_HEADER_BYTES + entry.record.byteLength;
  return bytes;
}

export class AppendGatherer {
  #queue: Waiting[] = [];
  /** Buffers that can be used again, in the order of their length. */
  readonly #pool: Memory[] = [];
  /** The length of all writes that are not sent yet. */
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

  /** Adds a waiter to the last write that was gathered. Returns false if there is none. */
  joinLast(waiter: AppendWaiter): boolean {
    const last = this.#queue.at(-1);
    if (last === undefined) return false;
    if (last.waiters === undefined) last.waiters = [waiter];
    else last.waiters.push(waiter);
    return true;
  }

  /**
   * Packs the writes that are sent next. A write with several entries may be sent in several parts,
   * in their order.
   */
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
   * Takes a buffer back after the disk has answered, so that it can be used again. The largest
   * buffers are kept. A buffer that is not kept stays in memory until both threads have collected
   * their garbage. That may take long, because V8 does not count shared memory.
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
    // The length is a power of two, so that a write that is a little longer finds a buffer, too.
    const size = bytes <= BUFFER_BYTES_MIN ? BUFFER_BYTES_MIN : 2 ** Math.ceil(Math.log2(bytes));
    const buffer = new Uint8Array(new SharedArrayBuffer(size));
    return { buffer, view: new DataView(buffer.buffer) };
  }
}
