/** The runs that a replica starts under one acquisition of a task's lock, or under its ownership of an item. */
import type { Clock, Timer } from "../../../host/time/clock.ts";
import type { LockContext } from "../../locks/api.ts";
import { withoutStack } from "../../../host/async/caller-stack.ts";
import { Cancellation, type CancelListener } from "../../../host/async/cancellation.ts";
import { closedError, isCausedByAbort } from "../../../client/scope/feature-errors.ts";
import type { Supervisor } from "../../../client/supervision/supervisor.ts";
import type { Candidate } from "../../locks/client/candidate.ts";
import { bindExecute } from "../../locks/client/held-lock.ts";
import type { Fence } from "../../../client/fence.ts";

export type RunHolder = Fence & Pick<Candidate, "token" | "cancellation" | "isLost" | "remainingMs" | "txn">;

export interface RunResult {
  /** "lost" means that the lock was lost, or that the function threw because its signal had aborted. */
  readonly outcome: "succeeded" | "failed" | "lost";
  readonly error: unknown;
  readonly durationMs: number;
}

/** Called when a run's function has settled. Must not throw. */
type OnRunEnd = (result: RunResult) => void;

/** `run` is the source of the context's signal. */
type RunFunction = (context: LockContext, run: Cancellation) => unknown;

export interface TaskTenureOptions<Holder> {
  readonly holder: Holder;
  readonly supervisor: Supervisor;
  /** No run starts after this. The owner of the tenure cancels it in its turn, which may be a little later. */
  readonly stopping: Cancellation;
  /** If set, runs outlast the tenure's cancellation until this one, unless the lock is lost. */
  readonly abortRuns?: Cancellation | undefined;
  /** Time limit for each run. */
  readonly limit?: { readonly maxHoldMs: number; onExceeded(): void } | undefined;
  /** Reports an error to the user. Never throws. */
  readonly report: (error: unknown) => void;
}

const NO_RUNS: readonly Promise<boolean>[] = [];

export class TaskTenure<Holder extends RunHolder = Candidate> implements CancelListener {
  readonly holder: Holder;
  readonly report: (error: unknown) => void;
  /** Canceled when the lock is lost or the task closes. A closing task still holds the lock and can write. */
  readonly cancellation: Cancellation = new Cancellation();
  /** Runs that have neither settled nor exceeded their limit. They never reject. */
  runs: readonly Promise<boolean>[] = NO_RUNS;
  readonly #supervisor: Supervisor;
  readonly #stopping: Cancellation;
  readonly #abortRuns: Cancellation;
  readonly #limit: TaskTenureOptions<Holder>["limit"];

  constructor({ holder, supervisor, stopping, abortRuns, limit, report }: TaskTenureOptions<Holder>) {
    this.holder = holder;
    this.report = report;
    this.#supervisor = supervisor;
    this.#stopping = stopping;
    this.#abortRuns = abortRuns ?? this.cancellation;
    this.#limit = limit;
    holder.cancellation.onCancel(this);
  }

  get #clock(): Clock {
    return this.#supervisor.scope.host.clock;
  }

  /** Reports the holder's loss immediately, since a hung function would otherwise hide it. */
  onCancelled(loss: Cancellation): void {
    this.cancellation.cancelWith(loss);
    if (this.runs.length > 0) this.report(loss.reason);
  }

  hasEnded(): boolean {
    this.#endIfStopping();
    return this.holder.isLost() || this.cancellation.isCancelled();
  }

  #endIfStopping(): void {
    if (this.#stopping.isCancelled()) this.cancellation.cancelWith(this.#stopping);
  }

  /** Starts the function. Resolves with whether it returned normally while the lock was still held. */
  run(work: RunFunction, onEnd?: OnRunEnd): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>();
    // Each run gets its own signal, so that listeners do not accumulate across runs.
    const run: Run = { promise, resolve, onEnd, cancellation: new Cancellation(), startedAt: 0, timer: undefined };
    this.runs = this.runs.concat(promise);
    void Promise.resolve().then(() => this.#call(run, work));
    return promise;
  }

  #call(run: Run, work: RunFunction): void {
    const { holder } = this;
    const { cancellation } = run;
    this.#endIfStopping();
    cancellation.cancelWith(this.#abortRuns);
    if (this.#abortRuns !== this.cancellation) cancellation.cancelWith(holder.cancellation);
    run.startedAt = this.#clock.now();
    if (this.#limit !== undefined) this.#startTimer(run, this.#limit);
    const fence = { "~fence": holder };
    const context: LockContext = {
      ...fence,
      signal: cancellation.signal,
      token: holder.token,
      remainingMs: () => this.#remainingMs(run),
      throwIfLost: () => this.holder.throwIfLost(),
      txn: (txn, options) => this.holder.txn(txn, options),
      execute: bindExecute(fence),
    };
    this.#supervisor.onCallStarted();
    invoke(work, context, cancellation).then(
      () => this.#onReturned(run),
      (error: unknown) => this.#onThrown(run, error),
    );
  }

  /** A hung function must not keep this replica from acquiring the lock again. */
  #startTimer(run: Run, limit: NonNullable<TaskTenureOptions<Holder>["limit"]>): void {
    run.timer = this.#clock.setTimer(limit.maxHoldMs, () => {
      limit.onExceeded();
      this.#remove(run, false);
    });
    run.timer.unref?.();
  }

  #remainingMs({ startedAt }: Run): number {
    const deadline = startedAt + (this.#limit?.maxHoldMs ?? Number.POSITIVE_INFINITY);
    return Math.max(0, Math.min(this.holder.remainingMs(), deadline - this.#clock.now()));
  }

  #onReturned(run: Run): void {
    this.#supervisor.onCallSettled();
    this.#end(run, this.holder.isLost() ? "lost" : "succeeded", this.holder.cancellation.reason);
  }

  #onThrown(run: Run, error: unknown): void {
    this.#supervisor.onCallSettled();
    const { reason } = run.cancellation;
    if (isCausedByAbort(reason, error)) return this.#end(run, "lost", reason);
    this.report(error);
    this.#end(run, "failed", error);
  }

  #end(run: Run, outcome: RunResult["outcome"], error: unknown): void {
    run.onEnd?.({ outcome, error, durationMs: this.#clock.now() - run.startedAt });
    run.timer?.cancel();
    // Background work left by the function must not outlive the lock.
    run.cancellation.cancel(() => withoutStack(() => closedError("run")));
    this.#remove(run, outcome === "succeeded");
  }

  #remove({ promise, resolve }: Run, hasSucceeded: boolean): void {
    this.runs = this.runs.filter((other) => other !== promise);
    resolve(hasSucceeded);
  }
}

/** One call of the function. It may last for months, so it keeps its state here rather than in suspended functions. */
interface Run {
  readonly promise: Promise<boolean>;
  readonly resolve: (hasSucceeded: boolean) => void;
  readonly onEnd: OnRunEnd | undefined;
  readonly cancellation: Cancellation;
  startedAt: number;
  timer: Timer | undefined;
}

/** Unlike Promise.try(), this returns the function's own promise instead of a second one that waits for it. */
function invoke(work: RunFunction, context: LockContext, run: Cancellation): Promise<unknown> {
  try {
    return Promise.resolve(work(context, run));
  } catch (error) {
    return Promise.reject(error as Error);
  }
}
