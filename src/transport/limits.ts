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
  /** Maximum frame size during the handshake. */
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

// Handshake

/** Maximum size of each string in a handshake, which comes from an unauthenticated peer. */
export const HELLO_TEXT_BYTES_MAX = 4096;
/** Maximum length of the reason for rejecting a handshake, which is shown to users. */
export const HELLO_REJECTION_LENGTH_MAX = 1000;
/** A rejected certificate's subject is truncated to this length in reports. */
export const REJECTED_SUBJECT_LENGTH_MAX = 200;
/**
 * Maximum size of a response to a bootstrap or join request. It may list 64 members, each with a
 * name and an address of 1,024 characters, at up to three bytes per character.
 */
export const PEER_RESPONSE_BYTES_MAX: number = 1 << 20;

// Reconnection

/**
 * Backoff after a peer was rejected. The node remembers a rejection for longer, so that it does not
 * lapse between attempts.
 */
export const REJECTED_PEER_BACKOFF_MS = 5_000;
/** Maximum backoff of a member that only dials. No peer can cut it short by dialing back, not even a new leader. */
export const DIAL_ONLY_BACKOFF_MS_MAX = 250;

// Peer connections

/** The accepting side tolerates silence this many times longer than the dialing side, which sends the pings. */
export const INBOUND_SILENCE_FACTOR = 3;
/**
 * Timeout for the first dial back to a peer that connected from an unexpected address. Short,
 * because the address is only a guess.
 */
export const DIAL_BACK_TIMEOUT_MS = 1_000;
/**
 * TCP keepalive interval, which catches long silences on an unmonitored connection. Keepalive beats
 * catch everything else.
 */
export const PEER_TCP_KEEP_ALIVE_MS = 15_000;
/**
 * Safeguard timeout for closing the listener. All sockets are destroyed first, so closing normally
 * takes one event-loop iteration.
 */
export const TRANSPORT_CLOSE_MS_MAX = 900;
/** Maximum number of a dialing peer's advertised addresses that are tried. */
export const PEER_ADVERTISED_ENDPOINTS_MAX = 16;
/** The head start of a dial over the scouts to a peer's other addresses. Short, because a scout that loses costs only a SYN. */
export const SCOUT_DELAY_MS = 25;
/** Maximum number of scouts per dial. With it, they cover all the addresses that a replica advertises by default. */
export const SCOUTS_MAX = 3;

// Name resolution

/** Timeout of one DNS query. A failed lookup is retried with backoff. */
export const PEER_DNS_TIMEOUT_MS = 2_000;
/** Queries per name server, so that one lost packet does not fail a lookup. */
export const PEER_DNS_TRIES = 2;
/** Interval at which a peer's name is resolved again. Also the maximum backoff after failed lookups. */
export const PEER_DNS_REFRESH_MS = 30_000;
/**
 * Backoff after the first failed lookup, doubling with each further failure. Also the minimum
 * interval between lookups after failed connections.
 */
export const PEER_DNS_RETRY_MS = 500;
/** Maximum number of search domains tried, each of which costs a query. */
export const PEER_SEARCH_DOMAINS_MAX = 8;
/** Maximum number of IP addresses kept per host name. */
export const PEER_HOST_ADDRESSES_MAX = 16;
/** How often a probe checks whether its host has been resolved. A starting node waits for it. */
export const PROBE_RESOLVE_POLL_MS = 2;
/** Timeout for resolving the host in the peer listen address. */
export const LISTEN_RESOLVE_TIMEOUT_MS = 5000;

// Send queue

/**
 * Frame parts up to this size are coalesced with the headers into one buffer. Larger parts go to
 * the socket without copying.
 */
export const SEND_COPY_BYTES_MAX = 2048;
/** Size of the buffers in which small parts are coalesced. */
export const SEND_CHUNK_BYTES_MAX: number = 16 << 10;
/** Limit on the bytes queued in the control lane. It fits a ping and a pong. */
export const CONTROL_LANE_BYTES_MAX = 1024;
/** Overhead charged per queued frame, so that a very large number of small frames also reaches the lane's limit. */
export const QUEUED_FRAME_OVERHEAD_BYTES = 64;

// Defaults of TransportLimits

/** The default limits. */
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
