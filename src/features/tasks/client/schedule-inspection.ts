/** Reads the run logs of tasks. Implements inspect.listSchedules() and the calls that run, pause and resume a schedule. */
import type { CallOptions, KeyValue } from "../../../client/kv.ts";
import { checkOptions, checkNonEmptyString, CALL_OPTIONS } from "../../../client/validation.ts";
import { EngineError } from "../../../errors.ts";
import { dateOf } from "../../../host/time/clock.ts";
import { parseRunLog, withLostRuns, type RunLogState, type LoggedRun } from "./run-log-state.ts";
import { pausedKey, runLogKey, runRequestKey } from "./task-keys.ts";
import { migrateTask, rc4PausedKey, rc4RunLogKey } from "./task-migration.ts";
import { SCHEDULE_RUN_REQUEST_TTL_MS } from "../limits.ts";
import { parseTimetableOrEmpty } from "../../../host/time/timetable.ts";
import { readLock, type TaskPage } from "../../locks/client/lock-inspection.ts";
import { cursorOf, mapInBatches, type ListRequest, type Lister } from "../../../client/listings/lister.ts";
import { INSPECT_CONCURRENT_READS } from "../../../client/limits.ts";
import type { LockInfo, TaskRun } from "../../locks/api.ts";
import type { ScheduleInfo } from "../api.ts";
import type { InspectionPage } from "../../../client/inspection.ts";
import { rejectIfEtcd } from "../../../client/scope/feature-errors.ts";
import type { ListingResult } from "../../../core/listings.ts";

export async function readSchedules(
  lister: Lister,
  listing: ListRequest,
): Promise<InspectionPage & { readonly schedules: readonly ScheduleInfo[] }> {
  const { logs, next, isIncomplete = false } = await readRunLogs(lister, listing);
  return { schedules: await describeSchedules(lister, logs, listing.read), cursor: cursorOf("schedules", next), isIncomplete };
}

export function describeSchedules(
  lister: Lister,
  logs: readonly NamedRunLog[],
  read: ListRequest["read"],
): Promise<ScheduleInfo[]> {
  const schedules = logs.filter(({ log }) => log.kind === "schedule");
  return mapInBatches(schedules, INSPECT_CONCURRENT_READS, async ({ name, log, isMigrated }) => {
    const pauseKeys = isMigrated ? [pausedKey(name)] : [rc4PausedKey(name), pausedKey(name)];
    const [lock, paused] = await Promise.all([readLock(lister, name, read), getFirst(lister, pauseKeys, read)]);
    // The log was read before the lock, so a run that it shows as unfinished may have ended with its tenure since.
    const isStale = log.token !== lock?.holders[0]?.token && log.runs.some(({ outcome }) => outcome === "running");
    const latest = isStale ? parseRunLog((await getIfReadable(lister, runLogKey(name), read))?.value) : undefined;
    const { clock } = lister.scope.host;
    return describeSchedule({ name, log: latest ?? log }, lock, paused !== undefined, clock.wallNow());
  });
}

function describeSchedule(
  { name, log: stored }: Pick<NamedRunLog, "name" | "log">,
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
    runs: (lastFailure === undefined || isListed ? log.runs : [...log.runs, lastFailure]).map(toTaskRun),
    lastFailure: lastFailure && toTaskRun(lastFailure),
    lastSuccessAt: lastSuccessAt === undefined ? undefined : dateOf(lastSuccessAt),
    consecutiveFailures,
    totals,
  };
}

export async function runSchedule(lister: Lister, name: string, options: CallOptions = {}): Promise<void> {
  rejectIfEtcd(lister.scope.host, "runSchedule", "a schedule on etcd cannot be run on request");
  await requireSchedule(lister, name, options);
  if ((await readLock(lister, name, options)) === undefined) {
    const reason = `no replica is running the schedule ${name}; start one first`;
    throw new EngineError("REJECTED", reason, { reason });
  }
  await lister.scope.client.put(runRequestKey(name), "", { ...options, ttlMs: SCHEDULE_RUN_REQUEST_TTL_MS });
}

export async function setPaused(lister: Lister, name: string, isPaused: boolean, options: CallOptions = {}): Promise<void> {
  await requireSchedule(lister, name, options);
  const { client } = lister.scope;
  await (isPaused ? client.put(pausedKey(name), "", options) : client.delete(pausedKey(name), options));
}

async function requireSchedule({ scope }: Lister, name: string, options: CallOptions): Promise<void> {
  checkNonEmptyString(name, "name");
  checkOptions(options, CALL_OPTIONS, "options");
  const isSchedule = async (key: string): Promise<boolean> =>
    parseRunLog((await scope.client.get(key, options))?.value)?.kind === "schedule";
  if (await isSchedule(runLogKey(name))) return;
  if (await isSchedule(rc4RunLogKey(name))) return await migrateTask(scope.client, name, options);
  // Another client may have migrated it between those reads.
  if (!(await isSchedule(runLogKey(name))))
    throw new EngineError("NOT_FOUND", `schedule ${name} not found`, { resource: "schedule", id: name });
}

export interface NamedRunLog {
  readonly name: string;
  readonly log: RunLogState;
  /** False while its state is where 1.0.0-rc.4 put it (task-migration.ts). */
  readonly isMigrated: boolean;
}

export interface RunLogPage {
  readonly logs: readonly NamedRunLog[];
  readonly next?: string | undefined;
  readonly isIncomplete?: boolean;
}

export async function readRunLogs(lister: Lister, { prefix, from, limit, read }: ListRequest): Promise<RunLogPage> {
  const query = { kind: "runLogs", from, limit } as const;
  const { items, next, isIncomplete }: ListingResult<string> = await lister.list(lister.spanOf(prefix), query, read);
  const suffix = runLogKey("");
  const names = items.flatMap((item) => {
    const key = lister.decodeName(item);
    return key?.endsWith(suffix) === true && key.length - suffix.length >= prefix.length ? [key.slice(0, -suffix.length)] : [];
  });
  const logs = await mapInBatches(names, INSPECT_CONCURRENT_READS, async (name) => {
    const stored = await getFirst(lister, runLogKeys(name), read);
    const log = parseRunLog(stored?.value);
    return log === undefined ? [] : [{ name, log, isMigrated: stored!.key === runLogKey(name) }];
  });
  return { logs: logs.flat(), next, isIncomplete };
}

/** Returns what the listing of locks shows of these tasks. */
export function summarizeTasks({ logs, ...page }: RunLogPage): TaskPage {
  const tasks = logs.map(({ name, log: { kind, lastFailure, consecutiveFailures } }) =>
    kind === "singleton"
      ? { name, kind, lastFailure: lastFailure && toTaskRun(lastFailure), failures: consecutiveFailures }
      : { name, kind, lastFailure: undefined, failures: 0 },
  );
  return { tasks, ...page };
}

/** Etcd cannot list run logs, so its locks are listed without them. */
export async function readTaskSummaries(lister: Lister, request: ListRequest): Promise<TaskPage> {
  try {
    return summarizeTasks(await readRunLogs(lister, request));
  } catch (error) {
    if (EngineError.is(error, "UNSUPPORTED")) return { tasks: [] };
    throw error;
  }
}

/** The current key comes last too, because another client may migrate the task between the first two reads. */
const runLogKeys = (name: string): readonly string[] => [runLogKey(name), rc4RunLogKey(name), runLogKey(name)];

/** Reads the keys in turn, until one exists. */
async function getFirst(lister: Lister, keys: readonly string[], read: ListRequest["read"]): Promise<KeyValue | undefined> {
  for (const key of keys) {
    const kv = await getIfReadable(lister, key, read);
    if (kv !== undefined) return kv;
  }
  return undefined;
}

function getIfReadable({ scope }: Lister, key: string, read: ListRequest["read"]): Promise<KeyValue | undefined> {
  return scope.client.get(key, read).catch(skipIfDenied);
}

function skipIfDenied(error: unknown): undefined {
  if (!EngineError.is(error, "PERMISSION_DENIED")) throw error;
}

function toTaskRun({ scheduledAt, startedAt, durationMs, outcome, error, owner, isManual }: LoggedRun): TaskRun {
  const times = { scheduledAt: dateOf(scheduledAt), startedAt: dateOf(startedAt), durationMs };
  return { ...times, outcome, error, owner, isManual: isManual === true };
}
