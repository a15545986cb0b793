/**
 * Counts watches and operations in memory shared by all threads of a member, so that a limit
 * applies to the whole member however its connections are spread across server threads.
 *
 * Rate limiting uses the generic cell rate algorithm (ITU-T I.371). Its state is a single
 * timestamp: the time by which all operations so far are paid for. Each operation advances it by
 * its share of a second, and operations are rejected while it is more than a second in the future.
 *
 * Each thread counts its watches in its own row. A thread that replaces a dead one clears the row,
 * so the dead thread's watches do not count forever.
 *
 * Memory ordering: every access is atomic, but a check and its charge are separate. Threads that
 * pass the check together overdraw, which delays later operations. While one thread clears the slot
 * of a new limit, another may still see the old limit's debt, or lose a charge.
 */
import type { UsageLimit } from "../../core/kv/auth/usage-limits.ts";
import { USAGE_LIMITS_MAX } from "../../core/limits.ts";
import type { LimitUsage } from "../../protocol/messages.ts";
import { ATTACHMENTS_MAX } from "../../protocol/limits.ts";
import { assert } from "../../core/assert.ts";

/** After this much idle time, a full second's worth of operations may arrive together. */
const RATE_LIMIT_BURST_MS = 1_000;

/** Word offsets within a slot. SINCE identifies the limit that the other words belong to. */
const SINCE = 0;
const PAID_AT_NS = 1;
const OPERATIONS = 2;
const REJECTED = 3;
const WORDS = 4;
const ROWS = ATTACHMENTS_MAX + 1;
const WORDS_BYTES = 8 * WORDS * USAGE_LIMITS_MAX;

/** Allocates one member's meter memory (292 KiB). */
export function createMeterMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer(WORDS_BYTES + 4 * ROWS * USAGE_LIMITS_MAX);
}

/** One per thread. All times come from the monotonic clock, which threads share. */
export class UsageMeters {
  readonly memory: SharedArrayBuffer;
  readonly #words: BigInt64Array;
  readonly #watches: Int32Array;
  readonly #rowOffset: number;

  /** `thread` is 0 for the thread that opened the node, and otherwise the attachment number. */
  constructor(memory: SharedArrayBuffer, thread: number) {
    assert(thread < ROWS, "every attached thread has a row of its own");
    this.memory = memory;
    this.#words = new BigInt64Array(memory, 0, WORDS * USAGE_LIMITS_MAX);
    this.#watches = new Int32Array(memory, WORDS_BYTES);
    this.#rowOffset = thread * USAGE_LIMITS_MAX;
    this.setWatches(new Int32Array(USAGE_LIMITS_MAX));
  }

  /** Returns the milliseconds until the limit allows another operation, or 0 if it does now. */
  waitMs(limit: UsageLimit, nowMs: number): number {
    const rate = limit.values.maxOperationsPerSecond;
    if (rate === undefined) return 0;
    const aheadMs = Number(Atomics.load(this.#words, this.#claim(limit) + PAID_AT_NS)) / 1e6 - nowMs;
    // Subtract a microsecond so that rounding never rejects the last operation of a burst.
    return Math.max(0, Math.ceil(aheadMs + 1_000 / rate - RATE_LIMIT_BURST_MS - 0.001));
  }

  /** Charges for completed operations. Any overdraft delays later ones. */
  charge(limit: UsageLimit, operations: number, nowMs: number): void {
    const words = this.#words;
    const offset = this.#claim(limit);
    Atomics.add(words, offset + OPERATIONS, BigInt(operations));
    const rate = limit.values.maxOperationsPerSecond;
    if (rate === undefined) return;
    const nowNs = BigInt(Math.floor(nowMs * 1e6));
    const paidAtNs = Atomics.load(words, offset + PAID_AT_NS);
    // If another thread wins the race, it has already advanced the time to now.
    if (paidAtNs < nowNs) Atomics.compareExchange(words, offset + PAID_AT_NS, paidAtNs, nowNs);
    Atomics.add(words, offset + PAID_AT_NS, BigInt(Math.floor((operations * 1e9) / rate)));
  }

  recordRejected(limit: UsageLimit, operations: number): void {
    Atomics.add(this.#words, this.#claim(limit) + REJECTED, BigInt(operations));
  }

  /** Returns the offset of the limit's counters. The first thread to see a new limit in a slot resets them. */
  #claim({ slot, since }: Pick<UsageLimit, "slot" | "since">): number {
    const words = this.#words;
    const offset = slot * WORDS;
    const storedSince = Atomics.load(words, offset + SINCE);
    if (storedSince < since && Atomics.compareExchange(words, offset + SINCE, storedSince, BigInt(since)) === storedSince)
      for (let word = PAID_AT_NS; word < WORDS; word++) Atomics.store(words, offset + word, 0n);
    return offset;
  }

  addWatches({ slot }: UsageLimit, delta: 1 | -1): void {
    Atomics.add(this.#watches, this.#rowOffset + slot, delta);
  }

  /** Replaces this thread's counts, indexed by slot. */
  setWatches(counts: Int32Array): void {
    counts.forEach((count, slot) => Atomics.store(this.#watches, this.#rowOffset + slot, count));
  }

  /** Returns the watch count across all threads. */
  watches({ slot }: Pick<UsageLimit, "slot">): number {
    let sum = 0;
    for (let offset = slot; offset < this.#watches.length; offset += USAGE_LIMITS_MAX) sum += Atomics.load(this.#watches, offset);
    return sum;
  }

  getUsage(limit: UsageLimit): LimitUsage {
    const offset = this.#claim(limit);
    const read = (word: number): number => Number(Atomics.load(this.#words, offset + word));
    return { watches: this.watches(limit), operations: read(OPERATIONS), rejectedOperations: read(REJECTED) };
  }
}
