/** The defaults, intervals and shared limits of src/client. */

/**
 * A batch is sealed once it exceeds this size. A larger log entry would stall a peer connection or
 * the disk for too long.
 */
export const CALL_BATCH_BYTES_MAX: number = 256 << 10;
/** The takeover of a shared directory normally takes a fraction of this. A slower one causes a warning, and ends readiness. */
export const TAKEOVER_WARNING_MS = 5_000;
/** How long calls wait for a takeover, on top of the default timeout. */
export const TAKEOVER_WAIT_MS_MAX = 120_000;
/** Approximate size of a scan page. A scan holds one page at a time, so this bounds its memory. */
export const SCAN_PAGE_BYTES: number = 256 << 10;
/**
 * Maximum time that close() on a lease or lock waits for the cluster. It can be short because the
 * lease then expires by itself.
 */
export const LEASE_CLOSE_TIMEOUT_MS = 1_000;
/** How often it is retried while the member is reopening. */
export const LEASE_CLOSE_RETRY_MS = 250;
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
/** How long a member may wait for the others before it first says so. */
export const CLUSTER_WAIT_WARNING_DELAY_MS = 5_000;
/** How often a client repeats that it is waiting for its cluster. */
export const CLUSTER_WAIT_WARNING_INTERVAL_MS = 60_000;
/** Maximum length of a name or an ID that is part of keys, such as a queue's, in UTF-16 code units. */
export const NAME_LENGTH_MAX = 256;

/** Reads that one listing has in flight. Some pin a revision, of which a member has a limited number. */
export const INSPECT_CONCURRENT_READS = 32;

// calls/calls.ts
/**
 * Interval between checks for overdue calls. One timer serves all calls, and it fires several times
 * within CALL_TIMEOUT_GRACE_MS.
 */
export const CALL_SWEEP_INTERVAL_MS = 500;

// calls/value-fetcher.ts
/** Interval at which a congested consumer is polled before the values of its result are read. */
export const VALUE_FETCH_CONGESTION_POLL_MS = 10;
/** How long a read that times out or is throttled is retried. The node retains the values for a minute. */
export const VALUE_FETCH_RETRY_MS_MAX = 30_000;
/** Delay before retrying a read of omitted values that timed out or was throttled. */
export const VALUE_FETCH_RETRY_DELAY_MS = 100;

// data/reads.ts
/** Interval at which one read of a leased record is sent to the node, which renews its read lease only while it sees reads. */
export const READ_LEASE_REPORT_INTERVAL_MS = 10_000;

// internal-calls.ts
/** Interval at which a caller polls for a change while its member has no capacity for another long poll. */
export const LOOKUP_POLL_INTERVAL_MS = 1_000;

// leases/held-leases.ts
/**
 * Maximum interval between the application thread's liveness pulses. It is shortened to a quarter
 * of the smallest maxAppLagMs of any held lease.
 */
export const APP_PULSE_INTERVAL_MS_MAX = 1_000;

// leases/leases.ts
/**
 * Default for maxAppLagMs: keep-alives stop once the application's thread has been blocked for this
 * long, since it is presumed hung.
 */
export const APP_LAG_MS_DEFAULT = 30_000;

// listings/key-inspection.ts
/** Default page sizes of `inspect`: about what fits on a few screens. */
export const INSPECT_CHILDREN_DEFAULT = 1_000;
export const INSPECT_MATCHES_DEFAULT = 100;

// listings/lister.ts
/** Default page size: about what fits on a few screens. */
export const INSPECT_LISTING_DEFAULT = 500;

// views/range-cache.ts
/**
 * Interval between a view's linearizable reads of the cluster's revision. In a healthy cluster,
 * stalenessMs() stays near or below this value.
 */
export const VIEW_STALENESS_CHECK_MS = 1_000;
/**
 * Interval between progress requests while a caller waits for a view to reach a revision. It is
 * short because a revision that touches only other keys produces no event.
 */
export const VIEW_PROGRESS_INTERVAL_MS = 20;

// watches/watches.ts
/**
 * Default interval of progress notifications, which keep the resume revision of an idle watch ahead
 * of compaction.
 */
export const WATCH_PROGRESS_INTERVAL_MS_DEFAULT = 10_000;

// Shared by features
/** Maximum number of items in one bulk call. All are converted before the first is sent, at up to a kilobyte of heap each. */
export const BULK_ITEMS_MAX = 100_000;
