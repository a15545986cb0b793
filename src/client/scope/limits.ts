/** Limits and timeouts of src/recipes. */

// Views and collections

/**
 * Maximum number of events buffered for one consumer of watchChanges(). Beyond it they are dropped and
 * the consumer gets a reset, so a slow consumer never blocks the view.
 */
export const VIEW_BUFFERED_EVENTS_MAX = 10_000;
/** Default page size of a collection. Each document is validated, so it is about what one screen shows. */
export const COLLECTION_PAGE_ITEMS_DEFAULT = 100;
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
 * Maximum combined number of watchChanges() consumers and pending waitForRevision() calls per view. Further ones are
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
 * maxPendingCalls.
 */
export const PENDING_UPDATES_MAX = 100_000;

// Background work

/** Default delay between the runs of a singleton or an item, and the initial backoff after any failure. */
export const RESTART_DELAY_MS = 1_000;
/** Maximum backoff after repeated failures. Running for this long resets it. */
export const RESTART_DELAY_MS_MAX = 60_000;
/** An outage is reported at this interval, which no failover or rolling restart reaches. */
export const OUTAGE_REPORT_MS = 60_000;
/** Limits on a stored error with all that are nested in it, which keep it near a kilobyte. Names and codes are labels. */
export const STORED_ERROR = { maxDepth: 6, maxErrors: 8, maxCharacters: 1_000, maxLabelLength: 64, maxStackLength: 2_000 };

// Locks and tasks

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
/**
 * A holder starts watching its key after this delay, so that a short hold needs no watch. The watch starts at the
 * acquisition's revision and therefore misses nothing.
 */
export const LOCK_WATCH_DELAY_MS = 10;
/**
 * withLock() reuses a lease for this long after its grant, and revokes an idle one within this time.
 * That amortizes the grant, but soon removes any key that someone else attached to the lease.
 */
export const LEASE_POOL_REUSE_MS = 1_000;
/** Maximum number of idle leases per client. Further ones are revoked immediately. */
export const LEASE_POOL_IDLE_MAX = 1_024;
/** Maximum number of names in one lock. Each is a comparison in its holder's transactions, and a watch. */
export const LOCK_NAMES_MAX = 32;
/** Maximum permits of a semaphore. An acquisition reads up to this many keys. */
export const SEMAPHORE_PERMITS_MAX = 10_000;
/** Number of keys fetched per read of a lock's queue. A client whose waiters are further back does not watch the whole queue. */
export const LOCK_QUEUE_PAGE_KEYS = 16;
/**
 * By default, a waiter waits for the lock's TTL plus this margin, so that it outlasts the lease of
 * a crashed holder.
 */
export const LOCK_WAIT_MARGIN_MS = 5_000;
/** Delay before a lock, election, presence key or schedule retries a step that failed in an outage. */
export const OUTAGE_RETRY_DELAY_MS = 250;
/**
 * Maximum number of locks, tasks, views and similar resources that one client has open. Further ones
 * are rejected with OVERLOADED.
 */
export const CLIENT_RESOURCES_MAX = 100_000;
/**
 * A replica yields its surplus tasks after their TTL plus up to this margin, which covers the expiry
 * of a crashed replica's leases. It is also the retry interval while no task can move.
 */
export const TASK_REBALANCE_MARGIN_MS = 2_000;
/** Maximum number of singletons, and of schedules, whose queues a client watches to balance them. A watch takes kilobytes. */
export const TASK_WATCHES_MAX = 128;

// Distributions

/** Maximum number of items. Each replica keeps a copy of their keys, and scans it on every change. */
export const DISTRIBUTION_ITEMS_MAX = 10_000;
/** Number of items per transaction, which keeps it within etcd's default of 128 operations. */
export const DISTRIBUTION_BATCH_ITEMS_MAX = 60;
/** Maximum number of distributions, and of semaphores, in the metrics. It bounds their cardinality. */
export const USAGE_METRICS_NAMES_MAX = 100;

// Rate limiters

/** Maximum length of a limiter's name. It has space for a store's name and a route. */
export const RATE_LIMIT_NAME_LENGTH_MAX = 512;
/** Maximum number of exhausted keys, and of keys with unwritten hits, that a client remembers. Forgetting one costs a write. */
export const RATE_LIMIT_REMEMBERED_KEYS_MAX = 100_000;
/** How long a client checks with a read before it writes, after it has found a limiter full or a key exhausted. */
export const RATE_LIMIT_RECHECK_MS = 1_000;
/** How far away a turn of wait() may be by default. Busy workers queue up for minutes, and their jobs must not fail for that. */
export const RATE_LIMIT_WAIT_MS_DEFAULT = 600_000;
/** A store writes its denied hits once they reach this number, and that fraction of the stored count. */
export const DENIED_HITS_BATCH_MIN = 32;
export const DENIED_HITS_BATCH_FRACTION: number = 1 / 32;
/** If denied hits extend a window, a store writes once the stored end is early by this fraction of the extension. */
export const DENIED_HITS_EXTENSION_LAG: number = 1 / 8;
/** A store that cannot know its limit writes this many hits per key and window, and counts further ones in batches. */
export const UNKNOWN_LIMIT_EXACT_HITS = 1_000;
/** Maximum number of limiters in the metrics, which bounds the cost and the cardinality of a scrape. */
export const RATE_LIMIT_METRICS_LIMITERS_MAX = 100;

// Schedules

/** A schedule does not move if its next occurrence is sooner than this, or than half of its interval. */
export const SCHEDULE_MOVE_LEAD_MS = 1_000;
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
 * Maximum number of concurrent runs with ifOverlapping: "allow". Further occurrences are skipped, so hung
 * runs cannot pile up.
 */
export const SCHEDULE_CONCURRENT_RUNS_MAX = 100;

// Queues. The limits that the state machine enforces are in core/limits.ts.

/** Maximum length of a queue's name or a job's ID, in UTF-16 code units. Both are part of each job's key. */
export const QUEUE_NAME_LENGTH_MAX = 256;
/** Default number of attempts, enough to outlast a brief failure of a dependency. */
export const QUEUE_ATTEMPTS_DEFAULT = 3;
/** Default number of requeues after worker deaths. It exceeds 1 because replicas are killed for reasons other than their jobs. */
export const QUEUE_STALLS_MAX_DEFAULT = 3;
/** The jitter keeps jobs that failed together from being retried together. */
export const QUEUE_BACKOFF_DEFAULT = { delayMs: 1_000, factor: 2, maxDelayMs: 3_600_000, jitter: 0.25 };
/** The delays before a job that a worker's schema has rejected is offered again. */
export const QUEUE_DEFERRAL_BACKOFF = { delayMs: 1_000, factor: 2, maxDelayMs: 60_000, jitter: 0.25 };
/** Such a job fails after this many delays, which take about an hour: longer than a rolling deployment. */
export const QUEUE_DEFERRALS_MAX = 72;
/** A debounced job waits at most this many times its delay by default, so that steady adds cannot keep it from running. */
export const DEBOUNCE_WAIT_FACTOR_DEFAULT = 10;
/** The part of a process's name that its workers register, which fits their description even if JSON escapes all of it. */
export const WORKER_OWNER_LENGTH_MAX = 75;
/** Upper limit of a worker's `concurrency`. */
export const QUEUE_CONCURRENCY_MAX = 100_000;
/** From this concurrency on, a worker pipelines its exchanges. Smaller batches would gain less than their extra syncs cost. */
export const QUEUE_PIPELINE_CONCURRENCY_MIN = 32;
/** Limits on the jobs that addBulk() has in flight. */
export const QUEUE_BULK = { maxJobs: 1_000, maxBytes: 1_048_576 };
/** Maximum size of the results and errors in one exchange, unless a single job's are larger. */
export const QUEUE_SETTLEMENT_BYTES_MAX: number = 256 << 10;
/** The part of `limits.maxRequestBytes` that is left for the queue's prefix and the headers of an exchange. */
export const QUEUE_REQUEST_MARGIN_BYTES = 4_096;
/** Default page size of list(). */
export const QUEUE_LIST_JOBS_DEFAULT = 100;
/** Duration of a long poll. It is well below the idle timeouts of proxies, and an idle worker sends little else. */
export const QUEUE_WAIT_MS = 20_000;
/** A worker returns to the event loop after starting handlers for this long, so that finished jobs are recorded. */
export const QUEUE_START_SLICE_MS = 20;
/**
 * How long a worker claims nothing else so that a suspect can run alone: once for its running jobs to end, and once more
 * for the suspect. The limit keeps long jobs from stopping the queue.
 */
export const QUEUE_ISOLATION_MS = 30_000;
/** Interval at which a worker checks whether another worker of its client has finished with a suspect. */
export const QUEUE_ISOLATION_POLL_MS = 1_000;
/** Maximum number of queues in the metrics, which bounds the cost and the cardinality of a scrape. */
export const QUEUE_METRICS_QUEUES_MAX = 100;

/** Keys per transaction of a revert or an import. etcd allows 128 operations by default, and does not report its limit. */
export const UNDO_TXN_KEYS_MAX = 64;
/** Size of such a transaction, unless a single key is larger. It is well below the default request limit. */
export const UNDO_TXN_BYTES_MAX: number = 256 << 10;
/** Memory for the changes of a revert, which are held from the preview until they are applied. */
export const REVERT_PLAN_BYTES_MAX: number = 1 << 30;
/** Estimated memory per change, besides its key and values. It was measured at 570 bytes with short values. */
export const REVERT_CHANGE_OVERHEAD_BYTES = 700;
/** Maximum size of an imported line: a value of 16 MiB in which JSON escapes every byte, and its key. */
export const IMPORT_LINE_BYTES_MAX: number = 100 << 20;
/** Maximum number of JSON values in an imported line. A valid one has five, and millions of them would exhaust the heap when parsed. */
export const IMPORT_LINE_ELEMENTS_MAX = 1_000;

/** How long a lock is held before its holder records when it acquired it. Shorter holds cost no extra write. */
export const LOCK_STAMP_DELAY_MS = 2_000;
/** Runs in a task's log. The whole log is rewritten for each run, so it is kept to about a kilobyte. */
export const TASK_LOGGED_RUNS = 10;
/** A larger value is not parsed as a log. It allows for the longest errors and owners with every character escaped. */
export const TASK_LOG_BYTES_MAX: number = 256 << 10;
/** A longer cron expression in a log is ignored. One that lists every value of every field has about half this length. */
export const TASK_LOGGED_CRON_LENGTH_MAX = 1_024;
/** How long a singleton's last failure stays visible. Several times RESTART_DELAY_MS_MAX, so that repeated failures add up. */
export const SINGLETON_RUN_LOG_TTL_MS = 300_000;
/** How long a request to run a schedule waits for a replica, so that it does not take effect much later. */
export const SCHEDULE_RUN_REQUEST_TTL_MS = 60_000;

/** Default page sizes of `inspect`: about what fits on a few screens. */
export const INSPECT_CHILDREN_DEFAULT = 1_000;
export const INSPECT_MATCHES_DEFAULT = 100;
export const INSPECT_LISTING_DEFAULT = 500;
/** Holders, and waiters, that are listed for one lock. */
export const INSPECT_CANDIDATES_LISTED = 100;
/** Older candidates that are traced through history to find when a holder acquired its lock. */
export const INSPECT_BLOCKERS_MAX = 1_000;
/** Reads that one listing has in flight. Some pin a revision, of which a member has a limited number. */
export const INSPECT_CONCURRENT_READS = 32;
/** Keys that are scanned for locks if the server cannot find them itself. */
export const INSPECT_SCANNED_KEYS_MAX = 100_000;

/** Maximum number of session stores in the metrics. Each adds three series. */
export const WEB_SESSION_METRICS_STORES_MAX = 100;

// Channels

/** Maximum size of a channel's name together with its namespace. With the reserved segment, it fits CHANNEL_KEY_BYTES_MAX. */
export const CHANNEL_NAME_BYTES_MAX = 256;
/** Limit on a client's messages that its member has not accepted yet. It holds a burst of 40,000 typical messages. */
export const PUBLISHER_PENDING_BYTES_MAX: number = 8 << 20;
/** Charged for the objects around each pending batch. */
export const PUBLISHER_BATCH_OVERHEAD_BYTES = 256;
/** A batch is closed at this size, at which the cost per batch no longer matters. */
export const PUBLISHER_BATCH_BYTES_MAX: number = 64 << 10;
/** Limits on what a publisher has in flight. The calls are a fraction of those that a connection admits. */
export const PUBLISHER_WINDOW_BYTES_MAX: number = 256 << 10;
export const PUBLISHER_CALLS_MAX = 256;
/** How long a subscriber waits before it repeats a poll that was rejected with OVERLOADED. */
export const OVERLOADED_POLL_RETRY_MS = 250;
/** Backoff between attempts to subscribe again. */
export const RESUBSCRIBE_MS_MIN = 50;
export const RESUBSCRIBE_MS_MAX = 1_000;
