/**
 * Limits on the resources that a peer may consume. Each is an option with a default, and its
 * comment says what happens when it is reached. Byte counts refer to memory held on the peer's
 * behalf. Timeouts are checked at least once per second, or four times per shortest timeout.
 */
import { TIMER_MS_MAX } from "../../host/clock.ts";
import { type Http2Limits, HTTP2_LIMITS } from "../limits.ts";

const TIMEOUT_RANGE: readonly [number, number] = [1, Number.MAX_SAFE_INTEGER];

/**
 * Allowed ranges, where they differ from 0 to the maximum safe integer. A timeout of 0 would expire
 * immediately, so 0 is rejected unless it means "never".
 */
const RANGES: Readonly<Partial<Record<keyof Http2Limits, readonly [number, number]>>> = {
  // A client may use the default window size until it has read our SETTINGS.
  streamWindowBytes: [65_535, 2_147_483_647],
  connectionWindowBytes: [65_535, 2_147_483_647],
  maxConcurrentStreams: [1, 4_294_967_295],
  maxHeaderListBytes: [1, 4_294_967_295],
  // Each handshake is charged for two SETTINGS frames.
  controlFramesBurst: [4, Number.MAX_SAFE_INTEGER],
  outputBytesHigh: [1, Number.MAX_SAFE_INTEGER],
  maxOutputBytes: [1, Number.MAX_SAFE_INTEGER],
  handshakeTimeoutMs: TIMEOUT_RANGE,
  frameTimeoutMs: TIMEOUT_RANGE,
  writeTimeoutMs: [1, TIMER_MS_MAX],
  windowTimeoutMs: TIMEOUT_RANGE,
  keepaliveTimeoutMs: TIMEOUT_RANGE,
};

/**
 * Returns an option's value, or `defaultValue` if it is undefined. Throws RangeError unless it is an
 * integer in range.
 */
export function resolveIntegerOption(
  name: string,
  value: number | undefined,
  defaultValue: number,
  min = 0,
  max: number = Number.MAX_SAFE_INTEGER,
): number {
  if (value === undefined) return defaultValue;
  if (!Number.isInteger(value) || value < min || value > max) {
    throw new RangeError(`${name} must be an integer from ${min} to ${max}, got ${value}`);
  }
  return value;
}

/** Merges the given limits with the defaults. Throws RangeError unless each is an integer in its range. */
export function resolveHttp2Limits(overrides: Partial<Http2Limits> | undefined): Http2Limits {
  if (overrides === undefined) return HTTP2_LIMITS;
  const limits: Record<keyof Http2Limits, number> = { ...HTTP2_LIMITS };
  for (const key of Object.keys(HTTP2_LIMITS) as (keyof Http2Limits)[]) {
    const [min, max] = RANGES[key] ?? [0, Number.MAX_SAFE_INTEGER];
    limits[key] = resolveIntegerOption(key, overrides[key], limits[key], min, max);
  }
  return limits;
}

/**
 * Returns the interval at which timeouts must be checked. `timeoutMs` is an additional timeout to
 * take into account.
 */
export function sweepIntervalMs(limits: Http2Limits, timeoutMs = 0): number {
  const { handshakeTimeoutMs, frameTimeoutMs, writeTimeoutMs, windowTimeoutMs, keepaliveTimeMs, keepaliveTimeoutMs } = limits;
  let shortestMs = 4000;
  for (const ms of [
    handshakeTimeoutMs,
    frameTimeoutMs,
    writeTimeoutMs,
    windowTimeoutMs,
    keepaliveTimeMs,
    keepaliveTimeoutMs,
    timeoutMs,
  ]) {
    if (ms > 0 && ms < shortestMs) shortestMs = ms;
  }
  return Math.max(5, Math.floor(shortestMs / 4));
}
