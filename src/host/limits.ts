/** The limits and timeouts that several files of src/host share. */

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
