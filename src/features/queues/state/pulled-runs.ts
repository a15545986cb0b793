/**
 * The runs of BullMQ's workers, which pull one job at a time. Besides its worker's lease, such a run has a lock: a token that the
 * worker chooses, and renews. Whoever knows the token can end the run, and once it has expired, anyone can requeue the job.
 */
import { equalBytes, EMPTY_BYTES } from "../../../core/bytes.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import type { Pull, RunEnd, OutcomeStatus } from "../commands/extended-commands.ts";
import { QUEUE_MAINTENANCE_STEP_JOBS } from "../limits.ts";
import { extensionOf } from "./job-extension.ts";
import type { SharedMachine } from "./shared-machine.ts";
import * as records from "./queue-records.ts";
import type { JobRecord } from "./queue-records.ts";
import type { RunCounts, StoredQueue } from "./queue-store.ts";

/**
 * A worker gets no job in this last fraction of its lease's TTL. It has stopped claiming by then, so its pull was delayed by an
 * outage, and the expiry would stall a job that never ran (decision 190). Replicated.
 */
const OVERDUE_TTL_FRACTION = 1 / 10;

export interface Pulled {
  readonly status: OutcomeStatus;
  /** For how long the rate limit allows no claim. */
  readonly limitedMs: number;
  /** The claimed job, or 0. */
  readonly ref: RecordRef;
}

/** Returns for how long the queue's window of claims lasts, or 0 if it has ended. */
export function limiterTtlMs({ bullmq }: StoredQueue, windowMs: number): number {
  return Math.max(0, (bullmq?.limiterEndsAt ?? 0) - windowMs);
}

/** A claim of our own workers has no lock, and lasts as long as their lease. */
export function isLocked(job: JobRecord, windowMs: number): boolean {
  const lockedUntil = job.extension?.lockedUntil ?? 0;
  return records.isRunningList(records.listOf(job)) && (lockedUntil === 0 || lockedUntil > windowMs);
}

export class PulledRuns {
  readonly #machine: SharedMachine;

  constructor(machine: SharedMachine) {
    this.#machine = machine;
  }

  pull(queue: StoredQueue, pull: Pull): Pulled {
    const { store, jobs } = this.#machine;
    const activity = { started: 0, waitedMs: 0, completed: 0, failed: 0 };
    const bullmq = store.adoptQueue(queue);
    const status = pull.ends.length === 0 ? "done" : this.#end(queue, pull.ends[0]!, activity);
    if (status !== "done") return { status, limitedMs: 0, ref: 0 };
    jobs.promoteDue(queue);
    const { rateMax, rateWindowMs } = queue.settings.rateMax === Number.POSITIVE_INFINITY ? pull : queue.settings;
    const ttlMs = limiterTtlMs(queue, store.windowMs);
    const limitedMs = bullmq.limiterCount >= rateMax ? ttlMs : 0;
    const hasSlot = limitedMs === 0 && this.#machine.countFreeSlots(queue) > 0;
    const id = hasSlot ? this.#claim(queue, pull, activity) : undefined;
    const ref = id === undefined ? 0 : store.findJob(queue.prefix, id);
    if (ref !== 0 && rateMax !== Number.POSITIVE_INFINITY && extensionOf(store.job(ref)).failedChild.length === 0) {
      bullmq.limiterCount = ttlMs === 0 ? 1 : Math.min(bullmq.limiterCount + 1, Number.MAX_SAFE_INTEGER);
      if (ttlMs === 0) bullmq.limiterEndsAt = store.windowMs + rateWindowMs;
      store.saveQueue(queue);
    }
    if (hasSlot && store.count(queue, records.DELAYED) === 0) this.#emitIfDrained(queue, pull.ends[0]);
    store.listener?.onActivity(queue.prefixText, store.wallMs, activity);
    return { status, limitedMs, ref };
  }

  endRun(queue: StoredQueue, end: RunEnd): OutcomeStatus {
    const { store } = this.#machine;
    const activity = { started: 0, waitedMs: 0, completed: 0, failed: 0 };
    const status = this.#end(queue, end, activity);
    if (status === "done") this.#emitIfDrained(queue, end);
    store.listener?.onActivity(queue.prefixText, store.wallMs, activity);
    return status;
  }

  /** Returns why a caller with this lock, and this fencing token unless that is 0, does not own the job's run. */
  checkLock(job: JobRecord, lock: Uint8Array, token: number): OutcomeStatus | undefined {
    const { windowMs } = this.#machine.store;
    const isPulled = (job.extension?.lockedUntil ?? 0) > 0;
    if (lock.length === 0) return records.isRunningList(records.listOf(job)) ? undefined : "wrongState";
    if (!isLocked(job, windowMs)) return "lockMissing";
    return isPulled && equalBytes(job.extension!.lock, lock) && (token === 0 || token === job.token) ? undefined : "lockMismatch";
  }

  /** Returns the job's ID. Jobs that have stalled repeatedly go first, but do not run alone. */
  #claim(queue: StoredQueue, pull: Pull, activity: RunCounts): Uint8Array | undefined {
    const machine = this.#machine;
    const { store, jobs } = machine;
    const worker = store.findLiveWorker(queue.prefix, pull.lease);
    if (worker === undefined || worker.isClosing || this.#isOverdue(pull.lease)) return undefined;
    const hasPoisonJobs = store.count(queue, records.POISON) + store.count(queue, records.POISON_GROUPS) > 0;
    let id: Uint8Array | undefined;
    machine.claimEach(queue, hasPoisonJobs ? records.POISON : records.READY, 1, (ref, group) => {
      const job = store.job(ref);
      const extension = extensionOf(job);
      extension.attemptsStarted = records.incremented(extension.attemptsStarted);
      if (pull.workerName.length > 0) extension.workerName = pull.workerName;
      id = store.nameOf(queue, ref);
      jobs.claim(queue, ref, job, worker.id, group, { lock: pull.lock, lockedUntil: store.windowMs + Math.max(1, pull.lockMs) });
      activity.started++;
      activity.waitedMs += Math.max(0, job.startedAt - job.readyAt);
      return true;
    });
    return id;
  }

  #isOverdue(lease: string): boolean {
    const { data, clockMs } = this.#machine.store.context;
    return !data.leases.isLive(lease, clockMs + OVERDUE_TTL_FRACTION * (data.leases.ttlOf(lease) ?? 0));
  }

  #end(queue: StoredQueue, end: RunEnd, activity: RunCounts): OutcomeStatus {
    const { store, jobs } = this.#machine;
    const { ending } = end;
    // A job that is retried at once goes behind those that have become due.
    if (ending === "retry") jobs.promoteDue(queue);
    const ref = this.#findRun(queue, end);
    if (ref === 0) return "missing";
    const job = store.job(ref);
    const problem = this.#checkChildren(queue, job, end) ?? this.checkLock(job, end.lock, end.token);
    if (problem !== undefined) return problem;
    const isCanceled = records.listOf(job) === records.CANCELING;
    // The worker reports this as a failure, which then ends the run.
    if (isCanceled && ending === "complete") return "canceled";
    if (ending === "unclaim") extensionOf(job).attemptsStarted = Math.max(0, extensionOf(job).attemptsStarted - 1);
    else job.wasStalled = false;
    if (isCanceled) jobs.finish(queue, ref, job, records.CANCELED);
    else if (ending === "release" || ending === "unclaim") jobs.makeWaiting(queue, ref, job, "front");
    else if (ending === "delay") jobs.delay(queue, ref, job, end.delayMs);
    else if (ending === "waitForChildren") jobs.waitForChildren(queue, ref, job);
    else {
      job.attemptsMade = records.incremented(job.attemptsMade);
      activity[ending === "complete" ? "completed" : "failed"]++;
      this.#endAttempt(queue, ref, job, end);
    }
    return "done";
  }

  /** A canceled run has moved to a reserved ID if a new job has taken its own. */
  #findRun({ prefix }: StoredQueue, { id, token }: RunEnd): RecordRef {
    const { store } = this.#machine;
    const ref = store.findJob(prefix, id);
    if (token === 0 || (ref !== 0 && store.records.header(ref).tiebreak === token)) return ref;
    return store.findJob(prefix, records.canceledRunId(token)) || ref;
  }

  #checkChildren(queue: StoredQueue, job: JobRecord, { ending, value }: RunEnd): OutcomeStatus | undefined {
    const { flows } = this.#machine.jobs;
    if (ending === "complete" && flows.has(queue, job, "pending")) return "pendingChildren";
    if (ending !== "complete" && ending !== "waitForChildren") return undefined;
    if (flows.has(queue, job, "failed")) return "failedChildren";
    if (ending === "complete") return undefined;
    const state = flows.families.stateOf(queue, job.extension?.family ?? 0, value);
    return (value.length === 0 ? flows.has(queue, job, "pending") : state === "pending") ? undefined : "unchanged";
  }

  #endAttempt(queue: StoredQueue, ref: RecordRef, job: JobRecord, end: RunEnd): void {
    const machine = this.#machine;
    const { ending, value } = end;
    if (ending === "complete") job.result = value;
    else machine.recordError(queue, ref, job, end, ending === "fail");
    if (ending === "backOff") return machine.jobs.delay(queue, ref, job, end.delayMs);
    if (ending === "retry") return machine.jobs.makeWaiting(queue, ref, job, end.isLifo && job.priority === 0 ? "front" : "back");
    const list = ending === "complete" ? records.COMPLETED : records.FAILED;
    const isKept = end.keepCount > 0 && (list === records.FAILED || machine.admitsResult(ref, value.length));
    machine.jobs.finish(queue, ref, job, list, isKept);
    const { retention } = machine.maintenance;
    if (end.keepCount > 0) retention.trimTo(queue, list, end);
    retention.trimToUsageLimits(queue, QUEUE_MAINTENANCE_STEP_JOBS, machine.store.context.user);
  }

  #emitIfDrained(queue: StoredQueue, end: RunEnd | undefined): void {
    const { store } = this.#machine;
    if (end?.ending !== "complete" && end?.ending !== "fail") return;
    if (store.count(queue, records.READY, records.GROUPED) + store.count(queue, records.ACTIVE, records.CANCELING) === 0)
      store.emit(queue, "drained", EMPTY_BYTES);
  }
}
