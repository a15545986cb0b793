/** Limits and timeouts of src/recipes. */
import { DAY_MS } from "../host/time-units.ts";

// Views and collections

/**
 * Maximum number of events buffered for one consumer of changes(). Beyond it they are dropped and
 * the consumer gets a reset, so a slow consumer never blocks the view.
 */
export const VIEW_BUFFERED_EVENTS_MAX = 10_000;
/**
 * Maximum nesting depth of a transaction that a namespace rewrites. It is deeper than any client
 * accepts, and only guards against cyclic transactions.
 */
export const NAMESPACE_TXN_DEPTH_MAX = 64;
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
/**
 * Maximum combined number of changes() consumers and pending at() calls per view. Further ones are
 * rejected with OVERLOADED.
 */
export const VIEW_READERS_MAX = 100_000;
/**
 * Maximum number of validations per update spent probing fields that a schema transform may have
 * consumed. Each probe validates the whole document.
 */
export const UNKNOWN_FIELD_PROBES_MAX = 256;

// Calls and batching

/**
 * Maximum number of in-flight update() calls per client, across all keys. It equals the default of
 * pendingCallsMax.
 */
export const PENDING_UPDATES_MAX = 100_000;

// Locks and jobs

/** Default delay between runs of a singleton, and the initial backoff of any job after a failure. */
export const JOB_RESTART_DELAY_MS = 1_000;
/** Maximum backoff of a job after repeated failures. Holding the lock for this long resets the failure count. */
export const JOB_BACKOFF_MS_MAX = 60_000;
/**
 * Timeout for looking up the holder after a waiter has timed out. It is short because the lookup
 * only improves the error message.
 */
export const LOCK_HOLDER_LOOKUP_TIMEOUT_MS = 1_000;
/**
 * A lock value larger than this is not treated as the holder's name, and errors identify the holder
 * by its key instead.
 */
export const LOCK_OWNER_BYTES_MAX = 256;
/** Number of keys fetched per read of a lock's queue. It also limits how many waiters a release wakes. */
export const LOCK_QUEUE_PAGE_KEYS = 16;
/**
 * Default TTL of a lock or presence key, and thus the longest time for which a crashed holder
 * delays the next one.
 */
export const LOCK_TTL_MS_DEFAULT = 10_000;
/**
 * By default, a waiter waits for the lock's TTL plus this margin, so that it outlasts the lease of
 * a crashed holder.
 */
export const LOCK_WAIT_MARGIN_MS = 5_000;
/** Delay before a lock, election, presence key or schedule retries a step that failed in an outage. */
export const OUTAGE_RETRY_DELAY_MS = 250;
/**
 * Maximum number of locks, jobs, views and similar resources that one client has open. Further ones
 * are rejected with OVERLOADED.
 */
export const CLIENT_RESOURCES_MAX = 100_000;

// Schedules

/**
 * Interval at which a schedule polls the wall clock, because timers notice neither clock
 * adjustments nor a suspend.
 */
export const SCHEDULE_CLOCK_POLL_MS = 1_000;
/**
 * Skipped occurrences beyond this count are reported as one span, so that a long outage does not
 * block the thread.
 */
export const SCHEDULE_SKIP_REPORTS_MAX = 3_000;
/**
 * A schedule reports an error if its last occurrence is further than this ahead of the local clock,
 * which means that a clock is or was wrong.
 */
export const SCHEDULE_CLOCK_SKEW_MS_MAX = 60_000;
/**
 * Maximum number of concurrent runs with overlap: "allow". Further occurrences are skipped, so hung
 * runs cannot pile up.
 */
export const SCHEDULE_CONCURRENT_RUNS_MAX = 100;
/** Default misfire grace period with missed: "skip". It leaves time to claim an occurrence that is on time. */
export const SCHEDULE_SKIP_GRACE_MS = 1_000;
/**
 * Smallest allowed everyMs. Each occurrence takes two replicated writes, one to claim it and one to
 * confirm it.
 */
export const SCHEDULE_INTERVAL_MS_MIN = 10;
/** Largest allowed everyMs: about ten years. */
export const SCHEDULE_INTERVAL_MS_MAX: number = 3_660 * DAY_MS;
