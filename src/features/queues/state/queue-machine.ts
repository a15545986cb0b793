/** Dispatches the commands of queues (queue-command.ts). One that has passed its checks (queue-admission.ts) cannot fail. */
import { ByteWriter, EMPTY_BYTES } from "../../../core/bytes.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { splitRecordKey, recordKey } from "../../../core/kv/unversioned/record-format.ts";
import { adaptClaimLog, expireClaims, holdClaims } from "./runs/claim-rate-limit.ts";
import { beginAckAndClaimResult } from "../commands/ack-and-claim-result.ts";
import { JobTransitions } from "./jobs/job-transitions.ts";
import { QueueAdmission } from "./policies/queue-admission.ts";
import { type QueueCommand, type EventCommand, type QueueDeletion, opensQueue } from "../commands/queue-command.ts";
import * as records from "./records/queue-records.ts";
import { includesSettings, type StoredSettings, toInitialSettings } from "../commands/queue-settings.ts";
import { QueueStore, type StoredQueue } from "./records/queue-store.ts";
import { QueueMaintenance } from "./queue-maintenance.ts";
import { StoredSchedules } from "./policies/stored-schedules.ts";
import { QUEUE_BATCH_JOBS_MAX, QUEUE_MAINTENANCE_STEP_JOBS } from "../limits.ts";
import type { FeatureMachine, TxnMachine, RecordContext } from "../../../core/kv/state/feature-machine.ts";
import type { SpaceKind } from "../../../core/kv/unversioned/space-budget.ts";
import { COMPLETED_JOBS, FAILED_JOBS, UNFINISHED_JOBS } from "./policies/queue-budget.ts";
import { assert } from "../../../core/assert.ts";
import type { CommandRejection } from "../../../core/kv/rejections.ts";
import type { Codec } from "../../../core/kv/declarations/layout.ts";
import { JOB_STATUS, LOG_RESULT } from "../commands/job-commands.ts";
import type { QueueOpening } from "../commands/job-layouts.ts";
import { JobAdds } from "./jobs/job-adds.ts";
import { JobChanges } from "./jobs/job-changes.ts";
import { JobClaims } from "./runs/job-claims.ts";
import { JobImports } from "./jobs/job-imports.ts";
import { JobLogs } from "./jobs/job-logs.ts";
import { QueueWorkers } from "./runs/queue-workers.ts";
import { RunEndings } from "./runs/run-endings.ts";
import type { StandingClaims } from "./runs/standing-claims.ts";
import { ScheduleChanges } from "./policies/schedule-changes.ts";

/** One per state machine. */
export class QueueMachine implements FeatureMachine<QueueCommand>, TxnMachine<QueueCommand> {
  readonly recordTypes: readonly number[] = records.QUEUE_RECORD_TYPES;
  readonly spaceKinds: readonly SpaceKind[] = [UNFINISHED_JOBS, COMPLETED_JOBS, FAILED_JOBS];
  readonly store: QueueStore;
  readonly jobs: JobTransitions;
  readonly maintenance: QueueMaintenance;
  readonly claims: JobClaims;
  readonly standingClaims: StandingClaims;
  readonly #admission: QueueAdmission;
  readonly #adds: JobAdds;
  readonly #changes: JobChanges;
  readonly #logs: JobLogs;
  readonly #imports: JobImports;
  readonly #endings: RunEndings;
  readonly #workers: QueueWorkers;
  readonly #schedules: StoredSchedules;
  readonly #scheduleChanges: ScheduleChanges;
  /** The body of the last command's result. */
  readonly #result = new ByteWriter();

  constructor(context: RecordContext) {
    const store = (this.store = new QueueStore(context));
    const jobs = (this.jobs = new JobTransitions(store));
    this.maintenance = new QueueMaintenance(store, jobs);
    this.claims = new JobClaims(store, jobs);
    this.#adds = new JobAdds(store, jobs);
    this.#changes = new JobChanges(store, jobs);
    this.#logs = new JobLogs(store, jobs.flows.families);
    this.#imports = new JobImports(store, jobs, this.#logs);
    this.#endings = new RunEndings(store, jobs, this.maintenance.retention);
    this.#workers = new QueueWorkers(store, jobs, this.claims, this.#endings, this.maintenance.retention);
    this.standingClaims = this.#workers.standingClaims;
    this.maintenance.onChanged = (queue) => this.standingClaims.onQueueChanged(queue);
    this.#schedules = new StoredSchedules(store);
    this.#admission = new QueueAdmission(store, jobs, this.#adds, this.#schedules);
    this.#scheduleChanges = new ScheduleChanges(store, this.#schedules, this.#adds, this.#admission);
  }

  apply(prefix: Uint8Array, command: QueueCommand): void {
    const { context } = this.store;
    const rejection = this.#admission.check(prefix, command);
    if (rejection !== undefined) return context.reject(rejection.code, rejection.lease, rejection.max);
    const excess = this.#admission.checkUsageLimits(prefix, command, context.user);
    if (excess !== undefined) return context.rejectExcess(excess);
    context.respond(this.#run(prefix, command), this.#result);
    this.#finish();
  }

  beginTxn(): void {
    this.#admission.resetTxn();
  }

  checkInTxn(prefix: Uint8Array, command: QueueCommand): CommandRejection | undefined {
    return this.#admission.checkInTxn(prefix, command);
  }

  growthInTxn(prefix: Uint8Array, command: QueueCommand): ReturnType<TxnMachine["growthInTxn"]> {
    const growth = this.#admission.growthOf(prefix, command, true);
    return growth && { ...growth, key: recordKey(prefix, records.TAG_QUEUE) };
  }

  runInTxn(prefix: Uint8Array, command: QueueCommand): boolean | Uint8Array {
    if (this.#run(prefix, command)) return true;
    const isAbsorbed = command.kind === "add" && this.#result.length > 0;
    return isAbsorbed ? this.#result.written() : false;
  }

  endTxn(): void {
    this.#admission.resetTxn();
    this.#finish();
  }

  onTimer(ref: RecordRef): void {
    const { type } = this.store.records.header(ref);
    if (type === records.TYPE_QUEUE) this.maintenance.onTimer(ref);
    else if (type === records.TYPE_RANKING) this.maintenance.onGroupTimer(ref);
    else expireClaims(this.store, ref);
  }

  onEntryEnd(): void {
    this.standingClaims.serveAll((queue) => this.maintenance.afterChange(queue, undefined));
    this.store.saveCounters();
  }

  onLeaseRemoved(lease: string, cause: "expiry" | "revocation"): void {
    const ref = this.store.findWorkerOfLease(lease);
    if (ref !== 0) this.maintenance.stalledJobs.endWorker(ref, cause);
  }

  prefixOfLease(lease: string): Uint8Array | undefined {
    const ref = this.store.findWorkerOfLease(lease);
    return ref === 0 ? undefined : splitRecordKey(this.store.records.key(ref)).prefix;
  }

  /** Ends a command or a transaction. */
  #finish(): void {
    this.#adds.releaseParents();
    this.store.callerMs = undefined;
  }

  /** Writes the body of the result. Returns whether the command had an effect, or for a deletion, whether it is complete. */
  #run(prefix: Uint8Array, command: QueueCommand): boolean {
    const { store } = this;
    this.#result.length = 0;
    if (command.kind === "publish" || command.kind === "trimEvents") {
      store.emitCommand(prefix, command);
      return true;
    }
    store.callerMs = "nowMs" in command ? command.nowMs : undefined;
    const { supersededBytes } = store.records;
    const queue = opensQueue(command) ? this.#open(prefix, command) : store.findQueue(prefix);
    if (queue === undefined) return this.#respondWithoutQueue(command);
    const succeeded = this.#runOn(queue, command);
    if (command.kind === "add" && succeeded && supersededBytes === store.records.supersededBytes)
      this.maintenance.afterAdd(queue, command);
    else this.maintenance.afterChange(queue, "lease" in command ? command.lease : undefined);
    return succeeded;
  }

  #runOn(queue: StoredQueue, command: Exclude<QueueCommand, EventCommand>): boolean {
    switch (command.kind) {
      case "add": {
        const { isAdded, id } = this.#adds.add(queue, command);
        if (id.length > 0) this.#result.raw(id);
        return isAdded;
      }
      case "ackAndClaim":
        if (command.maxJobs > 0 && command.lockMs === undefined) this.maintenance.stalledJobs.stallAbandoned(queue);
        this.#workers.ackAndClaim(queue, command, this.#result);
        return true;
      case "report":
        this.#workers.report(queue, command, this.#result);
        return true;
      case "register":
        this.#workers.register(queue, command);
        return true;
      case "confirm":
        return this.#workers.confirm(queue, command.lease, command.isConfirmed);
      case "renewLock":
        return this.#endings.renewLock(queue, command);
      case "withdrawClaim":
        return this.standingClaims.withdraw(queue, command);
      case "stall":
        return this.maintenance.stalledJobs.stall(queue, command.id);
      case "holdClaims":
        return holdClaims(this.store, queue, command.forMs);
      case "requeue":
      case "remove":
      case "update":
      case "progress":
      case "cancel":
      case "detach":
        return this.#respond(JOB_STATUS, this.#changes.apply(queue, command)) === "done";
      case "log":
        return this.#respond(LOG_RESULT, this.#logs.apply(queue, command)).status === "done";
      case "importJob":
      case "importChild":
        return this.#imports.apply(queue, command);
      case "removeKey":
        return this.jobs.removeKey(queue, command.key, command.id);
      case "configureGroup":
      case "pauseGroup":
        this.jobs.groups.configure(queue, command);
        return true;
      case "configure":
        this.store.reserveJobNumbers(queue, command.reservedNumbers);
        this.maintenance.retention.trim(queue, QUEUE_MAINTENANCE_STEP_JOBS);
        return true;
      case "delete":
        return this.#deleteSome(queue, command);
      default:
        return this.#scheduleChanges.apply(queue, command);
    }
  }

  #respond<T>(codec: Codec<T>, value: T): T {
    codec.write(this.#result, value);
    return value;
  }

  /** Responds as an empty queue would. A command whose result is a boolean ignores the body. */
  #respondWithoutQueue(command: QueueCommand): boolean {
    if (command.kind === "ackAndClaim")
      beginAckAndClaimResult(
        this.#result,
        command.acks.map(({ lock }) => (lock === undefined ? "lost" : "missing")),
      );
    else if (command.kind === "log") LOG_RESULT.write(this.#result, { status: "missing", rows: 0, isTruncated: false });
    else JOB_STATUS.write(this.#result, "missing");
    return command.kind === "delete";
  }

  #open(prefix: Uint8Array, { settings, initialSettings, wantsEvents }: QueueOpening): StoredQueue {
    const queue = this.store.findOrCreateQueue(prefix, initialSettings);
    if (wantsEvents && !queue.emitsEvents) {
      queue.emitsEvents = true;
      this.store.saveQueue(queue);
    }
    if (settings !== undefined && !includesSettings(queue.settings, settings)) this.#reconfigure(queue, settings);
    return queue;
  }

  #reconfigure(queue: StoredQueue, settings: Partial<StoredSettings>): void {
    const previous = queue.settings;
    const { groupConcurrency, groupRateMax, groupRateWindowMs } = previous;
    queue.settings = { ...queue.settings, ...settings };
    const hasGroups = this.store.count(queue, records.READY_GROUPS, records.IDLE_GROUPS) > 0;
    if (hasGroups && !includesSettings(queue.settings, { groupConcurrency, groupRateMax, groupRateWindowMs }))
      queue.refreshFrom = EMPTY_BYTES;
    this.store.saveQueue(queue);
    adaptClaimLog(this.store, queue, previous);
  }

  /** Returns true once no record is left. */
  #deleteSome(queue: StoredQueue, deletion: QueueDeletion): boolean {
    const { records: all } = this.store;
    for (let i = 0; i < QUEUE_BATCH_JOBS_MAX; i++) {
      // Schedules go first, because they add jobs. Deleting a job can move another to an earlier list.
      const schedule = all.seek(queue.id + records.SCHEDULES);
      let list = records.READY;
      while (list <= records.FAMILIES && all.countOf(queue.id + list) === 0) list++;
      const ref = list > records.FAMILIES ? 0 : all.seek(queue.id + list);
      if (schedule !== 0) this.#schedules.remove(queue, schedule);
      else if (ref !== 0 && list <= records.CANCELED) this.jobs.delete(queue, ref, deletion.releasesParent);
      else if (ref !== 0) all.delete(ref);
      else {
        this.#reset(queue, deletion);
        return true;
      }
    }
    return false;
  }

  /** Unless it has workers, the queue is then removed like any unused one. */
  #reset(queue: StoredQueue, { isForced, initialSettings }: QueueDeletion): void {
    const { store } = this;
    const hasWorkers = store.countWorkers(queue) > 0;
    assert(isForced === true || !hasWorkers, "only a forced deletion is admitted while the queue has workers");
    queue.settings = toInitialSettings(hasWorkers ? initialSettings : undefined);
    queue.lastNumber = 0;
    queue.evictions = undefined;
    store.deleteIfPresent(recordKey(queue.prefix, records.TAG_CLAIM_LOG));
    store.saveQueue(queue);
    if (queue.emitsEvents) store.listener?.onEventsTrimmed(queue.prefixText, 0);
  }
}
