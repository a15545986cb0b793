/** Limits, timeouts and defaults of src/backup. */
/** A part is closed at this size, before compression. It needs no multipart upload, and is cheap to retry. */
export const BACKUP_PART_BYTES: number = 8 << 20;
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
