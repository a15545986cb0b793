/**
 * Measures a thread's event-loop delay as the lateness of a timer. Node.js's monitorEventLoopDelay() fires at a fixed rate,
 * whereas this timer slows down while the thread is idle. A blockage is underestimated by up to one interval.
 */
import type { Clock, Timer } from "../time/clock.ts";

/** Interval of the timer that measures event-loop delay on a busy thread, and on an idle one. */
const EVENT_LOOP_PROBE_BUSY_MS = 50;
const EVENT_LOOP_PROBE_IDLE_MS = 500;
/** Utilization above which a thread counts as busy. Heartbeats and the timer itself stay below it on a slow machine. */
const EVENT_LOOP_BUSY_FRACTION = 0.05;

export class EventLoopProbe {
  /** When the timer should fire. Infinity if it is not running. */
  dueAt: number = Number.POSITIVE_INFINITY;
  readonly #clock: Clock;
  readonly #onDelay: (delayMs: number, now: number) => void;
  #timer: Timer | undefined;
  #armedAt = 0;
  #busyMs = 0;

  /** Does nothing on a clock that has no real event loop. Never keeps the process alive. */
  constructor(clock: Clock, onDelay: (delayMs: number, now: number) => void) {
    this.#clock = clock;
    this.#onDelay = onDelay;
    if (clock.busyMs !== undefined) this.#arm();
  }

  stop(): void {
    this.#timer?.cancel();
    this.dueAt = Number.POSITIVE_INFINITY;
  }

  #arm(): void {
    const now = this.#clock.now();
    const busyMs = this.#clock.busyMs!();
    const isBusy = this.#armedAt === 0 || busyMs - this.#busyMs > (now - this.#armedAt) * EVENT_LOOP_BUSY_FRACTION;
    const intervalMs = isBusy ? EVENT_LOOP_PROBE_BUSY_MS : EVENT_LOOP_PROBE_IDLE_MS;
    this.#armedAt = now;
    this.#busyMs = busyMs;
    this.dueAt = now + intervalMs;
    this.#timer = this.#clock.setTimer(intervalMs, this.#onTimer);
    this.#timer.unref?.();
  }

  readonly #onTimer = (): void => {
    const now = this.#clock.now();
    const delayMs = now - this.dueAt;
    this.#arm();
    this.#onDelay(delayMs, now);
  };
}
