/**
 * A worker session, which lasts as long as one lease. The lease ID identifies the worker as the
 * owner of its jobs. Only the worker's own key is attached to the lease, because its expiry must
 * not delete jobs.
 */
import { EngineError } from "../../errors.ts";
import { assert } from "../../core/assert.ts";
import type { Clock } from "../../host/clock.ts";
import type { KeyValue } from "../../client/kv.ts";
import type { Lease } from "../../client/lease.ts";
import type { WorkOptions } from "../../client/queue.ts";
import { Cancellation } from "../../host/cancellation.ts";
import { QUEUE_TAKEOVER_LATENCIES, QUEUE_TAKEOVER_MS, SCHEDULE_CLOCK_POLL_MS } from "../limits.ts";
import type { Supervisor } from "../supervision/supervisor.ts";
import { Attempt, type AttemptHost } from "./attempt.ts";
import { ClaimedJob, type ClaimContext } from "./claimed-job.ts";
import type { QueueContext } from "./queue-options.ts";
import { QueueView } from "./queue-view.ts";
import { Wakeup } from "../../host/wakeup.ts";
import { JobBatcher } from "./job-batcher.ts";

export interface SessionHost extends AttemptHost, Pick<Supervisor, "repeat"> {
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
  /** The attempts whose handlers are running, by the key of their active pointer. */
  readonly #running = new Map<string, Attempt>();
  claimLatencyMs = 0;
  readonly #wakeups: Wakeup[] = [];

  constructor(worker: SessionHost, lease: Lease) {
    this.id = lease.id;
    this.worker = worker;
    this.queue = worker.queue;
    this.clock = worker.queue.scope.host.clock;
    this.lease = lease;
    this.view = new QueueView(worker.queue, (key, revision) => this.#onKeyDeleted(key, revision));
    this.batcher = new JobBatcher(worker.queue);
    this.lost.cancelOnAbort(lease.signal, (reason) => reason as EngineError);
    this.lost.onCancel(() => {
      for (const attempt of this.#running.values()) attempt.markLost(this.lost.reason!);
      this.abortAttempts(this.lost.reason!);
    });
    this.stopping.cancelWith(this.lost);
    this.stopping.onCancel(() => this.notify());
  }

  get running(): number {
    return this.#running.size;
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
    await this.worker.repeat(this.stopping, async () => {
      const delayMs = await step();
      // Deadlines come from the wall clock, whose steps a timer would miss.
      await wakeup.wait(Number.isFinite(delayMs) ? Math.min(delayMs, SCHEDULE_CLOCK_POLL_MS) : delayMs);
    });
  }

  start(pointer: KeyValue): void {
    const attempt = new Attempt(this.worker, this.lease, new ClaimedJob(this, pointer));
    if (this.lost.isCancelled()) return;
    // A claim that was in flight when the worker closed is requeued without running.
    if (this.stopping.isCancelled()) attempt.cancellation.cancelWith(this.stopping);
    const { key } = pointer;
    this.#running.set(key, attempt);
    this.worker.onActiveChanged(1);
    const onEnded = (): void => {
      if (this.#running.get(key) === attempt) this.#running.delete(key);
      this.worker.onActiveChanged(-1);
      assert(this.worker.active >= this.#running.size, "every running handler occupies a slot of its worker");
    };
    const done = (): void => void this.attempts.delete(attempt);
    const onError = (error: unknown): void => {
      done();
      if (this.lost.isCancelled()) return;
      this.worker.report(error, { jobId: attempt.job.id });
      // The job would otherwise stay active for as long as this worker lives.
      this.abandon(`the outcome of job ${attempt.job.id} could not be recorded`);
    };
    this.attempts.set(attempt, attempt.run(onEnded).then(done, onError));
  }

  abortAttempts(reason: EngineError): void {
    for (const { cancellation } of this.attempts.keys()) cancellation.cancel(() => reason);
  }

  /** Gives up the lease, so that all of this session's jobs are requeued. */
  abandon(reason: string): void {
    const message = `worker of queue ${this.queue.name} gave up its jobs: ${reason}`;
    this.lost.cancel(() => new EngineError("LOST", message, { resource: "lease", name: this.id }));
  }

  #onKeyDeleted(key: string, revision: number): void {
    const attempt = this.#running.get(key);
    if (attempt === undefined || revision < attempt.job.token) return;
    const { id: name, token } = attempt.job;
    const message = `job ${name} was lost: its keys were deleted, or another worker requeued it`;
    attempt.markLost(new EngineError("LOST", message, { resource: "job", name, token }));
  }
}
