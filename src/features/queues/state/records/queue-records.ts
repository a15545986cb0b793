/**
 * The records of a queue (unversioned/record-format.ts), by the tag in their key. `bytes` is a u32 length followed by
 * that many bytes.
 *
 *   q        the queue: its settings | f64 turn | u8 isRefreshing | bytes refreshFrom | f64 skips | f64 lastNumber
 *            | u8 flags | its evictions and its standing claim, if any.
 *            It is in WALL_TIMERS, at (when it has work, its ID).
 *   j ID     a job (job-record.ts)
 *   0-5 ID   a value that is stored apart from its job (job-values.ts)
 *   w LEASE  a worker: f64 ID | f64 serial of its last registration or claim | f64 startedAt | bytes info
 *   r        the recent claims, for the rate limit: f64 heldUntil, and a sequence of f64 expiresAt | f64 claims
 *   c, f     no body. Their rank is the binary logarithm of the size of the completed jobs, or of the failed and canceled ones.
 *   t        no body. Its rank is that of the queue's first schedule.
 *   h        no body. It is in WINDOW_TIMERS, at (when a group has work, the ID minus 1). The ID itself is taken by `r`.
 *   b NAME   a group's part of a crowded backlog (group-shares.ts)
 *   d, l     the children of jobs, and the rows of their logs (job-families.ts, job-logs.ts)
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
import { ByteReader } from "../../../../core/byte-reader.ts";
import { ByteWriter, EMPTY_BYTES, mapKeyToBytes } from "../../../../core/bytes.ts";
import { isCount } from "../../../../core/count.ts";
import * as format from "../../../../core/kv/unversioned/record-format.ts";
import { DEFAULT_SETTINGS, readSettings, writeSettings, type StoredSettings } from "../../commands/queue-settings.ts";
import { JOB_ID_BYTES_MAX, WORKER_INFO_BYTES_MAX } from "../../limits.ts";
import type { FailurePolicy } from "../../commands/job-commands.ts";
import { COUNT, DELAY, ID, ID_OR_EMPTY } from "../../commands/job-layouts.ts";
import type { StandingClaimId } from "../../commands/run-commands.ts";
import { codecOf, LEASE } from "../../../../core/kv/declarations/layout.ts";

/** The number of errors that are stored with a job. Replicated. */
export const JOB_ERRORS_MAX = 5;
/** A job runs alone once this many workers have died while running it. Replicated. */
const POISON_STALLS = 2;
export const TAG_QUEUE = 0x71;
export const TAG_JOB = 0x6a;
export const TAG_FIRST_VALUE = 0x30;
export const TAG_LOG_ROW = 0x6d;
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
export const TYPE_JOB_VALUE = 3;
export const TYPE_UNFINISHED_JOB = 4;
export const TYPE_COMPLETED_JOB = 5;
export const TYPE_FAILED_JOB = 6;
export const TYPE_RANKING = 7;
export const TYPE_CLAIM_LOG = 8;
/** A group, a deduplication key or a schedule. */
export const TYPE_QUEUE_METADATA = 11;
/** A record in FAMILIES. */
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

const FLAG_CLOSING = 1;
const FLAG_EXPIRED = 2;
const FLAG_UNCONFIRMED = 0x80;

/** See standing-claims.ts. */
export interface StandingClaimRecord extends StandingClaimId {
  readonly lockMs: number;
  readonly workerName: Uint8Array;
  /** On its worker's clock. */
  readonly placedAt: number;
  /** On the window clock. */
  readonly expiresAt: number;
}

const STANDING_CLAIM = codecOf<StandingClaimRecord>({
  lease: LEASE,
  lock: ID,
  lockMs: DELAY,
  workerName: ID_OR_EMPTY,
  placedAt: COUNT,
  expiresAt: COUNT,
});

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
  /** The number of the last numbered add. */
  lastNumber: number;
  emitsEvents: boolean;
  evictions: Evictions | undefined;
  standingClaim: StandingClaimRecord | undefined;
}

/** Counts the finished jobs that were deleted for lack of space. `lastAt` is on the cluster's wall clock. */
type Evictions = Readonly<Record<"completed" | "failed" | "lastAt", number>>;

const EVICTIONS = codecOf<Evictions>({ completed: COUNT, failed: COUNT, lastAt: COUNT });
const QUEUE_FLAG = { emitsEvents: 1, hasEvictions: 2 } as const;

/** The byte arrays are views, which must not outlive the command. */
export interface JobRecord {
  list: number;
  /** The ID of the group in which it waits, or 0. */
  groupId: number;
  /** When it becomes due on the cluster's wall clock, if it is blocked or delayed. Otherwise 0. */
  dueAt: number;
  /** The ID of the worker that runs it, or 0. */
  workerId: number;
  /** The sequence number at which it entered its list. It is stored only if the job is blocked, delayed or finished. */
  sequence: number;
  /** The fencing token of its run, which is the sequence number of the claim. It is 0 unless the job is running. */
  token: number;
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
  /** The name of its group, or empty. */
  readonly group: Uint8Array;
  addedAt: number;
  priority: number;
  /** Its last delay, until that has passed. */
  delayMs: number;
  attemptsStarted: number;
  attemptsMade: number;
  readonly maxAttempts: number;
  stalls: number;
  readonly maxStalls: number;
  /** How many runs were put off without using an attempt or a stall. */
  deferrals: number;
  /** Whether the last run has stalled, which no worker has reported yet. */
  wasStalled: boolean;
  /** See NewJob. */
  readonly keepsPayload: boolean;
  readonly isPinned: boolean;
  readonly options: Uint8Array;
  metadata: Uint8Array;
  payload: Uint8Array;
  progress: Uint8Array;
  /** A sequence of f64 startedAt | f64 failedAt | bytes cause. */
  errors: Uint8Array;
  stack: Uint8Array;
  result: Uint8Array;
  /** The lock of the current run, and when that expires on the window clock. It is 0 unless the run has a lock. */
  lock: Uint8Array;
  lockedUntil: number;
  workerName: Uint8Array;
  /** A job reference, or empty. */
  parent: Uint8Array;
  ifFailed: FailurePolicy;
  /** A reference to the child whose failure makes this job fail instead of running, or empty. */
  failedChild: Uint8Array;
  /** The IDs of the families of its children and of its log's rows (job-families.ts), or 0. */
  family: number;
  log: number;
  /** The size of those families, which is charged to the job once it has finished, because they are evicted with it. */
  familyBytes: number;
}

/** A live worker's position is its lease in LEASED_RECORDS. A dead one waits in DEAD_WORKERS until its jobs are requeued. */
export interface WorkerRecord extends Pick<format.RecordHeader, "list" | "rank" | "tiebreak"> {
  readonly id: number;
  readonly serial: number;
  /** Whether it has been told to stop, by its owner or by a restore. It claims nothing, and its end counts as no stall. */
  readonly isClosing: boolean;
  /** Whether it may never have received its claims. */
  readonly isUnconfirmed: boolean;
  /** Whether it is dead only because its lease has expired. It may then still be running the jobs whose locks it holds. */
  readonly hasExpired: boolean;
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

export interface ClaimLog {
  /** Until then, the rate limit allows no claim. */
  readonly heldUntil: number;
  readonly buckets: readonly ClaimBucket[];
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
  // A job that has stalled with a lock runs first, whatever its priority.
  if (list < GROUPED) return job.wasStalled && job.order < 0 ? Math.min(0, job.priority) : job.priority;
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
export function encodeQueue(queue: QueueRecord): Uint8Array {
  const { id, dueAt, settings, turn, refreshFrom, skips, lastNumber, emitsEvents, evictions, standingClaim } = queue;
  const writer = beginPlain(TYPE_QUEUE, format.WALL_TIMERS, dueAt, id);
  writeSettings(writer, settings);
  writer.f64(turn);
  writer.u8(Number(refreshFrom !== undefined));
  writer.bytes(refreshFrom ?? new Uint8Array(0));
  writer.f64(skips);
  writer.f64(lastNumber);
  writer.u8((emitsEvents ? QUEUE_FLAG.emitsEvents : 0) | (evictions === undefined ? 0 : QUEUE_FLAG.hasEvictions));
  if (evictions !== undefined) EVICTIONS.write(writer, evictions);
  if (standingClaim !== undefined) STANDING_CLAIM.write(writer, standingClaim);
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
  const skips = reader.f64();
  const lastNumber = reader.f64();
  const flags = reader.u8();
  const emitsEvents = (flags & QUEUE_FLAG.emitsEvents) !== 0;
  const evictions = (flags & QUEUE_FLAG.hasEvictions) === 0 ? undefined : EVICTIONS.read(reader);
  const claim = reader.hasMore ? STANDING_CLAIM.read(reader) : undefined;
  const standingClaim = claim && { ...claim, lock: new Uint8Array(claim.lock), workerName: new Uint8Array(claim.workerName) };
  return reader.close() && isCount(skips) && isCount(lastNumber)
    ? { id, dueAt, settings, turn, refreshFrom, skips, lastNumber, emitsEvents, evictions, standingClaim }
    : undefined;
}

export function hasRelatives({ parent, family, log }: JobRecord): boolean {
  return parent.length + family + log > 0;
}

/** Returns whether a worker owns the job. A run without a lock lasts as long as its worker's lease. */
export function isOwned(job: JobRecord, windowMs: number): boolean {
  return isRunningList(listOf(job)) && (job.lockedUntil === 0 || job.lockedUntil > windowMs);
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

export function encodeWorker(worker: WorkerRecord, serial: number = worker.serial): Uint8Array {
  const { list, rank, tiebreak, id, isClosing, startedAt, info } = worker;
  const flags =
    (isClosing ? FLAG_CLOSING : 0) | (worker.hasExpired ? FLAG_EXPIRED : 0) | (worker.isUnconfirmed ? FLAG_UNCONFIRMED : 0);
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
    isClosing: (flags & FLAG_CLOSING) !== 0,
    hasExpired: (flags & FLAG_EXPIRED) !== 0,
    isUnconfirmed: (flags & FLAG_UNCONFIRMED) !== 0,
  };
  return reader.close() ? worker : undefined;
}

export function encodeClaimLog(queueId: number, dueAt: number, { heldUntil, buckets }: ClaimLog): Uint8Array {
  const writer = beginPlain(TYPE_CLAIM_LOG, format.WINDOW_TIMERS, dueAt, queueId);
  writer.f64(heldUntil);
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

export function decodeClaimLog(reader: ByteReader): ClaimLog | undefined {
  format.openRecord(reader);
  const log = { heldUntil: reader.f64(), buckets: readBuckets(reader) };
  return reader.close() && isCount(log.heldUntil) ? log : undefined;
}

/** Encodes a record that only ranks its queue in a shared list. */
export function encodeRanking(list: number, rank: number, queueId: number): Uint8Array {
  return beginPlain(TYPE_RANKING, list, rank, list === format.WINDOW_TIMERS ? queueId - 1 : queueId).written();
}

export function beginPlain(type: number, list: number, rank: number, tiebreak: number): ByteWriter {
  return format.beginRecord({ type, flags: 0, extraBytes: 0, list, rank, tiebreak });
}
