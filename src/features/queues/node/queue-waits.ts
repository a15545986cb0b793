/**
 * The lookups that wait for a queue to change. Each waits for a condition on the stored state, so there are no events to
 * miss: a caller that reconnects to another member simply asks again.
 *
 * Idle workers are woken in FIFO order, and only as many as there are jobs for. Members do not coordinate, so a new job
 * causes at most one claim on each.
 */
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { encodeFoundJob, readWorkerState, type QueueLookup, type WorkerState } from "../state/queue-lookups.ts";
import type { QueueMachine } from "../state/queue-machine.ts";
import { READY, POISON, listOf, COMPLETED, type JobRecord } from "../state/queue-records.ts";
import type { RunCounts, QueueListener } from "../state/queue-store.ts";
import type { Call } from "../../../protocol/call-table.ts";
import type { CallId } from "../../../protocol/messages.ts";
import { ActivityLog } from "./activity-log.ts";
import type { LookupWait, LookupWaits, LookupContext } from "../../../node/feature-hooks.ts";
import { assert } from "../../../core/assert.ts";
import type { SkipReason } from "../state/stored-schedules.ts";
import { SkipLog } from "./skip-log.ts";

/** Minimum interval between two scans for waits that have ended. */
const LOOKUP_WAIT_SCAN_MS = 250;
/**
 * How long a woken worker has to claim its jobs before the next one is woken too. It exceeds normal commit latency, and
 * is the delay that a hung worker adds.
 */
const WORKER_WAKE_MS = 100;

type QueueWait = LookupWait<QueueLookup & { readonly kind: "job" | "worker" | "claimable" }>;
type ClaimWait = QueueWait & { readonly query: { readonly kind: "claimable" } };

interface WaitingQueue {
  readonly prefix: Uint8Array;
  /** Idle workers, in FIFO order. */
  readonly claimers: Set<ClaimWait>;
  /** The waits for a job, by its ID, and for a worker, by its lease. */
  readonly jobs: Map<string, Set<QueueWait>>;
  readonly workers: Map<string, Set<QueueWait>>;
  /** The workers whose claims are expected, by lease. */
  readonly woken: Map<string, { readonly capacity: number; readonly until: number }>;
}

export class QueueWaits implements QueueListener, LookupWaits<QueueLookup> {
  deadline: number = Number.POSITIVE_INFINITY;
  readonly activity: ActivityLog;
  readonly #context: LookupContext;
  readonly #skipLog: SkipLog;
  readonly #waits = new Map<CallId, QueueWait>();
  readonly #queues = new Map<string, WaitingQueue>();
  /** The queues whose idle workers must be considered. Those with woken workers stay here. */
  readonly #changed = new Set<WaitingQueue>();
  readonly #changedWorkers = new Set<QueueWait>();
  /** The queues in which runs have been canceled. */
  readonly #canceling = new Set<WaitingQueue>();
  #scanAt = Number.POSITIVE_INFINITY;

  constructor(context: LookupContext) {
    this.#context = context;
    this.activity = new ActivityLog(context);
    this.#skipLog = new SkipLog(context);
    this.#machine.store.listener = this;
  }

  /** A snapshot replaces it. */
  get #machine(): QueueMachine {
    const { features } = this.#context.machine;
    return features.queues;
  }

  mustWait({ key }: Call<"lookup">, query: QueueLookup): boolean {
    const { store } = this.#machine;
    if (query.kind === "worker") return !hasWorkerChanged(readWorkerState(store, key, query.lease), query);
    if (query.kind !== "job") return query.kind === "claimable";
    const ref = store.findJob(key, mapKeyToBytes(query.id));
    if (ref === 0 || listOf(store.records.header(ref)) >= COMPLETED) return false;
    return query.version === undefined || query.version === store.records.sequenceOf(ref);
  }

  get count(): number {
    return this.#waits.size;
  }

  add(wait: QueueWait): void {
    const { call, query } = wait;
    const prefixText = mapKey(call.key);
    let queue = this.#queues.get(prefixText);
    queue ??= { prefix: call.key, claimers: new Set(), jobs: new Map(), workers: new Map(), woken: new Map() };
    this.#queues.set(prefixText, queue);
    this.#waits.set(call.call, wait);
    this.#scanAt = Math.min(this.#scanAt, wait.waitUntil);
    if (query.kind === "claimable") {
      queue.claimers.add(wait as ClaimWait);
      queue.woken.delete(query.lease);
      this.#changed.add(queue);
      return;
    }
    const [waits, subject] = subjectOf(queue, query);
    waits.set(subject, (waits.get(subject) ?? new Set()).add(wait));
  }

  cancel(call: CallId): void {
    const wait = this.#waits.get(call);
    if (wait !== undefined) this.#remove(wait);
  }

  clear(): QueueWait[] {
    this.#machine.store.listener = this;
    this.activity.onStateReplaced();
    const waits = [...this.#waits.values()];
    for (const collection of [this.#waits, this.#queues, this.#changed, this.#changedWorkers, this.#canceling])
      collection.clear();
    this.deadline = Number.POSITIVE_INFINITY;
    this.#scanAt = Number.POSITIVE_INFINITY;
    return waits;
  }

  onQueueChanged(prefixText: string, lease: string | undefined): void {
    this.activity.onChanged(prefixText);
    const queue = this.#queues.get(prefixText);
    if (queue === undefined) return;
    if (queue.claimers.size > 0) this.#changed.add(queue);
    if (lease === undefined) return;
    queue.woken.delete(lease);
    for (const wait of queue.workers.get(lease) ?? []) this.#changedWorkers.add(wait);
  }

  awaitsJobs(prefixText: string): boolean {
    return (this.#queues.get(prefixText)?.jobs.size ?? 0) > 0;
  }

  onJobEnded(prefixText: string, id: Uint8Array, job: JobRecord | undefined): void {
    const waits = this.#queues.get(prefixText)?.jobs.get(mapKey(id));
    if (waits === undefined) return;
    const result = encodeFoundJob(id, job);
    for (const wait of waits) this.#end(wait, result);
  }

  onJobChanged(prefixText: string, id: Uint8Array): void {
    for (const wait of this.#queues.get(prefixText)?.jobs.get(mapKey(id)) ?? []) if ("version" in wait.query) this.#end(wait);
  }

  onRunCanceled(prefixText: string): void {
    const queue = this.#queues.get(prefixText);
    if (queue !== undefined) this.#canceling.add(queue);
  }

  onScheduleSkipped(prefixText: string, name: Uint8Array, reason: NonNullable<SkipReason>): void {
    this.#skipLog.onSkipped(prefixText, name, reason);
  }

  onActivity(prefixText: string, wallMs: number, activity: RunCounts): void {
    this.activity.record(prefixText, wallMs, activity);
  }

  step(now: number): void {
    const machine = this.#machine;
    for (const wait of this.#changedWorkers)
      if (wait.query.kind === "worker" && !machine.store.findLiveWorker(wait.call.key, wait.query.lease)) this.#end(wait);
    // This runs in every iteration, and clear() allocates even when empty.
    if (this.#changedWorkers.size > 0) this.#changedWorkers.clear();
    for (const { prefix, workers } of this.#canceling) {
      for (const [lease, waits] of workers) {
        // Read once, because it takes a step per canceled run, and anyone who may read the queue can add waits.
        const state = readWorkerState(machine.store, prefix, lease);
        for (const wait of waits) if (wait.query.kind === "worker" && hasWorkerChanged(state, wait.query)) this.#end(wait);
      }
    }
    if (this.#canceling.size > 0) this.#canceling.clear();
    if (now >= this.#scanAt) this.#endExpired(now);
    this.deadline = Math.min(this.#scanAt, this.activity.step(now));
    for (const queue of this.#changed) {
      this.#wakeWorkers(machine, queue, now);
      for (const { until } of queue.woken.values()) this.deadline = Math.min(this.deadline, until);
      if (queue.woken.size > 0) continue;
      this.#changed.delete(queue);
      this.#dropIfUnused(queue);
    }
  }

  #wakeWorkers(machine: QueueMachine, { prefix, claimers, woken }: WaitingQueue, now: number): void {
    let expected = 0;
    for (const [lease, { capacity, until }] of woken) {
      if (until <= now) woken.delete(lease);
      else expected += capacity;
    }
    const stored = claimers.size === 0 ? undefined : machine.store.findQueue(prefix);
    if (stored === undefined) return;
    const ready = machine.countClaimable(stored, READY);
    const poisonJobs = machine.countClaimable(stored, POISON);
    for (const wait of claimers) {
      if (expected >= ready + poisonJobs) return;
      const { lease, capacity, wantsSuspect: wantsPoisonJobs } = wait.query;
      if (expected >= ready && !wantsPoisonJobs) continue;
      this.#end(wait);
      // Anyone who may read the queue can wait, but only its workers may make the others wait for their claims.
      if (machine.store.findLiveWorker(prefix, lease) === undefined) continue;
      woken.set(lease, { capacity, until: now + WORKER_WAKE_MS });
      expected += capacity;
    }
  }

  #endExpired(now: number): void {
    let next = Number.POSITIVE_INFINITY;
    for (const wait of this.#waits.values()) {
      if (wait.waitUntil <= now) this.#end(wait);
      else next = Math.min(next, wait.waitUntil);
    }
    this.#scanAt = Math.max(next, now + LOOKUP_WAIT_SCAN_MS);
  }

  #end(wait: QueueWait, result?: Uint8Array): void {
    this.#remove(wait);
    this.#context.resume(wait, result);
  }

  #remove(wait: QueueWait): void {
    const { call, query } = wait;
    const queue = this.#queues.get(mapKey(call.key));
    assert(queue !== undefined, "a queue is kept for as long as a lookup waits for it");
    this.#waits.delete(call.call);
    this.#changedWorkers.delete(wait);
    if (query.kind === "claimable") queue.claimers.delete(wait as ClaimWait);
    else {
      const [waits, subject] = subjectOf(queue, query);
      waits.get(subject)!.delete(wait);
      if (waits.get(subject)!.size === 0) waits.delete(subject);
    }
    if (!this.#changed.has(queue)) this.#dropIfUnused(queue);
  }

  #dropIfUnused({ prefix, claimers, jobs, workers }: WaitingQueue): void {
    if (claimers.size + jobs.size + workers.size === 0) this.#queues.delete(mapKey(prefix));
  }
}

function hasWorkerChanged({ isAlive, version }: WorkerState, query: { readonly version: number }): boolean {
  return !isAlive || version > query.version;
}

function subjectOf({ jobs, workers }: WaitingQueue, query: QueueWait["query"]): [WaitingQueue["jobs"], string] {
  return query.kind === "job" ? [jobs, query.id] : [workers, query.lease];
}
