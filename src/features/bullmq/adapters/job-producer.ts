/** Adds jobs and flows. */
import type { IQueueBackend, JobJson, ParentKeyOpts } from "bullmq";
import { EngineError, invalidArgument } from "../../../errors.ts";
import { decodeId } from "../../queues/client/job-codec.ts";
import { addAtomically, checkFlowLength } from "../../queues/client/flow-producer.ts";
import { bullmqError, toAddError } from "./bullmq-errors.ts";
import { toAddCommand } from "./job-json.ts";
import { formatJobKey } from "./job-keys.ts";
import { weightOf } from "./call-sequencer.ts";
import { expand, isAbbreviation } from "./long-names.ts";
import { OUTAGE_RETRY_DELAY_MS } from "../../../client/limits.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { BULK_COMMANDS_MAX, processClock, type QueueClient } from "./queue-client.ts";
import type { AddCommand } from "../../queues/commands/job-commands.ts";

/** Maximum size of the payloads in one page of a bulk add, unless one is larger. */
const PAGE_BYTES_MAX = 1 << 20;
/** The limits of the client and its node, which the bursts of many Queue objects can reach together. */
const BURST_LIMITS: readonly string[] = ["maxPendingCalls", "pendingBytes"];

type BulkEntry = Parameters<IQueueBackend["addJobs"]>[0][number];
type FlowEntry = Parameters<IQueueBackend["addFlow"]>[0][number];

export function toCommand(queue: QueueClient, job: JobJson, jobId: string, options: ParentKeyOpts | undefined): AddCommand {
  /**
   * @message ignores a delay that is a string
   * The job runs without its delay, as it would on Redis. Pass a number.
   */
  if (typeof job.opts.delay === "string") queue.warn("ignores a delay that is a string, as Redis does: pass a number");
  // BullMQ 6 would run the job once. A copy of a scheduler's job, which has a count, is meant to.
  const { repeat } = job.opts as { readonly repeat?: { readonly count?: number } };
  if (repeat && repeat.count === undefined) throw invalidArgument("repeat", "was removed in BullMQ 6; use upsertJobScheduler()");
  const command = toAddCommand(queue.namespace, job, jobId);
  return options?.addToWaitingChildren === true ? { ...command, waitsForChildren: true } : command;
}

/** Resolves with the job's ID, or with that of the job that has made it unnecessary. */
export async function addJob(queue: QueueClient, command: AddCommand, parentKey: string | undefined): Promise<string> {
  for (let waitedMs = 0; ; waitedMs += OUTAGE_RETRY_DELAY_MS) {
    try {
      const { id } = await queue.send(command);
      const storedId = decodeId(id.length > 0 ? id : command.id);
      return isAbbreviation(storedId) ? await queue.expandId(storedId).catch(() => storedId) : storedId;
    } catch (error) {
      const isBurst = EngineError.is(error, "OVERLOADED") && !error.mayHaveApplied && BURST_LIMITS.includes(error.details.limit);
      if (!isBurst || waitedMs >= (queue.options.timeoutMs ?? 0)) throw toAddError(error, parentKey);
      await new Cancellation().sleep(processClock, OUTAGE_RETRY_DELAY_MS);
    }
  }
}

/**
 * Validates all jobs, and then adds them in order. After an error, some may have been added. All pages take their turns at once,
 * so that no later call comes between them.
 */
export async function addJobs(
  inTurn: (send: (queue: QueueClient) => Promise<void>, weight: number) => Promise<void>,
  ...[entries, onJobAdded]: Parameters<IQueueBackend["addJobs"]>
): Promise<string[]> {
  const ids = new Array<string>(entries.length);
  const errors: unknown[] = [];
  let commands: AddCommand[] | undefined;
  const send = async (queue: QueueClient, start: number, end: number): Promise<void> => {
    if (errors.length > 0) return;
    commands ??= entries.map(({ job, jobId, parentKeyOpts }) => toCommand(queue, job, jobId, parentKeyOpts));
    const adds = commands.slice(start, end).map((command, at) => addJob(queue, command, entries[start + at]!.job.parentKey));
    for (const [at, result] of (await Promise.allSettled(adds)).entries()) {
      if (result.status === "rejected") errors.push(result.reason);
      else {
        ids[start + at] = result.value;
        onJobAdded?.(start + at, result.value);
      }
    }
  };
  const pages = Array.from(toPages(entries), ({ start, end, weight }) =>
    inTurn((queue) => send(queue, start, end), weight).catch((error: unknown) => errors.push(error)),
  );
  await Promise.all(pages);
  if (errors.length > 0) throw errors[0];
  return ids;
}

function* toPages(entries: readonly BulkEntry[]): Iterable<Readonly<Record<"start" | "end" | "weight", number>>> {
  for (let start = 0, end = 0; start < entries.length; start = end) {
    let bytes = 0;
    while (end < Math.min(entries.length, start + BULK_COMMANDS_MAX) && bytes < PAGE_BYTES_MAX)
      bytes += sizeOf(entries[end++]!.job);
    yield { start, end, weight: weightOf(bytes, end - start) };
  }
}

/** Data that JSON cannot express, such as a function, is undefined. */
export function sizeOf({ data }: Partial<JobJson>): number {
  return data?.length ?? 0;
}

/**
 * Adds all jobs or none, unless they form several flows that do not fit into one request. Those are added in parts, each of which
 * has whole flows. A parent precedes its children.
 */
export async function addFlowEntries(
  queueOf: (entry: FlowEntry) => QueueClient,
  entries: readonly FlowEntry[],
): Promise<string[]> {
  try {
    return await addTogether(queueOf, entries);
  } catch (error) {
    const isTooLarge = EngineError.is(error, "INVALID_ARGUMENT") && error.details.argument === "flow";
    const halves = isTooLarge ? halveFlows(queueOf, entries) : [];
    if (!halves[1]?.length) throw error;
    queueOf(entries[0]!).warn("adds the flows of an addBulk() in parts, because they are too large for one request");
    const ids = new Map<FlowEntry, string>();
    for (const half of halves) (await addFlowEntries(queueOf, half)).forEach((id, at) => ids.set(half[at]!, id));
    return entries.map((entry) => ids.get(entry)!);
  }
}

/** The second half is empty if there is only one flow. BullMQ interleaves the jobs of different flows. */
function halveFlows(queueOf: (entry: FlowEntry) => QueueClient, entries: readonly FlowEntry[]): FlowEntry[][] {
  const flowsByKey = new Map<string | undefined, number>();
  let count = 0;
  const flows = entries.map((entry) => {
    const key = formatJobKey({ queue: queueOf(entry).qualifiedName, id: entry.jobId });
    const flow = flowsByKey.get(entry.jobData.parentKey) ?? flowsByKey.get(key) ?? count++;
    flowsByKey.set(key, flow);
    return flow;
  });
  return [entries.filter((_, at) => flows[at]! < count / 2), entries.filter((_, at) => flows[at]! >= count / 2)];
}

/** Redis would skip a child that already has another parent. */
async function addTogether(queueOf: (entry: FlowEntry) => QueueClient, entries: readonly FlowEntry[]): Promise<string[]> {
  if (entries.length === 0) return [];
  checkFlowLength(entries.length);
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
    const { client, options } = queueOf(entries[0]!);
    const ids = await addAtomically(client, jobs, options);
    return ids.map((id, at) => (id === decodeId(jobs[at]!.command.id) ? entries[at]!.jobId : expand(id)));
  } catch (error) {
    const isMissing = EngineError.is(error, "REJECTED") && error.details.reason === "parentMissing";
    const suspect = jobs.findIndex(
      ({ command, mayExist }) => command.parent !== undefined && (isMissing ? !command.parent.isNew : mayExist),
    );
    throw toAddError(error, entries[suspect]?.jobData.parentKey);
  }
}
