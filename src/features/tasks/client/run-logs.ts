/** Finds and reads the run logs of tasks. */
import type { KeyValue } from "../../../client/kv.ts";
import { EngineError } from "../../../errors.ts";
import { dateOf } from "../../../host/clock.ts";
import { RUN_LOG_NAME, runLogKey } from "./task-keys.ts";
import { parseRunLog, type LoggedRun, type RunLogState } from "./run-log-state.ts";
import { mapInBatches, type ListRequest, type Lister } from "../../../client/listings/lister.ts";
import { INSPECT_CONCURRENT_READS } from "../../../client/limits.ts";
import type { TaskRun } from "../../locks/api.ts";
import type { ListingResult } from "../../../core/listings.ts";
import type { TaskPage } from "../../locks/client/lock-inspection.ts";

export interface NamedRunLog {
  readonly name: string;
  readonly log: RunLogState;
}

export interface RunLogPage {
  readonly logs: readonly NamedRunLog[];
  readonly next?: string | undefined;
  readonly isIncomplete?: boolean;
}

export async function readRunLogs(lister: Lister, { prefix, from, limit, read }: ListRequest): Promise<RunLogPage> {
  const query = { kind: "reserved", suffix: RUN_LOG_NAME, from, limit } as const;
  const { items, next, isIncomplete }: ListingResult<string> = await lister.list(lister.spanOf(prefix), query, read);
  const suffix = runLogKey("");
  const names = items.flatMap((item) => {
    const key = lister.decodeName(item);
    return key?.endsWith(suffix) === true && key.length - suffix.length >= prefix.length ? [key.slice(0, -suffix.length)] : [];
  });
  const logs = await mapInBatches(names, INSPECT_CONCURRENT_READS, async (name) => {
    const log = parseRunLog((await getIfReadable(lister, runLogKey(name), read))?.value);
    return log === undefined ? [] : [{ name, log }];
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

export function getIfReadable({ scope }: Lister, key: string, read: ListRequest["read"]): Promise<KeyValue | undefined> {
  return scope.client.get(key, read).catch(skipIfDenied);
}

export function skipIfDenied(error: unknown): undefined {
  if (!EngineError.is(error, "PERMISSION_DENIED")) throw error;
}

export function toTaskRun({ scheduledAt, startedAt, durationMs, outcome, error, owner, isManual }: LoggedRun): TaskRun {
  const times = { scheduledAt: dateOf(scheduledAt), startedAt: dateOf(startedAt), durationMs };
  return { ...times, outcome, error, owner, isManual: isManual === true };
}
