/** Runs one worker session after another until it is closed. See the QueueWorker interface. */
import { EngineError } from "../../errors.ts";
import { nextBackoff } from "../../host/backoff.ts";
import { checkOptions, checkTimeout } from "../../client/validation.ts";
import type { QueueHandler, QueueWorker, WorkerStats, WorkOptions } from "../../client/queue.ts";
import { Cancellation } from "../cancellation.ts";
import {
  JOB_BACKOFF_MS_MAX,
  LOCK_TTL_MS_DEFAULT,
  OUTAGE_RETRY_DELAY_MS,
  QUEUE_ABORT_GRACE_MS,
  QUEUE_CLOSE_TIMEOUT_MS,
  QUEUE_METRICS_QUEUES_MAX,
} from "../limits.ts";
import { checkCallback } from "../locks/lock-request.ts";
import { closedError, invokeCallback, isOutage, warnAboutError } from "../recipe-errors.ts";
import type { ScopedResource } from "../scope.ts";
import { Dispatcher } from "./dispatcher.ts";
import { OrphanSweeper } from "./orphan-sweeper.ts";
import { checkWorkOptions, type QueueContext } from "./queue-options.ts";
import { RetentionSweeper } from "./retention-sweeper.ts";
import { WorkerSession, type SessionHost } from "./worker-session.ts";

type Counters = Record<keyof WorkerStats, number>;

function createCounters(): Counters {
  return { completed: 0, retried: 0, failed: 0, stalled: 0, claims: 0, wastedClaims: 0 };
}

export class Worker implements QueueWorker, SessionHost {
  readonly queue: QueueContext;
  readonly options: SessionHost["options"];
  readonly handler: QueueHandler;
  active = 0;
  readonly #counters = createCounters();
  /** The totals of all of the client's workers for this queue, if it has metrics. */
  readonly #totals: Counters;
  readonly #closing = new Cancellation();
  /** Canceled when a closing worker stops waiting for its handlers. */
  readonly #aborting = new Cancellation();
  readonly #resource: ScopedResource;
  readonly #done: Promise<void>;
  #session: WorkerSession | undefined;
  #isClosed = false;

  /** Starts immediately. Throws INVALID_ARGUMENT, CLOSED or OVERLOADED. */
  constructor(queue: QueueContext, options: WorkOptions, handler: QueueHandler) {
    checkWorkOptions(options, queue.scope.host);
    checkCallback(handler, "handler");
    const { scope, name } = queue;
    const { queueStats, closeTimeoutMs } = scope.host;
    this.queue = queue;
    this.options = { ...options, concurrency: options.concurrency ?? 1 };
    this.handler = handler;
    this.#resource = {
      close: () => this.close({ timeoutMs: closeTimeoutMs / 4 }),
      abort: () => this.#aborting.cancel(() => closedError("client")),
    };
    scope.register(this.#resource);
    this.#totals = queueStats?.get(name) ?? createCounters();
    if (queueStats !== undefined && (queueStats.has(name) || queueStats.size < QUEUE_METRICS_QUEUES_MAX))
      queueStats.set(name, this.#totals);
    this.#closing.onCancel(this.#closing.cancelOnAbort(options.signal));
    this.#done = this.#run();
    // Call close() only if the signal aborted. An explicit close() is already running with its own timeout.
    this.#closing.onCancel(() => options.signal?.aborted === true && void this.close());
  }

  get state(): QueueWorker["state"] {
    if (this.#closing.isCancelled()) return this.#isClosed ? "closed" : "closing";
    return this.#session?.lost.isCancelled() === false ? "running" : "starting";
  }

  get stats(): WorkerStats {
    return { ...this.#counters };
  }

  async close(options: { readonly timeoutMs?: number | undefined } = {}): Promise<void> {
    checkOptions(options, new Set(["timeoutMs"]), "options");
    const { timeoutMs = QUEUE_CLOSE_TIMEOUT_MS } = options;
    checkTimeout(timeoutMs);
    const createReason = (): EngineError => closedError(`worker of queue ${this.queue.name}`);
    this.#closing.cancel(createReason);
    await this.#done.finally(this.#aborting.cancelAfter(this.queue.scope.host.clock, timeoutMs, createReason));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  count(counter: keyof WorkerStats): void {
    this.#counters[counter]++;
    this.#totals[counter]++;
  }

  onActiveChanged(by: number): void {
    this.active += by;
    this.#session?.notify();
  }

  report(error: unknown, job?: { readonly id: string }): void {
    if (job === undefined && isOutage(error)) return;
    const { onError } = this.options;
    const warn = (thrown: unknown): void => warnAboutError(`worker of queue ${this.queue.name} failed`, thrown);
    if (onError !== undefined) invokeCallback(() => onError(error, job), warn);
    else if (job === undefined) warn(error);
  }

  async #run(): Promise<void> {
    const { scope } = this.queue;
    let backoffMs = 0;
    while (!this.#closing.isCancelled()) {
      try {
        await this.#runSession();
        backoffMs = OUTAGE_RETRY_DELAY_MS;
      } catch (error) {
        if (!this.#closing.isCancelled()) this.report(error);
        if (isPermanent(error)) this.#closing.cancel(() => error as EngineError);
        backoffMs = isOutage(error) ? OUTAGE_RETRY_DELAY_MS : nextBackoff(backoffMs, OUTAGE_RETRY_DELAY_MS, JOB_BACKOFF_MS_MAX);
      }
      await this.#closing.sleep(scope.host.clock, backoffMs);
    }
    this.#isClosed = true;
    scope.unregister(this.#resource);
  }

  async #runSession(): Promise<void> {
    const { scope, keys } = this.queue;
    const { ttlMs = LOCK_TTL_MS_DEFAULT, maxAppLagMs } = this.options;
    const { signal } = this.#closing;
    // Fails if the server cannot run queues or the user may not read this one.
    await scope.client.txn({ compare: [{ range: { prefix: keys.workers }, count: 0 }] }, { signal });
    const session = new WorkerSession(
      this,
      await scope.client.lease({ id: scope.host.newLeaseId?.(), ttlMs, maxAppLagMs, signal }),
    );
    this.#session = session;
    const undoStop = session.stopping.cancelWith(this.#closing);
    const undoAbort = this.#aborting.onCancel(() => session.abortAttempts(this.#aborting.reason!));
    const [dispatcher, sweeper, retention] = [new Dispatcher(session), new OrphanSweeper(session), new RetentionSweeper(session)];
    void session.repeat(() => session.view.follow(session.stopping, () => session.notify()).then(() => 0));
    void session.repeat(() => sweeper.step());
    void session.repeat(() => retention.step());
    const dispatched = session.repeat(() => dispatcher.step());
    await new Promise<void>((resolve) => session.stopping.onCancel(resolve));
    // Handlers that ignore their signals may still be running, so their jobs wait for the lease to expire.
    if (await this.#drain(session, dispatched)) await session.lease.close();
    session.lease.abandon();
    undoStop();
    undoAbort();
  }

  /** Waits for the session's jobs, and resolves with whether all of them have ended. */
  async #drain(session: WorkerSession, dispatched: Promise<void>): Promise<boolean> {
    const { scope, keys } = this.queue;
    const drained = dispatched.then(async () => {
      if (session.attempts.size === 0) return;
      if (this.#aborting.isCancelled()) session.abortAttempts(this.#aborting.reason!);
      // Advertise zero capacity, so that other workers skip this one. If the put fails, they take over after a delay.
      if (!session.lost.isCancelled()) scope.client.put(keys.workers + session.id, "0", { lease: session.lease }).catch(() => {});
      await Promise.all(session.attempts.values());
    });
    const deadline = new Cancellation();
    const startGrace = (): void =>
      void deadline.onCancel(deadline.cancelAfter(session.clock, QUEUE_ABORT_GRACE_MS, () => closedError("worker session")));
    const undos = [this.#aborting.onCancel(startGrace), session.lost.onCancel(startGrace)];
    const isDrained = await deadline.race(drained).then(
      () => true,
      () => false,
    );
    for (const undo of undos) undo();
    deadline.cancel(() => closedError("worker session"));
    return isDrained;
  }
}

/** Returns whether retrying cannot help. A missing feature level is temporary, because finishing the upgrade raises it. */
function isPermanent(error: unknown): boolean {
  if (!EngineError.is(error)) return false;
  if (error.code === "UNSUPPORTED") return error.details.server === "etcd";
  return error.code === "CLOSED" || error.code === "INVALID_ARGUMENT" || (error.code === "UNAVAILABLE" && !isOutage(error));
}
