/**
 * Detects a connection that is dead but not closed, because the member hangs or its machine or the
 * network is down. Silence is measured in timer ticks rather than by the clock, so that time during
 * which the application was blocked does not count against the member.
 */
import type { Clock, Timer } from "../../host/clock.ts";
import type { MemberLink } from "./link.ts";

/** Number of checks per `silenceMsMax` or `connectTimeoutMs`, whichever is shorter. */
const LOOKS = 10;
/**
 * Fraction of the connect timeout that a ping may take while calls are waiting. The rest is left
 * for the next connection.
 */
const PING_SHARE = 0.6;

export interface SilenceOptions {
  readonly clock: Clock;
  readonly silenceMsMax: number;
  readonly connectTimeoutMs: number;
}

/**
 * `isAwaited` returns whether calls are waiting on the connection. Returns a function that stops
 * monitoring.
 */
export function watchSilence(
  link: MemberLink,
  options: SilenceOptions,
  isAwaited: () => boolean,
  onDead: () => void,
): () => void {
  const { clock, silenceMsMax, connectTimeoutMs } = options;
  const lookMs = Math.min(silenceMsMax, connectTimeoutMs) / LOOKS;
  let { heard } = link;
  let silentMs = 0;
  let sincePingMs = 0;
  let isPinged = false;
  const look = (): void => {
    sincePingMs += lookMs;
    silentMs = link.heard === heard ? silentMs + lookMs : 0;
    isPinged &&= silentMs > 0;
    heard = link.heard;
    if (silentMs + lookMs >= silenceMsMax || (isPinged && isAwaited() && sincePingMs >= connectTimeoutMs * PING_SHARE))
      return onDead();
    timer = clock.setTimer(lookMs, look);
    // etcd reports its leader only on request, so ping periodically even while responses are
    // arriving.
    const isDue = sincePingMs >= silenceMsMax / 3 || !link.status.ready || (silentMs > 0 && isAwaited());
    if (isPinged || !isDue) return;
    isPinged = true;
    sincePingMs = 0;
    link.ping();
  };
  let timer: Timer = clock.setTimer(lookMs, look);
  return () => timer.cancel();
}
