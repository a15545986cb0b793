/**
 * Decides whether a queue's command may run. It writes nothing, so a transaction can check all of its operations first.
 *
 * Only what creates a record can be rejected for lack of space. Claims and acks are always admitted, so that a full
 * store can be drained. They drop what does not fit instead.
 */
import type { LimitExcess, CommandRejection } from "../../../core/kv/rejections.ts";
import type { StorageUsage } from "../../../core/kv/state/usage-counters.ts";
import { HEADER_BYTES, recordBytes, recordKey } from "../../../core/kv/unversioned/record-format.ts";
import { DEDUPLICATION_KEY_BYTES } from "./deduplication-keys.ts";
import { isExtendedCommand, type AddJobCommand } from "../commands/extended-commands.ts";
import { EXTENSION_FIXED_BYTES } from "./job-extension.ts";
import { FAMILY_ID_BYTES } from "./job-families.ts";
import { GROUP_BYTES } from "./job-groups.ts";
import type { JobTransitions } from "./job-transitions.ts";
import {
  createsQueue,
  includesList,
  IS_REWRITING,
  type ProgressReport,
  type QueueCommand,
  type WorkerRegistration,
  type AddCommand,
} from "../commands/queue-command.ts";
import { isIterationId } from "../commands/job-reference.ts";
import * as records from "./queue-records.ts";
import { DEFAULT_SETTINGS } from "../commands/queue-settings.ts";
import type { QueueStore, StoredQueue, RunId } from "./queue-store.ts";
import { SCHEDULE_BYTES, type StoredSchedules } from "./stored-schedules.ts";
import { JOB_INLINE_PAYLOAD_BYTES_MAX } from "../limits.ts";
import { ENTRY_SUPERSEDED_BYTES_MAX } from "../../../core/kv/state/feature-machine.ts";
import { maxQueueBytes, isCrowded, admitsWorker, RESERVE_FACTOR } from "./queue-budget.ts";

/** An existing queue admits this many workers even if the store is full, so that it can be drained. Replicated. */
const QUEUE_WORKERS_GUARANTEED = 64;

export class QueueAdmission {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;
  readonly #schedules: StoredSchedules;

  constructor(store: QueueStore, jobs: JobTransitions, schedules: StoredSchedules) {
    this.#store = store;
    this.#jobs = jobs;
    this.#schedules = schedules;
  }

  /** Returns why the command must not run, apart from user and prefix limits. */
  check(prefix: Uint8Array, command: QueueCommand, isInTxn = false): CommandRejection | undefined {
    const store = this.#store;
    const queue = store.findQueue(prefix);
    if (store.context.writtenBytes > ENTRY_SUPERSEDED_BYTES_MAX && (isExtendedCommand(command) || IS_REWRITING[command.kind]))
      return { code: "entryFull", max: ENTRY_SUPERSEDED_BYTES_MAX };
    switch (command.kind) {
      case "add":
        return this.#checkAdd(prefix, queue, command);
      case "addJob":
        return this.#checkParent(queue, command) ?? this.#checkAdd(prefix, queue, command, isInTxn);
      case "runSchedule": {
        const add = this.#schedules.findJobToRun(prefix, command);
        return add && this.#checkAdd(prefix, queue, add);
      }
      case "register":
        return this.#checkRegistration(prefix, queue, command);
      case "ackAndClaim":
      case "pull":
        return queue !== undefined && store.findLiveWorker(prefix, command.lease)
          ? undefined
          : { code: "leaseNotFound", lease: command.lease };
      case "report":
        return queue !== undefined && (store.findLiveWorker(prefix, command.lease) ?? this.#jobs.receipts.find(prefix, command))
          ? undefined
          : { code: "leaseNotFound", lease: command.lease };
      case "retryEdited": {
        const growth = this.growthOf(prefix, command);
        return this.check(prefix, { kind: "retry", id: command.id }) ?? (growth && this.checkSpace(queue, logicalBytes(growth)));
      }
      case "progress":
        return this.#checkProgress(prefix, command);
      case "cancel":
        return this.#checkIteration(prefix, command.id);
      case "remove": {
        const ref = queue === undefined ? 0 : store.findJob(prefix, command.id);
        if (ref === 0) return undefined;
        const list = records.listOf(store.records.header(ref));
        if (!includesList(command.lists, list)) return undefined;
        return records.isRunningList(list) ? { code: "jobActive" } : this.#checkIteration(prefix, command.id);
      }
      case "retry": {
        const ref = queue === undefined ? 0 : store.findJob(prefix, command.id);
        if (ref === 0) return undefined;
        const job = store.job(ref);
        const isSuperseded = records.listOf(job) >= records.FAILED && !this.#jobs.mayRetry(queue!, command.id, job);
        return isSuperseded ? { code: "jobSuperseded" } : undefined;
      }
      case "delete":
        return queue !== undefined && store.countWorkers(queue) > 0 ? { code: "queueHasWorkers" } : undefined;
      default: {
        const growth = this.growthOf(prefix, command);
        return growth && this.checkSpace(queue, logicalBytes(growth));
      }
    }
  }

  /** Like check(), for a transaction, whose other writes must not be applied unless its ack is. */
  checkInTxn(prefix: Uint8Array, command: QueueCommand): CommandRejection | undefined {
    if (command.kind === "add") return this.#checkAdd(prefix, this.#store.findQueue(prefix), command, true);
    return command.kind === "ackAndClaim"
      ? this.#checkClaim(prefix, command.lease, command.acks[0]!)
      : this.check(prefix, command, true);
  }

  /** Estimates the records and bytes that the command adds. Returns undefined if it is never rejected for its growth. */
  growthOf(prefix: Uint8Array, command: QueueCommand, isInTxn = false): StorageUsage | undefined {
    const queue = this.#store.findQueue(prefix);
    const record = (name: Uint8Array, valueBytes: number): StorageUsage => ({
      keys: 1,
      bytes: prefix.length + 2 + name.length + valueBytes,
    });
    if (command.kind === "add" || command.kind === "addJob")
      return this.#isDuplicate(queue, command, isInTxn) ? undefined : growthOfJob(prefix, command);
    if (command.kind === "retryEdited") {
      const ref = queue === undefined ? 0 : this.#store.findJob(prefix, command.id);
      const job = ref === 0 ? undefined : this.#store.job(ref);
      if (job === undefined || records.listOf(job) < records.FAILED) return undefined;
      const bytes = command.payload.length - this.#store.payload(queue!, command.id, job).length;
      const needsRecord = job.extraBytes === 0 && command.payload.length > JOB_INLINE_PAYLOAD_BYTES_MAX;
      return needsRecord ? record(command.id, HEADER_BYTES + bytes) : bytes > 0 ? { keys: 0, bytes } : undefined;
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
    return queue === undefined && createsQueue(command.kind) ? { keys: 1, bytes: prefix.length } : undefined;
  }

  checkUsageLimits(prefix: Uint8Array, command: QueueCommand, user: string | undefined): LimitExcess | undefined {
    const { data } = this.#store;
    const growth = data.usageCounters.isActive ? this.growthOf(prefix, command) : undefined;
    return growth && data.checkUsageGrowth(recordKey(prefix, records.TAG_QUEUE), growth, user);
  }

  /** Returns why the queue's share of the quota cannot take this many more bytes. */
  checkSpace(
    queue: StoredQueue | undefined,
    growthBytes: number,
    usedBytes: number = queue ? this.#store.usedBytes(queue) : 0,
  ): CommandRejection | undefined {
    const { budget } = this.#store.data;
    const max = maxQueueBytes(budget, growthBytes);
    if (usedBytes + growthBytes <= max) return undefined;
    return { code: isCrowded(budget) ? "storeCrowded" : "queueShare", max };
  }

  /** A scheduler of BullMQ's continues only when its job starts, so dropping that job would stop it. */
  #checkIteration(prefix: Uint8Array, id: Uint8Array): CommandRejection | undefined {
    const ref = isIterationId(id) ? this.#store.findJob(prefix, id) : 0;
    const job = ref === 0 ? undefined : this.#store.job(ref);
    if (job?.extension === undefined || job.extension.metadata.length === 0) return undefined;
    return job.extension.attemptsStarted === 0 && records.listOf(job) < records.ACTIVE ? { code: "jobScheduled" } : undefined;
  }

  #checkParent(queue: StoredQueue | undefined, { id, parent, isParentNew }: AddJobCommand): CommandRejection | undefined {
    if (parent.length === 0) return undefined;
    const { flows } = this.#jobs;
    if (!isParentNew && flows.findParent(queue, parent) === undefined) return { code: "parentMissing" };
    const ref = queue === undefined ? 0 : this.#store.findJob(queue.prefix, id);
    return ref !== 0 && flows.hasOtherParent(queue!, this.#store.job(ref), parent) ? { code: "parentTaken" } : undefined;
  }

  #checkAdd(
    prefix: Uint8Array,
    queue: StoredQueue | undefined,
    command: AddCommand | AddJobCommand,
    isInTxn = false,
  ): CommandRejection | undefined {
    const maxBacklog = command.settings?.maxBacklog ?? (queue?.settings ?? DEFAULT_SETTINGS).maxBacklog;
    const backlog = queue === undefined ? 0 : this.#store.count(queue, records.READY, records.DELAYED);
    // A replacement does not lengthen the backlog.
    const maxJobs = queue === undefined || this.#jobs.findReplaced(queue, command) === 0 ? maxBacklog : Number.POSITIVE_INFINITY;
    const bytes = logicalBytes(growthOfJob(prefix, command));
    // BullMQ runs a scheduler's job only once it has added the next, so a full queue must still admit that.
    const scale = isInTxn && command.kind === "addJob" && isIterationId(command.id) ? RESERVE_FACTOR : 1;
    const found: CommandRejection | undefined =
      backlog >= maxJobs * scale
        ? { code: "maxBacklog", max: maxBacklog }
        : (this.checkSpace(queue, bytes, queue ? this.#store.usedBytes(queue) / scale : 0) ??
          (queue && this.#jobs.shares.check(queue, command.group, maxJobs, bytes)));
    // A duplicate adds nothing, so retrying an add succeeds even if the queue has filled up since.
    return found === undefined || this.#isDuplicate(queue, command, isInTxn) ? undefined : found;
  }

  /**
   * Returns whether the add is certain to have no effect. A transaction's earlier operations may remove any job that has been
   * claimed.
   */
  #isDuplicate(queue: StoredQueue | undefined, command: AddCommand | AddJobCommand, isInTxn: boolean): boolean {
    // These rules can store the new job nevertheless, and so can a transaction that first discards the old one.
    if (command.kind === "addJob" && (command.keyRules !== 0 || isInTxn)) return false;
    const id = queue && this.#jobs.findDuplicate({ ...queue, settings: { ...queue.settings, ...command.settings } }, command);
    if (id === undefined || !isInTxn) return id !== undefined;
    const ref = this.#store.findJob(queue!.prefix, id);
    return ref !== 0 && records.listOf(this.#store.records.header(ref)) < records.ACTIVE;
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
    return isGuaranteed ? undefined : this.checkSpace(queue, bytes, workers * bytes);
  }

  /**
   * findClaimed() also finds a run under the reserved ID of its token, whatever ID the caller names. Any client can add a job
   * with such an ID, so a valid claim does not prove that the named job is the claimed one.
   */
  #checkProgress(prefix: Uint8Array, report: ProgressReport): CommandRejection | undefined {
    const store = this.#store;
    const rejection = this.#checkClaim(prefix, report.lease, report);
    if (rejection !== undefined) return rejection;
    const ref = store.findJob(prefix, report.id);
    const isClaimed = ref !== 0 && store.job(ref).token === report.token;
    return isClaimed ? undefined : { code: "claimLost" };
  }

  /** Fences what a run writes besides its outcome. */
  #checkClaim(prefix: Uint8Array, lease: string, run: RunId): CommandRejection | undefined {
    const store = this.#store;
    const queue = store.findQueue(prefix);
    const worker = store.findLiveWorker(prefix, lease);
    const ref = queue && worker ? store.findClaimed(queue, worker, run) : 0;
    if (ref === 0) return { code: "claimLost" };
    return records.listOf(store.records.header(ref)) === records.CANCELING ? { code: "jobCanceled" } : undefined;
  }
}

/** Assumes that the job's group and deduplication key are new. */
function growthOfJob(prefix: Uint8Array, job: AddCommand | AddJobCommand): StorageUsage {
  const { id, group, key, options, payload } = job;
  const prefixBytes = prefix.length + 2;
  let keys = 1;
  let bytes = prefixBytes + id.length + records.JOB_FIXED_BYTES + options.length + payload.length;
  if (payload.length > JOB_INLINE_PAYLOAD_BYTES_MAX) {
    keys++;
    bytes += prefixBytes + id.length + HEADER_BYTES;
  }
  // A group's name and a key's are stored twice: in the job, and as the name of their own record.
  if (group.length > 0) {
    keys++;
    bytes += prefixBytes + 2 * group.length + GROUP_BYTES;
  }
  if (key.length > 0) {
    keys++;
    bytes += prefixBytes + 2 * key.length + DEDUPLICATION_KEY_BYTES + id.length;
  }
  if (job.kind === "addJob") bytes += EXTENSION_FIXED_BYTES + job.metadata.length;
  // The parent's reference is in the job, and about as long as the prefix of the record that names the child.
  if (job.kind === "addJob" && job.parent.length > 0) {
    keys++;
    bytes += 2 * job.parent.length + FAMILY_ID_BYTES + prefixBytes + id.length + HEADER_BYTES;
  }
  return { keys, bytes };
}

function logicalBytes({ keys, bytes }: StorageUsage): number {
  return bytes + keys * recordBytes(0, 0);
}
