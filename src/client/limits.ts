/** Limits and timeouts of src/client. */

// Authentication

/**
 * The retry delay suggested to a client whose expensive work, such as a password check, was
 * rejected by a full queue.
 */
export const FAIR_QUEUE_RETRY_AFTER_MS = 1_000;
/**
 * Niceness of a password thread relative to the process. On a contended core it gets about a tenth
 * of the CPU time, so writes take priority but authentication still completes.
 */
export const PASSWORD_THREAD_NICE_INCREMENT = 10;
/**
 * Maximum number of password hashing threads, further limited by the number of cores. A hash takes
 * about 60 ms of CPU time at the default cost.
 */
export const PASSWORD_THREADS_MAX = 8;
/**
 * Maximum number of passwords waiting to be hashed or verified. Beyond it, the newest request of
 * the busiest source is rejected with OVERLOADED.
 */
export const PASSWORD_QUEUE_MAX = 4_096;
/** A password thread exits after this much idle time. It is started again on demand. */
export const PASSWORD_THREAD_IDLE_MS = 10_000;
/**
 * A thread that takes longer for one hash is terminated, because the maximum bcrypt cost would
 * occupy it for days.
 */
export const PASSWORD_HASH_TIMEOUT_MS = 60_000;

// Calls and batching

/**
 * ASCII keys up to this length are encoded into cached buffer views, because creating a view costs
 * as much as packing a put.
 */
export const SHORT_KEY_LENGTH_MAX = 64;
/**
 * A batch is sealed once it exceeds this size. A larger log entry would stall a peer connection or
 * the disk for too long.
 */
export const CALL_BATCH_BYTES_MAX: number = 256 << 10;
/** A batch with this many jobs or locks takes longer to apply than to sync, so it is worth sending early. */
export const PIPELINED_BATCH_WORK = 50;
/**
 * A batch is also sealed once its commands exceed this size on average. Large commands gain nothing from
 * sharing an entry, and on a slow link each would wait for the others at every hop.
 */
export const BATCHED_COMMAND_BYTES_MAX: number = 48 << 10;
/**
 * How long past its deadline a call waits for the node. The node responds to every call by its
 * deadline, so silence for this long means that its thread is hung.
 */
export const CALL_TIMEOUT_GRACE_MS = 2_000;
/**
 * Consumed response bytes are acknowledged to the node in units of this size. The node's
 * backpressure limit is several times larger.
 */
export const RESPONSE_ACK_BYTES: number = 1 << 20;
/**
 * Interval between checks for overdue calls. One timer serves all calls, and it fires several times
 * within CALL_TIMEOUT_GRACE_MS.
 */
export const CALL_SWEEP_INTERVAL_MS = 500;
/**
 * Each priority class may exceed maxPendingCalls by this many more calls than the class below it,
 * so a flood in one class never starves a higher one.
 */
export const RESERVED_CALLS_PER_PRIORITY = 1_024;
/** Approximate size of a scan page. A scan holds one page at a time, so this bounds its memory. */
export const SCAN_PAGE_BYTES: number = 256 << 10;

// Error messages

/** Maximum number of bytes of a key shown in an error, so that a long key does not swamp the message. */
export const ERROR_KEY_BYTES_MAX = 256;
/** Maximum number of keys listed in a permission error. The rest are only counted. */
export const ERROR_KEYS_MAX = 8;

// Usage limits

/**
 * The retry delay suggested when a user or prefix is at its watch limit. A guess, since there is no
 * way to know when a watch will end.
 */
export const WATCH_QUOTA_RETRY_AFTER_MS = 1_000;

// Omitted values

/**
 * Maximum number of keys in one read of omitted values. The request must fit into the smallest
 * message that a server accepts.
 */
export const VALUE_FETCH_KEYS_MAX = 256;
/**
 * Maximum total key size of one read of omitted values. The request must fit into the smallest
 * message that a server accepts.
 */
export const VALUE_FETCH_KEY_BYTES_MAX = 16_384;
/**
 * Minimum timeout for reading omitted values. The write has been applied, so its values get at
 * least this long, whatever its own timeout was.
 */
export const VALUE_FETCH_TIMEOUT_MS_MIN = 5_000;
/** Interval at which a congested consumer is polled before the values of its result are read. */
export const VALUE_FETCH_CONGESTION_POLL_MS = 10;
/**
 * How long a congested consumer may delay its result before the values are read anyway. The node
 * retains them for a minute.
 */
export const VALUE_FETCH_CONGESTION_MS_MAX = 30_000;
/** How long a read that times out or is throttled is retried. The node retains the values for a minute. */
export const VALUE_FETCH_RETRY_MS_MAX = 30_000;
/** Delay before retrying a read of omitted values that timed out or was throttled. */
export const VALUE_FETCH_RETRY_DELAY_MS = 100;
/**
 * The keys of waiting results may occupy this multiple of the size limit of one result. Further
 * results are truncated, which bounds memory.
 */
export const VALUE_FETCH_LARGE_RESULTS_MAX = 2;

// Engine lifecycle

/**
 * The election after a leadership transfer normally takes milliseconds, so a warning is logged if
 * it takes this long.
 */
export const TRANSFER_ELECTION_WARNING_MS = 1_000;
/**
 * Portion of closeTimeoutMs, at most a quarter, that is reserved for terminating a node thread that
 * does not exit on its own.
 */
export const NODE_TERMINATE_MS_MAX = 250;

// Snapshots

/**
 * Number of snapshot chunks to prefetch: enough that the consumer does not wait for the node, while
 * using little memory.
 */
export const SNAPSHOT_EXPORT_PREFETCH_CHUNKS = 2;
/** Timeout for one chunk of a snapshot. The whole snapshot may take longer, and is unlimited by default. */
export const SNAPSHOT_EXPORT_CHUNK_TIMEOUT_MS = 30_000;

// Leases

/**
 * Maximum time that close() on a lease or lock waits for the cluster. It can be short because the
 * lease then expires by itself.
 */
export const LEASE_CLOSE_TIMEOUT_MS = 1_000;
/**
 * Maximum interval between the application thread's liveness pulses. It is shortened to a quarter
 * of the smallest maxAppLagMs of any held lease.
 */
export const APP_PULSE_INTERVAL_MS_MAX = 1_000;
/** Maximum number of leases that one engine keeps alive. Each has a timer and a slot in shared memory. */
export const KEEP_ALIVE_LEASES_MAX = 100_000;
/**
 * Default for maxAppLagMs: keep-alives stop once the application's thread has been blocked for this
 * long, since it is presumed hung.
 */
export const APP_LAG_MS_DEFAULT = 30_000;
/** Smallest allowed maxAppLagMs. The application's thread must pulse four times within that interval. */
export const APP_LAG_MS_MIN = 10;
/** Number of random IDs tried when granting a lease. They practically never collide, so a few attempts suffice. */
export const CLIENT_LEASE_ID_ATTEMPTS_MAX = 4;

// Calls

/** Default deadline of a call, long enough for a leader election and a retry. */
export const CALL_TIMEOUT_MS_DEFAULT = 5_000;
/** Default of `graceMs` if no deadline is known. It leaves time to close the node within the ten seconds that `docker stop` allows. */
export const GRACE_MS_DEFAULT = 5_000;
/** How long close() waits after the grace period, for functions to react to their signals and for their work to be released. */
export const ABORT_WAIT_MS = 1_000;
/** Default of `closeTimeoutMs` on an unknown platform. It is what `docker stop` and Compose allow. */
export const CLOSE_TIMEOUT_MS_DEFAULT = 10_000;
/** Upper limit of `closeTimeoutMs`, so that closing always ends. */
export const CLOSE_TIMEOUT_MS_MAX = 3_600_000;
/** Portion of a platform's grace period, at most a tenth, that is left for the signal to arrive and for reporting a failure. */
export const KILL_MARGIN_MS_MAX = 2_000;
/**
 * Default limit on the calls in flight per client. Beyond it, calls reject with OVERLOADED instead
 * of using more memory.
 */
export const PENDING_CALLS_DEFAULT = 100_000;

// Watches

/** Per-watch flow control window: the node sends this many bytes of events, then waits for them to be consumed. */
export const WATCH_WINDOW_BYTES: number = 256 << 10;
/**
 * Estimated memory overhead of one entry in a feed's log, charged against the log's budget in
 * addition to its payload.
 */
export const FEED_ENTRY_OVERHEAD_BYTES = 200;
/**
 * Maximum size of a shared feed's log. A feed with a batching reader always gets this size. A watch that
 * needs an evicted entry falls back to history.
 */
export const FEED_LOG_BYTES_MAX: number = 16 << 20;
/**
 * Log budget that each reader adds to a shared feed in which no reader batches. It equals
 * WATCH_WINDOW_BYTES, the credit that the reader would have alone.
 */
export const FEED_LOG_BYTES_PER_READER: number = 256 << 10;
/** Approximate number of revisions in one chunk of history delivered to a batching reader. */
export const WATCH_CHUNK_REVISIONS_MAX = 1_000;
/**
 * Approximate size of one chunk of history delivered to a batching reader. It shrinks so that one
 * chunk per watch fits in the thread's budget.
 */
export const WATCH_CHUNK_BYTES_MAX = 2_097_152;
/**
 * Maximum size of a multi-part revision that is buffered so that a batching reader receives it
 * whole. It may exceed WATCH_CHUNK_BYTES_MAX.
 */
export const WATCH_WHOLE_REVISION_BYTES_MAX: number = 8 << 20;
/**
 * If any reader batches, a long delivery pass is followed by a pause of this multiple of its
 * duration, which frees the thread for other calls and lets more revisions be batched.
 */
export const FEED_PAUSE_FACTOR = 3;
/** Maximum pause between a feed's delivery passes, which bounds the latency that batching adds. */
export const FEED_PAUSE_MS_MAX = 20;
/**
 * Default interval of progress notifications, which keep the resume revision of an idle watch ahead
 * of compaction.
 */
export const WATCH_PROGRESS_INTERVAL_MS_DEFAULT = 10_000;
/** Limit on the total credit of one thread's feeds, and on what their logs buffer beyond it. */
export const THREAD_WATCH_BYTES_MAX: number = 8 << 20;
/**
 * Credit that every feed gets, even if the total then exceeds THREAD_WATCH_BYTES_MAX, so that each
 * can make progress.
 */
export const FEED_CREDIT_BYTES_MIN = 1_024;
/** Bytes delivered to watches before yielding to other calls, which takes a few hundred microseconds. */
export const WATCH_DELIVERY_SLICE_BYTES: number = 256 << 10;
/**
 * Bytes delivered to watches immediately. The rest waits until the application has handled the
 * responses that arrived along with them.
 */
export const WATCH_DELIVERY_FIRST_SLICE_BYTES: number = 32 << 10;
/** Fixed cost of a delivery to one watch, expressed in bytes, so that many small deliveries also use up a slice. */
export const WATCH_DELIVERY_COST_BYTES = 1_024;
/** Watches served per feed before moving on to the next feed, so that a large feed does not starve the others. */
export const WATCH_DELIVERIES_PER_FEED = 64;
/**
 * If more feeds than this return credit at once, the list is sent to the node as typed arrays, which are much cheaper to post.
 */
export const WATCH_CREDIT_PLAIN_ARRAY_MAX = 16;
/**
 * Maximum delay before credit is returned to the node. A feed that has consumed half of its credit
 * returns it at once.
 */
export const WATCH_CREDIT_DELAY_MS = 20;
/** The retry delay suggested when a thread has reached maxWatches. */
export const WATCH_LIMIT_RETRY_AFTER_MS = 1_000;

// bcrypt

/** The valid range of bcrypt costs, and etcd's default. Each step doubles the time. */
export const BCRYPT_COSTS = { min: 4, max: 31, default: 10 } as const;

/** bcrypt ignores any bytes beyond this length. */
export const PASSWORD_BYTES_MAX = 72;

/** Size of the versions that history() buffers before it looks up their timestamps. It keeps the request small. */
export const HISTORY_BUFFER_BYTES_MAX: number = 256 << 10;
/** Attempts of history() to get ahead of a moving compaction. Its lead at least doubles each time. */
export const HISTORY_OPEN_ATTEMPTS_MAX = 12;

/** Interval at which a caller polls for a change while its member has no capacity for another long poll. */
export const LOOKUP_POLL_INTERVAL_MS = 1_000;

// Takeover

/** Default TTL of a recipe's lease, and thus the longest time for which a killed holder delays the next one. */
export const RECIPE_TTL_MS_DEFAULT = 10_000;
/**
 * The shortest TTL that outlasts a failover, in election timeouts. A holder has 0.57 of its TTL left when a renewal is due,
 * and replacing a hung leader takes up to two timeouts.
 */
export const SAFE_TTL_ELECTION_TIMEOUTS = 4;
/** Maximum delay of an exit while its leases are revoked. That takes one write, so only an outage uses it up. */
export const EXIT_WAIT_MS_MAX = 500;
/**
 * How long an exiting member then stays in its cluster. Its successors need a few more writes, such as the claim of a job,
 * which would otherwise wait for an election or for a pair's tiebreaker.
 */
export const EXIT_LINGER_MS = 200;
