/** The node's only timer, which starts the next iteration unless something else does first. */
import type { Clock, Timer } from "../../host/time/clock.ts";

/**
 * A postponed timer still wakes the thread at its original time, so a timer due sooner than this is
 * replaced instead.
 */
const TIMER_POSTPONE_MS_MIN = 20;

export class IterationTimer {
  readonly #clock: Clock;
  readonly #wake: () => void;
  #timer: Timer | undefined;
  #deadline = Number.POSITIVE_INFINITY;
  /** The timer's original time, before any postponement. */
  #originalDeadline = 0;

  constructor(clock: Clock, wake: () => void) {
    this.#clock = clock;
    this.#wake = wake;
  }

  /** Reschedules the next iteration for the given clock time, or for never if Infinity. */
  set(deadline: number, now: number): void {
    if (deadline === this.#deadline) return;
    // Every message from the leader moves a follower's deadline, usually later.
    const isLater = deadline > this.#deadline && deadline < Number.POSITIVE_INFINITY;
    if (isLater && this.#originalDeadline > now + TIMER_POSTPONE_MS_MIN && this.#timer?.postpone !== undefined) {
      this.#timer.postpone(deadline - now);
      this.#deadline = deadline;
      return;
    }
    this.cancel();
    this.#deadline = deadline;
    this.#originalDeadline = deadline;
    if (deadline === Number.POSITIVE_INFINITY) return;
    this.#timer = this.#clock.setTimer(Math.max(0, deadline - now), () => {
      this.#deadline = Number.POSITIVE_INFINITY;
      this.#wake();
    });
  }

  cancel(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#deadline = Number.POSITIVE_INFINITY;
  }
}
