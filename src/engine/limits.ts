/** The defaults, intervals and shared limits of src/engine. */

/** Keys and range ends are truncated to this size in a line, which bounds its size. */
export const AUDIT_KEY_BYTES_MAX = 256;
/**
 * Timeout for querying the node for metrics. It keeps a scrape from waiting long on an unresponsive
 * node, whose metrics are then omitted.
 */
export const METRICS_INSPECT_TIMEOUT_MS = 1_000;

// auth/auth-cache.ts
/** Several attempts to catch up with the leader must fit within AUTH_CACHE_STALE_MS_MAX. */
export const AUTH_CACHE_REFRESH_MS = 1_000;

// certificates/certificate-manager.ts
/** Interval at which certificate files are polled for renewals. The documentation of peer.tls promises this value. */
export const CERTIFICATE_POLL_INTERVAL_MS = 5_000;

// embedded-engine.ts
/** A thread reports to the node at most once per interval. */
export const THREAD_REPORT_INTERVAL_MS = 1_000;
