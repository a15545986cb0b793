/** Waits that a signal ends early. */
import { setTimeout as sleep } from "node:timers/promises";
import { TIMER_MS_MAX } from "../host/time/clock.ts";

/** Resolves after `ms`, or as soon as the signal aborts. Never rejects. */
export function abortableSleep(ms: number, signal: AbortSignal): Promise<void> {
  return sleep(ms, undefined, { signal }).catch(() => {});
}

/** Returns a signal that aborts with `signal`, or after `timeoutMs`. */
export function withTimeoutSignal(signal: AbortSignal, timeoutMs: number): AbortSignal {
  return AbortSignal.any([signal, AbortSignal.timeout(Math.min(Math.ceil(timeoutMs), TIMER_MS_MAX))]);
}
