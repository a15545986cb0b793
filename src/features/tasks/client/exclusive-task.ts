/**
 * Runs a singleton or a schedule. In each tenure, a replica queues for the lock named after the task, does its work, waits
 * until its runs have settled or exceeded maxHoldMs, and releases the lock.
 */
import { assert } from "../../../core/assert.ts";
import { EngineError } from "../../../errors.ts";
import { checkLeaseTiming, checkFlag } from "../../../client/validation.ts";
import type { TaskOptions } from "../api.ts";
import { Acquisition } from "../../locks/client/acquisition.ts";
import { HOLD_OPTIONS, toLockRequest, type LockRequest } from "../../locks/client/lock-request.ts";
import type { Scope, FeatureHost } from "../../../client/scope/scope.ts";
import { BACKGROUND_OPTIONS, Supervisor, type StepResult } from "../../../client/supervision/supervisor.ts";
import { TaskBalancer, type BalancedTask } from "./task-balancer.ts";
import { TaskTenure } from "./task-tenure.ts";
import type { LockContext } from "../../locks/api.ts";
import type { Value } from "../../../client/kv.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { inSpan } from "../../../host/telemetry/tracing.ts";

export const TASK_OPTIONS: readonly string[] = [...HOLD_OPTIONS, ...BACKGROUND_OPTIONS, "rebalance"];

/** What a kind of task does while it holds the lock. */
export interface TaskStrategy {
  /** Each kind is balanced on its own, so that schedules never cause a singleton to restart. */
  readonly kind: "singleton" | "schedule";
  readonly rebalancesByDefault: boolean;
  isMovable(tenure: TaskTenure): boolean;
  /**
   * For a task that not every replica may run. Resolves once this one may, with the value for its key, and cancels `tenure` when
   * it no longer may. Rejects if `tenure` is canceled first.
   */
  waitUntilEligible?(tenure: Cancellation, owner: Value): Promise<Value>;
  /** `hasStoodBy` is true if this replica has ever waited for another holder. */
  runWhileHeld(tenure: TaskTenure, hasStoodBy: boolean): Promise<StepResult>;
}

export class ExclusiveTask extends Supervisor {
  readonly #request: LockRequest;
  readonly #strategy: TaskStrategy;
  readonly #balancer: TaskBalancer;
  readonly #balanced: BalancedTask;
  #tenure: TaskTenure | undefined;
  /** Whether the current tenure ends so that another replica can take the task. */
  #isMoving = false;
  #hasStoodBy = false;
  /** True until the first tenure, because a task that is held back is not a candidate. */
  #mustJoinBalancer: boolean;

  /** Throws INVALID_ARGUMENT, CLOSED or OVERLOADED. */
  constructor(scope: Scope, name: string, options: TaskOptions, strategy: TaskStrategy) {
    super(scope, strategy.kind, name, options);
    const { rebalance = strategy.rebalancesByDefault } = options;
    checkFlag(rebalance, "rebalance");
    this.#request = { ...toLockRequest(name, options, scope.host), kind: strategy.kind };
    checkLeaseTiming(this.#request, scope.host.minKeepAliveTtlMs);
    this.#strategy = strategy;
    this.#mustJoinBalancer = rebalance;
    this.#balancer = TaskBalancer.of(scope.host, strategy.kind);
    this.#balanced = {
      scope,
      name,
      ttlMs: this.#request.ttlMs,
      isMovable: () => this.#tenure !== undefined && !this.#tenure.hasEnded() && strategy.isMovable(this.#tenure),
      move: () => {
        this.#isMoving = true;
        this.#tenure?.cancellation.cancel(
          () => new EngineError("CLOSED", `${this.kind} ${name} is moving to another replica`, {}),
        );
      },
    };
    this.shutdown.stopping.onCancel(() => this.#balancer.remove(this.#balanced));
    this.start(["task", scope.namespace + name]);
  }

  protected isRunning(): boolean {
    return this.#tenure !== undefined && this.#tenure.runs.size > 0 && !this.#tenure.cancellation.isCancelled();
  }

  protected async runTenure(): Promise<StepResult> {
    const tenure = new Cancellation();
    tenure.onCancel(tenure.cancelWith(this.shutdown.stopping));
    try {
      let { value } = this.#request;
      if (this.#strategy.waitUntilEligible !== undefined) value = await this.#strategy.waitUntilEligible(tenure, value);
      return await this.#compete({ ...this.#request, value }, tenure);
    } finally {
      tenure.cancel(() => closedError("tenure"));
    }
  }

  async #compete(request: LockRequest, until: Cancellation): Promise<StepResult> {
    assert(this.#tenure === undefined, "the tenures of a task do not overlap");
    if (this.#mustJoinBalancer) this.#balancer.add(this.#balanced);
    this.#mustJoinBalancer = false;
    const { stopping, aborting } = this.shutdown;
    const unlimited = Number.POSITIVE_INFINITY;
    const waitOptions = { timeoutMs: unlimited, onRetry: (error: unknown) => this.noteOutage(error) };
    const acquisition = new Acquisition(this.scope, { ...request, maxHoldMs: unlimited }, waitOptions);
    const undo = acquisition.cancellation.cancelWith(until);
    try {
      const holder = (await acquisition.run().finally(() => (this.#hasStoodBy ||= acquisition.hasWaited)))!;
      // A replica that could not requeue keeps the task. If all of them passed it on, it would have no candidate left.
      if (this.#balancer.shouldPass(this.#balanced) && (await announceRequeue(acquisition))) return;
      this.#balancer.onAccepted(this.#balanced);
      this.#tenure = new TaskTenure({
        holder,
        supervisor: this,
        limit: { maxHoldMs: this.#request.maxHoldMs, onExceeded: () => holder.onHoldTimeout() },
        abortRuns: this.kind === "schedule" ? aborting : undefined,
        report: (error) => this.report(error),
      });
      this.#tenure.cancellation.cancelWith(acquisition.cancellation);
      return await this.#strategy.runWhileHeld(this.#tenure, this.#hasStoodBy);
    } finally {
      if (this.#tenure !== undefined) await Promise.all(this.#tenure.runs);
      this.#tenure = undefined;
      this.#balancer.onReleased(this.#balanced, this.#isMoving);
      if (this.#isMoving && !stopping.isCancelled()) await announceRequeue(acquisition);
      this.#isMoving = false;
      undo();
      await acquisition.dequeue();
    }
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

/**
 * Returns a function that calls `work` in a new trace. The span that was active when the task was declared is unrelated to its
 * runs.
 */
export function traceRuns<Context extends LockContext>(
  { tracing }: FeatureHost,
  kind: "singleton" | "schedule",
  name: string,
  work: (context: Context) => unknown,
): (context: Context) => unknown {
  if (tracing === undefined) return work;
  return (context) => {
    const attributes = { "d_engine.task.name": name, "d_engine.lock.token": context.token };
    const span = tracing.startRemote(`${kind} ${name}`, { kind: "internal", attributes }, undefined);
    return inSpan(span, async () => await work(context));
  };
}
