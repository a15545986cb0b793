/** The defaults and intervals that several files of src/discovery share. */

/** The default peer port, which is also etcd's. */
export const DISCOVERY_PEER_PORT = 2380;
/** Delays between a waiting replica's reads of the ledger, and between attempts to leave or seal. */
export const DISCOVERY_POLL_MS_MIN = 250;
export const DISCOVERY_POLL_MS_MAX = 2_000;
/** A cluster has vanished once a replica has seen no evidence of a leader for this long. It spans two missed heartbeats. */
export const LEADER_SILENCE_MS = 30_000;
/** A waiting replica repeats an unchanged reason this often. */
export const DISCOVERY_LOG_INTERVAL_MS = 60_000;
/** How often a running replica reads the claims that it relies on, in 2 to 7 requests. A loser must stop within 15 seconds. */
export const DISCOVERY_CHECK_MS = 10_000;
/** A heartbeat or a tiebreak that has failed, or has not finished, is attempted again after this long. */
export const LEDGER_RETRY_MS = 1_000;
