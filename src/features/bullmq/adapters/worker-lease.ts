/**
 * Keeps one of BullMQ's workers registered under a lease, whose end stalls its jobs. The end of the process revokes the lease, so
 * they then move at once. Otherwise it lasts as long as their locks, and is held until the cluster has expired it (decision 192).
 */
import { RESUMES_LEASE } from "../../../client/internal-calls.ts";
import type { Lease, LeaseOptions } from "../../../client/lease.ts";
import { closedError, isLeaseMissing, isOutage } from "../../../client/scope/feature-errors.ts";
import { toFeatureLease } from "../../../client/scope/scope.ts";
import { Supervisor } from "../../../client/supervision/supervisor.ts";
import { TTL_MS_MAX } from "../../../core/limits.ts";
import { EngineError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { randomId } from "../../../host/random.ts";
import { Wakeup } from "../../../host/async/wakeup.ts";
import type { QueueContext } from "../../queues/client/queue-context.ts";
import { isBacklogFull } from "../../queues/client/job-codec.ts";
import { BULLMQ_OPENING } from "../../queues/client/bullmq-opening.ts";

/** The default `maxAppLagMs` of a lease. A longer lock prolongs it. */
const APP_LAG_MS_MIN = 30_000;
/** Interval at which a closing worker checks whether the locks of its remaining jobs have expired. */
const DRAIN_POLL_MS = 250;
/** Timeout of an attempt to resume a lease, as a fraction of its TTL. The next attempt must start well within the TTL. */
const RESUME_TIMEOUT_TTL_FRACTION = 1 / 2;

export interface WorkerLeaseOptions {
  /** JSON that describes the worker to operators. */
  readonly info: Uint8Array;
  readonly lockMs: number;
  /** Returns whether the worker may be running a job, or is about to. */
  isBusy(): boolean;
  /** Aborts the jobs that are still running when the grace period ends. */
  cutOff(): void;
  onError(error: unknown): void;
}

export class WorkerLease extends Supervisor {
  readonly isForeign = true;
  /** Set while the worker may claim jobs. */
  lease: Lease | undefined;
  /** Canceled, and replaced, when the worker has been registered or has failed to. */
  attempted: Cancellation = new Cancellation();
  /** Why the last attempt failed, if the store had no space for the worker. Unlike an outage, that may never pass. */
  spaceError: EngineError | undefined;
  readonly #queue: QueueContext;
  readonly #options: WorkerLeaseOptions;
  readonly #wakeup: Wakeup;
  /** The last lease, if it was lost and may still be alive in the cluster. */
  #lost: Lease | undefined;
  #ended = new Cancellation();
  /** Canceled when BullMQ has closed the worker, but not its jobs. */
  readonly #retired = new Cancellation();

  /** Throws CLOSED or OVERLOADED. */
  constructor(queue: QueueContext, options: WorkerLeaseOptions) {
    super(queue.scope, "queue", queue.name, { onError: (error) => options.onError(error) });
    this.#queue = queue;
    this.#options = options;
    this.#wakeup = new Wakeup(queue.scope.host.clock);
    this.start(["bullmq", randomId(queue.scope.host.random)]);
  }

  /** Call it when isBusy() may have become false. */
  notify(): void {
    if (this.shutdown.stopping.isCancelled()) this.#wakeup.notify();
  }

  /** The queue no longer knows this lease, so another is needed. */
  onLeaseMissing(lease: Lease): void {
    if (lease !== this.lease) return;
    this.lease = undefined;
    this.#ended.cancel(() => new EngineError("LOST", "the worker's lease has ended", { resource: "lease", name: lease.id }));
  }

  /** Stops claiming. The worker's processors may still be running, so its jobs stay active for up to `keepMs`. */
  retire(keepMs: number): void {
    this.#retired.cancel(() => closedError("worker"));
    this.releaseProcess?.();
    const timer = this.scope.host.clock.setTimer(keepMs, () => void this.close());
    timer.unref?.();
    this.shutdown.stopping.onCancel(() => timer.cancel());
  }

  protected isRunning(): boolean {
    return this.lease !== undefined;
  }

  protected async runTenure(): Promise<void> {
    const { stopping } = this.shutdown;
    if (this.#retired.isCancelled()) return await stopping.wait();
    const lease = await this.#acquire().catch((error: unknown) => {
      this.#onAttempted(error);
      throw error;
    });
    const ended = (this.#ended = new Cancellation());
    ended.onCancel(ended.cancelOnAbort(lease.signal, (reason) => reason as EngineError));
    ended.onCancel(ended.cancelWith(stopping));
    this.lease = lease;
    this.#onAttempted();
    await this.#retired.race(ended.wait()).catch(() => {});
    this.lease = undefined;
    await ended.wait();
    if (lease.signal.aborted && !stopping.isCancelled() && !this.#retired.isCancelled()) {
      this.#lost = lease;
      return;
    }
    await this.#release(lease);
  }

  protected override async cleanUp(): Promise<void> {
    if (this.#lost !== undefined) await this.#release(this.#lost);
  }

  /** Revokes the lease, unless a processor may still be running. Its job then waits for the exit or for the expiry. */
  async #release(lease: Lease): Promise<void> {
    const { stopping, aborting, ended } = this.shutdown;
    if (!stopping.isCancelled() || (await this.#drain(aborting))) return await lease.close();
    // The lease must not expire before the locks. If this fails, so do their renewals.
    lease.renew().catch(() => {});
    if (!this.#retired.isCancelled()) this.#options.cutOff();
    if (await this.#drain(ended)) return await lease.close();
    lease.abandon();
    this.scope.noteAbandoned();
  }

  async #acquire(): Promise<Lease> {
    if (this.#lost !== undefined) return await this.#resume(this.#lost);
    const lease = await this.#hold({});
    try {
      await this.#register(lease);
      return lease;
    } catch (error) {
      void lease.close();
      throw error;
    }
  }

  /** A renewal counts from when the leader logs it, so the attempts keep the lease alive even if they time out. */
  async #resume({ id, ttlMs }: Lease): Promise<Lease> {
    try {
      const lease = await this.#hold({ id, timeoutMs: ttlMs * RESUME_TIMEOUT_TTL_FRACTION, [RESUMES_LEASE]: true });
      this.#lost = undefined;
      return lease;
    } catch (error) {
      if (isLeaseMissing(error) || !isOutage(error)) this.#lost = undefined;
      throw error;
    }
  }

  #hold(options: Partial<LeaseOptions> & { readonly [RESUMES_LEASE]?: true }): Promise<Lease> {
    const { host, client } = this.scope;
    const { signal } = this.shutdown.stopping;
    const maxAppLagMs = Math.max(APP_LAG_MS_MIN, this.#options.lockMs);
    const ttlMs = Math.min(Math.max(host.ttlMs, this.#options.lockMs), TTL_MS_MAX);
    return client.lease(toFeatureLease(host, { ...options, ttlMs, maxAppLagMs, signal }));
  }

  async #register(lease: Lease): Promise<void> {
    const registration = { lease: lease.id, serial: 1, lastToken: Number.MAX_SAFE_INTEGER - 1, isClosing: false };
    await this.#queue.calls.run({ kind: "register", ...BULLMQ_OPENING, ...registration, info: this.#options.info });
  }

  #onAttempted(error?: unknown): void {
    this.spaceError = EngineError.is(error) && (error.code === "NO_SPACE" || isBacklogFull(error)) ? error : undefined;
    this.attempted.cancel(() => closedError("wait"));
    this.attempted = new Cancellation();
  }

  /** Resolves with whether all jobs have ended by the deadline. After a forced close, BullMQ reports no end to wait for. */
  async #drain(deadline: Cancellation): Promise<boolean> {
    const undo = deadline.onCancel(() => this.notify());
    while (this.#options.isBusy() && !this.#retired.isCancelled() && !deadline.isCancelled())
      await this.#wakeup.wait(DRAIN_POLL_MS);
    undo();
    return !this.#options.isBusy();
  }
}
