/** The limits and timeouts that several files of src/server share. */

/**
 * Interval between refreshes of the issuer's key set. A verified token is reverified just as often,
 * because the issuer may withdraw its key.
 */
export const JWKS_REFRESH_MS = 300_000;
/**
 * Larger watch responses are split at event boundaries for clients that requested fragments. Equal
 * to etcd's maximum request size plus 512 KiB.
 */
export const WATCH_FRAGMENT_BYTES_MAX = 2_097_152;
/** Server-side request timeout. As in etcd, 5 seconds plus two election timeouts. */
export const SERVER_REQUEST_TIMEOUT_MS = 7_000;
export const SERVER_CALL_OPTIONS: { readonly timeoutMs: number } = { timeoutMs: SERVER_REQUEST_TIMEOUT_MS };
/**
 * Size of the first page read for a client. It is small because the client may never consume it;
 * each later page doubles, up to SERVER_RANGE_PAGE_BYTES.
 */
export const RANGE_PAGE_INITIAL_BYTES: number = 64 << 10;
/** Maximum page size of a range sorted by key. A range holds only one page in memory at a time. */
export const SERVER_RANGE_PAGE_BYTES: number = 256 << 10;
/** How many times larger a request may be as JSON than over gRPC. Base64 alone adds a third. */
export const JSON_EXPANSION_FACTOR = 2;
/**
 * Interval of progress events on an idle server-sent event stream. They keep the revision from
 * which a client resumes current.
 */
export const HTTP_WATCH_PROGRESS_MS = 15_000;
/** The largest accepted value of `maxConcurrentStreams`. */
export const CONCURRENT_STREAMS_CEILING = 1_000_000;
/** Maximum number of threads per server, and so the largest accepted value of `serverThreads`. */
export const SERVER_THREADS_MAX = 32;
/** Minimum and maximum token TTL, in milliseconds. */
export const TOKEN_TTL_MS_RANGE = { min: 1_000, max: 31_536_000_000 } as const;

/** Maximum size of a call to a mounted dashboard. A value of the default maximum size takes half of this as base64. */
export const DASHBOARD_BODY_BYTES_MAX: number = 4 << 20;
