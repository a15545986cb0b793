/**
 * The lifecycle of all background work. A feature supplies one *tenure*, which lasts as long as one lease or lock. The
 * supervisor repeats it until close(), and owns the state, the backoff and the reporting of errors.
 */
import type { BackgroundOptions, BackgroundWork, CloseOptions, ErrorContext } from "../background-work.ts";
import { withoutStack } from "../../host/async/caller-stack.ts";
import { Cancellation, onAbort, type CancelListener } from "../../host/async/cancellation.ts";
import { checkSignal, checkCallback } from "../validation.ts";
import { assert } from "../../core/assert.ts";
import { EngineError } from "../../errors.ts";
import { isInExitHandler } from "../../host/process/node-exit.ts";
import { isDevelopment } from "../../host/process/node-process.ts";
import { nextBackoff } from "../../host/time/backoff.ts";
import { ABORT_WAIT_MS, OUTAGE_RETRY_DELAY_MS, RESTART_DELAY_MS } from "../limits.ts";
import { closedError, invokeCallback, isAwaitingUpgrade, isOutage } from "../scope/feature-errors.ts";
import type { Scope } from "../scope/scope.ts";
import { describeSubject, FailureLog } from "./failure-log.ts";
import { checkCloseOptions, Shutdown } from "../shutdown.ts";
import { failProcessUnless } from "./failed-process.ts";

/** Maximum backoff after repeated failures. Running for this long resets it. */
const RESTART_DELAY_MS_MAX = 60_000;
/** An outage is reported at this interval, which no failover or rolling restart reaches. */
const OUTAGE_REPORT_MS = 60_000;
export const BACKGROUND_OPTIONS: readonly string[] = ["onError", "signal"];

/** Set if the user's function failed. The step has reported that, and has already waited for its restart delay. */
export type StepResult = { readonly failedAndWaitedMs: number } | void;

export abstract class Supervisor implements BackgroundWork, CancelListener {
  readonly kind: ErrorContext["kind"];
  readonly name: string;
  readonly scope: Scope;
  readonly shutdown: Shutdown;
  /** Follows `shutdown.stopping`: at once or, if thousands close together, in their turn. Costly steps listen to this one. */
  readonly windingDown: Cancellation = new Cancellation();
  readonly #onError: BackgroundOptions["onError"];
  readonly #signal: AbortSignal | undefined;
  #failureLog: FailureLog | undefined;
  #isSupervising = true;
  /** The number of calls of the user's function that have not settled, including those of earlier tenures. */
  #unsettledCalls = 0;
  #outage: { since: number; lastSeenAt: number } | undefined;

  /** Throws INVALID_ARGUMENT. */
  constructor(scope: Scope, kind: ErrorContext["kind"], name: string, { onError, signal }: BackgroundOptions) {
    if (onError !== undefined) checkCallback(onError, "onError");
    checkSignal(signal);
    this.scope = scope;
    this.kind = kind;
    this.name = name;
    this.shutdown = new Shutdown(scope.host.clock, scope.host.deadline?.abortWaitMs);
    this.#onError = onError;
    this.#signal = signal;
  }

  /** Acquires, runs and releases once. Must end soon after `shutdown.stopping`, once its functions have settled. */
  protected abstract runTenure(): Promise<StepResult>;

  protected abstract isRunning(): boolean;

  /** Called as soon as close() is. */
  protected onStopping(): void {}

  /** Called after the last tenure. Must not reject. */
  protected cleanUp(): Promise<void> | void {}

  /** Replaces the earlier declarations with this identity. Throws CLOSED or OVERLOADED. */
  protected start(identity: readonly unknown[]): void {
    if (this.#signal?.aborted !== true) this.scope.declare(this, identity, this.kind === "queue");
    const { stopping, ended } = this.shutdown;
    stopping.onCancel(this);
    if (this.#signal !== undefined) stopping.onCancel(onAbort(this.#signal, () => void this.close()));
    ended.onCancel(this);
    // holdWork() does not apply to a presence key, which runs no function and has already been written.
    const held = this.kind === "presence" ? undefined : this.scope.heldUntil;
    const supervise = (): void => this.#supervise();
    if (held === undefined) supervise();
    else stopping.race(held).then(supervise, supervise);
  }

  onCancelled(phase: Cancellation): void {
    if (phase === this.shutdown.ended) return this.#onEnded();
    this.onStopping();
    this.scope.pacers.stops.run(() => this.windingDown.cancelWith(phase));
  }

  get state(): BackgroundWork["state"] {
    if (!this.shutdown.stopping.isCancelled()) return this.isRunning() ? "running" : "waiting";
    return this.shutdown.ended.isCancelled() && this.#unsettledCalls === 0 ? "closed" : "closing";
  }

  async close(options?: CloseOptions): Promise<void> {
    this.shutdown.begin(checkCloseOptions(options), () => withoutStack(() => closedError(describeSubject(this))));
    await this.shutdown.ended.wait();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Stops this work because a later declaration has replaced it. Its code is outdated, so it gets no grace period. */
  onReplaced(successor: Supervisor): void {
    // Work that was closed on purpose keeps its grace period.
    if (this.shutdown.stopping.isCancelled()) return;
    const advice = this.kind === "queue" ? "; to run several workers, give each its own id" : "";
    const message = `${describeSubject(this)} was replaced by a later declaration${advice}`;
    const reason = new EngineError("CLOSED", message, {});
    const isSecondWorker = this.kind === "queue" && successor.scope.host === this.scope.host && !isDevelopment();
    // Report the replacements that are more likely to be a mistake than a hot reload.
    if (isSecondWorker || successor.kind !== this.kind) this.report(reason);
    this.shutdown.begin({ graceMs: 0 }, () => reason);
  }

  onEngineFailed(cause: EngineError): void {
    if (this.shutdown.stopping.isCancelled()) return;
    const problem = `${describeSubject(this)} can never run again, because d-engine has failed`;
    this.report(new EngineError("UNAVAILABLE", `${problem}: ${cause.message}`, { reason: "failed" }, { cause }));
    failProcessUnless(this.shutdown.stopping, problem, cause);
  }

  /** Calls the user's function, which close() then waits for even if its tenure has given up on it. */
  async call<T>(work: () => T): Promise<Awaited<T>> {
    this.onCallStarted();
    try {
      return await work();
    } finally {
      this.onCallSettled();
    }
  }

  /** With onCallSettled(), an alternative to call(). */
  onCallStarted(): void {
    this.#unsettledCalls++;
  }

  onCallSettled(): void {
    this.#unsettledCalls--;
    this.#endIfIdle();
  }

  /**
   * Repeats `step` until the cancellation, backing off while it fails. A tenure's permanent error closes the work instead.
   * Never rejects.
   */
  async repeat(until: Cancellation, step: () => Promise<StepResult>): Promise<void> {
    const { clock } = this.scope.host;
    for (let backoffMs = 0; !until.isCancelled();) {
      const startedAt = clock.now();
      try {
        const waitedMs = (await step())?.failedAndWaitedMs;
        if (waitedMs === undefined) backoffMs = 0;
        else {
          backoffMs = backOff(backoffMs, clock.now() - startedAt, waitedMs);
          await until.sleep(clock, Math.max(0, backoffMs - waitedMs));
        }
      } catch (error) {
        if (until === this.shutdown.stopping && isPermanent(error)) {
          this.report(error);
          void this.close();
        }
        if (until.isCancelled()) return;
        // A tenure reports LOST itself if a function was running. A call that had its signal is aborted with that as the cause.
        const reason = EngineError.is(error, "ABORTED") ? error.cause : error;
        const isLost = EngineError.is(reason, "LOST");
        const isTransient = isLost || isOutage(error);
        if (isTransient) this.noteOutage(isLost ? reason : error);
        else {
          this.report(error);
          backoffMs = backOff(backoffMs, clock.now() - startedAt, RESTART_DELAY_MS);
        }
        await until.sleep(clock, isTransient ? OUTAGE_RETRY_DELAY_MS : backoffMs);
      }
    }
  }

  /**
   * Records an error that is being retried. A brief failover is not worth reporting, so errors are reported only once they have
   * persisted for OUTAGE_REPORT_MS.
   */
  noteOutage(error: unknown): void {
    const { clock, timeoutMs } = this.scope.host;
    const now = clock.now();
    if (this.#outage === undefined || now - this.#outage.lastSeenAt > 2 * (timeoutMs + RESTART_DELAY_MS))
      this.#outage = { since: now, lastSeenAt: now };
    this.#outage.lastSeenAt = now;
    if (now - this.#outage.since < OUTAGE_REPORT_MS) return;
    this.#outage.since = now;
    this.report(error);
  }

  /** Never throws. */
  report(error: unknown, subject?: Pick<ErrorContext, "jobId" | "item">): void {
    // These errors are caused by the exit. Reporting them would bury the exception that caused it.
    if (isInExitHandler()) return;
    const context = { kind: this.kind, name: this.name, ...subject };
    const { clock, log } = this.scope.host;
    const write = (thrown: unknown): void => (this.#failureLog ??= new FailureLog(clock, log)).write(thrown, context);
    const onError = this.#onError;
    if (onError === undefined) return write(error);
    const writeBoth = (cause: unknown): void => {
      write(error);
      // If onError merely rethrew the error, log it only once.
      if (cause !== error) write(new Error("onError threw", { cause }));
    };
    invokeCallback(() => onError(error, context), writeBoth);
  }

  /** Logs something that is not a failure, and therefore does not go to `onError`. */
  warn(event: string, subject: Pick<ErrorContext, "jobId">): void {
    const { clock, log } = this.scope.host;
    (this.#failureLog ??= new FailureLog(clock, log)).warn(event, { kind: this.kind, name: this.name, ...subject });
  }

  #supervise(): void {
    if (!this.shutdown.ended.isCancelled()) this.scope.host.processRef.addUser(this);
    this.scope.pacers.starts.run(
      () => void this.repeat(this.shutdown.stopping, this.runTenure.bind(this)).then(this.#finish.bind(this)),
      this.windingDown,
    );
  }

  async #finish(): Promise<void> {
    await this.cleanUp();
    this.#isSupervising = false;
    this.#endIfIdle();
  }

  #endIfIdle(): void {
    if (this.#isSupervising || this.#unsettledCalls > 0) return;
    assert(this.shutdown.stopping.isCancelled(), "background work ends only after close()");
    this.scope.unregister(this);
    this.shutdown.end();
  }

  #onEnded(): void {
    this.scope.host.processRef.removeUser(this);
    if (this.#unsettledCalls === 0) return;
    /**
     * @message a function is still running after the grace period
     * @message an onShutdown function has not finished in time
     * The exit may cut that function off. Make it return when its `signal` aborts.
     */
    const message = "a function is still running after the grace period of close(); it must stop when its signal aborts";
    const timeoutMs = this.scope.host.deadline?.abortWaitMs ?? ABORT_WAIT_MS;
    this.report(new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "function" }));
  }
}

function isPermanent(error: unknown): boolean {
  return (EngineError.is(error, "INVALID_ARGUMENT") || EngineError.is(error, "UNSUPPORTED")) && !isAwaitingUpgrade(error);
}

/** Returns the next backoff, after a step that has failed `ranMs` after its start. */
function backOff(previousMs: number, ranMs: number, minMs: number): number {
  return nextBackoff(ranMs >= RESTART_DELAY_MS_MAX ? 0 : previousMs, Math.max(1, minMs), RESTART_DELAY_MS_MAX);
}
