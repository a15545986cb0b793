/** Keeps idle connections from holding up an HTTP server that is closing. */
import type { Undo } from "../async/cancellation.ts";
import type { Clock, Timer } from "../time/clock.ts";
import { IDLE_CONNECTION_SWEEP_INTERVAL_MS } from "../limits.ts";

/**
 * A server that closes waits for its connections, but keeps alive those that were busy at that moment. Once it has stopped
 * listening, this ends each of them after its response, until the returned function is called.
 */
export function sweepIdleConnections(clock: Clock, server: { readonly listening: boolean; closeIdleConnections?(): void }): Undo {
  let timer: Timer;
  const sweep = (): void => {
    if (!server.listening) server.closeIdleConnections?.();
    timer = clock.setTimer(IDLE_CONNECTION_SWEEP_INTERVAL_MS, sweep);
    timer.unref?.();
  };
  sweep();
  return () => timer.cancel();
}
