/** Lets one loop sleep until something changes. Notifications within a tick are coalesced. */
import type { Clock, Timer } from "../../host/clock.ts";
import { SCHEDULE_CLOCK_POLL_MS } from "../limits.ts";

export class Wakeup {
  readonly #clock: Clock;
  #isPending = false;
  #resolve: (() => void) | undefined;
  #timer: Timer | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  notify(): void {
    if (this.#isPending) return;
    this.#isPending = true;
    if (this.#resolve !== undefined) this.#wakeSoon();
  }

  /**
   * Resolves at the end of a tick with a notification, or after `ms`. It may resolve earlier, because
   * deadlines come from the wall clock, whose steps a timer would miss.
   */
  wait(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.#resolve = resolve;
      if (this.#isPending || ms <= 0) this.#wakeSoon();
      else if (Number.isFinite(ms)) this.#timer = this.#clock.setTimer(Math.min(ms, SCHEDULE_CLOCK_POLL_MS), () => this.notify());
    });
  }

  #wakeSoon(): void {
    const resolve = this.#resolve!;
    this.#resolve = undefined;
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#clock.defer(() => {
      this.#isPending = false;
      resolve();
    });
  }
}
