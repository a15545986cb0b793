/** The node's only timer, which starts the next iteration unless something else does first. */
import type { Clock, Timer } from "../../host/clock.ts";

/**
 * A postponed timer still wakes the thread at its original time, so a timer due sooner than this is
 * replaced instead.
 */
const POSTPONED_MS_MIN = 20;

export class TurnTimer {
  readonly #clock: Clock;
  readonly #wake: () => void;
  #timer: Timer | undefined;
  #at = Number.POSITIVE_INFINITY;
  /** The timer's original time, before any postponement. */
  #setFor = 0;

  constructor(clock: Clock, wake: () => void) {
    this.#clock = clock;
    this.#wake = wake;
  }

  /** Reschedules the next iteration for the given clock time, or for never if Infinity. */
  set(at: number, now: number): void {
    if (at === this.#at) return;
    // Every message from the leader moves a follower's deadline, usually later.
    const isLater = at > this.#at && at < Number.POSITIVE_INFINITY;
    if (isLater && this.#setFor > now + POSTPONED_MS_MIN && this.#timer?.postpone !== undefined) {
      this.#timer.postpone(at - now);
      this.#at = at;
      return;
    }
    this.cancel();
    this.#at = at;
    this.#setFor = at;
    if (at === Number.POSITIVE_INFINITY) return;
    this.#timer = this.#clock.setTimer(Math.max(0, at - now), () => {
      this.#at = Number.POSITIVE_INFINITY;
      this.#wake();
    });
  }

  cancel(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#at = Number.POSITIVE_INFINITY;
  }
}
