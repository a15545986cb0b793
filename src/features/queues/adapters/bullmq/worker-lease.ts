/**
 * Keeps one of BullMQ's workers registered under a lease, whose end requeues its jobs long before their locks expire. The lease
 * only detects the worker's death. Locks fence its runs, so it is held until the cluster has expired it (decision 190).
 */
import { RESUMES_LEASE } from "../../../../client/internal-calls.ts";
import type { Lease, LeaseOptions } from "../../../../client/lease.ts";
import { closedError, isLeaseMissing, isOutage } from "../../../../client/scope/feature-errors.ts";
import { toFeatureLease } from "../../../../client/scope/scope.ts";
import { Supervisor } from "../../../../client/supervision/supervisor.ts";
import { EngineError } from "../../../../errors.ts";
import { Cancellation } from "../../../../host/async/cancellation.ts";
import { randomId } from "../../../../host/random.ts";
import { Wakeup } from "../../../../host/async/wakeup.ts";
import type { QueueContext } from "../../client/queue-context.ts";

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
  /** Called if jobs are still running when the grace period ends. */
  onAbandoned(): void;
  onError(error: unknown): void;
}

export class WorkerLease extends Supervisor {
  /** Set while the worker may claim jobs. */
  lease: Lease | undefined;
  /** Canceled, and replaced, when the worker has been registered or has failed to. */
  attempted: Cancellation = new Cancellation();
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
      this.#onAttempted();
      throw error;
    });
    const ended = (this.#ended = new Cancellation());
    ended.onCancel(ended.cancelOnAbort(lease.signal, (reason) => reason as EngineError));
    ended.onCancel(ended.cancelWith(stopping));
    this.lease = lease;
    this.#onAttempted();
    await this.#retired.race(ended.wait()).catch(() => {});
    this.lease = undefined;
    if (this.#options.isBusy() && (!ended.isCancelled() || stopping.isCancelled()))
      // The end of its lease then counts as no stall.
      await this.shutdown.aborting.race(this.#register(lease, true)).catch(() => {});
    await ended.wait();
    if (lease.signal.aborted && !stopping.isCancelled() && !this.#retired.isCancelled()) {
      this.#lost = lease;
      return;
    }
    // We cannot abort a processor, but its outcome could no longer be recorded, so waiting for the lease to expire gains nothing.
    if (stopping.isCancelled() && !(await this.#drain(lease))) this.#options.onAbandoned();
    await lease.close();
  }

  protected override async cleanUp(): Promise<void> {
    await this.#lost?.close();
  }

  async #acquire(): Promise<Lease> {
    if (this.#lost !== undefined) return await this.#resume(this.#lost);
    await this.#queue.calls.requireExtendedCommands();
    const lease = await this.#hold({});
    try {
      await this.#register(lease, false);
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
    return client.lease(toFeatureLease(host, { ...options, ttlMs: host.ttlMs, maxAppLagMs, signal }));
  }

  async #register(lease: Lease, isClosing: boolean): Promise<void> {
    const registration = { lease: lease.id, serial: isClosing ? 2 : 1, lastToken: Number.MAX_SAFE_INTEGER - 1, isClosing };
    await this.#queue.calls.run({ kind: "register", ...registration, info: this.#options.info });
  }

  #onAttempted(): void {
    this.attempted.cancel(() => closedError("wait"));
    this.attempted = new Cancellation();
  }

  /** Resolves with whether all jobs have ended within the grace period. */
  async #drain(lease: Lease): Promise<boolean> {
    const { aborting } = this.shutdown;
    const mustWait = (): boolean => this.#options.isBusy() && !this.#retired.isCancelled();
    const undo = aborting.onCancel(() => this.notify());
    while (mustWait() && !aborting.isCancelled() && !lease.signal.aborted) await this.#wakeup.wait(DRAIN_POLL_MS);
    undo();
    return !mustWait();
  }
}
