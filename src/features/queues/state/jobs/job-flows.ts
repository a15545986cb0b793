/** Applies what happens to a child to its parent, which waits in BLOCKED. Nothing here recurses to a grandparent. */
import { equalBytes, EMPTY_BYTES } from "../../../../core/bytes.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { decodeJobReference, encodeJobReference } from "../../commands/job-reference.ts";
import { JobFamilies, type ChildState } from "./job-families.ts";
import * as records from "../records/queue-records.ts";
import type { JobRecord } from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import { assert } from "../../../../core/assert.ts";
import type { JobPlacement } from "../../commands/job-layouts.ts";

/** It is valid until the job is written. */
export interface Parent {
  readonly queue: StoredQueue;
  readonly ref: RecordRef;
  readonly job: JobRecord;
}

/** The part of JobTransitions that releases a parent. */
interface ParentTransitions {
  enqueue(queue: StoredQueue, ref: RecordRef, job: JobRecord, delayMs: number, placement: JobPlacement): void;
}

/** A child's view of its parent. */
interface Tie extends Parent {
  readonly family: number;
  readonly child: Uint8Array;
  readonly state: ChildState;
}

export class JobFlows {
  readonly families: JobFamilies;
  /** Called for a parent's queue, if that is not the child's. See QueueMaintenance.afterChange(). */
  afterChange: (queue: StoredQueue) => void = () => {};
  readonly #store: QueueStore;
  readonly #jobs: ParentTransitions;

  constructor(store: QueueStore, jobs: ParentTransitions) {
    this.#store = store;
    this.#jobs = jobs;
    this.families = new JobFamilies(store);
  }

  /** `own` is the queue of the current command, which must not be loaded a second time. */
  findParent(own: StoredQueue | undefined, reference: Uint8Array): Parent | undefined {
    const store = this.#store;
    const address = decodeJobReference(reference);
    const ref = address === undefined ? 0 : store.findJob(address.prefix, address.id);
    if (ref === 0) return undefined;
    const queue = own !== undefined && equalBytes(own.prefix, address!.prefix) ? own : store.findQueue(address!.prefix);
    return queue && { queue, ref, job: store.job(ref) };
  }

  /** Returns whether the job has a parent other than this one. */
  hasOtherParent(queue: StoredQueue, job: JobRecord, parent: Uint8Array): boolean {
    const current = job.parent;
    return !equalBytes(current, parent) && this.findParent(queue, current) !== undefined;
  }

  has(queue: StoredQueue, job: JobRecord, state: ChildState): boolean {
    return this.families.first(queue, job.family, state) !== 0;
  }

  /** Returns what the job's parent has recorded of it, if anything. */
  stateOf(queue: StoredQueue | undefined, id: Uint8Array, job: JobRecord): ChildState | undefined {
    return queue && this.#findTie(queue, id, job)?.state;
  }

  /** Makes a stored job a child of the parent that it names. A completed one settles at once, but releases nothing. */
  attach(queue: StoredQueue, id: Uint8Array, job: JobRecord): void {
    const parent = this.findParent(queue, job.parent);
    if (parent === undefined) return;
    if (parent.job.family === 0) {
      parent.job.family = this.families.create(parent.queue);
      this.#store.saveJob(parent.queue, parent.ref, parent.job);
    }
    const child = encodeJobReference(queue.prefix, id);
    const isCompleted = records.listOf(job) === records.COMPLETED;
    const state = this.families.stateOf(parent.queue, parent.job.family, child);
    // The failure of a job that is added again has been counted already.
    if (state !== undefined && (isCompleted ? state === "completed" : records.listOf(job) > records.COMPLETED)) return;
    if (isCompleted) this.families.put(parent.queue, parent.job.family, child, "completed", job.result);
    else this.families.put(parent.queue, parent.job.family, child, "pending");
    this.#onChanged(queue, parent);
  }

  /** `job` has just finished. */
  onEnded(queue: StoredQueue, id: Uint8Array, job: JobRecord): void {
    assert(records.listOf(job) >= records.COMPLETED, "only a finished child settles");
    const tie = this.#findTie(queue, id, job);
    if (tie?.state !== "pending") return;
    const policy = records.listOf(job) === records.COMPLETED ? undefined : job.ifFailed;
    if (policy === "wait") return;
    if (policy === undefined) this.#settle(tie, "completed", job.result);
    else if (policy === "detach") this.families.remove(tie.queue, tie.family, tie.child);
    else this.#settle(tie, policy === "failParent" ? "failed" : "ignored", records.lastCauseOf(job));
    if (policy === "failParent") this.#fail(tie);
    else if (policy === "continue") this.#release(tie);
    else this.releaseIfReady(tie);
    this.#onChanged(queue, tie);
  }

  /** A finished child that runs again is pending again. */
  onRestarted(queue: StoredQueue, id: Uint8Array, job: JobRecord): void {
    const tie = this.#findTie(queue, id, job);
    if (tie !== undefined && tie.state !== "pending") this.#settle(tie, "pending", EMPTY_BYTES);
  }

  /** `job` has been deleted. If it was pending, its parent fails, unless the caller wants that to go on without it. */
  onDeleted(queue: StoredQueue, id: Uint8Array, job: JobRecord, releasesParent: boolean): void {
    assert(this.#store.findJob(queue.prefix, id) === 0, "a job loses its families only once it is gone");
    for (const family of [job.family, job.log]) if (family !== 0) this.families.drop(queue, family);
    if (releasesParent) return void this.detach(queue, id, job);
    const tie = this.#findTie(queue, id, job);
    if (tie?.state !== "pending") return;
    this.#settle(tie, "failed", EMPTY_BYTES);
    this.#fail(tie);
    this.#onChanged(queue, tie);
  }

  /** Makes the parent forget a pending child, and returns whether there was one. That skips the parent's delay. */
  detach(queue: StoredQueue, id: Uint8Array, job: JobRecord): boolean {
    const tie = this.#findTie(queue, id, job);
    if (tie?.state !== "pending") return false;
    this.families.remove(tie.queue, tie.family, tie.child);
    this.releaseIfReady(tie, 0);
    this.#onChanged(queue, tie);
    return true;
  }

  /** Returns the ID of the job's parent if that is in the same queue, and waits for no other child. */
  findLoneParent(queue: StoredQueue, id: Uint8Array, job: JobRecord): Uint8Array | undefined {
    const tie = this.#findTie(queue, id, job);
    const isLone = tie?.queue === queue && tie.state === "pending" && this.families.hasOnePending(queue, tie.family);
    return isLone && records.isWaitingForChildren(tie.job) ? this.#store.nameOf(queue, tie.ref) : undefined;
  }

  releaseIfReady(parent: Parent, delayMs?: number): void {
    if (!this.has(parent.queue, parent.job, "pending")) this.#release(parent, delayMs);
  }

  /** A released parent goes to the front, because its flow has started. */
  #release({ queue, ref, job }: Parent, delayMs: number = job.delayMs): void {
    if (!records.isWaitingForChildren(job)) return;
    assert(!job.holdsSlot && job.token === 0, "a parent that waits for its children is not running");
    this.#jobs.enqueue(queue, ref, job, delayMs, "frontIfPlain");
  }

  /** Marks the parent, and releases it. The worker that claims it fails it, which then reaches the grandparent. */
  #fail(tie: Tie): void {
    const { queue, ref, job, child } = tie;
    const list = records.listOf(job);
    // Each failing child must not rewrite the parent.
    if (list >= records.FAILED || (job.failedChild.length > 0 && !records.isWaitingForChildren(job))) return;
    job.failedChild = child;
    if (list === records.DELAYED) this.#jobs.enqueue(queue, ref, job, 0, "front");
    else if (records.isWaitingForChildren(job)) this.#release(tie);
    else this.#store.saveJob(queue, ref, job);
  }

  #settle({ queue, family, child, state: previous }: Tie, state: ChildState, value: Uint8Array): void {
    assert((previous === "pending") !== (state === "pending"), "a child settles once, until it runs again");
    this.families.put(queue, family, child, state, value);
  }

  #findTie(queue: StoredQueue, id: Uint8Array, job: JobRecord): Tie | undefined {
    const parent = job.parent.length === 0 ? undefined : this.findParent(queue, job.parent);
    if (parent === undefined) return undefined;
    const family = parent.job.family;
    const child = encodeJobReference(queue.prefix, id);
    const state = this.families.stateOf(parent.queue, family, child);
    return state && { ...parent, family, child, state };
  }

  #onChanged(queue: StoredQueue, parent: Parent): void {
    if (parent.queue !== queue) this.afterChange(parent.queue);
  }
}
