/**
 * Enforces a connection's timeouts: handshake, incomplete frames, stalled writes and windows,
 * keepalive, and graceful shutdown. Connections have no timers of their own. The server or client
 * sweeps them all periodically, so a timeout may fire up to one interval late.
 */
import type { Http2Connection } from "./connection.ts";
import { Http2ErrorCode } from "./protocol.ts";
import type { Http2Limits } from "../limits.ts";

/**
 * How long a draining server waits for its PING to be acknowledged before it sends the second
 * GOAWAY anyway (RFC 9113, section 6.8).
 */
const HTTP2_DRAIN_PING_TIMEOUT_MS = 2000;

/** Notices, in periodic checks, that something pending makes no progress. */
export class Stall {
  #progress = 0;
  #sinceMs = 0;

  /** Returns the time since a check first found it pending with this count of progress, or -1 if this is that check. */
  measure(nowMs: number, isPending: boolean, progress = 0): number {
    if (isPending && this.#sinceMs > 0 && progress === this.#progress) return nowMs - this.#sinceMs;
    this.#progress = progress;
    this.#sinceMs = isPending ? nowMs : 0;
    return -1;
  }
}

export class ConnectionTimeouts {
  readonly #connection: Http2Connection;
  readonly #startedAtMs: number;
  #activeAtMs: number;
  #pingSentAtMs = 0;
  readonly #frameStall = new Stall();
  readonly #writeStall = new Stall();
  readonly #drainStall = new Stall();

  constructor(connection: Http2Connection, nowMs: number) {
    this.#connection = connection;
    this.#startedAtMs = nowMs;
    this.#activeAtMs = nowMs;
  }

  /** Ends the connection, or one of its streams, if a timeout has expired. */
  check(nowMs: number): void {
    const connection = this.#connection;
    this.#checkHandshake(nowMs);
    if (!connection.isClosed) this.#checkFrame(nowMs);
    if (!connection.isClosed) this.#checkWrite(nowMs);
    if (!connection.isClosed) this.#checkWindows(nowMs);
    if (!connection.isClosed) this.#checkKeepalive(nowMs);
    if (this.#drainStall.measure(nowMs, connection.isDraining) >= HTTP2_DRAIN_PING_TIMEOUT_MS) connection.finishDrain();
  }

  #checkHandshake(nowMs: number): void {
    const connection = this.#connection;
    if (connection.settingsReceived && connection.settingsAcknowledged) return;
    if (nowMs - this.#startedAtMs < connection.limits.handshakeTimeoutMs) return;
    connection.close(Http2ErrorCode.SETTINGS_TIMEOUT, "timed out waiting for SETTINGS or their acknowledgment");
  }

  #checkFrame(nowMs: number): void {
    const connection = this.#connection;
    if (this.#frameStall.measure(nowMs, connection.isInFrame, connection.framesReceived) >= connection.limits.frameTimeoutMs)
      connection.close(Http2ErrorCode.ENHANCE_YOUR_CALM, "timed out receiving a frame or header block");
  }

  #checkWrite(nowMs: number): void {
    const connection = this.#connection;
    const { isWriting, writesCompleted } = connection.sender.output;
    if (this.#writeStall.measure(nowMs, isWriting, writesCompleted) >= connection.limits.writeTimeoutMs)
      connection.destroy(Http2ErrorCode.ENHANCE_YOUR_CALM, "us", "write timed out: peer is not reading");
  }

  #checkWindows(nowMs: number): void {
    const connection = this.#connection;
    if (connection.sender.queuedBytes === 0) return;
    for (const stream of connection.streams.values()) {
      if (stream.queue === undefined) continue;
      if (stream.stalledAtMs === 0) {
        stream.stalledAtMs = nowMs;
      } else if (nowMs - stream.stalledAtMs >= connection.limits.windowTimeoutMs) {
        connection.failStream(stream, Http2ErrorCode.CANCEL, "timed out waiting for flow-control window");
      }
    }
  }

  #checkKeepalive(nowMs: number): void {
    const connection = this.#connection;
    if (connection.wasActive) {
      connection.wasActive = false;
      this.#activeAtMs = nowMs;
      this.#pingSentAtMs = 0;
      return;
    }
    if (this.#pingSentAtMs > 0) {
      if (nowMs - this.#pingSentAtMs >= connection.limits.keepAliveTimeoutMs) {
        connection.destroy(Http2ErrorCode.CONNECT_ERROR, "network", "keepalive ping timed out");
      }
      return;
    }
    if (connection.limits.keepaliveTimeMs === 0 || nowMs - this.#activeAtMs < connection.limits.keepaliveTimeMs) return;
    // A client pings only while it has calls.
    if (!connection.isServer && connection.streams.size === 0) return;
    this.#pingSentAtMs = nowMs;
    connection.ping(() => {});
  }
}

/**
 * Returns the interval at which timeouts must be checked. `timeoutMs` is an additional timeout to
 * take into account.
 */
export function sweepIntervalMs(limits: Http2Limits, timeoutMs = 0): number {
  const { handshakeTimeoutMs, frameTimeoutMs, writeTimeoutMs, windowTimeoutMs, keepaliveTimeMs, keepAliveTimeoutMs } = limits;
  const timeouts = [handshakeTimeoutMs, frameTimeoutMs, writeTimeoutMs, windowTimeoutMs, keepaliveTimeMs, keepAliveTimeoutMs];
  const shortestMs = Math.min(4000, ...[...timeouts, timeoutMs].filter((ms) => ms > 0));
  return Math.max(5, Math.floor(shortestMs / 4));
}
