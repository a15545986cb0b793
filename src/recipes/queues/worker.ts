/** Runs one worker session after another until it is closed. See the QueueWorker interface. */
import type { QueueHandler, QueueWorker, WorkerStats, WorkOptions } from "../../client/queue.ts";
import { Cancellation } from "../../host/cancellation.ts";
import { ABORT_WAIT_MS } from "../../client/limits.ts";
import { LOCK_TTL_MS_DEFAULT, QUEUE_METRICS_QUEUES_MAX } from "../limits.ts";
import { checkCallback } from "../locks/lock-request.ts";
import { Supervisor } from "../supervision/supervisor.ts";
import { Dispatcher } from "./dispatcher.ts";
import { OrphanSweeper } from "./orphan-sweeper.ts";
import { checkWorkOptions, type QueueContext } from "./queue-options.ts";
import { RetentionSweeper } from "./retention-sweeper.ts";
import { WorkerSession, type SessionHost } from "./worker-session.ts";

type Counters = Record<keyof WorkerStats, number>;

function createCounters(): Counters {
  return { completed: 0, retried: 0, failed: 0, stalled: 0, claims: 0, wastedClaims: 0 };
}

export class Worker extends Supervisor implements QueueWorker, SessionHost {
  readonly queue: QueueContext;
  readonly options: SessionHost["options"];
  readonly handler: QueueHandler;
  active = 0;
  readonly #counters = createCounters();
  /** The totals of all of the client's workers for this queue, if it has metrics. */
  readonly #totals: Counters;
  #session: WorkerSession | undefined;

  /** Throws INVALID_ARGUMENT, CLOSED or OVERLOADED. */
  constructor(queue: QueueContext, options: WorkOptions, handler: QueueHandler) {
    checkWorkOptions(options, queue.scope.host);
    checkCallback(handler, "handler");
    const { scope, name } = queue;
    super(scope, "queue", name, options);
    const { queueStats } = scope.host;
    this.queue = queue;
    this.options = { ...options, concurrency: options.concurrency ?? 1 };
    this.handler = (job, context) => this.call(() => handler(job, context));
    this.#totals = queueStats?.get(name) ?? createCounters();
    if (queueStats !== undefined && (queueStats.has(name) || queueStats.size < QUEUE_METRICS_QUEUES_MAX))
      queueStats.set(name, this.#totals);
    this.start(["queue", scope.namespace, name, options.id]);
  }

  protected isRunning(): boolean {
    return this.#session?.lost.isCancelled() === false;
  }

  get stats(): WorkerStats {
    return { ...this.#counters };
  }

  count(counter: keyof WorkerStats): void {
    this.#counters[counter]++;
    this.#totals[counter]++;
  }

  onActiveChanged(by: number): void {
    this.active += by;
    this.#session?.notify();
  }

  protected async runSession(): Promise<never> {
    const { scope, keys } = this.queue;
    const { ttlMs = LOCK_TTL_MS_DEFAULT, maxAppLagMs } = this.options;
    const { stopping, aborting } = this.shutdown;
    const { signal } = stopping;
    // Fails if the server cannot run queues or the user may not read this one.
    await scope.client.txn({ compare: [{ range: { prefix: keys.workers }, count: 0 }] }, { signal });
    const session = new WorkerSession(
      this,
      await scope.client.lease({ id: scope.host.newLeaseId?.(), ttlMs, maxAppLagMs, signal }),
    );
    this.#session = session;
    const undoStop = session.stopping.cancelWith(stopping);
    const undoAbort = aborting.onCancel(() => session.abortAttempts(aborting.reason!));
    const [dispatcher, sweeper, retention] = [new Dispatcher(session), new OrphanSweeper(session), new RetentionSweeper(session)];
    void session.repeat(() => session.view.follow(session.stopping, () => session.notify()).then(() => 0));
    void session.repeat(() => sweeper.step());
    void session.repeat(() => retention.step());
    const dispatched = session.repeat(() => dispatcher.step());
    await session.stopping.wait();
    // Handlers that ignore their signals may still be running, so their jobs wait for the lease to expire.
    if (await this.#drain(session, dispatched)) await session.lease.close();
    session.lease.abandon();
    undoStop();
    undoAbort();
    throw session.stopping.reason!;
  }

  /** Waits for the session's jobs, and resolves with whether all of them have ended. */
  async #drain(session: WorkerSession, dispatched: Promise<void>): Promise<boolean> {
    const { scope, keys } = this.queue;
    const drained = dispatched.then(async () => {
      if (session.attempts.size === 0) return;
      // Advertise zero capacity, so that other workers skip this one. If the put fails, they take over after a delay.
      if (!session.lost.isCancelled()) scope.client.put(keys.workers + session.id, "0", { lease: session.lease }).catch(() => {});
      await Promise.all(session.attempts.values());
    });
    const deadline = new Cancellation();
    const waitBriefly = (): void =>
      void deadline.onCancel(deadline.cancelAfter(session.clock, ABORT_WAIT_MS, () => session.lost.reason!));
    deadline.onCancel(session.lost.onCancel(waitBriefly));
    deadline.onCancel(deadline.cancelWith(this.shutdown.ended));
    const isDrained = await Promise.race([drained.then(() => true), deadline.wait().then(() => false)]);
    deadline.cancelWith(session.stopping);
    return isDrained;
  }
}
