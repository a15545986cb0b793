/** The limits and intervals of the dashboard's page. */

/** Pause between two polls. A hidden tab does not poll. */
export const POLL_MS = 2_000;
/** Members keep an hour of samples. */
export const CHART_HISTORY_MS = 3_600_000;
/** Rows of the live feed, and of the lists of events and slow requests. */
export const LOG_ROWS_MAX = 200;
export const SHOWN_LENGTH_MAX = 300_000;
/** Nesting beyond which JSON is no longer indented, and protobuf no longer decoded. */
export const NESTING_MAX = 32;

// main.tsx
/** Pause between polls of the user's permissions, which also reveals a lost connection on screens that do not poll. */
export const SESSION_POLL_MS = 5_000;
