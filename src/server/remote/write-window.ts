/**
 * Backpressure for writes from connect() clients. A write reserves memory for its results before it
 * is passed to the node, and stays queued in its stream until the reservation succeeds, so no
 * result has to be dropped later.
 */
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { CommandReader } from "../../core/kv/commands/command.ts";
import { RESULT_BYTES_GUARANTEED } from "../../core/limits.ts";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { FLAG_PREV_KV, OP_TXN } from "../../core/kv/commands/command-header.ts";
import { commandSetOf } from "../../core/kv/commands/command-table.ts";

/** All streams of a server thread share one window, which is granted in FIFO order. */
export class WriteWindow {
  /** Memory budget for queued writes, charged by the streams. */
  readonly queued: ByteBudget;
  readonly #resultBudget: ByteBudget;
  /** The retry callback of each waiting stream. */
  readonly #waiters = new Set<() => void>();

  constructor(maxResultBytes: number, maxQueuedBytes: number) {
    this.#resultBudget = new ByteBudget(maxResultBytes);
    this.queued = new ByteBudget(maxQueuedBytes);
  }

  /** Reserves the bytes, or returns false and calls `retry` later. An empty window admits a write of any size. */
  reserve(bytes: number, retry: () => void): boolean {
    if (bytes === 0) return true;
    const [first = retry] = this.#waiters;
    if (first !== retry || (this.#resultBudget.bytes > 0 && bytes > this.#resultBudget.freeBytes)) {
      this.#waiters.add(retry);
      return false;
    }
    this.#waiters.delete(retry);
    this.#resultBudget.forceReserve(bytes);
    return true;
  }

  /** Waiting streams are woken in a microtask, so that none is reentered. */
  release(bytes: number): void {
    this.#resultBudget.release(bytes);
    if (this.#waiters.size > 0) queueMicrotask(() => this.#wake());
  }

  /** Removes a stream that no longer waits for the window. */
  removeWaiter(retry: () => void): void {
    if (this.#waiters.delete(retry)) this.release(0);
  }

  #wake(): void {
    for (const retry of this.#waiters) {
      const before = this.#resultBudget.bytes;
      retry();
      if (this.#resultBudget.bytes === before && this.#waiters.has(retry)) return;
    }
  }
}

const reader = new CommandReader();

/**
 * Returns the memory that the results of a batch may need. Plain writes are not counted, because their results are shorter than
 * their commands.
 */
export function estimateResultBytes(record: Uint8Array): number {
  reader.open(record.subarray(BATCH_PREFIX_BYTES), FEATURE_LEVEL);
  let bytes = 0;
  while (reader.next() !== "end")
    if (reader.op === OP_TXN || (reader.flags & FLAG_PREV_KV) !== 0 || hasLongResult()) bytes += RESULT_BYTES_GUARANTEED;
  reader.close();
  return bytes;
}

function hasLongResult(): boolean {
  return commandSetOf(reader.op)?.declarationAt(reader.code)?.resultBytes !== undefined;
}
