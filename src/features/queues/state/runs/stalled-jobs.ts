/**
 * Recovers the jobs of workers that have died. The end of a worker's lease invalidates its claims at once. Its jobs are then
 * requeued in bounded steps, each with one more stall, unless the job cannot be to blame. A run whose lock still holds
 * outlasts the expiry of the lease, but not its revocation.
 */
import { assert } from "../../../../core/assert.ts";
import { mapKey, EMPTY_BYTES } from "../../../../core/bytes.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { LEASED_RECORDS, splitRecordKey } from "../../../../core/kv/unversioned/record-format.ts";
import { QUEUE_MAINTENANCE_STEP_JOBS } from "../../limits.ts";
import type { JobTransitions } from "../jobs/job-transitions.ts";
import * as records from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import { UNFINISHED_JOBS } from "../policies/queue-budget.ts";

/**
 * Beyond this many deferrals of a job, an unconfirmed claim uses a stall too, because the job may be killing its workers before
 * they confirm it. That many claims of the shortest TTL outlast an abandoned poll of the default length. Replicated.
 */
const UNCONFIRMED_CLAIMS_MAX = 20;

/** See QueueMaintenance.afterChange(). */
type AfterChange = (queue: StoredQueue, lease: string | undefined) => void;

export class StalledJobs {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;
  readonly #afterChange: AfterChange;

  constructor(store: QueueStore, jobs: JobTransitions, afterChange: AfterChange) {
    this.#store = store;
    this.#jobs = jobs;
    this.#afterChange = afterChange;
  }

  get isPending(): boolean {
    const { records: all } = this.#store;
    return all.hasStaleWorkers || all.countOf(records.DEAD_WORKERS) > 0;
  }

  /** Ends one worker of a restored cluster, or requeues some jobs of a dead one. Returns false if there is nothing to do. */
  step(): boolean {
    const { records: all } = this.#store;
    if (all.hasStaleWorkers) {
      const stale = all.seek(LEASED_RECORDS);
      if (stale !== 0) this.endWorker(stale, "restore");
      else all.hasStaleWorkers = false;
      return true;
    }
    const dead = all.seek(records.DEAD_WORKERS);
    if (dead !== 0) this.#requeueJobsOf(dead);
    return dead !== 0;
  }

  /** Invalidates a live worker's claims at once. Its jobs are requeued by later steps. */
  endWorker(ref: RecordRef, cause: "expiry" | "revocation" | "restore"): void {
    const store = this.#store;
    const { records: all } = store;
    const worker = store.worker(ref);
    assert(worker.list === LEASED_RECORDS, "a worker ends once");
    const queue = store.queueOf(ref);
    const lease = mapKey(splitRecordKey(all.key(ref)).name);
    if (queue === undefined || store.anyJobOf(queue, worker) === 0) all.delete(ref);
    else {
      const position = { list: records.DEAD_WORKERS, rank: 0, tiebreak: all.sequence + 1 };
      // A restore closes the workers of the old cluster, which is no fault of their jobs.
      const isClosing = worker.isClosing || cause === "restore";
      all.replace(ref, records.encodeWorker({ ...worker, ...position, isClosing, hasExpired: cause === "expiry" }));
    }
    if (queue !== undefined) this.#afterChange(queue, lease);
  }

  /** Requeues a running job whose lock has expired. Returns whether there was one. */
  stall(queue: StoredQueue, id: Uint8Array): boolean {
    const store = this.#store;
    const ref = store.findJob(queue.prefix, id);
    const job = ref === 0 ? undefined : store.job(ref);
    if (job === undefined || job.lockedUntil === 0 || records.isOwned(job, store.windowMs)) return false;
    this.#requeueStalled(queue, ref, job, EMPTY_BYTES);
    return true;
  }

  /** Returns the oldest run without a worker if its lock has expired, or 0. */
  findAbandoned(queue: StoredQueue, windowMs: number): RecordRef {
    const store = this.#store;
    const ref = store.records.seek(queue.id + records.ACTIVE);
    return ref !== 0 && store.records.header(ref).rank === 0 && !records.isOwned(store.job(ref), windowMs) ? ref : 0;
  }

  /** Precedes a claim without a lock. Such workers do not check for expired locks, and may be the only ones that are left. */
  stallAbandoned(queue: StoredQueue): void {
    const ref = this.findAbandoned(queue, this.#store.windowMs);
    if (ref !== 0) this.#requeueStalled(queue, ref, this.#store.job(ref), EMPTY_BYTES);
  }

  #requeueJobsOf(workerRef: RecordRef): void {
    const store = this.#store;
    const worker = store.worker(workerRef);
    assert(worker.list === records.DEAD_WORKERS, "a live worker keeps its jobs");
    const queue = store.queueOf(workerRef);
    if (queue === undefined) return store.records.delete(workerRef);
    for (let i = 0; i < QUEUE_MAINTENANCE_STEP_JOBS; i++) {
      const ref = store.anyJobOf(queue, worker);
      if (ref === 0) {
        store.records.delete(workerRef);
        break;
      }
      const job = store.job(ref);
      assert(job.workerId === worker.id, "a worker's death affects only its own jobs");
      if (worker.hasExpired && job.lockedUntil > store.windowMs) {
        job.workerId = 0;
        store.saveJob(queue, ref, job);
        continue;
      }
      // An unconfirmed claim may have been run nevertheless, and a job that allows no stall must not run twice.
      const isDeferred = worker.isUnconfirmed && job.maxStalls > 0 && job.deferrals < UNCONFIRMED_CLAIMS_MAX;
      if (isDeferred) job.deferrals++;
      if (isDeferred || worker.isClosing) this.#jobs.interrupt(queue, ref, job);
      else this.#requeueStalled(queue, ref, job, worker.info);
    }
    this.#afterChange(queue, undefined);
  }

  /** A job that has now exceeded its stalls is requeued too. The worker that claims it fails it, and reports that. */
  #requeueStalled(queue: StoredQueue, ref: RecordRef, job: records.JobRecord, info: Uint8Array): void {
    const { data, wallMs } = this.#store;
    const cause = data.budget.spareBytes(UNFINISHED_JOBS) >= info.length ? info : EMPTY_BYTES;
    job.stalls = records.incremented(job.stalls);
    job.wasStalled = true;
    job.errors = records.appendError(job.errors, { startedAt: job.startedAt, failedAt: wallMs, cause });
    // A stack trace would be shown with the stall. A run with a lock stores those of all attempts instead.
    if (job.lockedUntil === 0) job.stack = EMPTY_BYTES;
    this.#jobs.interrupt(queue, ref, job, 0, job.lockedUntil > 0 ? "front" : undefined);
    this.#store.emit(queue, "stalled", ref);
  }
}
