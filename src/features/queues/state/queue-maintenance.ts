/**
 * The work on queues that no command asks for: promoting delayed jobs, ending pauses and windows, enforcing retention, and requeuing the jobs of
 * dead workers. Each step is bounded by a replicated count, so all members do the same work at the same entry.
 */
import { mapKey, EMPTY_BYTES } from "../../../core/bytes.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import * as format from "../../../core/kv/unversioned/record-format.ts";
import { maxAgeMs, maxRetained, type JobTransitions } from "./job-transitions.ts";
import * as records from "./queue-records.ts";
import { DEFAULT_SETTINGS, includesSettings } from "../commands/queue-settings.ts";
import type { QueueStore, StoredQueue } from "./queue-store.ts";
import { QUEUE_MAINTENANCE_STEP_JOBS, RETENTION_SLACK_MS } from "../limits.ts";
import { JOB_SHARES, hasExcessCompletedJobs, hasExcessFailedJobs } from "./queue-budget.ts";

/**
 * Beyond this many deferrals of a job, an unconfirmed claim uses a stall too, because the job may be killing its workers before
 * they confirm it. That many claims of the shortest TTL outlast an abandoned poll of the default length. Replicated.
 */
const UNCONFIRMED_CLAIMS_MAX = 20;

export class QueueMaintenance {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;

  constructor(store: QueueStore, jobs: JobTransitions) {
    this.#store = store;
    this.#jobs = jobs;
  }

  /** Whether step() has work that does not depend on time. */
  get isPending(): boolean {
    const { records: all } = this.#store;
    return all.hasStaleWorkers || all.countOf(records.DEAD_WORKERS) > 0 || this.#largestInExcess() !== 0;
  }

  /** Does one step of the pending work. Returns false if there is none. */
  step(): boolean {
    const { records: all } = this.#store;
    if (all.hasStaleWorkers) {
      const stale = all.seek(format.LEASED_RECORDS);
      // The old cluster may have finished their jobs, which is no fault of those jobs.
      if (stale !== 0) this.endWorker(stale, true);
      else all.hasStaleWorkers = false;
      return true;
    }
    const dead = all.seek(records.DEAD_WORKERS);
    const largest = dead === 0 ? this.#largestInExcess() : 0;
    if (dead !== 0) this.#requeueJobsOf(dead);
    else if (largest !== 0) this.#evict(largest);
    return dead !== 0 || largest !== 0;
  }

  /** Handles a queue whose timer is due. */
  onTimer(ref: RecordRef): void {
    const store = this.#store;
    const queue = store.queueOf(ref)!;
    const { wallMs } = store;
    for (let i = 0; i < QUEUE_MAINTENANCE_STEP_JOBS && store.records.firstRank(queue.id + records.DELAYED) <= wallMs; i++) {
      const due = store.records.seek(queue.id + records.DELAYED);
      this.#jobs.requeue(queue, due, store.job(due), 0);
    }
    this.#jobs.keys.maintenance(queue);
    this.trim(queue, QUEUE_MAINTENANCE_STEP_JOBS);
    // A queue with more work goes behind the others that are due.
    queue.dueAt = Math.max(wallMs, this.#nextDueAt(queue));
    store.saveQueue(queue);
    this.afterChange(queue, undefined);
  }

  onGroupTimer(ref: RecordRef): void {
    const queue = this.#store.queueOf(ref);
    if (queue === undefined) return this.#store.records.delete(ref);
    this.#jobs.groups.maintenance(queue);
    this.afterChange(queue, undefined);
  }

  /** Invalidates a live worker's claims at once. Its jobs are requeued by later steps. */
  endWorker(ref: RecordRef, isBlameless: boolean): void {
    const store = this.#store;
    const { records: all } = store;
    const worker = store.worker(ref);
    const queue = store.queueOf(ref);
    const lease = mapKey(format.splitRecordKey(all.key(ref)).name);
    if (queue === undefined || store.anyJobOf(queue, worker) === 0) all.delete(ref);
    else {
      const position = { list: records.DEAD_WORKERS, rank: 0, tiebreak: all.sequence + 1 };
      all.replace(ref, records.encodeWorker({ ...worker, ...position, isClosing: worker.isClosing || isBlameless }));
    }
    if (queue !== undefined) this.afterChange(queue, lease);
  }

  /** Removes up to `maxJobs` finished jobs of each kind that exceed the queue's retention. */
  trim(queue: StoredQueue, maxJobs: number): void {
    const store = this.#store;
    for (let list = records.COMPLETED; list <= records.CANCELED; list++) {
      const max = maxRetained(queue, list);
      for (let i = 0, ref; i < maxJobs && (ref = store.records.seek(queue.id + list)) !== 0; i++) {
        const { finishedAt, hasKey } = records.readJobEnd(store.records.read(ref));
        if (store.count(queue, list) <= max && finishedAt + maxAgeMs(queue, list) > store.wallMs) break;
        if (hasKey) this.#jobs.delete(queue, ref);
        else store.deleteJob(queue, ref);
      }
    }
  }

  /**
   * Like trim(), for the user and prefix limits that cover the queue. Finished jobs get the same share of those as of the
   * quota, or they would block new jobs, keys and locks until they expire. The newest job is always kept.
   */
  trimToUsageLimits(queue: StoredQueue, maxJobs: number, user: string | undefined): void {
    const store = this.#store;
    if (!store.data.usageCounters.isActive) return;
    const limits = store.usageLimitsOf(queue, user);
    for (let list = records.COMPLETED; list <= records.CANCELED; list++) {
      const share = list === records.FAILED ? JOB_SHARES.failedJobs : JOB_SHARES.completedJobs;
      const isExceeded = ({ maxKeys = Infinity, maxBytes = Infinity }): boolean =>
        store.count(queue, list) > share * maxKeys || store.records.bytesOf(queue.id + list) > share * maxBytes;
      for (let i = 0; i < maxJobs && store.count(queue, list) > 1 && limits.some(isExceeded); i++)
        this.#jobs.delete(queue, store.records.seek(queue.id + list));
    }
  }

  /** Must follow every change to a queue. It removes the queue if nothing of it is left. */
  afterChange(queue: StoredQueue, lease: string | undefined): void {
    const store = this.#store;
    const { id } = queue;
    const completedSize = sizeClass(store.records.bytesOf(id + records.COMPLETED));
    const failedSize = sizeClass(store.records.bytesOf(id + records.FAILED, id + records.CANCELED));
    store.setRanking(queue, records.TAG_COMPLETED_SIZE, records.COMPLETED_SIZES, completedSize);
    store.setRanking(queue, records.TAG_FAILED_SIZE, records.FAILED_SIZES, failedSize);
    const isEmpty = store.count(queue, records.READY, records.SCHEDULES) === 0;
    if (isEmpty && includesSettings(queue.settings, DEFAULT_SETTINGS) && store.countWorkers(queue) === 0)
      store.deleteQueue(queue);
    else {
      this.schedule(queue, this.#nextDueAt(queue));
      this.#jobs.groups.schedule(queue);
    }
    store.listener?.onQueueChanged(queue.prefixText, lease);
  }

  /** Only moves the timer forward. One that fires too early costs less than rewriting the queue for every job. */
  schedule(queue: StoredQueue, dueAt: number): void {
    if (dueAt >= queue.dueAt) return;
    queue.dueAt = Math.max(dueAt, Math.min(queue.dueAt, this.#store.wallMs));
    this.#store.saveQueue(queue);
  }

  #nextDueAt(queue: StoredQueue): number {
    const store = this.#store;
    const { records: all } = store;
    const keysDueAt = all.firstRank(queue.id + records.DEDUPLICATION_KEYS) + RETENTION_SLACK_MS;
    let dueAt = Math.min(all.firstRank(queue.id + records.DELAYED), keysDueAt);
    for (let list = records.COMPLETED; list <= records.CANCELED; list++) {
      const ref = all.seek(queue.id + list);
      if (ref === 0) continue;
      if (store.count(queue, list) > maxRetained(queue, list)) return 0;
      dueAt = Math.min(dueAt, records.readJobEnd(all.read(ref)).finishedAt + maxAgeMs(queue, list) + RETENTION_SLACK_MS);
    }
    return dueAt;
  }

  /** If finished jobs exceed their share of the quota, returns the size record of about the largest queue. Otherwise returns 0. */
  #largestInExcess(): RecordRef {
    const { records: all, data } = this.#store;
    const completed = hasExcessCompletedJobs(data) ? all.last(records.COMPLETED_SIZES) : 0;
    return completed === 0 && hasExcessFailedJobs(data) ? all.last(records.FAILED_SIZES) : completed;
  }

  #evict(sizeRef: RecordRef): void {
    const store = this.#store;
    const queue = store.queueOf(sizeRef);
    const oldestOf = (list: number): RecordRef => (queue === undefined ? 0 : store.records.seek(queue.id + list));
    const isCompleted = store.records.header(sizeRef).list === records.COMPLETED_SIZES;
    const oldest = isCompleted ? oldestOf(records.COMPLETED) : oldestOf(records.CANCELED) || oldestOf(records.FAILED);
    if (oldest === 0) return store.records.delete(sizeRef);
    this.#jobs.delete(queue!, oldest);
    this.afterChange(queue!, undefined);
  }

  #requeueJobsOf(workerRef: RecordRef): void {
    const store = this.#store;
    const worker = store.worker(workerRef);
    const queue = store.queueOf(workerRef);
    if (queue === undefined) return store.records.delete(workerRef);
    for (let i = 0; i < QUEUE_MAINTENANCE_STEP_JOBS; i++) {
      const ref = store.anyJobOf(queue, worker);
      if (ref === 0) {
        store.records.delete(workerRef);
        break;
      }
      const job = store.job(ref);
      // The worker may have run the job nevertheless, which must not run twice if it allows no stall.
      if (worker.isUnconfirmed && job.maxStalls > 0 && job.deferrals < UNCONFIRMED_CLAIMS_MAX) job.deferrals++;
      else if (!worker.isClosing) {
        // A job that has now exceeded its stalls is requeued too. The worker that claims it fails it, and reports that.
        const namesWorker = store.data.budget.headroomBytes >= worker.info.length;
        const error = namesWorker ? worker.info : EMPTY_BYTES;
        job.stalls = records.incremented(job.stalls);
        job.wasStalled = true;
        job.errors = records.appendError(job.errors, { startedAt: job.startedAt, failedAt: store.wallMs, error });
        job.stack = EMPTY_BYTES;
      }
      this.#jobs.requeue(queue, ref, job, 0);
    }
    this.afterChange(queue, undefined);
  }
}

function sizeClass(bytes: number): number | undefined {
  return bytes === 0 ? undefined : 32 - Math.clz32(Math.min(bytes, 0xffff_ffff));
}
