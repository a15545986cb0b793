/** The defaults, intervals and shared limits of src/protocol. */

/**
 * Maximum number of threads attached to a node, in addition to the one that opened it. Each has its
 * own range of call IDs.
 */
export const ATTACHMENTS_MAX = 64;
/**
 * Maximum number of connections from other engines on the same data directory. An engine has one,
 * and a second while it holds leases. They take the ranges of call IDs that remain below 2^53.
 */
export const PROCESS_ATTACHMENTS_MAX = 446;
/** Maximum size of one call from another process: four times the largest command. */
export const PROCESS_CALL_BYTES_MAX: number = 64 << 20;

// leases/lease-keep-alive.ts
/** Minimum interval between checks of the kept-alive leases. Very short TTLs lower it. */
export const KEEP_ALIVE_CHECK_MS_MIN = 20;
