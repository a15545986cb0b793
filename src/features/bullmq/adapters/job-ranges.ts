/** Counts and lists jobs by BullMQ's states, each of which is a sequence of ranges in our lists. */
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { decodeId } from "../../queues/client/job-codec.ts";
import { JOB_PAGE_JOBS_MAX } from "../../queues/limits.ts";
import { LOOKUP_RANGES_MAX, type DetailLookupResults, type ListRange } from "../../queues/state/reads/detail-lookups.ts";
import * as records from "../../queues/state/records/queue-records.ts";
import type { QueueClient } from "./queue-client.ts";

const LAST = Number.MAX_SAFE_INTEGER;
const whole = (list: number): ListRange => [list, -LAST, LAST];
const WAITING = [whole(records.POISON), [records.READY, -LAST, 0] as const, whole(records.GROUPED)];

/** In the order in which they run or have finished. Our own API can cancel a job, which BullMQ sees as a failure. */
const STATES: ReadonlyMap<string, readonly ListRange[]> = new Map([
  ["waiting", WAITING],
  ["wait", WAITING],
  ["prioritized", [[records.READY, 1, LAST]]],
  ["waiting-children", [[records.BLOCKED, records.AFTER_CHILDREN, records.AFTER_CHILDREN]]],
  ["delayed", [whole(records.DELAYED)]],
  ["active", [whole(records.ACTIVE), whole(records.CANCELING)]],
  ["completed", [whole(records.COMPLETED)]],
  ["failed", [whole(records.FAILED), whole(records.CANCELED)]],
]);

export type ListedJob = DetailLookupResults["ranges"]["jobs"][number];
export type BullmqJobState = "waiting" | "prioritized" | "waiting-children" | "delayed" | "active" | "completed" | "failed";

/** As on Redis, an unknown state has no jobs. Nor has "paused", because a pause moves none. */
export function rangesOf(state: string): readonly ListRange[] {
  return STATES.get(state) ?? [];
}

export function rangesOfPriority(priority: number): readonly ListRange[] {
  return priority === 0 ? WAITING : Number.isFinite(priority) ? [[records.READY, priority, priority]] : [];
}

/** Returns a bit mask. */
export function toListMask(...states: readonly string[]): number {
  return states.flatMap(rangesOf).reduce((mask, [list]) => mask | (1 << list), 0);
}

export function stateOfList(list: number, priority: number): BullmqJobState {
  if (list <= records.GROUPED) return list === records.READY && priority > 0 ? "prioritized" : "waiting";
  if (list <= records.DELAYED) return list === records.BLOCKED ? "waiting-children" : "delayed";
  return list <= records.CANCELING ? "active" : list === records.COMPLETED ? "completed" : "failed";
}

export function stateOf(job: records.JobRecord): BullmqJobState {
  const list = records.listOf(job);
  return list === records.BLOCKED && !records.isWaitingForChildren(job) ? "delayed" : stateOfList(list, records.rankOfJob(job));
}

/** Returns the number of jobs in each sequence of ranges. */
export async function countRanges(queue: QueueClient, sequences: readonly (readonly ListRange[])[]): Promise<number[]> {
  const all = sequences.flat();
  const counts: number[] = [];
  while (counts.length < all.length) {
    const ranges = all.slice(counts.length, counts.length + LOOKUP_RANGES_MAX);
    counts.push(...(await queue.calls.lookUp({ kind: "ranges", ranges, offset: 0, limit: 0 })).counts);
  }
  return sequences.map(({ length }) => counts.splice(0, length).reduce((sum, count) => sum + count, 0));
}

/** Returns up to `limit` jobs, which may be Infinity. A job that moves between two pages may be missed. */
export async function listJobsInState(queue: QueueClient, state: string, offset: number, limit: number): Promise<ListedJob[]> {
  const listed: ListedJob[] = [];
  while (listed.length < limit) {
    const slice = { offset: offset + listed.length, limit: Math.min(limit - listed.length, JOB_PAGE_JOBS_MAX) };
    const { jobs } = await queue.calls.lookUp({ kind: "ranges", ranges: rangesOf(state), ...slice });
    for (const job of jobs) listed.push({ ...job, id: decodeId(mapKeyToBytes(job.id)) });
    if (jobs.length < slice.limit) break;
  }
  return listed;
}

/** Resolves Redis's indexes, which are inclusive, and count from the end if they are negative. */
export function toSlice(start: number, end: number, length: number): { readonly offset: number; readonly limit: number } {
  const resolve = (index: number): number => Math.trunc(Number(index) < 0 ? length + Number(index) : Number(index)) || 0;
  const offset = Math.min(length, Math.max(0, resolve(start)));
  return { offset, limit: Math.max(0, Math.min(length - 1, resolve(end)) - offset + 1) };
}

export function sliceOf<T>(items: readonly T[], start: number, end: number): T[] {
  const { offset, limit } = toSlice(start, end, items.length);
  return items.slice(offset, offset + limit);
}

export async function listIds(
  queue: QueueClient,
  state: string,
  start: number,
  end: number,
  isAscending: boolean,
): Promise<string[]> {
  const [length = 0] = await countRanges(queue, [rangesOf(state)]);
  const { offset, limit } = toSlice(start, end, length);
  const jobs = await listJobsInState(queue, state, isAscending ? offset : length - offset - limit, limit);
  const ids = jobs.map(({ id }) => id);
  // BullMQ expects the newest first from the states that are lists on Redis, and reverses those itself.
  return isAscending && !["waiting", "wait", "active"].includes(state) ? ids : ids.toReversed();
}
