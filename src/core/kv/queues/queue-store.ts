/** Finds and writes the records of queues (queue-records.ts). It knows nothing about commands or time limits. */
import { equalBytes, mapKey, mapKeyToBytes, prefixEnd } from "../../bytes.ts";
import type { MvccStore } from "../state/mvcc-store.ts";
import { leaseHigh, leaseLow } from "../table/lease-id.ts";
import type { RecordRef } from "../table/table.ts";
import { HEADER_BYTES, LIVE_WORKERS, recordKey, splitRecordKey } from "../unversioned/record-format.ts";
import type { UnversionedStore } from "../unversioned/unversioned-store.ts";
import * as records from "./queue-records.ts";
import type { JobRecord, QueueRecord, WorkerRecord } from "./queue-records.ts";
import { DEFAULT_SETTINGS } from "./queue-settings.ts";

/** The state that queues are applied to, at the lease clock reading of the current entry. */
export interface QueueEnvironment {
  readonly data: MvccStore;
  readonly clockMs: number;
}

export interface StoredQueue extends QueueRecord {
  readonly owner: Uint8Array;
  /** `owner`, with one character per byte. */
  readonly prefix: string;
}

/** Lets a node wake its waiting callers. It is called in the middle of an entry, and must not touch the state. */
export interface QueueListener {
  /** `lease` is set if a worker's own command caused the change, or if that worker has ended. */
  onQueueChanged(prefix: string, lease: string | undefined): void;
  /** `job` is undefined if it was removed before it finished. It is reported even if it is not retained. */
  onJobEnded(prefix: string, id: Uint8Array, job: JobRecord | undefined): void;
  /** onJobEnded() need not be called for a queue for which this returns false. */
  awaitsJobs(prefix: string): boolean;
}

export class QueueStore {
  listener: QueueListener | undefined = undefined;
  readonly data: MvccStore;
  readonly records: UnversionedStore;
  readonly #environment: QueueEnvironment;
  /** Consecutive commands usually address the same queue. */
  #lastQueue: StoredQueue | undefined = undefined;

  constructor(environment: QueueEnvironment) {
    this.#environment = environment;
    this.data = environment.data;
    this.records = environment.data.unversioned;
  }

  /** The cluster's wall clock, for due times and retention. */
  get wallMs(): number {
    return Math.floor(this.#environment.clockMs) + (this.data.times.offsetMs ?? 0);
  }

  /** The clock of rate limits. Unlike the wall clock, it never steps. */
  get windowMs(): number {
    return Math.floor(this.#environment.clockMs) + this.records.windowOffsetMs;
  }

  findQueue(owner: Uint8Array): StoredQueue | undefined {
    if (this.#lastQueue !== undefined && equalBytes(this.#lastQueue.owner, owner)) return this.#lastQueue;
    const ref = this.records.find(recordKey(owner, records.TAG_QUEUE));
    return ref === 0 ? undefined : this.#remember(owner, records.decodeQueue(this.records.read(ref))!);
  }

  /** Returns the queue that a record belongs to. */
  queueOf(ref: RecordRef): StoredQueue | undefined {
    return this.findQueue(splitRecordKey(this.records.key(ref)).owner);
  }

  findOrCreateQueue(owner: Uint8Array): StoredQueue {
    const found = this.findQueue(owner);
    if (found !== undefined) return found;
    const id = this.records.createOwnerId();
    const queue = this.#remember(owner, { id, dueAt: Number.POSITIVE_INFINITY, settings: DEFAULT_SETTINGS });
    this.saveQueue(queue);
    return queue;
  }

  saveQueue(queue: StoredQueue): void {
    this.records.put(recordKey(queue.owner, records.TAG_QUEUE), records.encodeQueue(queue));
  }

  deleteQueue({ owner }: StoredQueue): void {
    this.#lastQueue = undefined;
    this.deleteIfPresent(recordKey(owner, records.TAG_CLAIM_LOG));
    this.deleteIfPresent(recordKey(owner, records.TAG_QUEUE));
  }

  deleteIfPresent(key: Uint8Array): void {
    const ref = this.records.find(key);
    if (ref !== 0) this.records.delete(ref);
  }

  /** Returns the number of jobs in one of the queue's lists. */
  count({ id }: StoredQueue, list: number): number {
    return this.records.countOf(id + list);
  }

  /** Returns the logical size of the queue's unfinished jobs. */
  unfinishedBytes({ id }: StoredQueue): number {
    let bytes = 0;
    for (let list = records.READY; list <= records.ACTIVE; list++) bytes += this.records.bytesOf(id + list);
    return bytes;
  }

  findJob(owner: Uint8Array, id: Uint8Array): RecordRef {
    return this.records.find(recordKey(owner, records.TAG_JOB, id));
  }

  job(ref: RecordRef): JobRecord {
    return records.decodeJob(this.records.read(ref))!;
  }

  jobId({ owner }: StoredQueue, ref: RecordRef): Uint8Array {
    return this.records.key(ref).subarray(owner.length + 2);
  }

  payload({ owner }: StoredQueue, id: Uint8Array, job: JobRecord): Uint8Array {
    const ref = job.extraBytes === 0 ? 0 : this.records.find(recordKey(owner, records.TAG_PAYLOAD, id));
    return ref === 0 ? job.payload : this.records.value(ref).subarray(HEADER_BYTES);
  }

  saveJob(ref: RecordRef, job: JobRecord): void {
    this.records.replace(ref, records.encodeJob(job));
  }

  /** Sets the position of a job that waits for `delayMs`, and then for a worker. Call it right before the job is written. */
  enqueue({ id }: StoredQueue, job: JobRecord, delayMs: number): void {
    const sequence = this.records.sequence + 1;
    if (delayMs > 0) {
      job.list = id + records.DELAYED;
      job.rank = this.wallMs + delayMs;
      job.tiebreak = sequence;
      return;
    }
    job.list = id + (records.isSuspect(job) ? records.SUSPECT : records.READY);
    job.rank = job.priority;
    if (job.order === 0 || this.#isOrderTaken(job)) job.order = sequence;
    job.tiebreak = job.order;
  }

  /** Only a corrupt snapshot gives two jobs the same order, and a restore would need a set of all jobs to detect that. */
  #isOrderTaken({ list, rank, order }: JobRecord): boolean {
    const ref = this.records.seek(list, rank, order);
    return ref !== 0 && this.records.header(ref).tiebreak === order;
  }

  requeue(queue: StoredQueue, ref: RecordRef, job: JobRecord, delayMs: number): void {
    this.enqueue(queue, job, delayMs);
    this.saveJob(ref, job);
  }

  reportEnd(queue: StoredQueue, ref: RecordRef, job: JobRecord | undefined): void {
    if (this.listener?.awaitsJobs(queue.prefix) === true) this.listener.onJobEnded(queue.prefix, this.jobId(queue, ref), job);
  }

  deleteJob(queue: StoredQueue, ref: RecordRef): void {
    if (this.records.header(ref).extraBytes > 0) this.deletePayload(queue, ref);
    this.records.delete(ref);
  }

  deletePayload(queue: StoredQueue, ref: RecordRef): void {
    this.deleteIfPresent(recordKey(queue.owner, records.TAG_PAYLOAD, this.jobId(queue, ref)));
  }

  /** Counts dead workers too, until their jobs have been requeued. */
  countWorkers({ owner }: StoredQueue): number {
    const start = recordKey(owner, records.TAG_WORKER);
    return this.records.table!.count({ start, end: prefixEnd(start) });
  }

  workerKey(owner: Uint8Array, lease: string): Uint8Array {
    return recordKey(owner, records.TAG_WORKER, mapKeyToBytes(lease));
  }

  worker(ref: RecordRef): WorkerRecord {
    return records.decodeWorker(this.records.read(ref))!;
  }

  /** Returns the queue's worker with this lease, unless it has ended. */
  findLiveWorker(owner: Uint8Array, lease: string): WorkerRecord | undefined {
    if (this.records.hasStaleWorkers || !this.isLeaseLive(lease)) return undefined;
    const ref = this.records.find(this.workerKey(owner, lease));
    const worker = ref === 0 ? undefined : this.worker(ref);
    return worker?.list === LIVE_WORKERS ? worker : undefined;
  }

  /** The lease of a put ends silently with its last key, so it cannot own jobs. */
  isLeaseLive(lease: string): boolean {
    const { leases } = this.data;
    return leases.isLive(lease, this.#environment.clockMs) && !leases.isImplicit(lease);
  }

  /** Returns the record of the live worker, of any queue, that has this lease, or 0. */
  findWorkerOfLease(lease: string): RecordRef {
    if (this.records.countOf(LIVE_WORKERS) === 0) return 0;
    const [high, low] = [leaseHigh(lease), leaseLow(lease)];
    const ref = this.records.seek(LIVE_WORKERS, high, low);
    const header = ref === 0 ? undefined : this.records.header(ref);
    return header?.rank === high && header.tiebreak === low ? ref : 0;
  }

  /** Returns the worker's first active job whose token is at least `token`, or 0. */
  firstJobOf({ id }: StoredQueue, worker: WorkerRecord, token = 0): RecordRef {
    const ref = this.records.seek(id + records.ACTIVE, worker.id, token);
    return ref !== 0 && this.records.header(ref).rank === worker.id ? ref : 0;
  }

  #remember(owner: Uint8Array, { id, dueAt, settings }: QueueRecord): StoredQueue {
    return (this.#lastQueue = { id, dueAt, settings, owner: new Uint8Array(owner), prefix: mapKey(owner) });
  }
}
