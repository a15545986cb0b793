/** Runs one worker tenure after another until it is closed. See the QueueWorker interface. */
import type { QueueHandler, QueueWorker, WorkerStats, WorkOptions } from "../api.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { ABORT_WAIT_MS } from "../../../client/limits.ts";
import { Supervisor } from "../../../client/supervision/supervisor.ts";
import { checkConcurrency, checkWorkOptions } from "./queue-options.ts";
import type { QueueContext } from "./queue-context.ts";
import { WorkerTenure } from "./worker-tenure.ts";
import { toFeatureLease } from "../../../client/scope/scope.ts";
import { countRun, createOutcomeCounts, queueTotalsOf, type QueueTotals } from "./run-counts.ts";
import { checkCallback } from "../../../client/validation.ts";
import type { WorkerContext } from "./dispatcher.ts";

export class Worker extends Supervisor implements QueueWorker, WorkerContext {
  readonly queue: QueueContext;
  concurrency: number;
  readonly handler: QueueHandler;
  readonly onFailed: WorkOptions["onFailed"];
  active = 0;
  readonly #options: WorkOptions;
  readonly #counters = { ...createOutcomeCounts(), claims: 0, wastedClaims: 0 };
  /** The totals of all of the client's workers for this queue, if it has metrics. */
  readonly #totals: QueueTotals | undefined;
  #tenure: WorkerTenure | undefined;

  /** Throws INVALID_ARGUMENT, CLOSED or OVERLOADED. */
  constructor(queue: QueueContext, options: WorkOptions, handler: QueueHandler) {
    checkWorkOptions(options, queue.scope.host);
    checkCallback(handler, "handler");
    const { scope, name } = queue;
    super(scope, "queue", name, options);
    const { onFailed } = options;
    this.queue = queue;
    this.#options = { ...options };
    this.concurrency = options.concurrency ?? 1;
    this.handler = (job, context) => this.call(() => handler(job, context));
    this.onFailed = onFailed && ((job, error, outcome) => this.call(() => onFailed(job, error, outcome)));
    this.#totals = queueTotalsOf(scope.host, name);
    this.start(["queue", scope.namespace, name, options.id]);
  }

  protected isRunning(): boolean {
    return this.#tenure?.lost.isCancelled() === false;
  }

  get stats(): WorkerStats {
    return { ...this.#counters };
  }

  setConcurrency(concurrency: number): void {
    checkConcurrency(concurrency ?? Number.NaN);
    this.concurrency = concurrency;
    this.#tenure?.notify();
  }

  count(counter: keyof WorkerStats, jobName?: string): void {
    this.#counters[counter]++;
    if (counter !== "claims" && counter !== "wastedClaims") countRun(this.scope.host, this.name, jobName, counter);
    else if (this.#totals !== undefined) this.#totals[counter]++;
  }

  onActiveChanged(by: number): void {
    this.active += by;
    this.#tenure?.notify();
  }

  protected async runTenure(): Promise<never> {
    const { queue, scope } = this;
    const { leaseTtlMs: ttlMs = scope.host.leaseTtlMs, maxAppLagMs } = this.#options;
    const { stopping, aborting } = this.shutdown;
    const { signal } = stopping;
    // Fails if the server cannot run queues or the user may not read this one.
    await queue.calls.counts({ signal });
    const lease = await scope.client.lease(toFeatureLease(scope.host, { ttlMs, maxAppLagMs, signal }));
    const tenure = (this.#tenure = new WorkerTenure(this, lease));
    const undoStop = tenure.stopping.cancelWith(stopping);
    const undoAbort = aborting.onCancel(() => tenure.abortAttempts(aborting.reason!));
    tenure.run();
    await tenure.stopping.wait();
    const isDrained = await this.#drain(tenure);
    tenure.end();
    // Handlers that ignore their signals may still be running, so their jobs wait for the lease to expire.
    if (isDrained) await lease.close();
    lease.abandon();
    undoStop();
    undoAbort();
    throw tenure.stopping.reason!;
  }

  /** Waits for the tenure's jobs, and resolves with whether all of them have ended. */
  async #drain({ drained, lost, stopping }: WorkerTenure): Promise<boolean> {
    const deadline = new Cancellation();
    const waitBriefly = (): void =>
      void deadline.onCancel(deadline.cancelAfter(this.scope.host.clock, ABORT_WAIT_MS, () => lost.reason!));
    deadline.onCancel(lost.onCancel(waitBriefly));
    deadline.cancelWith(this.shutdown.ended);
    await Promise.race([drained.wait(), deadline.wait()]);
    deadline.cancelWith(stopping);
    return drained.isCancelled();
  }
}
