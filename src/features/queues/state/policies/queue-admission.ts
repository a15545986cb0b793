/**
 * Decides whether a queue's command may run. It writes nothing, so a transaction can check all of its operations first.
 *
 * Only what creates a record can be rejected for lack of space. Claims and acks need none, so that a full
 * store can be drained. They drop what does not fit instead.
 */
import type { LimitExcess, CommandRejection } from "../../../../core/kv/rejections.ts";
import type { StorageUsage } from "../../../../core/kv/state/usage-counters.ts";
import { HEADER_BYTES, recordBytes, recordKey } from "../../../../core/kv/unversioned/record-format.ts";
import { GROUP_BYTES } from "./job-groups.ts";
import type { JobTransitions } from "../jobs/job-transitions.ts";
import { type QueueCommand, opensQueue } from "../../commands/queue-command.ts";
import * as records from "../records/queue-records.ts";
import type { QueueStore, StoredQueue, RunId } from "../records/queue-store.ts";
import { SCHEDULE_BYTES, type StoredSchedules } from "./stored-schedules.ts";
import { JOB_INLINE_BYTES_MAX } from "../../limits.ts";
import { ENTRY_WRITTEN_BYTES_MAX } from "../../../../core/kv/state/feature-machine.ts";
import { admitsWorker, RESERVE_FACTOR, checkQueueSpace, UNFINISHED_JOBS } from "./queue-budget.ts";
import { assert } from "../../../../core/assert.ts";
import { EMPTY_BYTES } from "../../../../core/bytes.ts";
import {
  type AddCommand,
  includesList,
  type ProgressReport,
  type NewJob,
  type Removal,
  type Requeue,
  modeOf,
} from "../../commands/job-commands.ts";
import { isImport } from "../../commands/import-commands.ts";
import { toInitialSettings } from "../../commands/queue-settings.ts";
import type { WorkerRegistration } from "../../commands/run-commands.ts";
import type { JobAdds } from "../jobs/job-adds.ts";
import { growthOfImport, growthOfJob, logicalBytes } from "./job-growth.ts";
import { isRequeued } from "../jobs/job-changes.ts";
import { rewritesJob } from "../records/job-values.ts";
import type { JobRecord } from "../records/queue-records.ts";
import { TxnCost } from "./txn-cost.ts";

/** An existing queue admits this many workers even if the store is full, so that it can be drained. Replicated. */
const QUEUE_WORKERS_GUARANTEED = 64;

export class QueueAdmission {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;
  readonly #adds: JobAdds;
  readonly #schedules: StoredSchedules;
  #txnCost: TxnCost | undefined;
  /** Whether an operation of the current transaction can remove a job from the backlog. */
  #txnRemovesJobs = false;
  /** The size of the parents and children that its earlier operations add. */
  #txnFlowBytes = 0;

  constructor(store: QueueStore, jobs: JobTransitions, adds: JobAdds, schedules: StoredSchedules) {
    this.#store = store;
    this.#jobs = jobs;
    this.#adds = adds;
    this.#schedules = schedules;
  }

  /** Returns why the command must not run, apart from user and prefix limits. */
  check(prefix: Uint8Array, command: QueueCommand): CommandRejection | undefined {
    const store = this.#store;
    const queue = store.findQueue(prefix);
    if (store.context.isEntryFull && this.#mayRewrite(queue, command)) return { code: "entryFull", max: ENTRY_WRITTEN_BYTES_MAX };
    switch (command.kind) {
      case "add":
        return this.checkAdd(prefix, queue, command);
      case "runSchedule": {
        const add = this.#schedules.findJobToRun(prefix, command);
        return add && this.checkAdd(prefix, queue, add);
      }
      case "register":
        return this.#checkRegistration(prefix, queue, command);
      case "ackAndClaim":
        return command.lease === undefined ? undefined : this.#checkWorker(queue, command.lease);
      case "report":
        return queue && this.#jobs.receipts.find(prefix, command) ? undefined : this.#checkWorker(queue, command.lease);
      case "progress":
        return command.lease === undefined ? undefined : this.#checkProgress(prefix, command);
      case "cancel":
        return checkPin(this.#findJob(queue, command.id));
      case "remove":
        return this.#checkRemoval(queue, command);
      case "requeue":
        return this.#checkRequeue(queue, command) ?? this.#checkGrowth(prefix, queue, command);
      case "delete":
        return queue !== undefined && !command.isForced && store.countWorkers(queue) > 0
          ? { code: "queueHasWorkers" }
          : undefined;
      default:
        return this.#checkGrowth(prefix, queue, command);
    }
  }

  /** Forgets the operations that checkInTxn() has seen. */
  resetTxn(): void {
    this.#txnCost = undefined;
    this.#txnRemovesJobs = false;
    this.#txnFlowBytes = 0;
  }

  /** Like check(), for the next operation of a transaction, whose other writes must not be applied unless its ack is. */
  checkInTxn(prefix: Uint8Array, command: QueueCommand): CommandRejection | undefined {
    this.#txnCost ??= new TxnCost(this.#store, this.#jobs);
    this.#txnRemovesJobs ||=
      command.kind === "remove" || command.kind === "importJob" || (command.kind === "add" && (command.keyRules ?? 0) !== 0);
    return this.#checkOperation(prefix, command) ?? this.#txnCost.charge(prefix, command);
  }

  #checkOperation(prefix: Uint8Array, command: QueueCommand): CommandRejection | undefined {
    const queue = this.#store.findQueue(prefix);
    if (command.kind === "add")
      return this.checkAdd(prefix, queue, command, true) ?? this.#checkFlowSpace(prefix, queue, command);
    if (command.kind === "remove") return this.#checkRemoval(queue, command);
    if (isImport(command)) return this.#checkGrowth(prefix, queue, command);
    assert(command.kind === "ackAndClaim", "a transaction has no other commands");
    return this.#checkClaim(prefix, command.lease, command.acks[0]!);
  }

  /** A transaction checks each job alone against its queue's share. A flow has so many that it could take the keys' space. */
  #checkFlowSpace(prefix: Uint8Array, queue: StoredQueue | undefined, command: AddCommand): CommandRejection | undefined {
    if ((command.parent === undefined && !command.waitsForChildren) || this.#isDuplicate(queue, command, true)) return undefined;
    const { budget } = this.#store.data;
    this.#txnFlowBytes += logicalBytes(growthOfJob(prefix, command));
    return this.#txnFlowBytes <= budget.freeBytes(UNFINISHED_JOBS) ? undefined : checkQueueSpace(budget, 0, this.#txnFlowBytes);
  }

  /** Estimates the records and bytes that the command adds. Returns undefined if it is never rejected for its growth. */
  growthOf(prefix: Uint8Array, command: QueueCommand, isInTxn = false): StorageUsage | undefined {
    const queue = this.#store.findQueue(prefix);
    const record = (name: Uint8Array, valueBytes: number): StorageUsage => ({
      keys: 1,
      bytes: prefix.length + 2 + name.length + valueBytes,
    });
    if (command.kind === "add") return this.#isDuplicate(queue, command, isInTxn) ? undefined : growthOfJob(prefix, command);
    if (isImport(command)) return growthOfImport(prefix, command);
    if (command.kind === "requeue" || command.kind === "update") {
      const { id, payload } = command;
      const job = payload && this.#findJob(queue, id);
      if (payload === undefined || job === undefined || (command.kind === "requeue" && !isRequeued(job, command)))
        return undefined;
      const bytes = payload.length - job.payload.length;
      const needsRecord = job.payload.length <= JOB_INLINE_BYTES_MAX && payload.length > JOB_INLINE_BYTES_MAX;
      return needsRecord ? record(id, HEADER_BYTES + bytes) : bytes > 0 ? { keys: 0, bytes } : undefined;
    }
    const scheduled = command.kind === "runSchedule" ? this.#schedules.findJobToRun(prefix, command) : undefined;
    if (scheduled !== undefined) return this.growthOf(prefix, scheduled);
    if (command.kind === "upsertSchedule") {
      const old = this.#schedules.find(prefix, command.name);
      const bytes = command.definition.length - (old?.definition.length ?? -SCHEDULE_BYTES - command.name.length);
      return old === undefined ? record(command.name, bytes) : bytes > 0 ? { keys: 0, bytes } : undefined;
    }
    if ((command.kind === "configureGroup" || command.kind === "pauseGroup") && !this.#jobs.groups.exists(prefix, command.name))
      return record(command.name, GROUP_BYTES);
    return queue === undefined && opensQueue(command) ? { keys: 1, bytes: prefix.length } : undefined;
  }

  checkUsageLimits(prefix: Uint8Array, command: QueueCommand, user: string | undefined): LimitExcess | undefined {
    const { data } = this.#store;
    const growth = data.usageCounters.isActive ? this.growthOf(prefix, command) : undefined;
    return growth && data.checkUsageGrowth(recordKey(prefix, records.TAG_QUEUE), growth, user);
  }

  checkAdd(
    prefix: Uint8Array,
    queue: StoredQueue | undefined,
    command: AddCommand,
    isInTxn = false,
  ): CommandRejection | undefined {
    const found = this.#checkBacklog(prefix, queue, command, isInTxn);
    // A duplicate adds nothing, so retrying an add succeeds even if the queue has filled up since.
    return (
      this.#checkParent(queue, command, isInTxn) ??
      (found === undefined || this.#isDuplicate(queue, command, isInTxn) ? undefined : found)
    );
  }

  /**
   * Returns whether the command can write much more than its own size. A full entry rejects it, and its client sends it again.
   * The others are admitted, and so keep their order.
   */
  #mayRewrite(queue: StoredQueue | undefined, command: QueueCommand): boolean {
    switch (command.kind) {
      case "add":
        return new TxnCost(this.#store, this.#jobs).charge(queue?.prefix ?? EMPTY_BYTES, command) !== undefined;
      case "progress": {
        const job = this.#findJob(queue, command.id);
        return job !== undefined && rewritesJob(job, command.value);
      }
      case "log":
        return command.row === undefined || this.#findJob(queue, command.id)?.log === 0;
      case "publish":
      case "trimEvents":
        return false;
      default:
        return true;
    }
  }

  #findJob(queue: StoredQueue | undefined, id: Uint8Array): JobRecord | undefined {
    const ref = queue === undefined ? 0 : this.#store.findJob(queue.prefix, id);
    return ref === 0 ? undefined : this.#store.job(ref);
  }

  #checkGrowth(prefix: Uint8Array, queue: StoredQueue | undefined, command: QueueCommand): CommandRejection | undefined {
    const store = this.#store;
    const growth = this.growthOf(prefix, command);
    if (growth === undefined) return undefined;
    // A job that saves its steps in its payload would otherwise fail for as long as its queue is full.
    const job = command.kind === "update" ? this.#findJob(queue, command.id) : undefined;
    const scale = job !== undefined && records.isRunningList(records.listOf(job)) ? RESERVE_FACTOR : 1;
    return checkQueueSpace(store.data.budget, queue ? store.usedBytes(queue) / scale : 0, logicalBytes(growth));
  }

  #checkRemoval(queue: StoredQueue | undefined, { id, lists, ignoresPin }: Removal): CommandRejection | undefined {
    const job = this.#findJob(queue, id);
    if (job === undefined || !includesList(lists, records.listOf(job))) return undefined;
    if (records.isOwned(job, this.#store.windowMs)) return { code: "jobActive" };
    return ignoresPin ? undefined : checkPin(job);
  }

  #checkRequeue(queue: StoredQueue | undefined, command: Requeue): CommandRejection | undefined {
    const job = this.#findJob(queue, command.id);
    if (job === undefined || records.listOf(job) < records.COMPLETED || !isRequeued(job, command)) return undefined;
    return this.#jobs.mayRetry(queue!, command.id, job) ? undefined : { code: "jobSuperseded" };
  }

  #checkParent(queue: StoredQueue | undefined, { id, parent }: NewJob, isInTxn: boolean): CommandRejection | undefined {
    if (parent === undefined) return undefined;
    const { flows } = this.#jobs;
    if (!(isInTxn && parent.isNew) && flows.findParent(queue, parent.reference) === undefined) return { code: "parentMissing" };
    const job = this.#findJob(queue, id);
    return job !== undefined && flows.hasOtherParent(queue!, job, parent.reference) ? { code: "parentTaken" } : undefined;
  }

  #checkBacklog(
    prefix: Uint8Array,
    queue: StoredQueue | undefined,
    command: AddCommand,
    isInTxn: boolean,
  ): CommandRejection | undefined {
    const store = this.#store;
    const maxBacklog = command.settings?.maxBacklog ?? (queue?.settings ?? toInitialSettings(command.initialSettings)).maxBacklog;
    const backlog = queue === undefined ? 0 : store.count(queue, records.READY, records.DELAYED);
    // A debounced job that takes the new payload does not lengthen the backlog.
    const isUpdate =
      queue !== undefined && modeOf(command.key) === "debounce" && this.#adds.plan(queue, command, 0).kind === "update";
    const maxJobs = isUpdate ? Number.POSITIVE_INFINITY : maxBacklog;
    const bytes = logicalBytes(growthOfJob(prefix, command));
    // A job of a series runs only once its worker has added the next, so a full queue must still admit that.
    const scale = isInTxn && command.isPinned ? RESERVE_FACTOR : 1;
    if (backlog >= maxJobs * scale) return { code: "maxBacklog", max: maxBacklog };
    return (
      checkQueueSpace(store.data.budget, queue ? store.usedBytes(queue) / scale : 0, bytes) ??
      (queue && this.#jobs.shares.check(queue, command.group, maxJobs, bytes))
    );
  }

  /** Returns whether the add is certain to store nothing. */
  #isDuplicate(queue: StoredQueue | undefined, command: AddCommand, isInTxn: boolean): boolean {
    const plan = queue && this.#adds.plan({ ...queue, settings: { ...queue.settings, ...command.settings } }, command);
    if (plan?.kind !== "duplicate" && plan?.kind !== "absorb") return false;
    if (!isInTxn) return true;
    // A transaction's earlier operations may free the ID or the key of any job that has been claimed.
    return !this.#txnRemovesJobs && plan.ref !== 0 && records.listOf(this.#store.records.header(plan.ref)) < records.ACTIVE;
  }

  #checkWorker(queue: StoredQueue | undefined, lease: string): CommandRejection | undefined {
    return queue !== undefined && this.#store.findLiveWorker(queue.prefix, lease) ? undefined : { code: "leaseNotFound", lease };
  }

  #checkRegistration(
    prefix: Uint8Array,
    queue: StoredQueue | undefined,
    { lease, info }: WorkerRegistration,
  ): CommandRejection | undefined {
    const store = this.#store;
    if (store.findLiveWorker(prefix, lease) !== undefined) return undefined;
    const key = store.workerKey(prefix, lease);
    const bytes = recordBytes(key.length, records.WORKER_BYTES + info.length);
    if (store.records.hasStaleWorkers || !store.isLeaseLive(lease) || store.records.find(key) !== 0)
      return { code: "leaseNotFound", lease };
    if (store.findWorkerOfLease(lease) !== 0) return { code: "leaseExists", lease };
    const workers = queue === undefined ? 0 : store.countWorkers(queue);
    const isGuaranteed = queue !== undefined && workers < QUEUE_WORKERS_GUARANTEED && admitsWorker(store.data, bytes);
    return isGuaranteed ? undefined : checkQueueSpace(store.data.budget, workers * bytes, bytes);
  }

  /**
   * findClaimed() also finds a run under the reserved ID of its token, whatever ID the caller names. Any client can add a job
   * with such an ID, so a valid claim does not prove that the named job is the claimed one.
   */
  #checkProgress(prefix: Uint8Array, { lease, id, token = 0 }: ProgressReport): CommandRejection | undefined {
    const store = this.#store;
    const rejection = this.#checkClaim(prefix, lease, { id, token });
    if (rejection !== undefined) return rejection;
    const ref = store.findJob(prefix, id);
    const isClaimed = ref !== 0 && store.job(ref).token === token;
    return isClaimed ? undefined : { code: "claimLost" };
  }

  /** Fences what a run writes besides its outcome. */
  #checkClaim(prefix: Uint8Array, lease: string | undefined, run: RunId): CommandRejection | undefined {
    const store = this.#store;
    const queue = store.findQueue(prefix);
    const worker = lease === undefined ? undefined : store.findLiveWorker(prefix, lease);
    const ref = queue && worker ? store.findClaimed(queue, worker, run) : 0;
    if (ref === 0) return { code: "claimLost" };
    return records.listOf(store.records.header(ref)) === records.CANCELING ? { code: "jobCanceled" } : undefined;
  }
}

function checkPin(job: JobRecord | undefined): CommandRejection | undefined {
  return job?.isPinned && job.attemptsStarted === 0 && records.listOf(job) < records.ACTIVE
    ? { code: "jobScheduled" }
    : undefined;
}
