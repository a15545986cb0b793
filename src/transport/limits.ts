/** Transport limits and timeouts. Unset ones default to TRANSPORT_LIMITS. */

/**
 * Backoff after a peer was rejected. The node remembers a rejection for longer, so that it does not
 * lapse between attempts.
 */
export const REJECTED_PEER_BACKOFF_MS = 5_000;
export interface TransportLimits {
  /** Maximum frame body size. A larger frame is not sent, and receiving one closes the connection. */
  readonly frameBytesMax: number;
  /**
   * Per-peer limits on the bytes queued in each lane, including bytes that the kernel has not
   * accepted yet.
   */
  readonly urgentBytesMax: number;
  readonly bulkBytesMax: number;
  readonly snapshotBytesMax: number;
  /**
   * Limit on bytes written to a socket that the kernel has not accepted yet. Urgent frames cannot
   * overtake these bytes.
   */
  readonly socketBytesMax: number;
  /** Maximum frame size during the handshake. */
  readonly handshakeFrameBytesMax: number;
  /** Timeout from the start of a connection to the end of its handshake. */
  readonly handshakeTimeoutMs: number;
  /**
   * How many accepted connections may be in their handshake. If there is one more, the oldest
   * from the busiest source is closed.
   */
  readonly handshakesMax: number;
  /** Maximum number of inbound connections that have completed their handshake. */
  readonly acceptedMax: number;
  /**
   * Backoff after the first failed dial. It doubles with each further failure, up to the maximum.
   * Half of it is jitter.
   */
  readonly backoffMinMs: number;
  readonly backoffMaxMs: number;
  /** Backoff after a rejection by either side. */
  readonly backoffRejectedMs: number;
  /**
   * The keepalive interval (one beat). On each beat, connections are checked and the dialing side
   * sends a ping.
   */
  readonly pingIntervalMs: number;
  /**
   * Beats after which a connection is closed if nothing was received, or if bytes are queued and
   * the kernel accepts none.
   */
  readonly silentIntervalsMax: number;
  /**
   * The same limit for a connection that carries a snapshot, which fills every buffer on the path
   * and delays responses.
   */
  readonly snapshotSilentIntervalsMax: number;
  /** Idle beats after which a snapshot connection is closed. */
  readonly idleIntervalsMax: number;
}

/** The default limits. */
export const TRANSPORT_LIMITS: TransportLimits = {
  frameBytesMax: 32 << 20,
  urgentBytesMax: 1 << 20,
  bulkBytesMax: 16 << 20,
  snapshotBytesMax: 4 << 20,
  socketBytesMax: 256 << 10,
  handshakeFrameBytesMax: 64 << 10,
  handshakeTimeoutMs: 5000,
  handshakesMax: 64,
  acceptedMax: 256,
  backoffMinMs: 50,
  backoffMaxMs: 2000,
  backoffRejectedMs: REJECTED_PEER_BACKOFF_MS,
  pingIntervalMs: 2000,
  silentIntervalsMax: 5,
  snapshotSilentIntervalsMax: 15,
  idleIntervalsMax: 30,
};
