/**
 * Limits and timeouts of src/core. Those marked "Replicated" are part of the format: a member with
 * another value would apply the same log differently, so changing one needs a new feature level. The
 * same holds for any other limit that can make a command fail.
 */

// Authentication

/** Maximum length of the token digest in a login command, which bounds what a login adds to the log. */
export const TOKEN_DIGEST_LENGTH_MAX = 128;
/**
 * Maximum number of revoked tokens recorded per user. Evicting one invalidates all of the user's
 * tokens that are at least as old.
 * Replicated.
 */
export const USER_REVOCATIONS_MAX = 32;

// Authorization

/** Maximum number of decoded callers that the state machine caches. The cache is cleared when it is full. */
export const CALLER_CACHE_ENTRIES_MAX = 4_096;
/**
 * Authorization results are cached only for leases with at least this many keys. Smaller leases are
 * cheap to recheck.
 */
export const LEASE_WRITER_CACHE_KEYS_MIN = 8;
/** Maximum number of leases for which an authorized writer is cached. The cache is cleared when it is full. */
export const LEASE_WRITER_CACHE_ENTRIES_MAX = 4_096;
/**
 * Maximum number of leases for which the last denied key is cached. Lower than
 * LEASE_WRITER_CACHE_ENTRIES_MAX because a key can be as large as 32 KiB.
 */
export const LEASE_DENIED_KEYS_MAX = 256;

// Users and roles

/**
 * Memory budget for recording which user wrote each revision. With few users, it covers the last
 * 500,000 revisions that they wrote.
 */
export const AUTHORS_BYTES_MAX: number = 1 << 20;
/** Number of distinct timestamps in a page, the unit in which they are encoded and discarded. Replicated. */
export const TIME_PAGE_RUNS = 1_024;
/**
 * Maximum number of timestamp pages, of 4 to 10 KiB each. They cover an engine's default history of
 * 1,000,000 revisions. Beyond that, the oldest revisions may lose their timestamps. Replicated.
 */
export const TIME_PAGES_MAX = 1_024;
/**
 * Timestamps that are further than this ahead of the cluster's clock are dropped after a compaction, instead
 * of being waited out. It exceeds any time zone error. Replicated.
 */
export const TIMESTAMP_AHEAD_MS_MAX = 86_400_000;
/** The latest valid wall-clock time, the end of the year 9999. Replicated. */
export const WALL_MS_MAX = 253_402_300_799_999;
/** Maximum number of revisions whose timestamps and authors one call looks up, in about a millisecond. */
export const REVISION_LOOKUPS_MAX = 256;
/** Maximum length of a user or role name, in UTF-16 code units. Replicated. */
export const AUTH_NAME_LENGTH_MAX = 256;
/** Maximum number of users. AUTH_STORE_BYTES_MAX also limits their total size. Replicated. */
export const USERS_MAX = 65_536;
/** Maximum number of roles. AUTH_STORE_BYTES_MAX also limits their total size. Replicated. */
export const ROLES_MAX = 65_536;
/** Maximum number of roles per user, which bounds the work of one permission check. Replicated. */
export const USER_ROLES_MAX = 256;
/** Maximum number of permissions per role. Every change to a role rebuilds all of them. Replicated. */
export const ROLE_GRANTS_MAX = 4_096;
/**
 * Limit on the JSON size of all users and roles. 10,000 users with ten roles each plus 1,000 roles
 * with 100 ranges each take about 7 MB.
 * Replicated.
 */
export const AUTH_STORE_BYTES_MAX = 16_777_216;

// Transactions

/**
 * Default for `limits.maxTxnOps`, the limit on a transaction's comparisons and on the operations in
 * each branch. It matches etcd's --max-txn-ops.
 */
export const TXN_OPS_MAX = 128;
/**
 * Hard limit on the comparisons and operations in one transaction, including nested ones. It
 * applies even if `limits.maxTxnOps` is higher.
 * Replicated.
 */
export const TXN_OPS_CEILING = 10_000;
/** Maximum nesting depth of transactions, which bounds the recursion that decodes and validates them. Replicated. */
export const TXN_DEPTH_MAX = 16;
/**
 * Maximum number of keys that the comparisons and ranges of one write transaction may scan. Such a
 * transaction blocks all other writes, and this many keys take tens of milliseconds.
 * Replicated.
 */
export const TXN_KEYS_MAX = 100_000;

// Results

/**
 * When the size of a range's result is estimated, its keys are assumed to be at most this much
 * longer than the start of the range.
 */
export const RANGE_KEY_SUFFIX_BYTES = 128;
/**
 * Maximum number of wide writes in flight. Most have small results and need group commit like any
 * other write, so the window grows to this size while results stay small.
 */
export const WIDE_WINDOW_WRITES_MAX = 256;
/**
 * Target for the total result size of the wide writes in flight. One result of this size shrinks
 * the window to its minimum.
 */
export const WIDE_WINDOW_BYTES: number = 1 << 20;
/**
 * Size of the leading part of a write's result in which long values are inlined. The rest are
 * fetched from history (kv/results/omitted-values.ts). It is below LEVEL_1_CACHED_RESULT_BYTES_MAX.
 * Replicated.
 */
export const RESULT_INLINE_BYTES = 3_072;
/**
 * Maximum size of a result without its values, above which a command counts as wide
 * (kv/commands/wide-commands.ts).
 * Replicated.
 */
export const NARROW_RESULT_BYTES = 4_096;
/**
 * A result up to this size is never truncated, however far behind its caller is. It fits the result
 * of any command that is not wide.
 * Replicated.
 */
export const RESULT_BYTES_GUARANTEED: number = RESULT_INLINE_BYTES + NARROW_RESULT_BYTES + 16;
/** Limit on the total result size of one batch or one range. A larger range must be paginated. Replicated. */
export const RESULT_BYTES_MAX = 67_108_864;
/**
 * Unused space in a result buffer that is not worth a copy to reclaim, because a ByteWriter can
 * start out this large.
 */
export const RESULT_SLACK_BYTES_MAX = 65_536;
/**
 * A value of at most this length is never omitted from a result, because it is about as long as the
 * reference to it.
 */
export const VALUE_INLINE_BYTES = 64;

// Replicated data

/**
 * Maximum key size. An interval bound may be one byte longer. Like every limit in this section, it
 * is part of the format: a member with another value would apply the same log differently.
 * Replicated.
 */
export const KEY_BYTES_MAX = 32_768;
/** Maximum size of a command, excluding its session. Also the ceiling for the `maxRequestBytes` option. Replicated. */
export const COMMAND_BYTES_MAX = 16_777_216;
/**
 * Maximum number of live keys. It is fixed, so that whether a command is applied never depends on
 * an individual member's memory.
 * Replicated.
 */
export const KEYS_MAX = 16_777_216;
/** Maximum logical size of the live keys (docs/formats.md). Fixed for the same reason as KEYS_MAX. Replicated. */
export const DATA_BYTES_MAX = 4_294_967_296;
/**
 * Limit on the total size of the values that one batch's `ignoreValue` puts keep, and of the keys and values
 * that its moves copy. Without it, a few bytes of log could consume a lot of memory.
 * Replicated.
 */
export const KEPT_BYTES_MAX = 67_108_864;
/**
 * Maximum number of commands in a batch; any beyond it are not applied. Generated lease and session
 * IDs have 16 bits for a command's position.
 * Replicated.
 */
export const COMMANDS_MAX = 65_536;

// Requests

/**
 * Default for `maxRequestBytes`, which covers one command's key, value and header. It matches
 * etcd's --max-request-bytes (1.5 MiB).
 * Replicated.
 */
export const REQUEST_BYTES_MAX = 1_572_864;

// Leases

/** Maximum TTL: 285 years, the same as in etcd. Replicated. */
export const TTL_MS_MAX = 9_000_000_000_000;
/**
 * Maximum number of leases in the store. It is fixed, so that whether a command is applied never
 * depends on an individual member's memory.
 * Replicated.
 */
export const LEASES_MAX = 1_000_000;
/**
 * Once an entry has expired this many keys, it expires no more leases, which bounds the delay to
 * its commands. The remaining due leases expire with the next entry.
 * Replicated.
 */
export const EXPIRED_KEYS_MAX = 1_000;
/** Maximum number of IDs in one renewal. A node that keeps more leases alive sends several. Replicated. */
export const RENEWED_LEASES_MAX = 65_536;
/**
 * Number of shards in the lease lookup map, because a single large map would cause a long pause on
 * every resize. Must be a power of two.
 */
export const LEASE_TABLE_SHARDS = 64;

// Sessions

/** Maximum number of open sessions, which bounds the replicated deduplication state. Opening another is rejected. Replicated. */
export const SESSIONS_MAX = 4_096;
/** Maximum number of in-flight writes per session. A full batch of COMMANDS_MAX commands fits. Replicated. */
export const SESSION_WINDOW_MAX = 65_536;
/** Limit on the sum of all session windows, which bounds the memory of their ring buffers. Replicated. */
export const SESSION_SLOTS_MAX = 4_194_304;
/**
 * The fraction of SESSIONS_MAX and SESSION_SLOTS_MAX that client sessions may use. The rest is
 * reserved for members.
 * Replicated.
 */
export const CLIENT_SESSIONS_SHARE = 0.75;
/** Minimum idle timeout of a session. Replicated. */
export const SESSION_LIFE_MS_MIN = 1_000;
/** Maximum idle timeout of a session: 30 days. After that, the window of a client that never returns is reclaimed. Replicated. */
export const SESSION_LIFE_MS_MAX = 2_592_000_000;
/**
 * Maximum size of a result that a session caches, excluding its header. For a larger result, only
 * the outcome and the revision are cached. The results of one entry that exceed RESULT_BYTES_GUARANTEED
 * share this budget, because every member encodes them, with or without a caller.
 * Replicated.
 */
export const CACHED_RESULT_BYTES_MAX: number = 4 << 20;
/** The overhead that each cached result is charged against RESULT_CACHE_BYTES_MAX, in addition to its size. Replicated. */
export const CACHED_RESULT_OVERHEAD_BYTES = 256;
/**
 * Limit on the cached results of all sessions combined. Beyond it, the oldest results are reduced
 * to their outcome and revision.
 * Replicated.
 */
export const RESULT_CACHE_BYTES_MAX = 67_108_864;
/** Initial length of a session's ring buffer, which doubles as needed to fit its window. Must be a power of two. */
export const SESSION_RING_SLOTS_MIN = 64;

// Unversioned records. All of these are replicated.

/** Maximum size of the prefix of a queue or a rate limiter, with its namespace. It is part of the key of each of its records. */
export const OWNER_KEY_BYTES_MAX = 2_048;
/** The logical size of a record besides its key and value. It covers the table's headers and three indexes. */
export const UNVERSIONED_RECORD_OVERHEAD_BYTES = 160;
/** The storage quota until a leader has set its own: the default with 4 GiB of memory. */
export const QUOTA_BYTES_ASSUMED: number = 2 ** 30;
/**
 * Fractions of the storage quota. Unversioned records grow the live data only up to `total`, so the last eighth is always
 * left to keys and locks. At 1 GiB, completed jobs have space for the default of 1,000 with results of the largest size.
 */
export const QUOTA_SHARES: Readonly<
  Record<"total" | "unfinishedJobs" | "completedJobs" | "failedJobs" | "counters" | "webSessions", number>
> = {
  total: 7 / 8,
  unfinishedJobs: 5 / 8,
  completedJobs: 1 / 16,
  failedJobs: 1 / 8,
  counters: 1 / 8,
  webSessions: 1 / 8,
};
/** An entry starts no further step of upkeep after this many writes, which take a few milliseconds. */
export const UPKEEP_WRITES_MAX = 1_000;
/**
 * An entry claims no further job once it has superseded this many bytes of records, which stay in memory until it ends.
 * It also rejects reports of progress and administrative commands once it has written as much. Otherwise, short commands that
 * claim and release the same large jobs could exhaust the memory.
 */
export const ENTRY_SUPERSEDED_BYTES_MAX: number = 16 << 20;
/** A restore advances the sequence by this much per revision that it skips. A queue writes several records per job. */
export const SEQUENCE_BUMP_PER_REVISION = 1_000;
/** A restore advances the sequence by at least this much, which is months of writes at the highest throughput. */
export const SEQUENCE_BUMP_MIN = 1e12;
/** A restore never advances the sequence beyond the first of these, which leaves a safe integer for 10^14 more writes. */
export const SEQUENCE_BUMPED_MAX = 8.8e15;
export const SEQUENCE_MAX = 9e15;
/** Entries per chunk of the list index. Inserting moves up to a chunk of 2 KiB. Not replicated. */
export const LIST_INDEX_CHUNK_ENTRIES = 64;

// Queues. All of these are replicated.

/** 256 UTF-16 code units, as UTF-8. */
export const JOB_ID_BYTES_MAX = 768;
/** A deduplication key with its mode, a separator and its group. */
export const JOB_KEY_BYTES_MAX: number = 2 * JOB_ID_BYTES_MAX + 2;
/** It leaves space for the rest of the command within the default request size. */
export const JOB_PAYLOAD_BYTES_MAX: number = 1 << 20;
/** A larger payload has a record of its own, so that a claim does not rewrite it. It is dropped when its job completes. */
export const JOB_INLINE_PAYLOAD_BYTES_MAX = 1_024;
/** Maximum size of the options that only workers interpret, such as the backoff and the trace context. */
export const JOB_OPTIONS_BYTES_MAX = 512;
export const JOB_RESULT_BYTES_MAX = 65_536;
/** Maximum size of an error, and of a stack trace. It allows for 2,000 characters that JSON must escape. */
export const JOB_ERROR_BYTES_MAX = 16_384;
/** The number of errors that are stored with a job. Its record is rewritten for each claim. */
export const JOB_ERRORS_MAX = 5;
/** Maximum size of a job's progress. Each report rewrites the job's record. */
export const JOB_PROGRESS_BYTES_MAX = 4_096;
/** Maximum size of a schedule's payload, which is rewritten for each occurrence, and of its timetable. */
export const SCHEDULE_PAYLOAD_BYTES_MAX = 65_536;
export const SCHEDULE_TIMETABLE_BYTES_MAX = 1_024;
/** A job's ID is the name of its schedule followed by an at sign and a time. */
export const SCHEDULE_NAME_BYTES_MAX: number = JOB_ID_BYTES_MAX - 32;
/** Maximum size of a worker's description of itself. Its record is rewritten for each claim. */
export const WORKER_INFO_BYTES_MAX = 512;
/** The number of priorities, and of groups, that are searched for the oldest waiting job. Not replicated. */
export const OLDEST_JOB_SEEKS_MAX = 200;
/** Maximum number of canceled runs in the report to one worker. It exceeds what a worker of the highest concurrency has. Not replicated. */
export const CANCELED_RUNS_REPORTED_MAX = 20_000;
export const JOB_PRIORITY_MAX = 8_000_000;
/** Maximum delay, backoff and rate limit window: about ten years. */
export const JOB_DELAY_MS_MAX: number = 3_660 * 86_400_000;
/** Limits on a page of jobs, which is read in one step. It ends with the first job beyond the size. Not replicated. */
export const JOB_PAGE_JOBS_MAX = 1_000;
export const JOB_PAGE_BYTES_MAX: number = 2 << 20;
/** Maximum number of jobs that one command settles, claims or deletes, which takes a few milliseconds. */
export const QUEUE_EXCHANGE_JOBS_MAX = 256;
/** A worker's exchanges in flight, and thus those whose claims it can miss. With two, it runs one batch while the next commits. */
export const QUEUE_EXCHANGES_IN_FLIGHT_MAX = 2;
/** The size of the claims in one result. The minimum holds any job without its payload and progress. Sessions cache these results. */
export const QUEUE_CLAIM_BYTES_MIN = 2_400;
export const QUEUE_CLAIM_BYTES_MAX = 131_072;
/** The number of jobs that one step of upkeep promotes, removes or requeues, before other queues get their turn. */
export const QUEUE_UPKEEP_STEP_JOBS = 128;
/** An existing queue admits this many workers even if the store is full, so that it can be drained. */
export const QUEUE_WORKERS_GUARANTEED = 64;
/** That guarantee ends once all workers together take this fraction of the quota, because anyone can create many queues. */
export const QUEUE_WORKERS_GUARANTEED_SHARE: number = 1 / 64;
/** Default limit on a queue's waiting and delayed jobs. */
export const QUEUE_BACKLOG_DEFAULT = 1_000_000;
/** Completed jobs are kept long enough for their results to be read and for retried adds to be deduplicated. */
export const QUEUE_KEEP_COMPLETED_DEFAULT = { maxCount: 1_000, maxAgeMs: 86_400_000 };
/** Failed jobs are kept long enough for an operator to notice them. */
export const QUEUE_KEEP_FAILED_DEFAULT = { maxCount: 10_000, maxAgeMs: 604_800_000 };
/** An idle queue removes expired jobs this much later, so that one log entry removes many. */
export const RETENTION_SLACK_MS = 1_000;
/** A job runs alone once this many workers have died while running it. */
export const SUSPECT_STALLS = 2;
/** Buckets per window of a queue's rate limit. Merging claims costs at most one bucket's share of the rate. */
export const CLAIM_LOG_BUCKETS_MAX = 64;

// Rate limiters. All of these are replicated.

/** An idle owner removes its expired entries this much later, so that one log entry removes many. */
export const EXPIRY_SLACK_MS = 1_000;
/** The number of entries that one step of upkeep removes, before other owners get their turn. */
export const EXPIRY_STEP_ENTRIES = 128;
/** Clients store a longer key as its hash, so that whoever chooses the keys cannot choose their size. */
export const RATE_LIMIT_KEY_BYTES_MAX = 128;
/** Maximum length of a window, a block or a wait: about ten years. */
export const RATE_LIMIT_WINDOW_MS_MAX: number = 3_660 * 86_400_000;
/** Maximum number of keys that one command resets, or one lookup returns, which takes about a millisecond. */
export const RATE_LIMIT_PAGE_KEYS = 1_000;
/** When a new key should be retried if other data, and not its limiter's own keys, has taken the space. */
export const RATE_LIMIT_FULL_RETRY_MS = 1_000;

/** Maximum size of a web session's data, and of its cookie. Every request reads both, and a touch copies them. */
export const WEB_SESSION_BYTES_MAX: number = 64 << 10;
/** About ten years, which is longer than browsers keep a cookie. */
export const WEB_SESSION_TTL_MS_MAX: number = 3_660 * 86_400_000;
/** A touch writes only if it moves the deadline by the TTL divided by this. An idle session can end that much early. */
export const WEB_SESSION_TOUCHES_PER_TTL = 10;
/** The part of the space available to a store up to which it accepts new sessions, and up to which existing ones may grow. */
export const WEB_SESSION_STORE_SHARES: Readonly<Record<"new" | "existing", number>> = { new: 2 / 3, existing: 7 / 8 };
/** Maximum number of sessions per lookup, which keeps a response within a few MiB. */
export const WEB_SESSION_LOOKUP_MAX = 32;
/** Maximum number of sessions that one command removes, which takes about a millisecond. */
export const WEB_SESSION_CLEAR_MAX = 1_000;

// Usage limits

/**
 * Maximum number of users and prefixes that can have limits. Each takes one slot in which threads
 * count its usage.
 * Replicated.
 */
export const USAGE_LIMITS_MAX = 1_024;
/** Maximum size of a prefix that has limits. Replicated. */
export const USAGE_LIMIT_PREFIX_BYTES_MAX = 256;
/** Default limit on one user's leases: a quarter of LEASES_MAX, so that one user cannot take them all. Replicated. */
export const USER_LEASES_MAX = 250_000;
/** Default limit on one user's sessions: a third of the clients' share of SESSIONS_MAX. Replicated. */
export const USER_SESSIONS_MAX = 1_024;
/** Default limit on one user's open scans: a quarter of SCANS_MAX. Replicated. */
export const USER_SCANS_MAX = 2_500;
/**
 * A user with more writable ranges than this is indexed by a single span that encloses them all,
 * which bounds the size of the interval index.
 */
export const USAGE_COUNTER_SPANS_MAX = 16;

// Watches

/**
 * Flow-control credit that each watch message costs in addition to its content, so that empty
 * messages are bounded too. The node charges it and every consumer returns it.
 */
export const WATCH_MESSAGE_OVERHEAD_BYTES = 64;
/**
 * A revision with more events than this is sent in parts, so that a revision with a million events
 * needs no more memory than one with ten thousand.
 */
export const REVISION_PART_EVENTS = 8_192;
/**
 * The number of records read for one reset before moving on to the next watcher, so that resets
 * share the budget fairly.
 */
export const WATCH_RESET_SLICE_RECORDS = 256;
/**
 * Maximum number of cohorts catching up at once. It is small because each reads every event from
 * its position to the end of history.
 */
export const COHORTS_MAX = 4;
/**
 * A watcher joins a cohort that is within this many events of its position. Otherwise it gets a new
 * cohort, if COHORTS_MAX allows.
 */
export const COHORT_JOIN_EVENTS_MAX = 1_024;
/**
 * Limit on the bytes sent to all watchers and not yet returned as credit. Above it, each watcher
 * may still receive WATCH_OUTSTANDING_BYTES_MIN.
 */
export const WATCHES_OUTSTANDING_BYTES_MAX: number = 16 << 20;
/**
 * The bytes that a watcher may have outstanding even above WATCHES_OUTSTANDING_BYTES_MAX, so that
 * slow consumers cannot block the others.
 */
export const WATCH_OUTSTANDING_BYTES_MIN = 1_024;
/**
 * A revision that is sent in parts stays in memory, even if it is very large, as long as its
 * consumer takes each part within this time.
 */
export const REVISION_PART_WAIT_MS_MAX = 30_000;
/**
 * How long a revision that was sent in parts is retained after its last consumer, so that a client
 * that disconnects in the middle of it can start it again.
 */
export const REVISION_PART_RESUME_MS = 10_000;
/**
 * A watch reset up to this size is a single output. A larger one is sent in parts of about this
 * size, so that a reset of any size uses bounded memory.
 */
export const RESET_BYTES_MAX = 262_144;
/** The part size of a watch reset while WATCHES_OUTSTANDING_BYTES_MAX is reached. */
export const RESET_BYTES_MIN = 4_096;
/**
 * Maximum number of reset parts being read concurrently. Together with RESET_BYTES_MAX, it bounds
 * the memory that resets use.
 */
export const RESET_READS_MAX = 32;
/**
 * Maximum number of pins held by resets, which leaves most of PINS_MAX for other reads. At the
 * limit, the reset that has waited longest for its consumer loses its pin and restarts.
 */
export const RESET_PINS_MAX = 1_000;

// Work accounting

/** In a transaction, copying this many bytes (2 ** 12) costs about as much as handling one record. */
export const TXN_COPY_BYTES_PER_RECORD_LOG2 = 12;
/**
 * In a transaction's comparisons, comparing this many bytes (2 ** 10) costs about as much as
 * handling one record. The cost counts toward TXN_KEYS_MAX, so it must be the same on all members.
 */
export const TXN_COMPARE_BYTES_PER_RECORD_LOG2 = 10;
/**
 * When a transaction sorts by value, comparing this many bytes (2 ** 10) costs about as much as
 * scanning one more key. The cost counts toward TXN_KEYS_MAX, so it must be the same on all
 * members.
 */
export const TXN_SORT_BYTES_PER_KEY_LOG2 = 10;
/**
 * When a transaction sorts by a number, a comparison costs a quarter (2 ** -2) of advancing to the
 * next key. The cost counts toward TXN_KEYS_MAX, so it must be the same on all members.
 */
export const TXN_SORT_COMPARISONS_PER_KEY_LOG2 = 2;
/** In a range read, copying this many bytes (2 ** 12) costs about as much as handling one record. */
export const RANGE_COPY_BYTES_PER_RECORD_LOG2 = 12;
/**
 * When a range is sorted by value, comparing this many bytes (2 ** 10) costs about as much as
 * handling one record.
 */
export const SORT_BYTES_PER_RECORD_LOG2 = 10;

// Reads

/** The number of bytes buffered before each checksum update when the key-value data is hashed. */
export const KV_HASH_BUFFER_BYTES = 16_384;
/** Maximum number of point reads in a batch, which bounds the work of serving it in one step. */
export const POINT_READS_MAX = 65_536;
/** Maximum number of pins held by scans, whose duration is up to the client. */
export const SCANS_MAX = 10_000;
/**
 * Maximum number of pins. Every range read needs one briefly, so this is twice SCANS_MAX and scans
 * cannot exhaust them.
 */
export const PINS_MAX: number = 2 * SCANS_MAX;

// Snapshots

/**
 * Maximum number of records visited per slice of a snapshot stream, which bounds the pause. A slice
 * can therefore be smaller than requested, or even empty.
 */
export const SNAPSHOT_SLICE_RECORDS_MAX = 1_024;

// History

/**
 * The number of revisions per bucket of the history ledger, small enough to scan a bucket without a
 * noticeable pause.
 */
export const HISTORY_BUCKET_REVISIONS = 4_096;

// Table

/**
 * The number of single-key intervals at which an interval index enables its counting filter, which
 * avoids allocating a string for most lookups.
 */
export const INTERVAL_FILTER_KEYS_MIN = 16;
/**
 * Maximum number of keys in the hash index. With a uniform hash, no segment is then more than
 * two-thirds full at the largest directory size.
 */
export const INDEX_KEYS_MAX: number = 1 << 26;
/**
 * Maximum number of unlinked allocations that can wait for readers to be notified. Each
 * notification makes concurrent reads retry, so frees are batched.
 */
export const TABLE_UNLINKED_MAX = 4096;
/**
 * The number of events that compaction prefetches, so that the CPU overlaps the cache misses. This
 * halves compaction time.
 */
export const COMPACTION_PREFETCH_EVENTS = 32;
/**
 * The size at which a record set is split into RECORD_SET_SHARDS shards. This happens once and
 * takes a few milliseconds.
 */
export const RECORD_SET_SHARD_THRESHOLD = 16_384;
/**
 * Number of shards in a large record set, because a single Set copies its entire contents when it
 * resizes. Must be a power of two.
 */
export const RECORD_SET_SHARDS = 64;
/**
 * The fraction by which a pooled slab may exceed the requested size and still be reused. It limits
 * the memory wasted per large value.
 */
export const SLAB_REUSE_SLACK: number = 1 / 4;
/**
 * Up to this length, bytes are copied into a slab one at a time, because a call to set() costs as
 * much as a loop over this many bytes.
 */
export const SLAB_COPY_SHORT_BYTES_MAX = 48;
/** At this length and above, a copy through an aligned buffer is worth creating views for. */
export const SLAB_COPY_LONG_BYTES_MIN = 1_024;

// Shared-memory reads

/**
 * Maximum number of attempts at a read while the writer keeps reclaiming memory. After that, the
 * read goes to the table's own thread.
 */
export const SHARED_READ_ATTEMPTS_MAX = 8;
/**
 * Maximum number of a key's unpublished records to skip before abandoning the read. It bounds the
 * loop, since the reader may be looking at reused memory.
 */
export const SHARED_READ_UNPUBLISHED_MAX = 4096;
/**
 * Values up to this size are copied into pooled buffers, since a separate ArrayBuffer would cost
 * more than the rest of the read.
 */
export const SHARED_READ_POOLED_BYTES_MAX = 1024;
/** Size of one pooled buffer. A small value retains its whole buffer, so this is kept small. */
export const SHARED_READ_POOL_BYTES = 16_384;

// Membership

/** Maximum length of a member name. It fits any host name, which is the default. */
export const MEMBER_NAME_LENGTH_MAX = 255;
/** Maximum number of members, which bounds every loop over them. It exceeds any useful number of voters. */
export const MEMBERS_MAX = 64;
/** Maximum number of client addresses in a member's record, which bounds the size of a configuration. */
export const CLIENT_ADDRESSES_MAX = 16;
/**
 * Maximum length of each string in a member's record, in UTF-16 code units. It bounds the size of a
 * configuration.
 */
export const MEMBER_TEXT_LENGTH_MAX = 1_024;

// Raft

/** After this many catch-up rounds (thesis 4.2.1) a member counts as caught up, even if it keeps lagging. */
export const CATCH_UP_ROUNDS_MAX = 5;
/** Limit on the name of a clock origin that is read from a log entry. Every real name is shorter. */
export const CLOCK_ORIGIN_BYTES_MAX = 1_024;
/**
 * Maximum number of pending ReadIndex requests at one member, including those forwarded by peers.
 * It bounds the queue while there is no leader or quorum.
 */
export const RAFT_PENDING_READS_MAX = 65_536;
/**
 * How long the leader may delay notifying a follower of a commit, so that the notification can
 * piggyback on an append.
 */
export const COMMIT_DELAY_MS = 2;
/**
 * If the wall clock and the monotonic clock have drifted apart by more than this, the machine was
 * suspended and the leader lease is dropped. It is also the floor of the default `leaseDriftMs`.
 */
export const SUSPENSION_MS = 50;
/**
 * A follower promises not to vote for this fraction of its election timeout
 * after it hears from the leader. The promise bounds both the leader lease and the fastest failover.
 * A leader computes it for its followers, so it must be the same on all members.
 */
export const VOTE_PROMISE_FRACTION = 0.25;
/**
 * Minimum duration of a follower's promise not to vote, unless the election timeout is shorter. After
 * subtracting the default drift margin, it leaves a lease of 1.5 default heartbeat intervals. It must be the
 * same on all members.
 */
export const VOTE_PROMISE_MS_MIN = 250;
/** The part of the interval between staggered campaigns that covers scheduling delays, in heartbeat intervals. */
export const CAMPAIGN_STAGGER_HEARTBEATS = 0.25;
/**
 * The part of the interval between staggered campaigns that covers network delay, in round trips. A vote
 * request arrives 1.5 round trips after a campaign starts, and members may detect a failure up to half a
 * round trip apart.
 */
export const CAMPAIGN_STAGGER_ROUND_TRIPS = 2;
/** Maximum election timeouts to wait for votes after a slow sync, so that a disk that once hung does not delay the next campaign. */
export const SLOW_VOTE_TIMEOUTS_MAX = 4;
/**
 * The highest valid term. No cluster holds this many elections, and incrementing a valid term
 * always yields a safe integer.
 */
export const TERM_MAX: number = 2 ** 52;
/**
 * How many bytes of applied entries stay in memory even if no peer needs them, so that a new leader
 * can send recent entries without reading the disk. With a higher limit, entries would be promoted out of
 * V8's young generation, which makes them more expensive to collect.
 */
export const MATCHED_ENTRIES_BYTES_MAX: number = 512 << 10;
/**
 * A member that has not responded for this long is probably down, so the leader probes it with
 * empty appends only. A shorter silence may be just a stalled disk.
 */
export const PEER_SILENT_MS = 30_000;
/** A leader steps down after this many election timeouts without the cluster lease, which takes three requests to a bucket. */
export const CLUSTER_LEASE_WAIT_TIMEOUTS = 3;
/** Wins in a configuration. A joint one can need two, and each costs every replica a request per check of the bucket. */
export const WINS_MAX = 3;
/**
 * Entries that follow this much idle time count as an isolated write rather than part of a stream,
 * so their commit is announced immediately.
 */
export const REPLICATION_IDLE_MS = 20;

// Token revocation

/**
 * Maximum number of revoked OpenID Connect tokens. An evicted token stays invalid, because eviction
 * raises a cutoff. Replicated.
 */
export const ISSUER_REVOCATIONS_MAX = 8_192;

// History retention

/**
 * History limits. History beyond either one is compacted, except that the last entry's revisions
 * are always kept.
 */
export interface HistoryLimits {
  readonly maxRevisions: number;
  readonly maxBytes: number;
}

/** The history limits until a command sets others. Replicated. */
export const DEFAULT_HISTORY_LIMITS: HistoryLimits = { maxRevisions: 100_000, maxBytes: 67_108_864 };

/**
 * Limits on the compacted history that watchers may keep in memory. Watchers that are not in the
 * middle of a revision are also capped by the history limits themselves.
 */
export const RETAINED_HISTORY_LIMITS: HistoryLimits = { maxRevisions: 100_000, maxBytes: 64 << 20 };

// Large revisions

/** Size limits for one part of a large revision. A part ends with the event that fills it. */
export interface PartLimits {
  events: number;
  bytes: number;
  /**
   * Limit on the total size of the parts that a cohort's watchers hold at once. Above it, a part is
   * full at `minBytes`.
   */
  totalBytes: number;
  minBytes: number;
}

/** Keeps each part of a large revision, and all buffered parts together, to a bounded amount of memory. */
export const PART_LIMITS: PartLimits = { events: REVISION_PART_EVENTS, bytes: 2 << 20, totalBytes: 32 << 20, minBytes: 4_096 };

// Raft flow control

/** Limits on memory and on in-flight messages. */
export interface RaftLimits {
  /**
   * Persisted and applied entries are evicted from memory while the log exceeds this size. Default:
   * 64 MiB.
   */
  readonly maxEntriesInMemoryBytes: number;
  /**
   * Limits on a follower's unacknowledged appends, in messages and in bytes. Defaults: 256 and
   * 24 MiB, which lets a member catch up at 160 MB/s over a round-trip time of 150 ms.
   */
  readonly maxInflightMessages: number;
  readonly maxInflightBytes: number;
  /**
   * Limit on the size of the entries in one append. A single larger entry is still sent. A follower
   * hears nothing else while an append arrives. Default: 256 KiB, half a second at 4 Mbit/s.
   */
  readonly maxAppendBytes: number;
  /**
   * Limit on the size of the leader's entries that are not yet committed or not yet persisted
   * locally. Above it, proposals are rejected. Default: 64 MiB.
   */
  readonly maxUncommittedBytes: number;
}

export const RAFT_LIMITS_DEFAULT: RaftLimits = {
  maxEntriesInMemoryBytes: 64 << 20,
  maxInflightMessages: 256,
  maxInflightBytes: 24 << 20,
  maxAppendBytes: 256 << 10,
  maxUncommittedBytes: 64 << 20,
};

/** Maximum number of schedules, and of namespaces with queues, that a member can list. Their index is on the JavaScript heap. */
export const RESERVED_PREFIXES_MAX = 65_536;
/** Longer prefixes are not indexed, so that the index stays below 32 MiB and creating a key inspects only its start. */
export const RESERVED_PREFIX_BYTES_MAX = 512;

/** Maximum number of items in the result of a listing. */
export const LISTING_ITEMS_MAX = 10_000;
/**
 * Maximum length of a search text or delimiter. One value is searched without yielding, and the Boyer-Moore tables of
 * indexOf() cover only this many characters, beyond which its worst case is no longer linear.
 */
export const SEARCH_TEXT_BYTES_MAX = 250;
/** Maximum size of an encoded listing query: two bounds, a position and a text, with every byte escaped. */
export const LISTING_QUERY_BYTES_MAX: number = 768 * 1024;
/** Maximum size of an encoded lookup query: WEB_SESSION_LOOKUP_MAX IDs with every byte escaped. */
export const LOOKUP_QUERY_BYTES_MAX = 25_600;

// Channels

/** Maximum size of one message, which is also Socket.IO's default limit. */
export const CHANNEL_MESSAGE_BYTES_MAX: number = 1 << 20;
/** Maximum size of a channel's key, or of a bound of a subscription. Every member stores those of all subscriptions. */
export const CHANNEL_KEY_BYTES_MAX = 320;
/** Maximum size of a batch of messages: the largest message, the key and their lengths. */
export const CHANNEL_BATCH_BYTES_MAX: number = CHANNEL_MESSAGE_BYTES_MAX + CHANNEL_KEY_BYTES_MAX + 8;
/** Maximum number of messages in a batch, and in a response to a subscriber, which decodes them without yielding. */
export const CHANNEL_BATCH_MESSAGES_MAX = 8_192;
/** The most that a subscriber gets in one response. Any batch fits, so that local subscribers never each hold a part of one. */
export const CHANNEL_RECEIVE_BYTES_MAX: number = CHANNEL_BATCH_BYTES_MAX;
/** A subscriber's long poll returns empty after this long. It must be below the limit on a remote call's timeout. */
export const CHANNEL_POLL_MS = 30_000;
/** The queueing delay that messages may add to a connection: half of the default heartbeat interval or less. */
export const FLOW_DELAY_MS_TARGET = 25;
/** The smallest flow control window on a network. It takes a quarter of a second at 128 kbit/s. */
export const FLOW_WINDOW_BYTES_MIN = 4_096;
