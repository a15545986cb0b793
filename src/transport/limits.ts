/** Transport limits and timeouts. Unset ones default to TRANSPORT_LIMITS. */

export interface TransportLimits {
  /** Maximum frame body size. A larger frame is not sent, and receiving one closes the connection. */
  readonly maxFrameBytes: number;
  /**
   * Per-peer limits on the bytes queued in each lane, including bytes that the kernel has not
   * accepted yet.
   */
  readonly maxUrgentBytes: number;
  readonly maxBulkBytes: number;
  readonly maxSnapshotBytes: number;
  /**
   * Limit on bytes written to a socket that the kernel has not accepted yet. Urgent frames cannot
   * overtake these bytes.
   */
  readonly maxSocketBytes: number;
  readonly maxHandshakeFrameBytes: number;
  /** Timeout from the start of a connection to the end of its handshake. */
  readonly handshakeTimeoutMs: number;
  /**
   * Maximum number of inbound connections with a handshake in progress. Beyond it, the oldest
   * from the busiest source is closed.
   */
  readonly maxHandshakes: number;
  /** Maximum number of inbound connections that have completed their handshake. */
  readonly maxAccepted: number;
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
  readonly maxSilentIntervals: number;
  /**
   * The same limit for a connection that carries a snapshot, which fills every buffer on the path
   * and delays responses.
   */
  readonly maxSnapshotSilentIntervals: number;
  /** Idle beats after which a snapshot connection is closed. */
  readonly maxIdleIntervals: number;
}
/**
 * Backoff after a peer was rejected. The node remembers a rejection for longer, so that it does not
 * lapse between attempts.
 */
export const REJECTED_PEER_BACKOFF_MS = 5_000;
/** Maximum backoff of a member that only dials. No peer can cut it short by dialing back, not even a new leader. */
export const DIAL_ONLY_BACKOFF_MS_MAX = 250;
/**
 * TCP keepalive interval, which catches long silences on an unmonitored connection. Keepalive beats
 * catch everything else.
 */
export const PEER_TCP_KEEP_ALIVE_MS = 15_000;
/** Maximum number of a dialing peer's advertised addresses that are tried. */
export const PEER_ADVERTISED_ENDPOINTS_MAX = 16;
/** Maximum number of scouts per dial. With it, they cover all the addresses that a replica advertises by default. */
export const SCOUTS_MAX = 3;
export const TRANSPORT_LIMITS: TransportLimits = {
  maxFrameBytes: 32 << 20,
  maxUrgentBytes: 1 << 20,
  maxBulkBytes: 16 << 20,
  maxSnapshotBytes: 4 << 20,
  maxSocketBytes: 256 << 10,
  maxHandshakeFrameBytes: 64 << 10,
  handshakeTimeoutMs: 5000,
  maxHandshakes: 64,
  maxAccepted: 256,
  backoffMinMs: 50,
  backoffMaxMs: 2000,
  backoffRejectedMs: REJECTED_PEER_BACKOFF_MS,
  pingIntervalMs: 2000,
  maxSilentIntervals: 5,
  maxSnapshotSilentIntervals: 15,
  maxIdleIntervals: 30,
};
