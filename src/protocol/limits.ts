/** Limits and timeouts of src/protocol. */

// Threads

/**
 * Maximum number of threads attached to a node, in addition to the one that opened it. Each has its
 * own range of call IDs.
 */
export const ATTACHMENTS_MAX = 64;

// Leases

/**
 * Fraction of the TTL, from when the last renewal was sent, after which a lease is renewed. The
 * rest leaves time for retries.
 */
export const LEASE_RENEW_TTL_FRACTION: number = 1 / 3;
/**
 * Fraction of the TTL after which a lease piggybacks on another's renewal, so that leases of
 * similar age converge into one batch.
 */
export const LEASE_PIGGYBACK_TTL_FRACTION: number = 1 / 6;
/** Fraction of the TTL to wait before retrying a failed renewal. */
export const LEASE_RETRY_TTL_FRACTION: number = 1 / 12;
/** Minimum interval between checks of the kept-alive leases. Very short TTLs lower it. */
export const KEEP_ALIVE_CHECK_MS_MIN = 20;

// Peer problems

/** Maximum number of connection problems listed in an error message. */
export const PEER_PROBLEMS_LISTED_MAX = 3;
