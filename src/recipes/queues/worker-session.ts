/**
 * A worker session, which lasts as long as one lease. The lease ID identifies the worker as the
 * owner of its jobs. Only the worker's own key is attached to the lease, because its expiry must
 * not delete jobs.
 */
import { EngineError } from "../../errors.ts";
import { nextBackoff } from "../../host/backoff.ts";
import type { Clock } from "../../host/clock.ts";
import type { KeyValue } from "../../client/kv.ts";
import type { Lease } from "../../client/lease.ts";
import type { WorkOptions } from "../../client/queue.ts";
import { Cancellation } from "../cancellation.ts";
import { JOB_BACKOFF_MS_MAX, OUTAGE_RETRY_DELAY_MS, QUEUE_TAKEOVER_LATENCIES, QUEUE_TAKEOVER_MS } from "../limits.ts";
import { isOutage } from "../recipe-errors.ts";
import { Attempt, type AttemptHost } from "./attempt.ts";
import { ClaimedJob, type ClaimContext } from "./claimed-job.ts";
import type { QueueContext } from "./queue-options.ts";
import { QueueView } from "./queue-view.ts";
import { Wakeup } from "./wakeup.ts";
import { JobBatcher } from "./job-batcher.ts";

export interface SessionHost extends AttemptHost {
  readonly options: WorkOptions & { readonly concurrency: number };
  /** The number of running handlers, including those of earlier sessions. */
  readonly active: number;
  onActiveChanged(by: number): void;
}

export class WorkerSession implements ClaimContext {
  readonly id: string;
  readonly worker: SessionHost;
  readonly queue: QueueContext;
  readonly clock: Clock;
  readonly lease: Lease;
  readonly view: QueueView;
  readonly batcher: JobBatcher;
  readonly lost: Cancellation = new Cancellation();
  /** Canceled when the session is lost or the worker closes. */
  readonly stopping: Cancellation = new Cancellation();
  /** The attempts whose outcome has not been recorded yet, in claim order. */
  readonly attempts: Map<Attempt, Promise<void>> = new Map();
  /** The number of this session's running handlers. */
  running = 0;
  claimLatencyMs = 0;
  readonly #wakeups: Wakeup[] = [];

  constructor(worker: SessionHost, lease: Lease) {
    this.id = lease.id;
    this.worker = worker;
    this.queue = worker.queue;
    this.clock = worker.queue.scope.host.clock;
    this.lease = lease;
    this.view = new QueueView(worker.queue);
    this.batcher = new JobBatcher(worker.queue);
    this.lost.cancelOnAbort(lease.signal, (reason) => reason as EngineError);
    this.lost.onCancel(() => this.abortAttempts(this.lost.reason!));
    this.stopping.cancelWith(this.lost);
    this.stopping.onCancel(() => this.notify());
  }

  /** How long each worker waits for the one ahead of it. */
  get takeoverMs(): number {
    return Math.max(QUEUE_TAKEOVER_MS, QUEUE_TAKEOVER_LATENCIES * this.claimLatencyMs);
  }

  notify(): void {
    for (const wakeup of this.#wakeups) wakeup.notify();
  }

  /**
   * Calls `step` whenever something changes, and after the delay that it returns, until the session
   * stops. Errors are retried with backoff. Never rejects.
   */
  async repeat(step: () => number | Promise<number>): Promise<void> {
    const wakeup = new Wakeup(this.clock);
    this.#wakeups.push(wakeup);
    let backoffMs = 0;
    while (!this.stopping.isCancelled()) {
      try {
        await wakeup.wait(await step());
        backoffMs = 0;
      } catch (error) {
        if (!this.stopping.isCancelled()) this.worker.report(error);
        backoffMs = isOutage(error) ? OUTAGE_RETRY_DELAY_MS : nextBackoff(backoffMs, OUTAGE_RETRY_DELAY_MS, JOB_BACKOFF_MS_MAX);
        await this.stopping.sleep(this.clock, backoffMs);
      }
    }
  }

  start(pointer: KeyValue): void {
    const attempt = new Attempt(this.worker, this.lease, new ClaimedJob(this, pointer));
    if (this.lost.isCancelled()) return;
    this.#onRunningChanged(1);
    const done = (): void => void this.attempts.delete(attempt);
    const onError = (error: unknown): void => {
      done();
      if (this.lost.isCancelled()) return;
      this.worker.report(error);
      // The job would otherwise stay active for as long as this worker lives.
      this.abandon(`the outcome of job ${attempt.job.id} could not be recorded`);
    };
    this.attempts.set(attempt, attempt.run(() => this.#onRunningChanged(-1)).then(done, onError));
  }

  abortAttempts(reason: EngineError): void {
    for (const { cancellation } of this.attempts.keys()) cancellation.cancel(() => reason);
  }

  /** Gives up the lease, so that all of this session's jobs are requeued. */
  abandon(reason: string): void {
    const message = `worker of queue ${this.queue.name} gave up its jobs: ${reason}`;
    this.lost.cancel(() => new EngineError("LOST", message, { resource: "lease", name: this.id }));
  }

  #onRunningChanged(by: number): void {
    this.running += by;
    this.worker.onActiveChanged(by);
  }
}
