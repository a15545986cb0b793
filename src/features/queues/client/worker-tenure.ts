/** A worker tenure, which lasts as long as one lease. The lease owns the tenure's claims. */
import { EngineError } from "../../../errors.ts";
import { assert } from "../../../core/assert.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import type { Clock } from "../../../host/time/clock.ts";
import { Wakeup } from "../../../host/async/wakeup.ts";
import type { Lease } from "../../../client/lease.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import { Attempt, type AttemptTenure } from "./attempt.ts";
import { Dispatcher, type DispatcherHost, type WorkerContext } from "./dispatcher.ts";
import { QUEUE_BATCH_JOBS_MAX, QUEUE_WAIT_MS } from "../limits.ts";
import type { Claim } from "./claimed-job.ts";
import type { AckResult } from "../commands/ack-and-claim-result.ts";
import type { Ack } from "../commands/run-commands.ts";

/** A worker returns to the event loop after starting handlers for this long, so that finished jobs are recorded. */
const QUEUE_START_SLICE_MS = 20;

export class WorkerTenure implements DispatcherHost, AttemptTenure {
  readonly worker: WorkerContext;
  readonly lease: Lease;
  readonly lost: Cancellation = new Cancellation();
  /** Canceled when the tenure is lost or the worker closes. */
  readonly stopping: Cancellation = new Cancellation();
  /** Canceled when the tenure has stopped, and none of its jobs is running or unacknowledged. */
  readonly drained: Cancellation = new Cancellation();
  readonly #clock: Clock;
  readonly #dispatcher: Dispatcher;
  /** Canceled when the tenure has nothing more to send. */
  readonly #ended = new Cancellation();
  /** The attempts whose outcome has not been recorded yet, and those among them whose handlers have not returned. */
  readonly #attempts = new Set<Attempt>();
  readonly #running = new Set<Attempt>();
  /** In claim order. */
  readonly #unstarted: Attempt[] = [];
  readonly #wakeups: Wakeup[] = [];
  /** The runs that were canceled at the last poll, which can overtake the response with their claims. */
  #canceled = { tokens: new Set<number>(), version: 0 };

  constructor(worker: WorkerContext, lease: Lease) {
    this.worker = worker;
    this.lease = lease;
    this.#clock = worker.scope.host.clock;
    this.#dispatcher = new Dispatcher(this);
    this.lost.cancelOnAbort(lease.signal, (reason) => reason as EngineError);
    this.lost.onCancel(() => {
      for (const attempt of this.#running) attempt.markLost(this.lost.reason!);
      this.abortAttempts(this.lost.reason!);
      this.#checkDrained();
    });
    this.stopping.cancelWith(this.lost);
    this.stopping.onCancel(() => this.notify());
    this.#ended.cancelWith(this.lost);
    this.#ended.cancelWith(this.drained);
    this.#ended.onCancel(() => this.notify());
  }

  /** A finished job frees its slot before its ack is recorded, up to `concurrency` such jobs. */
  get freeSlots(): number {
    const { concurrency, active } = this.worker;
    return Math.max(0, Math.min(concurrency - active, 2 * concurrency - this.#attempts.size));
  }

  run(): void {
    const dispatcher = this.#dispatcher;
    this.#repeat(async () => {
      const delayMs = await dispatcher.step(this.#attempts.size > 0);
      this.#checkDrained();
      return delayMs;
    });
    this.#repeat(() => dispatcher.waitForJobs());
    this.#repeat(() => this.#watchRegistration());
  }

  /** Stops all requests, even if jobs are still running. */
  end(): void {
    this.#ended.cancel(() => closedError("worker"));
    this.#dispatcher.isolation.release();
  }

  notify(): void {
    for (const wakeup of this.#wakeups) wakeup.notify();
  }

  acknowledge(ack: Ack): Promise<AckResult> {
    return this.#dispatcher.acknowledge(ack);
  }

  start(claims: readonly Claim[]): void {
    if (this.#ended.isCancelled()) return;
    const isStarting = this.#unstarted.length > 0;
    for (const claim of claims) {
      const attempt = new Attempt(this, claim);
      this.#attempts.add(attempt);
      this.#running.add(attempt);
      this.#unstarted.push(attempt);
      if (this.#canceled.tokens.has(claim.token)) attempt.markCanceled();
    }
    this.worker.onActiveChanged(claims.length);
    if (!isStarting) this.#startSome();
  }

  onHandlerEnded(attempt: Attempt): void {
    this.#running.delete(attempt);
    this.#dispatcher.isolation.onEnded(attempt.claim);
    this.worker.onActiveChanged(-1);
    assert(this.worker.active >= this.#running.size, "every running handler occupies a slot of its worker");
    if (this.lost.isCancelled()) this.#checkDrained();
  }

  abortAttempts(reason: EngineError): void {
    for (const { cancellation } of this.#attempts) cancellation.cancel(() => reason);
  }

  /** Gives up the lease, so that all of this tenure's jobs are requeued. */
  abandon(reason: string): void {
    const message = `worker of queue ${this.worker.queue.name} gave up its jobs: ${reason}`;
    this.lost.cancel(() => new EngineError("LOST", message, { resource: "lease", name: this.lease.id }));
  }

  /**
   * Starts each handler in a callback of its own, and returns to the event loop if they take long. Handlers that block
   * the thread would otherwise run back to back, and add up to a worker that seems dead.
   */
  #startSome(): void {
    const startedAt = this.#clock.now();
    const startNext = (): void => {
      if (this.#clock.now() - startedAt < QUEUE_START_SLICE_MS) this.#startNext();
    };
    const later = Math.min(this.#unstarted.length, QUEUE_BATCH_JOBS_MAX) - 1;
    for (let i = 0; i < later; i++) this.#clock.defer(startNext);
    if (later > 0) this.#clock.defer(() => this.#unstarted.length > 0 && this.#clock.defer(() => this.#startSome()));
    this.#startNext();
  }

  #startNext(): void {
    const attempt = this.#unstarted.shift();
    if (attempt === undefined) return;
    // A job that has not started when the worker closes is requeued without running.
    if (this.stopping.isCancelled()) attempt.cancellation.cancelWith(this.stopping);
    const done = (): void => {
      this.#attempts.delete(attempt);
      this.notify();
    };
    attempt.run().then(done, (error: unknown) => {
      done();
      if (this.lost.isCancelled()) return;
      this.worker.report(error, { jobId: attempt.id });
      // The job would otherwise stay active for as long as this worker lives.
      this.abandon(`job ${attempt.id} could not be read`);
    });
  }

  #checkDrained(): void {
    if (!this.stopping.isCancelled()) return;
    const isDrained = this.lost.isCancelled() ? this.#running.size === 0 : this.#attempts.size === 0 && this.#dispatcher.isInSync;
    if (isDrained) this.drained.cancelWith(this.stopping);
  }

  /** Notices at once if a job is canceled, the lease is revoked, or a restore has removed the worker. */
  async #watchRegistration(): Promise<number> {
    if (!this.#dispatcher.isRegistered) return Number.POSITIVE_INFINITY;
    const { calls } = this.worker.queue;
    const { isAlive, canceled, version } = await calls.waitForWorker(
      { kind: "worker", lease: this.lease.id, version: this.#canceled.version },
      { waitMs: QUEUE_WAIT_MS, signal: this.#ended.signal },
    );
    this.#canceled = { tokens: new Set(canceled), version };
    for (const attempt of this.#running) if (this.#canceled.tokens.has(attempt.claim.token)) attempt.markCanceled();
    if (!isAlive && !this.#ended.isCancelled()) this.abandon("its lease expired or was revoked");
    return 0;
  }

  /** Calls `step` whenever something changes, and after the delay that it returns. Errors are retried with backoff. */
  #repeat(step: () => Promise<number>): void {
    const wakeup = new Wakeup(this.#clock);
    this.#wakeups.push(wakeup);
    void this.worker.repeat(this.#ended, async () => {
      const delayMs = await step();
      if (!this.#ended.isCancelled()) await wakeup.wait(delayMs);
    });
  }
}
