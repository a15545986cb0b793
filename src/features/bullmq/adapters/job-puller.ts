/** Claims jobs for one of BullMQ's workers, and ends their runs. Every backend has one, because any Job object can end a run. */
import type { JobJson, KeepJobs, Worker, WorkerOptions } from "bullmq";
import type { Lease } from "../../../client/lease.ts";
import { OUTAGE_RETRY_DELAY_MS, RESTART_DELAY_MS } from "../../../client/limits.ts";
import { closedError, isLeaseMissing, isOutage } from "../../../client/scope/feature-errors.ts";
import { EngineError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { workerOwner } from "../../queues/client/dispatcher.ts";
import { decodeId, encodeValue, NO_BYTES } from "../../queues/client/job-codec.ts";
import { countRun, type CountedOutcome } from "../../queues/client/run-counts.ts";
import { JOB_DELAY_MS_MAX, JOB_ID_BYTES_MAX, STANDING_CLAIM_MS } from "../../queues/limits.ts";
import type { FoundJob } from "../../queues/state/reads/queue-lookups.ts";
import { decodeErrors, type JobRecord } from "../../queues/state/records/queue-records.ts";
import { decodeClaim } from "../../queues/client/claimed-job.ts";
import { retryIfEntryIsFull } from "../../queues/client/queue-calls.ts";
import { checkStatus } from "./bullmq-errors.ts";
import { toJobJson, type NextJob } from "./job-json.ts";
import { toIdBytes } from "./job-keys.ts";
import { toStoredName } from "./long-names.ts";
import { JobPrefetcher, tokenAfter } from "./job-prefetcher.ts";
import { listOldest } from "./job-ranges.ts";
import { changeEach, processClock, type QueueClient } from "./queue-client.ts";
import { readScheduler } from "./job-schedulers.ts";
import { StandingClaim } from "./standing-claim.ts";
import { WorkerLease } from "./worker-lease.ts";
import { NARROW_RESULT_BYTES } from "../../../core/limits.ts";
import {
  ACK_AND_CLAIM_FIXED_BYTES,
  type AckAndClaimResult,
  type AckResult,
  type EncodedClaim,
  isDeclined,
} from "../../queues/commands/ack-and-claim-result.ts";
import type { RateSettings } from "../../queues/commands/queue-settings.ts";
import type { Ack, AckAndClaim, RunOutcome, RunRetention } from "../../queues/commands/run-commands.ts";
import { LOCK_MS_DEFAULT, REMOVALS_MAX_DEFAULT } from "../limits.ts";

/** The token with which BullMQ skips the check of a lock. */
const ANY_TOKEN = "0";
/** Beyond this many runs, those whose locks have expired are forgotten. It also limits the stalls that wait to be reported. */
const RUNS_REMEMBERED = 10_000;
/** A worker's name is part of its description. */
const WORKER_NAME_BYTES_MAX = 200;
/** A shorter lock could expire while its job waits to be delivered. */
const STANDING_LOCK_MS_MIN = 1_000;
const STALLED_TOO_OFTEN = "job stalled more than allowable limit";

/** The result of a claim stays narrow, so that the claims of many slots share a log entry. */
const CLAIM_BYTES = NARROW_RESULT_BYTES - ACK_AND_CLAIM_FIXED_BYTES - 1;

const STILL_RUNNING: readonly AckResult[] = ["noPendingChild", "pendingChildren", "failedChildren", "canceling"];
const COUNTED: Partial<Record<RunOutcome, CountedOutcome>> = { complete: "completed", giveUp: "failed", retry: "retried" };

export interface Ending extends Partial<Ack> {
  readonly outcome: RunOutcome;
  /** The name of the operation on Redis, for errors. */
  readonly command: string;
  /** When the caller's Job object was claimed, if BullMQ passes that object. */
  readonly startedAt?: number | undefined;
}

export type JobCanceler = Pick<Worker, "id" | "concurrency" | "cancelJob">;

interface Run {
  readonly lock: string;
  readonly name: string;
  /** Its fencing token, which tells it from a later run with the same lock. */
  readonly token: number;
  readonly startedAt: number;
  /** Set if the application has fetched it by hand. It has no lease then, and any process may end it. */
  readonly isManual: boolean;
  expiresAt: number;
  /** Set once the grace period is over. Its processor may then fail only because the shutdown closes what it uses. */
  isCutOff?: boolean;
  /** Set if we have aborted its signal too. Its processor may then return without having done the work. */
  isAborted?: boolean;
}

/** Converts `removeOnComplete` or `removeOnFail`. */
export function toRetention(option: boolean | number | KeepJobs | undefined): RunRetention | undefined {
  const keep = typeof option === "object" ? option : { count: typeof option === "number" ? option : option ? 0 : -1 };
  const given = (keep ?? {}) as Readonly<Record<string, unknown>>;
  const count = Number(given["count"] ?? -1);
  const age = Number(given["age"] ?? -1);
  const limit = Number(given["limit"] ?? REMOVALS_MAX_DEFAULT);
  const toLimit = (value: number): number => (value >= 0 && value < Number.MAX_SAFE_INTEGER ? Math.floor(value) : Infinity);
  if (toLimit(count) === Infinity && toLimit(age) === Infinity) return undefined;
  return {
    maxCount: toLimit(count),
    maxAgeMs: toLimit(age * 1_000),
    maxRemovals: Math.min(toLimit(limit), REMOVALS_MAX_DEFAULT),
  };
}

export class JobPuller {
  /** Canceled while BullMQ wants no call to block. */
  interrupted: Cancellation = new Cancellation();
  readonly #queue: QueueClient;
  readonly #options: Partial<WorkerOptions>;
  readonly #lockMs: number;
  readonly #limits: Pick<AckAndClaim, "lockMs" | "workerName" | "rateLimit">;
  readonly #runs = new Map<string, Run>();
  readonly #prefetcher: JobPrefetcher | undefined;
  #forgetAbove = RUNS_REMEMBERED;
  /** The jobs of dead workers that this one has claimed since its last check. */
  #stalled: string[] = [];
  #pullsInFlight = 0;
  #worker: WorkerLease | undefined;
  #owner: Partial<JobCanceler> = {};
  /** The token of the call with which BullMQ fills its next slot, if the last claim has just left no job for that. */
  #futileLock: string | undefined;
  #standingClaim: StandingClaim | undefined;
  /** When a run last ended without a next job, and how long the next one took to arrive. */
  #idleSince: number | undefined;
  #lastIdleMs = Number.POSITIVE_INFINITY;

  constructor(queue: QueueClient, options: Partial<WorkerOptions>) {
    const { lockDuration = LOCK_MS_DEFAULT, limiter, name, concurrency = 1 } = options;
    this.#queue = queue;
    this.#options = options;
    this.#lockMs = toDuration(lockDuration);
    this.#limits = {
      lockMs: this.#lockMs,
      workerName: name ? toStoredName(name, WORKER_NAME_BYTES_MAX) : undefined,
      rateLimit: toRateLimit(limiter),
    };
    // A claim that is undone has still counted toward the rate limit.
    if (concurrency === 1 || limiter !== undefined) return;
    const claims = {
      claim: (lock: string) => this.#claim(lock),
      release: (id: string, lock: string) =>
        this.end(id, lock, { command: "moveJobFromActiveToWait", outcome: "unclaim", placement: "front" }, false),
      count: () => this.#runs.size,
    };
    this.#prefetcher = new JobPrefetcher(claims, concurrency);
  }

  /** Registers the worker. Resolves after the first attempt, or at once while a framework holds background work back. */
  async start(owner: Partial<JobCanceler>, onError: (error: unknown) => void): Promise<void> {
    const { context } = this.#queue;
    const { concurrency } = this.#options;
    const name = this.#limits.workerName && decodeId(this.#limits.workerName);
    const info = encodeValue({ owner: workerOwner(), concurrency, name });
    const isBusy = (): boolean => this.#pullsInFlight > 0 || this.#standingClaim?.isPending === true || this.#hasRuns();
    const cutOff = (): void => this.#cutOff();
    this.#owner = owner;
    this.#worker = new WorkerLease(context, { info, isBusy, cutOff, onError });
    if (context.scope.heldUntil === undefined) await this.#awaitAttempt(this.#worker, new Cancellation());
  }

  #cutOff(): void {
    if (!this.#hasRuns()) return;
    /**
     * @message has jobs that outlasted the grace period
     * The engine closed during a BullMQ job, which now counts as stalled. Await `worker.close()` in your own signal handler
     * first.
     */
    this.#queue.warn(
      "has jobs that outlasted the grace period of the engine's shutdown; they are cut off, and count as stalled. " +
        "To let them finish, await worker.close() first, for example in your own handler of SIGTERM",
    );
    for (const [id, run] of this.#runs) {
      run.isCutOff = !run.isManual;
      // BullMQ returns false if the processor takes no signal.
      run.isAborted = this.#owner.cancelJob?.(id, "d-engine is closing") === true;
    }
  }

  /** Ends the waits, and resolves once no further job can be started for this worker. */
  async interrupt(): Promise<void> {
    this.interrupted.cancel(() => closedError("wait"));
    await this.#standingClaim?.withdraw();
  }

  async close(): Promise<void> {
    const worker = this.#worker;
    void this.interrupt().then(() => worker?.notify());
    if (worker === undefined) return;
    await this.#prefetcher?.release();
    await this.#queue.awaitWork(this.#hasRuns() ? worker.retire() : worker.close());
  }

  pull(lock: string): Promise<NextJob> {
    if (this.#isManual(lock)) return this.#claim(lock);
    if (this.#standingClaim !== undefined) return this.#collect(this.#standingClaim, lock);
    return this.#prefetcher?.next(lock) ?? this.#claim(lock);
  }

  #isManual(lock: string): boolean {
    const { id } = this.#owner;
    return id === undefined ? tokenAfter(lock) === undefined : lock === id || !String(lock).startsWith(id);
  }

  /** A withdrawal may arrive twice, so no other claim may use its lock. Without a job, BullMQ asks again with its next token. */
  async #collect(claim: StandingClaim, lock: string): Promise<NextJob> {
    const found = this.#worker!.lease && claim.take(lock);
    if (found === undefined) await claim.withdraw();
    this.#standingClaim = undefined;
    return found === undefined ? [] : await this.#accept(found, lock);
  }

  /** Returns the lock of the claim that should stand after this run, if the next job is likely to follow at once. */
  #standingLockAfter(lock: string): string | undefined {
    const { limiter, maxStalledCount = 1 } = this.#options;
    if (this.#lastIdleMs >= STANDING_CLAIM_MS || this.#standingClaim !== undefined) return undefined;
    const isOnlyRun = this.#owner.concurrency === 1 && this.#countRuns(2) === 1 && this.#pullsInFlight === 0;
    const isSafe = limiter === undefined && maxStalledCount >= 1 && this.#lockMs >= STANDING_LOCK_MS_MIN;
    return isOnlyRun && isSafe && !this.#isManual(lock) ? tokenAfter(lock) : undefined;
  }

  async #claim(lock: string): Promise<NextJob> {
    // BullMQ starts the job that it has only once this call returns.
    if (this.#futileLock !== undefined && lock === this.#futileLock) return [];
    try {
      for (let lease; (lease = await this.#acquireLease("reject")) !== undefined;) {
        const next = await this.#pull(lease, lock, []);
        if (next === undefined) continue;
        const { claims, hasMore, hasPoisonJobs, isRateLimited } = next.result;
        const wasLast = claims.length > 0 && !(hasMore || hasPoisonJobs || isRateLimited || this.#isManual(lock));
        this.#futileLock = wasLast ? tokenAfter(lock) : undefined;
        return next.job;
      }
      return [];
    } catch (error) {
      if (this.#queue.context.scope.isClosed) return [];
      // BullMQ would try again at once.
      await this.interrupted.sleep(processClock, RESTART_DELAY_MS);
      throw error;
    }
  }

  /** Resolves once the outcome is durable. `isDone` is false if a parent need not wait. */
  async end(
    jobId: string,
    lock: string | undefined,
    ending: Ending,
    wantsNext: boolean,
  ): Promise<{ isDone: boolean; limitedMs: number; job: NextJob }> {
    const run = this.#runs.get(jobId);
    const isOwn = run !== undefined && isSameRun(run, lock, ending);
    this.#futileLock = undefined;
    const isDiscarded = ending.outcome === "complete" ? run?.isAborted : ending.outcome in COUNTED && run?.isCutOff;
    if (isOwn && isDiscarded === true) {
      // The end of the lease requeues the job.
      run.expiresAt = 0;
      this.#worker?.notify();
      throw new EngineError("CLOSED", `job ${jobId} was cut off by the engine's shutdown, and counts as stalled`, {});
    }
    const end: Ack = {
      id: toIdBytes(jobId),
      lock: toLock(lock),
      token: isOwn ? run.token : 0,
      outcome: ending.outcome,
      delayMs: ending.delayMs ?? 0,
      placement: ending.placement,
      value: ending.value ?? NO_BYTES,
      stack: ending.stack ?? NO_BYTES,
      checksCompletion: true,
      retention: ending.retention,
    };
    const lease = wantsNext && lock !== undefined ? this.#worker?.lease : undefined;
    const pulled = lease && (await this.#pull(lease, lock!, [end]));
    const { ackResults, windowTtlMs } = pulled?.result ?? (await this.#endRun(end));
    const status = ackResults.find(isDeclined) ?? "done";
    // BullMQ follows a failed completion with a failure, which must be fenced too.
    if (isOwn && status !== "done" && !STILL_RUNNING.includes(status)) run.expiresAt = 0;
    if (isOwn && status === "done" && this.#runs.get(jobId) === run) this.#runs.delete(jobId);
    if (isOwn && status === "done") this.#count(run.name, COUNTED[end.outcome]);
    this.#worker?.notify();
    const isDone = checkStatus(status, { command: ending.command, jobId, state: "active" });
    return { isDone, limitedMs: windowTtlMs, job: pulled?.job ?? [] };
  }

  /**
   * Returns a job that this worker has claimed but will not start. The delay keeps a lasting failure from causing a busy
   * loop.
   */
  async giveBack(jobId: string): Promise<void> {
    const run = this.#runs.get(jobId);
    if (run === undefined) return;
    await this.interrupted.sleep(processClock, RESTART_DELAY_MS);
    // At the back, because the jobs before it may have to free the space that it needs.
    const ending = { command: "moveJobFromActiveToWait", outcome: "unclaim", placement: "back" } as const;
    await this.end(jobId, run.lock, ending, false).catch(() => {}); // Its lock then expires.
  }

  /** A lock that the application itself has extended outlives the process, which may have handed the job to another. */
  async extendLock(jobId: string, lock: string, lockMs: number, caller: "application" | "worker"): Promise<boolean> {
    const command = { kind: "renewLock", id: toIdBytes(jobId), lock: toLock(lock), lockMs: toDuration(lockMs) } as const;
    const isExtended = await this.#retry(() => this.#queue.send({ ...command, outlivesWorker: caller === "application" }));
    const run = this.#runs.get(jobId);
    if (run?.lock === lock) run.expiresAt = isExtended ? processClock.now() + command.lockMs : 0;
    return isExtended;
  }

  /** Renews the lock of one of this worker's runs until the returned function is called. */
  keepLocked(jobId: string, lock: string | undefined): () => void {
    const intervalMs = Math.max(1, this.#lockMs / 4);
    const renew = (): void => {
      const run = this.#runs.get(jobId);
      if (run === undefined || run.lock !== lock) return;
      // The end of the run reports a lost lock.
      if (run.expiresAt < processClock.now() + this.#lockMs) this.extendLock(jobId, lock, this.#lockMs, "worker").catch(() => {});
      timer = processClock.setTimer(intervalMs, renew);
    };
    let timer = processClock.setTimer(intervalMs, renew);
    return () => timer.cancel();
  }

  /** Requeues the jobs whose locks have expired. Those of a process that has ended have already moved. */
  async requeueStalled(): Promise<string[]> {
    const queue = this.#queue;
    try {
      const expired = (await listOldest(queue, "active")).jobs.filter(({ isLocked }) => !isLocked);
      await changeEach(expired, async ({ id }) => {
        const isStalled = await queue.send({ kind: "stall", id: toIdBytes(id) });
        if (isStalled) this.#stalled.push(id);
        return isStalled;
      });
    } catch (error) {
      if (!isOutage(error) && !queue.context.scope.isClosed) throw error;
    }
    return this.#stalled.splice(0);
  }

  /** Resolves with whether a job may be claimed. It only reads, so an idle worker costs no entries. */
  async waitForJob(timeoutMs: number): Promise<boolean> {
    const { interrupted } = this;
    const deadline = processClock.now() + timeoutMs;
    this.#futileLock = undefined;
    for (let dueAt = Number.MAX_SAFE_INTEGER, lease; (lease = await this.#acquireLease("wait")) !== undefined;) {
      const stop = new Cancellation();
      const delayMs = dueAt - processClock.wallNow();
      stop.cancelWith(interrupted);
      stop.onCancel(this.#cancelWhenDue(stop, delayMs));
      const capacity = Math.max(1, Math.ceil(this.#options.concurrency ?? 1) - this.#runs.size);
      const claim = this.#standingClaim;
      const query = {
        kind: "claimable",
        lease: lease.id,
        capacity,
        wantsPoisonJobs: true,
        dueAt,
        standingLock: claim?.lock,
      } as const;
      try {
        const wakeup = await this.#queue.poll(
          (options) => this.#queue.calls.pollClaimable(query, options),
          Math.min(delayMs, Math.max(1, deadline - processClock.now())),
          stop,
        );
        dueAt = wakeup.dueAt ?? Number.MAX_SAFE_INTEGER;
        if (claim !== undefined) claim.job ??= wakeup.job;
        if (wakeup.isClaimable) return true;
      } catch (error) {
        if (!stop.isCancelled() && !this.#queue.context.scope.isClosed) await this.#backOff(error);
      } finally {
        stop.cancel(() => closedError("wait"));
      }
      if (dueAt <= processClock.wallNow()) return true;
      if (processClock.now() >= deadline) return false;
    }
    // The client has closed, and BullMQ would call again at once.
    await interrupted.wait();
    return false;
  }

  /** It uses the global timer, so that an application's tests can fake it together with Date. */
  #cancelWhenDue(stop: Cancellation, delayMs: number): () => void {
    // oxlint-disable-next-line no-restricted-globals
    const timer = setTimeout(() => stop.cancel(() => closedError("wait")), Math.min(delayMs, 2 ** 31 - 1));
    // oxlint-disable-next-line no-restricted-globals
    return () => clearTimeout(timer);
  }

  /** Resolves with undefined once BullMQ interrupts, or the worker or its client closes. */
  async #acquireLease(ifFull: "wait" | "reject"): Promise<Lease | undefined> {
    const worker = this.#worker;
    const { interrupted } = this;
    const isStopped = (): boolean => interrupted.isCancelled() || worker!.shutdown.stopping.isCancelled();
    if (worker === undefined) return undefined;
    while (worker.lease === undefined && !isStopped()) {
      if (ifFull === "reject" && worker.spaceError !== undefined) throw worker.spaceError;
      await this.#awaitAttempt(worker, interrupted);
    }
    return isStopped() ? undefined : worker.lease;
  }

  #awaitAttempt(worker: WorkerLease, interrupted: Cancellation): Promise<void> {
    const over = new Cancellation();
    for (const each of [worker.attempted, worker.shutdown.stopping, interrupted]) over.cancelWith(each);
    return this.#queue.awaitWork(over.wait());
  }

  /**
   * Resolves with undefined if it should be tried again. If the response is lost, so is the claim, whose lock then expires, as it
   * would on Redis.
   */
  async #pull(
    lease: Lease,
    lock: string,
    acks: readonly Ack[],
  ): Promise<{ result: AckAndClaimResult; job: NextJob } | undefined> {
    const nowMs = processClock.wallNow();
    const { lockMs, workerName, rateLimit } = this.#limits;
    const standingLock = acks.length > 0 ? this.#standingLockAfter(lock) : undefined;
    this.#pullsInFlight++;
    try {
      const result = await this.#exchange({
        kind: "ackAndClaim",
        lease: this.#isManual(lock) ? undefined : lease.id,
        nowMs,
        acks,
        maxJobs: 1,
        maxBytes: CLAIM_BYTES,
        // Jobs that have stalled repeatedly go first, but do not run alone.
        line: "any",
        lock: acks[0]?.lock ?? toLock(lock),
        lockMs,
        workerName,
        rateLimit,
        standingLock: standingLock === undefined ? undefined : toLock(standingLock),
      });
      const [claim] = result.claims;
      if (claim === undefined) {
        if (acks.length > 0) this.#idleSince = processClock.now();
        if (standingLock !== undefined && !result.ackResults.some(isDeclined)) await this.#stand(lease, standingLock);
        return { result, job: result.isRateLimited && result.windowTtlMs > 0 ? [null, 0, result.windowTtlMs, 0] : [] };
      }
      const found = claim.isAbridged ? await this.#readClaim(claim) : { id: claim.id, record: decodeClaim(claim) };
      return { result, job: found === undefined ? [] : await this.#accept(found, lock) };
    } catch (error) {
      if (isLeaseMissing(error)) this.#worker!.onLeaseMissing(lease);
      else await this.#backOff(error);
      if (standingLock !== undefined) await this.#stand(lease, standingLock);
      return undefined;
    } finally {
      this.#pullsInFlight--;
      this.#worker!.notify();
    }
  }

  async #stand(lease: Lease, lock: string): Promise<void> {
    const withdraw = (): Promise<boolean> => this.#queue.send({ kind: "withdrawClaim", lease: lease.id, lock: toLock(lock) });
    this.#standingClaim = new StandingClaim(lock, () => this.#retry(withdraw));
    if (this.interrupted.isCancelled()) await this.#standingClaim.withdraw();
  }

  /** Never rejects, because the run before it has ended. */
  async #readClaim({ id, token }: EncodedClaim): Promise<FoundJob | undefined> {
    const found = await this.#queue.getJob(decodeId(id)).catch(() => undefined);
    return found?.record.token === token ? found : undefined;
  }

  #accept(found: Omit<FoundJob, "version">, lock: string): NextJob | Promise<NextJob> {
    const { token, startedAt, wasStalled } = found.record;
    const job = toJobJson(found);
    const now = processClock.now();
    const isManual = this.#isManual(lock);
    if (this.#runs.size >= this.#forgetAbove) this.#forgetExpiredRuns();
    this.#runs.set(job.id, { lock, name: job.name, token, startedAt, isManual, expiresAt: now + this.#lockMs });
    if (this.#idleSince !== undefined) this.#lastIdleMs = now - this.#idleSince;
    this.#idleSince = undefined;
    return wasStalled ? this.#acceptStalled(job, found.record) : [job, job.id, 0, 0];
  }

  /** Never rejects. As on Redis, the job of a scheduler may stall any number of times, but only while that scheduler exists. */
  async #acceptStalled(job: JobJson, { errors, stalls }: JobRecord): Promise<NextJob> {
    this.#count(job.name, "stalled");
    // The check that finds an expired lock reports that stall itself. It has no description of a worker.
    const isUnreported = decodeErrors(errors).at(-1)?.cause.length !== 0;
    if (isUnreported && this.#stalled.length < RUNS_REMEMBERED) this.#stalled.push(job.id);
    if (stalls > (this.#options.maxStalledCount ?? 1)) {
      const isScheduled = job.repeatJobKey && (await readScheduler(this.#queue, job.repeatJobKey).catch(() => true));
      if (!isScheduled) job.deferredFailure = STALLED_TOO_OFTEN;
    }
    return [job, job.id, 0, 0];
  }

  #endRun(end: Ack): Promise<AckAndClaimResult> {
    const command = { kind: "ackAndClaim", acks: [end], maxJobs: 0, maxBytes: 0, line: "any" } as const;
    return this.#retry(() => this.#exchange({ ...command, nowMs: processClock.wallNow() }));
  }

  /** Repeats a worker's command through an outage. The lock that it names makes that safe. */
  async #retry<T>(send: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await send();
      } catch (error) {
        if (this.#worker === undefined || this.#worker.state === "closed") throw error;
        await this.#backOff(error);
      }
    }
  }

  #exchange(command: AckAndClaim & { readonly kind: "ackAndClaim" }): Promise<AckAndClaimResult> {
    const { calls, options } = this.#queue;
    return retryIfEntryIsFull(() => calls.ackAndClaim(command, options));
  }

  /** Waits briefly after an outage, and throws any other error. */
  async #backOff(error: unknown): Promise<void> {
    if (!isOutage(error) || EngineError.is(error, "CLOSED")) throw error;
    this.#worker?.noteOutage(error);
    await new Cancellation().sleep(processClock, OUTAGE_RETRY_DELAY_MS);
  }

  #count(name: string, outcome: CountedOutcome | undefined): void {
    const { context } = this.#queue;
    if (outcome !== undefined) countRun(context.scope.host, context.name, name, outcome);
  }

  #hasRuns(): boolean {
    return this.#countRuns(1) > 0;
  }

  /** Counts up to `max` of the worker's own runs whose locks hold. */
  #countRuns(max: number): number {
    const now = processClock.now();
    let count = 0;
    for (const { expiresAt, isManual } of this.#runs.values()) if (expiresAt > now && !isManual && ++count === max) break;
    return count;
  }

  #forgetExpiredRuns(): void {
    const now = processClock.now();
    for (const [id, { expiresAt }] of this.#runs) if (expiresAt <= now) this.#runs.delete(id);
    this.#forgetAbove = this.#runs.size + RUNS_REMEMBERED;
  }
}

/** Another process may have ended a manual run, and fetched its job again with the same token. */
function isSameRun(run: Run, lock: string | undefined, { startedAt }: Ending): boolean {
  return (run.lock === lock || lock === ANY_TOKEN || lock === undefined) && (!run.isManual || run.startedAt === startedAt);
}

/** As on Redis, the first claim of a window is always allowed. */
function toRateLimit(limiter: WorkerOptions["limiter"]): RateSettings | undefined {
  if (!limiter || !(limiter.max >= 0 && limiter.max < Number.MAX_SAFE_INTEGER)) return undefined;
  return { rateMax: Math.max(1, Math.ceil(limiter.max)), rateWindowMs: toDuration(Math.abs(limiter.duration)) };
}

function toLock(token: string | undefined): Uint8Array {
  return token === undefined || token === ANY_TOKEN ? NO_BYTES : toStoredName(token, JOB_ID_BYTES_MAX);
}

function toDuration(ms: number): number {
  return Math.min(Math.max(0, Math.floor(ms) || 0), JOB_DELAY_MS_MAX);
}
