/** The value of a task's run log (docs/formats.md), and the changes to it. Times are milliseconds since the Unix epoch. */
import { isCount } from "../../../core/count.ts";
import type { StoredError } from "../../../client/stored-error.ts";
import { parseStoredError } from "../../../client/supervision/error-serializer.ts";
import { decodeJson } from "../../../host/text.ts";
import type { Timetable } from "../../../host/time/timetable.ts";
import type { TaskRun } from "../../locks/api.ts";
import type { ScheduleInfo } from "../api.ts";

/** Runs in a task's log. The whole log is rewritten for each run, so it is kept to about a kilobyte. */
export const TASK_LOGGED_RUNS = 10;
/** A larger value is not parsed as a log. It allows for the longest errors and owners with every character escaped. */
export const TASK_LOG_BYTES_MAX: number = 256 << 10;
/** A longer cron expression in a log is ignored. One that lists every value of every field has about half this length. */
export const TASK_LOGGED_CRON_LENGTH_MAX = 1_024;

export interface LoggedRun {
  readonly scheduledAt: number;
  readonly startedAt: number;
  readonly durationMs?: number | undefined;
  readonly outcome: TaskRun["outcome"];
  readonly error?: StoredError | undefined;
  readonly owner: string;
  readonly isManual?: true | undefined;
}

export interface RunLogState {
  readonly kind: "schedule" | "singleton";
  /** The fencing token of the last writer. Its runs are in progress only while it holds the lock. */
  readonly token: number;
  readonly timetable?: Timetable | undefined;
  /** Newest first. */
  readonly runs: readonly LoggedRun[];
  readonly lastFailure?: LoggedRun | undefined;
  readonly lastSuccessAt?: number | undefined;
  readonly consecutiveFailures: number;
  readonly totals: ScheduleInfo["totals"];
}

const FINAL_OUTCOMES = ["succeeded", "failed", "lost", "skipped"] as const;

export function createRunLogState(kind: RunLogState["kind"]): RunLogState {
  return { kind, token: 0, runs: [], consecutiveFailures: 0, totals: { succeeded: 0, failed: 0, lost: 0, skipped: 0 } };
}

/** Adds a run, or replaces `previous` with it. */
export function withRun(log: RunLogState, run: LoggedRun, previous?: LoggedRun): RunLogState {
  const { outcome } = run;
  // A series of skipped occurrences takes one entry, so that it does not push out the runs.
  const replaced = outcome === "skipped" && log.runs[0]?.outcome === outcome ? log.runs[0] : previous;
  const isListed = replaced !== undefined && log.runs.includes(replaced);
  const runs = isListed
    ? log.runs.map((each) => (each === replaced ? run : each))
    : [run, ...log.runs].slice(0, TASK_LOGGED_RUNS);
  if (outcome === "running") return { ...log, runs };
  const counted = { ...log, runs, totals: { ...log.totals, [outcome]: log.totals[outcome] + 1 } };
  if (outcome === "skipped") return counted;
  if (outcome === "succeeded")
    return { ...counted, lastSuccessAt: run.startedAt + (run.durationMs ?? 0), consecutiveFailures: 0 };
  return { ...counted, lastFailure: run, consecutiveFailures: log.consecutiveFailures + 1 };
}

/** Concludes the runs of a tenure that ended without reporting them. */
export function withLostRuns(log: RunLogState): RunLogState {
  const error = { name: "Error", message: "its replica stopped or lost the task's lock" };
  return log.runs.reduceRight(
    (state, run) => (run.outcome === "running" ? withRun(state, { ...run, outcome: "lost", error }, run) : state),
    log,
  );
}

/** Returns undefined unless the value is a run log. Any user who may run the task can write anything there. */
export function parseRunLog(value: Uint8Array | undefined): RunLogState | undefined {
  if (value === undefined || value.length > TASK_LOG_BYTES_MAX) return undefined;
  const log = decodeJson(value) as RunLogState | undefined;
  if (log?.kind !== "schedule" && log?.kind !== "singleton") return undefined;
  const { kind, token, runs, lastFailure, lastSuccessAt, consecutiveFailures } = log;
  const counts = FINAL_OUTCOMES.map((outcome) => [outcome, (log.totals as Partial<RunLogState["totals"]> | null)?.[outcome]]);
  if (![token, consecutiveFailures, lastSuccessAt ?? 0, ...counts.map(([, count]) => count)].every(isCount)) return undefined;
  if (!Array.isArray(runs) || runs.length > TASK_LOGGED_RUNS || !runs.every(isRun)) return undefined;
  if (lastFailure !== undefined && !isRun(lastFailure)) return undefined;
  const totals = Object.fromEntries(counts) as RunLogState["totals"];
  return {
    kind,
    token,
    timetable: parseTimetableFields(log.timetable),
    runs: runs.map(withParsedError),
    lastFailure: lastFailure && withParsedError(lastFailure),
    lastSuccessAt,
    consecutiveFailures,
    totals,
  };
}

function parseTimetableFields(timetable: Timetable | undefined): Timetable | undefined {
  const { cron, everyMs, timeZone } = timetable ?? {};
  if (typeof cron === "string" && cron.length <= TASK_LOGGED_CRON_LENGTH_MAX && typeof timeZone === "string")
    return { cron, timeZone };
  return isCount(everyMs) ? { everyMs } : undefined;
}

function withParsedError(run: LoggedRun): LoggedRun {
  return run.error === undefined ? run : { ...run, error: parseStoredError(run.error) };
}

function isRun(value: unknown): value is LoggedRun {
  const { scheduledAt, startedAt, durationMs = 0, outcome, owner } = (value ?? {}) as LoggedRun;
  const isOutcome = outcome === "running" || FINAL_OUTCOMES.includes(outcome);
  return isOutcome && [scheduledAt, startedAt, durationMs].every(isCount) && typeof owner === "string";
}
