/** The limits and timeouts that several files of src/client share. */

/**
 * A batch is sealed once it exceeds this size. A larger log entry would stall a peer connection or
 * the disk for too long.
 */
export const CALL_BATCH_BYTES_MAX: number = 256 << 10;
/** Approximate size of a scan page. A scan holds one page at a time, so this bounds its memory. */
export const SCAN_PAGE_BYTES: number = 256 << 10;
/**
 * Maximum time that close() on a lease or lock waits for the cluster. It can be short because the
 * lease then expires by itself.
 */
export const LEASE_CLOSE_TIMEOUT_MS = 1_000;
/** Default deadline of a call, long enough for a leader election and a retry. */
export const CALL_TIMEOUT_MS_DEFAULT = 5_000;
/**
 * Default of `graceMs` if no deadline is known. It leaves time to close the node within the ten seconds that
 * `docker stop` allows.
 */
export const GRACE_MS_DEFAULT = 5_000;
/** How long close() waits after the grace period, for functions to react to their signals and for their work to be released. */
export const ABORT_WAIT_MS = 1_000;
/** Default of `closeTimeoutMs` on an unknown platform. It is what `docker stop` and Compose allow. */
export const CLOSE_TIMEOUT_MS_DEFAULT = 10_000;
/** Upper limit of `closeTimeoutMs`, so that closing always ends. */
export const CLOSE_TIMEOUT_MS_MAX = 3_600_000;
/**
 * Default limit on the calls in flight per client. Beyond it, calls reject with OVERLOADED instead
 * of using more memory.
 */
export const PENDING_CALLS_DEFAULT = 100_000;
/** Per-watch flow control window: the node sends this many bytes of events, then waits for them to be consumed. */
export const WATCH_WINDOW_BYTES: number = 256 << 10;
/** Approximate number of revisions in one chunk of history delivered to a batching reader. */
export const WATCH_CHUNK_REVISIONS_MAX = 1_000;
/**
 * Maximum size of a multi-part revision that is buffered so that a batching reader receives it
 * whole. It may exceed WATCH_CHUNK_BYTES_MAX.
 */
export const WATCH_WHOLE_REVISION_BYTES_MAX: number = 8 << 20;
/** The valid range of bcrypt costs, and etcd's default. Each step doubles the time. */
export const BCRYPT_COSTS = { min: 4, max: 31, default: 10 } as const;
/** Default TTL of a feature's lease, and thus the longest time for which a killed holder delays the next one. */
export const FEATURE_TTL_MS_DEFAULT = 10_000;
/** Default delay between the runs of a singleton or an item, and the initial backoff after any failure. */
export const RESTART_DELAY_MS = 1_000;
/**
 * A lock value larger than this is not treated as the holder's name, and errors identify the holder
 * by its key instead.
 */
export const LOCK_OWNER_BYTES_MAX = 256;
/** Delay before a lock, election, presence key or schedule retries a step that failed in an outage. */
export const OUTAGE_RETRY_DELAY_MS = 250;
/** Maximum length of a name or an ID that is part of keys, such as a queue's, in UTF-16 code units. */
export const NAME_LENGTH_MAX = 256;

/** Reads that one listing has in flight. Some pin a revision, of which a member has a limited number. */
export const INSPECT_CONCURRENT_READS = 32;
