/**
 * Multiplexes abort listeners for signals shared by many calls. Node.js warns when a signal has
 * more than ten listeners, and an engine must not print anything, so each signal gets just one.
 */

const heard: WeakMap<AbortSignal, Set<() => void>> = new WeakMap();

/**
 * Calls `onAbort` once when the signal aborts. The signal must not be aborted already. Undo with
 * forgetAbort().
 */
export function onAbortOf(signal: AbortSignal, onAbort: () => void): void {
  const known = heard.get(signal);
  if (known !== undefined) {
    known.add(onAbort);
    return;
  }
  const listeners = new Set([onAbort]);
  heard.set(signal, listeners);
  signal.addEventListener("abort", tellAll, { once: true });
}

/** Removes a listener. No-op if it was never added, has fired, or was already removed. */
export function forgetAbort(signal: AbortSignal, onAbort: () => void): void {
  const listeners = heard.get(signal);
  if (listeners === undefined || !listeners.delete(onAbort) || listeners.size > 0) return;
  heard.delete(signal);
  signal.removeEventListener("abort", tellAll);
}

function tellAll(this: AbortSignal): void {
  const listeners = heard.get(this) ?? [];
  heard.delete(this);
  for (const onAbort of listeners) onAbort();
}
