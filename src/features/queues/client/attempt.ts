/** Runs a handler for one claimed job and records the outcome. */
import { TxnBudget } from "../../../client/calls/txn-budget.ts";
import { EngineError, invalidArgument, invalidValue } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { dateOf, withUnrefTimers } from "../../../host/time/clock.ts";
import { inSpan } from "../../../host/telemetry/tracing.ts";
import type { Lease } from "../../../client/lease.ts";
import type { QueueJob, QueueJobContext } from "../api.ts";
import type { Comparison, Op } from "../../../client/transaction.ts";
import { checkNumber, checkOptions } from "../../../client/validation.ts";
import { isCausedByAbort, isLeaseMissing, isOutage } from "../../../client/scope/feature-errors.ts";
import { maxAckBytes, maxResultBytes, workerOwner, type WorkerContext } from "./dispatcher.ts";
import * as codec from "./job-codec.ts";
import { retryDelayMs } from "./retry-backoff.ts";
import { startProcessSpan } from "./queue-spans.ts";
import { JOB_DELAY_RANGE } from "../limits.ts";
import { OUTAGE_RETRY_DELAY_MS } from "../../../client/limits.ts";
import { toValueIssues } from "../../../client/schema.ts";
import type { Claim } from "./claimed-job.ts";
import { type AckResult, isDeclined } from "../commands/ack-and-claim-result.ts";
import { canceledRunId } from "../state/records/queue-records.ts";
import { ProgressReporter } from "./progress-reporter.ts";
import type { FeatureHost } from "../../../client/scope/scope.ts";
import type { RunOutcome, Ack } from "../commands/run-commands.ts";

/** The delays before a job that a worker's schema has rejected is offered again. */
const QUEUE_DEFERRAL_BACKOFF = { delayMs: 1_000, factor: 2, maxDelayMs: 60_000, jitter: 0.25 };
/** Such a job fails after this many delays, which take about an hour: longer than a rolling deployment. */
const QUEUE_DEFERRALS_MAX = 72;
const KNOWN_TXN: ReadonlySet<string> = new Set(["compare", "success"]);

const CANCELLATION = Symbol("cancellation");
/** Most handlers never read their signal. One shared getter also lets all contexts share their hidden class. */
const LAZY_SIGNAL: PropertyDescriptor = {
  enumerable: true,
  get(this: { readonly [CANCELLATION]: Cancellation }) {
    return this[CANCELLATION].signal;
  },
};

export interface AttemptTenure {
  readonly worker: WorkerContext;
  readonly lease: Lease;
  /** Canceled when the tenure is lost, which stops retries. The queue then requeues the job. */
  readonly lost: Cancellation;
  acknowledge(ack: Ack): Promise<AckResult>;
  /** Called once, when the job no longer needs its slot. */
  onHandlerEnded(attempt: Attempt): void;
}

/** "mismatch" means that this worker's schema has rejected the payload, and "skipped" that the handler must not run. */
type HandlerOutcome =
  | { readonly kind: "returned"; readonly result: unknown }
  | { readonly kind: "threw" | "mismatch"; readonly error: unknown }
  | { readonly kind: "skipped"; readonly input?: RunInput };

type RunInput = Pick<Claim, "payload" | "progress" | "failedChild">;

export class Attempt {
  readonly claim: Claim;
  readonly id: string;
  /** Canceled with LOST, TIMEOUT, ABORTED or CLOSED. */
  readonly cancellation: Cancellation = new Cancellation();
  readonly #tenure: AttemptTenure;
  readonly #worker: WorkerContext;
  readonly #host: FeatureHost;
  readonly #options: codec.JobOptions;
  readonly #name: string | undefined;
  /** Set once the payload has been validated. */
  #job: QueueJob | undefined;
  #staged: { readonly compare: Comparison[]; readonly success: Op[] } | undefined;
  #progress: ProgressReporter | undefined;
  #snoozeMs: number | undefined;
  #mayRetry = true;
  #hasEnded = false;

  constructor(tenure: AttemptTenure, claim: Claim) {
    this.claim = claim;
    this.id = codec.decodeId(claim.id);
    this.#tenure = tenure;
    this.#worker = tenure.worker;
    this.#host = tenure.worker.scope.host;
    this.#options = codec.decodeOptions(claim.options);
    this.#name = codec.jobNameOf(this.id, this.#options);
    /**
     * @message is a BullMQ scheduler's, which only BullMQ's Worker continues
     * One of d-engine's own workers took a scheduler's job, so no next job follows. Use BullMQ's `Worker` on that queue, and
     * upsert the scheduler again.
     */
    if (claim.isPinned)
      this.#worker.warn("is a BullMQ scheduler's, which only BullMQ's Worker continues; upsert it again", { jobId: this.id });
  }

  /** Resolves once the outcome is recorded, and `onFailed` has settled. Rejects if the payload cannot be read. */
  async run(): Promise<void> {
    const { claim } = this;
    const isExhausted = claim.stalls > claim.maxStalls;
    let outcome: HandlerOutcome = { kind: "skipped" };
    try {
      if (claim.wasStalled && !isExhausted) this.#reportStall("it runs again");
      // A failed job may not be retained, so its payload is read for onFailed beforehand.
      if ((!isExhausted || this.#worker.onFailed !== undefined) && !this.cancellation.isCancelled()) {
        const input = claim.isAbridged ? await this.#readInput() : claim;
        outcome = isExhausted ? { kind: "skipped", input } : await this.#invoke(input);
      }
    } finally {
      this.#hasEnded = true;
      this.#host.heartbeat();
      this.#tenure.onHandlerEnded(this);
    }
    // A handler that was told to stop may return without having done its work.
    const { reason } = this.cancellation;
    if (this.#progress !== undefined) await this.#progress.flushed;
    if (reason !== undefined && outcome.kind === "threw" && !isCausedByAbort(reason, outcome.error)) this.#report(outcome.error);
    if (reason?.code === "TIMEOUT") return await this.#fail(reason);
    if (reason !== undefined) {
      if (reason.code !== "LOST") await this.#acknowledge("release");
      return;
    }
    switch (outcome.kind) {
      case "returned":
        if (this.#snoozeMs !== undefined) return void (await this.#acknowledge("release", this.#snoozeMs));
        return await this.#complete(outcome.result);
      case "threw":
        return await this.#fail(outcome.error);
      case "mismatch":
        return await this.#defer(outcome.error);
      case "skipped":
        return await this.#failExhausted(outcome.input);
    }
  }

  /** Aborts the handler and reports the loss, unless the handler has already been aborted. */
  markLost(reason: EngineError): void {
    if (this.cancellation.isCancelled()) return;
    this.cancellation.cancel(() => reason);
    this.#report(reason);
  }

  /** Aborts the handler of a job that the queue has canceled. Any ack then ends the job as canceled. */
  markCanceled(): void {
    this.cancellation.cancel(() => new EngineError("ABORTED", `job ${this.id} has been canceled`, { reason: "jobCanceled" }));
  }

  #report(error: unknown): void {
    this.#worker.report(error, { jobId: this.id });
  }

  #reportStall(consequence: string): EngineError {
    const { stalls, token } = this.claim;
    this.#worker.count("stalled", this.#name);
    const times = stalls === 1 ? "once" : `${stalls} times`;
    const error = codec.stallError(this.id, `its worker died or lost its lease (${times} so far), so ${consequence}`, token);
    this.#report(error);
    return error;
  }

  async #readInput(): Promise<RunInput> {
    const { queue } = this.#worker;
    const found = await this.#retry(() => queue.calls.getJob(this.claim.id));
    if (found?.record.token === this.claim.token) return found.record;
    const moved = await this.#retry(() => queue.calls.getJob(canceledRunId(this.claim.token)));
    if (moved === undefined) throw codec.stallError(this.id, "its claim ended before it started", this.claim.token);
    this.markCanceled();
    return this.claim;
  }

  async #invoke({ payload, progress, failedChild }: RunInput): Promise<HandlerOutcome> {
    const childFailure = codec.childFailureOf(failedChild);
    const { id } = this;
    const { queue, handler } = this.#worker;
    try {
      const decoded = codec.decodeValue(payload, queue.keepsJson);
      this.#mayRetry = decoded !== undefined;
      if (decoded === undefined) throw invalidValue(queue.prefix + id, [{ message: "the payload is not JSON" }]);
      let validation = queue.schema?.["~standard"].validate(decoded.value);
      if (validation !== undefined && "then" in validation) validation = await validation;
      if (validation?.issues !== undefined)
        return { kind: "mismatch", error: invalidValue(queue.prefix + id, toValueIssues(validation.issues)) };
      this.#host.heartbeat();
      this.#throwIfLost();
      const job = (this.#job = this.#toJob((validation ?? decoded).value, progress));
      if (childFailure !== undefined) {
        this.#mayRetry = false;
        throw childFailure;
      }
      const span = startProcessSpan(queue, job, this.#options.traceparent);
      const call = (): unknown => handler(job, this.#createContext());
      const isPlain = span === undefined && this.#options.attemptTimeoutMs === undefined;
      return { kind: "returned", result: await (isPlain ? call() : inSpan(span, () => this.#withTimeout(call))) };
    } catch (error) {
      return { kind: "threw", error };
    }
  }

  #toJob(data: unknown, progress: Uint8Array): QueueJob {
    const { id, claim } = this;
    return {
      id,
      name: this.#name,
      data,
      priority: claim.priority,
      addedAt: dateOf(claim.addedAt),
      attempt: claim.attemptsMade + 1,
      maxAttempts: claim.maxAttempts,
      group: codec.decodeName(claim.group),
      progress: progress.length === 0 ? undefined : codec.decodeValue(progress)?.value,
      scheduledAt: codec.scheduledAtOf(id, this.#options),
    };
  }

  async #withTimeout(call: () => unknown): Promise<unknown> {
    const { attemptTimeoutMs: timeoutMs } = this.#options;
    if (timeoutMs === undefined) return await call();
    // The timeout has its own Cancellation, because it is the only reason to stop waiting for the handler.
    const timeout = new Cancellation();
    this.cancellation.cancelWith(timeout);
    const undo = timeout.cancelAfter(withUnrefTimers(this.#host.clock), timeoutMs, () => {
      return new EngineError("TIMEOUT", `job ${this.id} did not finish within ${timeoutMs} ms`, { timeoutMs, waitedFor: "job" });
    });
    return await timeout.race(Promise.resolve(call())).finally(undo);
  }

  async #complete(returned: unknown): Promise<void> {
    const { queue } = this.#worker;
    let result: Uint8Array;
    try {
      result = codec.encodeResult(queue.prefix + this.id, returned, maxResultBytes(queue));
    } catch (error) {
      // The handler has had its effects, and running it again would not make its result storable.
      this.#mayRetry = false;
      return await this.#fail(error);
    }
    if (this.#staged === undefined) return void (await this.#acknowledge("complete", 0, result));
    const acks = [this.#toAck("complete", 0, result, codec.NO_BYTES)];
    const ackAndClaim = { lease: this.#tenure.lease.id, acks, maxJobs: 0, maxBytes: 0, line: "ready" } as const;
    const { compare, success } = this.#staged;
    const txn = { compare, success: [queue.calls.toOp(this.id, { kind: "ackAndClaim", ...ackAndClaim }), ...success] };
    try {
      if ((await this.#retry(() => queue.scope.client.txn(txn))).succeeded) return this.#worker.count("completed", this.#name);
      const message = "a comparison passed to stage() did not hold when the job completed";
      throw new EngineError("REJECTED", message, { reason: "comparison" });
    } catch (error) {
      if (this.#tenure.lost.isCancelled()) return;
      // An earlier try may have completed the job, in which case there is no failure to report.
      const ackResult = await this.#acknowledgeFailure(error);
      if (ackResult !== "lost" && ackResult !== "canceled") this.#report(error);
      await this.#notifyOfFailure(ackResult, error);
    }
  }

  async #fail(error: unknown): Promise<void> {
    this.#report(error);
    await this.#notifyOfFailure(await this.#acknowledgeFailure(error), error);
  }

  /** Fails a job that has exceeded its stalls. Its payload is decoded afterward, in case that is what kills its workers. */
  async #failExhausted(input: RunInput | undefined): Promise<void> {
    const { queue } = this.#worker;
    const error = this.#reportStall("the job has failed");
    const ackResult = await this.#acknowledge("giveUp");
    const decoded = input && codec.decodeValue(input.payload, queue.keepsJson);
    if (input === undefined || decoded === undefined) return;
    try {
      const validation = await queue.schema?.["~standard"].validate(decoded.value);
      if (validation?.issues !== undefined) throw invalidValue(queue.prefix + this.id, toValueIssues(validation.issues));
      this.#job = this.#toJob((validation ?? decoded).value, input.progress);
    } catch (invalid) {
      this.#report(invalid);
    }
    await this.#notifyOfFailure(ackResult, error);
  }

  /** Never rejects. */
  async #notifyOfFailure(ackResult: AckResult, error: unknown): Promise<void> {
    if (this.#job === undefined || (ackResult !== "retried" && ackResult !== "failed")) return;
    try {
      await this.#worker.onFailed?.(this.#job, error, { willRetry: ackResult === "retried" });
    } catch (cause) {
      // The job's own error has been reported already.
      if (cause !== error) this.#report(new Error("onFailed threw", { cause }));
    }
  }

  #acknowledgeFailure(error: unknown): Promise<AckResult> {
    const { queue } = this.#worker;
    const delayMs = retryDelayMs(this.claim.attemptsMade + 1, this.#host.random, this.#options.backoff);
    const { value, stack } = codec.encodeError(error, workerOwner(), maxAckBytes(queue));
    return this.#acknowledge(this.#mayRetry ? "fail" : "giveUp", delayMs, value, stack);
  }

  /** During a rolling deployment, a newer worker may accept the job. */
  async #defer(error: unknown): Promise<void> {
    const { deferrals } = this.claim;
    this.#mayRetry = false;
    if (deferrals >= QUEUE_DEFERRALS_MAX) return await this.#fail(error);
    if (deferrals === 0) this.#report(error);
    const { random } = this.#host;
    await this.#acknowledge("defer", retryDelayMs(deferrals + 1, random, QUEUE_DEFERRAL_BACKOFF));
  }

  async #acknowledge(outcome: RunOutcome, delayMs = 0, value = codec.NO_BYTES, stack = codec.NO_BYTES): Promise<AckResult> {
    const result = await this.#tenure.acknowledge(this.#toAck(outcome, delayMs, value, stack));
    if (result !== "lost" && result !== "released" && !isDeclined(result)) this.#worker.count(result, this.#name);
    return result;
  }

  #toAck(outcome: RunOutcome, delayMs: number, value: Uint8Array, stack: Uint8Array): Ack {
    return { id: this.claim.id, token: this.claim.token, outcome, delayMs, value, stack };
  }

  async #retry<T>(call: () => Promise<T>): Promise<T> {
    const { lost } = this.#tenure;
    for (;;) {
      try {
        return await call();
      } catch (error) {
        // A missing lease or a full backlog is not retried, because only the handler's own writes can cause either error.
        if (!isOutage(error) || isLeaseMissing(error) || codec.isBacklogFull(error)) throw error;
      }
      await lost.sleep(this.#host.clock, OUTAGE_RETRY_DELAY_MS);
      lost.throwIfCancelled();
    }
  }

  #setProgress(progress: unknown): Promise<void> {
    const value = codec.encodeProgress(this.#worker.queue.prefix + this.id, progress);
    // A timer that outlives its handler must not crash the process.
    if (this.#hasEnded && !this.cancellation.isCancelled()) return Promise.resolve();
    return (this.#progress ??= new ProgressReporter((latest) => this.#sendProgress(latest))).report(value);
  }

  async #sendProgress(value: Uint8Array): Promise<void> {
    const { queue } = this.#worker;
    const { id, token } = this.claim;
    this.#throwIfLost();
    try {
      if (await this.#retry(() => queue.calls.run({ kind: "progress", lease: this.#tenure.lease.id, id, token, value }))) return;
      throw codec.outputNoSpaceError("progress");
    } catch (error) {
      const reason = EngineError.is(error, "REJECTED") ? error.details.reason : undefined;
      if (reason === "jobCanceled") this.markCanceled();
      else if (reason === "claimLost") this.markLost(codec.stallError(this.id, "its claim has ended", token));
      throw this.cancellation.reason ?? error;
    }
  }

  #throwIfLost(): void {
    this.cancellation.throwIfCancelled();
    this.#tenure.lease.throwIfLost();
  }

  #createContext(): QueueJobContext {
    const context = {
      token: this.claim.token,
      throwIfLost: () => this.#throwIfLost(),
      disableRetries: () => void (this.#mayRetry = false),
      setProgress: (progress: unknown) => this.#setProgress(progress),
      snooze: (delayMs: number) => {
        checkNumber(delayMs ?? Number.NaN, "delayMs", JOB_DELAY_RANGE);
        this.#snoozeMs = Math.ceil(delayMs);
        return { snoozedForMs: delayMs };
      },
      stage: (writes: Parameters<QueueJobContext["stage"]>[0]) => {
        this.cancellation.throwIfCancelled();
        if (this.#hasEnded) throw invalidArgument("stage", "must be called before the handler returns");
        checkOptions(writes, KNOWN_TXN, "writes");
        const { compare = [], success = [] } = writes;
        const budget = new TxnBudget(this.#host);
        this.#staged ??= { compare: [], success: [] };
        this.#staged.compare.push(...budget.takeItems(compare));
        this.#staged.success.push(...budget.takeItems(success));
      },
      // V8 adds the properties after a computed one slowly.
      [CANCELLATION]: this.cancellation,
    };
    return Object.defineProperty(context, "signal", LAZY_SIGNAL) as typeof context & { readonly signal: AbortSignal };
  }
}
