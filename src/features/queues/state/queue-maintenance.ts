/**
 * Runs the work on queues that no command asks for, and keeps the timers for it: promoting delayed jobs, ending pauses and
 * windows, retention (job-retention.ts) and stalled jobs (stalled-jobs.ts). Each step is bounded by a replicated count, so all
 * members do the same work at the same entry.
 */
import type { RecordRef } from "../../../core/kv/table/table.ts";
import type { JobTransitions } from "./jobs/job-transitions.ts";
import * as records from "./records/queue-records.ts";
import { DEFAULT_SETTINGS, includesSettings } from "../commands/queue-settings.ts";
import type { QueueStore, StoredQueue } from "./records/queue-store.ts";
import { QUEUE_MAINTENANCE_STEP_JOBS, RETENTION_SLACK_MS } from "../limits.ts";
import { assert } from "../../../core/assert.ts";
import { StalledJobs } from "./runs/stalled-jobs.ts";
import { JobRetention } from "./policies/job-retention.ts";
import type { NewJob } from "../commands/job-commands.ts";

export class QueueMaintenance {
  readonly stalledJobs: StalledJobs;
  readonly retention: JobRetention;
  /** Called after every change to a queue. */
  onChanged: (queue: StoredQueue) => void = () => {};
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;

  constructor(store: QueueStore, jobs: JobTransitions) {
    this.#store = store;
    this.#jobs = jobs;
    this.stalledJobs = new StalledJobs(store, jobs, (queue, lease) => this.afterChange(queue, lease));
    this.retention = new JobRetention(store, jobs);
    jobs.flows.afterChange = (queue) => this.afterChange(queue, undefined);
  }

  /** Whether step() has work that does not depend on time. */
  get isPending(): boolean {
    return this.stalledJobs.isPending || this.retention.findExcess() !== 0;
  }

  /** Does one step of the pending work. Returns false if there is none. */
  step(): boolean {
    if (this.stalledJobs.step()) return true;
    const sizeRef = this.retention.findExcess();
    if (sizeRef === 0) return false;
    const queue = this.retention.evict(sizeRef);
    if (queue !== undefined) this.afterChange(queue, undefined);
    return true;
  }

  /** Handles a queue whose timer is due. */
  onTimer(ref: RecordRef): void {
    const store = this.#store;
    const queue = store.queueOf(ref);
    assert(queue !== undefined, "a queue's timer is its own record");
    const { wallMs } = store;
    if (queue.settings.promotesOnClaim === 0) this.#jobs.promoteDue(queue);
    this.#jobs.flows.families.sweepOrphans(queue, QUEUE_MAINTENANCE_STEP_JOBS);
    this.#jobs.keys.removeExpired(queue);
    this.retention.trim(queue, QUEUE_MAINTENANCE_STEP_JOBS);
    // A queue with more work goes behind the others that are due.
    queue.dueAt = Math.max(wallMs, this.#nextDueAt(queue));
    store.saveQueue(queue);
    this.afterChange(queue, undefined);
  }

  onGroupTimer(ref: RecordRef): void {
    const queue = this.#store.queueOf(ref);
    if (queue === undefined) return this.#store.records.delete(ref);
    this.#jobs.groups.onTimer(queue);
    this.afterChange(queue, undefined);
  }

  /** Must follow every change to a queue. It removes the queue if nothing of it is left. */
  afterChange(queue: StoredQueue, lease: string | undefined): void {
    const store = this.#store;
    this.retention.updateSizes(queue);
    const isEmpty = store.count(queue, records.READY, records.FAMILIES) === 0 && queue.lastNumber === 0;
    if (isEmpty && includesSettings(queue.settings, DEFAULT_SETTINGS) && store.countWorkers(queue) === 0)
      store.deleteQueue(queue);
    else {
      this.schedule(queue, this.#nextDueAt(queue));
      this.#jobs.groups.schedule(queue);
    }
    this.onChanged(queue);
    store.listener?.onQueueChanged(queue.prefixText, lease);
  }

  /** A cheaper afterChange(), for a new job that has changed no other. That is by far the most frequent command. */
  afterAdd(queue: StoredQueue, { delayMs, placement, key, group }: NewJob): void {
    if (delayMs > 0 || placement === "delayed" || key.length > 0) this.schedule(queue, this.#jobsAndKeysDueAt(queue));
    if (group.length > 0) this.#jobs.groups.schedule(queue);
    this.onChanged(queue);
    this.#store.listener?.onQueueChanged(queue.prefixText, undefined);
  }

  /** Only makes the timer earlier. One that fires too early costs less than rewriting the queue for every job. */
  schedule(queue: StoredQueue, dueAt: number): void {
    if (dueAt >= queue.dueAt) return;
    queue.dueAt = Math.max(dueAt, Math.min(queue.dueAt, this.#store.wallMs));
    this.#store.saveQueue(queue);
  }

  #nextDueAt(queue: StoredQueue): number {
    if (this.#jobs.flows.families.hasOrphans(queue)) return 0;
    return Math.min(this.#jobsAndKeysDueAt(queue), this.retention.dueAt(queue));
  }

  #jobsAndKeysDueAt(queue: StoredQueue): number {
    const { records: all } = this.#store;
    const keysDueAt = all.firstRank(queue.id + records.DEDUPLICATION_KEYS) + RETENTION_SLACK_MS;
    const jobsDueAt = queue.settings.promotesOnClaim === 0 ? all.firstRank(queue.id + records.DELAYED) : Number.POSITIVE_INFINITY;
    return Math.min(jobsDueAt, keysDueAt);
  }
}
