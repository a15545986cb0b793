/** The limits of the dashboard. Those that the page must respect too are imported by it. */

/** Maximum size of a call. A value of the default maximum size takes half of this as base64. */
export const DASHBOARD_BODY_BYTES_MAX: number = 4 << 20;
/** Maximum number of JSON values in a call, which bounds the cost of parsing it. */
export const DASHBOARD_BODY_FIELDS_MAX = 16;
/** Calls in flight on one thread. Each holds its request and response, which can have a few megabytes. */
export const DASHBOARD_CALLS_MAX = 64;
/** Of those, the calls that read many values at once, which can take tens of megabytes each. The others wait for their turn. */
export const DASHBOARD_BULK_CALLS_MAX = 3;
/** Calls in flight for one user, so that nobody can lock the others out. A browser opens six connections. */
export const DASHBOARD_USER_CALLS_MAX = 24;
/** Deadline of a call, including the transfer of its request and response. It allows for a search of the largest store. */
export const DASHBOARD_CALL_TIMEOUT_MS = 60_000;

/** Entries in one page of a directory, and rows in a preview, a key's history or one poll of the live feed. */
export const DASHBOARD_PAGE_ROWS = 200;
/** Jobs in one page, and in the preview of a bulk action. A search stops once it has at least as many. */
export const DASHBOARD_PAGE_JOBS = 20;
/** Pages of DASHBOARD_PAGE_ROWS jobs that one call examines. That covers the failed jobs that a queue retains by default. */
export const DASHBOARD_SCAN_PAGES_MAX = 50;
/** Characters of an error by which failures are grouped. */
export const DASHBOARD_ERROR_PATTERN_LENGTH_MAX = 200;
/** Bytes of a value or a payload that a list shows. */
export const DASHBOARD_EXCERPT_BYTES = 1_000;
/** Maximum size of the two values for which the preview of a revert shows a diff. */
export const DASHBOARD_PREVIEW_DIFF_BYTES_MAX: number = 8 << 10;
/** An export or import is transferred in chunks of about this size. */
export const DASHBOARD_CHUNK_BYTES: number = 512 << 10;
/** Maximum size of an export or import, which the browser holds in memory. */
export const DASHBOARD_FILE_BYTES_MAX: number = 256 << 20;
/** Keys that the preview of a deletion examines for leases and the state of recipes. */
export const DASHBOARD_SUMMARY_KEYS_MAX = 50_000;

/** Total size of the values in a key's history. The two newest versions are returned regardless. */
export const DASHBOARD_HISTORY_BYTES_MAX: number = 2 << 20;
/** History can be read only forward, so the newest versions are sought in ever longer windows of revisions. */
export const DASHBOARD_HISTORY_WINDOWS: readonly number[] = [1_000, 30_000, Infinity];

/** Maximum size of a prefix to revert, before and after combined. The plan is held in the server's memory. */
export const DASHBOARD_REVERT_BYTES_MAX: number = 16 << 20;

/** Revisions that the live feed shows when it opens. */
export const DASHBOARD_FEED_INITIAL_REVISIONS = 50;
/** Internal changes that one poll of the live feed skips before it marks a gap. */
export const DASHBOARD_FEED_HIDDEN_MAX = 2_000;
/** Key ranges that the live feed follows for a user who may read only parts of a prefix. Each takes a watch. */
export const DASHBOARD_FEED_SPANS_MAX = 32;
/** Permitted key ranges that are sent to the page. Beyond that it offers every action, and the server denies some. */
export const DASHBOARD_SESSION_SPANS_MAX = 200;
