/** Limits and timeouts of src/cli. */
import { DAY_MS } from "../host/time-units.ts";

// Certificates

/** Validity of the CA that `d-engine cert` creates: ten years, because replacing it takes a three-step rotation. */
export const CA_VALIDITY_MS: number = 3650 * DAY_MS;
/**
 * A self-signed certificate is renewed at startup once only this fraction of its validity remains,
 * so that it is unlikely to expire while the server runs.
 */
export const SELF_SIGNED_RENEWAL_FRACTION = 0.25;
/** Maximum validity of a generated certificate: ten years, beyond which a value is probably a typo. */
export const CERTIFICATE_DAYS_MAX = 3_650;
/** Default validity of a certificate issued by `d-engine cert`. It is due for renewal in its last third. */
export const CERTIFICATE_VALIDITY_DAYS_DEFAULT = 365;
/** Largest accepted value of self-signed-cert-validity, which keeps the expiry date in a sensible range. */
export const SELF_SIGNED_VALIDITY_YEARS_MAX = 100;
/**
 * Interval for checking and renewing auto-tls certificates. They are valid for at least a year, so
 * a daily check is enough.
 */
export const SELF_SIGNED_RENEWAL_CHECK_MS = 86_400_000;

// Input

/** Maximum size of a value read from standard input. No server accepts a larger request. */
export const STDIN_BYTES_MAX: number = 64 << 20;
/** Maximum number of lines that `txn` parses. The server applies its own limit on operations. */
export const TXN_INPUT_LINES_MAX = 10_000;
/** Maximum size of a configuration file. A larger file is assumed to have been named by mistake. */
export const CONFIG_FILE_BYTES_MAX: number = 1 << 20;
/** Maximum length of a password line. It only stops runaway input: bcrypt accepts at most 72 bytes. */
export const PASSWORD_INPUT_BYTES_MAX = 4_096;
/**
 * Maximum size of a gRPC message. It is far above the request limit because etcd allows larger
 * responses than requests.
 */
export const CLI_MESSAGE_BYTES_MAX: number = 256 << 20;

// Auth recovery

/** Default time that `auth recover` waits for a running member, which must notice the request and commit it. */
export const AUTH_RECOVER_TIMEOUT_MS = 20_000;
/**
 * Interval at which `auth recover` checks for the member's response file. It is short because an
 * operator is waiting.
 */
export const AUTH_RECOVER_POLL_MS = 50;
/** Maximum size of a recovery request file, which holds only a password hash and an ID. */
export const RECOVERY_REQUEST_BYTES_MAX = 1_024;
/**
 * Older recovery requests are rejected, since they may have been restored with a copy of the
 * directory. Help and messages quote this value.
 */
export const RECOVERY_REQUEST_AGE_MS_MAX = 3_600_000;
/** Interval at which the server polls for recovery requests, which also rate-limits attempts. */
export const RECOVERY_REQUEST_POLL_MS = 1_000;
/** Timeout of each of the up to three auth changes of a recovery. Together they fit in AUTH_RECOVER_TIMEOUT_MS. */
export const RECOVERY_CHANGE_TIMEOUT_MS = 5_000;

// Performance check

/** Maximum duration of a performance check, which keeps every latency sample in memory. */
export const CHECK_PERF_SECONDS_MAX = 3_600;
/** Maximum concurrency of a performance check. More would measure queueing in the CLI. */
export const CHECK_PERF_CLIENTS_MAX = 10_000;
/**
 * Size of the values that `check perf` writes. They are small, so that the test measures commit
 * latency and not bandwidth.
 */
export const CHECK_PERF_VALUE_BYTES = 256;
/**
 * A p99 write latency above this is reported as slow. For comparison, the election timeout is one
 * second, and a lease is renewed after a third of its TTL.
 */
export const CHECK_PERF_P99_MS_MAX = 100;
/** Maximum number of latency samples. They are stored in a preallocated array of 8 bytes each. */
export const CHECK_PERF_SAMPLES_MAX = 1_000_000;
/** Delay after a failed write, so that clients do not spin against an unavailable cluster. */
export const CHECK_PERF_RETRY_MS = 50;

// Dev cluster

/** Maximum number of members of a `dev` cluster, which all run in one process. */
export const DEV_NODES_MAX = 7;

// Output

/** Default number of versions that `history` prints, so that a frequently written key does not flood the terminal. */
export const HISTORY_LIMIT_DEFAULT = 100;
/** Maximum number of locks, schedules or queues that a command lists. It is the most that one call returns. */
export const CLI_LISTING_MAX = 10_000;
/** Default number of entries in a page. Each distribution or rate limiter takes a round trip. */
export const CLI_PAGE_ENTRIES_DEFAULT = 100;
/** Number of keys and directories after which `tree` stops, because each directory takes a round trip. */
export const TREE_ENTRIES_MAX = 20_000;
/** Maximum depth of the tree. A key with thousands of slashes would otherwise overflow the stack. */
export const TREE_DEPTH_MAX = 100;
/**
 * Largest value passed in ETCD_WATCH_VALUE. Operating systems limit the size of the environment, so
 * a larger one is passed only on the command's stdin.
 */
export const WATCH_ENV_VALUE_BYTES_MAX = 65_536;

// Timeouts

/**
 * Timeout for the calls that `lock` and `elect` make after losing the lock. The servers are
 * probably unreachable by then, so the CLI does not wait for a full --timeout.
 */
export const LOST_LOCK_CALL_TIMEOUT_MS = 500;
/**
 * Extra time for the response to a `limit` command to arrive. The member itself responds within the
 * call's timeout.
 */
export const LIMIT_RESPONSE_GRACE_MS = 500;
/** Default of --timeout, the same as etcdctl's command timeout. */
export const CLI_TIMEOUT_MS_DEFAULT = 5_000;
/** Largest accepted --timeout: 24 hours, well within the range of a Node.js timer. */
export const CLI_TIMEOUT_MS_MAX = 86_400_000;
/**
 * Timeout for connecting to one endpoint. It is below the default request timeout, which leaves
 * time to try another endpoint.
 */
export const CLI_CONNECT_TIMEOUT_MS = 2_000;

// Reconnecting

/**
 * How long a command that runs until interrupted waits for a server after losing its connection,
 * which covers a server restart.
 */
export const CLI_OUTAGE_MS_MAX = 30_000;
/** How long `member list --watch` keeps reconnecting after the server is lost, which covers a server restart. */
export const MEMBER_WATCH_RECONNECT_TIMEOUT_MS = 30_000;
/** Delay between the reconnection attempts of `member list --watch`. */
export const MEMBER_WATCH_RECONNECT_INTERVAL_MS = 200;

// Backups

/** Read size for a file that is streamed and never held in memory as a whole. */
export const BACKUP_FILE_READ_BYTES: number = 1 << 20;
/** `compare` reads pages of about this size. Pages are large because etcd counts all remaining keys for each one. */
export const COMPARE_PAGE_BYTES: number = 8 << 20;
export const COMPARE_PAGE_KEYS_MAX = 20_000;
/** Number of leases, users or roles that `compare` requests at once. */
export const COMPARE_CONCURRENT_CALLS = 64;
/** `compare` prints this many differences, and only counts the rest. */
export const COMPARE_DIFFERENCES_SHOWN = 20;

// Server

/** Allowed message overhead on top of max-request-bytes, the same as in etcd. */
export const GRPC_OVERHEAD_BYTES = 524_288;
/**
 * Interval between attempts to bind a port that is still in use at startup. It is short, so that a
 * restart is not delayed.
 */
export const PORT_POLL_MS = 20;
/**
 * Time to wait for ports after waiting for the data directory. A killed process may release its
 * directory slightly before its ports.
 */
export const PORT_RELEASE_WAIT_MS = 5_000;
/**
 * Polling interval while another process holds the data directory. It bounds the delay before this
 * server takes over.
 */
export const DATA_DIR_POLL_MS = 100;
/**
 * Fsync latency above which a warning is logged at startup, because users notice that every write
 * waits for the disk.
 */
export const SLOW_FSYNC_MS = 20;
/** Timeout for systemd-notify, which only has to send one datagram. */
export const SYSTEMD_NOTIFY_TIMEOUT_MS = 10_000;

// Leases

/** Default of --ttl for `lock` and `elect`: how long after the process dies another can take over. */
export const CLI_LEASE_TTL_SECONDS_DEFAULT = 10;

// Process

/** Time that a command gets to clean up after a broken pipe, for example to release a lock. */
export const BROKEN_PIPE_GRACE_MS = 2_000;

// Metrics listeners

/** Maximum size of a request body. Monitoring requests need none. */
export const METRICS_BODY_BYTES_MAX = 1_024;
/** Limit on the total size of buffered request bodies: about METRICS_BODY_BYTES_MAX for each connection. */
export const METRICS_BODIES_BYTES_MAX: number = 1 << 20;
/** Limit on the total size of responses that clients have not yet read. */
export const METRICS_UNSENT_BYTES_MAX: number = 8 << 20;
/**
 * Maximum number of connections. Beyond it an existing one is closed, because rejecting new ones
 * would let idle connections keep health probes out.
 */
export const METRICS_CONNECTIONS_MAX = 1_000;
/** A connection is closed if it has more requests in flight, which bounds the work that one client can queue. */
export const METRICS_PIPELINED_MAX = 16;
/** Time limit for receiving a request and its headers, so that slow clients cannot hold connections. */
export const METRICS_REQUEST_TIMEOUT_MS = 20_000;

// Authentication

/**
 * Maximum number of tokens tried per call. etcd invalidates signed tokens on every role change, so
 * even a fresh one may be rejected.
 */
export const CLI_TOKEN_ATTEMPTS_MAX = 3;

// Locks and connections

/** The range of `connectTimeoutMs`, which also limits how long a hung server delays a failover. */
export const CONNECT_TIMEOUT_RANGE_MS = { min: 10, max: 5_000 };

/** Largest accepted safety margin of `lock`: a day, beyond which a value is probably a typo. */
export const LOCK_MARGIN_MS_MAX = 86_400_000;

// Rate limiters

/** Default number of keys that `rate-limit top` shows: about one screen. */
export const CLI_RATE_LIMIT_KEYS_DEFAULT = 20;

/** Number of changes, and of skipped keys, that the preview of `revert` lists. More would scroll the summary out of sight. */
export const REVERT_PREVIEW_ROWS_MAX = 100;
/** Length at which the preview of `revert` truncates a value, so that two fit on a line. */
export const REVERT_PREVIEW_VALUE_LENGTH_MAX = 40;

/** How long `bootstrap` waits for the replica, which looks for the request at least every DISCOVERY_POLL_MS_MAX, and how often it checks. */
export const BOOTSTRAP_TIMEOUT_MS = 20_000;
export const BOOTSTRAP_POLL_MS = 50;

/** The slow-request threshold of `dev --demo`. It is low enough for a healthy cluster to log a few. */
export const DEMO_SLOW_REQUEST_MS = 50;

/** Timeout for terminating a process tree on Windows, which blocks the CLI and normally takes a fraction of a second. */
export const TASKKILL_TIMEOUT_MS = 10_000;

/** The width of the help. It is fixed, because the notes of commands are wrapped by hand. */
export const HELP_COLUMNS = 150;

/** The time between SIGTERM and SIGKILL for a job's program. By default, a lost job may run elsewhere after a second. */
export const JOB_KILL_DELAY_MS = 500;
/** How much of a failed program's stderr is stored. It fits into the message of a stored error. */
export const JOB_STDERR_TAIL_BYTES = 400;
/** Maximum nesting of a job's value that is printed. JSON.stringify() overflows the stack at a few thousand levels. */
export const PRINTED_JSON_DEPTH_MAX = 1_000;
