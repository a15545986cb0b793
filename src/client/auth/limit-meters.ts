/**
 * Counts watches and operations in memory that all threads of a member share. So a limit holds for the
 * member as a whole, however its connections are spread over the front ends.
 *
 * The rate of a limit is one number: the time at which all operations so far are paid for. Each
 * operation moves it on by its share of a second. An operation is refused while that time lies more
 * than a second ahead. This is the generic cell rate algorithm (ITU-T I.371).
 *
 * Each thread counts its watches in a row of its own. A thread that takes the place of a dead one
 * clears the row, so the watches of the dead thread do not count for ever.
 */
import type { AccountLimit } from "../../core/kv/accounts/account-limits.ts";
import { LIMITED_MAX } from "../../core/kv/limits.ts";
import type { LimitUse } from "../../node/context/boundary.ts";
import { ATTACHMENTS_MAX } from "../../node/context/call-ids.ts";

/** The words of each slot. SINCE tells to which limit the others belong. */
const [SINCE, PAID_AT_NS, OPERATIONS, REFUSED, WORDS] = [0, 1, 2, 3, 4];
const ROWS = ATTACHMENTS_MAX + 1;
const WORDS_BYTES = 8 * WORDS * LIMITED_MAX;
/** So long after the last operation, those of a whole second may come at once. */
const BURST_MS = 1_000;

/** Makes the memory of one member. It has 292 KiB. */
export function createMeterMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer(WORDS_BYTES + 4 * ROWS * LIMITED_MAX);
}

/** Each thread has one. All times are readings of the monotonic clock, which threads have in common. */
export class LimitMeters {
  readonly memory: SharedArrayBuffer;
  readonly #words: BigInt64Array;
  readonly #watches: Int32Array;
  readonly #rowAt: number;

  /** `thread` is 0 for the thread that has opened the node, and else the number of the attachment. */
  constructor(memory: SharedArrayBuffer, thread: number) {
    this.memory = memory;
    this.#words = new BigInt64Array(memory, 0, WORDS * LIMITED_MAX);
    this.#watches = new Int32Array(memory, WORDS_BYTES);
    this.#rowAt = thread * LIMITED_MAX;
    this.setWatches(new Int32Array(LIMITED_MAX));
  }

  /** Returns in how many milliseconds the limit allows one more operation. 0 means at once. */
  waitMs(limit: AccountLimit, nowMs: number): number {
    const rate = limit.values.operationsPerSecondMax;
    if (rate === undefined) return 0;
    const aheadMs = Number(Atomics.load(this.#words, this.#claim(limit) + PAID_AT_NS)) / 1e6 - nowMs;
    // A microsecond is taken off, so that rounding never refuses the last operation of a burst.
    return Math.max(0, Math.ceil(aheadMs + 1_000 / rate - BURST_MS - 0.001));
  }

  /** Counts operations that are done. If they are more than were left, later ones wait for longer. */
  charge(limit: AccountLimit, operations: number, nowMs: number): void {
    const words = this.#words;
    const at = this.#claim(limit);
    Atomics.add(words, at + OPERATIONS, BigInt(operations));
    const rate = limit.values.operationsPerSecondMax;
    if (rate === undefined) return;
    const nowNs = BigInt(Math.floor(nowMs * 1e6));
    const paidAtNs = Atomics.load(words, at + PAID_AT_NS);
    // If another thread comes in between, it has moved the time to the present itself.
    if (paidAtNs < nowNs) Atomics.compareExchange(words, at + PAID_AT_NS, paidAtNs, nowNs);
    Atomics.add(words, at + PAID_AT_NS, BigInt(Math.floor((operations * 1e9) / rate)));
  }

  noteRefused(limit: AccountLimit, operations: number): void {
    Atomics.add(this.#words, this.#claim(limit) + REFUSED, BigInt(operations));
  }

  /** Returns where the words of the limit begin. The first thread that meets a new limit clears them. */
  #claim({ slot, since }: Pick<AccountLimit, "slot" | "since">): number {
    const words = this.#words;
    const at = slot * WORDS;
    const found = Atomics.load(words, at + SINCE);
    if (found < since && Atomics.compareExchange(words, at + SINCE, found, BigInt(since)) === found)
      for (let word = PAID_AT_NS; word < WORDS; word++) Atomics.store(words, at + word, 0n);
    return at;
  }

  addWatches({ slot }: AccountLimit, change: 1 | -1): void {
    Atomics.add(this.#watches, this.#rowAt + slot, change);
  }

  /** Replaces the counts of this thread. They are given by slot. */
  setWatches(counts: Int32Array): void {
    counts.forEach((count, slot) => Atomics.store(this.#watches, this.#rowAt + slot, count));
  }

  /** Returns the watches of all threads. */
  watches({ slot }: Pick<AccountLimit, "slot">): number {
    let sum = 0;
    for (let at = slot; at < this.#watches.length; at += LIMITED_MAX) sum += Atomics.load(this.#watches, at);
    return sum;
  }

  useOf(limit: AccountLimit): LimitUse {
    const at = this.#claim(limit);
    const read = (word: number): number => Number(Atomics.load(this.#words, at + word));
    return { watches: this.watches(limit), operations: read(OPERATIONS), refusedOperations: read(REFUSED) };
  }
}
