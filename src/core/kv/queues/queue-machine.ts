/**
 * Applies the commands of queues (queue-command.ts). A command is first checked, which writes nothing, and then run,
 * which cannot fail. A transaction can therefore check all of its operations before it runs any.
 *
 * Only new jobs, workers and queues can be rejected for lack of space. Claims and settlements are always admitted, so
 * that a full store can be drained. They drop what does not fit instead.
 */
import { ByteWriter } from "../../bytes.ts";
import {
  ENTRY_SUPERSEDED_BYTES_MAX,
  JOB_INLINE_PAYLOAD_BYTES_MAX,
  QUEUE_EXCHANGE_JOBS_MAX,
  QUEUE_EXCHANGES_IN_FLIGHT_MAX,
  QUEUE_UPKEEP_STEP_JOBS,
  QUEUE_WORKERS_GUARANTEED,
} from "../../limits.ts";
import type { LimitExcess, RejectionCode } from "../rejections.ts";
import type { StorageUsage } from "../state/usage-counters.ts";
import { leaseHigh, leaseLow } from "../table/lease-id.ts";
import type { RecordRef } from "../table/table.ts";
import { HEADER_BYTES, LIVE_WORKERS, recordBytes, recordKey, splitRecordKey } from "../unversioned/record-format.ts";
import { adaptClaimLog, claimAllowance, logClaims } from "./claim-log.ts";
import {
  beginExchangeResult,
  CLAIM_FIXED_BYTES,
  endExchangeResult,
  writeClaim,
  type SettlementResult,
} from "./exchange-result.ts";
import type { Exchange, NewJob, QueueCommand, WorkerRegistration, Settlement } from "./queue-command.ts";
import * as records from "./queue-records.ts";
import type { JobRecord, WorkerRecord } from "./queue-records.ts";
import { DEFAULT_SETTINGS, includesSettings } from "./queue-settings.ts";
import { QueueStore, type QueueEnvironment, type StoredQueue } from "./queue-store.ts";
import { maxRetained, QueueUpkeep } from "./queue-upkeep.ts";

export interface QueueRejection {
  readonly code: RejectionCode;
  readonly max: number | undefined;
  readonly lease: string | undefined;
}

const EMPTY = new Uint8Array(0);

/** Returns how much a new job adds to the records and to the size of their keys and values. */
export function growthOfJob(owner: Uint8Array, { id, options, payload }: NewJob): StorageUsage {
  const keyBytes = owner.length + 2 + id.length;
  const bytes = keyBytes + records.JOB_FIXED_BYTES + options.length + payload.length;
  return payload.length <= JOB_INLINE_PAYLOAD_BYTES_MAX
    ? { keys: 1, bytes }
    : { keys: 2, bytes: bytes + keyBytes + HEADER_BYTES };
}

/** One per state machine. */
export class QueueMachine {
  readonly store: QueueStore;
  readonly upkeep: QueueUpkeep;
  /** The body of the last command's result. Only an exchange has one. */
  readonly result: ByteWriter = new ByteWriter();
  /** The user of the current command, if it is one of the auth store. */
  #user: string | undefined = undefined;
  /** The value of `supersededBytes` at which the current entry stops claiming. Only its growth is the same on all members. */
  #claimsEndBytes = 0;

  constructor(environment: QueueEnvironment) {
    this.store = new QueueStore(environment);
    this.upkeep = new QueueUpkeep(this.store);
  }

  beginEntry(): void {
    this.#claimsEndBytes = this.store.records.supersededBytes + ENTRY_SUPERSEDED_BYTES_MAX;
  }

  /** Returns why the command must not run, apart from user and prefix limits. */
  check(owner: Uint8Array, command: QueueCommand): QueueRejection | undefined {
    const { store } = this;
    const queue = store.findQueue(owner);
    switch (command.kind) {
      case "add":
        return this.#checkAdd(owner, queue, command, false);
      case "register":
        return this.#checkRegistration(owner, queue, command.lease);
      case "exchange":
        return queue !== undefined && store.findLiveWorker(owner, command.lease) ? undefined : leaseNotFound(command.lease);
      case "configure":
        return queue === undefined ? this.#checkSpace(0, recordBytes(owner.length, 0)) : undefined;
      case "remove": {
        const ref = store.findJob(owner, command.id);
        return ref !== 0 && records.listOf(store.job(ref)) === records.ACTIVE ? rejection("jobActive") : undefined;
      }
      case "delete":
        return queue !== undefined && store.countWorkers(queue) > 0 ? rejection("queueHasWorkers") : undefined;
      case "retry":
        return undefined;
    }
  }

  /** Like check(), for a transaction, whose other writes must not be applied unless its settlement is. */
  checkInTxn(owner: Uint8Array, command: QueueCommand): QueueRejection | undefined {
    const queue = this.store.findQueue(owner);
    if (command.kind === "add") return this.#checkAdd(owner, queue, command, true);
    if (command.kind !== "exchange") return this.check(owner, command);
    const worker = this.store.findLiveWorker(owner, command.lease);
    return queue && worker && this.#findClaimed(queue, worker, command.settlements[0]!) !== 0
      ? undefined
      : rejection("claimLost");
  }

  /** Returns what the command adds to the usage under user and prefix limits, if it can be rejected for that. */
  growthOf(owner: Uint8Array, command: QueueCommand, isInTxn: boolean): StorageUsage | undefined {
    if (command.kind === "add") return this.#isDuplicate(owner, command, isInTxn) ? undefined : growthOfJob(owner, command);
    const createsQueue = command.settings !== undefined || command.kind === "register";
    return createsQueue && this.store.findQueue(owner) === undefined ? { keys: 1, bytes: owner.length } : undefined;
  }

  checkUsageLimits(owner: Uint8Array, command: QueueCommand, user: string | undefined): LimitExcess | undefined {
    const { data } = this.store;
    const growth = data.usageCounters.isActive ? this.growthOf(owner, command, false) : undefined;
    return growth && data.checkUsageGrowth(recordKey(owner, records.TAG_QUEUE), growth, user);
  }

  /** Runs a command that has passed its checks. Returns whether it added, retried or removed its job, or deleted its queue. */
  run(owner: Uint8Array, command: QueueCommand, user: string | undefined): boolean {
    const { store, upkeep } = this;
    const { kind, settings } = command;
    this.#user = user;
    this.result.length = 0;
    const queue =
      kind === "add" || kind === "register" || kind === "configure" ? store.findOrCreateQueue(owner) : store.findQueue(owner);
    if (queue === undefined) return kind === "delete";
    const isReconfigured = settings !== undefined && !includesSettings(queue.settings, settings);
    if (isReconfigured) {
      const { rateWindowMs } = queue.settings;
      queue.settings = { ...queue.settings, ...settings };
      store.saveQueue(queue);
      adaptClaimLog(store, queue, rateWindowMs);
    }
    const succeeded = this.#runOn(queue, command);
    // A new job needs nothing else, and is by far the most frequent command.
    if (kind === "add" && !isReconfigured) store.listener?.onQueueChanged(queue.prefix, undefined);
    else upkeep.afterChange(queue, "lease" in command ? command.lease : undefined);
    return succeeded;
  }

  /** Returns how many jobs of the ready or the suspect list may be claimed now. */
  countClaimable(queue: StoredQueue, list: number): number {
    const { store } = this;
    const { paused, globalConcurrency } = queue.settings;
    const waiting = paused === 1 ? 0 : Math.min(store.count(queue, list), globalConcurrency - store.count(queue, records.ACTIVE));
    return waiting <= 0 ? 0 : Math.max(0, Math.min(waiting, claimAllowance(store, queue)));
  }

  /** Must be called when a lease expires or is revoked. */
  onLeaseRemoved(lease: string): void {
    const ref = this.store.findWorkerOfLease(lease);
    if (ref !== 0) this.upkeep.endWorker(ref, false);
  }

  /** Returns the prefix of the queue whose worker has this lease. Using the lease requires write permission on it. */
  queueOfLease(lease: string): Uint8Array | undefined {
    const ref = this.store.findWorkerOfLease(lease);
    return ref === 0 ? undefined : splitRecordKey(this.store.records.key(ref)).owner;
  }

  #runOn(queue: StoredQueue, command: QueueCommand): boolean {
    switch (command.kind) {
      case "add":
        return this.#add(queue, command);
      case "register":
        this.#register(queue, command);
        return true;
      case "exchange":
        this.#exchange(queue, command);
        return true;
      case "retry":
        return this.#retry(queue, command.id);
      case "remove": {
        const ref = this.store.findJob(queue.owner, command.id);
        if (ref !== 0) this.#remove(queue, ref);
        return ref !== 0;
      }
      case "configure":
        this.upkeep.trim(queue, QUEUE_UPKEEP_STEP_JOBS);
        return true;
      case "delete":
        return this.#deleteSome(queue);
    }
  }

  #checkAdd(
    owner: Uint8Array,
    queue: StoredQueue | undefined,
    command: QueueCommand & NewJob,
    isInTxn: boolean,
  ): QueueRejection | undefined {
    const { store } = this;
    const maxBacklog = command.settings?.maxBacklog ?? (queue?.settings ?? DEFAULT_SETTINGS).maxBacklog;
    let backlog = 0;
    for (let list = records.READY; list <= records.DELAYED && queue !== undefined; list++) backlog += store.count(queue, list);
    const { keys, bytes } = growthOfJob(owner, command);
    const found =
      backlog >= maxBacklog
        ? rejection("maxBacklog", maxBacklog)
        : this.#checkSpace(queue === undefined ? 0 : store.unfinishedBytes(queue), bytes + keys * recordBytes(0, 0));
    // A duplicate adds nothing, so retrying an add succeeds even if the queue has filled up since.
    return found === undefined || this.#isDuplicate(owner, command, isInTxn) ? undefined : found;
  }

  #checkSpace(usedBytes: number, growthBytes: number): QueueRejection | undefined {
    const { budget } = this.store.data;
    const max = budget.maxQueueBytes(growthBytes);
    if (usedBytes + growthBytes <= max) return undefined;
    return rejection(budget.headroomBytes < budget.freeQueueBytes ? "storeCrowded" : "queueShare", max);
  }

  #checkRegistration(owner: Uint8Array, queue: StoredQueue | undefined, lease: string): QueueRejection | undefined {
    const { store } = this;
    if (store.findLiveWorker(owner, lease) !== undefined) return undefined;
    const key = store.workerKey(owner, lease);
    const bytes = recordBytes(key.length, records.WORKER_BYTES);
    if (store.records.hasStaleWorkers || !store.isLeaseLive(lease) || store.records.find(key) !== 0) return leaseNotFound(lease);
    if (store.findWorkerOfLease(lease) !== 0) return { code: "leaseExists", lease, max: undefined };
    const workers = queue === undefined ? 0 : store.countWorkers(queue);
    const isGuaranteed = queue !== undefined && workers < QUEUE_WORKERS_GUARANTEED && store.data.budget.admitsWorker(bytes);
    return isGuaranteed ? undefined : this.#checkSpace(workers * bytes, bytes);
  }

  /**
   * Returns whether the ID is certain to be taken when the add runs. A job that its queue no longer retains counts as absent,
   * even if its timer has not removed it yet. A transaction's earlier operations may remove any job that has been claimed.
   */
  #isDuplicate(owner: Uint8Array, { id, settings }: QueueCommand & NewJob, isInTxn: boolean): boolean {
    const ref = this.store.findJob(owner, id);
    const queue = ref === 0 ? undefined : this.store.findQueue(owner);
    if (queue === undefined) return false;
    const job = this.store.job(ref);
    if (isInTxn) return records.listOf(job) < records.ACTIVE;
    return !this.upkeep.isExpired({ ...queue, settings: { ...queue.settings, ...settings } }, job);
  }

  #add(queue: StoredQueue, { id, options, payload, priority, delayMs, maxAttempts, maxStalls }: NewJob): boolean {
    const { store, upkeep } = this;
    const existing = store.findJob(queue.owner, id);
    if (existing !== 0) {
      if (!upkeep.isExpired(queue, store.job(existing))) return false;
      store.deleteJob(queue, existing);
    }
    const isInline = payload.length <= JOB_INLINE_PAYLOAD_BYTES_MAX;
    let extraBytes = 0;
    if (!isInline) {
      const [key, value] = [recordKey(queue.owner, records.TAG_PAYLOAD, id), records.encodePayload(payload)];
      store.records.put(key, value);
      extraBytes = recordBytes(key.length, value.length);
    }
    // oxfmt-ignore
    const job: JobRecord = {
      list: 0, rank: 0, tiebreak: 0, extraBytes, wasStalled: false, order: 0, addedAt: store.wallMs, finishedAt: 0, priority,
      attemptsMade: 0, maxAttempts, stalls: 0, maxStalls, deferrals: 0,
      options, payload: isInline ? payload : EMPTY, errors: EMPTY, stack: EMPTY, result: EMPTY,
    };
    store.enqueue(queue, job, delayMs);
    store.records.put(recordKey(queue.owner, records.TAG_JOB, id), records.encodeJob(job));
    if (existing !== 0) upkeep.afterChange(queue, undefined);
    else if (delayMs > 0) upkeep.schedule(queue, job.rank);
    return true;
  }

  #register(queue: StoredQueue, { lease, serial, lastToken, isClosing }: WorkerRegistration): void {
    const { store } = this;
    const previous = store.findLiveWorker(queue.owner, lease);
    if (previous !== undefined && serial <= previous.serial) return;
    const id = previous?.id ?? store.records.sequence + 1;
    const worker = { list: LIVE_WORKERS, rank: leaseHigh(lease), tiebreak: leaseLow(lease), id, serial, isClosing };
    store.records.put(store.workerKey(queue.owner, lease), records.encodeWorker(worker));
    for (let i = 0; i < QUEUE_EXCHANGES_IN_FLIGHT_MAX * QUEUE_EXCHANGE_JOBS_MAX; i++) {
      const ref = store.firstJobOf(queue, worker, lastToken + 1);
      if (ref === 0) break;
      store.requeue(queue, ref, store.job(ref), 0);
    }
  }

  #exchange(queue: StoredQueue, exchange: Exchange): void {
    const { result } = this;
    const { settlements } = exchange;
    const worker = this.store.findLiveWorker(queue.owner, exchange.lease)!;
    beginExchangeResult(
      result,
      settlements.map((settlement) => this.#settle(queue, worker, settlement)),
    );
    this.upkeep.trim(queue, 2 * settlements.length);
    this.upkeep.trimToUsageLimits(queue, QUEUE_UPKEEP_STEP_JOBS + settlements.length, this.#user);
    const mayClaim = !worker.isClosing && this.store.records.supersededBytes < this.#claimsEndBytes;
    if (mayClaim && exchange.serial > worker.serial) this.#claim(queue, worker, exchange);
    endExchangeResult(result, this.countClaimable(queue, records.READY) > 0, this.countClaimable(queue, records.SUSPECT) > 0);
  }

  #claim(queue: StoredQueue, worker: WorkerRecord, { lease, serial, maxJobs, maxBytes, wantsSuspect }: Exchange): void {
    const { store, result } = this;
    const list = wantsSuspect ? records.SUSPECT : records.READY;
    const count = Math.min(maxJobs, this.countClaimable(queue, list));
    const end = result.length + maxBytes;
    let claimed = 0;
    for (; claimed < count; claimed++) {
      const ref = store.records.seek(queue.id + list);
      const id = store.jobId(queue, ref);
      const job = store.job(ref);
      const spareBytes = end - result.length - CLAIM_FIXED_BYTES - id.length - job.options.length;
      const payload = store.payload(queue, id, job);
      // A large payload that does not fit is looked up later, unless the next exchange could return it.
      if (payload.length > spareBytes && (spareBytes < 0 || (claimed > 0 && payload.length < maxBytes / 2))) break;
      job.list = queue.id + records.ACTIVE;
      job.rank = worker.id;
      job.tiebreak = store.records.sequence + 1;
      writeClaim(result, id, job, payload.length <= spareBytes ? payload : undefined);
      store.saveJob(ref, job);
    }
    if (claimed === 0) return;
    logClaims(store, queue, claimed);
    store.records.put(store.workerKey(queue.owner, lease), records.encodeWorker({ ...worker, serial }));
  }

  #findClaimed(queue: StoredQueue, worker: WorkerRecord, { id, token }: Settlement): RecordRef {
    const ref = this.store.findJob(queue.owner, id);
    if (ref === 0) return 0;
    const { list, rank, tiebreak } = this.store.records.header(ref);
    return list === queue.id + records.ACTIVE && rank === worker.id && tiebreak === token ? ref : 0;
  }

  #settle(queue: StoredQueue, worker: WorkerRecord, settlement: Settlement): SettlementResult {
    const { store } = this;
    const ref = this.#findClaimed(queue, worker, settlement);
    if (ref === 0) return "lost";
    const { outcome, value, stack, delayMs } = settlement;
    const job = store.job(ref);
    job.wasStalled = false;
    if (outcome === "complete") {
      job.attemptsMade = records.incremented(job.attemptsMade);
      job.result = value;
      this.#finish(queue, ref, job, records.COMPLETED);
      return "completed";
    }
    if (outcome === "release" || outcome === "defer") {
      if (outcome === "defer") job.deferrals = records.incremented(job.deferrals);
      store.requeue(queue, ref, job, delayMs);
      return "released";
    }
    if (outcome === "fail" || value.length > 0) job.attemptsMade = records.incremented(job.attemptsMade);
    const isFinal = outcome === "giveUp" || job.attemptsMade >= job.maxAttempts;
    // Errors can be many times larger than their jobs.
    const bytes = value.length + stack.length;
    const hasSpace = isFinal ? store.data.budget.headroomBytes >= bytes : !this.#checkSpace(store.unfinishedBytes(queue), bytes);
    if (value.length > 0 && hasSpace && this.#isWithinUsageLimits(ref, bytes)) {
      job.errors = records.appendError(job.errors, { failedAt: store.wallMs, error: value });
      job.stack = stack;
    }
    if (isFinal) this.#finish(queue, ref, job, records.FAILED);
    else store.requeue(queue, ref, job, delayMs);
    return isFinal ? "failed" : "retried";
  }

  #finish(queue: StoredQueue, ref: RecordRef, job: JobRecord, list: number): void {
    const { store } = this;
    const growthBytes = job.result.length - job.extraBytes;
    const fits = growthBytes <= 0 || (store.data.budget.admitsResult(growthBytes) && this.#isWithinUsageLimits(ref, growthBytes));
    const isRetained = fits && maxRetained(queue, list) > 0;
    if (list === records.COMPLETED && job.extraBytes > 0 && isRetained) {
      store.deletePayload(queue, ref);
      job.extraBytes = 0;
    }
    job.list = queue.id + list;
    job.rank = 0;
    job.tiebreak = store.records.sequence + 1;
    job.finishedAt = store.wallMs;
    store.reportEnd(queue, ref, job);
    if (isRetained) store.saveJob(ref, job);
    else store.deleteJob(queue, ref);
  }

  #isWithinUsageLimits(ref: RecordRef, growthBytes: number): boolean {
    const { data, records: all } = this.store;
    return !data.usageCounters.isActive || !data.checkUsageGrowth(all.key(ref), { keys: 0, bytes: growthBytes }, this.#user);
  }

  /** Moves a failed job to the back of its priority, with all of its attempts. */
  #retry(queue: StoredQueue, id: Uint8Array): boolean {
    const ref = this.store.findJob(queue.owner, id);
    const job = ref === 0 ? undefined : this.store.job(ref);
    if (job === undefined || records.listOf(job) !== records.FAILED) return false;
    const reset = { order: 0, finishedAt: 0, attemptsMade: 0, stalls: 0, deferrals: 0, errors: EMPTY, stack: EMPTY };
    this.store.requeue(queue, ref, { ...job, ...reset }, 0);
    return true;
  }

  #remove(queue: StoredQueue, ref: RecordRef): void {
    this.store.reportEnd(queue, ref, undefined);
    this.store.deleteJob(queue, ref);
  }

  /** Returns true once no job is left. With its settings reset, the queue is then removed like any unused one. */
  #deleteSome(queue: StoredQueue): boolean {
    const { records: all } = this.store;
    let budget = QUEUE_EXCHANGE_JOBS_MAX;
    for (let list = queue.id + records.READY; list <= queue.id + records.FAILED; list++) {
      for (let ref = all.seek(list); ref !== 0; ref = all.seek(list)) {
        if (budget-- === 0) return false;
        this.#remove(queue, ref);
      }
    }
    queue.settings = DEFAULT_SETTINGS;
    return true;
  }
}

function rejection(code: RejectionCode, max?: number): QueueRejection {
  return { code, max, lease: undefined };
}

function leaseNotFound(lease: string): QueueRejection {
  return { code: "leaseNotFound", lease, max: undefined };
}
