/** Checks values against the replicated limits in core/limits.ts. */
import type { KeyInterval } from "../bytes.ts";
import { KEY_BYTES_MAX, TTL_MS_MAX, SESSION_WINDOW_MAX } from "../limits.ts";

/** Minimum idle timeout of a session. Replicated. */
const SESSION_LIFE_MS_MIN = 1_000;
/** Maximum idle timeout of a session: 30 days. After that, the window of a client that never returns is reclaimed. Replicated. */
const SESSION_LIFE_MS_MAX = 2_592_000_000;

/**
 * Returns an equivalent interval whose bounds have at most KEY_BYTES_MAX + 1 bytes. Truncation is
 * safe because the bound remains longer than any key, so every key still sorts on the same side of
 * it.
 */
export function truncateBounds(interval: KeyInterval): KeyInterval {
  const { start, end } = interval;
  if (Math.max(start.length, end?.length ?? 0) <= KEY_BYTES_MAX + 1) return interval;
  return { start: truncateBound(start), end: end === undefined ? undefined : truncateBound(end) };
}

function truncateBound(bound: Uint8Array): Uint8Array {
  // Copy, because a view would retain the whole buffer.
  return bound.length <= KEY_BYTES_MAX + 1 ? bound : Uint8Array.from(bound.subarray(0, KEY_BYTES_MAX + 1));
}

/** Returns whether this is a valid lease TTL: whole milliseconds from 1 to TTL_MS_MAX. */
export function isTtl(ttlMs: number): boolean {
  return Number.isSafeInteger(ttlMs) && ttlMs >= 1 && ttlMs <= TTL_MS_MAX;
}

/**
 * A session ID ends with the batch position of the command that opened it. Members open their
 * sessions at position 0 and clients at this position, so a client cannot interfere with a member's
 * sequenced writes.
 */
export const CLIENT_SESSION_POSITION = 1;

/** Returns whether these are valid parameters for opening a session. */
export function areValidSessionParams({ window, lifeMs }: { readonly window: number; readonly lifeMs: number }): boolean {
  const isWindow = Number.isSafeInteger(window) && window >= 1 && window <= SESSION_WINDOW_MAX;
  return isWindow && Number.isSafeInteger(lifeMs) && lifeMs >= SESSION_LIFE_MS_MIN && lifeMs <= SESSION_LIFE_MS_MAX;
}

export const TOKEN_ID_LENGTH = 16;
