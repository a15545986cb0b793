/**
 * A reference model of the queues, made of plain arrays and maps. It has no space budgets, and does all due work at once,
 * so it describes only queues that are smaller than one step of upkeep.
 */
import { mapKey } from "../../bytes.ts";
import { JOB_ERRORS_MAX, JOB_INLINE_PAYLOAD_BYTES_MAX, SUSPECT_STALLS } from "../../limits.ts";
import type { SettlementResult } from "../queues/exchange-result.ts";
import type { Exchange, NewJob, QueueCommand, Settlement } from "../queues/queue-command.ts";
import { DEFAULT_SETTINGS, type StoredSettings } from "../queues/queue-settings.ts";
import type { RejectionCode } from "../rejections.ts";

/** In the order of a queue's lists. */
export const JOB_STATES = ["ready", "suspect", "delayed", "active", "completed", "failed"] as const;
export type ModelState = (typeof JOB_STATES)[number];

/** What a lookup shows of a job. */
export interface VisibleJob {
  readonly id: string;
  state: ModelState;
  readonly priority: number;
  readonly options: string;
  payload: string;
  readonly addedAt: number;
  /** These three are 0 in the states to which they do not apply. */
  dueAt: number;
  token: number;
  finishedAt: number;
  attemptsMade: number;
  readonly maxAttempts: number;
  stalls: number;
  readonly maxStalls: number;
  deferrals: number;
  wasStalled: boolean;
  errors: readonly { readonly failedAt: number; readonly error: string }[];
  stack: string;
  result: string;
}

interface ModelJob extends VisibleJob {
  /** When it first became due, relative to other jobs. */
  order?: number | undefined;
  worker?: ModelWorker | undefined;
}

interface ModelWorker {
  readonly order: number;
  serial: number;
  isClosing: boolean;
  isDead: boolean;
}

export interface ModelOutcome {
  readonly rejection?: RejectionCode;
  readonly succeeded?: boolean;
  readonly settled?: readonly SettlementResult[];
  readonly claims?: readonly VisibleJob[];
  readonly hasMore?: boolean;
  readonly hasSuspects?: boolean;
}

export interface ModelTime {
  clockMs: number;
  wallMs: number;
}

export class ModelQueue {
  settings: StoredSettings = DEFAULT_SETTINGS;
  /** In the order of their last change of state. */
  jobs: ModelJob[] = [];
  readonly workers: Map<string, ModelWorker> = new Map();
  /** The jobs that have finished or were removed, for the harness to collect. */
  readonly ended: string[] = [];
  readonly #time: ModelTime;
  /** When each recent claim leaves the rate limit's window. */
  #claims: number[] = [];
  #counter = 0;

  constructor(time: ModelTime) {
    this.#time = time;
  }

  list(state: ModelState): ModelJob[] {
    const jobs = this.jobs.filter((job) => job.state === state);
    if (state === "ready" || state === "suspect") return jobs.sort((a, b) => a.priority - b.priority || a.order! - b.order!);
    return jobs.sort((a, b) => a.dueAt - b.dueAt || (a.worker?.order ?? 0) - (b.worker?.order ?? 0));
  }

  countClaimable(state: "ready" | "suspect"): number {
    const { paused, globalConcurrency, rateMax } = this.settings;
    const allowance = rateMax - this.#claims.filter((expiresAt) => expiresAt > this.#time.clockMs).length;
    const count = Math.min(this.list(state).length, globalConcurrency - this.list("active").length, allowance);
    return paused === 1 ? 0 : Math.max(0, count);
  }

  /** Returns when a finished job is no longer retained. */
  expiryOf({ state, finishedAt }: VisibleJob, settings: StoredSettings = this.settings): number {
    if (state === "completed") return finishedAt + settings.completedMaxAgeMs;
    return state === "failed" ? finishedAt + settings.failedMaxAgeMs : Number.POSITIVE_INFINITY;
  }

  drop(job: VisibleJob): void {
    this.jobs = this.jobs.filter((other) => other !== job);
  }

  /** The leases of registrations are checked by QueueModel. */
  check(command: QueueCommand, isInTxn: boolean): RejectionCode | undefined {
    switch (command.kind) {
      case "add": {
        const settings = { ...this.settings, ...command.settings };
        const backlog = this.list("ready").length + this.list("suspect").length + this.list("delayed").length;
        const job = this.#find(command.id);
        const mayBeFreed = isInTxn && job !== undefined && JOB_STATES.indexOf(job.state) >= JOB_STATES.indexOf("active");
        const isDuplicate = job !== undefined && !mayBeFreed && this.expiryOf(job, settings) > this.#time.wallMs;
        return backlog >= settings.maxBacklog && !isDuplicate ? "maxBacklog" : undefined;
      }
      case "exchange":
        if (isInTxn) return this.#findClaimed(command.lease, command.settlements[0]!) ? undefined : "claimLost";
        return this.workers.get(command.lease)?.isDead === false ? undefined : "leaseNotFound";
      case "remove":
        return this.#find(command.id)?.state === "active" ? "jobActive" : undefined;
      case "delete":
        return this.workers.size > 0 ? "queueHasWorkers" : undefined;
      default:
        return undefined;
    }
  }

  /** `tokens` are those that the real queue has chosen for the command's claims. */
  run(command: QueueCommand, tokens: readonly number[]): ModelOutcome {
    this.#configure({ ...this.settings, ...command.settings });
    switch (command.kind) {
      case "add":
        return { succeeded: this.#add(command) };
      case "register":
        this.#register(command);
        return { succeeded: true };
      case "exchange":
        return this.#exchange(command, tokens);
      case "retry": {
        const job = this.#find(command.id);
        if (job?.state !== "failed") return { succeeded: false };
        Object.assign(job, { order: undefined, attemptsMade: 0, stalls: 0, deferrals: 0, errors: [], stack: "" });
        this.#enqueue(job, 0);
        return { succeeded: true };
      }
      case "remove": {
        const job = this.#find(command.id);
        if (job !== undefined) this.#remove(job);
        return { succeeded: job !== undefined };
      }
      case "configure":
        this.#trim(Number.POSITIVE_INFINITY, true);
        return { succeeded: true };
      case "delete":
        for (const job of JOB_STATES.flatMap((state) => this.list(state))) this.#remove(job);
        this.#configure(DEFAULT_SETTINGS);
        return { succeeded: true };
    }
  }

  endWorker(lease: string, isBlameless: boolean): void {
    const worker = this.workers.get(lease);
    if (worker === undefined || worker.isDead) return;
    worker.isDead = true;
    worker.isClosing ||= isBlameless;
    if (!this.jobs.some((job) => job.worker === worker)) this.workers.delete(lease);
  }

  /** Jobs that are too old may stay for RETENTION_SLACK_MS, so the harness drops those. */
  upkeep(): void {
    for (const job of this.list("active").filter(({ worker }) => worker!.isDead)) {
      if (!job.worker!.isClosing) {
        job.stalls++;
        job.wasStalled = true;
        this.#recordError(job, "", "");
      }
      this.#enqueue(job, 0);
    }
    for (const [lease, { isDead }] of this.workers) if (isDead) this.workers.delete(lease);
    for (const job of this.list("delayed")) if (job.dueAt <= this.#time.wallMs) this.#enqueue(job, 0);
    this.#trim(Number.POSITIVE_INFINITY, false);
  }

  #find(id: Uint8Array): ModelJob | undefined {
    return this.jobs.find((job) => job.id === mapKey(id));
  }

  #findClaimed(lease: string, { id, token }: Settlement): ModelJob | undefined {
    const [job, worker] = [this.#find(id), this.workers.get(lease)];
    return worker?.isDead === false && job?.worker === worker && job.token === token ? job : undefined;
  }

  #move(job: ModelJob, state: ModelState, fields: Partial<ModelJob> = {}): void {
    this.drop(job);
    this.jobs.push(Object.assign(job, { state, dueAt: 0, token: 0, finishedAt: 0, worker: undefined }, fields));
  }

  #enqueue(job: ModelJob, delayMs: number): void {
    if (delayMs > 0) return this.#move(job, "delayed", { dueAt: this.#time.wallMs + delayMs });
    const isSuspect =
      job.stalls > 0 && (job.stalls === job.maxStalls || (job.stalls >= SUSPECT_STALLS && job.stalls < job.maxStalls));
    this.#move(job, isSuspect ? "suspect" : "ready", { order: job.order ?? ++this.#counter });
  }

  #remove(job: ModelJob): void {
    this.ended.push(`${job.id} removed`);
    this.drop(job);
  }

  #configure(settings: StoredSettings): void {
    const { clockMs } = this.#time;
    const shiftMs = settings.rateWindowMs - this.settings.rateWindowMs;
    this.settings = settings;
    this.#claims = this.#claims
      .filter((expiresAt) => expiresAt > clockMs && settings.rateMax < Number.POSITIVE_INFINITY)
      .map((expiresAt) => expiresAt + shiftMs);
  }

  #add({ id, options, payload, priority, delayMs, maxAttempts, maxStalls }: NewJob): boolean {
    const existing = this.#find(id);
    if (existing !== undefined && this.expiryOf(existing) > this.#time.wallMs) return false;
    if (existing !== undefined) this.drop(existing);
    // oxfmt-ignore
    const job: ModelJob = {
      id: mapKey(id), state: "ready", priority, options: mapKey(options), payload: mapKey(payload), addedAt: this.#time.wallMs,
      dueAt: 0, token: 0, finishedAt: 0, attemptsMade: 0, maxAttempts, stalls: 0, maxStalls, deferrals: 0, wasStalled: false,
      errors: [], stack: "", result: "",
    };
    this.#enqueue(job, delayMs);
    return true;
  }

  #register({ lease, serial, lastToken, isClosing }: QueueCommand & { readonly kind: "register" }): void {
    const worker = this.workers.get(lease) ?? { order: ++this.#counter, serial: -1, isClosing, isDead: false };
    if (serial <= worker.serial) return;
    this.workers.set(lease, Object.assign(worker, { serial, isClosing }));
    for (const job of this.list("active")) if (job.worker === worker && job.token > lastToken) this.#enqueue(job, 0);
  }

  #exchange({ lease, serial, settlements, maxJobs, wantsSuspect }: Exchange, tokens: readonly number[]): ModelOutcome {
    const worker = this.workers.get(lease)!;
    const settled = settlements.map((settlement) => this.#settle(this.#findClaimed(lease, settlement), settlement));
    this.#trim(2 * settlements.length, true);
    const state = wantsSuspect ? "suspect" : "ready";
    const count = serial > worker.serial && !worker.isClosing ? Math.min(maxJobs, this.countClaimable(state)) : 0;
    const claimed = this.list(state).slice(0, count);
    for (const [at, job] of claimed.entries()) {
      this.#move(job, "active", { worker, token: tokens[at] ?? 0 });
      if (this.settings.rateMax < Number.POSITIVE_INFINITY) this.#claims.push(this.#time.clockMs + this.settings.rateWindowMs);
      worker.serial = serial;
    }
    const [hasMore, hasSuspects] = [this.countClaimable("ready") > 0, this.countClaimable("suspect") > 0];
    return { succeeded: true, settled, claims: claimed.map(toVisible), hasMore, hasSuspects };
  }

  #settle(job: ModelJob | undefined, { outcome, delayMs, value, stack }: Settlement): SettlementResult {
    if (job === undefined) return "lost";
    job.wasStalled = false;
    if (outcome === "release" || outcome === "defer") {
      job.deferrals += Number(outcome === "defer");
      this.#enqueue(job, delayMs);
      return "released";
    }
    if (outcome !== "giveUp" || value.length > 0) job.attemptsMade++;
    if (outcome === "complete") {
      job.result = mapKey(value);
      if (job.payload.length > JOB_INLINE_PAYLOAD_BYTES_MAX) job.payload = "";
      return this.#finish(job, "completed");
    }
    if (value.length > 0) this.#recordError(job, mapKey(value), mapKey(stack));
    if (outcome === "giveUp" || job.attemptsMade >= job.maxAttempts) return this.#finish(job, "failed");
    this.#enqueue(job, delayMs);
    return "retried";
  }

  #recordError(job: ModelJob, error: string, stack: string): void {
    job.errors = [...job.errors, { failedAt: this.#time.wallMs, error }].slice(-JOB_ERRORS_MAX);
    job.stack = stack;
  }

  #finish(job: ModelJob, state: "completed" | "failed"): SettlementResult {
    this.#move(job, state, { finishedAt: this.#time.wallMs });
    this.ended.push(`${job.id} ${state}`);
    if (this.#maxRetained(state) === 0) this.drop(job);
    return state;
  }

  #maxRetained(state: "completed" | "failed"): number {
    return this.settings[`${state}MaxAgeMs`] === 0 ? 0 : this.settings[`${state}MaxCount`];
  }

  #trim(maxJobs: number, isByAge: boolean): void {
    for (const state of ["completed", "failed"] as const) {
      for (const job of this.list(state).slice(0, maxJobs)) {
        const isExpired = isByAge && this.expiryOf(job) <= this.#time.wallMs;
        if (!isExpired && this.list(state).length <= this.#maxRetained(state)) break;
        this.drop(job);
      }
    }
  }
}

export function toVisible({ order: _order, worker: _worker, ...job }: ModelJob): VisibleJob {
  return job;
}

/** A queue's command, with the queue's prefix. */
export type AddressedCommand = readonly [prefix: string, command: QueueCommand];

export class QueueModel {
  readonly time: ModelTime = { clockMs: 0, wallMs: 0 };
  readonly queues: ReadonlyMap<string, ModelQueue>;
  readonly #leases = new Map<string, { readonly ttlMs: number; dueMs: number }>();

  constructor(prefixes: readonly string[]) {
    this.queues = new Map(prefixes.map((prefix) => [prefix, new ModelQueue(this.time)]));
  }

  /** The work at the start of every entry. */
  upkeep(): void {
    for (const [lease, { dueMs }] of this.#leases) if (dueMs <= this.time.clockMs) this.revoke(lease);
    for (const queue of this.queues.values()) queue.upkeep();
  }

  grant(lease: string, ttlMs: number): void {
    if (!this.#leases.has(lease)) this.#leases.set(lease, { ttlMs, dueMs: this.time.clockMs + ttlMs });
  }

  revoke(lease: string): void {
    this.#leases.delete(lease);
    for (const queue of this.queues.values()) queue.endWorker(lease, false);
  }

  /** A new cluster that starts from a backup keeps the leases, but not their workers. */
  restore(): void {
    for (const [id, lease] of this.#leases) {
      lease.dueMs = this.time.clockMs + lease.ttlMs;
      for (const queue of this.queues.values()) queue.endWorker(id, true);
    }
  }

  apply([prefix, command]: AddressedCommand, tokens: readonly number[]): ModelOutcome {
    const queue = this.queues.get(prefix)!;
    const rejection = command.kind === "register" ? this.#checkLease(queue, command.lease) : queue.check(command, false);
    return rejection === undefined ? queue.run(command, tokens) : { rejection };
  }

  /** Returns the rejection, or whether each operation succeeded. */
  txn(ops: readonly AddressedCommand[]): RejectionCode | boolean[] {
    const rejection = ops.map(([prefix, command]) => this.queues.get(prefix)!.check(command, true)).find(Boolean);
    return rejection ?? ops.map(([prefix, command]) => this.queues.get(prefix)!.run(command, []).succeeded!);
  }

  #checkLease(queue: ModelQueue, lease: string): RejectionCode | undefined {
    if (!this.#leases.has(lease) || queue.workers.get(lease)?.isDead === true) return "leaseNotFound";
    const isTaken = [...this.queues.values()].some((other) => other !== queue && other.workers.get(lease)?.isDead === false);
    return isTaken ? "leaseExists" : undefined;
  }
}
