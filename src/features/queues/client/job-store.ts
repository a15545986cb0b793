/** Lists stored jobs, and changes them in bulk. See the Queue interface. */
import { EngineError } from "../../../errors.ts";
import { toBytes } from "../../../client/calls/arguments.ts";
import { invalidCursor } from "../../../client/cursor.ts";
import { STATES_OF_LISTS } from "./queue-calls.ts";
import type { BulkOptions, JobInfo, JobPage, JobState, ListJobsOptions } from "../api.ts";
import { CALL_OPTIONS, checkChoice, checkNumber, checkOptions, checkCallback, checkName } from "../../../client/validation.ts";
import { toJobInfo } from "./job-records.ts";
import type { QueueContext } from "./queue-options.ts";
import { JOB_PAGE_JOBS_MAX, QUEUE_LIST_JOBS_DEFAULT } from "../limits.ts";
import type { QueueCommand } from "../commands/queue-command.ts";
import type { JobPosition } from "../state/queue-lookups.ts";
import { listOf } from "../state/queue-records.ts";

export const JOB_STATES: readonly JobState[] = [...new Set(STATES_OF_LISTS)];

export function toNameBytes(name: string, argument: string): Uint8Array {
  checkName(name, argument);
  return toBytes(name, argument);
}

export const toJobId = (id: string): Uint8Array => toNameBytes(id, "id");

export function listsOf(state: JobState): number[] {
  return STATES_OF_LISTS.flatMap((each, list) => (each === state ? [list] : []));
}

export async function listJobPage(queue: QueueContext, options: ListJobsOptions): Promise<JobPage> {
  checkOptions(options, new Set(["state", "order", "limit", "cursor", ...CALL_OPTIONS]), "options");
  const { state: only, order, limit = QUEUE_LIST_JOBS_DEFAULT, cursor, ...call } = options;
  checkChoice(only, "state", JOB_STATES);
  checkChoice(order, "order", ["oldest", "newest"]);
  checkNumber(limit, "limit", { min: 1, max: JOB_PAGE_JOBS_MAX });
  const isReversed = order === "newest";
  const all = (only === undefined ? JOB_STATES : [only]).flatMap((state) =>
    isReversed ? listsOf(state).toReversed() : listsOf(state),
  );
  const after = cursor === undefined ? undefined : parseCursor(cursor, all);
  const lists = after === undefined ? all : all.slice(all.indexOf(after[0]));
  const { jobs, hasMore } = await queue.calls.listJobs({ lists, after, limit, isReversed }, call);
  const last = hasMore ? jobs.at(-1)?.record : undefined;
  return { jobs: jobs.map(toJobInfo), cursor: last && `jobs.${listOf(last)}.${last.rank}.${last.tiebreak}` };
}

/** A cursor is the position of the previous page's last job. */
function parseCursor(cursor: string, lists: readonly number[]): JobPosition {
  const [, list, rank, tiebreak] = (typeof cursor === "string" && /^jobs\.(\d)\.(-?\d{1,16})\.(\d{1,16})$/.exec(cursor)) || [];
  if (!lists.includes(Number(list))) throw invalidCursor(cursor);
  return [Number(list), Number(rank), Number(tiebreak)];
}

/**
 * Applies a command to the selected jobs of one state, and returns how many it changed. It visits at most as many jobs as
 * there were at the start, because retried jobs may fail again.
 */
export async function changeAll(
  queue: QueueContext,
  state: JobState,
  options: BulkOptions,
  toCommand: (id: Uint8Array) => QueueCommand,
): Promise<number> {
  const { where, signal, timeoutMs } = options;
  if (where !== undefined) checkCallback(where, "where");
  const call = { signal, timeoutMs };
  const change = (job: JobInfo): Promise<boolean> =>
    queue.calls.run(toCommand(toBytes(job.id, "id")), call).catch((error: unknown) => {
      // Each entry admits its first commands, so this makes progress.
      if (EngineError.is(error, "OVERLOADED") && error.details.limit === "entryBytes") return change(job);
      if (EngineError.is(error, "REJECTED") && error.details.reason === "superseded") return false;
      throw error;
    });
  let changed = 0;
  let cursor: string | undefined;
  for (let remaining = (await queue.calls.counts(call))[state]; remaining > 0;) {
    const page = await listJobPage(queue, { ...call, state, cursor, limit: Math.min(remaining, JOB_PAGE_JOBS_MAX) });
    const selected: JobInfo[] = [];
    for (const job of page.jobs) if (where === undefined || (await where(job))) selected.push(job);
    changed += (await Promise.all(selected.map(change))).filter(Boolean).length;
    cursor = page.cursor;
    remaining = cursor === undefined ? 0 : remaining - page.jobs.length;
  }
  return changed;
}
