/**
 * Moves jobs between states. Every change of a job's list goes through here, and updates the job's group and deduplication key
 * in the same step, so that neither a slot nor a key can leak.
 */
import { equalBytes, EMPTY_BYTES } from "../../../core/bytes.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { recordBytes, recordKey } from "../../../core/kv/unversioned/record-format.ts";
import { DeduplicationKeys, modeOf, type JobEnd } from "./deduplication-keys.ts";
import { JobGroups, limitsOf, type Group } from "./job-groups.ts";
import type { NewJob } from "../commands/queue-command.ts";
import * as records from "./queue-records.ts";
import type { JobRecord } from "./queue-records.ts";
import type { QueueStore, StoredQueue } from "./queue-store.ts";
import { JOB_INLINE_PAYLOAD_BYTES_MAX, QUEUE_MAINTENANCE_STEP_JOBS } from "../limits.ts";
import { assert } from "../../../core/assert.ts";
import { ReportReceipts } from "./report-receipts.ts";
import { GroupShares } from "./group-shares.ts";
import { extensionOf, type JobExtension } from "./job-extension.ts";
import { JobFlows } from "./job-flows.ts";

/** A job's record, or its ID if it may have none. */
type JobTarget = RecordRef | Uint8Array;

/** Returns how many finished jobs a list retains. Canceled jobs are retained like failed ones. */
export function maxRetained(queue: StoredQueue, list: number): number {
  const { completedMaxCount, failedMaxCount } = queue.settings;
  return maxAgeMs(queue, list) === 0 ? 0 : list === records.COMPLETED ? completedMaxCount : failedMaxCount;
}

export function maxAgeMs({ settings }: StoredQueue, list: number): number {
  return list === records.COMPLETED ? settings.completedMaxAgeMs : settings.failedMaxAgeMs;
}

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

  /** Returns the ID of the job that makes an add a duplicate, if there is one. */
  findDuplicate(queue: StoredQueue, { id, key }: NewJob): Uint8Array | undefined {
    const ref = this.#store.findJob(queue.prefix, id);
    if (ref !== 0 && !this.#yieldsId(queue, this.#store.job(ref))) return id;
    return key.length === 0 || modeOf(key) === "debounce" ? undefined : this.#holderOf(queue, key);
  }

  /** Returns the job that a debounced add replaces, or 0. It is never active. */
  findReplaced({ prefix }: StoredQueue, { key: name }: NewJob): RecordRef {
    const key = modeOf(name) === "debounce" ? this.keys.find(prefix, name) : undefined;
    const ref = key === undefined ? 0 : this.#store.findJob(prefix, key.successor.length > 0 ? key.successor : key.job);
    const job = ref === 0 ? undefined : this.#store.job(ref);
    return job === undefined || records.listOf(job) >= records.ACTIVE ? 0 : ref;
  }

  /** Returns undefined if it added the job, or the ID of the one that made it a duplicate or took its payload. */
  add(queue: StoredQueue, added: NewJob): Uint8Array | undefined {
    const store = this.#store;
    const { id, key, keyWindowMs, delayMs } = added;
    const sameId = store.findJob(queue.prefix, id);
    const duplicate = sameId === 0 && key.length === 0 ? undefined : this.findDuplicate(queue, added);
    if (duplicate !== undefined) return duplicate;
    if (sameId !== 0) this.#freeId(queue, sameId, id);
    const mode = modeOf(key);
    if (mode !== "debounce" || this.findReplaced(queue, added) === 0) store.emit(queue, "added", id, { value: added.options });
    assert(key.length === 0 || mode !== undefined, "the name of a deduplication key starts with its mode");
    if (mode !== "debounce") {
      this.#enqueue(queue, id, this.create(queue, id, added, store.wallMs), delayMs);
      if (mode !== undefined)
        this.keys.put(queue, key, id, EMPTY_BYTES, mode === "throttle" ? store.wallMs + keyWindowMs : Infinity);
      return undefined;
    }
    const replaced = this.findReplaced(queue, added);
    if (replaced !== 0) return this.#replace(queue, replaced, added);
    const current = this.keys.find(queue.prefix, key)?.job;
    const job = this.create(queue, id, added, store.wallMs);
    const isBlocked = current !== undefined && store.isUnfinished(queue, current);
    const waitMs = Math.min(delayMs, keyWindowMs);
    if (isBlocked) this.block(queue, id, job, waitMs);
    else this.#enqueue(queue, id, job, waitMs);
    this.keys.put(queue, key, isBlocked ? current : id, isBlocked ? id : EMPTY_BYTES);
    return undefined;
  }

  /** Sets the due time of a job that is, or becomes, the successor of another. */
  block(queue: StoredQueue, id: Uint8Array, job: JobRecord, delayMs: number): void {
    this.#moveTo(job, queue.id + records.BLOCKED);
    job.dueAt = this.#store.jobClockMs + delayMs;
    this.#store.putJob(queue, id, job);
  }

  /** Blocks a new, running or finished job until its children have ended. */
  waitForChildren(queue: StoredQueue, target: JobTarget, job: JobRecord): void {
    const { holdsSlot } = job;
    const from = job.list === 0 ? undefined : records.listOf(job);
    this.#moveTo(job, queue.id + records.BLOCKED);
    job.dueAt = records.AFTER_CHILDREN;
    job.holdsSlot = false;
    this.#store.emit(queue, "waiting-children", this.#idOf(queue, target), { from });
    this.#save(queue, target, job);
    if (holdsSlot) this.#leaveGroup(queue, job, true);
  }

  /** Moves a job to either end of those with its priority. */
  makeWaiting(queue: StoredQueue, target: JobTarget, job: JobRecord, end: "front" | "back"): void {
    job.order = end === "back" ? 0 : -(this.#store.records.sequence + 1);
    this.#enqueue(queue, target, job, 0);
  }

  /** Delays a job that is not waiting, even by 0. It then goes to the back. */
  delay(queue: StoredQueue, target: JobTarget, job: JobRecord, delayMs: number): void {
    job.order = 0;
    extensionOf(job).delayMs = delayMs;
    this.#enqueue(queue, target, job, delayMs, 0, true);
  }

  /** Makes a bounded number of the delayed jobs that are due wait for a worker. */
  promoteDue(queue: StoredQueue): void {
    const { records: all, jobClockMs } = this.#store;
    for (let i = 0; i < QUEUE_MAINTENANCE_STEP_JOBS && all.firstRank(queue.id + records.DELAYED) <= jobClockMs; i++) {
      const due = all.seek(queue.id + records.DELAYED);
      this.requeue(queue, due, this.#store.job(due), 0);
    }
  }

  /** Makes a job that is not waiting wait for `delayMs`, and then for a worker, unless it is no longer wanted. */
  requeue(queue: StoredQueue, ref: RecordRef, job: JobRecord, delayMs: number): void {
    const list = records.listOf(job);
    assert(list === records.DELAYED || records.isRunningList(list), "only a delayed or running job is requeued");
    if (list === records.CANCELING || this.#hasSuccessor(queue, job)) this.finish(queue, ref, job, records.CANCELED);
    else this.#enqueue(queue, ref, job, delayMs);
  }

  /** `group` must be the job's, and allow it to start. */
  claim(
    queue: StoredQueue,
    ref: RecordRef,
    job: JobRecord,
    workerId: number,
    group: Group | undefined,
    lock?: Pick<JobExtension, "lock" | "lockedUntil">,
  ): void {
    assert(records.listOf(job) <= records.GROUPED, "only a waiting job is claimed");
    assert((group !== undefined) === job.group.length > 0, "a job is claimed through its group, if it has one");
    const store = this.#store;
    this.#moveTo(job, queue.id + records.ACTIVE);
    job.workerId = workerId;
    job.token = store.records.sequence + 1;
    job.startedAt = store.jobClockMs;
    if (lock !== undefined) Object.assign(extensionOf(job), lock);
    if (queue.bullmq !== undefined) store.emit(queue, "active", store.nameOf(queue, ref), { from: records.READY });
    job.holdsSlot = group !== undefined;
    store.saveJob(queue, ref, job);
    assert(job.token === store.records.sequence, "a fencing token is the sequence number of its claim, so tokens only increase");
    if (group !== undefined) this.groups.onClaimed(queue, group);
  }

  /** Moves an unfinished job to a final list. It is deleted instead if the queue does not retain it, or unless it `fits`. */
  finish(queue: StoredQueue, ref: RecordRef, job: JobRecord, list: number, fits = true): void {
    const store = this.#store;
    assert(records.listOf(job) < records.COMPLETED && list >= records.COMPLETED, "a job finishes once, until it is retried");
    const { holdsSlot, extension } = job;
    const from = records.listOf(job);
    const isRetained = fits && maxRetained(queue, list) > 0 && !this.#hasLostId(queue, ref, job);
    if (job.isCharged) this.shares.refund(queue, store.nameOf(queue, ref), job);
    if (extension !== undefined) {
      extension.failedChild = EMPTY_BYTES;
      // The records of its children are evicted with it.
      if (extension.family !== 0) extension.childBytes = Math.min(this.flows.families.sizeOf(queue, extension.family), 2 ** 31);
    }
    // BullMQ keeps the payload, because it can retry a completed job.
    if (list === records.COMPLETED && job.extraBytes > 0 && isRetained && queue.bullmq === undefined) {
      store.deletePayload(queue, ref);
      job.extraBytes = 0;
    }
    this.#moveTo(job, queue.id + list);
    job.finishedAt = store.jobClockMs;
    job.holdsSlot = false;
    assert(!job.isCharged, "a finished job no longer counts toward its group's share");
    store.reportEnd(queue, ref, job);
    if (isRetained) store.saveJob(queue, ref, job);
    else store.deleteJob(queue, ref);
    if (job.group.length > 0) this.#leaveGroup(queue, job, holdsSlot);
    if (job.key.length > 0)
      this.#releaseKey(queue, ref, job, {
        wasDropped: list === records.CANCELED,
        mayBeRetried: isRetained && list !== records.COMPLETED,
      });
    if (records.isInFlow(job)) {
      this.flows.onEnded(queue, store.nameOf(queue, ref), job);
      if (!isRetained) this.flows.onDeleted(queue, store.nameOf(queue, ref), job, !fits);
    }
    if (queue.bullmq !== undefined) this.#emitEnd(queue, store.nameOf(queue, ref), job, from);
  }

  #emitEnd(queue: StoredQueue, id: Uint8Array, job: JobRecord, from: number): void {
    const store = this.#store;
    const list = records.listOf(job);
    if (list === records.COMPLETED) return store.emit(queue, "completed", id, { from, value: job.result });
    store.emit(queue, "failed", id, { from, value: records.lastCauseOf(job) });
    if (list === records.FAILED && job.attemptsMade >= job.maxAttempts)
      store.emit(queue, "retries-exhausted", id, { number: job.attemptsMade });
  }

  /** Deletes a job on request. Unlike retention, that also ends the window of its BullMQ key. */
  remove(queue: StoredQueue, ref: RecordRef, how: { readonly releasesParent: boolean; readonly isReported: boolean }): void {
    const store = this.#store;
    const id = store.nameOf(queue, ref);
    const job = store.job(ref);
    this.delete(queue, ref, how.releasesParent);
    if (modeOf(job.key) === "bullmq") this.removeKey(queue, job.key, id);
    if (how.isReported) store.emit(queue, "removed", id, { from: records.listOf(job), number: job.priority });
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
    if (isUnfinished && job.group.length > 0) this.#leaveGroup(queue, job, job.holdsSlot);
    if (job.key.length > 0) this.#releaseKey(queue, ref, job, { wasDropped: isUnfinished, mayBeRetried: false });
    if (records.isInFlow(job)) this.flows.onDeleted(queue, this.#store.nameOf(queue, ref), job, releasesParent);
  }

  /** Returns whether a finished job may be retried, which it may not once a newer job has its `unique` or `debounce` key. */
  mayRetry(queue: StoredQueue, id: Uint8Array, job: JobRecord): boolean {
    const mode = modeOf(job.key);
    if (mode === undefined || mode === "throttle" || mode === "bullmq") return true;
    const holder = this.#holderOf(queue, job.key);
    return mode === "unique" ? holder === undefined : holder !== undefined && equalBytes(holder, id);
  }

  /** Moves a failed or canceled job to the back, with all of its attempts. It keeps its progress. */
  retry(queue: StoredQueue, ref: RecordRef, job: JobRecord): void {
    assert(records.listOf(job) >= records.FAILED, "only a failed or canceled job is retried");
    this.#restart(queue, ref, job);
  }

  /** Like retry(), with another payload. The progress is discarded, because it is a checkpoint of the old one. */
  retryEdited(queue: StoredQueue, ref: RecordRef, job: JobRecord, edited: Uint8Array): void {
    assert(records.listOf(job) >= records.FAILED, "only a failed or canceled job is edited");
    if (job.extraBytes > 0) this.#store.deletePayload(queue, ref);
    const id = this.#store.nameOf(queue, ref);
    const added = { ...job, id, payload: edited, keyWindowMs: 0, delayMs: 0 };
    this.#restart(queue, ref, { ...this.create(queue, id, added, job.addedAt), list: job.list, extension: job.extension });
  }

  /** Prepares a finished job for another run. The caller must then move it. */
  reopen(queue: StoredQueue, ref: RecordRef, job: JobRecord): void {
    const id = this.#store.nameOf(queue, ref);
    Object.assign(job, { startedAt: 0, finishedAt: 0, wasStalled: false, result: EMPTY_BYTES });
    if (records.listOf(job) !== records.COMPLETED) job.errors = EMPTY_BYTES;
    if (job.extension !== undefined) job.extension.childBytes = 0;
    if (modeOf(job.key) === "unique") this.keys.put(queue, job.key, id);
    this.flows.onRestarted(queue, id, job);
  }

  /** The caller must then save the job. */
  replacePayload(queue: StoredQueue, ref: RecordRef, job: JobRecord, payload: Uint8Array): void {
    const id = this.#store.nameOf(queue, ref);
    const { isCharged } = job;
    this.shares.refund(queue, id, job);
    if (job.extraBytes > 0) this.#store.deletePayload(queue, ref);
    job.extraBytes = this.#storeLargePayload(queue, id, payload);
    job.payload = job.extraBytes === 0 ? payload : EMPTY_BYTES;
    if (isCharged) this.shares.charge(queue, id, job);
  }

  /** A parent waits for the children that are pending again, and fails again while one of them has failed. */
  #restart(queue: StoredQueue, ref: RecordRef, finished: JobRecord): void {
    const job = { ...finished, order: 0, attemptsMade: 0, stalls: 0, deferrals: 0, stack: EMPTY_BYTES };
    this.reopen(queue, ref, job);
    const { families } = this.flows;
    const failed = families.first(queue, job.extension?.family ?? 0, "failed");
    if (failed !== 0) extensionOf(job).failedChild = families.read(queue, failed).reference;
    if (failed === 0 && this.flows.has(queue, job, "pending")) this.waitForChildren(queue, ref, job);
    else this.#enqueue(queue, ref, job, 0);
  }

  /** Frees the ID of this job for a new one, and returns true, unless that would be a duplicate. */
  takeId(queue: StoredQueue, ref: RecordRef, id: Uint8Array): boolean {
    const yieldsId = this.#yieldsId(queue, this.#store.job(ref));
    if (yieldsId) this.#freeId(queue, ref, id);
    return yieldsId;
  }

  /** Returns whether a new job may take this one's ID. */
  #yieldsId(queue: StoredQueue, job: JobRecord): boolean {
    if (this.isExpired(queue, job)) return true;
    const list = records.listOf(job);
    if (list !== records.CANCELING) return list === records.CANCELED;
    return this.#store.findJob(queue.prefix, records.canceledRunId(job.token)) === 0;
  }

  /**
   * Removes the job that has the ID of a new one. A canceled job that is still running moves to a reserved ID instead, because
   * its worker must still learn of the cancellation, and it keeps its slots until the run ends.
   */
  #freeId(queue: StoredQueue, ref: RecordRef, id: Uint8Array): void {
    const store = this.#store;
    const job = store.findCanceling(queue, id);
    if (job === undefined) {
      assert(!store.isUnfinished(queue, id), "a job gives up its ID only once it has finished or has been canceled");
      return this.delete(queue, ref);
    }
    store.reportEnd(queue, ref, { ...job, list: queue.id + records.CANCELED, sequence: job.token, finishedAt: store.wallMs });
    this.shares.refund(queue, id, job);
    store.deleteJob(queue, ref);
    const extension = job.extension && { ...job.extension, parent: EMPTY_BYTES, family: 0 };
    const moved = { ...job, key: EMPTY_BYTES, payload: EMPTY_BYTES, extraBytes: 0, extension };
    store.putJob(queue, records.canceledRunId(job.token), moved);
    if (records.isInFlow(job)) this.flows.onDeleted(queue, id, job, false);
    if (job.key.length > 0) this.#releaseKey(queue, ref, job, { wasDropped: true, mayBeRetried: false });
  }

  /** Returns whether #freeId() has moved the job to a reserved ID. */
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

  /** Stores a large payload, and returns a job without a position. */
  create(queue: StoredQueue, id: Uint8Array, added: NewJob, addedAt: number): JobRecord {
    const { group, key, options, payload, priority, maxAttempts, maxStalls } = added;
    const extraBytes = this.#storeLargePayload(queue, id, payload);
    const job = {
      list: 0,
      groupId: 0,
      dueAt: 0,
      workerId: 0,
      token: 0,
      sequence: 0,
      extraBytes,
      wasStalled: false,
      holdsSlot: false,
      order: 0,
      addedAt,
      readyAt: 0,
      startedAt: 0,
      finishedAt: 0,
      priority,
      attemptsMade: 0,
      maxAttempts,
      stalls: 0,
      maxStalls,
      deferrals: 0,
      group,
      key,
      options,
      payload: extraBytes === 0 ? payload : EMPTY_BYTES,
      progress: EMPTY_BYTES,
      errors: EMPTY_BYTES,
      stack: EMPTY_BYTES,
      result: EMPTY_BYTES,
      isCharged: false,
      extension: undefined,
    };
    if (group.length > 0) this.shares.charge(queue, id, job);
    return job;
  }

  /** Returns the logical size of the payload's own record, or 0 if it needs none. */
  #storeLargePayload({ prefix }: StoredQueue, id: Uint8Array, payload: Uint8Array): number {
    if (payload.length <= JOB_INLINE_PAYLOAD_BYTES_MAX) return 0;
    const key = recordKey(prefix, records.TAG_PAYLOAD, id);
    const value = records.encodePayload(payload);
    this.#store.records.put(key, value);
    return recordBytes(key.length, value.length);
  }

  /** Gives a debounced job a new payload, options and due time. Once its longest wait is over, it keeps its position. */
  #replace(queue: StoredQueue, ref: RecordRef, added: NewJob): Uint8Array {
    const store = this.#store;
    const id = store.nameOf(queue, ref);
    const old = store.job(ref);
    assert(records.listOf(old) < records.ACTIVE, "a debounced add never replaces a running or finished job");
    this.shares.refund(queue, id, old);
    if (old.extraBytes > 0) store.deletePayload(queue, ref);
    // The longest wait starts again after a run.
    const job = this.create(queue, id, added, old.startedAt === 0 ? old.addedAt : store.wallMs);
    job.extension = old.extension;
    const delayMs = Math.max(0, Math.min(added.delayMs, job.addedAt + added.keyWindowMs - store.wallMs));
    if (delayMs === 0) job.order = old.order;
    if (records.listOf(old) === records.BLOCKED) this.block(queue, id, job, delayMs);
    else this.#enqueue(queue, id, job, delayMs, job.order === 0 ? store.wallMs : old.readyAt);
    if (old.group.length > 0) this.#leaveGroup(queue, old, old.holdsSlot);
    return id;
  }

  #enqueue(
    queue: StoredQueue,
    target: JobTarget,
    job: JobRecord,
    delayMs: number,
    readyAt = this.#store.jobClockMs,
    isDelayed = delayMs > 0,
  ): void {
    const store = this.#store;
    assert(delayMs >= 0, "a delay is never negative");
    const from = job.list === 0 ? undefined : records.listOf(job);
    const group = job.group.length > 0 && (!isDelayed || job.holdsSlot) ? this.groups.open(queue, job.group) : undefined;
    // At concurrency 1, a job keeps its slot while it backs off, so that no later job overtakes it.
    const freesSlot = job.holdsSlot && (!isDelayed || limitsOf(queue, group!).concurrency !== 1);
    if (freesSlot) job.holdsSlot = false;
    if (isDelayed) {
      this.#moveTo(job, queue.id + records.DELAYED);
      job.dueAt = store.jobClockMs + delayMs;
    } else {
      const ungroupedList = records.isPoison(job) ? records.POISON : records.READY;
      this.#moveTo(job, queue.id + (group === undefined ? ungroupedList : records.GROUPED));
      job.groupId = group?.id ?? 0;
      job.readyAt = readyAt;
      if (from === records.DELAYED && job.extension !== undefined) job.extension.delayMs = 0;
      if (job.order === 0 || this.#isOrderTaken(queue, target, job)) job.order = store.records.sequence + 1;
    }
    if (queue.bullmq !== undefined && (from === undefined || from > records.GROUPED))
      store.emit(queue, isDelayed ? "delayed" : "waiting", this.#idOf(queue, target), { from, number: job.dueAt });
    this.#save(queue, target, job);
    if (group !== undefined) this.#saveGroup(queue, group, freesSlot);
  }

  #save(queue: StoredQueue, target: JobTarget, job: JobRecord): void {
    if (typeof target === "number") this.#store.saveJob(queue, target, job);
    else this.#store.putJob(queue, target, job);
  }

  #idOf(queue: StoredQueue, target: JobTarget): Uint8Array {
    return typeof target === "number" ? this.#store.nameOf(queue, target) : target;
  }

  /** Only a corrupt snapshot gives two jobs the same order, and a restore would need a set of all jobs to detect that. */
  #isOrderTaken({ prefix }: StoredQueue, target: JobTarget, job: JobRecord): boolean {
    const store = this.#store;
    const ref = store.records.seek(job.list, records.rankOfJob(job), job.order);
    if (ref === 0 || store.records.header(ref).tiebreak !== job.order) return false;
    return ref !== (typeof target === "number" ? target : store.findJob(prefix, target));
  }

  #leaveGroup(queue: StoredQueue, job: JobRecord, freesSlot: boolean): void {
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
    if (modeOf(successor.key) !== "bullmq")
      return this.#enqueue(queue, next, successor, Math.max(0, successor.dueAt - store.wallMs));
    // To BullMQ, the job is added only now, which uses up a number.
    store.takeJobNumber(queue);
    store.emit(queue, "added", id, { value: successor.options });
    this.#enqueue(queue, next, { ...successor, list: 0, addedAt: store.jobClockMs }, extensionOf(successor).delayMs);
  }

  /** Clears the fields that ordered the job in its previous list. It must be the next record that is written. */
  #moveTo(job: JobRecord, list: number): void {
    job.list = list;
    job.groupId = 0;
    job.dueAt = 0;
    job.workerId = 0;
    job.token = 0;
    if (job.extension !== undefined) {
      job.extension.lock = EMPTY_BYTES;
      job.extension.lockedUntil = 0;
    }
    job.sequence = this.#store.records.sequence + 1;
  }
}
