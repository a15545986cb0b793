/**
 * The limits on what a peer may use. Every limit is an option with a default. Its comment says
 * what happens when the limit is reached. Numbers of bytes are memory that is held for the peer.
 * Times are checked at least once a second, or four times within the shortest of them.
 */
import { TIMER_MS_MAX } from "../../host/clock.ts";

/** The limits of one HTTP/2 connection and its streams. */
export interface Http2Limits {
  /**
   * How many streams the peer may have open at the same time (SETTINGS_MAX_CONCURRENT_STREAMS).
   * Further ones are refused with REFUSED_STREAM.
   */
  readonly concurrentStreamsMax: number;
  /** The window of a stream: how many bytes the peer may send before they are read. */
  readonly streamWindowBytes: number;
  /**
   * The window of the connection. It grows again when bytes arrive, not when they are read. So a
   * stream that nobody reads does not stop the others.
   */
  readonly connectionWindowBytes: number;
  /**
   * How many unread bytes a connection may have before its window shrinks. Together with
   * connectionWindowBytes, this bounds the unread bytes of a connection.
   */
  readonly unreadBytesMax: number;
  /**
   * The size of the largest list of headers, after decoding (SETTINGS_MAX_HEADER_LIST_SIZE). A
   * call with a larger one fails, and the excess is not stored.
   */
  readonly headerListBytesMax: number;
  /**
   * The size of the largest header block before decoding, which is HEADERS with its CONTINUATION
   * frames. A larger one closes the connection with ENHANCE_YOUR_CALM.
   */
  readonly headerBlockBytesMax: number;
  /**
   * The number of CONTINUATION frames for one block. Further ones close the connection with
   * ENHANCE_YOUR_CALM.
   */
  readonly continuationFramesMax: number;
  /**
   * How many frames that do no work the peer may send: at once, and for each second. These are
   * PING, SETTINGS, PRIORITY, WINDOW_UPDATE, empty DATA, unknown frames, and frames for closed
   * streams. Each frame that does work allows one more.
   *
   * Compressed messages count too. A message may become 64 times as large for free. Each further
   * 256 KiB counts as one frame. Above the limit, the connection is closed with ENHANCE_YOUR_CALM.
   */
  readonly controlFramesBurst: number;
  readonly controlFramesPerSecond: number;
  /**
   * How many streams the peer may reset, or make this side reset: at once, and for each second.
   * Each call that ends normally allows one more. Above the limit, the connection is closed with
   * ENHANCE_YOUR_CALM.
   *
   * The value should not be below concurrentStreamsMax. Otherwise a client that cancels all its
   * calls at the same time looks like an attacker.
   */
  readonly resetsBurst: number;
  readonly resetsPerSecond: number;
  /**
   * How many bytes may wait to be written to the socket. Above the first value, data waits in its
   * stream. Above the second, a server stops reading, and a client closes the connection. This is
   * checked after each read, so the answers to one read may exceed it.
   */
  readonly outputBytesHigh: number;
  readonly outputBytesMax: number;
  /**
   * How many bytes may wait in all streams of a connection, for windows or for the socket. Above
   * this, a stream that sends more is reset with ENHANCE_YOUR_CALM.
   */
  readonly sendQueueBytesMax: number;
  /**
   * The time from the first byte to the peer's SETTINGS, and from our SETTINGS to their
   * acknowledgement.
   */
  readonly handshakeTimeoutMs: number;
  /**
   * The time from HEADERS without END_HEADERS to the last CONTINUATION, and from the first byte of
   * a frame to its last.
   */
  readonly frameTimeoutMs: number;
  /**
   * How long the socket may go without finishing a write. Then the connection is destroyed. A
   * connection that has ended normally has the same time to deliver its last bytes.
   */
  readonly writeTimeoutMs: number;
  /**
   * How long the peer may leave a stream with waiting data without a window. Then the stream is
   * reset with CANCEL.
   */
  readonly windowTimeoutMs: number;
  /** After this time without any received byte, a PING is sent. 0 means never. */
  readonly keepaliveTimeMs: number;
  /**
   * How long to wait for an answer to the PING, or for any other byte. Then the connection is
   * destroyed.
   */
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

const TIMEOUT: readonly [number, number] = [1, Number.MAX_SAFE_INTEGER];

/**
 * The lowest and highest values that are allowed, if they are not 0 and the largest whole number.
 * A timeout of 0 would pass at once. So 0 is refused unless it means "never".
 */
const RANGES: Readonly<Partial<Record<keyof Http2Limits, readonly [number, number]>>> = {
  // A client may use the default size until it has read our settings.
  streamWindowBytes: [65_535, 2_147_483_647],
  connectionWindowBytes: [65_535, 2_147_483_647],
  concurrentStreamsMax: [1, 4_294_967_295],
  headerListBytesMax: [1, 4_294_967_295],
  // Each handshake has two SETTINGS frames that are charged.
  controlFramesBurst: [4, Number.MAX_SAFE_INTEGER],
  outputBytesHigh: [1, Number.MAX_SAFE_INTEGER],
  outputBytesMax: [1, Number.MAX_SAFE_INTEGER],
  handshakeTimeoutMs: TIMEOUT,
  frameTimeoutMs: TIMEOUT,
  writeTimeoutMs: [1, TIMER_MS_MAX],
  windowTimeoutMs: TIMEOUT,
  keepaliveTimeoutMs: TIMEOUT,
};

/**
 * Returns the value of an option, or `otherwise` if it is undefined. Throws RangeError if it is
 * not a whole number in the range.
 */
export function wholeNumber(
  name: string,
  value: number | undefined,
  otherwise: number,
  min = 0,
  max: number = Number.MAX_SAFE_INTEGER,
): number {
  if (value === undefined) return otherwise;
  if (!Number.isInteger(value) || value < min || value > max) {
    throw new RangeError(`${name} must be a whole number from ${min} to ${max}, not ${value}`);
  }
  return value;
}

/**
 * Returns the given limits, and defaults for the others. Throws RangeError if one is not a whole
 * number in its range.
 */
export function resolveHttp2Limits(given: Partial<Http2Limits> | undefined): Http2Limits {
  if (given === undefined) return HTTP2_LIMITS;
  const limits: Record<keyof Http2Limits, number> = { ...HTTP2_LIMITS };
  for (const key of Object.keys(HTTP2_LIMITS) as (keyof Http2Limits)[]) {
    const [min, max] = RANGES[key] ?? [0, Number.MAX_SAFE_INTEGER];
    limits[key] = wholeNumber(key, given[key], limits[key], min, max);
  }
  return limits;
}

/**
 * Returns the interval at which timeouts have to be checked. `timeoutMs` is a further timeout
 * besides those in the limits.
 */
export function sweepIntervalMs(limits: Http2Limits, timeoutMs = 0): number {
  const { handshakeTimeoutMs, frameTimeoutMs, writeTimeoutMs, windowTimeoutMs, keepaliveTimeMs, keepaliveTimeoutMs } = limits;
  let least = 4000;
  for (const ms of [
    handshakeTimeoutMs,
    frameTimeoutMs,
    writeTimeoutMs,
    windowTimeoutMs,
    keepaliveTimeMs,
    keepaliveTimeoutMs,
    timeoutMs,
  ]) {
    if (ms > 0 && ms < least) least = ms;
  }
  return Math.max(5, Math.floor(least / 4));
}
