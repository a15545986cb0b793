/** The defaults, intervals and shared limits of src/backup. */
import { DAY_MS } from "../host/time/time-units.ts";
/** A part is closed at this size, before compression. It needs no multipart upload, and is cheap to retry. */
export const BACKUP_PART_BYTES: number = 8 << 20;
/** Size of the chunks in which an increment that lags reads the log. It exceeds what a busy node commits in one iteration. */
export const BACKUP_CATCH_UP_READ_BYTES: number = 4 << 20;
/** Maximum size of an object, compressed or not: a full part plus the largest log entry, with a wide margin. */
export const BACKUP_OBJECT_BYTES_MAX: number = 128 << 20;
/** Timeout of a call to the local node. */
export const BACKUP_CALL_TIMEOUT_MS = 10_000;
/** The first delay between attempts. */
export const BACKUP_RETRY_MS_MIN = 250;
/** During a flush, a request is repeated after this long without a response, and a failed one after at most this long. */
export const BACKUP_HEDGE_MS = 1_000;
/** A replay yields to the event loop after this many bytes or records, a few milliseconds of work. */
export const BACKUP_REPLAY_SLICE_BYTES: number = 256 << 10;
export const BACKUP_REPLAY_SLICE_RECORDS = 4_096;

// buckets/s3-bucket.ts
/** Time until a server that does not implement conditional writes is asked again, which costs two extra uploads. */
export const S3_CONDITIONS_RECHECK_MS = 600_000;
/** Credentials are requested again after this long, and this long before they expire. */
export const S3_CREDENTIALS_REFRESH_MS = 300_000;

// options.ts
/** Default time between increments. With up to three seconds for the upload, a disaster loses at most five. */
export const BACKUP_INTERVAL_MS_DEFAULT = 2_000;
/** Shorter intervals would only multiply the number of objects. */
export const BACKUP_INTERVAL_MS_MIN = 10;
/** Default time between bases. It limits a restore to a day of entries. */
export const BACKUP_BASE_INTERVAL_MS_DEFAULT: number = DAY_MS;
/** Default period in which every revision stays restorable. A week covers a mistake that is noticed after a holiday. */
export const BACKUP_RETENTION_MS_DEFAULT: number = 7 * DAY_MS;
/** Default period in which a new cluster's backup is synchronous. It covers an application's startup and its migrations. */
export const BACKUP_SYNCHRONOUS_MS_DEFAULT = 60_000;

// upload/tail-uploader.ts
/** How often the segments that increments have superseded are deleted, for as long as there are any. */
export const TAIL_PRUNE_INTERVAL_MS = 5_000;
export const TAIL_PRUNE_RETRY_MS = 600_000;

// upload/upload-term.ts
/** The longest delay between attempts. It is short, because it adds to the exposure after an outage. */
export const BACKUP_RETRY_MS_MAX = 10_000;
/** Time between checks that do not depend on writes. It costs an idle cluster with a single base 43,000 HEAD requests a month. */
export const BACKUP_CHECK_INTERVAL_MS = 60_000;
/** Increments are deleted this long after they were merged, so that a listing that began before the merge still finds them. */
export const BACKUP_MERGED_DELETE_DELAY_MS = 60_000;
/** Minimum time between log messages about routine uploads, and about a persistent failure. */
export const BACKUP_LOG_INTERVAL_MS = 600_000;

// upload/uploader.ts
/** How often a member checks whether it leads, and the leader reports its progress to the others. */
export const BACKUP_POLL_MS = 1_000;
/** Maximum of backup.synchronousForMs. Each group of writes in that period is an object, and a successor lists them all. */
export const BACKUP_SYNCHRONOUS_MS_MAX = 600_000;
