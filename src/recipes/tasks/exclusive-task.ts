/**
 * Runs a singleton or a schedule. Each replica queues for the lock named after the job, does its
 * work, waits until its runs have settled or exceeded maxHoldMs, releases the lock and queues
 * again.
 */
import { EngineError } from "../../errors.ts";
import { nextBackoff } from "../../host/backoff.ts";
import { checkLeaseTiming, checkFlag, checkOptions, checkSignal } from "../../client/validation.ts";
import type { TaskOptions, Singleton } from "../../client/task.ts";
import type { CallOptions } from "../../client/kv.ts";
import { Cancellation } from "../cancellation.ts";
import { invokeCallback, closedError, warnAboutError } from "../recipe-errors.ts";
import { Acquisition } from "../locks/acquisition.ts";
import type { Candidate } from "../locks/candidate.ts";
import { checkCallback, HOLD_OPTIONS, toLockRequest, type LockRequest } from "../locks/lock-request.ts";
import { toWaitOptions } from "../locks/locks.ts";
import type { Scope } from "../scope.ts";
import { TaskBalancer, type BalancedJob } from "./task-balancer.ts";
import { RunGroup } from "./run-group.ts";
import { JOB_BACKOFF_MS_MAX } from "../limits.ts";

export const JOB_OPTIONS: readonly string[] = [...HOLD_OPTIONS, "onError", "rebalance", "signal"];
const KNOWN_CLOSE: ReadonlySet<string> = new Set(["signal", "timeoutMs"]);

/** What a kind of job does while it holds the lock. */
export interface JobStrategy {
  /** Each kind is balanced on its own, so that schedules never cause a singleton to restart. */
  readonly kind: "singleton" | "schedule";
  readonly rebalancesByDefault: boolean;
  isMovable(tenure: RunGroup): boolean;
  /** Delay after the first failure. */
  readonly restartDelayMs: number;
  runTenure(tenure: RunGroup): Promise<"again" | "failed" | "stop">;
}

export class Job implements Singleton {
  readonly name: string;
  readonly #scope: Scope;
  readonly #request: LockRequest;
  readonly #strategy: JobStrategy;
  readonly #onError: TaskOptions["onError"];
  readonly #closing = new Cancellation();
  readonly #done: Promise<void>;
  readonly #balancer: TaskBalancer;
  readonly #balanced: BalancedJob;
  #tenure: RunGroup | undefined;
  /** Whether the current tenure ends so that another replica can take the job. */
  #isMoving = false;
  /** The backoff after the last of consecutive failures, or 0. */
  #backoffMs = 0;
  /** Number of unsettled runs that exceeded maxHoldMs, and the wakeup for close(). */
  #abandonedRuns = 0;
  #onAbandonedRunsSettled: (() => void) | undefined;

  /** Starts immediately. Throws INVALID_ARGUMENT, CLOSED or OVERLOADED. */
  constructor(scope: Scope, name: string, options: TaskOptions, strategy: JobStrategy) {
    const { onError, signal, rebalance = strategy.rebalancesByDefault } = options;
    checkFlag(rebalance, "rebalance");
    this.#request = { ...toLockRequest(name, options), kind: strategy.kind };
    checkLeaseTiming(this.#request, scope.host.minKeepAliveTtlMs);
    if (onError !== undefined) checkCallback(onError, "onError");
    checkSignal(signal);
    this.name = name;
    this.#scope = scope;
    this.#strategy = strategy;
    this.#onError = onError;
    scope.register(this);
    this.#balancer = TaskBalancer.of(scope.host, strategy.kind);
    this.#balanced = {
      scope,
      name,
      ttlMs: this.#request.ttlMs,
      isMovable: () => this.#tenure !== undefined && !this.#tenure.hasEnded() && strategy.isMovable(this.#tenure),
      move: () => {
        this.#isMoving = true;
        this.#tenure?.cancellation.cancel(() => new EngineError("CLOSED", `job ${name} is moving to another replica`, {}));
      },
    };
    if (rebalance) this.#balancer.add(this.#balanced);
    this.#closing.onCancel(() => this.#balancer.remove(this.#balanced));
    this.#closing.onCancel(this.#closing.cancelOnAbort(signal));
    this.#done = this.#runLoop();
  }

  get state(): Singleton["state"] {
    if (this.#tenure !== undefined && this.#tenure.runs.size > 0)
      return this.#tenure.cancellation.isCancelled() ? "stopping" : "running";
    if (this.#abandonedRuns > 0) return "stopping";
    return this.#closing.isCancelled() ? "closed" : "waiting";
  }

  close(options: CallOptions = {}): Promise<void> {
    return waitWithin(this.#scope, options, `job ${this.name} did not stop`, () => {
      this.#stop();
      return this.#done;
    });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #stop(): void {
    this.#closing.cancel(() => closedError(`job ${this.name}`));
  }

  async #runLoop(): Promise<void> {
    while (!this.#closing.isCancelled()) {
      const outcome = await this.#acquireAndRun();
      if (outcome === "stop") this.#stop();
      if (outcome !== "failed") {
        this.#backoffMs = 0;
        continue;
      }
      // We already waited restartDelayMs while holding the lock. Wait out the rest of the backoff
      // without blocking other replicas.
      const delayMs = Math.max(1, this.#strategy.restartDelayMs);
      this.#backoffMs = nextBackoff(this.#backoffMs, delayMs, JOB_BACKOFF_MS_MAX);
      await this.#closing.sleep(this.#scope.host.clock, Math.max(0, this.#backoffMs - delayMs));
    }
    if (this.#abandonedRuns > 0) await new Promise<void>((resolve) => (this.#onAbandonedRunsSettled = resolve));
    this.#scope.unregister(this);
  }

  #abandon(holder: Candidate, run: Promise<unknown>): void {
    holder.onHoldTimeout();
    this.#abandonedRuns++;
    void run.then(() => --this.#abandonedRuns === 0 && this.#onAbandonedRunsSettled?.());
  }

  async #acquireAndRun(): ReturnType<JobStrategy["runTenure"]> {
    const { clock } = this.#scope.host;
    const unlimited = Number.POSITIVE_INFINITY;
    const acquisition = new Acquisition(this.#scope, { ...this.#request, maxHoldMs: unlimited }, { timeoutMs: unlimited });
    const undo = acquisition.cancellation.cancelWith(this.#closing);
    try {
      const holder = (await acquisition.run())!;
      // A replica that could not requeue keeps the job. If all of them passed it on, it would have no candidate left.
      if (this.#balancer.shouldPass(this.#balanced) && (await announceRequeue(acquisition))) return "again";
      this.#balancer.onAccepted(this.#balanced);
      holder.watchKey();
      const startedAt = clock.now();
      this.#tenure = new RunGroup({
        holder,
        clock,
        limit: { maxHoldMs: this.#request.maxHoldMs, onExceeded: (run) => this.#abandon(holder, run) },
        report: (error) => this.#report(error),
      });
      this.#tenure.cancellation.cancelWith(acquisition.cancellation);
      const outcome = await this.#strategy.runTenure(this.#tenure);
      if (clock.now() - startedAt >= JOB_BACKOFF_MS_MAX) this.#backoffMs = 0;
      return outcome;
    } catch (error) {
      if (!this.#closing.isCancelled()) this.#report(error);
      await this.#closing.sleep(clock, this.#strategy.restartDelayMs);
      return "failed";
    } finally {
      if (this.#tenure !== undefined) await Promise.all(this.#tenure.runs);
      this.#tenure = undefined;
      this.#balancer.onReleased(this.#balanced, this.#isMoving);
      if (this.#isMoving && !this.#closing.isCancelled()) await announceRequeue(acquisition);
      this.#isMoving = false;
      undo();
      await acquisition.dequeue();
    }
  }

  #report(error: unknown): void {
    const onError = this.#onError;
    const warn = (thrown: unknown): void => warnAboutError(`job ${this.name} failed`, thrown);
    if (onError === undefined) warn(error);
    else invokeCallback(() => onError(error), warn);
  }
}

/**
 * Rewrites the holder's key, from which the other replicas' balancers infer that it will requeue. Resolves with false if
 * the store is too full for that. Never rejects.
 */
function announceRequeue({ holder, cancellation }: Acquisition): Promise<boolean> {
  const { key, request } = holder!;
  return cancellation.race(holder!.txn({ success: [{ put: key, value: request.value, ignoreLease: true }] })).then(
    () => true,
    (error: unknown) => !EngineError.is(error, "NO_SPACE"),
  );
}

/** Validates `options`, then starts something and waits for it. The options end only the wait. */
export async function waitWithin(scope: Scope, options: CallOptions, failure: string, start: () => Promise<void>): Promise<void> {
  checkOptions(options, KNOWN_CLOSE, "options");
  const { timeoutMs, signal } = toWaitOptions(options, Number.POSITIVE_INFINITY);
  const done = start();
  const waiting = new Cancellation();
  const undoAbort = waiting.cancelOnAbort(signal);
  const undoTimer = waiting.cancelAfter(
    scope.host.clock,
    timeoutMs,
    () => new EngineError("TIMEOUT", `${failure} within ${timeoutMs} ms`, { timeoutMs, waitedFor: "lock" }),
  );
  await waiting.race(done).finally(undoAbort).finally(undoTimer);
}
