/**
 * Runs a singleton or a schedule. In each tenure, a replica queues for the lock named after the task, does its work, waits
 * until its runs have settled or exceeded maxHoldMs, and releases the lock.
 */
import { assert } from "../../../core/assert.ts";
import { EngineError } from "../../../errors.ts";
import { checkLeaseTiming, checkFlag } from "../../../client/validation.ts";
import type { TaskOptions } from "../api.ts";
import { Acquisition } from "../../locks/client/acquisition.ts";
import type { Candidate } from "../../locks/client/candidate.ts";
import { HOLD_OPTIONS, toLockRequest, type LockRequest } from "../../locks/client/lock-request.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { BACKGROUND_OPTIONS, Supervisor, type StepResult } from "../../../client/supervision/supervisor.ts";
import { TaskBalancer, type BalancedTask } from "./task-balancer.ts";
import { TaskTenure } from "./task-tenure.ts";
import type { LockContext } from "../../locks/api.ts";
import type { Value } from "../../../client/kv.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { inSpan } from "../../../host/telemetry/tracing.ts";

export const TASK_OPTIONS: readonly string[] = [...HOLD_OPTIONS, ...BACKGROUND_OPTIONS, "rebalance"];

/** Each kind is balanced on its own, so that schedules never cause a singleton to restart. */
type TaskKind = "singleton" | "schedule";

export abstract class ExclusiveTask extends Supervisor implements BalancedTask {
  /** Whether this replica has ever waited for another holder. */
  protected hasStoodBy = false;
  readonly #request: LockRequest;
  readonly #balancer: TaskBalancer;
  #tenure: TaskTenure | undefined;
  /** Whether the current tenure ends so that another replica can take the task. */
  #isMoving = false;
  /** True until the first tenure, because a task that is held back is not a candidate. */
  #mustJoinBalancer: boolean;

  /** Throws INVALID_ARGUMENT. */
  constructor(scope: Scope, kind: TaskKind, name: string, options: TaskOptions, rebalancesByDefault: boolean) {
    super(scope, kind, name, options);
    const { rebalance = rebalancesByDefault } = options;
    checkFlag(rebalance, "rebalance");
    this.#request = { ...toLockRequest(name, options, scope.host), kind };
    checkLeaseTiming(this.#request, scope.host.minKeepAliveTtlMs);
    this.#mustJoinBalancer = rebalance;
    this.#balancer = TaskBalancer.of(scope.host, kind);
  }

  protected abstract canMove(tenure: TaskTenure): boolean;

  protected abstract runWhileHeld(tenure: TaskTenure): Promise<StepResult>;

  /**
   * For a task that not every replica may run. Resolves once this one may, with the value for its key, and cancels `tenure` when
   * it no longer may. Rejects if `tenure` is canceled first.
   */
  protected waitUntilEligible?(tenure: Cancellation, owner: Value): Promise<Value>;

  /** Must be called once, after the constructor. Throws CLOSED or OVERLOADED. */
  open(): this {
    this.start(["task", this.scope.namespace + this.name]);
    return this;
  }

  get ttlMs(): number {
    return this.#request.ttlMs;
  }

  isMovable(): boolean {
    return this.#tenure !== undefined && !this.#tenure.hasEnded() && this.canMove(this.#tenure);
  }

  move(): void {
    const tenure = this.#tenure;
    const createReason = (): EngineError =>
      new EngineError("CLOSED", `${this.kind} ${this.name} is moving to another replica`, {});
    this.#isMoving = true;
    this.scope.pacers.stops.run(() => tenure?.cancellation.cancel(createReason));
  }

  protected isRunning(): boolean {
    return this.#tenure !== undefined && this.#tenure.runs.length > 0 && !this.#tenure.cancellation.isCancelled();
  }

  protected override onStopping(): void {
    this.#balancer.remove(this);
  }

  protected async runTenure(): Promise<StepResult> {
    assert(this.#tenure === undefined, "the tenures of a task do not overlap");
    const until = new Cancellation();
    until.cancelWith(this.windingDown);
    let holder: Candidate | undefined;
    try {
      holder = await this.#acquire(until);
      // A replica that could not requeue keeps the task. If all of them passed it on, it would have no candidate left.
      if (this.#balancer.shouldPass(this) && (await announceRequeue(holder, until))) return;
      return await this.runWhileHeld(this.#accept(holder, until));
    } finally {
      if (holder !== undefined) await this.#release(holder, until);
      until.cancel(() => closedError("tenure"));
    }
  }

  async #acquire(until: Cancellation): Promise<Candidate> {
    let { value } = this.#request;
    if (this.waitUntilEligible !== undefined) value = await this.waitUntilEligible(until, value);
    if (this.#mustJoinBalancer) this.#balancer.add(this);
    this.#mustJoinBalancer = false;
    const unlimited = Number.POSITIVE_INFINITY;
    const waitOptions = { timeoutMs: unlimited, onRetry: (error: unknown) => this.noteOutage(error) };
    const acquisition = new Acquisition(this.scope, { ...this.#request, value, maxHoldMs: unlimited }, waitOptions);
    const undo = acquisition.cancellation.cancelWith(until);
    try {
      return (await acquisition.run())!;
    } catch (error) {
      await acquisition.dequeue();
      throw error;
    } finally {
      this.hasStoodBy ||= acquisition.hasWaited;
      undo();
    }
  }

  #accept(holder: Candidate, until: Cancellation): TaskTenure {
    const { maxHoldMs } = this.#request;
    this.#balancer.onAccepted(this);
    this.#tenure = new TaskTenure({
      holder,
      supervisor: this,
      stopping: this.shutdown.stopping,
      limit: Number.isFinite(maxHoldMs) ? { maxHoldMs, onExceeded: () => holder.onHoldTimeout() } : undefined,
      abortRuns: this.kind === "schedule" ? this.shutdown.aborting : undefined,
      report: (error) => this.report(error),
    });
    this.#tenure.cancellation.cancelWith(until);
    return this.#tenure;
  }

  async #release(holder: Candidate, until: Cancellation): Promise<void> {
    if (this.#tenure !== undefined) await Promise.all(this.#tenure.runs);
    this.#tenure = undefined;
    this.#balancer.onReleased(this, this.#isMoving);
    if (this.#isMoving && !this.shutdown.stopping.isCancelled()) await announceRequeue(holder, until);
    this.#isMoving = false;
    await holder.close();
  }
}

/**
 * Rewrites the holder's key, from which the other replicas' balancers infer that it will requeue. Resolves with false if
 * the store is too full for that. Never rejects.
 */
function announceRequeue(holder: Candidate, until: Cancellation): Promise<boolean> {
  const { key, request } = holder;
  return until.race(holder.txn({ success: [{ put: key, value: request.value, ignoreLease: true }] })).then(
    () => true,
    (error: unknown) => !EngineError.is(error, "NO_SPACE"),
  );
}

/** Calls `work` in a new trace. The span that was active when the task was declared is unrelated to its runs. */
export function traceRun({ scope, kind, name }: Supervisor, { token }: LockContext, work: () => unknown): unknown {
  const { tracing } = scope.host;
  if (tracing === undefined) return work();
  const attributes = { "d_engine.task.name": name, "d_engine.lock.token": token };
  const span = tracing.startRemote(`${kind} ${name}`, { kind: "internal", attributes }, undefined);
  return inSpan(span, async () => await work());
}
