/** Limits and timeouts of src/host. */

// Addresses

/** Maximum length of a "host:port" address. It fits the longest DNS name (253 characters) and a port. */
export const ADDRESS_LENGTH_MAX = 300;
/** Longest Unix socket path that every operating system accepts. */
export const SOCKET_PATH_BYTES_MAX = 103;
/** Maximum length of one member's endpoint list. It must fit in a member's record (MEMBER_TEXT_LENGTH_MAX). */
export const MEMBER_ENDPOINTS_LENGTH_MAX = 1_000;

// Retry hints

/** `retryAfterMs` when too many calls are in flight. Most of them complete within one commit. */
export const RETRY_AFTER_CALLS_MS = 50;
/** `retryAfterMs` when a queue or buffer is full. It drains within a few round trips. */
export const RETRY_AFTER_QUEUE_MS = 100;
/** `retryAfterMs` when long-lived resources, such as leases or scans, are exhausted. They are freed slowly. */
export const RETRY_AFTER_RESOURCE_MS = 1_000;

// Memory

/**
 * A collection is forced after new buffers take a sixteenth of the usable memory. V8's own
 * threshold of 64 MB is too late for a process limited to 300 MB.
 */
export const BUFFER_GC_MEMORY_DIVISOR = 16;
/**
 * Larger heaps are left to V8's incremental GC. The heap may be the application's, and a forced
 * collection blocks the thread until it completes.
 */
export const BUFFER_GC_HEAP_BYTES_MAX: number = 96 << 20;
/** Typical size of V8's young generation, which is added to --max-old-space-size to estimate the heap limit. */
export const YOUNG_GENERATION_BYTES: number = 48 << 20;
/**
 * Maximum size of the young generation of a node's thread. A larger one would accumulate about 10 MB of dead
 * buffers between collections, which makes V8 mark the whole heap. At half this size, transaction entries
 * would be promoted to the old generation.
 */
export const NODE_YOUNG_MB_MAX = 12;
/**
 * Baseline footprint of Node.js, the code and the threads, without any data. It is subtracted from
 * the process's memory limit.
 */
export const BASELINE_MEMORY_BYTES: number = 96 << 20;
/** In a smaller container, the baseline and the garbage from a burst of writes leave only half for the data. */
export const SMALL_CONTAINER_BYTES: number = 320 << 20;

// Logging

/**
 * Fraction of a limit that triggers a warning, so that an operator can raise the limit before
 * requests are rejected.
 */
export const LIMIT_WARNING_FRACTION = 0.8;
/**
 * Fraction of a limit below which its warning is rearmed. It is lower than LIMIT_WARNING_FRACTION,
 * so that a fluctuating count warns only once.
 */
export const LIMIT_WARNING_REARM_FRACTION = 0.6;
/**
 * A fault that clients or peers can trigger repeatedly is logged at most once per this interval, so
 * that they cannot flood the log.
 */
export const LOG_REPEAT_INTERVAL_MS = 600_000;
/** Maximum number of distinct faults that one logging site reports per LOG_REPEAT_INTERVAL_MS. */
export const LOG_DISTINCT_FAULTS_MAX = 32;
/** Delay before retrying a write to a full pipe. It is short because the reader usually drains the pipe soon. */
export const LINE_OUTPUT_PIPE_RETRY_MS = 10;
/** Delay before retrying a write of log lines after an error, such as a full disk. */
export const LINE_OUTPUT_ERROR_RETRY_MS = 500;

// Clock

/**
 * Maximum interval between reads of the system uptime, which reveals a suspend. A read takes 15 µs,
 * too long to repeat on every call.
 */
export const UPTIME_REFRESH_MS = 1_000;
/**
 * Uptime is also reread when the wall clock shifts this much relative to the monotonic clock, which
 * indicates a suspend or a clock adjustment.
 */
export const WALL_CLOCK_SHIFT_MS = 5;
/** The OS reports uptime in hundredths of a second, so smaller differences are noise. */
export const UPTIME_NOISE_MS = 20;

// Files

/**
 * Delay between retries of a file operation while file descriptors are exhausted. Whatever
 * exhausted them usually releases some soon.
 */
export const DESCRIPTOR_RETRY_MS = 20;
/** Delay between retries while another program holds a file. A virus scanner takes milliseconds for a small one. */
export const BUSY_FILE_RETRY_MS = 10;
/** How long such a file is retried outside the disk thread. It may block the application, also if a permission is missing. */
export const BUSY_FILE_WAIT_MS = 3_000;

// Listeners

/** Maximum number of random ports to try before concluding that the range has no free port. */
export const FREE_PORT_ATTEMPTS_MAX = 1_000;
/** Number of ports to try when any port will do. A port that is free on one address may be in use on the other. */
export const EPHEMERAL_PORT_ATTEMPTS_MAX = 20;

// TLS files

/** Maximum size of a certificate, key or revocation list file. It fits any CA bundle. */
export const PEM_FILE_BYTES_MAX: number = 4 << 20;

/** How far ahead of this machine's clock a time in the past may appear, because it came from the cluster's clock. */
export const PAST_TIME_SKEW_MS_MAX = 60_000;

// Event-loop delay

/** Interval of the timer that measures event-loop delay on a busy thread, and on an idle one. */
export const EVENT_LOOP_PROBE_BUSY_MS = 50;
export const EVENT_LOOP_PROBE_IDLE_MS = 500;
/** Utilization above which a thread counts as busy. The timer alone stays well below it. */
export const EVENT_LOOP_BUSY_FRACTION = 0.02;

// Private pipes

/** How long either end of a pipe waits for the other to authenticate. That takes one and a half local round trips. */
export const PIPE_HANDSHAKE_TIMEOUT_MS = 5_000;
/** Maximum number of unauthenticated connections to a pipe. It lets all attached engines reconnect at once. */
export const PIPE_HANDSHAKES_MAX = 512;
/** Attempts to write the file that leads to a pipe, and the delay between them. They outlast a virus scan of that file. */
export const PIPE_PUBLISH_ATTEMPTS_MAX = 100;
export const PIPE_PUBLISH_RETRY_MS = 100;

/** Certificates are backdated by this much to tolerate clock skew. */
export const CERTIFICATE_BACKDATE_MS = 300_000;

// Timetables

/** Default misfire grace period with ifMissed: "skip". It leaves time to claim an occurrence that is on time. */
export const SCHEDULE_SKIP_GRACE_MS = 1_000;
/**
 * Smallest allowed everyMs. Each occurrence takes two replicated writes, one to claim it and one to
 * confirm it.
 */
export const SCHEDULE_INTERVAL_MS_MIN = 10;
/** Largest allowed everyMs: about ten years. */
export const SCHEDULE_INTERVAL_MS_MAX: number = 3_660 * 86_400_000;
/**
 * Number of parsed cron expressions that a process caches. In a larger cache, entries would be promoted to V8's old generation
 * before they are evicted.
 */
export const CRON_CACHE_ENTRIES_MAX = 64;
/** Number of time zone formatters that a process caches. It exceeds the number of IANA zones. */
export const TIME_ZONE_CACHE_ENTRIES_MAX = 1_024;

// Stop signals

/** npm forwards the SIGINT that the terminal has already delivered, so a second signal within this window is a duplicate. */
export const DUPLICATE_SIGNAL_WINDOW_MS = 300;
/** The grace period under `node --watch`, where a developer waits for the restart. */
export const WATCH_GRACE_MS = 100;
/** How long a terminal stays silent after Ctrl+C. An idle engine closes sooner. */
export const STOP_HINT_DELAY_MS = 1_000;
/** How long the exit waits for a slow reader of the process's output. */
export const EXIT_FLUSH_MS_MAX = 100;
