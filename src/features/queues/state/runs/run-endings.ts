/** Ends runs. Whether a lease or a lock proves that the caller owns a run, its outcome has the same effect. */
import * as records from "../records/queue-records.ts";
import { assert } from "../../../../core/assert.ts";
import { equalBytes } from "../../../../core/bytes.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import type { AckResult, DeclinedAck } from "../../commands/ack-and-claim-result.ts";
import type { Ack, LockRenewal, RunRetention } from "../../commands/run-commands.ts";
import type { JobRetention } from "../policies/job-retention.ts";
import { type JobTransitions, dropsPayload, maxRetained } from "../jobs/job-transitions.ts";
import { FAILED_JOBS, admitsGrowth, admitsResult, isWithinUsageLimits } from "../policies/queue-budget.ts";
import type { JobRecord, WorkerRecord } from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";

export class RunEndings {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;
  readonly #retention: JobRetention;

  constructor(store: QueueStore, jobs: JobTransitions, retention: JobRetention) {
    this.#store = store;
    this.#jobs = jobs;
    this.#retention = retention;
  }

  acknowledge(queue: StoredQueue, worker: WorkerRecord | undefined, ack: Ack): AckResult {
    const store = this.#store;
    const { lock } = ack;
    const ref = lock !== undefined ? this.#findRun(queue, ack) : worker === undefined ? 0 : store.findClaimed(queue, worker, ack);
    if (ref === 0) return lock === undefined ? "lost" : "missing";
    const job = store.job(ref);
    const problem = this.#checkChildren(queue, job, ack) ?? (lock && this.#checkLock(job, lock, ack.token));
    if (problem !== undefined) return problem;
    assert(records.isRunningList(records.listOf(job)), "only a run is acknowledged");
    assert(lock !== undefined || (job.workerId === worker?.id && job.token === ack.token), "only its owner ends a run");
    const isCanceled = records.listOf(job) === records.CANCELING;
    if (isCanceled && ack.outcome === "complete" && ack.checksCompletion) return "canceling";
    if (ack.outcome === "unclaim") job.attemptsStarted = Math.max(0, job.attemptsStarted - 1);
    else job.wasStalled = false;
    if (!isCanceled) return this.#end(queue, ref, job, ack);
    this.#jobs.finish(queue, ref, job, records.CANCELED);
    return "canceled";
  }

  /** Returns false if the caller no longer holds the lock. */
  renewLock(queue: StoredQueue, { id, lock, lockMs, outlivesWorker }: LockRenewal): boolean {
    const store = this.#store;
    const ref = store.findJob(queue.prefix, id);
    const job = ref === 0 ? undefined : store.job(ref);
    if (job === undefined || lock.length === 0 || this.#checkLock(job, lock, 0) !== undefined) return false;
    assert(job.lockedUntil > store.windowMs, "a lock that has expired is never renewed");
    job.lockedUntil = store.windowMs + Math.max(1, lockMs);
    if (outlivesWorker) job.workerId = 0;
    store.saveJob(queue, ref, job);
    return true;
  }

  #end(queue: StoredQueue, ref: RecordRef, job: JobRecord, ack: Ack): AckResult {
    switch (ack.outcome) {
      case "complete":
        job.attemptsMade = records.incremented(job.attemptsMade);
        job.result = ack.value;
        this.#finish(queue, ref, job, records.COMPLETED, ack.retention);
        return "completed";
      case "fail":
      case "retry":
      case "giveUp":
        return this.#fail(queue, ref, job, ack);
      case "release":
      case "defer":
      case "unclaim":
        if (ack.outcome === "defer") job.deferrals = records.incremented(job.deferrals);
        this.#jobs.interrupt(queue, ref, job, ack.delayMs, ack.placement);
        return "released";
      case "waitForChildren":
        assert(job.family !== 0, "only a parent waits for children");
        this.#jobs.waitForChildren(queue, ref, job);
        return "released";
    }
  }

  #fail(queue: StoredQueue, ref: RecordRef, job: JobRecord, ack: Ack): AckResult {
    const { outcome, value, stack } = ack;
    if (outcome !== "giveUp" || value.length > 0) job.attemptsMade = records.incremented(job.attemptsMade);
    const isFinal = outcome === "giveUp" || (outcome === "fail" && job.attemptsMade >= job.maxAttempts);
    if (value.length > 0 && this.#admitsError(queue, job, value.length + stack.length, isFinal)) {
      job.errors = records.appendError(job.errors, { startedAt: job.startedAt, failedAt: this.#store.jobClockMs, cause: value });
      job.stack = stack;
    }
    if (isFinal) this.#finish(queue, ref, job, records.FAILED, ack.retention);
    else this.#jobs.interrupt(queue, ref, job, ack.delayMs, ack.placement);
    return isFinal ? "failed" : "retried";
  }

  #finish(queue: StoredQueue, ref: RecordRef, job: JobRecord, list: number, retention: RunRetention | undefined): void {
    const store = this.#store;
    const bytes = job.result.length - (dropsPayload(job, store.context.featureLevel) ? job.payload.length : 0);
    const fits = bytes <= 0 || (admitsResult(store.data.budget, bytes) && isWithinUsageLimits(store, queue, { keys: 0, bytes }));
    this.#jobs.finish(queue, ref, job, list, fits && retention?.maxCount !== 0);
    if (!fits && retention?.maxCount !== 0 && maxRetained(queue, list) > 0) store.noteEviction(queue, list);
    if (retention !== undefined && retention.maxCount > 0) this.#retention.trimTo(queue, list, retention);
  }

  /** An error can be many times larger than its job, so it is stored only if there is space. */
  #admitsError(queue: StoredQueue, job: JobRecord, bytes: number, isFinal: boolean): boolean {
    const store = this.#store;
    const growth = { keys: 0, bytes };
    if (isFinal) return store.data.budget.spareBytes(FAILED_JOBS) >= bytes && isWithinUsageLimits(store, queue, growth);
    return admitsGrowth(store, queue, growth) && !this.#jobs.shares.isShortOfSpace(queue, job.group);
  }

  /** A canceled run has moved to a reserved ID if a new job has taken its own. */
  #findRun({ prefix }: StoredQueue, { id, token }: Ack): RecordRef {
    const store = this.#store;
    const ref = store.findJob(prefix, id);
    if (token === 0 || (ref !== 0 && store.records.header(ref).tiebreak === token)) return ref;
    return store.findJob(prefix, records.canceledRunId(token)) || ref;
  }

  #checkLock(job: JobRecord, lock: Uint8Array, token: number): DeclinedAck | undefined {
    if (lock.length === 0) return records.isRunningList(records.listOf(job)) ? undefined : "wrongState";
    if (!records.isOwned(job, this.#store.windowMs)) return "lockMissing";
    return job.lockedUntil > 0 && equalBytes(job.lock, lock) && (token === 0 || token === job.token) ? undefined : "lockMismatch";
  }

  #checkChildren(queue: StoredQueue, job: JobRecord, { outcome, checksCompletion, value }: Ack): DeclinedAck | undefined {
    const { flows } = this.#jobs;
    if (outcome === "complete" && checksCompletion) {
      if (flows.has(queue, job, "pending")) return "pendingChildren";
      return flows.has(queue, job, "failed") ? "failedChildren" : undefined;
    }
    if (outcome !== "waitForChildren") return undefined;
    if (flows.has(queue, job, "failed")) return "failedChildren";
    const isPending =
      value.length === 0 ? flows.has(queue, job, "pending") : flows.families.stateOf(queue, job.family, value) === "pending";
    return isPending ? undefined : "noPendingChild";
  }
}
