/**
 * A reference model of one queue, made of arrays and maps. It shares no logic with the state machine, and knows nothing
 * about space, sequence numbers or timers.
 */
import { mapKey } from "../../../core/bytes.ts";
import type { AckResult } from "../commands/ack-and-claim-result.ts";
import {
  KEY_MODES,
  decodeDefinition,
  type JobTemplate,
  type NewJob,
  type QueueCommand,
  type ScheduleStep,
  type Ack,
  type AddCommand,
} from "../commands/queue-command.ts";
import { isExtendedCommand } from "../commands/extended-commands.ts";
import { DEFAULT_SETTINGS, type StoredSettings } from "../commands/queue-settings.ts";
import type { SkipReason } from "../state/stored-schedules.ts";
import { GroupModel, type Line } from "./group-model.ts";

/** In the order of the stored lists. */
export const MODEL_STATES = [
  "ready",
  "poison",
  "grouped",
  "blocked",
  "delayed",
  "active",
  "canceling",
  "completed",
  "failed",
  "canceled",
] as const;
export type ModelState = (typeof MODEL_STATES)[number];

export interface ModelJob {
  readonly id: string;
  readonly payload: string;
  readonly priority: number;
  readonly maxAttempts: number;
  readonly maxStalls: number;
  readonly addedAt: number;
  readonly group: string;
  /** Such as "debounce a", or empty. */
  readonly key: string;
  hasStarted: boolean;
  holdsSlot: boolean;
  /** Whether it was added to its group while the backlog was more than half full. */
  isCharged: boolean;
  /** Whether another job has taken its debounce key, or its unique key while it was being canceled. */
  isSuperseded: boolean;
  progress: string;
  state: ModelState;
  /** When it first became due, and when it entered its state, on the model's own counter. */
  order: number;
  since: number;
  dueAt: number;
  finishedAt: number;
  lease: string;
  token: number;
  attemptsMade: number;
  stalls: number;
  deferrals: number;
  wasStalled: boolean;
  errors: string[];
  result: string;
}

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

const EMPTY = new Uint8Array(0);

export function keyOf(key: Uint8Array): string {
  return key.length === 0 ? "" : `${KEY_MODES[key[0]!]} ${mapKey(key.subarray(1))}`;
}

export function isFinished({ state }: Pick<ModelJob, "state">): boolean {
  return state === "completed" || state === "failed" || state === "canceled";
}

function isRunning({ state }: ModelJob): boolean {
  return state === "active" || state === "canceling";
}

function isInBacklog(job: ModelJob): boolean {
  return !isFinished(job) && !isRunning(job);
}

export class QueueModel {
  readonly groups: GroupModel = new GroupModel(this);
  readonly schedules: Map<string, ModelSchedule> = new Map();
  /** One whose window has ended stays until the machine has removed it, because the wall clock may step back. */
  readonly throttles: Map<string, { readonly job: ModelJob; readonly until: number }> = new Map();
  /** By lease and token. They expire like throttles. */
  readonly receipts: Map<string, { readonly result: AckResult; readonly until: number }> = new Map();
  /** The ID of the job that has absorbed the last add. */
  absorbedBy = "";
  readonly jobs: Map<string, ModelJob> = new Map();
  readonly workers: Map<string, ModelWorker> = new Map();
  settings: StoredSettings = DEFAULT_SETTINGS;
  wallMs = 0;
  clockMs = 0;
  /** The lease clock readings of the claims that count against the rate limit. */
  #claimTimes: number[] = [];
  /** The coarsest rounding of those readings. */
  #roundingMs = 0;
  #counter = 0;

  /** Returns the jobs in the order in which they leave this state. Running jobs are in the order of their tokens. */
  list(state: ModelState): ModelJob[] {
    const jobs = [...this.jobs.values()].filter((job) => job.state === state);
    if (state === "ready" || state === "poison") return jobs.sort((a, b) => a.priority - b.priority || a.order - b.order);
    if (state === "grouped") return jobs.sort((a, b) => a.group.localeCompare(b.group) || a.order - b.order);
    return jobs.sort((a, b) => (state === "delayed" || state === "blocked" ? a.dueAt - b.dueAt : 0) || a.since - b.since);
  }

  running(): ModelJob[] {
    return [...this.list("active"), ...this.list("canceling")];
  }

  lineOf({ stalls, maxStalls }: ModelJob): Line {
    return stalls > 0 && stalls <= maxStalls && (stalls >= 2 || stalls === maxStalls) ? "poison" : "ready";
  }

  /** Returns the deduplication keys that must be stored. */
  keys(): string[] {
    const holders = [...this.jobs.values()].filter(
      (job) =>
        (job.key.startsWith("unique") && !isFinished(job) && !job.isSuperseded) ||
        (job.key.startsWith("debounce") && job.state !== "completed" && !job.isSuperseded),
    );
    return [...new Set([...holders.map(({ key }) => key), ...this.throttles.keys()])].sort();
  }

  /** `endedLeases` have expired or were revoked by then. */
  advance(clockMs: number, wallMs: number, endedLeases: readonly string[], isBlameless = false): void {
    Object.assign(this, { clockMs, wallMs });
    for (const lease of endedLeases) this.#endWorker(lease, isBlameless);
    this.#claimTimes = this.#claimTimes.filter((time) => time + this.settings.rateWindowMs + this.#roundingMs > clockMs);
    for (const job of this.list("delayed")) if (job.dueAt <= wallMs) this.#enqueue(job, 0);
    this.groups.update();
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
  countClaimable(line: Line): { readonly min: number; readonly max: number } {
    const { paused, globalConcurrency, rateMax, rateWindowMs } = this.settings;
    const waiting = this.list(line).length + this.groups.firstJobs(line).length;
    const count = paused === 1 ? 0 : Math.min(waiting, globalConcurrency - this.running().length);
    const within = (ms: number): number =>
      Math.max(0, Math.min(count, rateMax - this.#claimTimes.filter((time) => time + ms > this.clockMs).length));
    return { min: within(rateWindowMs + this.#roundingMs), max: within(rateWindowMs) };
  }

  /** Returns the code of the rejection, apart from those of a registration's lease. */
  check(command: QueueCommand, isInTxn: boolean): string | undefined {
    const job = "id" in command ? this.jobs.get(mapKey(command.id)) : undefined;
    switch (command.kind) {
      case "add": {
        const settings = { ...this.settings, ...command.settings };
        const free = settings.maxBacklog - this.#backlog();
        const charged = [...this.jobs.values()].filter((each) => each.isCharged && each.group === mapKey(command.group)).length;
        const isFull = free <= 0 || (this.#isCrowded(settings) && charged >= free);
        const duplicate = this.#findDuplicate(command, settings);
        const stored = duplicate && this.jobs.get(duplicate.id);
        const isExempt = isInTxn ? stored !== undefined && isInBacklog(stored) : duplicate !== undefined;
        return isFull && !isExempt && this.#findReplaceable(keyOf(command.key)) === undefined ? "maxBacklog" : undefined;
      }
      case "pauseSchedule":
      case "runSchedule": {
        const schedule = this.schedules.get(mapKey(command.name));
        return schedule && command.kind === "runSchedule" ? this.check(addOf(schedule, command.jobId), false) : undefined;
      }
      case "ackAndClaim":
        if (isInTxn) return this.#checkClaim(command.lease, command.acks[0]!);
        return this.workers.has(command.lease) ? undefined : "leaseNotFound";
      case "report":
        return this.workers.has(command.lease) || this.#findReceipt(command) !== undefined ? undefined : "leaseNotFound";
      case "progress":
        return this.#checkClaim(command.lease, command);
      case "remove":
        return job !== undefined && isRunning(job) && isSelected(job, command.lists) ? "jobActive" : undefined;
      case "retryEdited":
      case "retry": {
        if (job?.state !== "failed" && job?.state !== "canceled") return undefined;
        const isTaken = job.key.startsWith("unique") && this.#unfinishedWith(job.key).some((each) => !this.#yields(each));
        return isTaken || job.isSuperseded ? "jobSuperseded" : undefined;
      }
      case "delete":
        return this.workers.size > 0 ? "queueHasWorkers" : undefined;
      default:
        return undefined;
    }
  }

  /**
   * Returns whether the command had an effect. Of an ackAndClaim, it runs only the acks. Without `hasSpace`, progress is
   * dropped and an occurrence is skipped.
   */
  run(command: QueueCommand, hasSpace = true): boolean {
    this.absorbedBy = "";
    if (command.settings !== undefined) this.#configure(command.settings);
    const succeeded = this.#run(command, hasSpace);
    for (const schedule of this.schedules.values()) if (schedule.isPaused) schedule.dueAt = Infinity;
    this.groups.update();
    return succeeded;
  }

  acknowledge(lease: string, ack: Ack): AckResult {
    const job = this.#findClaimed(lease, ack);
    const result = job === undefined ? "lost" : this.#acknowledge(job, ack);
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

  claim(job: ModelJob, { lease, serial }: { readonly lease: string; readonly serial: number }, token: number): void {
    this.groups.onClaim(job);
    Object.assign(job, { state: "active", since: ++this.#counter, lease, token, hasStarted: true, holdsSlot: job.group !== "" });
    this.groups.update();
    this.workers.get(lease)!.serial = serial;
    if (this.settings.rateMax === Number.POSITIVE_INFINITY) return;
    this.#claimTimes.push(this.clockMs);
    this.#roundingMs = Math.max(this.#roundingMs, Math.ceil(this.settings.rateWindowMs / 64));
  }

  #run(command: QueueCommand, hasSpace: boolean): boolean {
    if (isExtendedCommand(command)) throw new Error("the reference for these commands is BullMQ on Redis (test/bullmq)");
    switch (command.kind) {
      case "add":
        return this.#add(command);
      case "register": {
        const { lease, serial, isClosing, lastToken } = command;
        if (serial <= (this.workers.get(lease)?.serial ?? -1)) return true;
        this.workers.set(lease, { serial, isClosing, isConfirmed: true, info: mapKey(command.info) });
        for (const job of this.running()) if (job.lease === lease && job.token > lastToken) this.#interrupt(job);
        return true;
      }
      case "ackAndClaim":
        for (const ack of command.acks) this.acknowledge(command.lease, ack);
        return true;
      case "report":
        this.report(command);
        return true;
      case "confirm": {
        const worker = this.workers.get(command.lease);
        if (worker === undefined || worker.isConfirmed === command.isConfirmed) return false;
        worker.isConfirmed = command.isConfirmed;
        return true;
      }
      case "progress":
        if (hasSpace) this.jobs.get(mapKey(command.id))!.progress = mapKey(command.value);
        return hasSpace;
      case "retryEdited":
      case "retry":
      case "remove":
      case "cancel":
      case "promote": {
        const job = this.jobs.get(mapKey(command.id));
        return job !== undefined && this.#administer(job, command);
      }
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
        if (schedule === undefined || !this.#add(addOf(schedule, command.jobId))) return schedule !== undefined;
        const last = this.jobs.get(schedule.lastJob);
        if (last === undefined || isFinished(last) || this.#yields(last))
          Object.assign(schedule, { version: undefined, lastFiredAt: this.wallMs, lastJob: mapKey(command.jobId) });
        return true;
      }
      case "advanceSchedule":
        return this.#advanceSchedule(command, hasSpace);
      case "delete":
        for (const collection of [this.jobs, this.groups, this.throttles, this.receipts, this.schedules]) collection.clear();
        this.#configure(DEFAULT_SETTINGS);
        return true;
      case "configure":
        return true;
    }
  }

  #add(added: NewJob): boolean {
    const [id, key] = [mapKey(added.id), keyOf(added.key)];
    const duplicate = this.#findDuplicate(added, this.settings);
    if (duplicate !== undefined) {
      // An add that is a duplicate by its own ID needs no other.
      if (duplicate.id !== id || !this.#isIdTaken(id, this.settings)) this.absorbedBy = duplicate.id;
      return false;
    }
    const canceled = this.jobs.get(id);
    if (canceled?.state === "canceling") {
      const run = { ...canceled, id: `__d-engine/canceled-${canceled.token}`, key: "", payload: "", isCharged: false };
      this.jobs.set(run.id, run);
      this.#finish(canceled, "canceled");
    }
    this.jobs.delete(id);
    this.#takeUniqueKey(key);
    const isCharged = added.group.length > 0 && this.#isCrowded(this.settings);
    const old = this.#findReplaceable(key);
    const isDebounced = key.startsWith("debounce");
    const isBlocked = old === undefined ? isDebounced && this.#unfinishedWith(key).length > 0 : old.state === "blocked";
    const job = this.#create(old?.id ?? id, added, key, old?.hasStarted === false ? old.addedAt : this.wallMs);
    job.isCharged = isCharged;
    const delayMs = isDebounced
      ? Math.max(0, Math.min(added.delayMs, job.addedAt + added.keyWindowMs - this.wallMs))
      : added.delayMs;
    if (old !== undefined && delayMs === 0) job.order = old.order;
    if (isBlocked) this.#block(job, delayMs);
    else this.#enqueue(job, delayMs);
    if (isDebounced && !isBlocked) this.#supersedeOthers(job);
    if (key.startsWith("throttle")) this.throttles.set(key, { job, until: this.wallMs + added.keyWindowMs });
    this.absorbedBy = old?.id ?? "";
    return old === undefined;
  }

  #create(id: string, { group, payload, priority, maxAttempts, maxStalls }: JobTemplate, key: string, addedAt: number): ModelJob {
    const job: ModelJob = {
      id,
      payload: mapKey(payload),
      priority,
      maxAttempts,
      maxStalls,
      addedAt,
      group: mapKey(group),
      key,
      hasStarted: false,
      holdsSlot: false,
      isCharged: false,
      isSuperseded: false,
      progress: "",
      state: "ready",
      order: 0,
      since: 0,
      dueAt: 0,
      finishedAt: 0,
      lease: "",
      token: 0,
      attemptsMade: 0,
      stalls: 0,
      deferrals: 0,
      wasStalled: false,
      errors: [],
      result: "",
    };
    this.jobs.set(id, job);
    return job;
  }

  #administer(job: ModelJob, command: QueueCommand): boolean {
    if (command.kind === "remove" && isSelected(job, command.lists)) {
      if (!isFinished(job)) this.#finish(job, "canceled");
      this.jobs.delete(job.id);
    } else if (command.kind.startsWith("retry") && (job.state === "failed" || job.state === "canceled")) {
      // A new payload is charged like a new job.
      const isCharged = job.group !== "" && this.#isCrowded(this.settings);
      if (command.kind === "retryEdited") Object.assign(job, { payload: mapKey(command.payload), progress: "", isCharged });
      this.#takeUniqueKey(job.key);
      const counters = { attemptsMade: 0, stalls: 0, deferrals: 0, errors: [], wasStalled: false };
      this.#enqueue(Object.assign(job, { order: 0, finishedAt: 0, hasStarted: false }, counters), 0);
    } else if (command.kind === "promote" && job.state === "delayed") this.#enqueue(job, 0);
    else if (command.kind === "promote" && job.state === "blocked") this.#block(job, 0);
    else if (command.kind === "cancel" && isRunning(job)) job.state = "canceling";
    else if (command.kind === "cancel" && !isFinished(job)) this.#finish(job, "canceled");
    else return false;
    return true;
  }

  #acknowledge(job: ModelJob, { outcome, value, delayMs }: Ack): AckResult {
    job.wasStalled = false;
    if (job.state === "canceling") return this.#finish(job, "canceled");
    if (outcome === "defer") job.deferrals++;
    if (outcome === "defer" || outcome === "release") {
      this.#interrupt(job, delayMs);
      return "released";
    }
    if (outcome !== "giveUp" || value.length > 0) job.attemptsMade++;
    if (outcome === "complete") job.result = mapKey(value);
    else if (value.length > 0) job.errors.push(mapKey(value));
    if (outcome !== "fail" || job.attemptsMade >= job.maxAttempts)
      return this.#finish(job, outcome === "complete" ? "completed" : "failed");
    this.#interrupt(job, delayMs);
    return "retried";
  }

  #finish(job: ModelJob, state: "completed" | "failed" | "canceled"): AckResult {
    const wasBlocked = job.state === "blocked";
    if (job.id === `__d-engine/canceled-${job.token}`) this.jobs.delete(job.id);
    job.isCharged = false;
    Object.assign(job, { state, since: ++this.#counter, finishedAt: this.wallMs, holdsSlot: false, isSuperseded: wasBlocked });
    const throttle = this.throttles.get(job.key);
    if (state === "canceled" && throttle?.job === job && throttle.until > this.wallMs) this.throttles.delete(job.key);
    const successor = this.#unfinishedWith(job.key).find((other) => other.state === "blocked");
    if (successor !== undefined) {
      // The next job of its group may start meanwhile.
      this.groups.update();
      this.#enqueue(successor, Math.max(0, successor.dueAt - this.wallMs));
      this.#supersedeOthers(successor);
    }
    return state;
  }

  #supersedeOthers(job: ModelJob): void {
    for (const other of this.jobs.values()) if (other.key === job.key && isFinished(other)) other.isSuperseded = true;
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
      this.#add(add);
      Object.assign(schedule, { lastFiredAt: this.wallMs, lastJob: mapKey(jobId) });
    }
    if (skipReason !== undefined || hasMissed)
      Object.assign(schedule, { skipped: schedule.skipped + 1, lastSkipReason: skipReason ?? "missed" });
    Object.assign(schedule, { version: undefined, handledUntil, dueAt });
    return true;
  }

  #endWorker(lease: string, isBlameless: boolean): void {
    const worker = this.workers.get(lease);
    if (worker === undefined) return;
    this.workers.delete(lease);
    for (const job of this.running()) {
      if (job.lease !== lease) continue;
      if (!worker.isConfirmed && job.maxStalls > 0 && job.deferrals < 20) job.deferrals++;
      else if (!worker.isClosing && !isBlameless)
        Object.assign(job, {
          stalls: job.stalls + 1,
          wasStalled: true,
          errors: [...job.errors, worker.info],
        });
      this.#interrupt(job);
    }
  }

  #interrupt(job: ModelJob, delayMs = 0): void {
    const isStale = this.#unfinishedWith(job.key).some(({ state }) => state === "blocked");
    if (job.state === "canceling" || isStale) this.#finish(job, "canceled");
    else this.#enqueue(job, delayMs);
  }

  /** Returns whether the job has been canceled, and gives way to new ones. */
  #yields({ state }: ModelJob): boolean {
    return state === "canceling" || state === "canceled";
  }

  #takeUniqueKey(key: string): void {
    if (key.startsWith("unique")) for (const canceling of this.#unfinishedWith(key)) canceling.isSuperseded = true;
  }

  #backlog(): number {
    return [...this.jobs.values()].filter(isInBacklog).length;
  }

  #isCrowded({ maxBacklog }: StoredSettings): boolean {
    return 2 * (this.#backlog() + 1) > maxBacklog;
  }

  /** A new window applies to the claims that are within the old one. */
  #configure(changes: Partial<StoredSettings>): void {
    const previous = this.settings;
    this.settings = { ...previous, ...changes };
    if (this.settings.rateMax === Number.POSITIVE_INFINITY) this.#claimTimes = [];
    if (this.settings.rateWindowMs <= previous.rateWindowMs) return;
    // Rounding may have kept an older claim or not, so it counts only toward the lower bound from now on.
    const growthMs = this.settings.rateWindowMs - previous.rateWindowMs;
    const isOld = (time: number): boolean => time + previous.rateWindowMs <= this.clockMs;
    if (this.#claimTimes.some(isOld)) this.#roundingMs += growthMs;
    this.#claimTimes = this.#claimTimes.map((time) => (isOld(time) ? time - growthMs : time));
  }

  #isIdTaken(id: string, settings: StoredSettings): boolean {
    const job = this.jobs.get(id);
    return (
      job !== undefined && !this.isExpired(job, settings) && (!this.#yields(job) || id === `__d-engine/canceled-${job.token}`)
    );
  }

  #unfinishedWith(key: string): ModelJob[] {
    return [...this.jobs.values()].filter((job) => key !== "" && job.key === key && !isFinished(job));
  }

  #findDuplicate(added: NewJob, settings: StoredSettings): ModelJob | undefined {
    const [id, key] = [mapKey(added.id), keyOf(added.key)];
    if (this.#isIdTaken(id, settings)) return this.jobs.get(id);
    if (key.startsWith("unique")) return this.#unfinishedWith(key).find((job) => !this.#yields(job));
    const throttle = this.throttles.get(key);
    if (throttle === undefined || throttle.until <= this.wallMs) return undefined;
    return throttle.job.state === "canceling" && this.#yields(throttle.job) ? undefined : throttle.job;
  }

  #findReplaceable(key: string): ModelJob | undefined {
    const isReplaceable = (job: ModelJob): boolean => !isRunning(job);
    return key.startsWith("debounce") ? this.#unfinishedWith(key).find(isReplaceable) : undefined;
  }

  #findClaimed(lease: string, { id, token }: Pick<Ack, "id" | "token">): ModelJob | undefined {
    const job = this.jobs.get(`__d-engine/canceled-${token}`) ?? this.jobs.get(mapKey(id));
    return job !== undefined && isRunning(job) && job.lease === lease && job.token === token ? job : undefined;
  }

  #checkClaim(lease: string, claim: Pick<Ack, "id" | "token">): string | undefined {
    const job = this.#findClaimed(lease, claim);
    return job === undefined ? "claimLost" : job.state === "canceling" ? "jobCanceled" : undefined;
  }

  #block(job: ModelJob, delayMs: number): void {
    Object.assign(job, { state: "blocked", since: ++this.#counter, dueAt: this.wallMs + delayMs });
  }

  #enqueue(job: ModelJob, delayMs: number): void {
    job.since = ++this.#counter;
    job.dueAt = this.wallMs + delayMs;
    if (delayMs === 0) job.order ||= job.since;
    job.holdsSlot &&= delayMs > 0 && this.groups.limitsOf(job.group).concurrency === 1;
    job.state = delayMs > 0 ? "delayed" : job.group === "" ? this.lineOf(job) : "grouped";
  }
}

function addOf({ definition }: ModelSchedule, id: Uint8Array): AddCommand {
  return { ...decodeDefinition(definition)!.job, kind: "add", id, key: EMPTY, keyWindowMs: 0, delayMs: 0 };
}

function isSelected({ state }: ModelJob, lists: number): boolean {
  return (lists & (1 << MODEL_STATES.indexOf(state))) !== 0;
}
