/**
 * Limits on the resources that a peer may consume. Each is an option with a default, and its
 * comment says what happens when it is reached. Byte counts refer to memory held on the peer's
 * behalf. Timeouts are checked at least once per second, or four times per shortest timeout.
 */
import { TIMER_MS_MAX } from "../../host/clock.ts";

/** The limits of one HTTP/2 connection and its streams. */
export interface Http2Limits {
  /**
   * Maximum number of streams that the peer may have open (SETTINGS_MAX_CONCURRENT_STREAMS).
   * Further ones are refused with REFUSED_STREAM.
   */
  readonly concurrentStreamsMax: number;
  /** The stream flow-control window: how many unread bytes the peer may send. */
  readonly streamWindowBytes: number;
  /**
   * The connection flow-control window. It is replenished when bytes arrive rather than when they
   * are read, so that one unread stream does not block the others.
   */
  readonly connectionWindowBytes: number;
  /**
   * Number of unread bytes above which the connection's window shrinks. Together with
   * connectionWindowBytes, this bounds a connection's unread bytes.
   */
  readonly unreadBytesMax: number;
  /**
   * Maximum decoded header list size (SETTINGS_MAX_HEADER_LIST_SIZE). A call that exceeds it fails,
   * and the excess is not stored.
   */
  readonly headerListBytesMax: number;
  /**
   * Maximum encoded header block size: HEADERS plus its CONTINUATION frames. Exceeding it closes
   * the connection with ENHANCE_YOUR_CALM.
   */
  readonly headerBlockBytesMax: number;
  /**
   * Maximum number of CONTINUATION frames per block. Exceeding it closes the connection with
   * ENHANCE_YOUR_CALM.
   */
  readonly continuationFramesMax: number;
  /**
   * Burst size and per-second rate for overhead frames from the peer: PING, SETTINGS, PRIORITY,
   * WINDOW_UPDATE, empty DATA, unknown frames, and frames for closed streams. Each frame that does
   * useful work earns one more.
   *
   * Compressed messages count too: expansion up to 64 times is free, and each further 256 KiB
   * counts as one frame. Exceeding the limit closes the connection with ENHANCE_YOUR_CALM.
   */
  readonly controlFramesBurst: number;
  readonly controlFramesPerSecond: number;
  /**
   * Burst size and per-second rate for stream resets that the peer sends or provokes. Each call
   * that ends normally earns one more. Exceeding the limit closes the connection with
   * ENHANCE_YOUR_CALM.
   *
   * The burst should be at least concurrentStreamsMax, or a client that cancels all its calls
   * together looks like an attacker.
   */
  readonly resetsBurst: number;
  readonly resetsPerSecond: number;
  /**
   * Thresholds for bytes waiting to be written to the socket. Above the first, data is held in its
   * stream. Above the second, a server stops reading and a client closes the connection. This is
   * checked after each read, so the responses to one read may overshoot it.
   */
  readonly outputBytesHigh: number;
  readonly outputBytesMax: number;
  /**
   * Maximum bytes queued across a connection's streams, waiting for a window or the socket. Above
   * this, a stream that sends more is reset with ENHANCE_YOUR_CALM.
   */
  readonly sendQueueBytesMax: number;
  /** Timeout from the first byte to the peer's SETTINGS, and from our SETTINGS to their acknowledgment. */
  readonly handshakeTimeoutMs: number;
  /**
   * Timeout from HEADERS without END_HEADERS to the last CONTINUATION, and from a frame's first
   * byte to its last.
   */
  readonly frameTimeoutMs: number;
  /**
   * The connection is destroyed if the socket completes no write for this long. A gracefully closed
   * connection gets the same time to deliver its last bytes.
   */
  readonly writeTimeoutMs: number;
  /** A stream with queued data is reset with CANCEL if the peer grants it no window for this long. */
  readonly windowTimeoutMs: number;
  /** Time without any received bytes after which a PING is sent. 0 disables keepalive. */
  readonly keepaliveTimeMs: number;
  /** How long to wait for the PING's acknowledgment, or any other byte, before destroying the connection. */
  readonly keepaliveTimeoutMs: number;
}

/** The defaults for servers and clients. */
export const HTTP2_LIMITS: Http2Limits = {
  concurrentStreamsMax: 1000,
  streamWindowBytes: 262_144,
  connectionWindowBytes: 1_048_576,
  unreadBytesMax: 8_388_608,
  headerListBytesMax: 16_384,
  headerBlockBytesMax: 32_768,
  continuationFramesMax: 16,
  controlFramesBurst: 2000,
  controlFramesPerSecond: 200,
  resetsBurst: 1000,
  resetsPerSecond: 100,
  outputBytesHigh: 131_072,
  outputBytesMax: 1_048_576,
  sendQueueBytesMax: 67_108_864,
  handshakeTimeoutMs: 10_000,
  frameTimeoutMs: 10_000,
  writeTimeoutMs: 30_000,
  windowTimeoutMs: 300_000,
  keepaliveTimeMs: 60_000,
  keepaliveTimeoutMs: 20_000,
};

const TIMEOUT_RANGE: readonly [number, number] = [1, Number.MAX_SAFE_INTEGER];

/**
 * Allowed ranges, where they differ from 0 to the maximum safe integer. A timeout of 0 would expire
 * immediately, so 0 is rejected unless it means "never".
 */
const RANGES: Readonly<Partial<Record<keyof Http2Limits, readonly [number, number]>>> = {
  // A client may use the default window size until it has read our SETTINGS.
  streamWindowBytes: [65_535, 2_147_483_647],
  connectionWindowBytes: [65_535, 2_147_483_647],
  concurrentStreamsMax: [1, 4_294_967_295],
  headerListBytesMax: [1, 4_294_967_295],
  // Each handshake is charged for two SETTINGS frames.
  controlFramesBurst: [4, Number.MAX_SAFE_INTEGER],
  outputBytesHigh: [1, Number.MAX_SAFE_INTEGER],
  outputBytesMax: [1, Number.MAX_SAFE_INTEGER],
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
