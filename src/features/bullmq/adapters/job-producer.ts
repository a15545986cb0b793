/** Adds jobs and flows. */
import type { IQueueBackend, JobJson, ParentKeyOpts } from "bullmq";
import { EngineError } from "../../../errors.ts";
import { decodeId } from "../../queues/client/job-codec.ts";
import { addAtomically } from "../../queues/client/flow-producer.ts";
import { bullmqError, toAddError } from "./bullmq-errors.ts";
import { toAddCommand } from "./job-json.ts";
import { formatJobKey } from "./job-keys.ts";
import { BULK_COMMANDS_MAX, type QueueClient } from "./queue-client.ts";
import type { AddCommand } from "../../queues/commands/job-commands.ts";

/** Maximum size of the payloads that addJobs() has in flight, unless one is larger. */
const BULK_BYTES_MAX = 1 << 20;

type FlowEntry = Parameters<IQueueBackend["addFlow"]>[0][number];

export function toCommand(queue: QueueClient, job: JobJson, jobId: string, options: ParentKeyOpts | undefined): AddCommand {
  const command = toAddCommand(queue.namespace, job, jobId);
  return options?.addToWaitingChildren === true ? { ...command, waitsForChildren: true } : command;
}

/** Resolves with the job's ID, or with that of the job that has made it unnecessary. */
export async function addJob(queue: QueueClient, command: AddCommand, parentKey: string | undefined): Promise<string> {
  try {
    const { id } = await queue.send(command);
    return decodeId(id.length > 0 ? id : command.id);
  } catch (error) {
    throw toAddError(error, parentKey);
  }
}

/** Validates all jobs, and then adds them in order. After an error, some may have been added. */
export async function addJobs(
  queue: QueueClient,
  ...[entries, onJobAdded]: Parameters<IQueueBackend["addJobs"]>
): Promise<string[]> {
  const commands = entries.map(({ job, jobId, parentKeyOpts }) => toCommand(queue, job, jobId, parentKeyOpts));
  const ids: string[] = [];
  while (ids.length < commands.length) {
    const start = ids.length;
    let bytes = 0;
    const page = commands
      .slice(start, start + BULK_COMMANDS_MAX)
      .filter(({ payload }, at) => (bytes += payload.length) <= BULK_BYTES_MAX || at === 0);
    const results = await Promise.allSettled(page.map((each, at) => addJob(queue, each, entries[start + at]!.job.parentKey)));
    for (const [at, result] of results.entries()) if (result.status === "fulfilled") onJobAdded?.(start + at, result.value);
    for (const result of results) {
      if (result.status === "rejected") throw result.reason;
      ids.push(result.value);
    }
  }
  return ids;
}

/** Adds all jobs or none. A parent precedes its children. Redis would skip a child that already has another parent. */
export async function addFlowEntries(
  queueOf: (entry: FlowEntry) => QueueClient,
  entries: readonly FlowEntry[],
): Promise<string[]> {
  if (entries.length === 0) return [];
  const parentKeys = new Map<string, string | undefined>();
  const jobs = entries.map((entry) => {
    const queue = queueOf(entry);
    const { jobData, jobId, parentKeyOpts } = entry;
    const { parentKey } = jobData;
    const key = formatJobKey({ queue: queue.qualifiedName, id: jobId });
    const isParentNew = parentKey !== undefined && parentKeys.has(parentKey);
    if (parentKey !== undefined && (parentKeys.get(key) ?? parentKey) !== parentKey)
      throw bullmqError("parentTaken", { command: "addJob", parentKey });
    parentKeys.set(key, parentKey ?? parentKeys.get(key));
    const add = toCommand(queue, jobData, jobId, parentKeyOpts);
    const command = { ...add, parent: add.parent && { ...add.parent, isNew: isParentNew } };
    return { calls: queue.calls, command, mayExist: jobData.opts.jobId !== undefined };
  });
  try {
    return await addAtomically(queueOf(entries[0]!).client, jobs, {});
  } catch (error) {
    const isMissing = EngineError.is(error, "REJECTED") && error.details.reason === "parentMissing";
    const suspect = jobs.findIndex(
      ({ command, mayExist }) => command.parent !== undefined && (isMissing ? !command.parent.isNew : mayExist),
    );
    throw toAddError(error, entries[suspect]?.jobData.parentKey);
  }
}
