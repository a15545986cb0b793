/** Implements retryAll() and removeAll(), a page of jobs at a time. */
import type { JobState, BulkOptions, JobInfo } from "../api.ts";
import { checkCallback } from "../../../client/validation.ts";
import type { QueueContext } from "./queue-context.ts";
import { JOB_PAGE_JOBS_MAX } from "../limits.ts";
import { toBytes } from "../../../client/calls/arguments.ts";
import { EngineError } from "../../../errors.ts";
import type { QueueCommand } from "../commands/queue-command.ts";
import { listJobPage } from "./queue-pages.ts";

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
      if (EngineError.is(error, "REJECTED") && ["superseded", "scheduled"].includes(error.details.reason)) return false;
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
