/** Applies the commands of queues (queue-command.ts). One that has passed its checks (queue-admission.ts) cannot fail. */
import { ByteWriter, EMPTY_BYTES } from "../../../core/bytes.ts";
import { leaseHigh, leaseLow } from "../../../core/kv/table/lease-id.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { LEASED_RECORDS, splitRecordKey, recordKey } from "../../../core/kv/unversioned/record-format.ts";
import { adaptClaimLog, claimAllowance, logClaims, expireClaims } from "./claim-rate-limit.ts";
import { modeOf } from "./deduplication-keys.ts";
import {
  beginAckAndClaimResult,
  CLAIM_FIXED_BYTES,
  endAckAndClaimResult,
  writeClaim,
  type AckResult,
} from "../commands/ack-and-claim-result.ts";
import type { Group } from "./job-groups.ts";
import { isExtendedCommand, type ExtendedJob } from "../commands/extended-commands.ts";
import { ExtendedMachine } from "./extended-machine.ts";
import { JobTransitions } from "./job-transitions.ts";
import { QueueAdmission } from "./queue-admission.ts";
import {
  createsQueue,
  includesList,
  type AckAndClaim,
  type BaseCommand,
  type NewJob,
  type ProgressReport,
  type QueueCommand,
  type ScheduleStep,
  type Ack,
  type WorkerRegistration,
  type RunReport,
} from "../commands/queue-command.ts";
import * as records from "./queue-records.ts";
import { DEFAULT_SETTINGS, includesSettings, type StoredSettings } from "../commands/queue-settings.ts";
import { QueueStore, type RunCounts, type StoredQueue } from "./queue-store.ts";
import { QueueMaintenance } from "./queue-maintenance.ts";
import { definitionOf, StoredSchedules, toScheduledAdd, type SkipReason } from "./stored-schedules.ts";
import { QUEUE_BATCH_JOBS_MAX, QUEUE_BATCHES_IN_FLIGHT_MAX, QUEUE_MAINTENANCE_STEP_JOBS, RETENTION_SLACK_MS } from "../limits.ts";
import {
  ENTRY_SUPERSEDED_BYTES_MAX,
  type FeatureMachine,
  type TxnMachine,
  type RecordContext,
} from "../../../core/kv/state/feature-machine.ts";
import type { SpaceKind } from "../../../core/kv/unversioned/space-budget.ts";
import { admitsResult, COMPLETED_JOBS, FAILED_JOBS, UNFINISHED_JOBS } from "./queue-budget.ts";
import { assert } from "../../../core/assert.ts";
import type { CommandRejection } from "../../../core/kv/rejections.ts";

/** The commands with which an operator changes one job. */
type JobCommand = QueueCommand & { readonly kind: "remove" | "retry" | "retryEdited" | "promote" | "cancel" };

/** One per state machine. */
export class QueueMachine implements FeatureMachine<QueueCommand>, TxnMachine<QueueCommand> {
  readonly recordTypes: readonly number[] = records.QUEUE_RECORD_TYPES;
  readonly spaceKinds: readonly SpaceKind[] = [UNFINISHED_JOBS, COMPLETED_JOBS, FAILED_JOBS];
  readonly store: QueueStore;
  readonly jobs: JobTransitions;
  readonly admission: QueueAdmission;
  readonly maintenance: QueueMaintenance;
  /** The body of the last command's result: that of an ackAndClaim, or the ID of the job whose key has absorbed an add. */
  readonly result: ByteWriter = new ByteWriter();
  readonly #schedules: StoredSchedules;
  readonly #extended: ExtendedMachine;

  constructor(context: RecordContext) {
    this.store = new QueueStore(context);
    this.jobs = new JobTransitions(this.store);
    this.#schedules = new StoredSchedules(this.store);
    this.admission = new QueueAdmission(this.store, this.jobs, this.#schedules);
    this.maintenance = new QueueMaintenance(this.store, this.jobs);
    this.#extended = new ExtendedMachine(this);
  }

  apply(prefix: Uint8Array, command: QueueCommand): void {
    const { context } = this.store;
    const rejection = this.admission.check(prefix, command);
    if (rejection !== undefined) return context.reject(rejection.code, rejection.lease, rejection.max);
    const excess = this.admission.checkUsageLimits(prefix, command, context.user);
    if (excess !== undefined) context.rejectExcess(excess);
    else context.respond(this.#run(prefix, command), this.result);
  }

  checkInTxn(prefix: Uint8Array, command: QueueCommand): CommandRejection | undefined {
    return this.admission.checkInTxn(prefix, command);
  }

  growthInTxn(prefix: Uint8Array, command: QueueCommand): ReturnType<TxnMachine["growthInTxn"]> {
    const growth = this.admission.growthOf(prefix, command, true);
    return growth && { ...growth, key: recordKey(prefix, records.TAG_QUEUE) };
  }

  runInTxn(prefix: Uint8Array, command: QueueCommand): boolean | Uint8Array {
    if (this.#run(prefix, command)) return true;
    if (command.kind === "addJob") return command.key.length > 0 && this.#extended.lastId;
    const isAbsorbed = command.kind === "add" && this.result.length > 0;
    return isAbsorbed ? this.result.written() : false;
  }

  onTimer(ref: RecordRef): void {
    const { type } = this.store.records.header(ref);
    if (type === records.TYPE_QUEUE) this.maintenance.onTimer(ref);
    else if (type === records.TYPE_RANKING) this.maintenance.onGroupTimer(ref);
    else expireClaims(this.store, ref);
  }

  /** Returns whether the command had an effect. A deletion returns whether it is complete. */
  #run(prefix: Uint8Array, command: QueueCommand): boolean {
    const { store } = this;
    const { kind, settings } = command;
    this.result.length = 0;
    const queue = createsQueue(kind) ? store.findOrCreateQueue(prefix) : store.findQueue(prefix);
    assert(settings === undefined || createsQueue(kind), "only a command that can create a queue carries settings");
    if (queue === undefined) return isExtendedCommand(command) ? this.#extended.run(prefix, queue, command) : kind === "delete";
    const isReconfigured = settings !== undefined && !includesSettings(queue.settings, settings);
    if (isReconfigured) this.#reconfigure(queue, settings);
    const { supersededBytes } = store.records;
    const succeeded =
      kind !== "add" && isExtendedCommand(command)
        ? this.#extended.run(prefix, queue, command)
        : this.#runOn(queue, command as BaseCommand);
    const isPlainAdd =
      command.kind === "addJob"
        ? succeeded && isPlain(queue, command)
        : kind === "add" && supersededBytes === store.records.supersededBytes;
    // A new job is by far the most frequent command, and needs nothing else unless it has replaced a record.
    if (isPlainAdd && !isReconfigured) store.listener?.onQueueChanged(queue.prefixText, undefined);
    else this.maintenance.afterChange(queue, "lease" in command ? command.lease : undefined);
    return succeeded;
  }

  /** Returns a lower bound of the jobs that may be claimed now, in which a group counts as one. `list` is READY or POISON. */
  countClaimable(queue: StoredQueue, list: number): number {
    const waiting = this.store.count(queue, list) + this.store.count(queue, records.READY_GROUPS + list);
    return waiting === 0 ? 0 : Math.min(waiting, this.allowance(queue));
  }

  onEntryEnd(): void {
    this.store.saveJobNumbers();
  }

  onLeaseRemoved(lease: string): void {
    const ref = this.store.findWorkerOfLease(lease);
    if (ref !== 0) this.maintenance.stalledJobs.endWorker(ref);
  }

  prefixOfLease(lease: string): Uint8Array | undefined {
    const ref = this.store.findWorkerOfLease(lease);
    return ref === 0 ? undefined : splitRecordKey(this.store.records.key(ref)).prefix;
  }

  #runOn(queue: StoredQueue, command: BaseCommand): boolean {
    switch (command.kind) {
      case "add":
        return this.#add(queue, command);
      case "register":
        this.#register(queue, command);
        return true;
      case "ackAndClaim":
        this.#ackAndClaim(queue, command);
        return true;
      case "report":
        this.#report(queue, command);
        return true;
      case "confirm":
        return this.#confirm(queue, command.lease, command.isConfirmed);
      case "progress":
        return this.#setProgress(queue, command);
      case "retryEdited":
      case "retry":
      case "remove":
      case "cancel":
      case "promote": {
        const ref = this.store.findJob(queue.prefix, command.id);
        return ref !== 0 && this.#administer(queue, ref, command);
      }
      case "configureGroup":
      case "pauseGroup": {
        const group = this.jobs.groups.open(queue, command.name);
        if (command.kind === "configureGroup") group.ownLimits = command.limits;
        else group.pausedUntil = command.forMs === 0 ? 0 : Math.max(group.pausedUntil, this.store.windowMs + command.forMs);
        this.jobs.groups.save(queue, group, "fields");
        return true;
      }
      case "upsertSchedule":
        return this.#schedules.upsert(queue, command.name, command.definition, this.store.context.user);
      case "removeSchedule": {
        const ref = this.#schedules.refOf(queue.prefix, command.name);
        if (ref !== 0) this.#schedules.remove(queue, ref);
        return ref !== 0;
      }
      case "pauseSchedule":
        return this.#schedules.setPaused(queue, command.name, command.isPaused);
      case "runSchedule": {
        const add = this.#schedules.findJobToRun(queue.prefix, command);
        if (add !== undefined && this.jobs.add(queue, add) === undefined) this.#schedules.onRun(queue, command.name, add.id);
        return add !== undefined;
      }
      case "advanceSchedule":
        return this.#advanceSchedule(queue, command);
      case "configure":
        this.maintenance.retention.trim(queue, QUEUE_MAINTENANCE_STEP_JOBS);
        return true;
      case "delete":
        assert(this.store.countWorkers(queue) === 0, "a queue is deleted only once it has no workers");
        return this.deleteSome(queue, false);
    }
  }

  #reconfigure(queue: StoredQueue, settings: Partial<StoredSettings>): void {
    const { rateWindowMs, groupConcurrency, groupRateMax, groupRateWindowMs } = queue.settings;
    queue.settings = { ...queue.settings, ...settings };
    const hasGroups = this.store.count(queue, records.READY_GROUPS, records.IDLE_GROUPS) > 0;
    if (hasGroups && !includesSettings(queue.settings, { groupConcurrency, groupRateMax, groupRateWindowMs }))
      queue.refreshFrom = EMPTY_BYTES;
    this.store.saveQueue(queue);
    adaptClaimLog(this.store, queue, rateWindowMs);
  }

  #add(queue: StoredQueue, job: NewJob): boolean {
    const { store, maintenance } = this;
    const other = this.jobs.add(queue, job);
    if (other !== undefined && other !== job.id) this.result.raw(other);
    if (job.delayMs > 0) maintenance.schedule(queue, store.records.firstRank(queue.id + records.DELAYED));
    if (modeOf(job.key) === "throttle") maintenance.schedule(queue, store.wallMs + job.keyWindowMs + RETENTION_SLACK_MS);
    if (job.group.length + job.key.length > 0) this.jobs.groups.schedule(queue);
    return other === undefined;
  }

  #administer(queue: StoredQueue, ref: RecordRef, command: JobCommand): boolean {
    const { store, jobs } = this;
    const job = store.job(ref);
    const list = records.listOf(job);
    switch (command.kind) {
      case "remove":
        if (!includesList(command.lists, list)) return false;
        assert(!records.isRunningList(list), "a running job is canceled, and never removed");
        jobs.remove(queue, ref, { releasesParent: false, isReported: true });
        return true;
      case "retry":
      case "retryEdited":
        if (list < records.FAILED) return false;
        if (command.kind === "retry") jobs.retry(queue, ref, job);
        else jobs.retryEdited(queue, ref, job, command.payload);
        return true;
      case "promote":
        if (records.isWaitingForChildren(job)) return false;
        if (list === records.DELAYED) jobs.requeue(queue, ref, job, 0);
        else if (list === records.BLOCKED) jobs.block(queue, command.id, job, 0);
        return list === records.DELAYED || list === records.BLOCKED;
      case "cancel":
        if (list < records.ACTIVE) jobs.finish(queue, ref, job, records.CANCELED);
        else if (list === records.ACTIVE) {
          // It keeps its slots until its run ends, so that no limit is exceeded while the handler winds down.
          store.saveJob(queue, ref, { ...job, list: queue.id + records.CANCELING });
          store.listener?.onRunCanceled(queue.prefixText);
        }
        return list <= records.CANCELING;
    }
  }

  #register(queue: StoredQueue, { lease, serial, lastToken, isClosing, info }: WorkerRegistration): void {
    const { store } = this;
    const previous = store.findLiveWorker(queue.prefix, lease);
    if (previous !== undefined && serial <= previous.serial) return;
    const { id, startedAt } = previous ?? { id: store.records.sequence + 1, startedAt: store.wallMs };
    const position = { list: LEASED_RECORDS, rank: leaseHigh(lease), tiebreak: leaseLow(lease) };
    const worker = { ...position, id, serial, isClosing, isUnconfirmed: false, startedAt, info };
    store.records.put(store.workerKey(queue.prefix, lease), records.encodeWorker(worker));
    // The worker never received the claims above `lastToken`.
    for (let i = 0; i < QUEUE_BATCHES_IN_FLIGHT_MAX * QUEUE_BATCH_JOBS_MAX; i++) {
      const ref = store.anyJobOf(queue, worker, lastToken + 1);
      if (ref === 0) break;
      this.jobs.requeue(queue, ref, store.job(ref), 0);
    }
  }

  #confirm({ prefix }: StoredQueue, lease: string, isConfirmed: boolean): boolean {
    const { store } = this;
    const worker = store.findLiveWorker(prefix, lease);
    if (worker === undefined || worker.isUnconfirmed !== isConfirmed) return false;
    store.records.put(store.workerKey(prefix, lease), records.encodeWorker({ ...worker, isUnconfirmed: !isConfirmed }));
    return true;
  }

  #report(queue: StoredQueue, report: RunReport): void {
    const { store, jobs, result } = this;
    const receipt = jobs.receipts.find(queue.prefix, report);
    if (receipt !== undefined) return result.raw(receipt);
    const command = { lease: report.lease, serial: 0, acks: [report], maxJobs: 0, maxBytes: 0, wantsPoisonJobs: false };
    if (this.#ackAndClaim(queue, command)[0] === "lost") return;
    const fits = (bytes: number): boolean =>
      !this.admission.checkSpace(queue, bytes) &&
      !store.data.checkUsageGrowth(recordKey(queue.prefix, records.TAG_QUEUE), { keys: 1, bytes }, store.context.user);
    jobs.receipts.add(queue, report, result.written(), fits);
  }

  #ackAndClaim(queue: StoredQueue, command: AckAndClaim): readonly AckResult[] {
    const { store, result } = this;
    const { acks } = command;
    const workerRef = store.records.find(store.workerKey(queue.prefix, command.lease));
    assert(workerRef !== 0, "an ackAndClaim is admitted only for a live worker");
    const worker = store.worker(workerRef);
    assert(worker.list === LEASED_RECORDS, "a dead worker neither acknowledges nor claims");
    const activity = { started: 0, waitedMs: 0, completed: 0, failed: 0 };
    const ackResults = acks.map((ack) => this.#acknowledge(queue, worker, ack));
    for (const each of ackResults) {
      if (each === "completed") activity.completed++;
      else if (each === "retried" || each === "failed") activity.failed++;
    }
    beginAckAndClaimResult(result, ackResults);
    if (queue.bullmq !== undefined && command.maxJobs > 0) this.jobs.promoteDue(queue);
    this.maintenance.retention.trim(queue, 2 * acks.length);
    this.maintenance.retention.trimToUsageLimits(queue, QUEUE_MAINTENANCE_STEP_JOBS + acks.length, this.store.context.user);
    if (command.serial > worker.serial && !worker.isClosing && store.context.supersededBytes < ENTRY_SUPERSEDED_BYTES_MAX)
      this.#claim(queue, worker, command, activity);
    if (activity.started > 0) store.records.replace(workerRef, records.encodeWorker(worker, command.serial));
    endAckAndClaimResult(result, {
      hasMore: this.countClaimable(queue, records.READY) > 0,
      hasPoisonJobs: this.countClaimable(queue, records.POISON) > 0,
    });
    store.listener?.onActivity(queue.prefixText, store.wallMs, activity);
    return ackResults;
  }

  /** Returns how many claims a pause and the queue's concurrency allow now. It can be negative. */
  countFreeSlots(queue: StoredQueue): number {
    const { paused, globalConcurrency } = queue.settings;
    return paused === 1 ? 0 : globalConcurrency - this.store.count(queue, records.ACTIVE, records.CANCELING);
  }

  /** Returns how many claims the queue's own limits allow now. */
  allowance(queue: StoredQueue): number {
    const slots = this.countFreeSlots(queue);
    return slots <= 0 ? 0 : Math.max(0, Math.min(slots, claimAllowance(this.store, queue)));
  }

  #claim(queue: StoredQueue, worker: records.WorkerRecord, command: AckAndClaim, activity: RunCounts): void {
    const { store, jobs, result } = this;
    const { maxJobs, maxBytes, wantsPoisonJobs } = command;
    const list = wantsPoisonJobs ? records.POISON : records.READY;
    const count = Math.min(maxJobs, this.allowance(queue));
    const end = result.length + maxBytes;
    this.claimEach(queue, list, count, (ref, group) => {
      const id = store.nameOf(queue, ref);
      const job = store.job(ref);
      const spareBytes = end - result.length - CLAIM_FIXED_BYTES - id.length - job.group.length - job.options.length;
      const payload = store.payload(queue, id, job);
      const bytes = payload.length + job.progress.length;
      // A large payload that does not fit is looked up later, unless the next ackAndClaim could return it.
      if (bytes > spareBytes && (spareBytes < 0 || (activity.started > 0 && bytes < maxBytes / 2))) return false;
      jobs.claim(queue, ref, job, worker.id, group);
      // That lookup is also how the worker learns that a child has failed.
      const mustFail = job.extension !== undefined && job.extension.failedChild.length > 0;
      writeClaim(result, id, job, bytes <= spareBytes && !mustFail ? payload : undefined);
      activity.started++;
      activity.waitedMs += Math.max(0, job.startedAt - job.readyAt);
      return true;
    });
    if (activity.started === 0) return;
    assert(activity.started <= maxJobs && result.length <= end, "a worker gets no more jobs and bytes than it has asked for");
    logClaims(store, queue, activity.started);
  }

  /** Offers up to `count` jobs in their order, until `tryClaim` returns false. `list` is READY or POISON. */
  claimEach(
    queue: StoredQueue,
    list: number,
    count: number,
    tryClaim: (ref: RecordRef, group: Group | undefined) => boolean,
  ): void {
    const { store, jobs } = this;
    const { turn } = queue;
    let ungroupedRuns = count === 0 ? 0 : jobs.groups.countUngroupedRuns(queue, list);
    let claimed = 0;
    for (let steps = 0; claimed < count && steps < count + QUEUE_MAINTENANCE_STEP_JOBS; steps++) {
      const first = store.records.seek(queue.id + list);
      const firstGroup = store.records.seek(queue.id + records.READY_GROUPS + list);
      const group = firstGroup === 0 ? undefined : this.#groupIfNext(queue, firstGroup, first, ungroupedRuns);
      const ref = group === undefined ? first : jobs.groups.firstJobOf(queue, group);
      // The default limits have changed, and maintenance has not reached this group yet.
      if (group !== undefined && (ref === 0 || !jobs.groups.mayStart(queue, group))) {
        jobs.groups.save(queue, group, "fields");
        continue;
      }
      if (ref === 0 || !tryClaim(ref, group)) break;
      if (group === undefined && firstGroup !== 0) queue.turn = store.records.sequence;
      if (group === undefined) ungroupedRuns++;
      claimed++;
    }
    if (claimed === 0) return;
    const { paused, globalConcurrency } = queue.settings;
    const running = store.count(queue, records.ACTIVE, records.CANCELING);
    assert(paused === 0, "no job of a paused queue is claimed");
    assert(running <= globalConcurrency, "a claim never exceeds the queue's concurrency");
    if (queue.turn !== turn) store.saveQueue(queue);
  }

  /** Returns the group if it precedes the first job without a group. Such jobs take turns like one more group. */
  #groupIfNext(queue: StoredQueue, groupRef: RecordRef, jobRef: RecordRef, ungroupedRuns: number): Group | undefined {
    const group = this.jobs.groups.at(queue, groupRef);
    const priority = jobRef === 0 ? Number.POSITIVE_INFINITY : this.store.records.header(jobRef).rank;
    const rank = this.jobs.groups.rankOf(priority, ungroupedRuns);
    return (group.rank === rank ? group.tiebreak < queue.turn : group.rank < rank) ? group : undefined;
  }

  #acknowledge(queue: StoredQueue, worker: records.WorkerRecord, ack: Ack): AckResult {
    const { store, jobs } = this;
    const ref = store.findClaimed(queue, worker, ack);
    if (ref === 0) return "lost";
    const { outcome, value, delayMs } = ack;
    const job = store.job(ref);
    assert(job.workerId === worker.id && job.token === ack.token, "only the holder of a claim ends its run");
    job.wasStalled = false;
    if (records.listOf(job) === records.CANCELING) {
      jobs.finish(queue, ref, job, records.CANCELED);
      return "canceled";
    }
    if (outcome === "complete") {
      job.attemptsMade = records.incremented(job.attemptsMade);
      job.result = value;
      jobs.finish(queue, ref, job, records.COMPLETED, this.admitsResult(ref, value.length - job.extraBytes));
      return "completed";
    }
    if (outcome === "release" || outcome === "defer") {
      if (outcome === "defer") job.deferrals = records.incremented(job.deferrals);
      jobs.requeue(queue, ref, job, delayMs);
      return "released";
    }
    return this.#recordFailure(queue, ref, job, ack);
  }

  #recordFailure(queue: StoredQueue, ref: RecordRef, job: records.JobRecord, ack: Ack): "retried" | "failed" {
    const { jobs } = this;
    const { outcome, value, delayMs } = ack;
    // A job that is given up without an error was not attempted.
    if (outcome === "fail" || value.length > 0) job.attemptsMade = records.incremented(job.attemptsMade);
    const isFinal = outcome === "giveUp" || job.attemptsMade >= job.maxAttempts;
    this.recordError(queue, ref, job, ack, isFinal);
    if (isFinal) jobs.finish(queue, ref, job, records.FAILED);
    else jobs.requeue(queue, ref, job, delayMs);
    return isFinal ? "failed" : "retried";
  }

  /** An error can be many times larger than its job, so it is added to `job` only if there is space. */
  recordError(
    queue: StoredQueue,
    ref: RecordRef,
    job: records.JobRecord,
    error: Pick<Ack, "value" | "stack">,
    isFinal: boolean,
  ): void {
    const { store, jobs } = this;
    const { value, stack } = error;
    const bytes = value.length + stack.length;
    const hasSpace = isFinal
      ? store.data.budget.spareBytes(FAILED_JOBS) >= bytes
      : !this.admission.checkSpace(queue, bytes) && !jobs.shares.isShortOfSpace(queue, job.group);
    if (value.length > 0 && hasSpace && this.#isWithinUsageLimits(ref, bytes)) {
      job.errors = records.appendError(job.errors, { startedAt: job.startedAt, failedAt: store.jobClockMs, cause: value });
      job.stack = stack;
    }
  }

  /** Returns whether a job that completes, and thereby grows by this much, can be retained. */
  admitsResult(ref: RecordRef, bytes: number): boolean {
    return bytes <= 0 || (admitsResult(this.store.data.budget, bytes) && this.#isWithinUsageLimits(ref, bytes));
  }

  /** Returns whether a job may grow by this much. */
  admitsGrowth(queue: StoredQueue, ref: RecordRef, bytes: number): boolean {
    return bytes <= 0 || (!this.admission.checkSpace(queue, bytes) && this.#isWithinUsageLimits(ref, bytes));
  }

  /** Returns false if the progress does not fit. A full queue must not fail the jobs that drain it. */
  #setProgress(queue: StoredQueue, { id, value }: ProgressReport): boolean {
    const ref = this.store.findJob(queue.prefix, id);
    assert(ref !== 0, "progress is admitted only for a job that exists");
    const job = this.store.job(ref);
    if (!this.admitsGrowth(queue, ref, value.length - job.progress.length)) return false;
    this.store.emit(queue, "progress", id, { value });
    job.progress = value;
    this.store.saveJob(queue, ref, job);
    return true;
  }

  #isWithinUsageLimits(ref: RecordRef, growthBytes: number): boolean {
    const { data, records: all, context } = this.store;
    if (!data.usageCounters.isActive) return true;
    return data.checkUsageGrowth(all.key(ref), { keys: 0, bytes: growthBytes }, context.user) === undefined;
  }

  #advanceSchedule(queue: StoredQueue, step: ScheduleStep): boolean {
    const { store, admission } = this;
    const schedule = this.#schedules.find(queue.prefix, step.name);
    if (schedule?.version !== step.version || step.handledUntil < schedule.handledUntil) return false;
    const definition = definitionOf(schedule);
    const add = toScheduledAdd(definition, step.jobId);
    let skipReason: SkipReason;
    if (step.jobId.length > 0) {
      // An occurrence that was already due when the last job was added has been missed. It does not overlap that job.
      const overlaps = step.handledUntil > schedule.lastFiredAt && store.isUnfinished(queue, schedule.lastJob);
      if (overlaps && !definition.allowsOverlap && !store.findCanceling(queue, schedule.lastJob)) skipReason = "overlap";
      else if (admission.check(queue.prefix, add) ?? admission.checkUsageLimits(queue.prefix, add, schedule.user))
        skipReason = "full";
      else this.jobs.add(queue, add);
    }
    this.#schedules.advance(queue, schedule, step, skipReason);
    return true;
  }

  /** Returns true once no record is left. With its settings reset, the queue is then removed like any unused one. */
  deleteSome(queue: StoredQueue, releasesParents: boolean): boolean {
    const { records: all } = this.store;
    for (let i = 0; i < QUEUE_BATCH_JOBS_MAX; i++) {
      // Schedules go first, because they add jobs. Deleting a job can move another to an earlier list.
      const schedule = all.seek(queue.id + records.SCHEDULES);
      let list = records.READY;
      while (list <= records.FAMILIES && all.countOf(queue.id + list) === 0) list++;
      const ref = list > records.FAMILIES ? 0 : all.seek(queue.id + list);
      if (schedule !== 0) this.#schedules.remove(queue, schedule);
      else if (ref !== 0 && list <= records.CANCELED) this.jobs.delete(queue, ref, releasesParents);
      else if (ref !== 0) all.delete(ref);
      else {
        const isBullmq = queue.bullmq !== undefined;
        queue.settings = DEFAULT_SETTINGS;
        queue.bullmq = undefined;
        if (isBullmq) this.store.listener?.onEventsTrimmed(queue.prefixText, 0);
        // It outlasts this command if it has workers.
        if (releasesParents) this.store.saveQueue(queue);
        return true;
      }
    }
    return false;
  }
}

/** Returns whether adding this job changes no timer and no other job. */
function isPlain({ bullmq }: StoredQueue, { id, key, group, parent }: ExtendedJob): boolean {
  return bullmq !== undefined && id.length + key.length + group.length + parent.length === 0;
}
