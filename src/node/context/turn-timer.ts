/** A node has this one timer. It starts the next turn if nothing else does so before. */
import type { Clock, Timer } from "../../host/clock.ts";

/**
 * A postponed timer still wakes the thread at its first time. So a timer that is nearer than this
 * is replaced instead.
 */
const POSTPONED_MS_MIN = 20;

export class TurnTimer {
  readonly #clock: Clock;
  readonly #wake: () => void;
  #timer: Timer | undefined;
  #at = Number.POSITIVE_INFINITY;
  /** The time of the timer before it was postponed. */
  #setFor = 0;

  constructor(clock: Clock, wake: () => void) {
    this.#clock = clock;
    this.#wake = wake;
  }

  /**
   * Sets the time of the next turn, in the clock's time, in place of the one that was set before.
   * Infinity means none.
   */
  set(at: number, now: number): void {
    if (at === this.#at) return;
    // Each message of the leader moves a follower's deadline, mostly to a later time.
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
