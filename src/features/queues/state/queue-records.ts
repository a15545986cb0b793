/**
 * The records of a queue (unversioned/record-format.ts), by the tag in their key. `bytes` is a u32 length followed by
 * that many bytes.
 *
 *   q        the queue: its settings | f64 turn | u8 isRefreshing | bytes refreshFrom | f64 skips | f64 lastId | f64 limiterCount
 *            | f64 limiterEndsAt. Only a queue of BullMQ's has the last three, and any other omits `skips` while that is 0.
 *            It is in WALL_TIMERS, at (when it has work, its ID).
 *   j ID     a job: f64 order | f64 addedAt | f64 readyAt | f64 startedAt | f64 finishedAt | f64 priority | u32 attemptsMade
 *            | u32 maxAttempts | u32 stalls | u32 maxStalls | u32 deferrals | bytes group | bytes key | bytes options
 *            | bytes payload | bytes progress | bytes errors | bytes stack | bytes result | extension? (job-extension.ts)
 *            `errors` is a sequence of f64 startedAt | f64 failedAt | bytes cause.
 *   p ID     a payload that is too large to be rewritten with its job
 *   w LEASE  a worker: f64 ID | f64 serial of its last registration or claim | f64 startedAt | bytes info
 *   r        the recent claims, for the rate limit: a sequence of f64 expiresAt | f64 claims
 *   c, f     no body. Their rank is the binary logarithm of the size of the completed jobs, or of the failed and canceled ones.
 *   t        no body. Its rank is that of the queue's first schedule.
 *   h        no body. It is in WINDOW_TIMERS, at (when a group has work, the ID minus 1). The ID itself is taken by `r`.
 *   b NAME   a group's part of a crowded backlog (group-shares.ts)
 *   d        the children of jobs (job-families.ts)
 *   g, k, s  groups, deduplication keys and schedules (job-groups.ts, deduplication-keys.ts, stored-schedules.ts)
 *
 * A job's list is its state. The rank and the tiebreak in its header order it within that list, and store these fields:
 *
 *   ready, poison                   priority, order
 *   grouped                         groupId, order
 *   blocked, delayed                dueAt, sequence
 *   active, canceling               workerId, token
 *   completed, failed, canceled     0, sequence
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter, EMPTY_BYTES, mapKeyToBytes } from "../../../core/bytes.ts";
import { isCount } from "../../../core/count.ts";
import * as format from "../../../core/kv/unversioned/record-format.ts";
import { DEFAULT_SETTINGS, readSettings, writeSettings, type StoredSettings } from "../commands/queue-settings.ts";
import {
  JOB_ID_BYTES_MAX,
  JOB_INLINE_PAYLOAD_BYTES_MAX,
  JOB_KEY_BYTES_MAX,
  JOB_OPTIONS_BYTES_MAX,
  JOB_TEXT_BYTES_MAX,
  WORKER_INFO_BYTES_MAX,
} from "../limits.ts";
import { readExtension, writeExtension, type JobExtension } from "./job-extension.ts";
import type { ClaimedJob } from "../commands/ack-and-claim-result.ts";

/** The number of errors that are stored with a job. Its record is rewritten for each claim. Replicated. */
export const JOB_ERRORS_MAX = 5;
/** A job runs alone once this many workers have died while running it. Replicated. */
const POISON_STALLS = 2;
export const TAG_QUEUE = 0x71;
export const TAG_JOB = 0x6a;
export const TAG_PAYLOAD = 0x70;
export const TAG_WORKER = 0x77;
export const TAG_CLAIM_LOG = 0x72;
export const TAG_COMPLETED_SIZE = 0x63;
export const TAG_FAILED_SIZE = 0x66;
export const TAG_SCHEDULE_TIMER = 0x74;
export const TAG_GROUP = 0x67;
export const TAG_GROUP_SHARE = 0x62;
export const TAG_GROUP_TIMER = 0x68;
export const TAG_KEY = 0x6b;
export const TAG_SCHEDULE = 0x73;
export const TAG_CHILD = 0x64;

export const TYPE_QUEUE = 1;
export const TYPE_WORKER = 2;
export const TYPE_PAYLOAD = 3;
export const TYPE_UNFINISHED_JOB = 4;
export const TYPE_COMPLETED_JOB = 5;
export const TYPE_FAILED_JOB = 6;
export const TYPE_RANKING = 7;
export const TYPE_CLAIM_LOG = 8;
/** A group, a deduplication key or a schedule. */
export const TYPE_QUEUE_METADATA = 11;
export const TYPE_CHILD = 14;
export const QUEUE_RECORD_TYPES: readonly number[] = [1, 2, 3, 4, 5, 6, 7, 8, 11, 14];

/** The lists that all queues share. Live workers are in LEASED_RECORDS. */
export const DEAD_WORKERS = 4;
/** Queues, ranked by the size of their completed jobs, and of their failed ones. */
export const COMPLETED_SIZES = 5;
export const FAILED_SIZES = 6;
/** Queues, ranked by when the first of their schedules is due. The leader acts on them, because it evaluates cron expressions. */
export const SCHEDULE_TIMERS = 7;

/** A queue's lists, relative to its ID. */
export const READY = 0;
/** Waiting jobs that may have crashed their workers (poison jobs), and therefore run alone. */
export const POISON = 1;
/** Waiting jobs that belong to a group. */
export const GROUPED = 2;
/** Debounced jobs that wait for their predecessors to finish, and parents that wait for their children. */
export const BLOCKED = 3;
export const DELAYED = 4;
export const ACTIVE = 5;
/** Canceled jobs whose runs have not ended yet. */
export const CANCELING = 6;
export const COMPLETED = 7;
export const FAILED = 8;
export const CANCELED = 9;
/** The groups whose first job may be claimed, at (its priority, sequence), and those whose first job is also a poison job. */
export const READY_GROUPS = 10;
export const POISON_GROUPS = 11;
/** All other groups, and the deduplication keys, at (when they change by themselves, sequence). */
export const IDLE_GROUPS = 12;
export const DEDUPLICATION_KEYS = 13;
export const SCHEDULES = 14;
export const FAMILIES = 15;

/** The `dueAt` of a parent in BLOCKED. */
export const AFTER_CHILDREN = -1;

const FLAG_WAS_STALLED = 1;
export const FLAG_HOLDS_SLOT = 2;
const FLAG_CHARGED = 4;
/** The job is a parent or a child. It follows from the extension, and spares retention from decoding the others. */
const FLAG_IN_FLOW = 8;
const FLAG_CLOSING = 1;
const FLAG_UNCONFIRMED = 0x80;

export interface QueueRecord {
  readonly id: number;
  /** No job becomes due or expires before this time on the cluster's wall clock. */
  dueAt: number;
  settings: StoredSettings;
  /** The position of the jobs without a group among the groups that take turns. */
  turn: number;
  /** While a change of the groups' default limits is being applied, the name of the next group. */
  refreshFrom: Uint8Array | undefined;
  /** How many times its schedules have skipped occurrences. */
  skips: number;
  /** Set once BullMQ has added or pulled a job. The queue then reports events, and only claims promote its delayed jobs. */
  bullmq: BullmqState | undefined;
}

export interface BullmqState {
  /** The number of adds so far. */
  lastId: number;
  /** The claims in the fixed window of the rate limit, and when that ends on the window clock. */
  limiterCount: number;
  limiterEndsAt: number;
}

/** The byte arrays are views, which must not outlive the command. */
export interface JobRecord extends ClaimedJob {
  list: number;
  /** The ID of the group in which it waits, or 0. */
  groupId: number;
  /** When it becomes due on the cluster's wall clock, if it is blocked or delayed. Otherwise 0. */
  dueAt: number;
  /** The ID of the worker that runs it, or 0. */
  workerId: number;
  /** The sequence number at which it entered its list. It is stored only if the job is blocked, delayed or finished. */
  sequence: number;
  /** The logical size of the payload's own record, or 0 if it has none. */
  extraBytes: number;
  /** Whether the job counts toward the concurrency of its group. */
  holdsSlot: boolean;
  /** Whether it counts toward its group's share of the backlog. */
  isCharged: boolean;
  /**
   * The sequence number at which the job first became due, or 0. It keeps this position when it is retried. The
   * number is negative if the job was put at the front.
   */
  order: number;
  /** When it last began to wait for a worker, and when it was last claimed. Each is 0 until then. */
  readyAt: number;
  startedAt: number;
  finishedAt: number;
  /** The name of its deduplication key, or empty. */
  readonly key: Uint8Array;
  payload: Uint8Array;
  errors: Uint8Array;
  stack: Uint8Array;
  result: Uint8Array;
  extension: JobExtension | undefined;
}

/** A live worker's position is its lease in LEASED_RECORDS. A dead one waits in DEAD_WORKERS until its jobs are requeued. */
export interface WorkerRecord extends Pick<format.RecordHeader, "list" | "rank" | "tiebreak"> {
  readonly id: number;
  readonly serial: number;
  /** Whether it has been told to stop, by its owner or by a restore. It claims nothing, and its end counts as no stall. */
  readonly isClosing: boolean;
  /** Whether it may never have received its claims. */
  readonly isUnconfirmed: boolean;
  readonly startedAt: number;
  readonly info: Uint8Array;
}

export interface JobErrorEntry {
  readonly startedAt: number;
  readonly failedAt: number;
  /** JSON about what ended the run: the handler's error, or the description of the worker that stalled. */
  readonly cause: Uint8Array;
}

/** Claims that leave the rate limit's window together, on the window clock. */
export interface ClaimBucket {
  readonly expiresAt: number;
  readonly claims: number;
}

/** Returns which of its queue's lists the job is in. */
export function listOf({ list }: Pick<JobRecord, "list">): number {
  return list % format.LISTS_PER_PREFIX;
}

/** Returns whether a worker holds a claim on the jobs of this list. */
export function isRunningList(list: number): boolean {
  return list === ACTIVE || list === CANCELING;
}

export function isWaitingForChildren(job: JobRecord): boolean {
  return listOf(job) === BLOCKED && job.dueAt === AFTER_CHILDREN;
}

/** Returns the rank of the job's position in its list. */
export function rankOfJob(job: JobRecord): number {
  const list = listOf(job);
  if (list < GROUPED) return job.priority;
  if (list === GROUPED) return job.groupId;
  return list < ACTIVE ? job.dueAt : job.workerId;
}

/** Returns what orders the job among those of the same rank. */
export function tiebreakOfJob(job: JobRecord): number {
  const list = listOf(job);
  if (list <= GROUPED) return job.order;
  return isRunningList(list) ? job.token : job.sequence;
}

/** One stall is routine. A job counts as poison, which may crash its workers, after its second or its last permitted one. */
export function isPoison({ stalls, maxStalls }: Pick<JobRecord, "stalls" | "maxStalls">): boolean {
  return stalls > 0 && stalls <= maxStalls && stalls >= Math.min(POISON_STALLS, maxStalls);
}

/** The ID under which a canceled run ends if a new job has taken its own. Replicated. */
export function canceledRunId(token: number): Uint8Array {
  return mapKeyToBytes(`__d-engine/canceled-${token}`);
}

/** A job's counters stop at the largest u32. */
export function incremented(counter: number): number {
  return Math.min(counter + 1, 0xffff_ffff);
}

/** The encoders return a view that is valid until the next record is encoded. */
export function encodeQueue({ id, dueAt, settings, turn, refreshFrom, skips, bullmq }: QueueRecord): Uint8Array {
  const writer = beginPlain(TYPE_QUEUE, format.WALL_TIMERS, dueAt, id);
  writeSettings(writer, settings);
  writer.f64(turn);
  writer.u8(Number(refreshFrom !== undefined));
  writer.bytes(refreshFrom ?? new Uint8Array(0));
  if (skips > 0 || bullmq !== undefined) writer.f64(skips);
  if (bullmq !== undefined) {
    writer.f64(bullmq.lastId);
    writer.f64(bullmq.limiterCount);
    writer.f64(bullmq.limiterEndsAt);
  }
  return writer.written();
}

/** The decoders take a reader of the whole value, and return undefined if it is malformed. */
export function decodeQueue(reader: ByteReader): QueueRecord | undefined {
  const { rank: dueAt, tiebreak: id } = format.openRecord(reader);
  const settings = { ...DEFAULT_SETTINGS, ...readSettings(reader) };
  const turn = reader.f64();
  const isRefreshing = reader.flag();
  const nextGroup = reader.bytes(JOB_ID_BYTES_MAX + 1);
  const refreshFrom = isRefreshing ? new Uint8Array(nextGroup) : undefined;
  const skips = reader.hasMore ? reader.f64() : 0;
  const bullmq = reader.hasMore ? { lastId: reader.f64(), limiterCount: reader.f64(), limiterEndsAt: reader.f64() } : undefined;
  reader.check(bullmq === undefined || Object.values(bullmq).every(isCount));
  return reader.close() && isCount(skips) ? { id, dueAt, settings, turn, refreshFrom, skips, bullmq } : undefined;
}

export function encodeJob(job: JobRecord): Uint8Array {
  const { list, extension } = job;
  const extraBytes = job.extraBytes + (extension?.childBytes ?? 0);
  const rank = rankOfJob(job);
  const tiebreak = tiebreakOfJob(job);
  const flags =
    (job.wasStalled ? FLAG_WAS_STALLED : 0) |
    (job.holdsSlot ? FLAG_HOLDS_SLOT : 0) |
    (job.isCharged ? FLAG_CHARGED : 0) |
    (isInFlow(job) ? FLAG_IN_FLOW : 0);
  const writer = format.beginRecord({ type: typeOfJob(job), flags, extraBytes, list, rank, tiebreak });
  writer.f64(job.order);
  writer.f64(job.addedAt);
  writer.f64(job.readyAt);
  writer.f64(job.startedAt);
  writer.f64(job.finishedAt);
  writer.f64(job.priority);
  writer.u32(job.attemptsMade);
  writer.u32(job.maxAttempts);
  writer.u32(job.stalls);
  writer.u32(job.maxStalls);
  writer.u32(job.deferrals);
  writer.bytes(job.group);
  writer.bytes(job.key);
  writer.bytes(job.options);
  writer.bytes(job.payload);
  writer.bytes(job.progress);
  writer.bytes(job.errors);
  writer.bytes(job.stack);
  writer.bytes(job.result);
  if (extension !== undefined) writeExtension(writer, extension);
  return writer.written();
}

export function isInFlow({ extension }: JobRecord): boolean {
  return extension !== undefined && extension.parent.length + extension.family > 0;
}

/** The size of a job's value without its byte arrays. */
export const JOB_FIXED_BYTES: number = format.HEADER_BYTES + 6 * 8 + 13 * 4;

export function decodeJob(reader: ByteReader): JobRecord | undefined {
  const { flags, extraBytes, list, rank, tiebreak } = format.openRecord(reader);
  const own = list % format.LISTS_PER_PREFIX;
  const job = {
    list,
    groupId: own === GROUPED ? rank : 0,
    dueAt: own === BLOCKED || own === DELAYED ? rank : 0,
    workerId: own >= ACTIVE ? rank : 0,
    token: isRunningList(own) ? tiebreak : 0,
    sequence: own > GROUPED && !isRunningList(own) ? tiebreak : 0,
    extraBytes,
    wasStalled: (flags & FLAG_WAS_STALLED) !== 0,
    holdsSlot: (flags & FLAG_HOLDS_SLOT) !== 0,
    isCharged: (flags & FLAG_CHARGED) !== 0,
    order: reader.f64(),
    addedAt: reader.f64(),
    readyAt: reader.f64(),
    startedAt: reader.f64(),
    finishedAt: reader.f64(),
    priority: reader.f64(),
    attemptsMade: reader.u32(),
    maxAttempts: reader.u32(),
    stalls: reader.u32(),
    maxStalls: reader.u32(),
    deferrals: reader.u32(),
    group: reader.bytes(JOB_ID_BYTES_MAX),
    key: reader.bytes(JOB_KEY_BYTES_MAX),
    options: reader.bytes(JOB_OPTIONS_BYTES_MAX),
    payload: reader.bytes(JOB_INLINE_PAYLOAD_BYTES_MAX),
    progress: reader.bytes(JOB_TEXT_BYTES_MAX),
    errors: reader.bytes(),
    stack: reader.bytes(),
    result: reader.bytes(),
    extension: reader.hasMore ? readExtension(reader) : undefined,
  };
  job.extraBytes -= job.extension?.childBytes ?? 0;
  reader.check(job.extraBytes >= 0);
  return reader.close() ? job : undefined;
}

/** Reads what retention needs of a well-formed job, which is much cheaper than decoding it. Ties are a key or a flow. */
export function readJobEnd(reader: ByteReader): { readonly finishedAt: number; readonly hasTies: boolean } {
  reader.skip(1);
  const flags = reader.u8();
  reader.skip(format.HEADER_BYTES - 2 + 4 * 8);
  const finishedAt = reader.f64();
  reader.skip(8 + 5 * 4);
  reader.skip(reader.u32());
  return { finishedAt, hasTies: reader.u32() > 0 || (flags & FLAG_IN_FLOW) !== 0 };
}

export function typeOfJob(job: Pick<JobRecord, "list">): number {
  const list = listOf(job);
  return list === COMPLETED ? TYPE_COMPLETED_JOB : list > COMPLETED ? TYPE_FAILED_JOB : TYPE_UNFINISHED_JOB;
}

export function decodeErrors(errors: Uint8Array): JobErrorEntry[] {
  const entries: JobErrorEntry[] = [];
  const reader = new ByteReader().open(errors);
  while (reader.hasMore) entries.push({ startedAt: reader.f64(), failedAt: reader.f64(), cause: reader.bytes() });
  return entries;
}

/** Returns the cause of the error with which the job has failed, or no bytes. */
export function lastCauseOf(job: JobRecord): Uint8Array {
  return (listOf(job) === FAILED ? decodeErrors(job.errors).at(-1)?.cause : undefined) ?? EMPTY_BYTES;
}

/** Returns the errors with one more, and without the oldest if there would be too many. */
export function appendError(errors: Uint8Array, entry: JobErrorEntry): Uint8Array {
  const writer = new ByteWriter(errors.length + entry.cause.length + 20);
  for (const { startedAt, failedAt, cause } of [...decodeErrors(errors), entry].slice(-JOB_ERRORS_MAX)) {
    writer.f64(startedAt);
    writer.f64(failedAt);
    writer.bytes(cause);
  }
  return writer.written();
}

export function encodePayload(payload: Uint8Array): Uint8Array {
  const writer = beginPlain(TYPE_PAYLOAD, format.NO_LIST, 0, 0);
  writer.raw(payload);
  return writer.written();
}

export function encodeWorker(worker: WorkerRecord, serial: number = worker.serial): Uint8Array {
  const { list, rank, tiebreak, id, isClosing, startedAt, info } = worker;
  const flags = (isClosing ? FLAG_CLOSING : 0) | (worker.isUnconfirmed ? FLAG_UNCONFIRMED : 0);
  const writer = format.beginRecord({ type: TYPE_WORKER, flags, extraBytes: 0, list, rank, tiebreak });
  writer.f64(id);
  writer.f64(serial);
  writer.f64(startedAt);
  writer.bytes(info);
  return writer.written();
}

/** The size of a worker's value without its description. */
export const WORKER_BYTES: number = format.HEADER_BYTES + 3 * 8 + 4;

export function decodeWorker(reader: ByteReader): WorkerRecord | undefined {
  const { flags, list, rank, tiebreak } = format.openRecord(reader);
  const worker = {
    list,
    rank,
    tiebreak,
    id: reader.f64(),
    serial: reader.f64(),
    startedAt: reader.f64(),
    info: reader.bytes(WORKER_INFO_BYTES_MAX),
    isClosing: (flags & ~FLAG_UNCONFIRMED) === FLAG_CLOSING,
    isUnconfirmed: (flags & FLAG_UNCONFIRMED) !== 0,
  };
  return reader.close() ? worker : undefined;
}

export function encodeClaimLog(queueId: number, dueAt: number, buckets: readonly ClaimBucket[]): Uint8Array {
  const writer = beginPlain(TYPE_CLAIM_LOG, format.WINDOW_TIMERS, dueAt, queueId);
  writeBuckets(writer, buckets);
  return writer.written();
}

export function writeBuckets(writer: ByteWriter, buckets: readonly ClaimBucket[]): void {
  for (const { expiresAt, claims } of buckets) {
    writer.f64(expiresAt);
    writer.f64(claims);
  }
}

/** Reads to the end of the input. */
export function readBuckets(reader: ByteReader): ClaimBucket[] {
  const buckets: ClaimBucket[] = [];
  while (reader.hasMore) {
    const expiresAt = reader.f64();
    const claims = reader.f64();
    reader.check(isCount(expiresAt) && isCount(claims));
    buckets.push({ expiresAt, claims });
  }
  return buckets;
}

export function decodeClaimLog(reader: ByteReader): ClaimBucket[] | undefined {
  format.openRecord(reader);
  const buckets = readBuckets(reader);
  return reader.close() ? buckets : undefined;
}

/** Encodes a record that only ranks its queue in a shared list. */
export function encodeRanking(list: number, rank: number, queueId: number): Uint8Array {
  return beginPlain(TYPE_RANKING, list, rank, list === format.WINDOW_TIMERS ? queueId - 1 : queueId).written();
}

export function beginPlain(type: number, list: number, rank: number, tiebreak: number): ByteWriter {
  return format.beginRecord({ type, flags: 0, extraBytes: 0, list, rank, tiebreak });
}
