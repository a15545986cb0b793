/** The defaults, intervals and shared limits of src/engine. */

/** Keys and range ends are truncated to this size in a line, which bounds its size. */
export const AUDIT_KEY_BYTES_MAX = 256;
/** Default size of the audit buffer, which absorbs a short stall of the destination. */
export const AUDIT_BUFFER_BYTES_DEFAULT: number = 4 << 20;
/** Smallest audit buffer. A smaller one would drop lines during ordinary bursts. */
export const AUDIT_BUFFER_BYTES_MIN: number = 64 << 10;
/** Largest audit buffer, which bounds the memory that a stalled destination can hold. */
export const AUDIT_BUFFER_BYTES_MAX: number = 256 << 20;
/** Default rate of lines for denied requests, so that an unauthenticated client cannot quickly fill the disk. */
export const AUDIT_REJECTIONS_PER_SECOND_DEFAULT = 1_000;
/**
 * Timeout for querying the node for metrics. It keeps a scrape from waiting long on an unresponsive
 * node, whose metrics are then omitted.
 */
export const METRICS_INSPECT_TIMEOUT_MS = 1_000;
/** Default for history.minRevisions: the number of revisions retained even though they are older than history.maxAgeMs. */
export const HISTORY_REVISIONS_MIN_DEFAULT = 10_000;
/** Largest value allowed for limits.maxWatches; ten times the largest default. */
export const WATCHERS_CEILING = 10_000_000;

// auth/auth-cache.ts
/** Several attempts to catch up with the leader must fit within AUTH_CACHE_STALE_MS_MAX. */
export const AUTH_CACHE_REFRESH_MS = 1_000;

// certificates/certificate-manager.ts
/** Interval at which certificate files are polled for renewals. The documentation of peer.tls promises this value. */
export const CERTIFICATE_POLL_INTERVAL_MS = 5_000;

// embedded-engine.ts
/** A thread reports to the node at most once per interval. */
export const THREAD_REPORT_INTERVAL_MS = 1_000;

// options/discovery-options.ts
/** The default peer port, which is also etcd's. */
export const DISCOVERY_PEER_PORT = 2380;
/**
 * Default for peer.removeAfterMs with discovery. It is short, so that dead replicas do not use up MEMBERS_MAX. A replica that is
 * removed while it runs must be restarted.
 */
export const DISCOVERY_REMOVE_AFTER_MS_DEFAULT = 600_000;

// options/memory-budget.ts
/** Upper limit on the default of limits.maxDataBytes, which is otherwise a quarter of the available memory. */
export const DEFAULT_DATA_BYTES_CEILING: number = 2 * 1024 ** 3;

// options/resolve-options.ts
/** Default for finishUpgradeAfterMs. It leaves one day in which any member can still be downgraded. */
export const FINISH_UPGRADE_AFTER_MS_DEFAULT = 86_400_000;
export const HISTORY_MS_DEFAULT = 3_600_000;
export const HISTORY_REVISIONS_MAX_DEFAULT = 1_000_000;
export const REPLACE_AFTER_MS_DEFAULT = 600_000;
/** Removal is permanent, so this is much longer than REPLACE_AFTER_MS_DEFAULT. */
export const REMOVE_AFTER_MS_DEFAULT = 86_400_000;
/** Default for peer.replaceAfterMs, in election timeouts. Replicas that crash rarely return, and moving a vote is cheap. */
export const DISCOVERY_REPLACE_AFTER_TIMEOUTS_DEFAULT = 5;
/**
 * Default of `closeTimeoutMs` on an unknown platform, for a replica that may have to seal. It is long because nothing is gained
 * by giving up before the process is killed.
 */
export const SEALING_CLOSE_TIMEOUT_MS_DEFAULT = 28_000;
