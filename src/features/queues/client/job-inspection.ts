/** Gathers what the dashboard and the CLI show of one job, whichever API has added it. Its reads are not atomic. */
import type { CallOptions } from "../../../client/kv.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { EngineError } from "../../../errors.ts";
import type { JobChild, JobInfo, JobState } from "../api.ts";
import { decodeJobReference } from "../commands/job-reference.ts";
import { decodeId, decodeOptions, toJobInfo } from "./job-codec.ts";
import { QueueCalls, STATES_OF_LISTS } from "./queue-calls.ts";
import { QUEUES_PREFIX, type QueueContext } from "./queue-context.ts";
import { type JobRecord, listOf } from "../state/records/queue-records.ts";

/** How many children, and how many of the newest log rows, are shown. Each pending child takes a lookup. */
const INSPECTED_CHILDREN_MAX = 20;
const INSPECTED_LOG_ROWS_MAX = 200;
/** Those that can hold up the parent come first. */
const CHILD_ORDER = ["failed", "pending", "ignored", "completed"] as const;

/** `name` and `namespace` are those of the job's queue. */
export type JobLocation = Readonly<Record<"name" | "namespace" | "id", string>>;

interface InspectedChild extends JobLocation {
  /** A child that its parent still expects has its own state, unless the caller may not read that. */
  readonly state: JobState | JobChild["state"];
}

export interface JobInspection {
  /** JSON, in the terms of the API that has added the job. */
  readonly options: string;
  readonly parentAddress: JobLocation | undefined;
  readonly children: readonly InspectedChild[];
  readonly childCount: number;
  readonly logRows: readonly string[];
  readonly logCount: number;
  /** Completes "It waits for", unless the job is running or has finished. */
  readonly waitReason: string | undefined;
}

export async function inspectJob(
  queue: QueueContext,
  id: Uint8Array,
  call: CallOptions,
): Promise<{ readonly job: JobInfo; readonly inspection: JobInspection } | undefined> {
  const found = await queue.calls.getJob(id, call);
  if (found === undefined) return undefined;
  const { record } = found;
  const job = toJobInfo(found, queue.keepsJson);
  const family = record.family === 0 ? { children: [], childCount: 0, pending: 0 } : await readFamily(queue, mapKey(id), call);
  const newestRows = { kind: "log", id: mapKey(id), start: -INSPECTED_LOG_ROWS_MAX, end: -1 } as const;
  const log = record.log === 0 ? { rows: [], count: 0 } : await queue.calls.lookUp(newestRows, call);
  const inspection = {
    options: describeOptions(record),
    parentAddress: toAddress(record.parent),
    children: family.children,
    childCount: family.childCount,
    logRows: log.rows.map((row) => decodeId(mapKeyToBytes(row))),
    logCount: log.count,
    waitReason: job.waitsFor === "children" ? describePending(family) : await findWaitReason(queue, job, call),
  };
  return { job, inspection };
}

interface Family extends Pick<JobInspection, "children" | "childCount"> {
  readonly pending: number;
}

async function readFamily(queue: QueueContext, id: string, call: CallOptions): Promise<Family> {
  const family = { children: [] as InspectedChild[], childCount: 0, pending: 0 };
  for (const state of CHILD_ORDER) {
    const limit = INSPECTED_CHILDREN_MAX - family.children.length;
    const { counts, children } = await queue.calls.lookUp({ kind: "children", id, state, offset: 0, limit }, call);
    family.childCount += counts[state];
    if (state === "pending") family.pending = counts.pending;
    for (const child of children) {
      const reference = mapKeyToBytes(child.reference);
      const ownState = state === "pending" ? await readState(queue, reference, call) : undefined;
      family.children.push({ ...toAddress(reference)!, state: ownState ?? state });
    }
  }
  return family;
}

async function readState({ scope }: QueueContext, reference: Uint8Array, call: CallOptions): Promise<JobState | undefined> {
  const { prefix, id } = decodeJobReference(reference)!;
  try {
    const found = await new QueueCalls(scope.internalCalls, prefix).getJob(id, call);
    return found && STATES_OF_LISTS[listOf(found.record)];
  } catch (error) {
    if (EngineError.is(error, "PERMISSION_DENIED")) return undefined;
    throw error;
  }
}

function toAddress(reference: Uint8Array): JobLocation | undefined {
  const address = decodeJobReference(reference);
  if (address === undefined) return undefined;
  const prefix = decodeId(address.prefix);
  const namespace = prefix.slice(0, Math.max(0, prefix.lastIndexOf(QUEUES_PREFIX)));
  return { name: prefix.split("/").at(-2) ?? "", namespace, id: decodeId(address.id) };
}

function describeOptions({ metadata, options, maxAttempts, maxStalls }: JobRecord): string {
  if (metadata.length > 0) return decodeId(metadata);
  const { backoff, attemptTimeoutMs } = decodeOptions(options);
  return JSON.stringify({ maxAttempts, maxStalls, backoff, attemptTimeoutMs });
}

function describePending({ children, childCount, pending }: Family): string {
  const isStuck = children.some(({ state }) => state === "failed" || state === "canceled");
  const which = childCount === 1 ? "its child" : `${pending} of its ${childCount} children`;
  return isStuck ? `${which}, and cannot run until each child that has failed or was canceled is retried` : which;
}

async function findWaitReason({ calls }: QueueContext, job: JobInfo, call: CallOptions): Promise<string | undefined> {
  if (job.waitsFor === "predecessor") return "the end of the job that has its deduplication key";
  if (job.state === "delayed") return job.attemptsMade > 0 ? "the time of its next attempt" : "its due time";
  if (job.state !== "waiting") return undefined;
  const { isPaused, workers, active } = await calls.counts(call);
  if (isPaused) return "its queue to be resumed";
  if (workers === 0) return "a worker, because its queue has none";
  const { globalConcurrency, rateMax } = await calls.settings(call);
  if (active >= globalConcurrency) return "a free slot, because its queue is at its concurrency limit";
  const { claims } = await calls.lookUp({ kind: "rateWindow" }, call);
  if (claims >= rateMax) return "its queue's rate limit";
  return job.group === undefined ? "its turn" : "its turn, within the limits of its group";
}
