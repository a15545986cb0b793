/**
 * The records of a queue (unversioned/record-format.ts), by the tag in their key. `bytes` is a u32 length followed by
 * that many bytes.
 *
 *   q        the queue: its settings. It is in WALL_TIMERS, at (when it has work, its ID).
 *   j ID     a job: f64 order | f64 addedAt | f64 finishedAt | f64 priority | u32 attemptsMade | u32 maxAttempts
 *            | u32 stalls | u32 maxStalls | u32 deferrals | bytes options | bytes payload | bytes errors | bytes stack
 *            | bytes result. `errors` is a sequence of f64 failedAt | bytes error, where no bytes mean a stall.
 *   p ID     a payload that is too large to be rewritten with its job
 *   w LEASE  a worker: f64 ID | f64 serial of its last registration or claim
 *   r        the recent claims, for the rate limit: a sequence of f64 expiresAt | f64 claims
 *   c, f     no body. Their rank is the binary logarithm of the size of the completed jobs, or of the failed ones.
 *
 * A job's list is its state:
 *
 *   ready, suspect      (priority, order)
 *   delayed             (due time, sequence)
 *   active              (worker's ID, fencing token)
 *   completed, failed   (0, sequence)
 */
import { ByteReader } from "../../byte-reader.ts";
import { ByteWriter } from "../../bytes.ts";
import { isCount } from "../../count.ts";
import {
  JOB_ERRORS_MAX,
  JOB_ID_BYTES_MAX,
  JOB_INLINE_PAYLOAD_BYTES_MAX,
  JOB_OPTIONS_BYTES_MAX,
  SUSPECT_STALLS,
} from "../../limits.ts";
import * as format from "../unversioned/record-format.ts";
import { DEFAULT_SETTINGS, readSettings, writeSettings, type StoredSettings } from "./queue-settings.ts";

export const TAG_QUEUE = 0x71;
export const TAG_JOB = 0x6a;
export const TAG_PAYLOAD = 0x70;
export const TAG_WORKER = 0x77;
export const TAG_CLAIM_LOG = 0x72;
export const TAG_COMPLETED_SIZE = 0x63;
export const TAG_FAILED_SIZE = 0x66;

/** A queue's lists, relative to its ID. */
export const READY = 0;
/** Waiting jobs that may have crashed their workers, and therefore run alone. */
export const SUSPECT = 1;
export const DELAYED = 2;
export const ACTIVE = 3;
export const COMPLETED = 4;
export const FAILED = 5;

const FLAG_WAS_STALLED = 1;
const FLAG_CLOSING = 1;

export interface QueueRecord {
  readonly id: number;
  /** No job becomes due or expires before this time on the cluster's wall clock. */
  dueAt: number;
  settings: StoredSettings;
}

/** The byte arrays are views, which must not outlive the command. */
export interface JobRecord {
  list: number;
  rank: number;
  tiebreak: number;
  /** The logical size of the payload's own record, or 0 if it has none. */
  extraBytes: number;
  /** Whether the last run ended with the worker's lease, which no worker has reported yet. */
  wasStalled: boolean;
  /** The sequence number at which the job first became due, or 0. It keeps this position when it is retried. */
  order: number;
  readonly addedAt: number;
  finishedAt: number;
  readonly priority: number;
  attemptsMade: number;
  readonly maxAttempts: number;
  stalls: number;
  readonly maxStalls: number;
  deferrals: number;
  readonly options: Uint8Array;
  payload: Uint8Array;
  errors: Uint8Array;
  stack: Uint8Array;
  result: Uint8Array;
}

export interface WorkerRecord {
  readonly list: number;
  readonly rank: number;
  readonly tiebreak: number;
  readonly id: number;
  readonly serial: number;
  readonly isClosing: boolean;
}

export interface JobErrorEntry {
  readonly failedAt: number;
  readonly error: Uint8Array;
}

/** Claims that leave the rate limit's window together, on the window clock. */
export interface ClaimBucket {
  readonly expiresAt: number;
  readonly claims: number;
}

/** Returns which of its queue's lists the job is in. */
export function listOf({ list }: Pick<JobRecord, "list">): number {
  return list % format.LISTS_PER_OWNER;
}

/** One dead worker is routine. A job is suspected of killing them after the second, or before its last permitted run. */
export function isSuspect({ stalls, maxStalls }: Pick<JobRecord, "stalls" | "maxStalls">): boolean {
  return stalls > 0 && stalls <= maxStalls && stalls >= Math.min(SUSPECT_STALLS, maxStalls);
}

/** A job's counters stop at the largest u32. */
export function incremented(counter: number): number {
  return Math.min(counter + 1, 0xffff_ffff);
}

/** The encoders return a view that is valid until the next record is encoded. */
export function encodeQueue({ id, dueAt, settings }: QueueRecord): Uint8Array {
  const writer = beginPlain(format.TYPE_QUEUE, format.WALL_TIMERS, dueAt, id);
  writeSettings(writer, settings);
  return writer.written();
}

/** The decoders take a reader of the whole value, and return undefined if it is malformed. */
export function decodeQueue(reader: ByteReader): QueueRecord | undefined {
  const { rank: dueAt, tiebreak: id } = format.openRecord(reader);
  const settings = { ...DEFAULT_SETTINGS, ...readSettings(reader) };
  return reader.close() ? { id, dueAt, settings } : undefined;
}

export function encodeJob(job: JobRecord): Uint8Array {
  const { list, rank, tiebreak, extraBytes } = job;
  const flags = job.wasStalled ? FLAG_WAS_STALLED : 0;
  const writer = format.beginRecord({ type: typeOfJob(job), flags, extraBytes, list, rank, tiebreak });
  writer.f64(job.order);
  writer.f64(job.addedAt);
  writer.f64(job.finishedAt);
  writer.f64(job.priority);
  writer.u32(job.attemptsMade);
  writer.u32(job.maxAttempts);
  writer.u32(job.stalls);
  writer.u32(job.maxStalls);
  writer.u32(job.deferrals);
  writer.bytes(job.options);
  writer.bytes(job.payload);
  writer.bytes(job.errors);
  writer.bytes(job.stack);
  writer.bytes(job.result);
  return writer.written();
}

/** The size of a job's value without its byte arrays. */
export const JOB_FIXED_BYTES: number = format.HEADER_BYTES + 4 * 8 + 10 * 4;

export function decodeJob(reader: ByteReader): JobRecord | undefined {
  const { flags, extraBytes, list, rank, tiebreak } = format.openRecord(reader);
  const job = {
    list,
    rank,
    tiebreak,
    extraBytes,
    wasStalled: flags === FLAG_WAS_STALLED,
    order: reader.f64(),
    addedAt: reader.f64(),
    finishedAt: reader.f64(),
    priority: reader.f64(),
    attemptsMade: reader.u32(),
    maxAttempts: reader.u32(),
    stalls: reader.u32(),
    maxStalls: reader.u32(),
    deferrals: reader.u32(),
    options: reader.bytes(JOB_OPTIONS_BYTES_MAX),
    payload: reader.bytes(JOB_INLINE_PAYLOAD_BYTES_MAX),
    errors: reader.bytes(),
    stack: reader.bytes(),
    result: reader.bytes(),
  };
  return reader.close() ? job : undefined;
}

/** Returns the `order` of a well-formed job without decoding the rest. */
export function orderOfJob(value: Uint8Array): number {
  return new DataView(value.buffer, value.byteOffset).getFloat64(format.HEADER_BYTES, true);
}

function typeOfJob(job: Pick<JobRecord, "list">): number {
  const list = listOf(job);
  return list === COMPLETED ? format.TYPE_COMPLETED_JOB : list === FAILED ? format.TYPE_FAILED_JOB : format.TYPE_UNFINISHED_JOB;
}

export function decodeErrors(errors: Uint8Array): JobErrorEntry[] {
  const entries: JobErrorEntry[] = [];
  const reader = new ByteReader().open(errors);
  while (reader.hasMore) entries.push({ failedAt: reader.f64(), error: reader.bytes() });
  return entries;
}

/** Returns the errors with one more, and without the oldest if there would be too many. */
export function appendError(errors: Uint8Array, entry: JobErrorEntry): Uint8Array {
  const writer = new ByteWriter(errors.length + entry.error.length + 12);
  for (const { failedAt, error } of [...decodeErrors(errors), entry].slice(-JOB_ERRORS_MAX)) {
    writer.f64(failedAt);
    writer.bytes(error);
  }
  return writer.written();
}

export function encodePayload(payload: Uint8Array): Uint8Array {
  const writer = beginPlain(format.TYPE_PAYLOAD, format.NO_LIST, 0, 0);
  writer.raw(payload);
  return writer.written();
}

export function encodeWorker({ list, rank, tiebreak, id, serial, isClosing }: WorkerRecord): Uint8Array {
  const flags = isClosing ? FLAG_CLOSING : 0;
  const writer = format.beginRecord({ type: format.TYPE_WORKER, flags, extraBytes: 0, list, rank, tiebreak });
  writer.f64(id);
  writer.f64(serial);
  return writer.written();
}

export const WORKER_BYTES: number = format.HEADER_BYTES + 2 * 8;

export function decodeWorker(reader: ByteReader): WorkerRecord | undefined {
  const { flags, list, rank, tiebreak } = format.openRecord(reader);
  const worker = { list, rank, tiebreak, id: reader.f64(), serial: reader.f64(), isClosing: flags === FLAG_CLOSING };
  return reader.close() ? worker : undefined;
}

export function encodeClaimLog(queueId: number, dueAt: number, buckets: readonly ClaimBucket[]): Uint8Array {
  const writer = beginPlain(format.TYPE_CLAIM_LOG, format.WINDOW_TIMERS, dueAt, queueId);
  for (const { expiresAt, claims } of buckets) {
    writer.f64(expiresAt);
    writer.f64(claims);
  }
  return writer.written();
}

export function decodeClaimLog(reader: ByteReader): ClaimBucket[] | undefined {
  const buckets: ClaimBucket[] = [];
  for (format.openRecord(reader); reader.hasMore;) buckets.push({ expiresAt: reader.f64(), claims: reader.f64() });
  return reader.close() ? buckets : undefined;
}

export function encodeRetainedSize(list: number, sizeClass: number, queueId: number): Uint8Array {
  return beginPlain(format.TYPE_RETAINED_SIZE, list, sizeClass, queueId).written();
}

function beginPlain(type: number, list: number, rank: number, tiebreak: number): ByteWriter {
  return format.beginRecord({ type, flags: 0, extraBytes: 0, list, rank, tiebreak });
}

/** Returns whether a snapshot's record is a queue's, and has the type, the list and the body that its tag calls for. */
export function isQueueRecord(tag: number | undefined, name: Uint8Array, value: Uint8Array): boolean {
  const { type, list, tiebreak } = format.headerOf(value);
  const reader = new ByteReader().open(value);
  const isSingleton = name.length === 0 && tiebreak > 0 && tiebreak % format.LISTS_PER_OWNER === 0;
  const hasId = name.length > 0 && name.length <= JOB_ID_BYTES_MAX;
  switch (tag) {
    case TAG_QUEUE:
      return isSingleton && type === format.TYPE_QUEUE && list === format.WALL_TIMERS && decodeQueue(reader) !== undefined;
    case TAG_JOB: {
      const job = decodeJob(reader);
      if (job === undefined || !hasId || type !== typeOfJob(job) || list < format.LISTS_PER_OWNER) return false;
      return listOf(job) <= FAILED && [job.order, job.addedAt, job.finishedAt, Math.abs(job.priority)].every(isCount);
    }
    case TAG_PAYLOAD:
      return hasId && type === format.TYPE_PAYLOAD && list === format.NO_LIST;
    case TAG_WORKER: {
      const isListed = list === format.LIVE_WORKERS || list === format.DEAD_WORKERS;
      return hasId && type === format.TYPE_WORKER && isListed && isCount(decodeWorker(reader)?.id);
    }
    case TAG_CLAIM_LOG: {
      const isValid = decodeClaimLog(reader)?.every(({ expiresAt, claims }) => isCount(expiresAt) && isCount(claims));
      return isSingleton && type === format.TYPE_CLAIM_LOG && list === format.WINDOW_TIMERS && isValid === true;
    }
    case TAG_COMPLETED_SIZE:
    case TAG_FAILED_SIZE: {
      const sizes = tag === TAG_COMPLETED_SIZE ? format.COMPLETED_SIZES : format.FAILED_SIZES;
      return isSingleton && type === format.TYPE_RETAINED_SIZE && list === sizes;
    }
    default:
      return false;
  }
}
