/** The defaults, intervals and shared limits of src/discovery. */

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

// ledger/region-watch.ts
/** A replica marks its region in each period of this length, and a mark counts until the next has ended. */
export const DISCOVERY_REGION_PERIOD_MS = 600_000;

// ledger/store-verifier.ts
/** How often a running replica probes again, at 32 requests, in case the server has been replaced behind its name. */
export const DISCOVERY_PROBE_INTERVAL_MS = 3_600_000;
/** How soon it repeats a probe whose requests failed. A stalled request fails sooner, so probes rarely overlap. */
export const DISCOVERY_PROBE_RETRY_MS = 60_000;

// running/heartbeat-recorder.ts
/** How often the leader records a heartbeat in the ledger. Each is a PUT, 260,000 per month. */
export const HEARTBEAT_RECORD_INTERVAL_MS = 10_000;

// running/replica.ts
/** How often the leader looks for expired timelines of earlier clusters, at three requests for each that is retained. */
export const DISCOVERY_PRUNE_INTERVAL_MS = 21_600_000;

// startup/cluster-discovery.ts
/** Minimum time between repairs of a sealed backup, each of which uploads a base, in case they do not help. */
export const DISCOVERY_REPAIR_INTERVAL_MS = 60_000;

// startup/node-starter.ts
/** How often a starting replica asks its node whether a peer has admitted it. Far less than a request to the bucket takes. */
export const ADMISSION_POLL_MS = 10;

// startup/wait-reporter.ts
/** How often a starting replica examines its node's status, which costs no I/O. */
export const DISCOVERY_DIAGNOSIS_INTERVAL_MS = 250;
