/** Implements inspect.schedules() and the calls that run, pause and resume a schedule. */
import type { LockInfo, ScheduleInfo } from "../../client/inspection.ts";
import type { CallOptions } from "../../client/kv.ts";
import { checkOptions } from "../../client/validation.ts";
import { EngineError } from "../../errors.ts";
import { dateOf } from "../../host/clock.ts";
import { pausedKey, runLogKey, runRequestKey } from "../tasks/task-keys.ts";
import { parseRunLog, withLostRuns } from "../tasks/run-log-state.ts";
import { parseTimetableOrEmpty } from "../tasks/timetable.ts";
import { INSPECT_CONCURRENT_READS, SCHEDULE_RUN_REQUEST_TTL_MS } from "../limits.ts";
import { requireNonEmptyString } from "../locks/lock-request.ts";
import { readLock } from "./locks.ts";
import { getIfReadable, readRunLogs, toJobRun, type NamedRunLog } from "./run-logs.ts";
import { mapInBatches, type Listing, type Surveyor } from "./surveyor.ts";

const ACTION_OPTIONS: ReadonlySet<string> = new Set(["signal", "timeoutMs"]);

export async function readSchedules(
  surveyor: Surveyor,
  listing: Listing,
): Promise<{ readonly schedules: readonly ScheduleInfo[]; readonly more: boolean }> {
  const { logs, more } = await readRunLogs(surveyor, listing);
  return { schedules: await describeSchedules(surveyor, logs, listing.read), more };
}

export function describeSchedules(
  surveyor: Surveyor,
  logs: readonly NamedRunLog[],
  read: Listing["read"],
): Promise<ScheduleInfo[]> {
  const schedules = logs.filter(({ log }) => log.kind === "schedule");
  return mapInBatches(schedules, INSPECT_CONCURRENT_READS, async ({ name, log }) => {
    const [lock, paused] = await Promise.all([readLock(surveyor, name, read), getIfReadable(surveyor, pausedKey(name), read)]);
    // The log was read before the lock, so a run that it shows as unfinished may have ended with its tenure since.
    const isStale = log.token !== lock?.holders[0]?.token && log.runs.some(({ outcome }) => outcome === "running");
    const latest = isStale ? parseRunLog((await getIfReadable(surveyor, runLogKey(name), read))?.value) : undefined;
    return describeSchedule({ name, log: latest ?? log }, lock, paused !== undefined, surveyor.scope.host.clock.wallNow());
  });
}

function describeSchedule(
  { name, log: stored }: NamedRunLog,
  lock: LockInfo | undefined,
  isPaused: boolean,
  now: number,
): ScheduleInfo {
  const holder = lock?.holders[0];
  const log = holder !== undefined && stored.token >= holder.token ? stored : withLostRuns(stored);
  const { timetable = {}, lastFailure, lastSuccessAt, consecutiveFailures, totals } = log;
  const next = isPaused || holder === undefined ? Number.POSITIVE_INFINITY : parseTimetableOrEmpty(timetable)(now);
  const isListed = log.runs.some(({ outcome }) => outcome === "failed" || outcome === "lost");
  return {
    name,
    ...timetable,
    nextAt: Number.isFinite(next) ? dateOf(next) : undefined,
    isPaused,
    owner: holder?.owner,
    replicas: lock === undefined ? 0 : lock.holding + lock.waiting,
    isRunning: log.runs.some(({ outcome }) => outcome === "running"),
    runs: (lastFailure === undefined || isListed ? log.runs : [...log.runs, lastFailure]).map(toJobRun),
    lastFailure: lastFailure && toJobRun(lastFailure),
    lastSuccessAt: lastSuccessAt === undefined ? undefined : dateOf(lastSuccessAt),
    consecutiveFailures,
    totals,
  };
}

export async function runSchedule(surveyor: Surveyor, name: string, options: CallOptions = {}): Promise<void> {
  if (surveyor.scope.host.isEtcd === true)
    throw new EngineError("UNSUPPORTED", "a schedule on etcd cannot be run on request", {
      feature: "runSchedule",
      server: "etcd",
    });
  await requireSchedule(surveyor, name, options);
  if ((await readLock(surveyor, name, options)) === undefined) {
    const reason = `no replica is running the schedule ${name}; start one first`;
    throw new EngineError("REJECTED", reason, { reason });
  }
  await surveyor.scope.client.put(runRequestKey(name), "", { ...options, ttlMs: SCHEDULE_RUN_REQUEST_TTL_MS });
}

export async function setPaused(surveyor: Surveyor, name: string, isPaused: boolean, options: CallOptions = {}): Promise<void> {
  await requireSchedule(surveyor, name, options);
  const { client } = surveyor.scope;
  await (isPaused ? client.put(pausedKey(name), "", options) : client.delete(pausedKey(name), options));
}

async function requireSchedule({ scope }: Surveyor, name: string, options: CallOptions): Promise<void> {
  requireNonEmptyString(name, "name");
  checkOptions(options, ACTION_OPTIONS, "options");
  if (parseRunLog((await scope.client.get(runLogKey(name), options))?.value)?.kind !== "schedule")
    throw new EngineError("NOT_FOUND", `schedule ${name} not found`, { resource: "schedule", id: name });
}
