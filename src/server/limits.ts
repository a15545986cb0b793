/** The defaults, intervals and shared limits of src/server. */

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
/** Maximum number of threads per server, and so the largest accepted value of `serverThreads`. */
export const SERVER_THREADS_MAX = 32;
/** Minimum and maximum token TTL, in milliseconds. */
export const TOKEN_TTL_MS_RANGE = { min: 1_000, max: 31_536_000_000 } as const;

/** Maximum size of a call to a mounted dashboard. A value of the default maximum size takes half of this as base64. */
export const DASHBOARD_BODY_BYTES_MAX: number = 4 << 20;

/** A client's message may exceed the engine's maximum request size by this much, as in etcd. */
export const GRPC_OVERHEAD_BYTES = 524_288;
/** Each connection holds a file descriptor and buffers. */
export const CONNECTIONS_DEFAULT = 20_000;

// auth/authenticator.ts
/** Retry interval if no quorum confirmed that auth is disabled, so that not every call waits during a quorum loss. */
export const AUTH_DISABLED_RECHECK_MS = 10_000;

// auth/jwks-cache.ts
/**
 * Interval after a failed refresh of the key set. Shorter than JWKS_REFRESH_MS, so that the cache
 * recovers soon after an outage.
 */
export const JWKS_RETRY_MS = 30_000;
/**
 * Minimum interval between fetches, so that unauthenticated clients cannot flood the issuer by
 * sending unknown keys.
 */
export const JWKS_FETCH_INTERVAL_MS_MIN = 5_000;

// auth/password-verifier.ts
/** Interval between password attempts per address and user once the burst is used up, which slows down guessing. */
export const PASSWORD_ATTEMPT_INTERVAL_MS = 1_000;

// auth/signed-tokens.ts
/** Interval at which the key files of signed tokens are reloaded, so that keys can be rotated without a restart. */
export const TOKEN_KEY_RELOAD_MS = 5_000;
/**
 * A token signed with an unknown key triggers an immediate reload of the key files, because another
 * member may have seen the new key first. This interval limits how often unauthenticated clients
 * can cause that.
 */
export const TOKEN_KEY_RELOAD_INTERVAL_MS_MIN = 100;

// auth/simple-tokens.ts
/** Minimum interval between logouts with an unknown token, per thread. Any client can send one, and each causes a write. */
export const UNKNOWN_LOGOUT_INTERVAL_MS = 100;

// descriptor-reserve.ts
/** Keeps a flood of refused connections from filling the log. */
export const DESCRIPTOR_WARNING_INTERVAL_MS = 60_000;

// http/http1-server.ts
/** The first two run from the first byte to the end of the headers, and to the end of the body. */
export const HTTP1_TIMEOUTS_DEFAULT = { headersMs: 20_000, requestMs: 60_000, checkIntervalMs: 5_000 };

// http/web-socket.ts
/** Ping interval. A client that vanishes without closing is detected after about twice this time. */
export const WEB_SOCKET_PING_INTERVAL_MS = 30_000;

// serve-options.ts
/** Maximum number of server threads when `serverThreads` is not set, however many CPU cores there are. */
export const SERVER_THREADS_DEFAULT_MAX = 8;

// services/health.ts
/** Interval at which a gRPC health watch polls the node, and so the longest delay before it reports a change. */
export const HEALTH_WATCH_POLL_MS = 1_000;

// unauthenticated-connections.ts
/** Deadlines, measured from when a connection was opened. An idle HTTP/1.1 connection times out between the two. */
export const UNAUTHENTICATED_TIMEOUTS_DEFAULT = { drainAfterMs: 60_000, closeAfterMs: 150_000, checkIntervalMs: 5_000 };

// watches/watch-stream.ts
/**
 * Interval at which a stream that requires a leader checks for one. It is the resolution of
 * WATCH_NO_LEADER_TIMEOUT_MS.
 */
export const WATCH_LEADER_CHECK_MS = 500;
