/** The defaults, intervals and shared limits of src/host. */

/** Longest Unix socket path that every operating system accepts. */
export const SOCKET_PATH_BYTES_MAX = 103;
/** `retryAfterMs` when too many calls are in flight. Most of them complete within one commit. */
export const RETRY_AFTER_CALLS_MS = 50;
/** `retryAfterMs` when a queue or buffer is full. It drains within a few round trips. */
export const RETRY_AFTER_QUEUE_MS = 100;
/** `retryAfterMs` when long-lived resources, such as leases or scans, are exhausted. They are freed slowly. */
export const RETRY_AFTER_RESOURCE_MS = 1_000;
/** Delay between retries while another program holds a file. A virus scanner takes milliseconds for a small one. */
export const BUSY_FILE_RETRY_MS = 10;
/** How long such a file is retried outside the disk thread. It may block the application, also if a permission is missing. */
export const BUSY_FILE_WAIT_MS = 3_000;
/** npm forwards the SIGINT that the terminal has already delivered, so a second signal within this window is a duplicate. */
export const DUPLICATE_SIGNAL_WINDOW_MS = 300;

// files/node-file-system.ts
/**
 * Delay between retries of a file operation while file descriptors are exhausted. Whatever
 * exhausted them usually releases some soon.
 */
export const DESCRIPTOR_RETRY_MS = 20;

// files/node-line-output.ts
/** Delay before retrying a write to a full pipe. It is short because the reader usually drains the pipe soon. */
export const LINE_OUTPUT_PIPE_RETRY_MS = 10;
/** Delay before retrying a write of log lines after an error, such as a full disk. */
export const LINE_OUTPUT_ERROR_RETRY_MS = 500;

// ipc/node-private-socket.ts
/** Delay between attempts to write the file that leads to a pipe. */
export const PIPE_PUBLISH_RETRY_MS = 100;

// network/idle-connections.ts
export const IDLE_CONNECTION_SWEEP_INTERVAL_MS = 50;

// process/node-exit.ts
/** How often a waiting handler checks on the other threads. */
export const EXIT_POLL_MS = 1;

// telemetry/log-rate-limiter.ts
/** Each distinct fault is logged at most once per this interval. */
export const LOG_REPEAT_INTERVAL_MS = 600_000;

// time/node-clock.ts
/**
 * Maximum interval between reads of the system uptime, which reveals a suspend. A read takes 15 µs,
 * too long to repeat on every call.
 */
export const UPTIME_REFRESH_MS = 1_000;

// time/timetable.ts
/**
 * Smallest allowed everyMs. Each occurrence takes two replicated writes, one to claim it and one to
 * confirm it.
 */
export const SCHEDULE_INTERVAL_MS_MIN = 10;
/** Largest allowed everyMs: about ten years. */
export const SCHEDULE_INTERVAL_MS_MAX: number = 3_660 * 86_400_000;

/** How often a burst of starts that waits for its calls checks whether they have completed. */
export const PACER_POLL_MS = 1;
