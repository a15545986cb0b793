/** Applies "add". It first plans what the add does, without writing, so admission and the add itself follow the same rules. */
import * as records from "../records/queue-records.ts";
import { assert } from "../../../../core/assert.ts";
import { EMPTY_BYTES, equalBytes, mapKey, mapKeyToBytes } from "../../../../core/bytes.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { type AddedJob, KEY_RULES, type NewJob, modeOf } from "../../commands/job-commands.ts";
import { encodeJobReference } from "../../commands/job-reference.ts";
import type { DeduplicationKey } from "./deduplication-keys.ts";
import { createJob } from "../records/job-record.ts";
import type { JobTransitions } from "./job-transitions.ts";
import type { JobRecord } from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";

export type AddPlan =
  | { readonly kind: "create" }
  /** A job has this ID. */
  | { readonly kind: "duplicate"; readonly ref: RecordRef }
  /** A debounced job takes the new payload. */
  | { readonly kind: "update"; readonly ref: RecordRef }
  /** The key's holder makes the job unnecessary, gives way to it, or runs before it. `ref` is the holder, or 0 if it is gone. */
  | { readonly kind: "absorb" | "replace" | "follow"; readonly ref: RecordRef; readonly key: DeduplicationKey };

const CREATE: AddPlan = { kind: "create" };
const ADDED: AddedJob = { isAdded: true, id: EMPTY_BYTES };
const IGNORED: AddedJob = { isAdded: false, id: EMPTY_BYTES };

function hasRule({ keyRules = 0 }: NewJob, rule: keyof typeof KEY_RULES): boolean {
  return (keyRules & KEY_RULES[rule]) !== 0;
}

/** Returns the delay of a job that has already waited this long. A debounce's window limits the whole wait. */
function delayOf({ key, delayMs, keyWindowMs }: NewJob, waitedMs = 0): number {
  return modeOf(key) === "debounce" ? Math.max(0, Math.min(delayMs, keyWindowMs - waitedMs)) : delayMs;
}

export class JobAdds {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;
  /** References to the parents of the current command or transaction that may have no pending child, by their text. */
  readonly #unsureParents = new Map<string, Uint8Array>();

  constructor(store: QueueStore, jobs: JobTransitions) {
    this.#store = store;
    this.#jobs = jobs;
  }

  plan(queue: StoredQueue, added: NewJob, sameId: RecordRef = this.#store.findJob(queue.prefix, added.id)): AddPlan {
    const key = added.key.length === 0 ? undefined : this.#jobs.keys.find(queue.prefix, added.key);
    const plan = key === undefined ? CREATE : this.#planWithKey(queue, added, key);
    if (sameId === 0 || this.#jobs.yieldsId(queue, this.#store.job(sameId))) return plan;
    // A successor does not count as added yet, so a newer one may have its ID.
    const isSuccessor = plan.kind === "follow" && sameId === this.#successorOf(queue, plan.key);
    return isSuccessor ? plan : { kind: "duplicate", ref: sameId };
  }

  #planWithKey(queue: StoredQueue, added: NewJob, key: DeduplicationKey): AddPlan {
    const store = this.#store;
    const found = store.findJob(queue.prefix, key.job);
    const holder = found === 0 ? undefined : store.job(found);
    // A key with a window outlives its holder, whose ID another job may have taken.
    if (holder === undefined || !equalBytes(holder.key, added.key))
      return key.expiresAt === Number.POSITIVE_INFINITY ? CREATE : { kind: "absorb", ref: 0, key };
    const list = records.listOf(holder);
    if (modeOf(added.key) === "debounce") {
      const next = this.#successorOf(queue, key) || (list < records.ACTIVE && list !== records.BLOCKED ? found : 0);
      if (next !== 0) return { kind: "update", ref: next };
      return list < records.COMPLETED ? { kind: "follow", ref: found, key } : CREATE;
    }
    if (list === records.CANCELING && key.successor.length === 0) return CREATE;
    if (hasRule(added, "replace") && list === records.DELAYED) return { kind: "replace", ref: found, key };
    return { kind: hasRule(added, "keepLastIfActive") && list === records.ACTIVE ? "follow" : "absorb", ref: found, key };
  }

  add(queue: StoredQueue, added: NewJob): AddedJob {
    const store = this.#store;
    const { parent } = added;
    // Admission cannot check a parent that is part of the same transaction.
    if (parent !== undefined && this.#jobs.flows.findParent(queue, parent.reference) === undefined) return IGNORED;
    const number = added.isNumbered ? store.takeJobNumber(queue) : 0;
    if (added.id.length > 0) return this.#addAs(queue, added.id, store.findJob(queue.prefix, added.id), added);
    let id = mapKeyToBytes(String(number));
    // A caller can choose such IDs too.
    while (store.findJob(queue.prefix, id) !== 0) id = mapKeyToBytes(`${number}-${store.takeJobNumber(queue)}`);
    const result = this.#addAs(queue, id, 0, added);
    return result.isAdded ? { isAdded: true, id } : result;
  }

  /** Must follow the last add of a command or a transaction. No parent is then left waiting without a pending child. */
  releaseParents(): void {
    if (this.#unsureParents.size === 0) return;
    const { flows } = this.#jobs;
    for (const reference of this.#unsureParents.values()) {
      const parent = flows.findParent(undefined, reference);
      if (parent === undefined || flows.has(parent.queue, parent.job, "pending")) continue;
      flows.releaseIfReady(parent);
      flows.afterChange(parent.queue);
    }
    this.#unsureParents.clear();
  }

  #addAs(queue: StoredQueue, id: Uint8Array, sameId: RecordRef, added: NewJob): AddedJob {
    const plan = this.plan(queue, added, sameId);
    if (plan.kind === "duplicate") return this.#onDuplicate(queue, plan.ref, added);
    if (plan.kind === "update") return this.#update(queue, plan.ref, added);
    if (plan.kind === "absorb") return this.#absorb(queue, id, added, plan.key, plan.ref);
    // Only an add that stores its job removes those in its way. That can change the key, so it plans again.
    const successor = plan.kind === "create" ? 0 : this.#successorOf(queue, plan.key);
    if (successor !== 0 || sameId !== 0) {
      if (successor !== 0) this.#jobs.delete(queue, successor);
      else this.#jobs.freeId(queue, sameId, id);
      return this.#addAs(queue, id, this.#store.findJob(queue.prefix, id), added);
    }
    if (plan.kind === "follow") return this.#follow(queue, id, added, plan.key);
    if (plan.kind === "replace") this.#replace(queue, id, added, plan.key, plan.ref);
    else if (added.key.length > 0) this.#jobs.keys.put(queue, added.key, id, EMPTY_BYTES, this.#expiryOf(added));
    return this.#insert(queue, id, added);
  }

  #insert(queue: StoredQueue, id: Uint8Array, added: NewJob): AddedJob {
    const jobs = this.#jobs;
    const job = this.#create(queue, id, added, this.#store.jobClockMs);
    this.#store.emit(queue, "added", id, { value: added.options });
    if (added.waitsForChildren) {
      jobs.waitForChildren(queue, id, job);
      this.#checkLater(encodeJobReference(queue.prefix, id));
    } else jobs.enqueue(queue, id, job, job.delayMs, added.placement);
    if (added.parent !== undefined) jobs.flows.attach(queue, id, job);
    return ADDED;
  }

  #create(queue: StoredQueue, id: Uint8Array, added: NewJob, addedAt: number): JobRecord {
    const job = createJob(added, addedAt);
    job.delayMs = delayOf(added, this.#store.jobClockMs - addedAt);
    if (job.group.length > 0) this.#jobs.shares.charge(queue, id, job);
    return job;
  }

  /** The existing job becomes the child, unless it has another parent. */
  #onDuplicate(queue: StoredQueue, ref: RecordRef, { id, parent }: NewJob): AddedJob {
    const store = this.#store;
    const { flows } = this.#jobs;
    const job = store.job(ref);
    if (parent !== undefined && !flows.hasOtherParent(queue, job, parent.reference)) {
      const child = { ...job, parent: parent.reference, ifFailed: parent.ifFailed };
      if (!equalBytes(job.parent, child.parent) || job.ifFailed !== child.ifFailed) store.saveJob(queue, ref, child);
      flows.attach(queue, id, child);
      this.#checkLater(parent.reference);
    }
    store.emit(queue, "duplicated", id);
    return IGNORED;
  }

  /** Gives a debounced job a new payload, options and due time. Once its longest wait is over, it keeps its position. */
  #update(queue: StoredQueue, ref: RecordRef, added: NewJob): AddedJob {
    const store = this.#store;
    const jobs = this.#jobs;
    const id = store.nameOf(queue, ref);
    const old = store.job(ref);
    assert(records.listOf(old) < records.ACTIVE, "a debounced add never replaces a running or finished job");
    jobs.shares.refund(queue, id, old);
    // The longest wait starts again after a run.
    const created = this.#create(queue, id, added, old.startedAt === 0 ? old.addedAt : store.jobClockMs);
    const { list, readyAt, parent, ifFailed, failedChild, family, log } = old;
    const job = { ...created, list, readyAt, parent, ifFailed, failedChild, family, log };
    if (job.delayMs === 0) job.order = old.order;
    if (records.listOf(old) === records.BLOCKED) jobs.block(queue, ref, job, job.delayMs);
    else jobs.enqueue(queue, ref, job, job.delayMs);
    if (old.group.length > 0) jobs.leaveGroup(queue, old, old.holdsSlot);
    return { isAdded: false, id };
  }

  #absorb(queue: StoredQueue, id: Uint8Array, added: NewJob, key: DeduplicationKey, ref: RecordRef): AddedJob {
    const absorbed = { isAdded: false, id: key.job };
    if (hasRule(added, "replace")) return absorbed;
    const holder = ref === 0 ? undefined : this.#store.job(ref);
    if (hasRule(added, "extend") && added.keyWindowMs > 0 && key.successor.length === 0)
      this.#jobs.keys.put(queue, added.key, key.job, EMPTY_BYTES, this.#expiryOf(added));
    this.#emitDeduplicated(queue, added.key, key.job, id);
    if (hasRule(added, "reschedule") && holder !== undefined && records.listOf(holder) === records.DELAYED)
      this.#jobs.enqueue(queue, ref, holder, added.delayMs, "delayed");
    return absorbed;
  }

  #follow(queue: StoredQueue, id: Uint8Array, added: NewJob, key: DeduplicationKey): AddedJob {
    assert(!equalBytes(id, key.job), "no job is its own successor");
    const job = this.#create(queue, id, added, this.#store.jobClockMs);
    this.#jobs.block(queue, id, job, job.delayMs);
    this.#jobs.keys.put(queue, added.key, key.job, id);
    if (modeOf(added.key) === "debounce") {
      this.#store.emit(queue, "added", id, { value: added.options });
      return ADDED;
    }
    this.#emitDeduplicated(queue, added.key, key.job, id);
    return { isAdded: false, id: key.job };
  }

  /** Removes the holder, and gives its key to the job `id`. */
  #replace(queue: StoredQueue, id: Uint8Array, added: NewJob, key: DeduplicationKey, ref: RecordRef): void {
    this.#jobs.delete(queue, ref);
    this.#store.emit(queue, "removed", key.job, { from: records.DELAYED });
    this.#emitDeduplicated(queue, added.key, id, key.job);
    const expiresAt = this.#expiryOf(added);
    const keepsWindow = expiresAt !== Number.POSITIVE_INFINITY && !hasRule(added, "extend");
    this.#jobs.keys.put(queue, added.key, id, EMPTY_BYTES, keepsWindow ? key.expiresAt : expiresAt);
  }

  #expiryOf(added: NewJob): number {
    const mode = modeOf(added.key);
    const hasWindow = mode === "custom" ? added.keyWindowMs > 0 && !hasRule(added, "keepLastIfActive") : mode === "throttle";
    return hasWindow ? this.#store.wallMs + added.keyWindowMs : Number.POSITIVE_INFINITY;
  }

  #successorOf({ prefix }: StoredQueue, { successor }: DeduplicationKey): RecordRef {
    const ref = successor.length === 0 ? 0 : this.#store.findJob(prefix, successor);
    return ref !== 0 && records.listOf(this.#store.records.header(ref)) === records.BLOCKED ? ref : 0;
  }

  #checkLater(parent: Uint8Array): void {
    this.#unsureParents.set(mapKey(parent), parent);
  }

  #emitDeduplicated(queue: StoredQueue, key: Uint8Array, keptId: Uint8Array, droppedId: Uint8Array): void {
    if (!queue.emitsEvents) return;
    const value = Uint8Array.of(...key.subarray(1), ...droppedId);
    this.#store.emit(queue, "deduplicated", keptId, { number: key.length - 1, value });
  }
}
