/** The defaults, intervals and shared limits of this feature. */

/** 256 UTF-16 code units, as UTF-8. Replicated. */
export const JOB_ID_BYTES_MAX = 768;
/** The part of a process's name that its workers register, which fits their description even if JSON escapes all of it. */
export const WORKER_OWNER_LENGTH_MAX = 75;
/** Duration of a long poll. It is well below the idle timeouts of proxies, and an idle worker sends little else. */
export const QUEUE_WAIT_MS = 20_000;
/** A deduplication key with its mode, a separator and its group. Replicated. */
export const JOB_KEY_BYTES_MAX: number = 2 * JOB_ID_BYTES_MAX + 2;
/** Maximum size of a payload or a result. With the rest of the command, it fits the default request size. Replicated. */
export const JOB_PAYLOAD_BYTES_MAX: number = 1 << 20;
/** A larger value of a job, such as its payload, has a record of its own, so that a claim does not rewrite it. Replicated. */
export const JOB_INLINE_BYTES_MAX = 1_024;
/** Maximum size of the options that only workers interpret, such as the backoff and the trace context. Replicated. */
export const JOB_OPTIONS_BYTES_MAX = 512;
/** Maximum size of a job's name as a JSON string, with its quotes. The other options can take 260 bytes. */
export const JOB_NAME_BYTES_MAX = 240;
/** Maximum size of an error, and of a stack trace. It allows for 2,000 characters that JSON must escape. Replicated. */
export const JOB_ERROR_BYTES_MAX = 16_384;
/** Maximum size of a job's progress. Replicated. */
export const JOB_PROGRESS_BYTES_MAX = 65_536;
/** Maximum size of what a library stores with a job, such as its own options. Replicated. */
export const JOB_METADATA_BYTES_MAX = 262_144;
/** Maximum size of a row of a job's log, and of all its rows with the overhead of their records. Replicated. */
export const JOB_LOG_ROW_BYTES_MAX = 16_384;
export const JOB_LOG_BYTES_MAX: number = 1 << 20;
/** Maximum size of a job's stack traces, and of a published event. Replicated. */
export const JOB_TEXT_BYTES_MAX = 65_536;
/** Maximum size of a schedule's payload, which is rewritten for each occurrence, and of its timetable. Replicated. */
export const SCHEDULE_PAYLOAD_BYTES_MAX = 65_536;
export const SCHEDULE_TIMETABLE_BYTES_MAX = 1_024;
/** Maximum size of a worker's description of itself. Its record is rewritten for each claim. Replicated. */
export const WORKER_INFO_BYTES_MAX = 512;
/** Maximum magnitude of a priority. Replicated. */
export const JOB_PRIORITY_MAX = 8_000_000;
/** Maximum delay, backoff and rate limit window: about 100 years. Replicated. */
export const JOB_DELAY_MS_MAX: number = 36_600 * 86_400_000;
/** The delays that a caller may pass. They are rounded up. */
export const JOB_DELAY_RANGE: { min: number; max: number; integer: boolean } = { min: 0, max: JOB_DELAY_MS_MAX, integer: false };
/** Limits on a page of jobs, which is read in one step. It ends with the first job beyond the size. Not replicated. */
export const JOB_PAGE_JOBS_MAX = 1_000;
export const JOB_PAGE_BYTES_MAX: number = 2 << 20;
/** Maximum number of IDs or children in one page, which cost much less than whole jobs. It holds any flow. Not replicated. */
export const JOB_PAGE_IDS_MAX = 10_000;
/** Maximum number of jobs that one command acknowledges, claims or deletes, which takes a few milliseconds. Replicated. */
export const QUEUE_BATCH_JOBS_MAX = 256;
/**
 * Maximum number of a worker's ackAndClaim commands in flight, which also limits the claims that it can miss. With two, it runs
 * one batch while the next commits. Replicated.
 */
export const QUEUE_BATCHES_IN_FLIGHT_MAX = 2;
/**
 * The size of the claims in one result. The minimum holds any abridged job. Sessions cache these
 * results. Replicated.
 */
export const QUEUE_CLAIM_BYTES_MIN = 2_400;
export const QUEUE_CLAIM_BYTES_MAX = 131_072;
/**
 * The number of jobs that one step of maintenance promotes, removes or requeues, before other queues get their turn. Replicated.
 */
export const QUEUE_MAINTENANCE_STEP_JOBS = 128;
/** How long a standing claim waits for a job. A worker that dies in that time can stall a job that it never ran. Replicated. */
export const STANDING_CLAIM_MS = 50;
/** An idle queue removes expired jobs this much later, so that one log entry removes many. Replicated. */
export const RETENTION_SLACK_MS = 1_000;
/** Maximum number of queues in the metrics, which bounds the cost and the cardinality of a scrape. */
export const QUEUE_METRICS_QUEUES_MAX = 100;
/** A member keeps at least this many events of a queue, which is BullMQ's default, unless they are large. Not replicated. */
export const QUEUE_EVENTS_MAX = 10_000;

// client/deduplication-options.ts
/** A debounced job waits at most this many times its delay by default, so that steady adds cannot keep it from running. */
export const DEBOUNCE_WAIT_FACTOR_DEFAULT = 10;

// client/poison-job-isolation.ts
/** Interval at which a worker checks whether another worker of its client has finished with a poison job. */
export const QUEUE_ISOLATION_POLL_MS = 1_000;

// client/producer.ts
/** Default number of attempts, enough to outlast a brief failure of a dependency. */
export const QUEUE_ATTEMPTS_DEFAULT = 3;
/** Default number of requeues after worker deaths. It exceeds 1 because replicas are killed for reasons other than their jobs. */
export const QUEUE_STALLS_MAX_DEFAULT = 3;

// client/queue-pages.ts
/** Default page size of list(). */
export const QUEUE_LIST_JOBS_DEFAULT = 100;

// client/retry-backoff.ts
/** The jitter keeps jobs that failed together from being retried together. */
export const QUEUE_BACKOFF_DEFAULT = { delayMs: 1_000, factor: 2, maxDelayMs: 3_600_000, jitter: 0.25 };

// commands/queue-settings.ts
/** Default limit on a queue's waiting and delayed jobs. Replicated. */
export const QUEUE_BACKLOG_DEFAULT = 1_000_000;
/** Completed jobs are kept long enough for their results to be read and for retried adds to be deduplicated. Replicated. */
export const QUEUE_KEEP_COMPLETED_DEFAULT = { maxCount: 1_000, maxAgeMs: 86_400_000 };
/** Failed jobs are kept long enough for an operator to notice them. Replicated. */
export const QUEUE_KEEP_FAILED_DEFAULT = { maxCount: 10_000, maxAgeMs: 604_800_000 };

// node/activity-log.ts
/** The resolution at which a member counts a queue's runs. */
export const ACTIVITY_INTERVAL_MS = 10_000;

// node/unattended-queues.ts
/** Interval at which the next of the queues without workers is checked again. */
export const UNATTENDED_RECHECK_MS = 1_000;

// ui/job-page.tsx
/** The page polls more often than others, because it shows progress. */
export const JOB_POLL_MS = 1_000;
