/**
 * Keeps a task's recent runs in the store for operators. Only the holder of the task's lock writes the log. The start of
 * a run is written with the schedule's own record, so a run costs at most one more write, when it ends. The log never
 * delays or fails a run.
 */
import type { SkippedRun } from "../api.ts";
import type { PutOp } from "../../../client/transaction.ts";
import type { Clock } from "../../../host/time/clock.ts";
import type { Candidate } from "../../locks/client/candidate.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import { toStoredError } from "../../../client/supervision/error-serializer.ts";
import type { RunResult } from "./task-tenure.ts";
import { createRunLogState, parseRunLog, withLostRuns, withRun, type LoggedRun, type RunLogState } from "./run-log-state.ts";
import { runLogKey } from "./task-keys.ts";
import type { Timetable } from "../../../host/time/timetable.ts";
import { LOCK_OWNER_BYTES_MAX, OUTAGE_RETRY_DELAY_MS } from "../../../client/limits.ts";

/** How long a singleton's last failure stays visible. Several times RESTART_DELAY_MS_MAX, so that repeated failures add up. */
const SINGLETON_RUN_LOG_TTL_MS = 300_000;
const SKIP_REASONS: Readonly<Record<SkippedRun["reason"], string>> = {
  missed: "missed: no replica could start it in time",
  overlap: "overlap: the previous run had not finished",
  unconfirmed: "its replica stopped or lost the task's lock as the run was starting",
};

export class RunLog {
  readonly key: string;
  readonly #holder: Candidate;
  readonly #clock: Clock;
  readonly #timetable: Timetable | undefined;
  #state: RunLogState;
  /** The last state that is known to be stored. */
  #stored: RunLogState | undefined;
  #isRetrying = false;

  /** A task without a timetable is a singleton. */
  constructor(holder: Candidate, clock: Clock, timetable?: Timetable) {
    this.key = runLogKey(holder.request.name);
    this.#holder = holder;
    this.#clock = clock;
    this.#timetable = timetable;
    this.#state = createRunLogState(timetable === undefined ? "singleton" : "schedule");
  }

  /** Continues the stored log. Must be called before anything is logged. */
  load(value: Uint8Array | undefined): void {
    const parsed = parseRunLog(value);
    const stored = parsed?.kind === this.#state.kind ? parsed : undefined;
    const state = withLostRuns(stored ?? this.#state);
    const isCurrent = state === stored && JSON.stringify(stored.timetable) === JSON.stringify(this.#timetable);
    this.#state = { ...state, token: this.#holder.token, timetable: this.#timetable };
    if (isCurrent) this.#stored = this.#state;
  }

  /** Returns the function that logs the run's end. */
  start(scheduledAt: number, isManual: boolean): (result: RunResult) => void {
    const running = { ...this.#createRun(scheduledAt), outcome: "running", isManual: isManual || undefined } as const;
    this.#state = withRun(this.#state, running);
    return (result) => {
      this.#state = withRun(this.#state, { ...running, ...describeResult(result) }, running);
      this.flush();
    };
  }

  /** Logs a run whose start was not logged. */
  add(result: RunResult): void {
    const startedAt = Math.floor(this.#clock.wallNow() - result.durationMs);
    this.#state = withRun(this.#state, { ...this.#createRun(startedAt), startedAt, ...describeResult(result) });
  }

  skip(scheduledAt: number, reason: SkippedRun["reason"], isManual = false): void {
    const outcome = reason === "unconfirmed" ? "lost" : "skipped";
    const error = toStoredError(SKIP_REASONS[reason]);
    this.#state = withRun(this.#state, { ...this.#createRun(scheduledAt), outcome, error, isManual: isManual || undefined });
  }

  /** Returns the put that stores the log, if it has changed. Call `onStored` once that has been applied. */
  pendingWrite(): { readonly put: PutOp; onStored(): void } | undefined {
    const state = this.#state;
    if (state === this.#stored) return undefined;
    // A singleton logs only failures, so its log expires once they have stopped.
    const expiry = state.kind === "singleton" ? { ttlMs: SINGLETON_RUN_LOG_TTL_MS } : {};
    return { put: { put: this.key, value: JSON.stringify(state), ...expiry }, onStored: () => void (this.#stored = state) };
  }

  /** Sends the write at once, so that it precedes the release of the lock. Retries through outages while that is held. */
  flush(): void {
    const write = this.pendingWrite();
    if (write === undefined) return;
    this.#holder.txn({ success: [write.put] }).then(write.onStored, async (error: unknown) => {
      if (!isOutage(error) || this.#isRetrying || this.#holder.isLost()) return;
      this.#isRetrying = true;
      await this.#holder.cancellation.sleep(this.#clock, OUTAGE_RETRY_DELAY_MS);
      this.#isRetrying = false;
      this.flush();
    });
  }

  #createRun(scheduledAt: number): Pick<LoggedRun, "scheduledAt" | "startedAt" | "owner"> {
    const owner = (this.#holder.request.value as string).slice(0, LOCK_OWNER_BYTES_MAX);
    return { scheduledAt, startedAt: Math.floor(this.#clock.wallNow()), owner };
  }
}

function describeResult({ outcome, error, durationMs }: RunResult): Pick<LoggedRun, "outcome" | "error" | "durationMs"> {
  return { outcome, durationMs: Math.round(durationMs), error: outcome === "succeeded" ? undefined : toStoredError(error) };
}
