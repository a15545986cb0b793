/** The defaults, intervals and shared limits of src/sharing. */

// hosting.ts
/** How often a process checks on another that is starting or stopping the node. */
export const HOST_POLL_MS = 10;

// process-leases.ts
/** First interval between checks for dead processes after a connection has closed, which precedes the exit only slightly. */
export const EXIT_CHECK_MS_MIN = 5;
/** The interval doubles up to this. It applies to a process that outlives its connection. */
export const EXIT_CHECK_MS_MAX = 1_000;

// process-port.ts
/** Delay after a failed takeover, during which another process may succeed. */
export const TAKEOVER_RETRY_MS = 1_000;

// takeover-clock.ts
/** How often a timer that is due, but for a takeover, checks again at most. */
export const SUSPENDED_POLL_MS_MIN = 20;
