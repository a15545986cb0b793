/**
 * A reference model of one queue, made of arrays and maps. It shares no logic with the state machine, and knows nothing
 * about space, sequence numbers or timers.
 */
import { mapKey } from "../../../bytes.ts";
import type { SettlementResult } from "../exchange-result.ts";
import type { QueueCommand, Settlement } from "../queue-command.ts";
import { DEFAULT_SETTINGS, type StoredSettings } from "../queue-settings.ts";

/** In the order of the stored lists. */
// oxfmt-ignore
export const MODEL_STATES = [
  "ready", "suspect", "grouped", "blocked", "delayed", "active", "canceling", "completed", "failed", "canceled",
] as const;
export type ModelState = (typeof MODEL_STATES)[number];

export interface ModelJob {
  readonly id: string;
  readonly payload: string;
  readonly priority: number;
  readonly maxAttempts: number;
  readonly maxStalls: number;
  readonly addedAt: number;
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
}

export class QueueModel {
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

  /** Returns the jobs in the order in which they leave this state. Active jobs are in the order of their tokens. */
  list(state: ModelState): ModelJob[] {
    const jobs = [...this.jobs.values()].filter((job) => job.state === state);
    if (state === "ready" || state === "suspect") return jobs.toSorted((a, b) => a.priority - b.priority || a.order - b.order);
    return jobs.toSorted((a, b) => (state === "delayed" ? a.dueAt - b.dueAt : 0) || a.since - b.since);
  }

  advance(clockMs: number, wallMs: number): void {
    Object.assign(this, { clockMs, wallMs });
    this.#claimTimes = this.#claimTimes.filter((time) => time + this.settings.rateWindowMs + this.#roundingMs > clockMs);
    for (const job of this.list("delayed")) if (job.dueAt <= wallMs) this.#enqueue(job, 0);
  }

  retentionOf(state: ModelState): { readonly maxCount: number; readonly maxAgeMs: number } {
    const { completedMaxCount, completedMaxAgeMs, failedMaxCount, failedMaxAgeMs } = this.settings;
    const [maxCount, maxAgeMs] =
      state === "completed" ? [completedMaxCount, completedMaxAgeMs] : [failedMaxCount, failedMaxAgeMs];
    return { maxCount: maxAgeMs === 0 ? 0 : maxCount, maxAgeMs };
  }

  isExpired({ state, finishedAt }: ModelJob): boolean {
    return (state === "completed" || state === "failed") && finishedAt + this.retentionOf(state).maxAgeMs <= this.wallMs;
  }

  /** Returns the range of the number of jobs that may be claimed. The rate limit may round toward fewer. */
  countClaimable(state: ModelState): { readonly min: number; readonly max: number } {
    const { paused, globalConcurrency, rateMax, rateWindowMs } = this.settings;
    const count = paused === 1 ? 0 : Math.min(this.list(state).length, globalConcurrency - this.list("active").length);
    const within = (ms: number): number =>
      Math.max(0, Math.min(count, rateMax - this.#claimTimes.filter((time) => time + ms > this.clockMs).length));
    return { min: within(rateWindowMs + this.#roundingMs), max: within(rateWindowMs) };
  }

  /** Returns the code of the rejection, apart from those of a registration's lease. */
  check(command: QueueCommand, isInTxn: boolean): string | undefined {
    switch (command.kind) {
      case "add": {
        const backlog = [...this.jobs.values()].filter(({ state }) => MODEL_STATES.indexOf(state) <= 4).length;
        const isFull = backlog >= (command.settings?.maxBacklog ?? this.settings.maxBacklog);
        const id = mapKey(command.id);
        const isExempt = this.#has(id) && (!isInTxn || MODEL_STATES.indexOf(this.jobs.get(id)!.state) <= 4);
        return isFull && !isExempt ? "maxBacklog" : undefined;
      }
      case "exchange":
        if (isInTxn) return this.#findClaimed(command.lease, command.settlements[0]!) ? undefined : "claimLost";
        return this.workers.has(command.lease) ? undefined : "leaseNotFound";
      case "remove":
        return this.jobs.get(mapKey(command.id))?.state === "active" ? "jobActive" : undefined;
      case "delete":
        return this.workers.size > 0 ? "queueHasWorkers" : undefined;
      default:
        return undefined;
    }
  }

  /** Returns whether the command had an effect. Of an exchange, it runs only the settlements. */
  run(command: QueueCommand): boolean {
    if (command.settings !== undefined) this.#configure(command.settings);
    switch (command.kind) {
      case "add": {
        const { priority, maxAttempts, maxStalls } = command;
        const id = mapKey(command.id);
        if (this.#has(id)) return false;
        // oxfmt-ignore
        const job: ModelJob = {
          id, payload: mapKey(command.payload), priority, maxAttempts, maxStalls, addedAt: this.wallMs, state: "ready", order: 0,
          since: 0, dueAt: 0, finishedAt: 0, lease: "", token: 0, attemptsMade: 0, stalls: 0, deferrals: 0, wasStalled: false,
          errors: [], result: "",
        };
        this.jobs.set(id, job);
        this.#enqueue(job, command.delayMs);
        return true;
      }
      case "register": {
        const { lease, serial, isClosing, lastToken } = command;
        if (serial <= (this.workers.get(lease)?.serial ?? -1)) return true;
        this.workers.set(lease, { serial, isClosing });
        for (const job of this.list("active")) if (job.lease === lease && job.token > lastToken) this.#enqueue(job, 0);
        return true;
      }
      case "exchange":
        for (const settlement of command.settlements) this.settle(command.lease, settlement);
        return true;
      case "retry": {
        const job = this.jobs.get(mapKey(command.id));
        if (job?.state !== "failed") return false;
        this.#enqueue(Object.assign(job, { order: 0, finishedAt: 0, attemptsMade: 0, stalls: 0, deferrals: 0, errors: [] }), 0);
        return true;
      }
      case "remove":
        return this.jobs.delete(mapKey(command.id));
      case "delete":
        this.jobs.clear();
        this.#configure(DEFAULT_SETTINGS);
        return true;
      default:
        return true;
    }
  }

  settle(lease: string, settlement: Settlement): SettlementResult {
    const { outcome, value, delayMs } = settlement;
    const job = this.#findClaimed(lease, settlement);
    if (job === undefined) return "lost";
    job.wasStalled = false;
    if (outcome === "defer") job.deferrals++;
    if (outcome === "defer" || outcome === "release") {
      this.#enqueue(job, delayMs);
      return "released";
    }
    if (outcome !== "giveUp" || value.length > 0) job.attemptsMade++;
    if (outcome === "complete") job.result = mapKey(value);
    else if (value.length > 0) job.errors.push(mapKey(value));
    if (outcome === "fail" && job.attemptsMade < job.maxAttempts) {
      this.#enqueue(job, delayMs);
      return "retried";
    }
    const state = outcome === "complete" ? "completed" : "failed";
    Object.assign(job, { state, since: ++this.#counter, finishedAt: this.wallMs });
    return state;
  }

  claim(job: ModelJob, { lease, serial }: { readonly lease: string; readonly serial: number }, token: number): void {
    Object.assign(job, { state: "active", since: ++this.#counter, lease, token });
    this.workers.get(lease)!.serial = serial;
    if (this.settings.rateMax === Number.POSITIVE_INFINITY) return;
    this.#claimTimes.push(this.clockMs);
    this.#roundingMs = Math.max(this.#roundingMs, Math.ceil(this.settings.rateWindowMs / 64));
  }

  endWorker(lease: string, isBlameless = false): void {
    const worker = this.workers.get(lease);
    if (worker === undefined) return;
    this.workers.delete(lease);
    for (const job of this.list("active")) {
      if (job.lease !== lease) continue;
      if (!worker.isClosing && !isBlameless)
        Object.assign(job, { stalls: job.stalls + 1, wasStalled: true, errors: [...job.errors, ""] });
      this.#enqueue(job, 0);
    }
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

  #has(id: string): boolean {
    const job = this.jobs.get(id);
    return job !== undefined && !this.isExpired(job);
  }

  #findClaimed(lease: string, { id, token }: Settlement): ModelJob | undefined {
    const job = this.jobs.get(mapKey(id));
    return job?.state === "active" && job.lease === lease && job.token === token ? job : undefined;
  }

  #enqueue(job: ModelJob, delayMs: number): void {
    job.since = ++this.#counter;
    job.dueAt = this.wallMs + delayMs;
    if (delayMs === 0) job.order ||= job.since;
    const isSuspect = job.stalls > 0 && job.stalls <= job.maxStalls && (job.stalls >= 2 || job.stalls === job.maxStalls);
    job.state = delayMs > 0 ? "delayed" : isSuspect ? "suspect" : "ready";
  }
}
