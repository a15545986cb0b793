/**
 * The deadline until which a kept-alive lease can be relied on, in memory shared between the node's
 * thread and the application's. The node advances it and the application reads it without blocking,
 * even if neither thread's timers can fire.
 *
 * The deadline is the send time of the last acknowledged renewal, plus the TTL, minus a margin for
 * clock drift. Time that the holder's machine has since spent suspended is subtracted too, because
 * the monotonic clock stopped while the lease kept running.
 *
 * Memory ordering: both words are atomic. The offset is stored before the deadline and loaded after
 * it, so it is at least as recent. A newer offset comes from an acknowledged renewal, which covers
 * the older deadline. The deadline advances by compare-and-swap, so markLost() wins any race.
 */
import { SUSPENSION_MS } from "../../core/limits.ts";
import type { Clock } from "../../host/time/clock.ts";

const DEADLINE = 0;
const ELAPSED_OFFSET = 1;
const WORDS = 2;
/** Deadlines share a buffer, which costs each thread that has it hundreds of bytes. */
const DEADLINES_PER_BUFFER = 64;
/** Sentinel deadline that extend() never replaces, so that a lost lease stays lost. */
const LOST = -(2n ** 62n);

/**
 * Returns how much earlier than the members a holder considers its lease expired: a tenth of the
 * TTL, as for leader leases, but at least 50 ms and at most nine tenths of the TTL.
 */
export function leaseMarginMs(ttlMs: number): number {
  return Math.min(Math.max(ttlMs / 10, SUSPENSION_MS), ttlMs * 0.9);
}

/** One instant, read from two clocks. */
export interface ClockReading {
  /** On the monotonic clock. */
  readonly now: number;
  /**
   * On a clock that keeps running during suspend. Falls back to the wall clock if the system has no
   * such clock that cannot be set.
   */
  readonly elapsed: number;
}

/**
 * Reads the monotonic clock last. Otherwise a thread pause between the two reads would look like
 * sleep that a renewal has already accounted for, and would mask that much of the next suspend.
 */
export function readClocks(clock: Clock): ClockReading {
  const elapsed = clock.elapsedNow?.() ?? clock.wallNow();
  return { now: clock.now(), elapsed };
}

/** Converts to whole microseconds, because shared memory is accessed as integer words. */
const toMicros = (ms: number): bigint => BigInt(Math.floor(ms * 1_000));

/** What is left of the latest buffer. Words are never reused, because another thread may still write to them. */
let unused: BigInt64Array = new BigInt64Array(0);

function allocateWords(): BigInt64Array {
  if (unused.length === 0) unused = new BigInt64Array(new SharedArrayBuffer(DEADLINES_PER_BUFFER * WORDS * 8));
  const words = unused.subarray(0, WORDS);
  unused = unused.subarray(WORDS);
  return words;
}

export class LeaseDeadline {
  /** Another thread passes these to the constructor to share the deadline. */
  readonly words: BigInt64Array;

  /** A new deadline is in the past until it is raised. */
  constructor(words: BigInt64Array = allocateWords()) {
    this.words = words;
  }

  /**
   * Records that a grant or renewal sent at `sentAt` was acknowledged. Never moves the deadline back
   * or revives a lost lease.
   */
  extend(sentAt: ClockReading, ttlMs: number): void {
    const deadline = toMicros(sentAt.now + ttlMs - leaseMarginMs(ttlMs));
    for (;;) {
      const previous = Atomics.load(this.words, DEADLINE);
      if (previous === LOST || previous >= deadline) return;
      // Store the offset first. A reader that pairs it with the old deadline gets no more time than
      // the old deadline allows.
      Atomics.store(this.words, ELAPSED_OFFSET, toMicros(sentAt.elapsed - sentAt.now));
      if (Atomics.compareExchange(this.words, DEADLINE, previous, deadline) === previous) return;
    }
  }

  get isLost(): boolean {
    return Atomics.load(this.words, DEADLINE) === LOST;
  }

  markLost(): void {
    Atomics.store(this.words, DEADLINE, LOST);
  }

  /**
   * Returns the remaining time by whichever clock leaves less, or 0 once the lease can no longer be
   * relied on.
   */
  remainingMs({ now, elapsed }: ClockReading): number {
    const deadline = Atomics.load(this.words, DEADLINE);
    if (deadline === LOST || deadline === 0n) return 0;
    const sleptMs = elapsed - now - Number(Atomics.load(this.words, ELAPSED_OFFSET)) / 1_000;
    // Wall clocks have millisecond resolution.
    return Math.max(0, Number(deadline) / 1_000 - now - Math.max(0, sleptMs - 1));
  }
}
