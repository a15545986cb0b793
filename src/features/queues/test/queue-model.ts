/**
 * A reference model of one queue, made of arrays and maps. It shares no logic with the state machine, and knows nothing
 * about space, sequence numbers or timers.
 */
import {
  isFinished,
  isInBacklog,
  isRunning,
  isSuccessor,
  keyOf,
  MODEL_STATES,
  urgencyOf,
  type ModelJob,
  type ModelState,
} from "./model-job.ts";
import { AddModel } from "./add-model.ts";
import { checkChange, runChange, runLog } from "./change-model.ts";
import { childrenIn, type FlowModel } from "./flow-model.ts";
import { runImport } from "./import-model.ts";
import type { ImportCommand } from "../commands/import-commands.ts";
import { RateModel } from "./rate-model.ts";
import { mapKey } from "../../../core/bytes.ts";
import type { AckResult } from "../commands/ack-and-claim-result.ts";
import { decodeDefinition, type QueueCommand, type ScheduleStep, opensQueue } from "../commands/queue-command.ts";
import {
  DEFAULT_SETTINGS,
  type StoredSettings,
  type RateSettings,
  includesSettings,
  toInitialSettings,
} from "../commands/queue-settings.ts";
import type { SkipReason } from "../state/policies/stored-schedules.ts";
import { GroupModel } from "./group-model.ts";
import type { Line } from "./model-queue.ts";
import type { AddCommand, JobCommand, ProgressReport } from "../commands/job-commands.ts";
import type { Ack, AckAndClaim, RunCommand, RunRetention } from "../commands/run-commands.ts";
import type { JobPlacement } from "../commands/job-layouts.ts";
import { AFTER_CHILDREN } from "../state/records/queue-records.ts";

interface ModelWorker {
  serial: number;
  isClosing: boolean;
  isConfirmed: boolean;
  info: string;
}

interface ModelSchedule {
  definition: Uint8Array;
  isPaused: boolean;
  /** Undefined after a change, until the machine's choice is adopted. */
  version: number | undefined;
  dueAt: number;
  handledUntil: number;
  lastFiredAt: number;
  lastJob: string;
  skipped: number;
  lastSkipReason: SkipReason;
}

/** What the model cannot know, and takes from the machine. */
interface MachineChoices {
  /** Without space, progress is dropped and an occurrence is skipped. */
  readonly hasSpace: boolean;
  /** The order in which a deletion of the queue has removed its unfinished jobs. */
  readonly endedJobs: Iterable<string>;
}

export type WorkerEnd = "expiry" | "revocation" | "restore";

type RunName = Pick<ProgressReport, "id" | "token">;

const EMPTY = new Uint8Array(0);

export class QueueModel {
  readonly groups: GroupModel = new GroupModel(this);
  readonly schedules: Map<string, ModelSchedule> = new Map();
  readonly adds: AddModel = new AddModel(this);
  readonly rate: RateModel = new RateModel(this);
  readonly prefix: string;
  readonly flows: FlowModel;
  /** By lease and token. They expire like throttles. */
  readonly receipts: Map<string, { readonly result: AckResult; readonly until: number }> = new Map();
  readonly jobs: Map<string, ModelJob> = new Map();
  readonly workers: Map<string, ModelWorker> = new Map();
  settings: StoredSettings = DEFAULT_SETTINGS;
  standingClaim: { readonly command: AckAndClaim; readonly until: number } | undefined;
  wallMs = 0;
  clockMs = 0;
  #counter = 0;

  constructor(prefix: string, flows: FlowModel) {
    this.prefix = prefix;
    this.flows = flows;
    flows.queues.set(prefix, this);
  }

  /** The clock of timestamps and delays. */
  get jobMs(): number {
    return this.flows.callerMs ?? this.wallMs;
  }

  /** Whether there is anything to store. */
  get exists(): boolean {
    const { jobs, workers, schedules, receipts, adds } = this;
    const hasRecords =
      [jobs, workers, schedules, receipts, adds.heldKeys].some(({ size }) => size > 0) || this.groups.describe().length > 0;
    return hasRecords || adds.lastNumber > 0 || !includesSettings(this.settings, DEFAULT_SETTINGS);
  }

  /** Returns the jobs in the order in which they leave this state. Running jobs are in the order of their tokens. */
  list(state: ModelState): ModelJob[] {
    const jobs = [...this.jobs.values()].filter((job) => job.state === state);
    if (state === "ready" || state === "poison") return jobs.sort((a, b) => urgencyOf(a) - urgencyOf(b) || a.order - b.order);
    if (state === "grouped") return jobs.sort((a, b) => a.group.localeCompare(b.group) || a.order - b.order);
    return jobs.sort((a, b) => (state === "delayed" || state === "blocked" ? a.dueAt - b.dueAt : 0) || a.since - b.since);
  }

  running(): ModelJob[] {
    return [...this.list("active"), ...this.list("canceling")];
  }

  lineOf({ stalls, maxStalls }: ModelJob): Line {
    return stalls > 0 && stalls <= maxStalls && (stalls >= 2 || stalls === maxStalls) ? "poison" : "ready";
  }

  /** Does what time has made due. */
  maintain(): void {
    this.rate.expire();
    if (this.settings.promotesOnClaim === 0) this.#promoteDue();
    this.groups.update();
  }

  /** Precedes a claim, and an immediate retry. */
  promoteOnClaim(): void {
    if (this.settings.promotesOnClaim === 1) this.#promoteDue();
    this.groups.update();
  }

  #promoteDue(): void {
    for (const job of this.list("delayed")) if (job.dueAt <= this.jobMs) this.enqueue(job, 0);
  }

  retentionOf(
    state: ModelState,
    settings: StoredSettings = this.settings,
  ): { readonly maxCount: number; readonly maxAgeMs: number } {
    const { completedMaxCount, completedMaxAgeMs, failedMaxCount, failedMaxAgeMs } = settings;
    const [maxCount, maxAgeMs] =
      state === "completed" ? [completedMaxCount, completedMaxAgeMs] : [failedMaxCount, failedMaxAgeMs];
    return { maxCount: maxAgeMs === 0 ? 0 : maxCount, maxAgeMs };
  }

  isExpired(job: ModelJob, settings?: StoredSettings): boolean {
    return isFinished(job) && job.finishedAt + this.retentionOf(job.state, settings).maxAgeMs <= this.wallMs;
  }

  /** Returns the range of the number of jobs that may be claimed, with one per group. The rate limit may round toward fewer. */
  countClaimable(line: Line, ownLimit?: RateSettings): { readonly min: number; readonly max: number } {
    const { paused, globalConcurrency } = this.settings;
    const waiting = this.list(line).length + this.groups.firstJobs(line).length;
    const count = paused === 1 ? 0 : Math.min(waiting, globalConcurrency - this.running().length);
    const { min, max } = this.rate.allowance(ownLimit);
    return { min: Math.max(0, Math.min(count, min)), max: Math.max(0, Math.min(count, max)) };
  }

  /** Returns the code of the rejection, apart from those of a registration's lease. */
  check(command: QueueCommand, isInTxn: boolean): string | undefined {
    const job = "id" in command ? this.jobs.get(mapKey(command.id)) : undefined;
    switch (command.kind) {
      case "add":
        return this.adds.check(command, isInTxn);
      case "pauseSchedule":
      case "runSchedule": {
        const schedule = this.schedules.get(mapKey(command.name));
        return schedule && command.kind === "runSchedule" ? this.check(addOf(schedule, command.jobId), false) : undefined;
      }
      case "ackAndClaim":
        if (isInTxn) return this.#checkClaim(command.lease, command.acks[0]!);
        return command.lease === undefined || this.workers.has(command.lease) ? undefined : "leaseNotFound";
      case "report":
        return this.workers.has(command.lease) || this.#findReceipt(command) !== undefined ? undefined : "leaseNotFound";
      case "progress":
        return command.lease === undefined ? undefined : this.#checkClaim(command.lease, command);
      case "delete":
        return this.workers.size > 0 && !command.isForced ? "queueHasWorkers" : undefined;
      default:
        return job && checkChange(this, job, command);
    }
  }

  /** Returns the command's result, or undefined if that is left open. Of an ackAndClaim, it runs only the acks. */
  run(command: QueueCommand, choices: MachineChoices = { hasSpace: true, endedJobs: [] }): unknown {
    this.flows.callerMs = "nowMs" in command ? command.nowMs : undefined;
    if (opensQueue(command)) {
      if (!this.exists) this.#configure(toInitialSettings(command.initialSettings));
      if (command.settings !== undefined) this.#configure(command.settings);
    }
    const result = this.#run(command, choices);
    for (const schedule of this.schedules.values()) if (schedule.isPaused) schedule.dueAt = Infinity;
    this.groups.update();
    return result;
  }

  acknowledge(lease: string | undefined, ack: Ack): AckResult {
    const job = ack.lock === undefined ? this.#findClaimed(lease, ack) : this.#findRun(ack);
    if (job === undefined) return ack.lock === undefined ? "lost" : "missing";
    const result = checkChildren(job, ack) ?? this.#checkLock(job, ack) ?? this.#acknowledge(job, ack);
    this.groups.update();
    return result;
  }

  report(report: Ack & { readonly lease: string }): AckResult {
    const earlier = this.#findReceipt(report);
    if (earlier !== undefined) return earlier;
    const result = this.acknowledge(report.lease, report);
    if (result !== "lost") this.receipts.set(`${report.lease}${report.token}`, { result, until: this.wallMs + 300_000 });
    return result;
  }

  #findReceipt({ lease, token }: { readonly lease: string; readonly token: number }): AckResult | undefined {
    const receipt = this.receipts.get(`${lease}${token}`);
    return receipt !== undefined && receipt.until > this.wallMs ? receipt.result : undefined;
  }

  claim(job: ModelJob, { lease = "", serial, lock = EMPTY, lockMs, rateLimit }: AckAndClaim, token: number): void {
    this.groups.onClaim(job);
    Object.assign(job, { state: "active", since: ++this.#counter, lease, token, hasStarted: true, holdsSlot: job.group !== "" });
    job.lock = lockMs === undefined ? undefined : { secret: mapKey(lock), until: this.clockMs + lockMs };
    job.attemptsStarted++;
    this.groups.update();
    if (serial !== undefined) this.workers.get(lease)!.serial = serial;
    if (job.failedChild === "") this.rate.onClaim(rateLimit);
  }

  /** Returns whether a worker owns the job. */
  isHeld(job: ModelJob): boolean {
    return isRunning(job) && (job.lock?.until ?? Infinity) > this.clockMs;
  }

  #run(command: QueueCommand, choices: MachineChoices): unknown {
    const job = "id" in command ? this.jobs.get(mapKey(command.id)) : undefined;
    switch (command.kind) {
      case "add":
        return this.adds.add(command);
      case "requeue":
      case "remove":
      case "update":
      case "progress":
      case "cancel":
      case "detach":
        return job === undefined ? "missing" : runChange(this, job, command, choices.hasSpace);
      case "log":
        return runLog(job, command);
      case "importJob":
      case "importChild":
        return job !== undefined && runImport(this, job, command);
      case "removeKey":
        return this.adds.removeKey(keyOf(command.key), mapKey(command.id));
      case "register":
      case "confirm":
      case "ackAndClaim":
      case "report":
      case "renewLock":
      case "withdrawClaim":
      case "stall":
      case "holdClaims":
        return this.#runOfWorker(command, job);
      default:
        return this.#runOfQueue(command, choices);
    }
  }

  #runOfWorker(command: RunCommand, named: ModelJob | undefined): unknown {
    switch (command.kind) {
      case "register": {
        const { lease, serial, isClosing, lastToken } = command;
        if (serial <= (this.workers.get(lease)?.serial ?? -1)) return true;
        this.workers.set(lease, { serial, isClosing, isConfirmed: true, info: mapKey(command.info) });
        for (const job of this.running()) if (job.lease === lease && job.token > lastToken) this.#interrupt(job);
        return true;
      }
      case "ackAndClaim":
        this.#stallAbandoned(command);
        if (
          command.acks.some(({ outcome, delayMs, placement }) => outcome === "retry" && delayMs === 0 && placement !== "delayed")
        )
          this.promoteOnClaim();
        return command.acks.map((ack) => this.acknowledge(command.lease, ack));
      case "report":
        return this.report(command);
      case "confirm": {
        const worker = this.workers.get(command.lease);
        if (worker === undefined || worker.isConfirmed === command.isConfirmed) return false;
        worker.isConfirmed = command.isConfirmed;
        return true;
      }
      case "renewLock":
        if (named === undefined || command.lock.length === 0 || this.#checkLock(named, { ...command, token: 0 })) return false;
        named.lock!.until = this.clockMs + command.lockMs;
        if (command.outlivesWorker) named.lease = "";
        return true;
      case "withdrawClaim":
        return this.#withdrawClaim(command.lease, mapKey(command.lock));
      case "stall":
        if (named === undefined || !isRunning(named) || this.isHeld(named)) return false;
        this.#stall(named, "");
        return true;
      case "holdClaims":
        return this.rate.hold(command.forMs);
    }
  }

  #withdrawClaim(lease: string, lock: string): boolean {
    const standing = this.standingClaim?.command;
    if (standing?.lease === lease && mapKey(standing.lock!) === lock) this.standingClaim = undefined;
    const job = this.list("active").findLast((each) => each.lease === lease);
    if (job?.lock?.secret !== lock) return false;
    job.attemptsStarted--;
    this.#interrupt(job);
    return true;
  }

  #stallAbandoned({ maxJobs, lockMs }: AckAndClaim): void {
    const job = this.list("active").find(({ lease }) => lease === "");
    if (maxJobs === 0 || lockMs !== undefined || job === undefined || this.isHeld(job)) return;
    this.#stall(job, "");
    this.groups.update();
  }

  #stall(job: ModelJob, cause: string): void {
    Object.assign(job, { stalls: job.stalls + 1, wasStalled: true, errors: [...job.errors, cause] });
    this.#interrupt(job, 0, job.lock && "front");
  }

  #runOfQueue(
    command: Exclude<QueueCommand, JobCommand | RunCommand | ImportCommand>,
    { hasSpace, endedJobs }: MachineChoices,
  ): boolean {
    switch (command.kind) {
      case "configureGroup":
        this.groups.get(mapKey(command.name)).ownLimits = command.limits;
        return true;
      case "pauseGroup":
        if (command.forMs === 0 || this.groups.get(mapKey(command.name)).pausedUntil < this.clockMs + command.forMs)
          this.groups.get(mapKey(command.name)).pausedUntil = this.clockMs + command.forMs;
        return true;
      case "upsertSchedule":
        return this.#upsertSchedule(mapKey(command.name), command.definition);
      case "removeSchedule":
        return this.schedules.delete(mapKey(command.name));
      case "pauseSchedule": {
        const schedule = this.schedules.get(mapKey(command.name));
        if (schedule?.isPaused === !command.isPaused) {
          const times = { dueAt: this.wallMs, handledUntil: Math.max(this.wallMs, schedule.handledUntil) };
          Object.assign(schedule, { isPaused: command.isPaused, version: undefined }, times);
        }
        return schedule !== undefined;
      }
      case "runSchedule": {
        const schedule = this.schedules.get(mapKey(command.name));
        if (schedule === undefined || !this.adds.add(addOf(schedule, command.jobId)).isAdded) return schedule !== undefined;
        const last = this.jobs.get(schedule.lastJob);
        if (last === undefined || isFinished(last) || this.#yields(last))
          Object.assign(schedule, { version: undefined, lastFiredAt: this.wallMs, lastJob: mapKey(command.jobId) });
        return true;
      }
      case "advanceSchedule":
        return this.#advanceSchedule(command, hasSpace);
      case "delete":
        for (const id of endedJobs) this.delete(this.jobs.get(id)!, command.releasesParent);
        for (const job of MODEL_STATES.flatMap((state) => this.list(state))) this.delete(job, command.releasesParent);
        for (const collection of [this.groups, this.rate, this.adds.heldKeys, this.receipts, this.schedules]) collection.clear();
        this.adds.lastNumber = 0;
        this.#configure(this.workers.size === 0 ? DEFAULT_SETTINGS : toInitialSettings(command.initialSettings));
        return true;
      case "configure":
        this.adds.lastNumber = Math.max(this.adds.lastNumber, command.reservedNumbers ?? 0);
        return true;
      case "publish":
      case "trimEvents":
        return true;
    }
  }

  #checkLock(job: ModelJob, { lock, token }: Pick<Ack, "lock" | "token">): AckResult | undefined {
    if (lock === undefined || lock.length === 0) return isRunning(job) ? undefined : "wrongState";
    if (!this.isHeld(job)) return "lockMissing";
    return job.lock?.secret === mapKey(lock) && [0, job.token].includes(token) ? undefined : "lockMismatch";
  }

  #acknowledge(job: ModelJob, { outcome, value, delayMs, placement, checksCompletion, retention }: Ack): AckResult {
    if (job.state === "canceling" && outcome === "complete" && checksCompletion) return "canceling";
    if (outcome === "unclaim") job.attemptsStarted--;
    else job.wasStalled = false;
    if (job.state === "canceling") return this.finish(job, "canceled");
    if (outcome === "defer") job.deferrals++;
    if (["defer", "release", "unclaim", "waitForChildren"].includes(outcome)) {
      if (outcome === "waitForChildren") this.waitForChildren(job);
      else this.#interrupt(job, delayMs, placement);
      return "released";
    }
    if (outcome !== "giveUp" || value.length > 0) job.attemptsMade++;
    if (outcome === "complete") {
      job.result = mapKey(value);
      return this.finish(job, "completed", retention);
    }
    if (value.length > 0) job.errors.push(mapKey(value));
    if (outcome === "giveUp" || (outcome === "fail" && job.attemptsMade >= job.maxAttempts))
      return this.finish(job, "failed", retention);
    this.#interrupt(job, delayMs, placement);
    return "retried";
  }

  finish(job: ModelJob, state: "completed" | "failed" | "canceled", retention?: RunRetention): AckResult {
    const isRemoved = retention?.maxCount === 0;
    const isDropped = isRemoved || this.retentionOf(state).maxCount === 0 || job.id === `__d-engine/canceled-${job.token}`;
    Object.assign(job, { isSuperseded: isSuccessor(job), isCharged: false, holdsSlot: false, failedChild: "" });
    Object.assign(job, { state, since: ++this.#counter, finishedAt: this.jobMs });
    if (isDropped) this.jobs.delete(job.id);
    this.#releaseKey(job, state === "canceled");
    this.flows.onEnded(this, job);
    if (isDropped) this.flows.onLost(this, job, isRemoved);
    if (retention === undefined || isRemoved) return state;
    for (const [at, old] of this.list(state).entries()) {
      const isTooOld = at < retention.maxRemovals && old.finishedAt + retention.maxAgeMs <= this.jobMs;
      if (!isTooOld && this.list(state).length <= retention.maxCount) break;
      this.delete(old, true);
    }
    return state;
  }

  delete(job: ModelJob, releasesParent = false): void {
    this.jobs.delete(job.id);
    this.#releaseKey(job, !isFinished(job));
    this.flows.onLost(this, job, releasesParent);
  }

  /** A canceled run goes on under another ID. */
  freeId(job: ModelJob): void {
    if (job.state === "canceling") {
      const id = `__d-engine/canceled-${job.token}`;
      this.jobs.set(id, {
        ...job,
        id,
        key: "",
        payload: "",
        isCharged: false,
        parent: "",
        failedChild: "",
        children: new Map(),
        log: [],
      });
    }
    this.delete(job);
  }

  #releaseKey(job: ModelJob, wasDropped: boolean): void {
    // The next job of its group may start before its successor or its parent arrives.
    if (this.adds.successorOf(job.key) !== undefined || job.parent !== "") this.groups.update();
    this.adds.releaseKey(job, wasDropped);
  }

  #upsertSchedule(name: string, definition: Uint8Array): boolean {
    const old = this.schedules.get(name);
    if (old !== undefined && mapKey(old.definition) === mapKey(definition)) return false;
    const timetableOf = (bytes: Uint8Array): string => mapKey(decodeDefinition(bytes)!.timetable);
    const history = {
      isPaused: false,
      dueAt: 0,
      handledUntil: 0,
      lastFiredAt: 0,
      lastJob: "",
      skipped: 0,
      lastSkipReason: undefined,
    };
    const schedule = { ...history, ...old, definition, version: undefined };
    if (old === undefined || timetableOf(old.definition) !== timetableOf(definition))
      Object.assign(schedule, { dueAt: this.wallMs, handledUntil: Math.max(this.wallMs, schedule.handledUntil) });
    this.schedules.set(name, schedule);
    return true;
  }

  #advanceSchedule({ name, version, jobId, handledUntil, dueAt, hasMissed }: ScheduleStep, hasSpace: boolean): boolean {
    const schedule = this.schedules.get(mapKey(name));
    if (schedule?.version !== version || handledUntil < schedule.handledUntil) return false;
    const { allowsOverlap } = decodeDefinition(schedule.definition)!;
    const add = addOf(schedule, jobId);
    const last = this.jobs.get(schedule.lastJob);
    const overlaps =
      !allowsOverlap && last !== undefined && !isFinished(last) && !this.#yields(last) && handledUntil > schedule.lastFiredAt;
    const isFull = !hasSpace || this.check(add, false) !== undefined;
    const skipReason = jobId.length === 0 ? undefined : overlaps ? "overlap" : isFull ? "full" : undefined;
    if (jobId.length > 0 && skipReason === undefined) {
      this.adds.add(add);
      Object.assign(schedule, { lastFiredAt: this.wallMs, lastJob: mapKey(jobId) });
    }
    if (skipReason !== undefined || hasMissed)
      Object.assign(schedule, { skipped: schedule.skipped + 1, lastSkipReason: skipReason ?? "missed" });
    Object.assign(schedule, { version: undefined, handledUntil, dueAt });
    return true;
  }

  endWorker(lease: string, cause: WorkerEnd): void {
    const worker = this.workers.get(lease);
    if (worker === undefined) return;
    this.workers.delete(lease);
    for (const job of this.running()) {
      if (job.lease !== lease) continue;
      if (cause === "expiry" && job.lock !== undefined && this.isHeld(job)) {
        job.lease = "";
        continue;
      }
      const isDeferred = !worker.isConfirmed && job.maxStalls > 0 && job.deferrals < 20;
      if (isDeferred) job.deferrals++;
      if (isDeferred || worker.isClosing || cause === "restore") this.#interrupt(job);
      else this.#stall(job, worker.info);
    }
  }

  #interrupt(job: ModelJob, delayMs = 0, placement?: JobPlacement): void {
    const isStale = job.key.startsWith("debounce") && this.adds.successorOf(job.key) !== undefined;
    if (job.state === "canceling" || isStale) this.finish(job, "canceled");
    else this.enqueue(job, delayMs, placement);
  }

  /** Returns whether the job has been canceled, and gives way to new ones. */
  #yields({ state }: ModelJob): boolean {
    return state === "canceling" || state === "canceled";
  }

  backlog(): number {
    return [...this.jobs.values()].filter(isInBacklog).length;
  }

  isCrowded({ maxBacklog }: StoredSettings): boolean {
    return 2 * (this.backlog() + 1) > maxBacklog;
  }

  #configure(changes: Partial<StoredSettings>): void {
    const previous = this.settings;
    this.settings = { ...previous, ...changes };
    this.rate.onConfigured(previous);
  }

  #findRun({ id, token }: RunName): ModelJob | undefined {
    return this.jobs.get(`__d-engine/canceled-${token}`) ?? this.jobs.get(mapKey(id));
  }

  #findClaimed(lease: string | undefined, { id, token }: RunName): ModelJob | undefined {
    const job = this.#findRun({ id, token });
    return job !== undefined && isRunning(job) && job.lease === lease && job.token === token ? job : undefined;
  }

  #checkClaim(lease: string | undefined, claim: RunName): string | undefined {
    const job = this.#findClaimed(lease, claim);
    return job === undefined ? "claimLost" : job.state === "canceling" ? "jobCanceled" : undefined;
  }

  block(job: ModelJob, delayMs: number): void {
    Object.assign(job, { state: "blocked", since: ++this.#counter, dueAt: this.jobMs + delayMs, delayMs });
  }

  waitForChildren(job: ModelJob): void {
    Object.assign(job, { state: "blocked", since: ++this.#counter, dueAt: AFTER_CHILDREN, holdsSlot: false });
  }

  enqueue(job: ModelJob, delayMs: number, placement?: JobPlacement): void {
    const isDelayed = delayMs > 0 || placement === "delayed";
    job.since = ++this.#counter;
    job.dueAt = this.jobMs + delayMs;
    if (isDelayed || job.state === "delayed") job.delayMs = delayMs;
    if (placement !== undefined) job.order = 0;
    if (!isDelayed)
      job.order ||= placement === "front" || (placement === "frontIfPlain" && job.priority === 0) ? -job.since : job.since;
    job.holdsSlot &&= isDelayed && this.groups.limitsOf(job.group).concurrency === 1;
    job.state = isDelayed ? "delayed" : job.group === "" ? this.lineOf(job) : "grouped";
  }
}

function checkChildren(job: ModelJob, { outcome, checksCompletion, value }: Ack): AckResult | undefined {
  const pending = childrenIn(job, "pending");
  const failure = childrenIn(job, "failed").length > 0 ? "failedChildren" : undefined;
  if (outcome === "complete" && checksCompletion) return pending.length > 0 ? "pendingChildren" : failure;
  if (outcome !== "waitForChildren") return undefined;
  return failure ?? (pending.some((child) => value.length === 0 || child === mapKey(value)) ? undefined : "noPendingChild");
}

function addOf({ definition }: ModelSchedule, id: Uint8Array): AddCommand {
  return { ...decodeDefinition(definition)!.job, kind: "add", id, key: EMPTY, keyWindowMs: 0, delayMs: 0 };
}
