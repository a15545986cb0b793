/** A timed wait for one loop, which other code can end early. */
import type { Clock } from "../../host/clock.ts";

export class Alarm {
  readonly #clock: Clock;
  #wake: (() => void) | undefined;
  #hasRung = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Resolves after the delay, or at once if ring() was called since the last wait. It does not keep the process alive. */
  async wait(delayMs: number): Promise<void> {
    if (!this.#hasRung) {
      const timer = delayMs === Number.POSITIVE_INFINITY ? undefined : this.#clock.setTimer(delayMs, () => this.ring());
      timer?.unref?.();
      await new Promise<void>((resolve) => (this.#wake = resolve));
      timer?.cancel();
    }
    this.#hasRung = false;
  }

  ring(): void {
    this.#hasRung = true;
    this.#wake?.();
  }
}
