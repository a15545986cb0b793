/** Keeps a takeover out of the default timeout of calls that take several steps. */
import type { Clock, Timer } from "../host/time/clock.ts";
import { SUSPENDED_POLL_MS_MIN } from "./limits.ts";

/** Adds Clock.suspendable. `waits` has the total time for which calls have waited for a node. */
export function withTakeoverWaits(clock: Clock, waits: { readonly waitedMs: number }): Clock {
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
  return { ...clock, suspendable: { ...clock, now, setTimer, isSuspendable: true } };
}
