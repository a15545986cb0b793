/** An abortable sleep. */
import { setTimeout } from "node:timers/promises";

/** Resolves after `ms`, or as soon as the signal aborts. Never rejects. */
export function abortableSleep(ms: number, signal: AbortSignal): Promise<void> {
  return setTimeout(ms, undefined, { signal }).catch(() => {});
}
