/** Limits and timeouts of src/sharing. */

// Attaching

/**
 * How long Engine.open waits for a process that is starting or stopping the node, unless
 * `waitForDirMs` is longer. It covers the recovery of the largest data directory.
 */
export const OWNER_WAIT_MS = 120_000;
/** How often Engine.open checks whether that process is done. */
export const OWNER_POLL_MS = 10;
/** Consecutive denials after which the owner counts as another user's. A race to create the user's secret can cause a few. */
export const OWNER_DENIALS_MAX = 20;
/** Attempts at an election on Windows, which denies access to a directory or file while another process deletes or scans it. */
export const ELECTION_ATTEMPTS_MAX = 100;
/**
 * How long a new owner waits for the data directory's lock after a crash. The kernel closes the
 * sockets of a killed process one at a time.
 */
export const DEAD_OWNER_WAIT_MS = 1_000;
/**
 * How long the other processes leave a takeover to the standby, which needs about 20 ms to win the
 * election. It adds to the pause if the standby is blocked or has died too.
 */
export const STANDBY_HEAD_START_MS = 50;
/** Delay after a failed takeover, during which another process may succeed, for example one with a newer version. */
export const TAKEOVER_RETRY_MS = 1_000;
/**
 * Maximum number of separate engines that one process has on one directory. Hot reloading opens one
 * per edit and closes none, so further calls of Engine.open return the newest again.
 */
export const ENGINES_PER_PROCESS_MAX = 16;
/** An attached engine stops its lease renewal thread after this long without leases. */
export const LEASE_THREAD_IDLE_MS = 30_000;

// Dead processes

/** First interval between checks for dead processes after a connection has closed, which precedes the exit only slightly. */
export const EXIT_CHECK_MS_MIN = 5;
/** The interval doubles up to this. It applies to a process that outlives its connection. */
export const EXIT_CHECK_MS_MAX = 1_000;
/**
 * Counter values that a process encrypts under one secret. An unrelated lease ID decrypts to one of
 * them with probability 2^-40.
 */
export const LEASE_IDS_PER_SECRET: number = 2 ** 24;
/** Maximum number of concurrent revocations, so that they leave capacity for the application's calls. */
export const REVOCATIONS_IN_FLIGHT_MAX = 256;
/** Nodes in the lineage file, after which its older half is dropped. An engine that sleeps through that many takeovers fails. */
export const LINEAGE_NODES_MAX = 2_000;
