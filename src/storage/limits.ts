/** Limits and timeouts of src/storage. */

// Data directory

/** Timeout for a lock holder to send its PID. One that does not respond is still alive and counts as the holder. */
export const DIRECTORY_LOCK_PROBE_TIMEOUT_MS = 1000;
/** How long a lock candidate waits for a rival to abort or become the holder. Three times the probe timeout. */
export const DIRECTORY_LOCK_CANDIDATE_WAIT_MS = 3000;
/** How often a lock candidate polls a rival, which decides within a few system calls. */
export const DIRECTORY_LOCK_CANDIDATE_POLL_MS = 10;
/** How often the holder is polled while waiting for the data directory to be released. */
export const DIRECTORY_LOCK_HOLDER_POLL_MS = 100;
/** Maximum size of a lock holder's response, which is a line of JSON with its PID and state. */
export const DIRECTORY_LOCK_RESPONSE_BYTES_MAX = 256;
/** Maximum size of the member identity, which is read into memory whole. */
export const IDENTITY_BYTES_MAX: number = 64 * 1024;

// Log appends

/** Appends in flight to the disk thread: one is being synced while the next one is ready. */
export const APPENDS_IN_FLIGHT_MAX = 2;

// Write-ahead log

/** Maximum size of a batch of log writes sent to the disk thread. A larger record is sent alone. */
export const APPEND_BATCH_BYTES_MAX: number = 1024 * 1024;
/**
 * Minimum size of a batch buffer. Larger ones are rounded up to a power of two, so that a slightly
 * larger write can reuse them.
 */
export const APPEND_BUFFER_BYTES_MIN: number = 64 * 1024;
/** Number of pooled batch buffers: one per append that can be in flight. */
export const APPEND_BUFFERS_POOLED_MAX: number = APPENDS_IN_FLIGHT_MAX;
/** Larger batch buffers, which only an oversized record needs, are not pooled. */
export const APPEND_POOLED_BUFFER_BYTES_MAX: number = 4 * APPEND_BATCH_BYTES_MAX;
/** Larger group buffers are not retained for reuse. The disk thread joins appends into groups of about 4 MiB. */
export const GROUP_BUFFER_RETAINED_BYTES_MAX: number = 5 * 1024 * 1024;
/**
 * Maximum bytes that one slice of background work writes or one log read returns, so that appends
 * do not wait long behind it.
 */
export const WAL_SLICE_BYTES: number = 256 * 1024;
/** Default for the largest size of a log segment, the unit in which the log is preallocated, recycled and removed. */
export const SEGMENT_BYTES: number = 64 * 1024 * 1024;
/** Minimum size of a log segment. The spare is not shrunk below it on a full disk. */
export const SEGMENT_BYTES_MIN: number = 4096;
/**
 * Size of a log segment and of the spare under light load, and thus the usual reserve for a full
 * disk. It holds two of the largest group commits.
 */
export const SEGMENT_BYTES_LIGHT_LOAD: number = 8 * 1024 * 1024;
/** Minimum segment size, as a multiple of the largest recent group, so that the reserve covers the writes in flight. */
export const SEGMENT_GROUPS_MIN = 16;
/** Segments grow once the log is this many times their size, which keeps the number of files small. */
export const SEGMENTS_BEFORE_GROWTH = 4;
/** Size of the spare in an empty data directory. It fits the largest value that the engine accepts by default. */
export const SPARE_BYTES_MIN: number = 2 * 1024 * 1024;
/**
 * Size of the spare as a multiple of the stored data, capped at SEGMENT_BYTES_LIGHT_LOAD. The spare
 * reaches that cap after the first MiB of data.
 */
export const SPARE_BYTES_PER_STORED_BYTE = 8;
/**
 * The active segment is zero-filled up to this many bytes past its last group, so that appends
 * write to allocated space. If the directory holds less data than this, its data size is used
 * instead.
 */
export const WAL_ZERO_AHEAD_BYTES: number = 2 * 1024 * 1024;
/** Zero-filling becomes urgent when less than this is left past the last group. A quarter of WAL_ZERO_AHEAD_BYTES. */
export const WAL_ZERO_AHEAD_URGENT_BYTES: number = 512 * 1024;
/**
 * Fraction of its reserved space that the log keeps on a full disk. The rest is released so that
 * the record store can be written and old segments removed.
 */
export const WAL_RESERVE_RETAINED_FRACTION = 0.75;
/** Size of the chunks in which a segment is scanned, so that small groups do not each cost a system call. */
export const SEGMENT_READ_BUFFER_BYTES: number = 1024 * 1024;
/**
 * At recovery, a last segment up to this size is copied whole, so that frequent restarts do not
 * leave many small files. For a larger one, only the last group is copied.
 */
export const WAL_RECOVERY_COPY_BYTES_MAX: number = 1 << 20;
/** Maximum size of one log write. Half of the largest group, which must fit in memory. */
export const LOG_WRITE_BYTES_MAX: number = 512 * 1024 * 1024;
/**
 * Default limit on the bytes batched while appends are in flight. Beyond it, append() rejects with
 * OVERLOADED, so that a slow disk cannot exhaust memory.
 */
export const LOG_UNSYNCED_BYTES_MAX: number = 256 * 1024 * 1024;
/** Default bytes of trailing log entries loaded into memory on open. Earlier entries are read from disk on demand. */
export const LOG_RECOVERED_TAIL_BYTES_MAX: number = 64 * 1024 * 1024;
/**
 * Queued appends are merged into one group up to this many bytes of records. It stays below
 * GROUP_BUFFER_RETAINED_BYTES_MAX, so that the buffer is reused.
 */
export const GROUP_COMMIT_BYTES_MAX: number = 4 * 1024 * 1024;

// Inline append

/** Larger groups go to the disk thread, so that the node can work while they are written. */
export const INLINE_APPEND_GROUP_BYTES_MAX: number = 32 << 10;
/** Bytes appended inline between reports to the disk thread, which reads 256 small groups per millisecond. */
export const INLINE_APPEND_REPORT_BYTES: number = 128 << 10;
/**
 * A disk counts as fast while its mean sync latency is below this. With slower syncs, the two
 * wakeups that inline append saves are negligible.
 */
export const FAST_DISK_SYNC_MS = 1;
/**
 * Weight of each sync in the moving average of sync latency. The average starts at 2 ms, so a disk
 * needs at least eleven syncs to count as fast.
 */
export const SYNC_LATENCY_EWMA_WEIGHT: number = 1 / 16;
/**
 * Sync latency samples are capped at this value, because a thread that was preempted once says
 * little about the disk.
 */
export const SYNC_LATENCY_SAMPLE_MS_MAX = 4;
/** A sync slower than this suspends inline appends for INLINE_APPEND_BACKOFF_MS, because it would block the node. */
export const INLINE_APPEND_STALL_MS = 250;
/** How long the disk thread performs all syncs after a stalled sync or a failed inline append. */
export const INLINE_APPEND_BACKOFF_MS = 60_000;

// Record store

/** Number of records that the in-memory store's entries() yields at a time. */
export const MEMORY_STORE_PAGE_RECORDS = 256;
/** Initial capacity of a pending batch, which doubles as needed. */
export const PENDING_BATCH_RECORDS_MIN = 256;
/** Capacity retained between batches, at about thirty bytes per record. A larger batch's memory is released. */
export const PENDING_BATCH_RETAINED_RECORDS = 32_768;
/** Number of entries per index chunk. A change shifts, and copy-on-write copies, only one chunk. */
export const RECORD_INDEX_CHUNK_ENTRIES = 512;
/**
 * Maximum number of keys per store that are not number keys. They are kept in a map, which costs
 * far more memory per key.
 */
export const STORE_OTHER_KEYS_MAX = 65_536;
/** Maximum size of a record's value, which every store must support. A record is written and read in one piece. */
export const RECORD_VALUE_BYTES_MAX: number = 64 * 1024 * 1024;
/** Default for the largest size at which the next batch starts a new store segment, the unit in which space is reclaimed. */
export const STORE_SEGMENT_BYTES: number = 32 * 1024 * 1024;
/** Size of a small store's segments. Each segment costs a few syncs to create and remove. */
export const STORE_SEGMENT_BYTES_SMALL: number = 1024 * 1024;
/** Between those sizes, a segment is this fraction of the live records, so that unreclaimed space is proportional to the data. */
export const STORE_SEGMENT_LIVE_FRACTION = 0.25;
/** Minimum size of a store segment, the same as for a log segment. */
export const STORE_SEGMENT_BYTES_MIN = 4096;
/** The store syncs automatically at about this many unsynced bytes, which keeps every sync short. */
export const STORE_UNSYNCED_BYTES_MAX: number = 1024 * 1024;
/** Bytes that segment rewriting may read per byte written. This is more than it needs to keep up. */
export const STORE_REWRITE_PACE = 4;
/** Maximum number of store segments with an open file, which bounds the descriptors that a large store uses. */
export const STORE_OPEN_FILES_MAX = 8;
/** Size of a read-ahead window, so that sequential reads of small records do not each cost a system call. */
export const STORE_READ_AHEAD_BYTES: number = 256 * 1024;
/** Headroom added when a page has to grow to fit its last record, so that the buffer also fits the next page. */
export const STORE_PAGE_HEADROOM_BYTES: number = 16 * 1024;
/** Maximum number of segments with a read-ahead window. The least recently used window is evicted. */
export const STORE_READ_AHEAD_WINDOWS_MAX = 8;
/** The buffer for rewritten records is retained up to this size, because V8 is slow to collect such garbage. */
export const STORE_REWRITE_BUFFER_RETAINED_BYTES: number = 2 * 1024 * 1024;
/**
 * A record that starts within this distance of the last one read counts as sequential access and
 * triggers read-ahead.
 */
export const STORE_READ_AHEAD_GAP_BYTES: number = 64 * 1024;
/**
 * Size at which a part of a batch is full; its last record may take it beyond this. Log requests
 * can run between parts.
 */
export const BATCH_PART_BYTES_MAX: number = 256 * 1024;
/** A part's buffer is reused up to this size, which fits the largest value that the engine accepts by default. */
export const BATCH_PART_BUFFER_BYTES_MAX: number = 2 * 1024 * 1024;
/** Initial size of a part's buffer, which grows in powers of two. */
export const BATCH_PART_BUFFER_BYTES_MIN = 4096;
/** Up to this size, computing a put's checksum in JavaScript is faster than calling zlib. */
export const PUT_INLINE_CRC_BYTES_MAX = 512;

// Snapshots

/** Size of the slices in which snapshot streams are read and written. Other work runs between slices. */
export const SNAPSHOT_SLICE_BYTES: number = 256 * 1024;

// Disk thread

/** How often an idle disk checks for background work, which also detects files deleted while the node is running. */
export const DISK_IDLE_CHECK_MS = 1_000;
/** Bytes read between progress reports while a directory is opened. Each report wakes the node's thread. */
export const RECOVERY_PROGRESS_BYTES: number = 4 << 20;
/** How long close() waits for the disk thread, which may be stuck in a system call, before abandoning it. */
export const DISK_THREAD_CLOSE_TIMEOUT_MS = 5000;
/**
 * Idle time after which a disk in the caller's thread starts background work, and the pause between
 * slices, in which the application runs.
 */
export const INLINE_DISK_IDLE_MS = 5;
/**
 * Size of the disk thread's young generation. The thread has few live objects, and V8 would
 * otherwise let it grow to 48 MB.
 */
export const DISK_THREAD_YOUNG_GENERATION_MB = 3;
/**
 * How long the idle disk thread waits on the futex word, which wakes it sooner than a message,
 * before it returns to its event loop.
 */
export const DISK_FUTEX_WAIT_MS = 20;
/**
 * The disk thread yields to its event loop at least this often, so that it can respond to processes
 * that probe the directory lock.
 */
export const DISK_THREAD_BUSY_MS_MAX = 100;
/**
 * How long the disk waits for a free file descriptor. To the node this looks like a slow disk, and
 * everything resumes once a descriptor is free.
 */
export const DISK_DESCRIPTOR_WAIT_MS = 60_000;
/** How long the disk thread retries a file that another program holds. That suffices to scan or upload a whole segment. */
export const DISK_BUSY_FILE_WAIT_MS = 60_000;
/** Idle time after which the disk thread starts background work. */
export const DISK_THREAD_IDLE_MS = 2;
/**
 * Delay before checking for background work again, if there was none and only appends have arrived
 * since. Otherwise each write on a quiet node would wake the thread twice.
 */
export const DISK_THREAD_IDLE_RECHECK_MS = 50;
