/**
 * Keeps one of BullMQ's workers registered under a lease. The end of its process revokes the lease, so its jobs then move at
 * once. If the lease expires instead, each job stays with the worker for as long as its lock lasts.
 */
import type { Lease } from "../../../client/lease.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import { toFeatureLease } from "../../../client/scope/scope.ts";
import { Supervisor } from "../../../client/supervision/supervisor.ts";
import { EngineError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { randomId } from "../../../host/random.ts";
import { Wakeup } from "../../../host/async/wakeup.ts";
import type { QueueContext } from "../../queues/client/queue-context.ts";
import { isBacklogFull } from "../../queues/client/job-codec.ts";
import { BULLMQ_OPENING } from "../../queues/client/bullmq-opening.ts";
import { DRAIN_POLL_MS } from "../limits.ts";

/** An earlier expiry would move no job. This leaves a restarted process the time to revoke the lease of its predecessor. */
const TTL_MS_MIN = 30_000;

export interface WorkerLeaseOptions {
  /** JSON that describes the worker to operators. */
  readonly info: Uint8Array;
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
  /** The newest lease, even if it has been lost. */
  #lastLease: Lease | undefined;
  #ended = new Cancellation();
  #isRetired = false;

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

  /** Closes without waiting for the jobs, whose ends BullMQ no longer reports after a forced close. They keep their locks. */
  retire(): Promise<void> {
    this.#isRetired = true;
    this.notify();
    return this.close();
  }

  protected isRunning(): boolean {
    return this.lease !== undefined;
  }

  protected async runTenure(): Promise<void> {
    const { stopping } = this.shutdown;
    const lease = await this.#acquire().catch((error: unknown) => {
      this.#onAttempted(error);
      throw error;
    });
    const ended = (this.#ended = new Cancellation());
    ended.onCancel(ended.cancelOnAbort(lease.signal, (reason) => reason as EngineError));
    ended.cancelWith(stopping);
    this.lease = this.#lastLease = lease;
    this.#onAttempted();
    await ended.wait();
    this.lease = undefined;
    // A lost lease may still be alive in the cluster, where revoking it would stall jobs that are running.
    if (!stopping.isCancelled()) lease.abandon();
  }

  /** Revokes the lease, unless a processor may still be running. Its job then waits for the exit, or for the end of its lock. */
  protected override async cleanUp(): Promise<void> {
    const { aborting, ended } = this.shutdown;
    const lease = this.#lastLease;
    if (lease === undefined) return;
    if (!(await this.#drain(aborting)) && !this.#isRetired) this.#options.cutOff();
    if (await this.#drain(ended)) return await lease.close();
    lease.abandon();
    this.scope.noteAbandoned();
  }

  async #acquire(): Promise<Lease> {
    const { host, client } = this.scope;
    const { signal } = this.shutdown.stopping;
    const lease = await client.lease(toFeatureLease(host, { ttlMs: Math.max(host.leaseTtlMs, TTL_MS_MIN), signal }));
    const registration = { lease: lease.id, serial: 1, lastToken: Number.MAX_SAFE_INTEGER - 1, isClosing: false };
    try {
      await this.#queue.calls.run({ kind: "register", ...BULLMQ_OPENING, ...registration, info: this.#options.info });
      return lease;
    } catch (error) {
      void lease.close();
      throw error;
    }
  }

  #onAttempted(error?: unknown): void {
    this.spaceError = EngineError.is(error) && (error.code === "NO_SPACE" || isBacklogFull(error)) ? error : undefined;
    this.attempted.cancel(() => closedError("wait"));
    this.attempted = new Cancellation();
  }

  /** Resolves with whether all jobs have ended by the deadline. */
  async #drain(deadline: Cancellation): Promise<boolean> {
    const undo = deadline.onCancel(() => this.notify());
    while (this.#options.isBusy() && !this.#isRetired && !deadline.isCancelled()) await this.#wakeup.wait(DRAIN_POLL_MS);
    undo();
    return !this.#options.isBusy();
  }
}
