/** Claims jobs for one of BullMQ's workers, and ends their runs. Every backend has one, because any Job object can end a run. */
import { UnrecoverableError, type KeepJobs, type Worker, type WorkerOptions } from "bullmq";
import type { Lease } from "../../../../client/lease.ts";
import { OUTAGE_RETRY_DELAY_MS, RESTART_DELAY_MS } from "../../../../client/limits.ts";
import { closedError, isLeaseMissing, isOutage } from "../../../../client/scope/feature-errors.ts";
import { ByteReader } from "../../../../core/byte-reader.ts";
import { EngineError } from "../../../../errors.ts";
import { Cancellation } from "../../../../host/async/cancellation.ts";
import { workerOwner } from "../../client/dispatcher.ts";
import { decodeId, encodeValue, NO_BYTES } from "../../client/job-codec.ts";
import { countRun, type CountedOutcome } from "../../client/run-counts.ts";
import type { Outcome, OutcomeStatus, Pull, RunEnd } from "../../commands/extended-commands.ts";
import { JOB_DELAY_MS_MAX, JOB_ID_BYTES_MAX, JOB_PAYLOAD_BYTES_MAX } from "../../limits.ts";
import type { FoundJob } from "../../state/queue-lookups.ts";
import { decodeErrors, decodeJob } from "../../state/queue-records.ts";
import { checkStatus } from "./bullmq-errors.ts";
import { toJobJson, toText, type NextJob } from "./job-json.ts";
import { toIdBytes } from "./job-keys.ts";
import { JobPrefetcher } from "./job-prefetcher.ts";
import { listJobsInState } from "./job-ranges.ts";
import { changeEach, processClock, type QueueClient } from "./queue-client.ts";
import { WorkerLease } from "./worker-lease.ts";

/** The token with which BullMQ skips the check of a lock. */
const ANY_TOKEN = "0";
/** Beyond this many runs, those whose locks have expired are forgotten. It also limits the stalls that wait to be reported. */
const RUNS_REMEMBERED = 10_000;
/** A worker's name is part of its description. */
const WORKER_NAME_BYTES_MAX = 200;
/** BullMQ's defaults. */
const LOCK_MS_DEFAULT = 30_000;
const REMOVALS_MAX_DEFAULT = 1_000;
const STALLED_TOO_OFTEN = "job stalled more than allowable limit";

const STILL_RUNNING: readonly OutcomeStatus[] = ["unchanged", "pendingChildren", "failedChildren", "canceled"];
const COUNTED: Partial<Record<RunEnd["ending"], CountedOutcome>> = {
  complete: "completed",
  fail: "failed",
  retry: "retried",
  backOff: "retried",
};

export interface Ending extends Partial<RunEnd> {
  readonly ending: RunEnd["ending"];
  /** The name of the operation on Redis, for errors. */
  readonly command: string;
}

export type JobCanceler = Pick<Worker, "cancelJob">;

interface Run {
  readonly lock: string;
  readonly name: string;
  /** Its fencing token, which tells it from a later run with the same lock. */
  readonly token: number;
  expiresAt: number;
  /** Set once we have aborted its signal. Its processor may then return or throw without having done the work. */
  isCutOff?: boolean;
}

const reader = new ByteReader();

/** Converts `removeOnComplete` or `removeOnFail`. */
export function toRetention(
  option: boolean | number | KeepJobs | undefined,
): Pick<RunEnd, "keepCount" | "keepMs" | "maxRemovals"> {
  const keep = typeof option === "object" ? option : { count: typeof option === "number" ? option : option ? 0 : -1 };
  const { count = -1, age = -1, limit = REMOVALS_MAX_DEFAULT } = (keep ?? {}) as { count?: number; age?: number; limit?: number };
  const toLimit = (value: number): number => (value >= 0 && value < Number.MAX_SAFE_INTEGER ? Math.floor(value) : Infinity);
  return { keepCount: toLimit(count), keepMs: toLimit(age * 1_000), maxRemovals: Math.min(toLimit(limit), REMOVALS_MAX_DEFAULT) };
}

/** Running the job again would not make its result storable. */
export function toReturnValue(value: unknown): Uint8Array {
  const bytes = encodeValue(value);
  if (bytes.length <= JOB_PAYLOAD_BYTES_MAX) return bytes;
  const advice = "store it elsewhere, and return a reference";
  throw new UnrecoverableError(`a job's return value may take ${JOB_PAYLOAD_BYTES_MAX} bytes, got ${bytes.length}: ${advice}`);
}

export class JobPuller {
  /** Canceled while BullMQ wants no call to block. */
  interrupted: Cancellation = new Cancellation();
  readonly #queue: QueueClient;
  readonly #options: Partial<WorkerOptions>;
  readonly #lockMs: number;
  readonly #limits: Pick<Pull, "lockMs" | "workerName" | "rateMax" | "rateWindowMs">;
  readonly #runs = new Map<string, Run>();
  readonly #prefetcher: JobPrefetcher | undefined;
  #forgetAbove = RUNS_REMEMBERED;
  /** The jobs of dead workers that this one has claimed since its last check. */
  #stalled: string[] = [];
  #pullsInFlight = 0;
  #worker: WorkerLease | undefined;

  constructor(queue: QueueClient, options: Partial<WorkerOptions>) {
    const { lockDuration = LOCK_MS_DEFAULT, limiter, name, concurrency = 1 } = options;
    this.#queue = queue;
    this.#options = options;
    this.#lockMs = toDuration(lockDuration);
    this.#limits = {
      lockMs: this.#lockMs,
      workerName: toText(name, "name", WORKER_NAME_BYTES_MAX),
      rateMax: limiter !== undefined && limiter.max >= 0 ? Math.ceil(limiter.max) : Number.POSITIVE_INFINITY,
      rateWindowMs: toDuration(Math.abs(limiter?.duration ?? 0)),
    };
    // A claim that is undone has still counted toward the rate limit.
    if (concurrency === 1 || limiter !== undefined) return;
    const claims = {
      claim: (lock: string) => this.#claim(lock),
      release: (id: string, lock: string) => this.end(id, lock, { command: "moveJobFromActiveToWait", ending: "unclaim" }, false),
      count: () => this.#runs.size,
    };
    this.#prefetcher = new JobPrefetcher(claims, concurrency);
  }

  /** Registers the worker. Resolves after the first attempt, or at once while a framework holds background work back. */
  async start(canceler: Partial<JobCanceler>, onError: (error: unknown) => void): Promise<void> {
    const { context } = this.#queue;
    const { name, concurrency } = this.#options;
    const info = encodeValue({ owner: workerOwner(), concurrency, name });
    const isBusy = (): boolean => this.#pullsInFlight > 0 || this.#hasRuns();
    const cutOff = (): void => this.#cutOff(canceler);
    this.#worker = new WorkerLease(context, { info, lockMs: this.#lockMs, isBusy, cutOff, onError });
    if (context.scope.heldUntil === undefined) await this.#awaitAttempt(this.#worker, new Cancellation());
  }

  #cutOff(canceler: Partial<JobCanceler>): void {
    if (!this.#hasRuns()) return;
    this.#queue.warn(
      "has jobs that outlasted the grace period of the engine's shutdown; they are cut off, and count as stalled. " +
        "To let them finish, await worker.close() first, for example in your own handler of SIGTERM",
    );
    // BullMQ returns false if the processor takes no signal, whose outcome therefore remains valid.
    for (const [id, run] of this.#runs) run.isCutOff = canceler.cancelJob?.(id, "d-engine is closing") === true;
  }

  async close(): Promise<void> {
    const worker = this.#worker;
    this.interrupted.cancel(() => closedError("worker"));
    if (worker === undefined) return;
    await this.#prefetcher?.release();
    // As on Redis, those jobs move once their locks have expired and another worker has checked.
    if (this.#hasRuns()) worker.retire(this.#lockMs + Math.max(LOCK_MS_DEFAULT, toDuration(this.#options.stalledInterval ?? 0)));
    else await this.#queue.awaitWork(worker.close());
  }

  pull(lock: string): Promise<NextJob> {
    return this.#prefetcher?.next(lock) ?? this.#claim(lock);
  }

  async #claim(lock: string): Promise<NextJob> {
    try {
      for (let lease; (lease = await this.#acquireLease()) !== undefined;) {
        const next = await this.#pull(lease, lock, []);
        if (next !== undefined) return next.job;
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
    const isOwn = run !== undefined && (run.lock === lock || lock === ANY_TOKEN || lock === undefined);
    if (isOwn && run.isCutOff === true && ending.ending in COUNTED) {
      // The end of the lease requeues the job.
      run.expiresAt = 0;
      this.#worker?.notify();
      throw new EngineError("CLOSED", `job ${jobId} was cut off by the engine's shutdown, and counts as stalled`, {});
    }
    const end: RunEnd = {
      id: toIdBytes(jobId),
      lock: toLock(lock),
      token: isOwn ? run.token : 0,
      ending: ending.ending,
      delayMs: ending.delayMs ?? 0,
      isLifo: ending.isLifo ?? false,
      value: ending.value ?? NO_BYTES,
      stack: ending.stack ?? NO_BYTES,
      keepCount: ending.keepCount ?? Number.POSITIVE_INFINITY,
      keepMs: ending.keepMs ?? Number.POSITIVE_INFINITY,
      maxRemovals: ending.maxRemovals ?? 0,
    };
    const lease = wantsNext && lock !== undefined ? this.#worker?.lease : undefined;
    const pulled = lease && (await this.#pull(lease, lock!, [end]));
    const { status, number } = pulled?.outcome ?? (await this.#endRun(end));
    // BullMQ follows a failed completion with a failure, which must be fenced too.
    if (isOwn && status !== "done" && !STILL_RUNNING.includes(status)) run.expiresAt = 0;
    if (isOwn && status === "done" && this.#runs.get(jobId) === run) this.#runs.delete(jobId);
    if (isOwn && status === "done") this.#count(run.name, COUNTED[end.ending]);
    this.#worker?.notify();
    const isDone = checkStatus(status, { command: ending.command, jobId, state: "active" });
    return { isDone, limitedMs: number, job: pulled?.job ?? [] };
  }

  async extendLock(jobId: string, lock: string, lockMs: number): Promise<boolean> {
    const command = { kind: "extendLock", id: toIdBytes(jobId), lock: toLock(lock), lockMs: toDuration(lockMs) } as const;
    const isExtended = (await this.#queue.send(command)).status === "done";
    const run = this.#runs.get(jobId);
    if (run?.lock === lock) run.expiresAt = isExtended ? processClock.now() + command.lockMs : 0;
    return isExtended;
  }

  /** Requeues the jobs whose locks have expired. The end of a worker's lease has already requeued its jobs. */
  async requeueStalled(): Promise<string[]> {
    const queue = this.#queue;
    try {
      const expired = (await listJobsInState(queue, "active", 0, Number.POSITIVE_INFINITY)).filter(({ isLocked }) => !isLocked);
      await changeEach(expired, async ({ id }) => {
        const isStalled = (await queue.send({ kind: "stall", id: toIdBytes(id) })).status === "done";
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
    for (let dueAt = Number.MAX_SAFE_INTEGER, lease; (lease = await this.#acquireLease()) !== undefined;) {
      const stop = new Cancellation();
      const delayMs = dueAt - processClock.wallNow();
      stop.onCancel(stop.cancelWith(interrupted));
      stop.onCancel(this.#cancelWhenDue(stop, delayMs));
      const capacity = Math.max(1, Math.ceil(this.#options.concurrency ?? 1) - this.#runs.size);
      const query = { kind: "claimable", lease: lease.id, capacity, wantsSuspect: true, dueAt } as const;
      try {
        const [isClaimable, firstDueAt] = await this.#queue.poll(
          (options) => this.#queue.calls.pollClaimable(query, options),
          Math.min(delayMs, Math.max(1, deadline - processClock.now())),
          stop,
        );
        dueAt = firstDueAt ?? Number.MAX_SAFE_INTEGER;
        if (isClaimable) return true;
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
  async #acquireLease(): Promise<Lease | undefined> {
    const worker = this.#worker;
    const { interrupted } = this;
    const isStopped = (): boolean => interrupted.isCancelled() || worker!.shutdown.stopping.isCancelled();
    if (worker === undefined) return undefined;
    while (worker.lease === undefined && !isStopped()) await this.#awaitAttempt(worker, interrupted);
    return isStopped() ? undefined : worker.lease;
  }

  #awaitAttempt(worker: WorkerLease, interrupted: Cancellation): Promise<void> {
    const over = new Cancellation();
    for (const each of [worker.attempted, worker.shutdown.stopping, interrupted]) over.onCancel(over.cancelWith(each));
    return this.#queue.awaitWork(over.wait());
  }

  /**
   * Resolves with undefined if it should be tried again. If the response is lost, so is the claim, whose lock then expires, as it
   * would on Redis.
   */
  async #pull(lease: Lease, lock: string, ends: readonly RunEnd[]): Promise<{ outcome: Outcome; job: NextJob } | undefined> {
    const nowMs = processClock.wallNow();
    const { lockMs, workerName, rateMax, rateWindowMs } = this.#limits;
    this.#pullsInFlight++;
    try {
      const lockBytes = ends[0]?.lock ?? toLock(lock);
      const outcome = await this.#queue.send({
        kind: "pull",
        lease: lease.id,
        nowMs,
        lock: lockBytes,
        lockMs,
        workerName,
        rateMax,
        rateWindowMs,
        ends,
      });
      if (outcome.id.length === 0) return { outcome, job: outcome.number > 0 ? [null, 0, outcome.number, 0] : [] };
      const found = decodeClaim(outcome) ?? (await this.#readClaim(outcome));
      return { outcome, job: found === undefined ? [] : this.#accept(found, lock) };
    } catch (error) {
      if (isLeaseMissing(error)) this.#worker!.onLeaseMissing(lease);
      else await this.#backOff(error);
      return undefined;
    } finally {
      this.#pullsInFlight--;
      this.#worker!.notify();
    }
  }

  /** Never rejects, because the run before it has ended. */
  async #readClaim({ id, token }: Outcome): Promise<FoundJob | undefined> {
    const found = await this.#queue.getJob(decodeId(id)).catch(() => undefined);
    return found?.record.token === token ? found : undefined;
  }

  #accept(found: Omit<FoundJob, "version">, lock: string): NextJob {
    const { record } = found;
    const job = toJobJson(found);
    if (this.#runs.size >= this.#forgetAbove) this.#forgetExpiredRuns();
    this.#runs.set(job.id, { lock, name: job.name, token: record.token, expiresAt: processClock.now() + this.#lockMs });
    if (record.wasStalled) {
      this.#count(job.name, "stalled");
      // The check that finds an expired lock reports that stall itself. It has no description of a worker.
      const isUnreported = decodeErrors(record.errors).at(-1)?.cause.length !== 0;
      if (isUnreported && this.#stalled.length < RUNS_REMEMBERED) this.#stalled.push(job.id);
      const isExhausted = record.stalls > (this.#options.maxStalledCount ?? 1) && job.repeatJobKey === undefined;
      if (isExhausted) job.deferredFailure = STALLED_TOO_OFTEN;
    }
    return [job, job.id, 0, 0];
  }

  /** Its lock makes an outcome safe to repeat. */
  async #endRun(end: RunEnd): Promise<Outcome> {
    for (;;) {
      try {
        return await this.#queue.send({ kind: "endRun", nowMs: processClock.wallNow(), ...end });
      } catch (error) {
        if (this.#worker === undefined || this.#worker.state === "closed") throw error;
        await this.#backOff(error);
      }
    }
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
    const now = processClock.now();
    for (const { expiresAt } of this.#runs.values()) if (expiresAt > now) return true;
    return false;
  }

  #forgetExpiredRuns(): void {
    const now = processClock.now();
    for (const [id, { expiresAt }] of this.#runs) if (expiresAt <= now) this.#runs.delete(id);
    this.#forgetAbove = this.#runs.size + RUNS_REMEMBERED;
  }
}

/** Returns undefined if the job did not fit into the outcome. */
function decodeClaim({ id, record: bytes, payload }: Outcome): Omit<FoundJob, "version"> | undefined {
  const record = bytes.length === 0 ? undefined : decodeJob(reader.open(bytes));
  return record && { id, record, payload: record.extraBytes === 0 ? record.payload : payload };
}

function toLock(token: string | undefined): Uint8Array {
  return token === undefined || token === ANY_TOKEN ? NO_BYTES : toText(String(token), "token", JOB_ID_BYTES_MAX);
}

function toDuration(ms: number): number {
  return Math.min(Math.max(0, Math.floor(ms) || 0), JOB_DELAY_MS_MAX);
}
