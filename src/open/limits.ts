/** The defaults, intervals and shared limits of src/open. */

// blocked-leader.ts
/** How often the application's thread is tested for being blocked. */
export const BLOCKED_LEADER_PING_INTERVAL_MS = 500;
