/** Applies the commands with which workers register, and exchange the outcomes of runs for new jobs. */
import * as records from "../records/queue-records.ts";
import { assert } from "../../../../core/assert.ts";
import { type ByteWriter, EMPTY_BYTES } from "../../../../core/bytes.ts";
import { leaseHigh, leaseLow } from "../../../../core/kv/table/lease-id.ts";
import { LEASED_RECORDS } from "../../../../core/kv/unversioned/record-format.ts";
import { type AckResult, beginAckAndClaimResult, endAckAndClaimResult, isDeclined } from "../../commands/ack-and-claim-result.ts";
import type { Ack, AckAndClaim, RunReport, WorkerRegistration } from "../../commands/run-commands.ts";
import { QUEUE_BATCHES_IN_FLIGHT_MAX, QUEUE_BATCH_JOBS_MAX, QUEUE_MAINTENANCE_STEP_JOBS } from "../../limits.ts";
import { rateLimitOf } from "./claim-rate-limit.ts";
import type { JobClaims } from "./job-claims.ts";
import type { JobRetention } from "../policies/job-retention.ts";
import type { JobTransitions } from "../jobs/job-transitions.ts";
import type { WorkerRecord } from "../records/queue-records.ts";
import type { QueueStore, RunCounts, StoredQueue } from "../records/queue-store.ts";
import type { RunEndings } from "./run-endings.ts";
import { StandingClaims } from "./standing-claims.ts";

export class QueueWorkers {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;
  readonly #claims: JobClaims;
  readonly #endings: RunEndings;
  readonly #retention: JobRetention;
  readonly standingClaims: StandingClaims;

  constructor(store: QueueStore, jobs: JobTransitions, claims: JobClaims, endings: RunEndings, retention: JobRetention) {
    this.#store = store;
    this.#jobs = jobs;
    this.#claims = claims;
    this.#endings = endings;
    this.#retention = retention;
    this.standingClaims = new StandingClaims(store, jobs, claims);
  }

  register(queue: StoredQueue, { lease, serial, lastToken, isClosing, info }: WorkerRegistration): void {
    const store = this.#store;
    const previous = store.findLiveWorker(queue.prefix, lease);
    if (previous !== undefined && serial <= previous.serial) return;
    const { id, startedAt } = previous ?? { id: store.records.sequence + 1, startedAt: store.wallMs };
    const position = { list: LEASED_RECORDS, rank: leaseHigh(lease), tiebreak: leaseLow(lease) };
    const worker = { ...position, id, serial, isClosing, isUnconfirmed: false, hasExpired: false, startedAt, info };
    store.records.put(store.workerKey(queue.prefix, lease), records.encodeWorker(worker));
    // The worker never received the claims above `lastToken`.
    for (let i = 0; i < QUEUE_BATCHES_IN_FLIGHT_MAX * QUEUE_BATCH_JOBS_MAX; i++) {
      const ref = store.anyJobOf(queue, worker, lastToken + 1);
      if (ref === 0) break;
      this.#jobs.interrupt(queue, ref, store.job(ref));
    }
  }

  confirm({ prefix }: StoredQueue, lease: string, isConfirmed: boolean): boolean {
    const store = this.#store;
    const worker = store.findLiveWorker(prefix, lease);
    if (worker === undefined || worker.isUnconfirmed !== isConfirmed) return false;
    store.records.put(store.workerKey(prefix, lease), records.encodeWorker({ ...worker, isUnconfirmed: !isConfirmed }));
    return true;
  }

  report(queue: StoredQueue, report: RunReport, result: ByteWriter): void {
    const { receipts } = this.#jobs;
    const receipt = receipts.find(queue.prefix, report);
    if (receipt !== undefined) return result.raw(receipt);
    const command = { lease: report.lease, acks: [report], maxJobs: 0, maxBytes: 0, line: "ready" } as const;
    if (this.ackAndClaim(queue, command, result)[0] !== "lost") receipts.add(queue, report, result.written());
  }

  ackAndClaim(queue: StoredQueue, command: AckAndClaim, result: ByteWriter): readonly AckResult[] {
    const store = this.#store;
    const { lease, serial, acks } = command;
    const workerRef = lease === undefined ? 0 : store.records.find(store.workerKey(queue.prefix, lease));
    const worker = workerRef === 0 ? undefined : store.worker(workerRef);
    assert(lease === undefined || worker?.list === LEASED_RECORDS, "a dead worker neither acknowledges nor claims");
    // A job that is retried at once goes behind those that have become due.
    if (acks.some(isImmediateRetry)) this.#promoteDue(queue);
    const ackResults = acks.map((ack) => this.#endings.acknowledge(queue, worker, ack));
    const activity = countOutcomes(ackResults);
    beginAckAndClaimResult(result, ackResults);
    this.#retention.trim(queue, 2 * acks.length);
    this.#retention.trimToUsageLimits(queue, QUEUE_MAINTENANCE_STEP_JOBS + acks.length, store.context.user);
    if (command.maxJobs > 0 && !ackResults.some(isDeclined)) {
      this.#promoteDue(queue);
      if (worker === undefined || mayClaim(worker, command)) {
        this.#claims.claim(queue, worker?.id ?? 0, command, result, activity);
        if (command.standingLock !== undefined && activity.started === 0) this.standingClaims.place(queue, command);
      }
    }
    if (activity.started > 0 && worker !== undefined && serial !== undefined)
      store.records.replace(workerRef, records.encodeWorker(worker, serial));
    if (queue.emitsEvents && this.#hasDrained(queue, command, ackResults)) store.emit(queue, "drained", EMPTY_BYTES);
    endAckAndClaimResult(result, this.#claims.outlook(queue, command.rateLimit));
    store.listener?.onActivity(queue.prefixText, store.wallMs, activity);
    return ackResults;
  }

  #promoteDue(queue: StoredQueue): void {
    if (queue.settings.promotesOnClaim === 1 && !this.#store.context.isEntryFull) this.#jobs.promoteDue(queue);
  }

  /** Returns whether the last job has finished. A worker that asks for more must also have no limit or delay to wait for. */
  #hasDrained(queue: StoredQueue, { maxJobs, rateLimit }: AckAndClaim, ackResults: readonly AckResult[]): boolean {
    const store = this.#store;
    if (store.count(queue, records.ACTIVE, records.CANCELING) > 0 || store.count(queue, records.READY, records.GROUPED) > 0)
      return false;
    if (!ackResults.some((each) => each === "completed" || each === "failed" || each === "canceled")) return false;
    if (maxJobs === 0) return true;
    return store.count(queue, records.DELAYED) === 0 && this.#claims.allowance(queue, rateLimitOf(queue, rateLimit)) > 0;
  }
}

function mayClaim(worker: WorkerRecord, { serial }: AckAndClaim): boolean {
  return !worker.isClosing && (serial === undefined || serial > worker.serial);
}

function isImmediateRetry({ outcome, delayMs, placement }: Ack): boolean {
  return outcome === "retry" && delayMs === 0 && placement !== "delayed";
}

function countOutcomes(ackResults: readonly AckResult[]): RunCounts {
  const activity = { started: 0, waitedMs: 0, completed: 0, failed: 0 };
  for (const each of ackResults) {
    if (each === "completed") activity.completed++;
    else if (each === "retried" || each === "failed") activity.failed++;
  }
  return activity;
}
