/** Keeps a takeover out of the timeouts of calls that take several steps (docs/decisions/200-wait-out-a-takeover.md). */
import type { Clock, Timer } from "../host/time/clock.ts";
import { SUSPENDED_POLL_MS_MIN } from "./limits.ts";

export interface TakeoverWaits {
  /** The total time for which calls have waited for a node. */
  readonly waitedMs: number;
  /** Shorter timeouts do not wait. */
  readonly minTimeoutMs: number;
}

/** Adds Clock.forTimeout(). */
export function withTakeoverWaits(clock: Clock, waits: TakeoverWaits): Clock {
  const now = (): number => clock.now() - waits.waitedMs;
  const setTimer = (delayMs: number, callback: () => void): Timer => {
    const dueAt = now() + delayMs;
    const check = (): void => {
      if (now() >= dueAt) callback();
      else timer = clock.setTimer(Math.max(SUSPENDED_POLL_MS_MIN, dueAt - now()), check);
    };
    let timer = clock.setTimer(delayMs, check);
    return { cancel: () => timer.cancel() };
  };
  const suspendable = { ...clock, now, setTimer };
  return { ...clock, forTimeout: (timeoutMs) => (timeoutMs >= waits.minTimeoutMs ? suspendable : clock) };
}
