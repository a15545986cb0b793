/**
 * Notices that a link is dead although nothing has closed it. The member may hang, or its machine
 * or the network may be gone. The silence is measured by counting the checks of a timer, and not by
 * the clock. So a time in which the application was blocked does not count against the member.
 */
import type { Clock, Timer } from "../../host/clock.ts";
import type { MemberLink } from "./link.ts";

/** The link is checked this many times within `silenceMsMax` or `connectTimeoutMs`, if shorter. */
const LOOKS = 10;
/** While calls wait, a ping may take this part of the connect timeout. The rest is for the next link. */
const PING_SHARE = 0.6;

export interface SilenceOptions {
  readonly clock: Clock;
  readonly silenceMsMax: number;
  readonly connectTimeoutMs: number;
}

/** `isAwaited` tells whether calls wait for the link. Returns the function that ends the watching. */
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
    // An etcd tells its leader only when it is asked. So pings also leave while answers come.
    const isDue = sincePingMs >= silenceMsMax / 3 || !link.status.ready || (silentMs > 0 && isAwaited());
    if (isPinged || !isDue) return;
    isPinged = true;
    sincePingMs = 0;
    link.ping();
  };
  let timer: Timer = clock.setTimer(lookMs, look);
  return () => timer.cancel();
}
