/**
 * The work on queues that no command asks for: promoting delayed jobs, enforcing retention, and requeuing the jobs of
 * dead workers. Each step is bounded by a replicated count, so all members do the same work at the same entry.
 */
import { mapKey } from "../../bytes.ts";
import { QUEUE_UPKEEP_STEP_JOBS, QUOTA_SHARES, RETENTION_SLACK_MS } from "../../limits.ts";
import { limitAppliesTo } from "../state/usage-counters.ts";
import type { RecordRef } from "../table/table.ts";
import * as format from "../unversioned/record-format.ts";
import * as records from "./queue-records.ts";
import { DEFAULT_SETTINGS, includesSettings } from "./queue-settings.ts";
import type { QueueStore, StoredQueue } from "./queue-store.ts";

const NEVER = Number.POSITIVE_INFINITY;
const EMPTY = new Uint8Array(0);

/** The two lists of finished jobs, each with the shared list that ranks the queues by its size, and its share of the space. */
const FINISHED = [
  { list: records.COMPLETED, sizes: format.COMPLETED_SIZES, tag: records.TAG_COMPLETED_SIZE, share: QUOTA_SHARES.completedJobs },
  { list: records.FAILED, sizes: format.FAILED_SIZES, tag: records.TAG_FAILED_SIZE, share: QUOTA_SHARES.failedJobs },
] as const;

/** Returns how many finished jobs a list retains. */
export function maxRetained(queue: StoredQueue, list: number): number {
  const { completedMaxCount, failedMaxCount } = queue.settings;
  return maxAgeMs(queue, list) === 0 ? 0 : list === records.COMPLETED ? completedMaxCount : failedMaxCount;
}

function maxAgeMs({ settings }: StoredQueue, list: number): number {
  return list === records.COMPLETED ? settings.completedMaxAgeMs : settings.failedMaxAgeMs;
}

export class QueueUpkeep {
  readonly #store: QueueStore;

  constructor(store: QueueStore) {
    this.#store = store;
  }

  /** Whether step() has work that does not depend on time. */
  get isPending(): boolean {
    const { records: all } = this.#store;
    return all.hasStaleWorkers || all.countOf(format.DEAD_WORKERS) > 0 || this.#largestInExcess() !== 0;
  }

  /** Does one step of the pending work. Returns false if there is none. */
  step(): boolean {
    const { records: all } = this.#store;
    if (all.hasStaleWorkers) {
      const stale = all.seek(format.LIVE_WORKERS);
      // The old cluster may have finished their jobs, which is no fault of those jobs.
      if (stale !== 0) this.endWorker(stale, true);
      else all.hasStaleWorkers = false;
      return true;
    }
    const dead = all.seek(format.DEAD_WORKERS);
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
    for (let i = 0; i < QUEUE_UPKEEP_STEP_JOBS && store.records.firstRank(queue.id + records.DELAYED) <= wallMs; i++) {
      const due = store.records.seek(queue.id + records.DELAYED);
      store.requeue(queue, due, store.job(due), 0);
    }
    this.trim(queue, QUEUE_UPKEEP_STEP_JOBS);
    // A queue with more work goes behind the others that are due.
    queue.dueAt = Math.max(wallMs, this.#nextDueAt(queue));
    store.saveQueue(queue);
    this.afterChange(queue, undefined);
  }

  /** Invalidates a live worker's claims at once. Its jobs are requeued by later steps. */
  endWorker(ref: RecordRef, isBlameless: boolean): void {
    const store = this.#store;
    const { records: all } = store;
    const worker = store.worker(ref);
    const queue = store.queueOf(ref);
    const lease = mapKey(format.splitRecordKey(all.key(ref)).name);
    if (queue === undefined || store.firstJobOf(queue, worker) === 0) all.delete(ref);
    else {
      const position = { list: format.DEAD_WORKERS, rank: 0, tiebreak: all.sequence + 1 };
      all.replace(ref, records.encodeWorker({ ...worker, ...position, isClosing: worker.isClosing || isBlameless }));
    }
    if (queue !== undefined) this.afterChange(queue, lease);
  }

  /** Removes up to `maxJobs` finished jobs of each kind that exceed the queue's retention. */
  trim(queue: StoredQueue, maxJobs: number): void {
    const store = this.#store;
    for (const { list } of FINISHED) {
      const max = maxRetained(queue, list);
      for (let i = 0; i < maxJobs; i++) {
        const ref = store.records.seek(queue.id + list);
        if (ref === 0 || (store.count(queue, list) <= max && !this.isExpired(queue, store.job(ref)))) break;
        store.deleteJob(queue, ref);
      }
    }
  }

  /**
   * Like trim(), for the user and prefix limits that cover the queue. Finished jobs get the same share of those as of the
   * quota, or they would block new jobs, keys and locks until they expire. The newest job is always kept.
   */
  trimToUsageLimits(queue: StoredQueue, maxJobs: number, user: string | undefined): void {
    const store = this.#store;
    const { usageCounters } = store.data;
    if (!usageCounters.isActive) return;
    const counters = usageCounters.forKey(format.recordKey(queue.owner, records.TAG_QUEUE));
    const limits = counters.filter((counter) => limitAppliesTo(counter, user)).map(({ limit }) => limit.values);
    for (const { list, share } of FINISHED) {
      const isExceeded = ({ maxKeys = Infinity, maxBytes = Infinity }): boolean =>
        store.count(queue, list) > share * maxKeys || store.records.bytesOf(queue.id + list) > share * maxBytes;
      for (let i = 0; i < maxJobs && store.count(queue, list) > 1 && limits.some(isExceeded); i++)
        store.deleteJob(queue, store.records.seek(queue.id + list));
    }
  }

  /** Returns whether the job has finished, and is older than the queue retains. */
  isExpired(queue: StoredQueue, job: records.JobRecord): boolean {
    const list = records.listOf(job);
    return list >= records.COMPLETED && job.finishedAt + maxAgeMs(queue, list) <= this.#store.wallMs;
  }

  /** Must follow every change to a queue's jobs, workers or settings. It removes the queue if nothing of it is left. */
  afterChange(queue: StoredQueue, lease: string | undefined): void {
    const store = this.#store;
    let jobs = 0;
    for (let list = records.READY; list <= records.FAILED; list++) jobs += store.count(queue, list);
    for (const finished of FINISHED) this.#updateSize(queue, finished);
    if (jobs === 0 && includesSettings(queue.settings, DEFAULT_SETTINGS) && store.countWorkers(queue) === 0)
      store.deleteQueue(queue);
    else this.schedule(queue, this.#nextDueAt(queue));
    store.listener?.onQueueChanged(queue.prefix, lease);
  }

  /** Only moves the timer forward. One that fires too early costs less than rewriting the queue for every job. */
  schedule(queue: StoredQueue, dueAt: number): void {
    if (dueAt >= queue.dueAt) return;
    queue.dueAt = Math.max(dueAt, Math.min(queue.dueAt, this.#store.wallMs));
    this.#store.saveQueue(queue);
  }

  #nextDueAt(queue: StoredQueue): number {
    const store = this.#store;
    let dueAt = store.records.firstRank(queue.id + records.DELAYED);
    for (const { list } of FINISHED) {
      const ref = store.records.seek(queue.id + list);
      if (store.count(queue, list) > maxRetained(queue, list)) return 0;
      dueAt = Math.min(dueAt, ref === 0 ? NEVER : store.job(ref).finishedAt + maxAgeMs(queue, list) + RETENTION_SLACK_MS);
    }
    return dueAt;
  }

  #updateSize({ id, owner }: StoredQueue, { list, sizes, tag }: (typeof FINISHED)[number]): void {
    const { records: all } = this.#store;
    const bytes = all.bytesOf(id + list);
    const key = format.recordKey(owner, tag);
    const ref = all.find(key);
    const sizeClass = 32 - Math.clz32(Math.min(bytes, 0xffff_ffff));
    if (sizeClass === (ref === 0 ? 0 : all.header(ref).rank)) return;
    if (bytes === 0) all.delete(ref);
    else all.put(key, records.encodeRetainedSize(sizes, sizeClass, id));
  }

  /** If finished jobs exceed their share of the quota, returns the size record of about the largest queue. Otherwise returns 0. */
  #largestInExcess(): RecordRef {
    const { records: all, data } = this.#store;
    const completed = data.budget.hasExcessCompletedJobs ? all.last(format.COMPLETED_SIZES) : 0;
    return completed === 0 && data.budget.hasExcessFailedJobs ? all.last(format.FAILED_SIZES) : completed;
  }

  #evict(sizeRef: RecordRef): void {
    const store = this.#store;
    const queue = store.queueOf(sizeRef);
    const list = store.records.header(sizeRef).list === format.COMPLETED_SIZES ? records.COMPLETED : records.FAILED;
    const oldest = queue === undefined ? 0 : store.records.seek(queue.id + list);
    if (oldest === 0) return store.records.delete(sizeRef);
    store.deleteJob(queue!, oldest);
    this.afterChange(queue!, undefined);
  }

  #requeueJobsOf(workerRef: RecordRef): void {
    const store = this.#store;
    const worker = store.worker(workerRef);
    const queue = store.queueOf(workerRef);
    if (queue === undefined) return store.records.delete(workerRef);
    for (let i = 0; i < QUEUE_UPKEEP_STEP_JOBS; i++) {
      const ref = store.firstJobOf(queue, worker);
      if (ref === 0) {
        store.records.delete(workerRef);
        break;
      }
      const job = store.job(ref);
      // A job that has now exceeded its stalls is requeued too. The worker that claims it fails it, and reports that.
      if (!worker.isClosing) {
        job.stalls = records.incremented(job.stalls);
        job.wasStalled = true;
        job.errors = records.appendError(job.errors, { failedAt: store.wallMs, error: EMPTY });
        job.stack = EMPTY;
      }
      store.requeue(queue, ref, job, 0);
    }
    this.afterChange(queue, undefined);
  }
}
