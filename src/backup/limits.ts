/** Limits, timeouts and defaults of src/backup. */
import { DAY_MS } from "../host/time-units.ts";

// Options

/** Default time between increments. With up to three seconds for the upload, a disaster loses at most five. */
export const BACKUP_INTERVAL_MS_DEFAULT = 2_000;
/** Shorter intervals would only multiply the number of objects. */
export const BACKUP_INTERVAL_MS_MIN = 10;
/** Default time between bases. It limits a restore to about 43,000 increments. */
export const BACKUP_BASE_INTERVAL_MS_DEFAULT: number = DAY_MS;
/** Default period in which every revision stays restorable. A week covers a mistake that is noticed after a holiday. */
export const BACKUP_RETENTION_MS_DEFAULT: number = 7 * DAY_MS;
/** The key is not stretched, so it must be random and too long to guess. */
export const BACKUP_KEY_LENGTH_MIN = 32;

// Objects

/** A part is closed at this size, before compression. It needs no multipart upload, and is cheap to retry. */
export const BACKUP_PART_BYTES: number = 8 << 20;
/** Parts are smaller in a small container, because a base and an increment each hold up to four copies of one. */
export const BACKUP_PART_MEMORY_DIVISOR = 128;
/** Maximum size of an object, compressed or not: a full part plus the largest log entry, with a wide margin. */
export const BACKUP_OBJECT_BYTES_MAX: number = 128 << 20;
/** Maximum number of objects that a restore lists, each of which takes a few hundred bytes of memory. It covers 90 days of increments. */
export const BACKUP_OBJECTS_MAX = 4_000_000;

// Uploading

/** How often a member checks whether it leads, and the leader reports its progress to the others. */
export const BACKUP_POLL_MS = 1_000;
/** Entries are read in chunks that cost the node a few tenths of a millisecond each. */
export const BACKUP_READ_BYTES: number = 128 << 10;
/**
 * A busy node serves one chunk per iteration, and may commit more than that in each. An increment that is still
 * being read after this long therefore switches to chunks that are larger than any iteration's writes.
 */
export const BACKUP_CATCH_UP_AFTER_MS = 250;
export const BACKUP_CATCH_UP_READ_BYTES: number = 4 << 20;
/** Timeout of a call to the local node. */
export const BACKUP_CALL_TIMEOUT_MS = 10_000;
/** Delays between attempts. The maximum is short, because it adds to the exposure after an outage. */
export const BACKUP_RETRY_MS_MIN = 250;
export const BACKUP_RETRY_MS_MAX = 10_000;
/**
 * Entries that a restore does not need, such as lease renewals, are uploaded on their own only beyond this
 * size. It is far below CHECKPOINT_LOG_BYTES_MAX, so that the log still has them.
 */
export const BACKUP_DEFERRED_BYTES_MAX: number = 4 << 20;
/** A base is taken early once its increments exceed both this size and this multiple of its own, which limits the time to restore. */
export const BACKUP_CHAIN_BYTES_MIN: number = 64 << 20;
export const BACKUP_CHAIN_FACTOR = 4;
/**
 * The uploader remembers this many of a timeline's oldest increments, for pruning, and as many of its newest, at
 * about 250 bytes each. It lists the bucket again after pruning the oldest. A chain is kept shorter than this.
 */
export const BACKUP_INCREMENTS_KEPT = 60_000;
/** Objects whose existence is checked after each increment. With two, the check gains on a chain that grows by one. */
export const BACKUP_CHECKS_PER_INCREMENT = 2;
/** Time between checks that do not depend on writes. An idle cluster whose base has been renewed sends 43,000 HEAD requests a month. */
export const BACKUP_CHECK_INTERVAL_MS = 60_000;
/** Objects that such a check covers, besides the oldest. It limits the cost of a long chain. */
export const BACKUP_CHECKS_PER_INTERVAL = 10;
/** A flush that has not verified the chain after this long, or some 20,000 listed objects, also starts a base. */
export const BACKUP_FLUSH_LISTING_MS = 2_000;
/** During a flush, a request is repeated after this long without a response, and a failed one after at most this long. */
export const BACKUP_HEDGE_MS = 1_000;
/** An upload also gets the time that it takes at this rate, 1 MB/s, and more after each duplicate, so that they do not crowd a slow link. */
export const BACKUP_HEDGE_BYTES_PER_MS = 1_000;
/** Maximum number of duplicates of one request. They cover a grace period of 30 seconds. */
export const BACKUP_HEDGES_MAX = 30;
/** Minimum time between log messages about routine uploads, and about a persistent failure. */
export const BACKUP_LOG_INTERVAL_MS = 600_000;
/** Time between a follower's probes of a bucket that the leader fails to write. It exceeds S3_STALL_MS plus BACKUP_RETRY_MS_MAX. */
export const BACKUP_PROBE_MS_MIN = 30_000;
/** That time doubles with each takeover up to this limit, so that takeovers that do not help become rare. */
export const BACKUP_PROBE_MS_MAX = 3_600_000;
/** It returns to the minimum after this long without a takeover. */
export const BACKUP_PROBE_RESET_MS: number = DAY_MS;
/** Delay before a backup thread that has crashed is replaced. */
export const BACKUP_THREAD_RESTART_MS = 5_000;

// Restoring

/** Concurrent downloads. Increments are small, so their latency would otherwise dominate. */
export const BACKUP_DOWNLOADS_MAX = 8;
/** Attempts per request. An operator is waiting, so a persistent failure is reported quickly. */
export const BACKUP_READ_ATTEMPTS_MAX = 4;
/** Attempts to reserve a starting revision, each of which only a concurrent restore can defeat. */
export const BACKUP_CLAIM_ATTEMPTS_MAX = 8;
/** A replay yields to the event loop after this many bytes or records, a few milliseconds of work. */
export const BACKUP_REPLAY_SLICE_BYTES: number = 256 << 10;
export const BACKUP_REPLAY_SLICE_RECORDS = 4_096;
/** Subtracted from the time between two timestamps of a bucket. It covers their rounding, and the skew among its servers. */
export const BACKUP_TIMESTAMP_MARGIN_MS = 5_000;

// S3

/** A request fails once it has made no progress for this long. There is no limit on a slow one that progresses. */
export const S3_STALL_MS = 15_000;
/** A body is written in pieces of this size, each of which counts as progress. */
export const S3_WRITE_BYTES: number = 64 << 10;
/** A piece of a response counts as at least this much toward the size limit, which covers the buffer that holds it. */
export const S3_CHUNK_BYTES_MIN = 256;
/** A rejected request is sent again at most this often: once each for the region, the time and the credentials. */
export const S3_CORRECTIONS_MAX = 3;
/** A rejection is blamed on a clock that is off by more than this. Servers tolerate 5 to 15 minutes, and report whole seconds. */
export const S3_CLOCK_SKEW_MS = 60_000;
/** Time until a server that does not implement conditional writes is asked again, which costs two extra uploads. */
export const S3_CONDITIONS_RECHECK_MS = 600_000;
/** Credentials are requested again after this long, and this long before they expire. */
export const S3_CREDENTIALS_REFRESH_MS = 300_000;
/** Uploads that are compared with the log to detect another history. Each takes a read of one entry. */
export const BACKUP_FORK_CHECKS_MAX = 32;
