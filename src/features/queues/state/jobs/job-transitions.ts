/**
 * Moves jobs between states. Every change of a job's list goes through here, and updates the job's group and deduplication key
 * in the same step, so that neither a slot nor a key can leak.
 */
import { equalBytes, EMPTY_BYTES } from "../../../../core/bytes.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { DeduplicationKeys, type JobEnd } from "./deduplication-keys.ts";
import { JobGroups, limitsOf, type Group } from "../policies/job-groups.ts";
import * as records from "../records/queue-records.ts";
import type { JobRecord } from "../records/queue-records.ts";
import type { QueueStore, StoredQueue, JobTarget } from "../records/queue-store.ts";
import { JOB_INLINE_BYTES_MAX, QUEUE_MAINTENANCE_STEP_JOBS } from "../../limits.ts";
import { assert } from "../../../../core/assert.ts";
import { ReportReceipts } from "../runs/report-receipts.ts";
import { GroupShares } from "../policies/group-shares.ts";
import { JobFlows } from "./job-flows.ts";
import type { ImportedState } from "../../commands/import-commands.ts";
import { modeOf } from "../../commands/job-commands.ts";
import type { JobPlacement } from "../../commands/job-layouts.ts";

/** Returns how many finished jobs a list retains. Canceled jobs are retained like failed ones. */
export function maxRetained(queue: StoredQueue, list: number): number {
  const { completedMaxCount, failedMaxCount } = queue.settings;
  return maxAgeMs(queue, list) === 0 ? 0 : list === records.COMPLETED ? completedMaxCount : failedMaxCount;
}

export function maxAgeMs({ settings }: StoredQueue, list: number): number {
  return list === records.COMPLETED ? settings.completedMaxAgeMs : settings.failedMaxAgeMs;
}

/** Returns whether the job loses its payload if it completes now. Whoever holds a lock may run a completed job again. */
export function dropsPayload({ payload, keepsPayload, lockedUntil }: JobRecord, featureLevel: number): boolean {
  return featureLevel < 2 && payload.length > JOB_INLINE_BYTES_MAX && !keepsPayload && lockedUntil === 0;
}

/** `workerId` is 0 if the run has only a lock. */
export type RunOwner = Pick<JobRecord, "workerId" | "lock" | "lockedUntil">;

export class JobTransitions {
  readonly groups: JobGroups;
  readonly keys: DeduplicationKeys;
  readonly receipts: ReportReceipts;
  readonly shares: GroupShares;
  readonly flows: JobFlows;
  readonly #store: QueueStore;

  constructor(store: QueueStore) {
    this.#store = store;
    this.groups = new JobGroups(store);
    this.keys = new DeduplicationKeys(store);
    this.receipts = new ReportReceipts(store);
    this.shares = new GroupShares(store);
    this.flows = new JobFlows(store, this);
  }

  /** Returns whether the job has finished, and is older than the queue retains. It then counts as absent. */
  isExpired(queue: StoredQueue, job: JobRecord): boolean {
    const list = records.listOf(job);
    return list >= records.COMPLETED && job.finishedAt + maxAgeMs(queue, list) <= this.#store.wallMs;
  }

  /** Sets the due time of a job that is, or becomes, the successor of another. */
  block(queue: StoredQueue, target: JobTarget, job: JobRecord, delayMs: number): void {
    this.#moveTo(job, queue.id + records.BLOCKED);
    job.dueAt = this.#store.jobClockMs + delayMs;
    job.delayMs = delayMs;
    this.#store.saveJob(queue, target, job);
  }

  /** Blocks a new, running or finished job until its children have ended. */
  waitForChildren(queue: StoredQueue, target: JobTarget, job: JobRecord): void {
    const { holdsSlot } = job;
    const from = job.list === 0 ? undefined : records.listOf(job);
    this.#moveTo(job, queue.id + records.BLOCKED);
    job.dueAt = records.AFTER_CHILDREN;
    job.holdsSlot = false;
    this.#store.emit(queue, "waiting-children", target, { from });
    this.#store.saveJob(queue, target, job);
    if (holdsSlot) this.leaveGroup(queue, job, true);
  }

  /** Moves an imported job, which has no group, to its state. A failure of the past is no event. */
  restoreState(queue: StoredQueue, ref: RecordRef, job: JobRecord, { state, at }: ImportedState): void {
    if (state === "waiting") return this.enqueue(queue, ref, job, 0, "back");
    if (state === "waitingForChildren") return this.waitForChildren(queue, ref, job);
    this.#moveTo(job, queue.id + (state === "delayed" ? records.DELAYED : records.FAILED));
    job.order = 0;
    if (state === "delayed") job.dueAt = at;
    else {
      job.finishedAt = at;
      job.familyBytes = this.flows.families.chargeOf(queue, job);
      this.#store.reportEnd(queue, ref, job);
    }
    this.#store.saveJob(queue, ref, job);
  }

  /** Makes a bounded number of the delayed jobs that are due wait for a worker. */
  promoteDue(queue: StoredQueue): void {
    const { records: all, jobClockMs } = this.#store;
    for (let i = 0; i < QUEUE_MAINTENANCE_STEP_JOBS && all.firstRank(queue.id + records.DELAYED) <= jobClockMs; i++) {
      const due = all.seek(queue.id + records.DELAYED);
      this.enqueue(queue, due, this.#store.job(due), 0);
    }
  }

  /** Ends a run, and makes its job wait again, unless that is no longer wanted. */
  interrupt(queue: StoredQueue, ref: RecordRef, job: JobRecord, delayMs = 0, placement?: JobPlacement): void {
    const list = records.listOf(job);
    assert(records.isRunningList(list), "only a running job is interrupted");
    if (list === records.CANCELING || this.#hasSuccessor(queue, job)) this.finish(queue, ref, job, records.CANCELED);
    else this.enqueue(queue, ref, job, delayMs, placement);
  }

  /** `group` must be the job's, and allow it to start. Returns the job's encoding if that is still at hand. */
  claim(queue: StoredQueue, ref: RecordRef, job: JobRecord, owner: RunOwner, group: Group | undefined): Uint8Array | undefined {
    assert(records.listOf(job) <= records.GROUPED, "only a waiting job is claimed");
    assert((group !== undefined) === job.group.length > 0, "a job is claimed through its group, if it has one");
    const store = this.#store;
    this.#moveTo(job, queue.id + records.ACTIVE);
    job.workerId = owner.workerId;
    job.lock = owner.lock;
    job.lockedUntil = owner.lockedUntil;
    job.token = store.records.sequence + 1;
    job.startedAt = store.jobClockMs;
    job.attemptsStarted = records.incremented(job.attemptsStarted);
    job.holdsSlot = group !== undefined;
    store.emit(queue, "active", ref, { from: records.READY });
    const encoding = store.saveJob(queue, ref, job);
    assert(job.token <= store.records.sequence, "a fencing token is the sequence number of its claim, so tokens only increase");
    if (group !== undefined) this.groups.onClaimed(queue, group);
    return group === undefined ? encoding : undefined;
  }

  /** Moves an unfinished job to a final list. It is deleted instead if the queue does not retain it, or unless it `fits`. */
  finish(queue: StoredQueue, ref: RecordRef, job: JobRecord, list: number, fits = true): void {
    const store = this.#store;
    assert(records.listOf(job) < records.COMPLETED && list >= records.COMPLETED, "a job finishes once, until it is retried");
    const { holdsSlot } = job;
    const from = records.listOf(job);
    const isRetained = fits && maxRetained(queue, list) > 0 && !this.#hasLostId(queue, ref, job);
    if (job.isCharged) this.shares.refund(queue, store.nameOf(queue, ref), job);
    job.failedChild = EMPTY_BYTES;
    job.familyBytes = this.flows.families.chargeOf(queue, job);
    if (list === records.COMPLETED && dropsPayload(job, store.context.featureLevel)) job.payload = EMPTY_BYTES;
    this.#moveTo(job, queue.id + list);
    job.finishedAt = store.jobClockMs;
    job.holdsSlot = false;
    assert(!job.isCharged, "a finished job no longer counts toward its group's share");
    store.reportEnd(queue, ref, job);
    if (isRetained) store.saveJob(queue, ref, job);
    else store.deleteJob(queue, ref);
    if (job.group.length > 0) this.leaveGroup(queue, job, holdsSlot);
    if (job.key.length > 0)
      this.#releaseKey(queue, ref, job, {
        wasDropped: list === records.CANCELED,
        mayBeRetried: isRetained && list !== records.COMPLETED,
      });
    if (records.hasRelatives(job)) {
      this.flows.onEnded(queue, store.nameOf(queue, ref), job);
      if (!isRetained) this.flows.onDeleted(queue, store.nameOf(queue, ref), job, !fits);
    }
    if (queue.emitsEvents) this.#emitEnd(queue, store.nameOf(queue, ref), job, from);
  }

  #emitEnd(queue: StoredQueue, id: Uint8Array, job: JobRecord, from: number): void {
    const store = this.#store;
    const list = records.listOf(job);
    if (list === records.COMPLETED) return store.emit(queue, "completed", id, { from, value: job.result });
    store.emit(queue, "failed", id, { from, value: records.lastCauseOf(job) });
    if (list === records.FAILED && job.attemptsMade >= job.maxAttempts)
      store.emit(queue, "retries-exhausted", id, { number: job.attemptsMade });
  }

  /** Returns whether the key existed, and was held by the job `id` unless that is empty. Its successor no longer waits. */
  removeKey(queue: StoredQueue, name: Uint8Array, id: Uint8Array): boolean {
    const key = this.keys.find(queue.prefix, name);
    if (key === undefined || (id.length > 0 && !equalBytes(key.job, id))) return false;
    this.keys.delete(queue, name);
    if (key.successor.length > 0) this.#unblock(queue, key.successor);
    return true;
  }

  /** Deletes a job. If its parent is waiting for it, that fails, unless `releasesParent`. */
  delete(queue: StoredQueue, ref: RecordRef, releasesParent = false): void {
    const job = this.#store.job(ref);
    const isUnfinished = records.listOf(job) < records.COMPLETED;
    if (isUnfinished) this.#store.reportEnd(queue, ref, undefined);
    this.shares.refund(queue, this.#store.nameOf(queue, ref), job);
    this.#store.deleteJob(queue, ref);
    if (isUnfinished && job.group.length > 0) this.leaveGroup(queue, job, job.holdsSlot);
    if (job.key.length > 0) this.#releaseKey(queue, ref, job, { wasDropped: isUnfinished, mayBeRetried: false });
    if (records.hasRelatives(job)) this.flows.onDeleted(queue, this.#store.nameOf(queue, ref), job, releasesParent);
  }

  /** Returns whether a finished job may be retried, which it may not once a newer job has its `unique` or `debounce` key. */
  mayRetry(queue: StoredQueue, id: Uint8Array, job: JobRecord): boolean {
    const mode = modeOf(job.key);
    if (mode === undefined || mode === "throttle" || mode === "custom") return true;
    const holder = this.#holderOf(queue, job.key);
    return mode === "unique" ? holder === undefined : holder !== undefined && equalBytes(holder, id);
  }

  /** Returns whether a new job may take this one's ID. */
  yieldsId(queue: StoredQueue, job: JobRecord): boolean {
    if (this.isExpired(queue, job)) return true;
    const list = records.listOf(job);
    if (list !== records.CANCELING) return list === records.CANCELED;
    return this.#store.findJob(queue.prefix, records.canceledRunId(job.token)) === 0;
  }

  /**
   * Removes the job that has the ID of a new one. A canceled job that is still running moves to a reserved ID instead, because
   * its worker must still learn of the cancellation, and it keeps its slots until the run ends.
   */
  freeId(queue: StoredQueue, ref: RecordRef, id: Uint8Array): void {
    const store = this.#store;
    const job = store.findCanceling(queue, id);
    if (job === undefined) {
      assert(!store.isUnfinished(queue, id), "a job gives up its ID only once it has finished or has been canceled");
      return this.delete(queue, ref);
    }
    store.reportEnd(queue, ref, { ...job, list: queue.id + records.CANCELED, sequence: job.token, finishedAt: store.wallMs });
    this.shares.refund(queue, id, job);
    store.deleteJob(queue, ref);
    const moved = {
      ...job,
      key: EMPTY_BYTES,
      payload: EMPTY_BYTES,
      parent: EMPTY_BYTES,
      failedChild: EMPTY_BYTES,
      family: 0,
      log: 0,
    };
    store.saveJob(queue, records.canceledRunId(job.token), moved);
    if (job.key.length > 0) this.#releaseKey(queue, ref, job, { wasDropped: true, mayBeRetried: false });
    if (records.hasRelatives(job)) this.flows.onDeleted(queue, id, job, false);
  }

  /** Returns whether freeId() has moved the job to a reserved ID. */
  #hasLostId(queue: StoredQueue, ref: RecordRef, { list, token }: JobRecord): boolean {
    if (list !== queue.id + records.CANCELING) return false;
    return equalBytes(this.#store.nameOf(queue, ref), records.canceledRunId(token));
  }

  /** Returns the ID of the job that has the key, unless that has been canceled. */
  #holderOf(queue: StoredQueue, name: Uint8Array): Uint8Array | undefined {
    const id = this.keys.find(queue.prefix, name)?.job;
    const canceling = id && this.#store.findCanceling(queue, id);
    return canceling !== undefined && equalBytes(canceling.key, name) ? undefined : id;
  }

  /** Returns whether a newer payload waits behind a debounced job. */
  #hasSuccessor({ prefix }: StoredQueue, { key }: JobRecord): boolean {
    if (modeOf(key) !== "debounce") return false;
    return (this.keys.find(prefix, key)?.successor.length ?? 0) > 0;
  }

  /** Makes a job wait for `delayMs`, and then for a worker. */
  enqueue(queue: StoredQueue, target: JobTarget, job: JobRecord, delayMs: number, placement?: JobPlacement): void {
    const store = this.#store;
    assert(delayMs >= 0, "a delay is never negative");
    const from = job.list === 0 ? undefined : records.listOf(job);
    const isDelayed = delayMs > 0 || placement === "delayed";
    const isMoved = isDelayed || from === undefined || from > records.GROUPED;
    const isFirst = placement === "front" || (placement === "frontIfPlain" && job.priority === 0);
    if (placement !== undefined) job.order = isFirst && !isDelayed ? -(store.records.sequence + 1) : 0;
    const group = job.group.length > 0 && (!isDelayed || job.holdsSlot) ? this.groups.open(queue, job.group) : undefined;
    // At concurrency 1, a job keeps its slot while it backs off, so that no later job overtakes it.
    const freesSlot = job.holdsSlot && (!isDelayed || limitsOf(queue, group!).concurrency !== 1);
    if (freesSlot) job.holdsSlot = false;
    if (isDelayed) {
      this.#moveTo(job, queue.id + records.DELAYED);
      job.dueAt = store.jobClockMs + delayMs;
      job.delayMs = delayMs;
    } else {
      const ungroupedList = records.isPoison(job) ? records.POISON : records.READY;
      this.#moveTo(job, queue.id + (group === undefined ? ungroupedList : records.GROUPED));
      job.groupId = group?.id ?? 0;
      if (isMoved) job.readyAt = store.jobClockMs;
      if (from === records.DELAYED) job.delayMs = 0;
      if (job.order === 0 || this.#isOrderTaken(queue, target, job)) job.order = store.records.sequence + 1;
    }
    if (isMoved) store.emit(queue, isDelayed ? "delayed" : "waiting", target, { from, number: job.dueAt });
    this.#store.saveJob(queue, target, job);
    if (group !== undefined) this.#saveGroup(queue, group, freesSlot);
  }

  /** Only a corrupt snapshot gives two jobs the same order, and a restore would need a set of all jobs to detect that. */
  #isOrderTaken({ prefix }: StoredQueue, target: JobTarget, job: JobRecord): boolean {
    const store = this.#store;
    const ref = store.records.seek(job.list, records.rankOfJob(job), job.order);
    if (ref === 0 || store.records.header(ref).tiebreak !== job.order) return false;
    return ref !== (typeof target === "number" ? target : store.findJob(prefix, target));
  }

  leaveGroup(queue: StoredQueue, job: JobRecord, freesSlot: boolean): void {
    this.#saveGroup(queue, this.groups.open(queue, job.group), freesSlot);
  }

  #saveGroup(queue: StoredQueue, group: Group, freesSlot: boolean): void {
    // A corrupt snapshot can have a group that counts fewer running jobs than it has.
    if (freesSlot) group.running = Math.max(0, group.running - 1);
    this.groups.save(queue, group, freesSlot ? "fields" : "jobs");
  }

  #releaseKey(queue: StoredQueue, ref: RecordRef, job: JobRecord, end: JobEnd): void {
    const store = this.#store;
    const id = this.keys.release(queue, job.key, store.nameOf(queue, ref), end);
    if (id !== undefined) this.#unblock(queue, id);
  }

  #unblock(queue: StoredQueue, id: Uint8Array): void {
    const store = this.#store;
    const next = store.findJob(queue.prefix, id);
    const successor = next === 0 ? undefined : store.job(next);
    if (successor === undefined || records.listOf(successor) !== records.BLOCKED || records.isWaitingForChildren(successor))
      return;
    if (modeOf(successor.key) !== "custom")
      return this.enqueue(queue, next, successor, Math.max(0, successor.dueAt - store.wallMs));
    // The successor of a custom key counts as added only now, which uses up a number.
    store.takeJobNumber(queue);
    store.emit(queue, "added", id, { value: successor.options });
    this.enqueue(queue, next, { ...successor, list: 0, addedAt: store.jobClockMs }, successor.delayMs);
  }

  /** Clears the fields that ordered the job in its previous list. It must be the next record that is written. */
  #moveTo(job: JobRecord, list: number): void {
    job.list = list;
    job.groupId = 0;
    job.dueAt = 0;
    job.workerId = 0;
    job.token = 0;
    job.lock = EMPTY_BYTES;
    job.lockedUntil = 0;
    job.sequence = this.#store.records.sequence + 1;
  }
}
