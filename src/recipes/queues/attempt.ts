/** Runs a handler for one claimed job and records the outcome. */
import { EngineError, invalidArgument, invalidValue } from "../../errors.ts";
import { dateOf } from "../../host/clock.ts";
import { checkOptions } from "../../client/validation.ts";
import type { Lease } from "../../client/lease.ts";
import type { QueueHandler, QueueJobContext, WorkerStats } from "../../client/queue.ts";
import { Cancellation } from "../../host/cancellation.ts";
import { QUEUE_ATTEMPTS_DEFAULT } from "../limits.ts";
import type { ClaimedJob, StagedWrites } from "./claimed-job.ts";
import { issuesOf } from "./job-records.ts";
import { priorityOf } from "./queue-keys.ts";
import type { QueueContext } from "./queue-options.ts";
import type { Supervisor } from "../supervision/supervisor.ts";
import { withUnrefTimers } from "../../host/clock.ts";
import { isCausedByAbort } from "../recipe-errors.ts";
import { inSpan } from "../../host/tracing.ts";
import { startProcessSpan } from "./queue-spans.ts";

const KNOWN_TXN: ReadonlySet<string> = new Set(["compare", "success"]);

export interface AttemptHost extends Pick<Supervisor, "report"> {
  readonly queue: QueueContext;
  readonly handler: QueueHandler;
  count(counter: keyof WorkerStats): void;
}

export class Attempt {
  readonly job: ClaimedJob;
  /** Canceled with LOST, TIMEOUT or CLOSED. */
  readonly cancellation: Cancellation = new Cancellation();
  readonly #host: AttemptHost;
  readonly #lease: Lease;
  #staged: StagedWrites | undefined;
  #mayRetry = true;
  #hasEnded = false;

  constructor(host: AttemptHost, lease: Lease, job: ClaimedJob) {
    this.#host = host;
    this.#lease = lease;
    this.job = job;
  }

  /** Calls `onEnded` once, when the job no longer needs its slot. Rejects if the outcome cannot be recorded. */
  async run(onEnded: () => void): Promise<void> {
    const { job } = this;
    let outcome: { readonly result: unknown } | { readonly error: unknown };
    try {
      if (!(await job.load())) return;
      try {
        outcome = { result: await this.#invoke() };
      } catch (error) {
        outcome = { error };
      }
    } finally {
      this.#hasEnded = true;
      onEnded();
    }
    // A handler that was told to stop may return without having done its work.
    const { reason } = this.cancellation;
    if (reason !== undefined && "error" in outcome && !isCausedByAbort(reason, outcome.error))
      this.#host.report(outcome.error, { jobId: job.id });
    if (reason?.code === "CLOSED") return void (await job.release());
    if (reason?.code === "TIMEOUT") return await this.#fail(reason);
    if (reason !== undefined) return;
    if ("error" in outcome) {
      // If the lease has expired, mark it as lost now. A late renewal would otherwise leave the job active with no worker running
      // it.
      this.#lease.throwIfLost();
      return await this.#fail(outcome.error);
    }
    try {
      if (await job.complete(outcome.result, this.#staged)) this.#host.count("completed");
    } catch (error) {
      if (!this.cancellation.isCancelled()) await this.#fail(error);
    }
  }

  /** Aborts the handler and reports the loss, unless the handler has already been aborted. */
  markLost(reason: EngineError): void {
    if (this.cancellation.isCancelled()) return;
    this.cancellation.cancel(() => reason);
    this.#host.report(reason, { jobId: this.job.id });
  }

  async #fail(error: unknown): Promise<void> {
    this.#host.report(error, { jobId: this.job.id });
    const counter = await this.job.fail(error, this.#mayRetry);
    if (counter !== undefined) this.#host.count(counter);
  }

  async #invoke(): Promise<unknown> {
    const { id, record, state } = this.job;
    const { queue, handler } = this.#host;
    const validation = record && (await queue.schema?.["~standard"].validate(record.data));
    if (record === undefined || validation?.issues !== undefined) {
      this.#mayRetry = false;
      throw invalidValue(queue.keys.data + id, validation ? issuesOf(validation) : [{ message: "not a job record" }]);
    }
    this.#throwIfLost();
    const { addedAt, maxAttempts = QUEUE_ATTEMPTS_DEFAULT, attemptTimeoutMs: timeoutMs } = record;
    const data = validation === undefined ? record.data : validation.value;
    const job = {
      id,
      data,
      priority: priorityOf(record.rank),
      addedAt: dateOf(addedAt),
      attempt: state.attemptsMade + 1,
      maxAttempts,
    };
    const span = startProcessSpan(queue, job, record.traceparent);
    const call = async (): Promise<unknown> => await handler(job, this.#createContext());
    if (timeoutMs === undefined) return await (span === undefined ? handler(job, this.#createContext()) : inSpan(span, call));
    // The timeout has its own Cancellation, because it is the only reason to stop waiting for the handler.
    const timeout = new Cancellation();
    this.cancellation.cancelWith(timeout);
    const undo = timeout.cancelAfter(withUnrefTimers(queue.scope.host.clock), timeoutMs, () => {
      return new EngineError("TIMEOUT", `job ${id} did not finish within ${timeoutMs} ms`, { timeoutMs, waitedFor: "job" });
    });
    return await inSpan(span, () => timeout.race(call())).finally(undo);
  }

  #throwIfLost(): void {
    this.cancellation.throwIfCancelled();
    this.#lease.throwIfLost();
  }

  #createContext(): QueueJobContext {
    const { cancellation } = this;
    return {
      get signal() {
        return cancellation.signal;
      },
      token: this.job.token,
      throwIfLost: () => this.#throwIfLost(),
      disableRetries: () => void (this.#mayRetry = false),
      stage: (writes) => {
        cancellation.throwIfCancelled();
        if (this.#hasEnded) throw invalidArgument("stage", "must be called before the handler returns");
        checkOptions(writes, KNOWN_TXN, "writes");
        this.#staged ??= { compare: [], success: [] };
        this.#staged.compare.push(...(writes.compare ?? []));
        this.#staged.success.push(...(writes.success ?? []));
      },
    };
  }
}
