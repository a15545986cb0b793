/** Applies "addJob": numbers the job, deduplicates it by BullMQ's rules, and ties it to its parent. */
import { equalBytes, EMPTY_BYTES, mapKeyToBytes } from "../../../core/bytes.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { KEY_RULES, type ExtendedJob } from "../commands/extended-commands.ts";
import type { DeduplicationKey } from "./deduplication-keys.ts";
import { createExtension, extensionOf } from "./job-extension.ts";
import type { JobTransitions } from "./job-transitions.ts";
import * as records from "./queue-records.ts";
import type { QueueStore, StoredQueue } from "./queue-store.ts";

export interface AddOutcome {
  /** "unchanged" means that the job with this ID has made the add unnecessary. */
  readonly status: "done" | "unchanged" | "parentMissing";
  readonly id: Uint8Array;
}

export class ExtendedAdds {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;

  constructor(store: QueueStore, jobs: JobTransitions) {
    this.#store = store;
    this.#jobs = jobs;
  }

  add(queue: StoredQueue, added: ExtendedJob): AddOutcome {
    const jobs = this.#jobs;
    // Admission cannot check a parent that is part of the same transaction.
    if (added.parent.length > 0 && jobs.flows.findParent(queue, added.parent) === undefined)
      return { status: "parentMissing", id: added.id };
    const id = added.metadata.length === 0 ? added.id : this.#number(queue, added.id);
    const existing = this.#store.findJob(queue.prefix, id);
    if (existing !== 0 && !this.#isSuccessor(queue, id, added) && !jobs.takeId(queue, existing, id)) {
      this.#onDuplicate(queue, existing, added);
      return { status: "unchanged", id };
    }
    const holder = added.key.length === 0 ? undefined : this.#deduplicate(queue, id, added);
    if (holder !== undefined) return { status: "unchanged", id: holder };
    const job = this.#create(queue, id, added);
    this.#store.emit(queue, "added", id, { value: added.options });
    if (added.waitsForChildren) jobs.waitForChildren(queue, id, job);
    else if (added.delayMs > 0) jobs.delay(queue, id, job, added.delayMs);
    else jobs.makeWaiting(queue, id, job, added.isLifo && added.priority === 0 ? "front" : "back");
    if (added.parent.length > 0) jobs.flows.attach(queue, id, job, false);
    return { status: "done", id };
  }

  /** Every add takes a number, as in BullMQ, even if it does not use it. */
  #number(queue: StoredQueue, ownId: Uint8Array): Uint8Array {
    const store = this.#store;
    const number = store.takeJobNumber(queue);
    if (ownId.length > 0) return ownId;
    const id = mapKeyToBytes(String(number));
    // Our own API can choose such IDs too.
    return store.findJob(queue.prefix, id) === 0 ? id : mapKeyToBytes(`${number}-${store.records.sequence}`);
  }

  #create(queue: StoredQueue, id: Uint8Array, added: ExtendedJob): records.JobRecord {
    const job = this.#jobs.create(queue, id, added, this.#store.jobClockMs);
    const extension = (job.extension = createExtension());
    extension.metadata = added.metadata;
    extension.delayMs = added.delayMs;
    extension.parent = added.parent;
    extension.ifFailed = added.ifFailed;
    return job;
  }

  /** The existing job becomes the child, unless it has another parent. */
  #onDuplicate(queue: StoredQueue, ref: RecordRef, { parent, ifFailed, isParentNew }: ExtendedJob): void {
    const store = this.#store;
    const { flows } = this.#jobs;
    const id = store.nameOf(queue, ref);
    const job = store.job(ref);
    if (parent.length > 0 && !flows.hasOtherParent(queue, job, parent)) {
      if (!equalBytes(extensionOf(job).parent, parent) || extensionOf(job).ifFailed !== ifFailed) {
        Object.assign(extensionOf(job), { parent, ifFailed });
        store.saveJob(queue, ref, job);
      }
      flows.attach(queue, id, job, !isParentNew);
    }
    store.emit(queue, "duplicated", id);
  }

  /** A successor is not visible yet, so a newer one with its ID replaces it. */
  #isSuccessor({ prefix }: StoredQueue, id: Uint8Array, { key, keyRules }: ExtendedJob): boolean {
    const found = (keyRules & KEY_RULES.keepLastIfActive) === 0 ? undefined : this.#jobs.keys.find(prefix, key);
    return found !== undefined && equalBytes(found.successor, id) && this.#isIn(prefix, found.job, records.ACTIVE);
  }

  /** Returns the ID of the job that absorbs the add. Otherwise, the new job now holds the key. */
  #deduplicate(queue: StoredQueue, id: Uint8Array, added: ExtendedJob): Uint8Array | undefined {
    const store = this.#store;
    const jobs = this.#jobs;
    const { key: name, keyRules, keyWindowMs } = added;
    const has = (rule: keyof typeof KEY_RULES): boolean => (keyRules & KEY_RULES[rule]) !== 0;
    const expiresAt = keyWindowMs === 0 || has("keepLastIfActive") ? Number.POSITIVE_INFINITY : store.wallMs + keyWindowMs;
    const key = jobs.keys.find(queue.prefix, name);
    // `extend` with `keepLastIfActive` can remove the TTL of a key whose job is gone. Nothing else would ever release it.
    const isStale = key?.expiresAt === Number.POSITIVE_INFINITY && store.findJob(queue.prefix, key.job) === 0;
    if (key === undefined || isStale) {
      jobs.keys.put(queue, name, id, EMPTY_BYTES, expiresAt);
      return undefined;
    }
    const isDelayed = this.#isIn(queue.prefix, key.job, records.DELAYED);
    if (has("replace") && isDelayed) {
      this.#deleteSuccessor(queue, key);
      jobs.delete(queue, store.findJob(queue.prefix, key.job));
      store.emit(queue, "removed", key.job, { from: records.DELAYED });
      this.#emitDeduplicated(queue, name, id, key.job);
      const keepsExpiry = expiresAt !== Number.POSITIVE_INFINITY && !has("extend");
      jobs.keys.put(queue, name, id, EMPTY_BYTES, keepsExpiry ? key.expiresAt : expiresAt);
      return undefined;
    }
    const isKept = has("keepLastIfActive") && this.#isIn(queue.prefix, key.job, records.ACTIVE);
    if (isKept) {
      this.#deleteSuccessor(queue, key);
      jobs.block(queue, id, this.#create(queue, id, added), added.delayMs);
      jobs.keys.put(queue, name, key.job, id);
    } else if (has("replace")) return key.job;
    else if (has("extend") && keyWindowMs > 0 && key.successor.length === 0)
      jobs.keys.put(queue, name, key.job, EMPTY_BYTES, expiresAt);
    this.#emitDeduplicated(queue, name, key.job, id);
    if (has("reschedule") && isDelayed) {
      const ref = store.findJob(queue.prefix, key.job);
      jobs.delay(queue, ref, store.job(ref), added.delayMs);
    }
    return key.job;
  }

  #deleteSuccessor(queue: StoredQueue, { successor }: DeduplicationKey): void {
    if (successor.length > 0 && this.#isIn(queue.prefix, successor, records.BLOCKED))
      this.#jobs.delete(queue, this.#store.findJob(queue.prefix, successor));
  }

  #emitDeduplicated(queue: StoredQueue, key: Uint8Array, keptId: Uint8Array, droppedId: Uint8Array): void {
    const value = Uint8Array.of(...key.subarray(1), ...droppedId);
    this.#store.emit(queue, "deduplicated", keptId, { number: key.length - 1, value });
  }

  #isIn(prefix: Uint8Array, id: Uint8Array, list: number): boolean {
    const ref = this.#store.findJob(prefix, id);
    return ref !== 0 && records.listOf(this.#store.records.header(ref)) === list;
  }
}
