/**
 * The lookups that wait for a queue to change. Each waits for a condition on the stored state, so there are no events to
 * miss: a caller that reconnects to another member simply asks again.
 *
 * Idle workers are woken in FIFO order, and only as many as there are jobs for. Members do not coordinate, so a new job
 * causes at most one claim on each.
 */
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import {
  encodeFoundJob,
  readWorkerState,
  type QueueLookup,
  type WorkerState,
  withoutLargePayload,
} from "../state/reads/queue-lookups.ts";
import type { QueueMachine } from "../state/queue-machine.ts";
import { READY, POISON, listOf, COMPLETED, DELAYED, type JobRecord } from "../state/records/queue-records.ts";
import type { RunCounts, QueueListener, StoredQueue } from "../state/records/queue-store.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import type { Call } from "../../../protocol/call-table.ts";
import type { CallId } from "../../../protocol/messages.ts";
import type { QueueEvent } from "../state/reads/queue-events.ts";
import { QueueEventLog } from "./queue-event-log.ts";
import { ActivityLog } from "./activity-log.ts";
import type { LookupWait, LookupWaits, LookupContext } from "../../../node/feature-hooks.ts";
import { assert } from "../../../core/assert.ts";
import type { SkipReason } from "../state/policies/stored-schedules.ts";
import { SkipLog } from "./skip-log.ts";

/** Minimum interval between two scans for waits that have ended. */
const LOOKUP_WAIT_SCAN_MS = 250;
/**
 * How long a woken worker has to claim its jobs before the next one is woken too. It exceeds normal commit latency, and
 * is the delay that a hung worker adds.
 */
const WORKER_WAKE_MS = 100;

type QueueWait = LookupWait<QueueLookup & { readonly kind: "job" | "worker" | "claimable" | "events" }>;
type ClaimWait = QueueWait & { readonly query: { readonly kind: "claimable" } };

interface WaitingQueue {
  readonly prefix: Uint8Array;
  /** Idle workers, in FIFO order. */
  readonly claimers: Set<ClaimWait>;
  /** The waits for a job, by its ID, and for a worker, by its lease. */
  readonly jobs: Map<string, Set<QueueWait>>;
  readonly workers: Map<string, Set<QueueWait>>;
  readonly eventReaders: Set<QueueWait>;
  /** The workers whose claims are expected, by lease. */
  readonly woken: Map<string, { readonly capacity: number; readonly until: number }>;
}

export class QueueWaits implements QueueListener, LookupWaits<QueueLookup> {
  deadline: number = Number.POSITIVE_INFINITY;
  readonly activity: ActivityLog;
  events: QueueEventLog;
  readonly #context: LookupContext;
  readonly #skipLog: SkipLog;
  readonly #waits = new Map<CallId, QueueWait>();
  readonly #queues = new Map<string, WaitingQueue>();
  /** The queues whose idle workers must be considered. Those with woken workers stay here. */
  readonly #changed = new Set<WaitingQueue>();
  readonly #changedWorkers = new Set<QueueWait>();
  /** The queues in which runs have been canceled. */
  readonly #canceling = new Set<WaitingQueue>();
  /** The queues that promote on a claim and have workers without a clock, with when their first delayed job is due. */
  readonly #dueAt = new Map<WaitingQueue, number>();
  #scanAt = Number.POSITIVE_INFINITY;

  constructor(context: LookupContext) {
    this.#context = context;
    this.activity = new ActivityLog(context);
    this.events = new QueueEventLog(context.machine.appliedIndex);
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
    if (query.kind === "events")
      return query.after !== undefined && this.events.isCaughtUp(mapKey(key), query.after, this.#context.machine.appliedIndex);
    if (query.kind === "worker") return !hasWorkerChanged(readWorkerState(store, key, query.lease), query);
    if (query.kind !== "job") return query.kind === "claimable";
    const ref = store.findJob(key, mapKeyToBytes(query.id));
    if (ref === 0 || listOf(store.records.header(ref)) >= COMPLETED) return false;
    return query.version === undefined || query.version === store.values.versionOf(ref);
  }

  get count(): number {
    return this.#waits.size;
  }

  add(wait: QueueWait): void {
    const { call, query } = wait;
    const prefixText = mapKey(call.key);
    let queue = this.#queues.get(prefixText);
    queue ??= {
      prefix: call.key,
      claimers: new Set(),
      jobs: new Map(),
      workers: new Map(),
      eventReaders: new Set(),
      woken: new Map(),
    };
    this.#queues.set(prefixText, queue);
    this.#waits.set(call.call, wait);
    this.#scanAt = Math.min(this.#scanAt, wait.waitUntil);
    if (query.kind === "claimable") {
      queue.claimers.add(wait as ClaimWait);
      queue.woken.delete(query.lease);
      this.#changed.add(queue);
      return;
    }
    if (query.kind === "events") return void queue.eventReaders.add(wait);
    const [waits, subject] = subjectOf(queue, query);
    waits.getOrInsertComputed(subject, () => new Set()).add(wait);
  }

  cancel(call: CallId): void {
    const wait = this.#waits.get(call);
    if (wait !== undefined) this.#remove(wait);
  }

  clear(): QueueWait[] {
    const { store } = this.#machine;
    // A snapshot has skipped entries.
    if (store.listener !== this) this.events = new QueueEventLog(this.#context.machine.appliedIndex);
    store.listener = this;
    this.activity.onStateReplaced();
    const waits = [...this.#waits.values()];
    for (const collection of [this.#waits, this.#queues, this.#changed, this.#changedWorkers, this.#canceling, this.#dueAt])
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
    const result = encodeFoundJob(id, job && withoutLargePayload(job));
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

  onEvent(prefixText: string, index: number, event: QueueEvent): void {
    this.events.append(prefixText, index, event);
    for (const wait of this.#queues.get(prefixText)?.eventReaders ?? []) this.#end(wait);
  }

  onEventsTrimmed(prefixText: string, maxCount: number): void {
    this.events.trim(prefixText, maxCount);
  }

  onEvicted(prefixText: string, state: "completed" | "failed"): void {
    this.#skipLog.onEvicted(prefixText, state);
  }

  /** Returns when the queue's first delayed job is due, if only a claim would promote it. */
  firstDueAt(queue: StoredQueue): number {
    const { records } = this.#machine.store;
    return queue.settings.promotesOnClaim === 0 ? Number.POSITIVE_INFINITY : records.firstRank(queue.id + DELAYED);
  }

  /** Returns how long a worker without its own clock must wait before it can claim that job. */
  untilDueMs(queue: StoredQueue): number {
    const dueAt = this.firstDueAt(queue);
    if (dueAt === Number.POSITIVE_INFINITY || this.#machine.claims.allowance(queue) === 0) return Number.POSITIVE_INFINITY;
    return dueAt - this.#machine.store.data.wallMsAt(this.#context.clockMs());
  }

  /** Returns the job that the worker's standing claim has started, or 0. */
  findStandingRun(queue: StoredQueue, { lease, standingLock }: ClaimWait["query"]): RecordRef {
    if (standingLock === undefined) return 0;
    return this.#machine.standingClaims.findRun(queue, { lease, lock: mapKeyToBytes(standingLock) });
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
    for (const [queue, dueAt] of this.#dueAt) if (dueAt <= now) this.#changed.add(queue);
    for (const queue of this.#changed) {
      this.#wakeWorkers(machine, queue, now);
      for (const { until } of queue.woken.values()) this.deadline = Math.min(this.deadline, until);
      if (queue.woken.size > 0) continue;
      this.#changed.delete(queue);
      this.#dropIfUnused(queue);
    }
    for (const dueAt of this.#dueAt.values()) this.deadline = Math.min(this.deadline, dueAt);
  }

  /** Wakes the workers with their own clocks that do not know of the first delayed job. Returns whether it is due for others. */
  #checkDelayedJobs(queue: WaitingQueue, stored: StoredQueue, now: number): boolean {
    const dueAt = this.firstDueAt(stored);
    if (dueAt === Number.POSITIVE_INFINITY) return false;
    for (const wait of queue.claimers) if (dueAt < (wait.query.dueAt ?? 0)) this.#end(wait);
    if ([...queue.claimers].every(({ query }) => query.dueAt !== undefined)) return false;
    const delayMs = this.untilDueMs(stored);
    if (delayMs > 0) this.#dueAt.set(queue, now + delayMs);
    return delayMs <= 0;
  }

  #wakeWorkers(machine: QueueMachine, queue: WaitingQueue, now: number): void {
    const { prefix, claimers, woken } = queue;
    this.#dueAt.delete(queue);
    let expected = 0;
    for (const [lease, { capacity, until }] of woken) {
      if (until <= now) woken.delete(lease);
      else expected += capacity;
    }
    const stored = claimers.size === 0 ? undefined : machine.store.findQueue(prefix);
    if (stored === undefined) return;
    for (const wait of claimers) if (this.findStandingRun(stored, wait.query) !== 0) this.#end(wait);
    const isJobDue = this.#checkDelayedJobs(queue, stored, now);
    const waiting = machine.claims.countClaimable(stored, READY);
    const ready = waiting + Number(isJobDue);
    const poisonJobs = machine.claims.countClaimable(stored, POISON);
    for (const wait of claimers) {
      if (expected >= ready + poisonJobs) return;
      const { lease, capacity, wantsPoisonJobs } = wait.query;
      if (expected >= ready && !wantsPoisonJobs) continue;
      if (waiting + poisonJobs === 0 && wait.query.dueAt !== undefined) continue;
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
    else if (query.kind === "events") queue.eventReaders.delete(wait);
    else {
      const [waits, subject] = subjectOf(queue, query);
      waits.get(subject)!.delete(wait);
      if (waits.get(subject)!.size === 0) waits.delete(subject);
    }
    if (!this.#changed.has(queue)) this.#dropIfUnused(queue);
  }

  #dropIfUnused(queue: WaitingQueue): void {
    const { prefix, claimers, jobs, workers, eventReaders } = queue;
    if (claimers.size === 0) this.#dueAt.delete(queue);
    if (claimers.size + jobs.size + workers.size + eventReaders.size === 0) this.#queues.delete(mapKey(prefix));
  }
}

function hasWorkerChanged({ isAlive, version }: WorkerState, query: { readonly version: number }): boolean {
  return !isAlive || version > query.version;
}

function subjectOf(
  { jobs, workers }: WaitingQueue,
  query: QueueLookup & { readonly kind: "job" | "worker" },
): [WaitingQueue["jobs"], string] {
  return query.kind === "job" ? [jobs, query.id] : [workers, query.lease];
}
