/** Applies the commands that change or remove one job, whichever state it is in. */
import * as records from "../records/queue-records.ts";
import { assert } from "../../../../core/assert.ts";
import { EMPTY_BYTES, equalBytes } from "../../../../core/bytes.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import {
  type JobChange,
  type JobStatus,
  type JobUpdate,
  type Removal,
  type Requeue,
  includesList,
  modeOf,
} from "../../commands/job-commands.ts";
import { QUEUE_MAINTENANCE_STEP_JOBS } from "../../limits.ts";
import type { JobTransitions } from "./job-transitions.ts";
import { admitsOutput } from "../policies/queue-budget.ts";
import type { JobRecord } from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";

export class JobChanges {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;

  constructor(store: QueueStore, jobs: JobTransitions) {
    this.#store = store;
    this.#jobs = jobs;
  }

  apply(queue: StoredQueue, command: JobChange): JobStatus {
    const ref = this.#store.findJob(queue.prefix, command.id);
    if (ref === 0) return "missing";
    const job = this.#store.job(ref);
    if ("enteredBy" in command && Math.abs(records.tiebreakOfJob(job)) > (command.enteredBy ?? Infinity)) return "wrongState";
    switch (command.kind) {
      case "requeue":
        return this.#requeue(queue, ref, job, command);
      case "remove":
        return this.#remove(queue, job, command);
      case "update":
        return this.#update(queue, ref, job, command);
      case "progress":
        return this.#setProgress(queue, ref, job, command.value);
      case "cancel":
        return this.#cancel(queue, ref, job);
      case "detach":
        return this.#detach(queue, command.id, job);
    }
  }

  #requeue(queue: StoredQueue, ref: RecordRef, job: JobRecord, command: Requeue): JobStatus {
    const jobs = this.#jobs;
    const list = records.listOf(job);
    if (!isRequeued(job, command)) return "wrongState";
    if (command.payload !== undefined) {
      this.#setPayload(queue, command.id, job, command.payload);
      job.progress = EMPTY_BYTES;
      // The payload of a finished job enters the backlog like a new job.
      if (list >= records.COMPLETED) jobs.shares.charge(queue, command.id, job);
    }
    if (command.resetsAttempts) job.attemptsMade = 0;
    if (command.resetsStarts) job.attemptsStarted = 0;
    if (list >= records.COMPLETED) this.#reopen(queue, command.id, job);
    const mustWait = list >= records.COMPLETED && command.startsOver === true && this.#startOver(queue, job);
    if (mustWait) jobs.waitForChildren(queue, ref, job);
    else if (list === records.BLOCKED) jobs.block(queue, ref, job, 0);
    else jobs.enqueue(queue, ref, job, 0, command.placement);
    return "done";
  }

  /** Prepares a finished job for another run. The caller must then move it. */
  #reopen(queue: StoredQueue, id: Uint8Array, job: JobRecord): void {
    assert(this.#jobs.mayRetry(queue, id, job), "a job whose key a newer one has taken does not run again");
    Object.assign(job, { order: 0, startedAt: 0, finishedAt: 0, wasStalled: false, result: EMPTY_BYTES, familyBytes: 0 });
    if (records.listOf(job) !== records.COMPLETED) job.errors = EMPTY_BYTES;
    if (modeOf(job.key) === "unique") this.#jobs.keys.put(queue, job.key, id);
    this.#jobs.flows.onRestarted(queue, id, job);
  }

  /** Returns whether the job must wait for children that are pending again. It fails again while one of them has failed. */
  #startOver(queue: StoredQueue, job: JobRecord): boolean {
    const { flows } = this.#jobs;
    Object.assign(job, { attemptsMade: 0, stalls: 0, deferrals: 0, stack: EMPTY_BYTES });
    const failed = flows.families.first(queue, job.family, "failed");
    if (failed !== 0) job.failedChild = flows.families.read(queue, failed).reference;
    return failed === 0 && flows.has(queue, job, "pending");
  }

  #remove(queue: StoredQueue, target: JobRecord, command: Removal): JobStatus {
    const store = this.#store;
    if (!includesList(command.lists, records.listOf(target))) return "wrongState";
    // Admission rejects this, but an earlier operation of a transaction may have moved a canceled run to this ID.
    if (records.isOwned(target, store.windowMs)) return "wrongState";
    // Ancestors go first, so that none is released.
    for (const id of command.includesAncestors ? this.#withLoneAncestors(queue, command.id).toReversed() : [command.id]) {
      this.#removeSuccessor(queue, id);
      const ref = store.findJob(queue.prefix, id);
      if (ref === 0) continue;
      const job = store.job(ref);
      this.#jobs.delete(queue, ref, command.releasesParent);
      // Unlike retention, a removal also ends the window of a finished job's custom key.
      if (modeOf(job.key) === "custom") this.#jobs.removeKey(queue, job.key, id);
      if (!command.isSilent) store.emit(queue, "removed", id, { from: records.listOf(job), number: job.priority });
    }
    return "done";
  }

  /** The successor of a custom key does not count as added yet, so it goes with the job that holds the key. */
  #removeSuccessor(queue: StoredQueue, id: Uint8Array): void {
    const store = this.#store;
    const ref = store.findJob(queue.prefix, id);
    const name = ref === 0 ? EMPTY_BYTES : store.job(ref).key;
    const key = modeOf(name) === "custom" ? this.#jobs.keys.find(queue.prefix, name) : undefined;
    const successor = key !== undefined && equalBytes(key.job, id) ? store.findJob(queue.prefix, key.successor) : 0;
    if (successor !== 0) this.#jobs.delete(queue, successor);
  }

  #withLoneAncestors(queue: StoredQueue, id: Uint8Array): Uint8Array[] {
    const store = this.#store;
    const ids = [id];
    while (ids.length < QUEUE_MAINTENANCE_STEP_JOBS) {
      const child = ids.at(-1)!;
      const parent = this.#jobs.flows.findLoneParent(queue, child, store.job(store.findJob(queue.prefix, child)));
      if (parent === undefined || equalBytes(parent, id)) break;
      ids.push(parent);
    }
    return ids;
  }

  #detach(queue: StoredQueue, id: Uint8Array, job: JobRecord): JobStatus {
    const store = this.#store;
    if (this.#jobs.flows.findParent(queue, job.parent) === undefined) return "parentMissing";
    if (!this.#jobs.flows.detach(queue, id, job)) return "unchanged";
    // A job can be its own parent, and has then been rewritten.
    const ref = store.findJob(queue.prefix, id);
    const detached = store.job(ref);
    detached.parent = EMPTY_BYTES;
    store.saveJob(queue, ref, detached);
    return "done";
  }

  #update(
    queue: StoredQueue,
    ref: RecordRef,
    job: JobRecord,
    { id, payload, priority, placement, delayMs }: JobUpdate,
  ): JobStatus {
    const list = records.listOf(job);
    if (delayMs !== undefined && list !== records.DELAYED) return "wrongState";
    if (payload !== undefined) this.#setPayload(queue, id, job, payload);
    if (priority !== undefined) job.priority = priority;
    if (delayMs !== undefined) this.#jobs.enqueue(queue, ref, job, delayMs, "delayed");
    else if (priority !== undefined && list <= records.GROUPED) this.#jobs.enqueue(queue, ref, job, 0, placement);
    else this.#store.saveJob(queue, ref, job);
    return "done";
  }

  /** The caller must then save the job. */
  #setPayload(queue: StoredQueue, id: Uint8Array, job: JobRecord, payload: Uint8Array): void {
    const { shares } = this.#jobs;
    const { isCharged } = job;
    shares.refund(queue, id, job);
    job.payload = payload;
    if (isCharged) shares.charge(queue, id, job);
  }

  #setProgress(queue: StoredQueue, ref: RecordRef, job: JobRecord, value: Uint8Array): JobStatus {
    const store = this.#store;
    if (!admitsOutput(store, queue, { keys: 0, bytes: value.length - job.progress.length })) return "noSpace";
    store.emit(queue, "progress", ref, { value });
    store.saveProgress(queue, ref, job, value);
    return "done";
  }

  #cancel(queue: StoredQueue, ref: RecordRef, job: JobRecord): JobStatus {
    const store = this.#store;
    const list = records.listOf(job);
    if (list < records.ACTIVE) this.#jobs.finish(queue, ref, job, records.CANCELED);
    else if (list === records.ACTIVE) {
      // It keeps its slots until its run ends, so that no limit is exceeded while the handler winds down.
      store.saveJob(queue, ref, { ...job, list: queue.id + records.CANCELING });
      store.listener?.onRunCanceled(queue.prefixText);
    }
    return list <= records.CANCELING ? "done" : "wrongState";
  }
}

/** Returns whether the command applies to the job in its current state. */
export function isRequeued(job: JobRecord, { lists }: Requeue): boolean {
  const list = records.listOf(job);
  return (
    includesList(lists, list) && list > records.GROUPED && !records.isRunningList(list) && !records.isWaitingForChildren(job)
  );
}
