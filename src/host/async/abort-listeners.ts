/**
 * Multiplexes abort listeners for signals shared by many calls. addEventListener() scans all of a signal's listeners, which
 * takes quadratic time for a burst of calls, so each signal gets a single shared listener.
 */

const listenersBySignal: WeakMap<AbortSignal, Set<() => void>> = new WeakMap();

/**
 * Calls `onAbort` once when the signal aborts. The signal must not be aborted already. Undo with
 * removeSharedAbortListener().
 */
export function addSharedAbortListener(signal: AbortSignal, onAbort: () => void): void {
  const existing = listenersBySignal.get(signal);
  if (existing !== undefined) {
    existing.add(onAbort);
    return;
  }
  const listeners = new Set([onAbort]);
  listenersBySignal.set(signal, listeners);
  signal.addEventListener("abort", notifyListeners, { once: true });
}

/** Removes a listener. No-op if it was never added, has fired, or was already removed. */
export function removeSharedAbortListener(signal: AbortSignal, onAbort: () => void): void {
  const listeners = listenersBySignal.get(signal);
  if (listeners === undefined || !listeners.delete(onAbort) || listeners.size > 0) return;
  listenersBySignal.delete(signal);
  signal.removeEventListener("abort", notifyListeners);
}

function notifyListeners(this: AbortSignal): void {
  const listeners = listenersBySignal.get(this) ?? [];
  listenersBySignal.delete(this);
  for (const onAbort of listeners) onAbort();
}
