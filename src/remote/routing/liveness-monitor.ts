/**
 * Detects a connection that is dead but not closed, because the member hangs or its machine or the
 * network is down. Silence is measured in timer ticks rather than by the clock, so that time during
 * which the application was blocked does not count against the member.
 */
import type { Clock, Timer } from "../../host/time/clock.ts";
import type { MemberConnection } from "./member-connection.ts";

/** Checks per `pingTimeoutMs` or `connectTimeoutMs`, whichever is shorter. */
const LIVENESS_CHECKS_PER_TIMEOUT = 10;
/** A ping may take this much of the connect timeout while calls are waiting. The rest is left for the next connection. */
const LIVENESS_PING_TIMEOUT_FRACTION = 0.6;

export interface LivenessOptions {
  readonly clock: Clock;
  readonly pingTimeoutMs: number;
  readonly connectTimeoutMs: number;
}

/** `isAwaited` returns whether calls are waiting on the connection. Call the result to stop. */
export function monitorLiveness(
  connection: MemberConnection,
  options: LivenessOptions,
  isAwaited: () => boolean,
  onDead: () => void,
): () => void {
  const { clock, pingTimeoutMs, connectTimeoutMs } = options;
  const intervalMs = Math.min(pingTimeoutMs, connectTimeoutMs) / LIVENESS_CHECKS_PER_TIMEOUT;
  let { bytesReceived: receivedCount } = connection;
  let silentMs = 0;
  let sincePingMs = 0;
  let isPingPending = false;
  const check = (): void => {
    sincePingMs += intervalMs;
    silentMs = connection.bytesReceived === receivedCount ? silentMs + intervalMs : 0;
    isPingPending &&= silentMs > 0;
    receivedCount = connection.bytesReceived;
    const isPingLate = isPingPending && isAwaited() && sincePingMs >= connectTimeoutMs * LIVENESS_PING_TIMEOUT_FRACTION;
    if (isPingLate || silentMs + intervalMs >= pingTimeoutMs) return onDead();
    timer = clock.setTimer(intervalMs, check);
    // etcd reports its leader only on request, so ping periodically even while responses are
    // arriving.
    const isPingDue = sincePingMs >= pingTimeoutMs / 3 || !connection.status.ready || (silentMs > 0 && isAwaited());
    if (isPingPending || !isPingDue) return;
    isPingPending = true;
    sincePingMs = 0;
    connection.ping();
  };
  let timer: Timer = clock.setTimer(intervalMs, check);
  return () => timer.cancel();
}
