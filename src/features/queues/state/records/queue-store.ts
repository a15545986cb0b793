/** Finds and writes the records of queues (queue-records.ts). It knows nothing about commands or time limits. */
import { equalBytes, EMPTY_BYTES, mapKey, prefixEnd } from "../../../../core/bytes.ts";
import type { MvccStore } from "../../../../core/kv/state/mvcc-store.ts";
import { leaseHigh, leaseLow } from "../../../../core/kv/table/lease-id.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { LEASED_RECORDS, recordKey, splitRecordKey } from "../../../../core/kv/unversioned/record-format.ts";
import type { UnversionedStore } from "../../../../core/kv/unversioned/unversioned-store.ts";
import * as records from "./queue-records.ts";
import type { JobRecord, QueueRecord, WorkerRecord } from "./queue-records.ts";
import type { EventKind, QueueEvent } from "../reads/queue-events.ts";
import type { RecordContext } from "../../../../core/kv/state/feature-machine.ts";
import { assert } from "../../../../core/assert.ts";
import { limitAppliesTo } from "../../../../core/kv/state/usage-counters.ts";
import type { LimitValues } from "../../../../core/kv/auth/usage-limits.ts";
import type { EventCommand } from "../../commands/queue-command.ts";
import { DEFAULT_SETTINGS, includesSettings, toInitialSettings } from "../../commands/queue-settings.ts";
import type { Ack } from "../../commands/run-commands.ts";
import { JobValues, rewritesJob } from "./job-values.ts";

export interface StoredQueue extends QueueRecord {
  readonly prefix: Uint8Array;
  /** `prefix`, with one character per byte. */
  readonly prefixText: string;
}

/** A job's record, or the ID of a job that has none yet. */
export type JobTarget = RecordRef | Uint8Array;

/** Identifies one run of a job. */
export type RunId = Pick<Ack, "id" | "token">;

/** Counts of runs. `failed` includes the attempts that are retried, and `waitedMs` is the total wait of those that started. */
export interface RunCounts {
  started: number;
  waitedMs: number;
  completed: number;
  failed: number;
}

/** Lets a node wake its waiting callers. It is called in the middle of an entry, and must not touch the state. */
export interface QueueListener {
  /** `lease` is set if a worker's own command caused the change, or if that worker has ended. */
  onQueueChanged(prefixText: string, lease: string | undefined): void;
  /** `job` is undefined if it was removed before it finished. It is reported even if it is not retained. */
  onJobEnded(prefixText: string, id: Uint8Array, job: JobRecord | undefined): void;
  /** The job's record has been rewritten. */
  onJobChanged(prefixText: string, id: Uint8Array): void;
  /** onJobEnded() and onJobChanged() need not be called for a queue for which this returns false. */
  awaitsJobs(prefixText: string): boolean;
  /** An active job has been canceled. */
  onRunCanceled(prefixText: string): void;
  onScheduleSkipped(prefixText: string, name: Uint8Array, reason: "missed" | "overlap" | "full"): void;
  onActivity(prefixText: string, wallMs: number, activity: RunCounts): void;
  /** `index` is that of the current entry. The event's bytes are views. */
  onEvent(prefixText: string, index: number, event: QueueEvent): void;
  onEventsTrimmed(prefixText: string, maxCount: number): void;
  /** A finished job has been removed for lack of space. */
  onEvicted(prefixText: string, state: "completed" | "failed"): void;
}

/** The 16 digits of a lease ID. */
const LEASE_NAME = new Uint8Array(16);

export class QueueStore {
  listener: QueueListener | undefined = undefined;
  /** Set while a command that carries its caller's clock is applied. */
  callerMs: number | undefined = undefined;
  readonly data: MvccStore;
  readonly records: UnversionedStore;
  readonly context: RecordContext;
  readonly values: JobValues;
  /** Consecutive commands usually address the same queue. */
  #lastQueue: StoredQueue | undefined = undefined;
  /** A queue whose record lacks its last job numbers or evictions. It is written once per entry, and not once per add. */
  #unsavedQueue: StoredQueue | undefined = undefined;

  constructor(context: RecordContext) {
    this.context = context;
    this.data = context.data;
    this.records = context.data.unversioned;
    this.values = new JobValues(this.records);
  }

  get wallMs(): number {
    return this.context.wallMs;
  }

  /** The clock of a job's timestamps and delays. */
  get jobClockMs(): number {
    return this.callerMs ?? this.context.wallMs;
  }

  get windowMs(): number {
    return this.context.windowMs;
  }

  findQueue(prefix: Uint8Array): StoredQueue | undefined {
    if (this.#unsavedQueue !== undefined && equalBytes(this.#unsavedQueue.prefix, prefix)) return this.#unsavedQueue;
    if (this.#lastQueue !== undefined && equalBytes(this.#lastQueue.prefix, prefix)) return this.#lastQueue;
    const ref = this.records.find(recordKey(prefix, records.TAG_QUEUE));
    if (ref === 0) return undefined;
    const record = records.decodeQueue(this.records.read(ref));
    assert(record !== undefined, "a record with a queue's key is a well-formed queue");
    return this.#remember(prefix, record);
  }

  queueOf(ref: RecordRef): StoredQueue | undefined {
    return this.findQueue(splitRecordKey(this.records.key(ref)).prefix);
  }

  findOrCreateQueue(prefix: Uint8Array, initialSettings: Uint8Array | undefined): StoredQueue {
    const found = this.findQueue(prefix);
    if (found !== undefined) return found;
    const id = this.records.createPrefixId();
    const record = {
      id,
      dueAt: Infinity,
      settings: toInitialSettings(initialSettings),
      turn: 0,
      refreshFrom: undefined,
      skips: 0,
      lastNumber: 0,
      emitsEvents: false,
      evictions: undefined,
      standingClaim: undefined,
    };
    const queue = this.#remember(prefix, record);
    this.saveQueue(queue);
    return queue;
  }

  takeJobNumber(queue: StoredQueue): number {
    queue.lastNumber = Math.min(queue.lastNumber + 1, Number.MAX_SAFE_INTEGER);
    if (this.#unsavedQueue !== queue) this.saveCounters();
    this.#unsavedQueue = queue;
    return queue.lastNumber;
  }

  reserveJobNumbers(queue: StoredQueue, count = 0): void {
    if (count <= queue.lastNumber) return;
    queue.lastNumber = count;
    this.saveQueue(queue);
  }

  /** Counts a finished job that is deleted for lack of space. Our default retention of completed jobs promises nothing. */
  noteEviction(queue: StoredQueue, list: number): void {
    const { completedMaxCount, completedMaxAgeMs } = queue.settings;
    if (list === records.CANCELED) return;
    if (list === records.COMPLETED && includesSettings(DEFAULT_SETTINGS, { completedMaxCount, completedMaxAgeMs })) return;
    const state = list === records.COMPLETED ? "completed" : "failed";
    const before = queue.evictions ?? { completed: 0, failed: 0 };
    queue.evictions = {
      ...before,
      [state]: Math.min(before[state] + 1, Number.MAX_SAFE_INTEGER),
      lastAt: Math.max(0, Math.floor(this.wallMs)),
    };
    if (this.#unsavedQueue !== queue) this.saveCounters();
    this.#unsavedQueue = queue;
    this.listener?.onEvicted(queue.prefixText, state);
  }

  saveCounters(): void {
    if (this.#unsavedQueue !== undefined) this.saveQueue(this.#unsavedQueue);
  }

  saveQueue(queue: StoredQueue): void {
    // A child's command also loads its parent's queue, so the cache may hold an older copy of this one.
    this.#lastQueue = queue;
    if (this.#unsavedQueue === queue) this.#unsavedQueue = undefined;
    this.records.put(recordKey(queue.prefix, records.TAG_QUEUE), records.encodeQueue(queue));
  }

  deleteQueue(queue: StoredQueue): void {
    const { prefix } = queue;
    assert(this.count(queue, records.READY, records.FAMILIES) === 0, "a queue outlives the records in its lists");
    this.#lastQueue = undefined;
    if (this.#unsavedQueue === queue) this.#unsavedQueue = undefined;
    this.deleteIfPresent(recordKey(prefix, records.TAG_CLAIM_LOG));
    this.deleteIfPresent(recordKey(prefix, records.TAG_GROUP_TIMER));
    this.deleteIfPresent(recordKey(prefix, records.TAG_QUEUE));
  }

  deleteIfPresent(key: Uint8Array): void {
    const ref = this.records.find(key);
    if (ref !== 0) this.records.delete(ref);
  }

  /** Ranks the queue in a shared list, or takes it out of that list if `rank` is undefined. */
  setRanking({ id, prefix }: StoredQueue, tag: number, list: number, rank: number | undefined): void {
    const key = recordKey(prefix, tag);
    const ref = this.records.find(key);
    if (rank === (ref === 0 ? undefined : this.records.header(ref).rank)) return;
    if (rank === undefined) this.records.delete(ref);
    else this.records.put(key, records.encodeRanking(list, rank, id));
  }

  /** Returns the number of records in the queue's lists from `list` to `lastList`. */
  count({ id }: StoredQueue, list: number, lastList: number = list): number {
    const count = this.records.countOf(id + list, id + lastList);
    assert(count >= 0, "a list's count is never negative");
    return count;
  }

  /** Returns the logical size of the queue's unfinished jobs, groups, deduplication keys, schedules and children. */
  usedBytes({ id }: StoredQueue): number {
    const { records: all } = this;
    return (
      all.bytesOf(id + records.READY, id + records.CANCELING) + all.bytesOf(id + records.READY_GROUPS, id + records.FAMILIES)
    );
  }

  /** Returns the limits of the user and of the prefixes that cover the queue. */
  usageLimitsOf({ prefix }: StoredQueue, user: string | undefined): LimitValues[] {
    const { usageCounters } = this.data;
    const counters = usageCounters.isActive ? usageCounters.forKey(recordKey(prefix, records.TAG_QUEUE)) : [];
    return counters.filter((counter) => limitAppliesTo(counter, user)).map(({ limit }) => limit.values);
  }

  findJob(prefix: Uint8Array, id: Uint8Array): RecordRef {
    return this.records.find(recordKey(prefix, records.TAG_JOB, id));
  }

  job(ref: RecordRef): JobRecord {
    return this.values.read(ref);
  }

  /** Returns a job's ID, or the name of another of the queue's records. */
  nameOf({ prefix }: StoredQueue, ref: RecordRef): Uint8Array {
    return this.records.key(ref).subarray(prefix.length + 2);
  }

  /** Returns the queue's first record with this tag whose name is not before `from`, or 0. */
  firstNamed({ prefix }: StoredQueue, tag: number, from: Uint8Array): RecordRef {
    const start = recordKey(prefix, tag, from);
    return this.records.firstWithPrefix(start.subarray(0, prefix.length + 2), start);
  }

  isUnfinished({ prefix }: StoredQueue, id: Uint8Array): boolean {
    const ref = this.findJob(prefix, id);
    return ref !== 0 && records.listOf(this.records.header(ref)) < records.COMPLETED;
  }

  /** Returns the job if it has been canceled and its run has not ended. It no longer stands in the way of new jobs. */
  findCanceling({ prefix }: StoredQueue, id: Uint8Array): JobRecord | undefined {
    const ref = this.findJob(prefix, id);
    return ref !== 0 && records.listOf(this.records.header(ref)) === records.CANCELING ? this.job(ref) : undefined;
  }

  /** Returns what JobValues.write() does. */
  saveJob(queue: StoredQueue, target: JobTarget, job: JobRecord): Uint8Array | undefined {
    assertConsistent(job);
    const encoding = this.values.write(queue.prefix, target, job);
    if (typeof target === "number") this.#reportChange(queue, target);
    return encoding;
  }

  saveProgress(queue: StoredQueue, ref: RecordRef, job: JobRecord, progress: Uint8Array): void {
    if (rewritesJob(job, progress)) return void this.saveJob(queue, ref, { ...job, progress });
    this.values.writeProgress(queue.prefix, this.nameOf(queue, ref), progress);
    this.#reportChange(queue, ref);
  }

  #reportChange(queue: StoredQueue, ref: RecordRef): void {
    if (this.listener?.awaitsJobs(queue.prefixText) === true)
      this.listener.onJobChanged(queue.prefixText, this.nameOf(queue, ref));
  }

  reportEnd(queue: StoredQueue, ref: RecordRef, job: JobRecord | undefined): void {
    if (this.listener?.awaitsJobs(queue.prefixText) === true)
      this.listener.onJobEnded(queue.prefixText, this.nameOf(queue, ref), job);
  }

  /** Reports an event, if someone has asked for the queue's. */
  emit(queue: StoredQueue, kind: EventKind, target: JobTarget, details?: Partial<QueueEvent>): void {
    if (!queue.emitsEvents || this.listener === undefined) return;
    const id = typeof target === "number" ? this.nameOf(queue, target) : target;
    const event = { kind, id, from: details?.from, number: details?.number ?? 0, value: details?.value ?? EMPTY_BYTES };
    this.listener.onEvent(queue.prefixText, this.context.index, event);
  }

  /** Applies a command that concerns only events. Its queue need not exist. */
  emitCommand(prefix: Uint8Array, command: EventCommand): void {
    if (command.kind === "trimEvents") return this.listener?.onEventsTrimmed(mapKey(prefix), command.maxCount);
    const event = { kind: "published", id: EMPTY_BYTES, from: undefined, number: 0, value: command.value } as const;
    this.listener?.onEvent(mapKey(prefix), this.context.index, event);
  }

  deleteJob(queue: StoredQueue, ref: RecordRef): void {
    this.values.delete(queue.prefix, ref);
  }

  /** Counts dead workers too, until their jobs have been requeued. */
  countWorkers({ prefix }: StoredQueue): number {
    const start = recordKey(prefix, records.TAG_WORKER);
    return this.records.table!.count({ start, end: prefixEnd(start) });
  }

  workerKey(prefix: Uint8Array, lease: string): Uint8Array {
    for (let at = 0; at < LEASE_NAME.length; at++) LEASE_NAME[at] = lease.charCodeAt(at);
    return recordKey(prefix, records.TAG_WORKER, LEASE_NAME);
  }

  worker(ref: RecordRef): WorkerRecord {
    const worker = records.decodeWorker(this.records.read(ref));
    assert(worker !== undefined, "a record with a worker's key, or in a list of workers, is a well-formed worker");
    return worker;
  }

  /** Returns the queue's worker with this lease, unless it has ended. */
  findLiveWorker(prefix: Uint8Array, lease: string): WorkerRecord | undefined {
    if (this.records.hasStaleWorkers || !this.isLeaseLive(lease)) return undefined;
    const ref = this.records.find(this.workerKey(prefix, lease));
    const worker = ref === 0 ? undefined : this.worker(ref);
    return worker?.list === LEASED_RECORDS ? worker : undefined;
  }

  /** The implicit lease of a put with a TTL ends with its last key, without notice, so it cannot own jobs. */
  isLeaseLive(lease: string): boolean {
    const { leases } = this.data;
    return leases.isLive(lease, this.context.clockMs) && !leases.isImplicit(lease);
  }

  /** Returns the record of the live worker, of any queue, that has this lease, or 0. */
  findWorkerOfLease(lease: string): RecordRef {
    if (this.records.countOf(LEASED_RECORDS) === 0) return 0;
    const high = leaseHigh(lease);
    const low = leaseLow(lease);
    const ref = this.records.seek(LEASED_RECORDS, high, low);
    const header = ref === 0 ? undefined : this.records.header(ref);
    return header?.rank === high && header.tiebreak === low ? ref : 0;
  }

  /** Returns the job if this claim of the worker is still valid, or 0. */
  findClaimed(queue: StoredQueue, worker: WorkerRecord, { id, token }: RunId): RecordRef {
    const ref = this.#findRun(queue, worker, id, token);
    // A canceled run has moved to a reserved ID if a new job has taken its own.
    return ref !== 0 ? ref : this.#findRun(queue, worker, records.canceledRunId(token), token);
  }

  #findRun(queue: StoredQueue, worker: WorkerRecord, id: Uint8Array, token: number): RecordRef {
    const ref = this.findJob(queue.prefix, id);
    if (ref === 0) return 0;
    // The header is enough, and much cheaper than decoding the job.
    const { list, rank: workerId, tiebreak: claimedToken } = this.records.header(ref);
    const isRunning = records.isRunningList(list - queue.id);
    return isRunning && workerId === worker.id && claimedToken === token ? ref : 0;
  }

  /** Returns one of the worker's jobs whose token is at least `token`, or 0. */
  anyJobOf(queue: StoredQueue, worker: WorkerRecord, token = 0): RecordRef {
    return this.firstJobOf(queue, records.ACTIVE, worker, token) || this.firstJobOf(queue, records.CANCELING, worker, token);
  }

  firstJobOf({ id }: StoredQueue, list: number, worker: WorkerRecord, token: number): RecordRef {
    const ref = this.records.seek(id + list, worker.id, token);
    return ref !== 0 && this.records.header(ref).rank === worker.id ? ref : 0;
  }

  #remember(
    prefix: Uint8Array,
    { id, dueAt, settings, turn, refreshFrom, skips, lastNumber, emitsEvents, evictions, standingClaim }: QueueRecord,
  ): StoredQueue {
    const copy = new Uint8Array(prefix);
    this.#lastQueue = {
      id,
      dueAt,
      settings,
      turn,
      refreshFrom,
      skips,
      lastNumber,
      emitsEvents,
      evictions,
      standingClaim,
      prefix: copy,
      prefixText: mapKey(prefix),
    };
    return this.#lastQueue;
  }
}

/** A job's list is its state, so it must agree with its other fields. A restore would reject most jobs that violate this. */
function assertConsistent(job: JobRecord): void {
  const list = records.listOf(job);
  const hasGroup = job.group.length > 0;
  assert(list <= records.CANCELED, "a job is in one of the lists of jobs");
  assert(hasGroup || !(job.holdsSlot || job.isCharged), "only a job of a group holds one of its slots, or is charged to it");
  assert(job.lockedUntil === 0 || records.isRunningList(list), "only a running job has a lock");
  if (list <= records.GROUPED) {
    assert(hasGroup === (list === records.GROUPED), "a job waits in the list of grouped jobs exactly if it has a group");
    assert(hasGroup || records.isPoison(job) === (list === records.POISON), "poison jobs wait apart from the others");
    assert(job.order !== 0 && !job.holdsSlot, "a waiting job has a position, and holds no slot");
  } else if (list >= records.COMPLETED) {
    assert(job.workerId === 0 && !job.holdsSlot, "a finished job has no worker, and holds no slot");
  }
}
