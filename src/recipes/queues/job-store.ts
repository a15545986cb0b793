/** Reads stored jobs. See the Queue interface. */
import { EngineError } from "../../errors.ts";
import { JOB_PAGE_JOBS_MAX } from "../../core/limits.ts";
import { Cancellation } from "../../host/cancellation.ts";
import { toBytes } from "../../client/calls/arguments.ts";
import { invalidCursor } from "../../client/cursor.ts";
import type { CallOptions } from "../../client/kv.ts";
import { listOf, STATES_OF_LISTS, type JobPosition } from "../../client/queue-calls.ts";
import type { JobInfo, JobPage, JobState, ListJobsOptions } from "../../client/queue.ts";
import { describeStoredError } from "../../client/stored-error.ts";
import { CALL_OPTIONS, checkChoice, checkNumber, checkOptions, checkSignal, checkTimeout } from "../../client/validation.ts";
import { OUTAGE_RETRY_DELAY_MS, QUEUE_LIST_JOBS_DEFAULT, QUEUE_WAIT_MS } from "../limits.ts";
import { closedError, isOutage } from "../recipe-errors.ts";
import { toJobInfo } from "./job-records.ts";
import { checkName, type QueueContext } from "./queue-options.ts";

export const JOB_STATES: readonly JobState[] = [...new Set(STATES_OF_LISTS)];

export function toJobId(id: string): Uint8Array {
  checkName(id, "id");
  return toBytes(id, "id");
}

export async function listJobPage(queue: QueueContext, options: ListJobsOptions): Promise<JobPage> {
  checkOptions(options, new Set(["state", "limit", "cursor", ...CALL_OPTIONS]), "options");
  const { state: only, limit = QUEUE_LIST_JOBS_DEFAULT, cursor, ...call } = options;
  checkChoice(only, "state", JOB_STATES);
  checkNumber(limit, "limit", { min: 1, max: JOB_PAGE_JOBS_MAX });
  const all = STATES_OF_LISTS.flatMap((state, list) => (only === undefined || state === only ? [list] : []));
  const after = cursor === undefined ? undefined : parseCursor(cursor, all);
  const lists = all.filter((list) => list >= (after?.[0] ?? 0));
  const { jobs, hasMore } = await queue.calls.listJobs(queue, { lists, after, limit }, call);
  const last = hasMore ? jobs.at(-1)?.record : undefined;
  return { jobs: jobs.map(toJobInfo), cursor: last && `jobs.${listOf(last)}.${last.rank}.${last.tiebreak}` };
}

/** A cursor is the position of the previous page's last job. */
function parseCursor(cursor: string, lists: readonly number[]): JobPosition {
  const [, list, rank, tiebreak] = (typeof cursor === "string" && /^jobs\.(\d)\.(-?\d{1,16})\.(\d{1,16})$/.exec(cursor)) || [];
  if (!lists.includes(Number(list))) throw invalidCursor(cursor);
  return [Number(list), Number(rank), Number(tiebreak)];
}

export async function waitForResult(queue: QueueContext, id: string, options: CallOptions): Promise<unknown> {
  const { scope, name } = queue;
  const idBytes = toJobId(id);
  checkOptions(options, CALL_OPTIONS, "options");
  const { signal, timeoutMs = Number.POSITIVE_INFINITY } = options;
  checkSignal(signal);
  checkTimeout(timeoutMs);
  const waiting = new Cancellation();
  const resource = { close: async () => waiting.cancel(() => closedError("client")) };
  scope.register(resource);
  waiting.onCancel(waiting.cancelOnAbort(signal));
  waiting.onCancel(
    waiting.cancelAfter(scope.host.clock, timeoutMs, () => {
      return new EngineError("TIMEOUT", `job ${id} did not finish within ${timeoutMs} ms`, { timeoutMs, waitedFor: "job" });
    }),
  );
  const finished = waiting.race(waitUntilFinished(queue, idBytes, waiting));
  scope.host.keepAliveFor?.(finished);
  const job = await finished.finally(() => {
    waiting.cancel(() => closedError("wait"));
    scope.unregister(resource);
  });
  if (job === undefined) {
    const message = `job ${id} of queue ${name} not found: it was never added, or has been removed or is no longer retained`;
    throw new EngineError("NOT_FOUND", message, { resource: "job", id });
  }
  if (job.state === "completed") return job.result;
  const cause = job.errors.at(-1);
  const message = `job ${id} of queue ${name} failed${cause === undefined ? "" : `: ${describeStoredError(cause)}`}`;
  throw new EngineError("REJECTED", message, { reason: "jobFailed" }, { cause });
}

/** Resolves with undefined if the job does not exist. */
async function waitUntilFinished(queue: QueueContext, id: Uint8Array, waiting: Cancellation): Promise<JobInfo | undefined> {
  for (;;) {
    try {
      const found = await queue.calls.getJob(queue, id, { waitMs: QUEUE_WAIT_MS, signal: waiting.signal });
      const job = found && toJobInfo(found);
      if (job === undefined || job.finishedAt !== undefined) return job;
    } catch (error) {
      waiting.throwIfCancelled();
      if (!isOutage(error)) throw error;
      await waiting.sleep(queue.scope.host.clock, OUTAGE_RETRY_DELAY_MS);
    }
  }
}
