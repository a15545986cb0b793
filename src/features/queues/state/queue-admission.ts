/**
 * Decides whether a queue's command may run. It writes nothing, so a transaction can check all of its operations first.
 *
 * Only what creates a record can be rejected for lack of space. Claims and settlements are always admitted, so that a full
 * store can be drained. They drop what does not fit instead.
 */
import type { LimitExcess, RejectionCode } from "../../../core/kv/rejections.ts";
import type { StorageUsage } from "../../../core/kv/state/usage-counters.ts";
import { HEADER_BYTES, recordBytes, recordKey } from "../../../core/kv/unversioned/record-format.ts";
import { DEDUPLICATION_KEY_BYTES } from "./deduplication-keys.ts";
import { GROUP_BYTES } from "./job-groups.ts";
import type { JobTransitions } from "./job-transitions.ts";
import { createsQueue, type NewJob, type QueueCommand, type WorkerRegistration } from "../commands/queue-command.ts";
import * as records from "./queue-records.ts";
import { DEFAULT_SETTINGS } from "../commands/queue-settings.ts";
import type { QueueStore, StoredQueue } from "./queue-store.ts";
import { SCHEDULE_BYTES, type StoredSchedules } from "./stored-schedules.ts";
import { JOB_INLINE_PAYLOAD_BYTES_MAX } from "../limits.ts";

/**
 * An entry claims no further job once it has superseded this many bytes of records, which stay in memory until it ends. It
 * also rejects reports of progress and administrative commands once it has written as much. Otherwise, short commands that
 * claim and release the same large jobs could exhaust the memory./ Replicated.
 */
export const ENTRY_SUPERSEDED_BYTES_MAX: number = 16 << 20;
/** An existing queue admits this many workers even if the store is full, so that it can be drained. Replicated. */
const QUEUE_WORKERS_GUARANTEED = 64;

export interface QueueRejection {
  readonly code: RejectionCode;
  readonly max: number | undefined;
  readonly lease: string | undefined;
}

/** The commands that can rewrite a record many times their size, again and again. */
// oxfmt-ignore
const REWRITES: readonly QueueCommand["kind"][] = [
  "progress", "retry", "cancel", "promote", "configureGroup", "pauseGroup", "advanceSchedule",
];

export class QueueAdmission {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;
  readonly #schedules: StoredSchedules;
  /** The store's counters at the start of the entry. Only their growth is the same on all members. */
  #supersededBytes = 0;
  #writtenBytes = 0;

  constructor(store: QueueStore, jobs: JobTransitions, schedules: StoredSchedules) {
    this.#store = store;
    this.#jobs = jobs;
    this.#schedules = schedules;
  }

  beginEntry(): void {
    this.#supersededBytes = this.#store.records.supersededBytes;
    this.#writtenBytes = this.#store.records.writtenBytes;
  }

  get mayClaim(): boolean {
    return this.#store.records.supersededBytes - this.#supersededBytes < ENTRY_SUPERSEDED_BYTES_MAX;
  }

  /** Returns why the command must not run, apart from user and prefix limits. */
  check(owner: Uint8Array, command: QueueCommand): QueueRejection | undefined {
    const store = this.#store;
    const queue = store.findQueue(owner);
    if (store.records.writtenBytes - this.#writtenBytes > ENTRY_SUPERSEDED_BYTES_MAX && REWRITES.includes(command.kind))
      return rejection("entryFull", ENTRY_SUPERSEDED_BYTES_MAX);
    switch (command.kind) {
      case "add":
        return this.#checkAdd(owner, queue, command, false);
      case "register":
        return this.#checkRegistration(owner, queue, command);
      case "exchange":
        return queue !== undefined && store.findLiveWorker(owner, command.lease) ? undefined : leaseNotFound(command.lease);
      case "progress":
        return this.#checkClaim(owner, command.lease, command);
      case "remove":
      case "retry": {
        const ref = queue === undefined ? 0 : store.findJob(owner, command.id);
        if (ref === 0) return undefined;
        const job = store.job(ref);
        const list = records.listOf(job);
        if (command.kind === "remove") {
          const isActive = list === records.ACTIVE || list === records.CANCELING;
          return isActive && (command.lists >>> list) % 2 === 1 ? rejection("jobActive") : undefined;
        }
        return list >= records.FAILED && !this.#jobs.mayRetry(queue!, command.id, job) ? rejection("jobSuperseded") : undefined;
      }
      case "delete":
        return queue !== undefined && store.countWorkers(queue) > 0 ? rejection("queueHasWorkers") : undefined;
      default: {
        const growth = this.growthOf(owner, command);
        return growth && this.checkSpace(queue, logicalBytes(growth));
      }
    }
  }

  /** Like check(), for a transaction, whose other writes must not be applied unless its settlement is. */
  checkInTxn(owner: Uint8Array, command: QueueCommand): QueueRejection | undefined {
    if (command.kind === "add") return this.#checkAdd(owner, this.#store.findQueue(owner), command, true);
    return command.kind === "exchange"
      ? this.#checkClaim(owner, command.lease, command.settlements[0]!)
      : this.check(owner, command);
  }

  /** Returns about what the command adds to the records and to the size of their keys and values, if it can be rejected for that. */
  growthOf(owner: Uint8Array, command: QueueCommand, isInTxn = false): StorageUsage | undefined {
    const queue = this.#store.findQueue(owner);
    const record = (name: Uint8Array, valueBytes: number): StorageUsage => ({
      keys: 1,
      bytes: owner.length + 2 + name.length + valueBytes,
    });
    if (command.kind === "add") return this.#isDuplicate(queue, command, isInTxn) ? undefined : growthOfJob(owner, command);
    if (command.kind === "upsertSchedule") {
      const old = this.#schedules.find(owner, command.name);
      const bytes = command.definition.length - (old?.definition.length ?? -SCHEDULE_BYTES - command.name.length);
      return old === undefined ? record(command.name, bytes) : bytes > 0 ? { keys: 0, bytes } : undefined;
    }
    if ((command.kind === "configureGroup" || command.kind === "pauseGroup") && !this.#jobs.groups.exists(owner, command.name))
      return record(command.name, GROUP_BYTES);
    return queue === undefined && createsQueue(command.kind) ? { keys: 1, bytes: owner.length } : undefined;
  }

  checkUsageLimits(owner: Uint8Array, command: QueueCommand, user: string | undefined): LimitExcess | undefined {
    const { data } = this.#store;
    const growth = data.usageCounters.isActive ? this.growthOf(owner, command) : undefined;
    return growth && data.checkUsageGrowth(recordKey(owner, records.TAG_QUEUE), growth, user);
  }

  /** Returns why the queue's share of the quota cannot take this many more bytes. */
  checkSpace(
    queue: StoredQueue | undefined,
    growthBytes: number,
    usedBytes: number = queue ? this.#store.usedBytes(queue) : 0,
  ): QueueRejection | undefined {
    const { budget } = this.#store.data;
    const max = budget.maxQueueBytes(growthBytes);
    if (usedBytes + growthBytes <= max) return undefined;
    return rejection(budget.headroomBytes < budget.freeQueueBytes ? "storeCrowded" : "queueShare", max);
  }

  #checkAdd(
    owner: Uint8Array,
    queue: StoredQueue | undefined,
    command: QueueCommand & NewJob,
    isInTxn: boolean,
  ): QueueRejection | undefined {
    const maxBacklog = command.settings?.maxBacklog ?? (queue?.settings ?? DEFAULT_SETTINGS).maxBacklog;
    const backlog = queue === undefined ? 0 : this.#store.count(queue, records.READY, records.DELAYED);
    const found =
      backlog >= maxBacklog && (queue === undefined || this.#jobs.findReplaced(queue, command) === 0)
        ? rejection("maxBacklog", maxBacklog)
        : this.checkSpace(queue, logicalBytes(growthOfJob(owner, command)));
    // A duplicate adds nothing, so retrying an add succeeds even if the queue has filled up since.
    return found === undefined || this.#isDuplicate(queue, command, isInTxn) ? undefined : found;
  }

  /** Returns whether the add is certain to have no effect. A transaction's earlier operations may remove any job that has been claimed. */
  #isDuplicate(queue: StoredQueue | undefined, command: QueueCommand & NewJob, isInTxn: boolean): boolean {
    const id = queue && this.#jobs.findDuplicate({ ...queue, settings: { ...queue.settings, ...command.settings } }, command);
    if (id === undefined || !isInTxn) return id !== undefined;
    const ref = this.#store.findJob(queue!.owner, id);
    return ref !== 0 && records.listOf(this.#store.records.header(ref)) < records.ACTIVE;
  }

  #checkRegistration(
    owner: Uint8Array,
    queue: StoredQueue | undefined,
    { lease, info }: WorkerRegistration,
  ): QueueRejection | undefined {
    const store = this.#store;
    if (store.findLiveWorker(owner, lease) !== undefined) return undefined;
    const key = store.workerKey(owner, lease);
    const bytes = recordBytes(key.length, records.WORKER_BYTES + info.length);
    if (store.records.hasStaleWorkers || !store.isLeaseLive(lease) || store.records.find(key) !== 0) return leaseNotFound(lease);
    if (store.findWorkerOfLease(lease) !== 0) return { code: "leaseExists", lease, max: undefined };
    const workers = queue === undefined ? 0 : store.countWorkers(queue);
    const isGuaranteed = queue !== undefined && workers < QUEUE_WORKERS_GUARANTEED && store.data.budget.admitsWorker(bytes);
    return isGuaranteed ? undefined : this.checkSpace(queue, bytes, workers * bytes);
  }

  /** Fences what a run writes besides its outcome. */
  #checkClaim(
    owner: Uint8Array,
    lease: string,
    run: { readonly id: Uint8Array; readonly token: number },
  ): QueueRejection | undefined {
    const store = this.#store;
    const [queue, worker] = [store.findQueue(owner), store.findLiveWorker(owner, lease)];
    const ref = queue && worker ? store.findClaimed(queue, worker, run) : 0;
    if (ref === 0) return rejection("claimLost");
    return records.listOf(store.records.header(ref)) === records.CANCELING ? rejection("jobCanceled") : undefined;
  }
}

/** It assumes that the job's group and deduplication key are new. */
function growthOfJob(owner: Uint8Array, { id, group, key, options, payload }: NewJob): StorageUsage {
  const prefixBytes = owner.length + 2;
  let keys = 1;
  let bytes = prefixBytes + id.length + records.JOB_FIXED_BYTES + options.length + payload.length;
  if (payload.length > JOB_INLINE_PAYLOAD_BYTES_MAX) [keys, bytes] = [keys + 1, bytes + prefixBytes + id.length + HEADER_BYTES];
  if (group.length > 0) [keys, bytes] = [keys + 1, bytes + prefixBytes + 2 * group.length + GROUP_BYTES];
  if (key.length > 0) [keys, bytes] = [keys + 1, bytes + prefixBytes + 2 * key.length + DEDUPLICATION_KEY_BYTES + id.length];
  return { keys, bytes };
}

function logicalBytes({ keys, bytes }: StorageUsage): number {
  return bytes + keys * recordBytes(0, 0);
}

function rejection(code: RejectionCode, max?: number): QueueRejection {
  return { code, max, lease: undefined };
}

function leaseNotFound(lease: string): QueueRejection {
  return { code: "leaseNotFound", lease, max: undefined };
}
