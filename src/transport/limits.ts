/** Transport limits and timeouts. Unset ones default to TRANSPORT_LIMITS. */

export type TransportLimits = Readonly<typeof TRANSPORT_LIMITS>;

export const TRANSPORT_LIMITS = {
  /** Maximum frame body size. A larger frame is not sent, and receiving one closes the connection. */
  maxFrameBytes: 33_554_432,
  /**
   * Per-peer limits on the bytes queued in each lane, including bytes that the kernel has not
   * accepted yet.
   */
  maxUrgentBytes: 1_048_576,
  maxBulkBytes: 16_777_216,
  maxSnapshotBytes: 4_194_304,
  /**
   * Limit on bytes written to a socket that the kernel has not accepted yet. Urgent frames cannot
   * overtake these bytes.
   */
  maxSocketBytes: 262_144,
  maxHandshakeFrameBytes: 65_536,
  /** Timeout from the start of a connection to the end of its handshake. */
  handshakeTimeoutMs: 5000,
  /**
   * Maximum number of inbound connections with a handshake in progress. Beyond it, the oldest
   * from the busiest source is closed.
   */
  maxHandshakes: 64,
  /** Maximum number of inbound connections that have completed their handshake. */
  maxAccepted: 256,
  /**
   * Backoff after the first failed dial. It doubles with each further failure, up to the maximum.
   * Half of it is jitter.
   */
  backoffMinMs: 50,
  backoffMaxMs: 2000,
  /** Backoff after a rejection by either side. */
  backoffRejectedMs: 5000,
  /**
   * The keepalive interval (one beat). On each beat, connections are checked and the dialing side
   * sends a ping.
   */
  pingIntervalMs: 2000,
  /**
   * Beats after which a connection is closed if nothing was received, or if bytes are queued and
   * the kernel accepts none.
   */
  maxSilentIntervals: 5,
  /**
   * The same limit for a connection that carries a snapshot, which fills every buffer on the path
   * and delays responses.
   */
  maxSnapshotSilentIntervals: 15,
  /** Idle beats after which a snapshot connection is closed. */
  maxIdleIntervals: 30,
};
/**
 * Backoff after a peer was rejected. The node remembers a rejection for longer, so that it does not
 * lapse between attempts.
 */
export const REJECTED_PEER_BACKOFF_MS: number = TRANSPORT_LIMITS.backoffRejectedMs;
/** Maximum backoff of a member that only dials. No peer can cut it short by dialing back, not even a new leader. */
export const DIAL_ONLY_BACKOFF_MS_MAX = 250;
/**
 * TCP keepalive interval, which catches long silences on an unmonitored connection. Keepalive beats
 * catch everything else.
 */
export const PEER_TCP_KEEP_ALIVE_MS = 15_000;
/** Maximum number of a dialing peer's advertised addresses that are tried. */
export const PEER_ADVERTISED_ENDPOINTS_MAX = 16;
/** Maximum number of other addresses probed during a dial. That covers all those that a replica advertises by default. */
export const ADDRESS_PROBES_MAX = 3;

// peer-requester.ts
/** How often a probe checks whether its host has been resolved. A starting node waits for it. */
export const PROBE_RESOLVE_POLL_MS = 2;

// peer-resolver.ts
/** Interval at which a peer's name is resolved again. Also the maximum backoff after failed lookups. */
export const PEER_DNS_REFRESH_MS = 30_000;
/**
 * Backoff after the first failed lookup, doubling with each further failure. Also the minimum
 * interval between lookups after failed connections.
 */
export const PEER_DNS_RETRY_MS = 500;
