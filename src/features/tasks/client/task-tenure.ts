/** The runs that a replica starts under one acquisition of a task's lock, or under its ownership of an item. */
import type { Clock } from "../../../host/time/clock.ts";
import type { LockContext } from "../../locks/api.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { closedError, isCausedByAbort } from "../../../client/scope/feature-errors.ts";
import type { Supervisor } from "../../../client/supervision/supervisor.ts";
import type { Candidate } from "../../locks/client/candidate.ts";

export type RunHolder = Pick<Candidate, "token" | "cancellation" | "isLost" | "throwIfLost" | "remainingMs" | "txn">;

export interface RunResult {
  /** "lost" means that the lock was lost, or that the function threw because its signal had aborted. */
  readonly outcome: "succeeded" | "failed" | "lost";
  readonly error: unknown;
  readonly durationMs: number;
}

/** Called when a run's function has settled. Must not throw. */
type OnRunEnd = (result: RunResult) => void;

export interface TaskTenureOptions<Holder> {
  readonly holder: Holder;
  readonly supervisor: Supervisor;
  /** If set, runs outlast the tenure's cancellation until this one, unless the lock is lost. */
  readonly abortRuns?: Cancellation | undefined;
  /** Time limit for each run. */
  readonly limit?: { readonly maxHoldMs: number; onExceeded(): void };
  /** Reports an error to the user. Never throws. */
  readonly report: (error: unknown) => void;
}

export class TaskTenure<Holder extends RunHolder = Candidate> {
  readonly holder: Holder;
  readonly report: (error: unknown) => void;
  /** Canceled when the lock is lost or the task closes. A closing task still holds the lock and can write. */
  readonly cancellation: Cancellation = new Cancellation();
  /** Runs that have neither settled nor exceeded their limit. They never reject. */
  readonly runs: Set<Promise<boolean>> = new Set();
  readonly #options: TaskTenureOptions<Holder>;
  readonly #clock: Clock;
  readonly #maxHoldMs: number;

  constructor(options: TaskTenureOptions<Holder>) {
    const { holder, supervisor, limit, report } = options;
    this.#options = options;
    this.holder = holder;
    this.report = report;
    this.#clock = supervisor.scope.host.clock;
    this.#maxHoldMs = limit?.maxHoldMs ?? Number.POSITIVE_INFINITY;
    this.cancellation.cancelWith(holder.cancellation);
    // Report the loss immediately, since a hung function would otherwise hide it.
    holder.cancellation.onCancel(() => {
      if (this.runs.size > 0) report(holder.cancellation.reason);
    });
  }

  hasEnded(): boolean {
    return this.holder.isLost() || this.cancellation.isCancelled();
  }

  /** Starts the function. Resolves with whether it returned normally while the lock was still held. */
  run(work: (context: LockContext) => unknown, onEnd?: OnRunEnd): Promise<boolean> {
    const run = Promise.resolve()
      .then(() => this.#callWithinLimit(work, onEnd))
      .finally(() => this.runs.delete(run));
    this.runs.add(run);
    return run;
  }

  /** A hung function must not keep this replica from acquiring the lock again. */
  #callWithinLimit(work: (context: LockContext) => unknown, onEnd: OnRunEnd | undefined): Promise<boolean> {
    if (this.#maxHoldMs === Number.POSITIVE_INFINITY) return this.#call(work, onEnd);
    return new Promise((resolve) => {
      const timer = this.#clock.setTimer(this.#maxHoldMs, () => {
        this.#options.limit!.onExceeded();
        resolve(false);
      });
      timer.unref?.();
      void this.#call(work, onEnd)
        .finally(() => timer.cancel())
        .then(resolve);
    });
  }

  async #call(work: (context: LockContext) => unknown, onEnd: OnRunEnd | undefined): Promise<boolean> {
    const { holder, supervisor, abortRuns = this.cancellation } = this.#options;
    // Each run gets its own signal, so that listeners do not accumulate across runs.
    const cancellation = new Cancellation();
    for (const source of [abortRuns, holder.cancellation]) cancellation.onCancel(cancellation.cancelWith(source));
    const startedAt = this.#clock.now();
    const deadline = startedAt + this.#maxHoldMs;
    const end = (outcome: RunResult["outcome"], error: unknown): boolean => {
      onEnd?.({ outcome, error, durationMs: this.#clock.now() - startedAt });
      return outcome === "succeeded";
    };
    try {
      const context: LockContext = {
        signal: cancellation.signal,
        token: holder.token,
        remainingMs: () => Math.max(0, Math.min(holder.remainingMs(), deadline - this.#clock.now())),
        throwIfLost: () => holder.throwIfLost(),
        txn: (txn, options) => holder.txn(txn, options),
      };
      await supervisor.call(() => work(context));
      return end(holder.isLost() ? "lost" : "succeeded", holder.cancellation.reason);
    } catch (error) {
      if (isCausedByAbort(cancellation.reason, error)) return end("lost", cancellation.reason);
      this.report(error);
      return end("failed", error);
    } finally {
      // Background work left by the function must not outlive the lock.
      cancellation.cancel(() => closedError("run"));
    }
  }
}
