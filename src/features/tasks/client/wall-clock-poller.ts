/**
 * Waits for wall-clock times. Timers follow the monotonic clock and miss a step of the wall clock,
 * so it has to be polled. All waiters share one timer, and a poll allocates nothing per waiter.
 */
import type { Clock, Timer } from "../../../host/time/clock.ts";
import type { CancelListener, Cancellation, Undo } from "../../../host/async/cancellation.ts";
import { SCHEDULE_CLOCK_POLL_MS } from "../limits.ts";

/** Wall-clock times. `until` is exclusive. */
interface Period {
  readonly from: number;
  readonly until: number;
}

const pollers = new WeakMap<Clock, Poller>();

/** Resolves at the first poll whose time is outside the period, or earlier if canceled. */
export function pollWallClock(clock: Clock, cancellation: Cancellation, period: Period): Promise<void> {
  if (cancellation.isCancelled()) return Promise.resolve();
  const poller = pollers.getOrInsertComputed(clock, () => new Poller(clock));
  return new Promise((resolve) => poller.add(new Waiter(poller, period, cancellation, resolve)));
}

/** Every idle schedule has one. It takes half the memory of the equivalent closures. */
class Waiter implements CancelListener {
  readonly #poller: Poller;
  readonly #period: Period;
  readonly #resolve: () => void;
  readonly #undo: Undo;

  constructor(poller: Poller, period: Period, cancellation: Cancellation, resolve: () => void) {
    this.#poller = poller;
    this.#period = period;
    this.#resolve = resolve;
    this.#undo = cancellation.onCancel(this);
  }

  onPoll(wallTime: number): void {
    if (wallTime < this.#period.from || wallTime >= this.#period.until) this.#finish();
  }

  onCancelled(): void {
    this.#finish();
  }

  #finish(): void {
    this.#undo();
    this.#poller.remove(this);
    this.#resolve();
  }
}

class Poller {
  readonly #clock: Clock;
  readonly #waiters = new Set<Waiter>();
  #timer: Timer | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  add(waiter: Waiter): void {
    if (this.#waiters.size === 0) this.#pollLater();
    this.#waiters.add(waiter);
  }

  remove(waiter: Waiter): void {
    this.#waiters.delete(waiter);
    if (this.#waiters.size === 0) this.#timer?.cancel();
  }

  #pollLater(): void {
    this.#timer = this.#clock.setTimer(SCHEDULE_CLOCK_POLL_MS, () => {
      this.#pollLater();
      const wallTime = this.#clock.wallNow();
      for (const waiter of this.#waiters) waiter.onPoll(wallTime);
    });
  }
}
