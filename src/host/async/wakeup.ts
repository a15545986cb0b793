/** Lets one loop sleep until something changes. Notifications within a tick are coalesced. */
import type { Clock, Timer } from "../time/clock.ts";

export class Wakeup {
  readonly #clock: Clock;
  #isPending = false;
  #resolve: (() => void) | undefined;
  #timer: Timer | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Ends the current wait, or else the next one. */
  notify(): void {
    if (this.#isPending) return;
    this.#isPending = true;
    if (this.#resolve !== undefined) this.#wakeSoon();
  }

  /** Resolves at the end of a tick with a notification, or after `ms`, which may be Infinity. Does not keep the process alive. */
  wait(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.#resolve = resolve;
      if (this.#isPending || ms <= 0) this.#wakeSoon();
      else if (Number.isFinite(ms)) this.#timer = this.#clock.setTimer(ms, () => this.notify());
      this.#timer?.unref?.();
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
