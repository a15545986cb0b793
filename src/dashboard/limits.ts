/** The limits of the dashboard. Those that the page must respect too are imported by it. */

/** Deadline of a call, including the transfer of its request and response. It allows for a search of the largest store. */
export const DASHBOARD_CALL_TIMEOUT_MS = 60_000;

/** Entries in one page of a directory, and rows in a preview, a key's history or one poll of the live feed. */
export const DASHBOARD_PAGE_ROWS = 200;
/** Bytes of a value or a payload that a list shows. */
export const DASHBOARD_EXCERPT_BYTES = 1_000;
/** An export or import is transferred in chunks of about this size. */
export const DASHBOARD_CHUNK_BYTES: number = 512 << 10;
