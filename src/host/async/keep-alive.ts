/** Keeps the process alive for work whose own timers and sockets do not. */
import { createNodeClock } from "../time/node-clock.ts";

/** Keeps the process alive until `work` has settled, and settles like it. */
export function keepAliveUntil<T>(work: Promise<T>): Promise<T> {
  const timer = createNodeClock().setTimer(Number.POSITIVE_INFINITY, () => {});
  return work.finally(() => timer.cancel());
}
