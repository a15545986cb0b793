/**
 * Returns a signal that aborts with `signal`, or after `timeoutMs`. `AbortSignal.timeout()` cannot
 * be used here: `AbortSignal.any()` of Node.js 20 holds it weakly, so a garbage collection cancels it.
 */
export function withTimeLimit(signal: AbortSignal, timeoutMs: number): AbortSignal {
  const limit = new AbortController();
  const expire = (): void => limit.abort(new DOMException("The operation was aborted due to timeout", "TimeoutError"));
  setTimeout(expire, Math.ceil(timeoutMs)).unref();
  return AbortSignal.any([signal, limit.signal]);
}
