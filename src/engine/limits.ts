/** The limits and timeouts that several files of src/engine share. */

/** Keys and range ends are truncated to this size in a line, which bounds its size. */
export const AUDIT_KEY_BYTES_MAX = 256;
/** Default size of the audit buffer, which absorbs a short stall of the destination. */
export const AUDIT_BUFFER_BYTES_DEFAULT: number = 4 << 20;
/** Smallest audit buffer. A smaller one would drop lines during ordinary bursts. */
export const AUDIT_BUFFER_BYTES_MIN: number = 64 << 10;
/** Largest audit buffer, which bounds the memory that a stalled destination can hold. */
export const AUDIT_BUFFER_BYTES_MAX: number = 256 << 20;
/** Default rate of lines for denied requests, so that an unauthenticated client cannot quickly fill the disk. */
export const AUDIT_REJECTIONS_PER_SECOND_DEFAULT = 1_000;
/**
 * Timeout for querying the node for metrics. It keeps a scrape from waiting long on an unresponsive
 * node, whose metrics are then omitted.
 */
export const METRICS_INSPECT_TIMEOUT_MS = 1_000;
/** Default for history.minRevisions: the number of revisions retained even though they are older than history.maxAgeMs. */
export const HISTORY_REVISIONS_MIN_DEFAULT = 10_000;
/** Largest value allowed for limits.maxWatches; ten times the largest default. */
export const WATCHERS_CEILING = 10_000_000;
