/** Limits and timeouts of src/engine. */
import { DAY_MS } from "../host/time-units.ts";

// Audit log

/** Maximum number of keys listed in one line, which bounds its size. The rest are only counted. */
export const AUDIT_LINE_KEYS_MAX = 16;
/** Keys and range ends are truncated to this size in a line, which bounds its size. */
export const AUDIT_KEY_BYTES_MAX = 256;
/** Text fields such as user names and addresses are truncated to this length, because they may be untrusted input. */
export const AUDIT_NAME_LENGTH_MAX = 256;
/**
 * Batching window before a thread forwards its lines to the writer. Lines of this window are lost
 * if the process is killed.
 */
export const AUDIT_BATCH_MS = 10;
/** Default size of the audit buffer, which absorbs a short stall of the destination. */
export const AUDIT_BUFFER_BYTES_DEFAULT: number = 4 << 20;
/** Smallest audit buffer. A smaller one would drop lines during ordinary bursts. */
export const AUDIT_BUFFER_BYTES_MIN: number = 64 << 10;
/** Largest audit buffer, which bounds the memory that a stalled destination can hold. */
export const AUDIT_BUFFER_BYTES_MAX: number = 256 << 20;
/** Default rate of lines for denied requests, so that an unauthenticated client cannot quickly fill the disk. */
export const AUDIT_REJECTIONS_PER_SECOND_DEFAULT = 1_000;
/** Maximum number of omit rules, each of which is tested against every event. */
export const AUDIT_OMIT_RULES_MAX = 100;
/** Lines dropped within this window are reported together, so that the reports do not add to the backlog. */
export const AUDIT_DROP_REPORT_MS = 1_000;
/**
 * Time allowed for flushing the audit log when the engine closes, so that a blocked destination
 * cannot use up `closeTimeoutMs`.
 */
export const AUDIT_FLUSH_MS_MAX = 1_000;

// Authorization

/**
 * Maximum time for which a member may honor a revoked permission. A member that is cut off from the
 * quorum for longer rejects all users.
 */
export const AUTH_CACHE_STALE_MS_MAX = 10_000;
/**
 * Interval at which the auth cache catches up with the leader while authorization is in effect.
 * Several attempts fit within AUTH_CACHE_STALE_MS_MAX.
 */
export const AUTH_CACHE_REFRESH_MS = 1_000;
/**
 * How long a call waits for the auth cache to catch up with the leader; the same as the timeout of
 * any server call.
 */
export const AUTH_CACHE_CATCH_UP_TIMEOUT_MS = 7_000;

// Usage limits

/**
 * Burst window of maxOperationsPerSecond: after this much idle time, a full second's worth of
 * operations may arrive together.
 */
export const RATE_LIMIT_BURST_MS = 1_000;

// Certificates

/** Interval at which certificate files are polled for renewals. The documentation of peer.tls promises this value. */
export const CERTIFICATE_POLL_INTERVAL_MS = 5_000;
/**
 * Shorter polling interval used after a change, because new files are loaded only once two
 * consecutive polls see the same contents.
 */
export const CERTIFICATE_SETTLE_MS = 1_000;
/** Maximum length of a certificate chain, so that CAs that sign each other cannot cause an endless walk. */
export const CERTIFICATE_CHAIN_LENGTH_MAX = 10;
/**
 * Warnings start three weeks before a certificate expires, or later if
 * CERTIFICATE_EXPIRY_WARNING_FRACTION of its lifetime is shorter.
 */
export const CERTIFICATE_EXPIRY_WARNING_MS: number = 21 * DAY_MS;
/**
 * A certificate with a lifetime under twelve weeks causes warnings only in this final fraction of
 * it, so that short-lived ones do not warn constantly.
 */
export const CERTIFICATE_EXPIRY_WARNING_FRACTION = 0.25;
/** Minimum length of a join key. A shorter key could be brute-forced from a recorded handshake. */
export const JOIN_KEY_LENGTH_MIN = 32;

// Engine lifecycle

/**
 * Timeout for querying the node for metrics. It keeps a scrape from waiting long on an unresponsive
 * node, whose metrics are then omitted.
 */
export const METRICS_INSPECT_TIMEOUT_MS = 1_000;

// Engine options

/** Default election timeout, as in etcd. */
export const ELECTION_TIMEOUT_MS_DEFAULT = 1_000;
/** Shortest election timeout. Timers are not precise enough for less. */
export const ELECTION_TIMEOUT_MS_MIN = 10;
/** Longest election timeout. A larger value is probably in the wrong unit. */
export const ELECTION_TIMEOUT_MS_MAX = 600_000;
/** Default heartbeat interval, as in etcd. */
export const HEARTBEAT_MS_DEFAULT = 100;
/** Longest heartbeat interval. A larger value is probably in the wrong unit. */
export const HEARTBEAT_MS_MAX = 60_000;
/** Upper limit of `waitForDirMs`, so that opening always ends. */
export const WAIT_FOR_DIR_MS_MAX = 3_600_000;
/** Smallest `limits.maxRequestBytes`. Ordinary requests would not fit in less. */
export const REQUEST_BYTES_LIMIT_MIN = 1_024;
/** Largest `limits.maxPendingCalls`. Each pending call holds memory. */
export const PENDING_CALLS_CEILING = 10_000_000;
/** Shortest delay before an automatic membership change, so that a brief outage does not trigger one. */
export const PEER_AUTOPILOT_DELAY_MS_MIN = 1_000;

// Option defaults

/** Default for finishUpgradeAfterMs. It leaves one day in which any member can still be downgraded. */
export const FINISH_UPGRADE_AFTER_MS_DEFAULT = 86_400_000;
/** Largest size at which the WAL rolls over to a new segment. */
export const WAL_SEGMENT_BYTES_DEFAULT: number = 64 << 20;
/**
 * Default for history.maxAgeMs: automatic compaction retains revisions newer than this, subject to the
 * hard limits on count and size.
 */
export const HISTORY_MS_DEFAULT = 3_600_000;
/** Default for history.minRevisions: the number of revisions retained even though they are older than history.maxAgeMs. */
export const HISTORY_REVISIONS_MIN_DEFAULT = 10_000;
/** Default for history.maxRevisions: the hard limit on retained revisions, however recent they are. */
export const HISTORY_REVISIONS_MAX_DEFAULT = 1_000_000;
/**
 * Default for peer.replaceAfterMs: a voter that is unreachable for this long is demoted and
 * replaced by a caught-up learner.
 */
export const REPLACE_AFTER_MS_DEFAULT = 600_000;
/**
 * Default for peer.removeAfterMs: a learner that is unreachable for this long is removed. Removal
 * is permanent, so this is much longer than REPLACE_AFTER_MS_DEFAULT.
 */
export const REMOVE_AFTER_MS_DEFAULT = 86_400_000;
/** Upper limit on the default of limits.maxDataBytes, which is otherwise a quarter of the available memory. */
export const DEFAULT_DATA_BYTES_CEILING: number = 2 * 1024 ** 3;

// Watches

/** Largest value allowed for limits.maxWatches; ten times the largest default. */
export const WATCHERS_CEILING = 10_000_000;
/**
 * Memory used by an idle watch, including the client's stream. The default of limits.maxWatches is
 * derived from it.
 */
export const IDLE_WATCH_BYTES = 8_192;

// Calls that wait for authorization

/**
 * Maximum number of calls that wait for the auth cache to catch up. Every denied call waits once.
 * Each class has its own limit, so that unauthenticated clients and regular users cannot starve
 * authentication or administrators.
 */
export const AUTH_CACHE_WAITING_MAX = { unauthenticated: 4_096, users: 16_384, admins: 16_384, logins: 16_384 } as const;

/** Not "data", which many applications have for their own files. Relative to the working directory. */
export const DATA_DIR_DEFAULT = "d-engine-data";
/** Nesting of the deepest option, `audit.omit[0].users`. */
export const OPTION_DEPTH_MAX = 5;
/** The edit distance up to which an unknown variable counts as mistyped. The server's own variables are further away. */
export const VARIABLE_TYPOS_MAX = 2;
// Discovery

/** The default peer port, which is also etcd's. */
export const DISCOVERY_PEER_PORT = 2380;
/** How many of its machine's addresses a replica advertises per IP family. The list must fit in the name of a file. */
export const DISCOVERY_FAMILY_ADDRESSES_MAX = 2;
/** Default for peer.replaceAfterMs, in election timeouts. Replicas that crash rarely return, and moving a vote is cheap. */
export const DISCOVERY_REPLACE_AFTER_TIMEOUTS_DEFAULT = 5;
/** Likewise, so that dead replicas do not use up MEMBERS_MAX. A replica that is removed while it runs must be restarted. */
export const DISCOVERY_REMOVE_AFTER_MS_DEFAULT = 600_000;
/** Delays between a waiting replica's looks at the ledger, and between attempts to leave or seal. */
export const DISCOVERY_POLL_MS_MIN = 250;
export const DISCOVERY_POLL_MS_MAX = 2_000;
/** After this long, a starting replica warns of what keeps it waiting. The next look at the ledger comes within the promised ten seconds. */
export const DISCOVERY_PATIENCE_MS = 7_000;
/** How long a cause must have lasted by then. A slow start passes through the same states, but only briefly. */
export const DISCOVERY_CAUSE_MS_MIN = 1_500;
/** How often a starting replica examines its node's status, which costs no I/O. */
export const DISCOVERY_DIAGNOSIS_INTERVAL_MS = 250;
/** Maximum number of causes that it remembers, so as not to repeat them. */
export const DISCOVERY_CAUSES_MAX = 32;
/** Maximum number of distinct errors that an engine without a logger emits as process warnings. */
export const UNLOGGED_ERRORS_MAX = 32;
/** How often the leader records a heartbeat in the ledger. Each is a PUT, 260,000 per month. */
export const HEARTBEAT_RECORD_INTERVAL_MS = 10_000;
/** A cluster has vanished once a replica has seen no evidence of a leader for this long. It spans two missed heartbeats. */
export const LEADER_SILENCE_MS = 30_000;
/** The cluster lease ends before a successor can have seen that silence, even if their clocks' rates differ by a tenth. */
export const CLUSTER_LEASE_MS: number = 0.9 * LEADER_SILENCE_MS;
/** A leader gives way after this many heartbeats of a rival. They span more than a rival with a false claim takes to stop. */
export const RIVAL_HEARTBEATS_MAX = 4;
/** Two claims of a generation that are further apart were no race. The bucket was emptied, and the older cluster may be the real one. */
export const CLAIM_RACE_MS_MAX = 600_000;
/** How often a starting replica asks its node whether a peer has admitted it. Far less than a request to the bucket takes. */
export const ADMISSION_POLL_MS = 10;
/** A heartbeat or a tiebreak that has failed, or has not finished, is attempted again after this long. */
export const LEDGER_RETRY_MS = 1_000;
/** A ledger entry takes a few hundred bytes. A larger one is not parsed, because that could exhaust the application's heap. */
export const LEDGER_ENTRY_BYTES_MAX: number = 16 << 10;
/** Maximum heartbeats, or tiebreaks, in flight. Requests to S3 time out before that, but those to a hung mount never do. */
export const LEDGER_ATTEMPTS_MAX = 30;
/** At most this much of the time between two polls of the heartbeats counts as silence. Polls are two seconds apart. */
export const LEADER_WATCH_GAP_MS_MAX = 5_000;
/** A successor waits this long after the fence, so that leaderless survivors notice it and offer their copies. */
export const FENCE_SURVIVOR_WAIT_MS = 5_000;
/**
 * After a cluster lease, it waits this long instead, for the holders of locks that it knows nothing of. That is three
 * times the default TTL. The locks that it does know of stay held for their full TTL.
 */
export const FENCE_LOCK_WAIT_MS = 30_000;
/** It waits up to this long after the fence for the upload of a copy that was offered. */
export const FENCE_COPY_WAIT_MS = 120_000;
/** A waiting replica repeats an unchanged reason this often. */
export const DISCOVERY_LOG_INTERVAL_MS = 60_000;
/** How often a running replica reads the claims that it relies on, in two to seven requests. A loser must stop within 15 seconds. */
export const DISCOVERY_CHECK_MS = 10_000;
/** How often the leader looks for expired timelines of sealed clusters, at two requests for each that is retained. */
export const DISCOVERY_PRUNE_INTERVAL_MS = 21_600_000;
/** Maximum number of object names that it holds in memory while it deletes one. */
export const DISCOVERY_PRUNE_NAMES_MAX = 50_000;
/** Minimum time between repairs of a sealed backup, each of which uploads a base, in case they do not help. */
export const DISCOVERY_REPAIR_INTERVAL_MS = 60_000;
/** How long a successor waits for its first base before it serves. A larger base takes longer, but has been started by then. */
export const DISCOVERY_FIRST_BASE_WAIT_MS = 1_000;
/** Portion of `closeTimeoutMs`, at most a tenth, that leaving or sealing must leave for stopping the node. */
export const NODE_STOP_MS_MAX = 1_000;
/** How often an owner that is short of time checks whether the attached processes have closed too. */
export const SUCCESSOR_POLL_MS = 10;
/** Default of `closeTimeoutMs` on an unknown platform, for a replica that may have to seal. Giving up sooner would save nothing. */
export const SEALING_CLOSE_TIMEOUT_MS_DEFAULT = 28_000;
/** Concurrent races in the probe of a bucket. Behind a proxy that buffers requests, each exposes a flaw only by chance. */
export const DISCOVERY_PROBE_ROUNDS = 8;
/** How long the probe keeps both writes of a race incomplete, so that the server has begun to handle both. */
export const DISCOVERY_PROBE_HOLD_MS = 50;
/** How often a running replica probes again, at 32 requests, in case the server has been replaced behind its name. */
export const DISCOVERY_PROBE_INTERVAL_MS = 3_600_000;
/** How soon it repeats a probe whose requests failed. Longer than a stalled request takes to fail, so that probes rarely overlap. */
export const DISCOVERY_PROBE_RETRY_MS = 60_000;
/** A replica marks its region in each period of this length, and a mark counts until the next has ended. */
export const DISCOVERY_REGION_PERIOD_MS = 600_000;
/** Far more regions than any platform has. */
export const DISCOVERY_REGION_MARKS_MAX = 200;

/** Locks, and run logs of tasks, that one scrape reads. Further ones are not counted. */
export const METRICS_LOCKS_MAX = 10_000;
export const METRICS_TASKS_MAX = 1_000;
/** Tasks that have series of their own, which bounds the cardinality of the `name` label. */
export const METRICS_NAMED_TASKS_MAX = 100;
/** A replica needs a few round trips to its peer and to the bucket to leave or seal. A shorter grace period gets a warning. */
export const DISCOVERY_GRACE_MS_MIN = 3_000;
/** How long an uncaught exception may wait for the replica to hand over its vote or seal. The application runs on meanwhile. */
export const DISCOVERY_RESIGN_MS_MAX = 5_000;
