/** The defaults, intervals and shared limits of src/storage. */

/** How long a lock candidate waits for a rival to abort or become the holder. Three times the probe timeout. */
export const DIRECTORY_LOCK_CANDIDATE_WAIT_MS = 3000;
/** How often a lock candidate polls a rival, which decides within a few system calls. */
export const DIRECTORY_LOCK_CANDIDATE_POLL_MS = 10;
/** Maximum size of the member identity, which is read into memory whole. */
export const IDENTITY_BYTES_MAX: number = 64 * 1024;
/** Appends in flight to the disk thread: one is being synced while the next one is ready. */
export const APPENDS_IN_FLIGHT_MAX = 2;
/** Maximum size of a batch of log writes sent to the disk thread. A larger record is sent alone. */
export const APPEND_BATCH_BYTES_MAX: number = 1024 * 1024;
/** Number of pooled batch buffers: one per append that can be in flight. */
export const APPEND_BUFFERS_POOLED_MAX: number = APPENDS_IN_FLIGHT_MAX;
/** Larger batch buffers, which only an oversized record needs, are not pooled. */
export const APPEND_POOLED_BUFFER_BYTES_MAX: number = 4 * APPEND_BATCH_BYTES_MAX;
/**
 * Maximum bytes that one slice of background work writes or one log read returns, so that appends
 * do not wait long behind it.
 */
export const WAL_SLICE_BYTES: number = 256 * 1024;
/** Minimum size of a log segment. The spare is not shrunk below it on a full disk. */
export const SEGMENT_BYTES_MIN: number = 4096;
/** Default for the largest size at which the next batch starts a new store segment, the unit in which space is reclaimed. */
export const STORE_SEGMENT_BYTES: number = 32 * 1024 * 1024;
/** Minimum size of a store segment, the same as for a log segment. */
export const STORE_SEGMENT_BYTES_MIN = 4096;
/**
 * Size at which a part of a batch is full; its last record may take it beyond this. Log requests
 * can run between parts.
 */
export const BATCH_PART_BYTES_MAX: number = 256 * 1024;
/** Size of the slices in which snapshot streams are read and written. Other work runs between slices. */
export const SNAPSHOT_SLICE_BYTES: number = 256 * 1024;
/** How often an idle disk checks for background work, which also detects files deleted while the node is running. */
export const DISK_IDLE_CHECK_MS = 1_000;

/** The disk thread has few live objects, and V8 would otherwise let its young generation grow to 48 MB. */
export const DISK_THREAD_OPTIONS = { name: "disk", resourceLimits: { maxYoungGenerationSizeMb: 3 } } as const;

// data-directory-lock.ts
/** How often the holder is polled while waiting for the data directory to be released. */
export const DIRECTORY_LOCK_HOLDER_POLL_MS = 100;

// log/inline-appender.ts
/** How long the disk thread performs all syncs after a stalled sync or a failed inline append. */
export const INLINE_APPEND_BACKOFF_MS = 60_000;

// thread/disk-server.ts
/** Default for the largest size of a log segment, the unit in which the log is preallocated, recycled and removed. */
export const WAL_SEGMENT_BYTES_DEFAULT: number = 64 * 1024 * 1024;

// thread/disk-worker.ts
/**
 * Delay before checking for background work again, if there was none and only appends have arrived
 * since. Otherwise each write on a quiet node would wake the thread twice.
 */
export const DISK_THREAD_IDLE_RECHECK_MS = 50;
