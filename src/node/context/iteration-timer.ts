/** The node's only timer, which starts the next iteration unless something else does first. */
import type { Clock, Timer } from "../../host/time/clock.ts";

/**
 * Most deadlines are postponed before they are due, so a timer that is too early is left running. It is replaced only when it
 * is this close, which saves the thread a wakeup.
 */
const TIMER_REPLACE_MS = 20;

export class IterationTimer {
  readonly #clock: Clock;
  readonly #wake: () => void;
  #timer: Timer | undefined;
  #deadline = Number.POSITIVE_INFINITY;
  /** When the timer fires, which is never after the deadline. */
  #firesAt = Number.POSITIVE_INFINITY;

  constructor(clock: Clock, wake: () => void) {
    this.#clock = clock;
    this.#wake = wake;
  }

  /** Reschedules the next iteration for the given clock time, or for never if Infinity. */
  set(deadline: number, now: number): void {
    if (deadline === this.#deadline) return;
    if (deadline === Number.POSITIVE_INFINITY) return this.cancel();
    this.#deadline = deadline;
    if (deadline < this.#firesAt || this.#firesAt <= now + TIMER_REPLACE_MS) this.#arm(now);
  }

  cancel(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#deadline = this.#firesAt = Number.POSITIVE_INFINITY;
  }

  #arm(now: number): void {
    const delayMs = Math.max(0, this.#deadline - now);
    this.#timer?.cancel();
    this.#timer = this.#clock.setTimer(delayMs, this.#onTimer);
    this.#firesAt = this.#deadline;
  }

  readonly #onTimer = (): void => {
    if (this.#firesAt < this.#deadline) return this.#arm(this.#clock.now());
    this.cancel();
    this.#wake();
  };
}
