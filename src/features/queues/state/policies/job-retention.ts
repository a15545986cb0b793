/**
 * Removes finished jobs: those that exceed their queue's retention, their share of a user or prefix limit, or the share of
 * the storage quota that all queues have for them. For the last, two shared lists rank the queues by the size of such jobs.
 */
import { assert } from "../../../../core/assert.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { QUEUE_BATCH_JOBS_MAX, RETENTION_SLACK_MS } from "../../limits.ts";
import { maxAgeMs, maxRetained, type JobTransitions } from "../jobs/job-transitions.ts";
import { hasExcessCompletedJobs, hasExcessFailedJobs } from "./queue-budget.ts";
import * as records from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import type { RunRetention } from "../../commands/run-commands.ts";
import { readJobEnd } from "../records/job-record.ts";

/** The part of a user or prefix limit that each list of a queue's finished jobs may take. Replicated. */
const USAGE_SHARES = { failed: 1 / 8, other: 1 / 16 };

export class JobRetention {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;

  constructor(store: QueueStore, jobs: JobTransitions) {
    this.#store = store;
    this.#jobs = jobs;
  }

  /** Removes up to `maxJobs` finished jobs of each kind that exceed the queue's retention. */
  trim(queue: StoredQueue, maxJobs: number): void {
    const store = this.#store;
    for (let list = records.COMPLETED; list <= records.CANCELED; list++) {
      const max = maxRetained(queue, list);
      for (let i = 0, ref; i < maxJobs && (ref = this.#nextToTrim(queue, list)) !== 0; i++) {
        const { finishedAt, hasTies } = readJobEnd(store.records.read(ref));
        if (store.count(queue, list) <= max && finishedAt + maxAgeMs(queue, list) > store.wallMs) break;
        if (hasTies) this.#jobs.delete(queue, ref);
        else store.deleteJob(queue, ref);
      }
    }
  }

  /** Like trim(), for the limits of a job that has just finished. They apply to all jobs in its list. */
  trimTo(queue: StoredQueue, list: number, limits: RunRetention): void {
    const store = this.#store;
    if (limits.maxAgeMs === Number.POSITIVE_INFINITY && store.count(queue, list) <= limits.maxCount) return;
    for (let i = 0, ref; i < QUEUE_BATCH_JOBS_MAX && (ref = this.#nextToTrim(queue, list)) !== 0; i++) {
      const { finishedAt, hasTies } = readJobEnd(store.records.read(ref));
      if (
        store.count(queue, list) <= limits.maxCount &&
        (i >= limits.maxRemovals || finishedAt + limits.maxAgeMs > store.jobClockMs)
      )
        break;
      if (hasTies) this.#jobs.delete(queue, ref, true);
      else store.deleteJob(queue, ref);
    }
  }

  /**
   * Like trim(), for the user and prefix limits that cover the queue. Finished jobs get a fixed share of those,
   * or they would block new jobs, keys and locks until they expire. The newest job is always kept.
   */
  trimToUsageLimits(queue: StoredQueue, maxJobs: number, user: string | undefined): void {
    const store = this.#store;
    if (!store.data.usageCounters.isActive) return;
    const limits = store.usageLimitsOf(queue, user);
    for (let list = records.COMPLETED; list <= records.CANCELED; list++) {
      const share = list === records.FAILED ? USAGE_SHARES.failed : USAGE_SHARES.other;
      const isExceeded = ({ maxKeys = Infinity, maxBytes = Infinity }): boolean =>
        store.count(queue, list) > share * maxKeys || store.records.bytesOf(queue.id + list) > share * maxBytes;
      for (let i = 0; i < maxJobs && store.count(queue, list) > 1 && limits.some(isExceeded) && !store.context.isEntryFull; i++) {
        this.#jobs.delete(queue, store.records.seek(queue.id + list));
        store.noteEviction(queue, list);
      }
    }
  }

  /** Returns the list's oldest job, or 0. Removing a child can rewrite its parent, so a full entry leaves that to later ones. */
  #nextToTrim(queue: StoredQueue, list: number): RecordRef {
    return this.#store.context.isEntryFull ? 0 : this.#store.records.seek(queue.id + list);
  }

  /** Returns when trim() should next run for the queue, on the wall clock. */
  dueAt(queue: StoredQueue): number {
    const store = this.#store;
    let dueAt = Number.POSITIVE_INFINITY;
    for (let list = records.COMPLETED; list <= records.CANCELED; list++) {
      const ref = store.records.seek(queue.id + list);
      if (ref === 0) continue;
      if (store.count(queue, list) > maxRetained(queue, list)) return 0;
      const { finishedAt } = readJobEnd(store.records.read(ref));
      dueAt = Math.min(dueAt, finishedAt + maxAgeMs(queue, list) + RETENTION_SLACK_MS);
    }
    return dueAt;
  }

  /** Updates the queue's ranks by the size of its finished jobs. */
  updateSizes(queue: StoredQueue): void {
    const store = this.#store;
    const completedSize = sizeClass(store.records.bytesOf(queue.id + records.COMPLETED));
    const failedSize = sizeClass(store.records.bytesOf(queue.id + records.FAILED, queue.id + records.CANCELED));
    store.setRanking(queue, records.TAG_COMPLETED_SIZE, records.COMPLETED_SIZES, completedSize);
    store.setRanking(queue, records.TAG_FAILED_SIZE, records.FAILED_SIZES, failedSize);
  }

  /** If finished jobs exceed their share of the quota, returns the size record of a queue in the largest size class, else 0. */
  findExcess(): RecordRef {
    const { records: all, data } = this.#store;
    const completed = hasExcessCompletedJobs(data) ? all.last(records.COMPLETED_SIZES) : 0;
    return completed === 0 && hasExcessFailedJobs(data) ? all.last(records.FAILED_SIZES) : completed;
  }

  /** Evicts the oldest job that a size record counts. Returns its queue, or undefined if the record was stale. */
  evict(sizeRef: RecordRef): StoredQueue | undefined {
    const store = this.#store;
    const queue = store.queueOf(sizeRef);
    const oldestOf = (list: number): RecordRef => (queue === undefined ? 0 : store.records.seek(queue.id + list));
    const isCompleted = store.records.header(sizeRef).list === records.COMPLETED_SIZES;
    const oldest = isCompleted ? oldestOf(records.COMPLETED) : oldestOf(records.CANCELED) || oldestOf(records.FAILED);
    if (queue === undefined || oldest === 0) {
      store.records.delete(sizeRef);
      return undefined;
    }
    const list = records.listOf(store.records.header(oldest));
    this.#jobs.delete(queue, oldest);
    store.noteEviction(queue, list);
    return queue;
  }
}

/** Returns the binary logarithm of a size, so that a queue's rank rarely changes. */
function sizeClass(bytes: number): number | undefined {
  assert(bytes >= 0, "a list's size is never negative");
  return bytes === 0 ? undefined : 32 - Math.clz32(Math.min(bytes, 0xffff_ffff));
}
