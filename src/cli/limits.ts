/** The defaults, intervals and shared limits of src/cli. */

// commands/auth.ts
/** Default time that `auth recover` waits for a running member, which must notice the request and commit it. */
export const AUTH_RECOVER_TIMEOUT_MS_DEFAULT = 20_000;
/**
 * Interval at which `auth recover` checks for the member's response file. It is short because an
 * operator is waiting.
 */
export const AUTH_RECOVER_POLL_MS = 50;

// commands/bootstrap.ts
/** How long `bootstrap` waits for the replica, which looks for the request at least every DISCOVERY_POLL_MS_MAX. */
export const BOOTSTRAP_TIMEOUT_MS_DEFAULT = 20_000;
/** How often `bootstrap` checks on the replica. */
export const BOOTSTRAP_POLL_MS = 50;

// commands/certs.ts
/** Default validity of a certificate issued by `d-engine cert`. It is due for renewal in its last third. */
export const CERTIFICATE_VALIDITY_DAYS_DEFAULT = 365;

// commands/check.ts
/** Delay after a failed write, so that clients do not spin against an unavailable cluster. */
export const CHECK_PERF_RETRY_MS = 50;
export const CHECK_PERF_SECONDS_DEFAULT = 5;
export const CHECK_PERF_CLIENTS_DEFAULT = 50;

// commands/dev.ts
export const DEV_NODES_DEFAULT = 3;

// commands/history.ts
/** Default number of versions that `history` prints, so that a frequently written key does not flood the terminal. */
export const HISTORY_LIMIT_DEFAULT = 100;

// commands/member.ts
/** Delay between the reconnection attempts of `member list --watch`. */
export const MEMBER_WATCH_RECONNECT_INTERVAL_MS = 200;

// connection.ts
/** Default of --timeout, the same as etcdctl's command timeout. */
export const CLI_TIMEOUT_MS_DEFAULT = 5_000;

// paging.ts
/** Default number of entries in a page. Each distribution or rate limiter takes a round trip. */
export const CLI_PAGE_ENTRIES_DEFAULT = 100;

// serve/port-check.ts
/**
 * Interval between attempts to bind a port that is still in use at startup. It is short, so that a
 * restart is not delayed.
 */
export const PORT_POLL_MS = 20;

// serve/recovery-requests.ts
/** Interval at which the server polls for recovery requests, which also rate-limits attempts. */
export const RECOVERY_REQUEST_POLL_MS = 1_000;

// serve/run-server.ts
/**
 * Interval for checking and renewing auto-tls certificates. They are valid for at least a year, so
 * a daily check is enough.
 */
export const SELF_SIGNED_RENEWAL_CHECK_MS = 86_400_000;
/**
 * Polling interval while another process holds the data directory. It bounds the delay before this
 * server takes over.
 */
export const DATA_DIR_POLL_MS = 100;

// child-command.ts
/** How often the CLI looks for the background processes of a command that has exited. */
export const DESCENDANTS_POLL_MS = 100;
