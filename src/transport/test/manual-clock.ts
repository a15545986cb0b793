/**
 * A clock that advances only when a test advances it. As with the real clock, deferred functions
 * run at the end of the event-loop iteration.
 */
import type { Clock, Timer } from "../../host/time/clock.ts";

interface PendingTimer {
  readonly dueMs: number;
  readonly run: () => void;
}

export class ManualClock implements Clock {
  #nowMs = 1000;
  readonly #timers = new Set<PendingTimer>();

  now(): number {
    return this.#nowMs;
  }

  wallNow(): number {
    return 1_700_000_000_000 + this.#nowMs;
  }

  setTimer(delayMs: number, run: () => void): Timer {
    const timer = { dueMs: this.#nowMs + delayMs, run };
    this.#timers.add(timer);
    return { cancel: () => this.#timers.delete(timer) };
  }

  defer(run: () => void): void {
    setImmediate(run);
  }

  /** Number of pending timers. */
  get pendingTimers(): number {
    return this.#timers.size;
  }

  /** Time until the next timer is due, or Infinity if there is none. */
  get nextDueInMs(): number {
    let soonestMs = Number.POSITIVE_INFINITY;
    for (const { dueMs } of this.#timers) soonestMs = Math.min(soonestMs, dueMs - this.#nowMs);
    return soonestMs;
  }

  /** Advances the clock, firing due timers in time order. */
  advance(byMs: number): void {
    const endMs = this.#nowMs + byMs;
    for (;;) {
      let next: PendingTimer | undefined;
      for (const timer of this.#timers) {
        if (timer.dueMs <= endMs && (next === undefined || timer.dueMs < next.dueMs)) next = timer;
      }
      if (next === undefined) break;
      this.#timers.delete(next);
      this.#nowMs = Math.max(this.#nowMs, next.dueMs);
      next.run();
    }
    this.#nowMs = endMs;
  }
}
