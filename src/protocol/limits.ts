/** Limits and timeouts of src/protocol. */

// Threads

/**
 * Maximum number of threads attached to a node, in addition to the one that opened it. Each has its
 * own range of call IDs.
 */
export const ATTACHMENTS_MAX = 64;

// Processes

/**
 * Maximum number of connections from other engines on the same data directory. An engine has one,
 * and a second while it holds leases. They take the ranges of call IDs that remain below 2^53.
 */
export const PROCESS_ATTACHMENTS_MAX = 446;
/** Maximum size of one call from another process: four times the largest command. */
export const PROCESS_CALL_BYTES_MAX: number = 64 << 20;
/**
 * A process that leaves this much unread is disconnected, and resumes when it runs again. Responses
 * and watches have much lower limits of their own, so this only catches notifications.
 */
export const PROCESS_UNSENT_BYTES_MAX: number = 1 << 30;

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

// Thread reports

/** A thread reports to the node at most once per interval, and only if it has served reads or was delayed this long. */
export const THREAD_REPORT_INTERVAL_MS = 1_000;
export const THREAD_REPORT_DELAY_MS_MIN = 10;
/** An idle thread still reports this often, so that the node knows that it exists. Must be less than a minute. */
export const THREAD_REPORT_IDLE_MS = 30_000;

/** The status warns of a recovery for this long, three days, so that someone sees it after a weekend. */
export const RECOVERY_WARNING_MS = 259_200_000;
