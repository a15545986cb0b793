/**
 * Waits for wall-clock times. Timers follow the monotonic clock and miss a step of the wall clock,
 * so it has to be polled. All waiters share one timer, and a poll allocates nothing per waiter.
 */
import type { Clock, Timer } from "../../../host/time/clock.ts";
import type { Cancellation } from "../../../host/async/cancellation.ts";
import { SCHEDULE_CLOCK_POLL_MS } from "../limits.ts";

interface Poller {
  readonly waiters: Set<(wallTime: number) => void>;
  timer?: Timer;
}

const pollers = new WeakMap<Clock, Poller>();

/** Resolves at the first poll whose time `isDone` accepts, or earlier if canceled. */
export function pollWallClock(clock: Clock, cancellation: Cancellation, isDone: (wallTime: number) => boolean): Promise<void> {
  if (cancellation.isCancelled()) return Promise.resolve();
  const poller = pollers.get(clock) ?? startPoller(clock);
  return new Promise((resolve) => {
    const finish = (): void => {
      undo();
      poller.waiters.delete(waiter);
      resolve();
      if (poller.waiters.size > 0) return;
      poller.timer?.cancel();
      pollers.delete(clock);
    };
    const waiter = (wallTime: number): void => void (isDone(wallTime) && finish());
    poller.waiters.add(waiter);
    const undo = cancellation.onCancel(finish);
  });
}

function startPoller(clock: Clock): Poller {
  const poller: Poller = { waiters: new Set() };
  const poll = (): void => {
    poller.timer = clock.setTimer(SCHEDULE_CLOCK_POLL_MS, poll);
    const wallTime = clock.wallNow();
    for (const waiter of poller.waiters) waiter(wallTime);
  };
  poller.timer = clock.setTimer(SCHEDULE_CLOCK_POLL_MS, poll);
  pollers.set(clock, poller);
  return poller;
}
