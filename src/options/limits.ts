/** The defaults and limits of options and settings. */

/** Default size of the audit buffer, which absorbs a short stall of the destination. */
export const AUDIT_BUFFER_BYTES_DEFAULT: number = 4 << 20;
/** Smallest audit buffer. A smaller one would drop lines during ordinary bursts. */
export const AUDIT_BUFFER_BYTES_MIN: number = 64 << 10;
/** Largest audit buffer, which bounds the memory that a stalled destination can hold. */
export const AUDIT_BUFFER_BYTES_MAX: number = 256 << 20;
/** Default rate of lines for denied requests, so that an unauthenticated client cannot quickly fill the disk. */
export const AUDIT_REJECTIONS_PER_SECOND_DEFAULT = 1_000;
/** Default for history.minRevisions: the number of revisions retained even though they are older than history.maxAgeMs. */
export const HISTORY_REVISIONS_MIN_DEFAULT = 10_000;
/** Largest value allowed for limits.maxWatches; ten times the largest default. */
export const WATCHERS_CEILING = 10_000_000;

// discovery-options.ts
/** The default peer port, which is also etcd's. */
export const DISCOVERY_PEER_PORT = 2380;
/**
 * Default for peer.removeAfterMs with discovery. It is short, so that dead replicas do not use up MEMBERS_MAX. A replica that is
 * removed while it runs must be restarted.
 */
export const DISCOVERY_REMOVE_AFTER_MS_DEFAULT = 600_000;

// memory-budget.ts
/** Upper limit on the default of limits.maxDataBytes, which is otherwise a quarter of the available memory. */
export const DEFAULT_DATA_BYTES_CEILING: number = 2 * 1024 ** 3;

// option-table.ts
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
/** Shortest delay before an automatic membership change, so that a brief outage does not trigger one. */
export const PEER_AUTOPILOT_DELAY_MS_MIN = 1_000;
/** With fewer heartbeats per election timeout, a single late one triggers an election. */
export const ELECTION_HEARTBEATS_MIN = 3;
/** The default election timeout lasts at least this many heartbeats, which is etcd's minimum. */
export const ELECTION_HEARTBEATS_DEFAULT = 5;
/** The default timeout of a call lasts at least this many election timeouts, because a failover takes up to two. */
export const CALL_ELECTION_TIMEOUTS = 3;

// server-settings.ts, and the options of serve()
/** The largest accepted value of `maxConcurrentStreams`. */
export const CONCURRENT_STREAMS_CEILING = 1_000_000;
/** The same port as etcd's. The CLI connects there too. */
export const CLIENT_PORT_DEFAULT = 2379;
export const CLIENT_ADDRESS_DEFAULT: string = `127.0.0.1:${CLIENT_PORT_DEFAULT}`;
/** A client multiplexes all its calls on one connection. */
export const CONCURRENT_STREAMS_DEFAULT = 10_000;
/** The same default as etcd's. */
export const WATCH_PROGRESS_NOTIFY_MS_DEFAULT = 600_000;
/** Default TTL of an auth token. Same default as etcd. */
export const TOKEN_TTL_MS_DEFAULT = 300_000;
