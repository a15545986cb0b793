/** Waits that a signal ends early. */
import { setTimeout as sleep } from "node:timers/promises";
import { TIMER_MS_MAX } from "../host/time/clock.ts";

/** Resolves after `ms`, or as soon as the signal aborts. Never rejects. */
export function abortableSleep(ms: number, signal: AbortSignal): Promise<void> {
  return sleep(ms, undefined, { signal }).catch(() => {});
}

/**
 * Returns a signal that aborts with `signal`, or after `timeoutMs`. `AbortSignal.timeout()` cannot
 * be used here: `AbortSignal.any()` of Node.js 20 holds it weakly, so a garbage collection cancels it.
 */
export function withTimeoutSignal(signal: AbortSignal, timeoutMs: number): AbortSignal {
  const controller = new AbortController();
  const expire = (): void => controller.abort(new DOMException("The operation was aborted due to timeout", "TimeoutError"));
  setTimeout(expire, Math.min(Math.ceil(timeoutMs), TIMER_MS_MAX)).unref();
  return AbortSignal.any([signal, controller.signal]);
}
