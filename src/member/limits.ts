/** The defaults, intervals and shared limits of src/member. */

// member.ts
/** The delay before a member is opened again. It doubles with each loss, until a node has lasted for REOPEN_STABLE_MS. */
export const REOPEN_BACKOFF_MS_MIN = 100;
export const REOPEN_BACKOFF_MS_MAX = 10_000;
export const REOPEN_STABLE_MS = 60_000;

// running-node.ts
/** Interval at which a closing host checks on the attached processes. */
export const SUCCESSOR_POLL_MS = 2;
