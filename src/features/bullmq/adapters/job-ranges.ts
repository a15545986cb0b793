/** Counts and lists jobs by BullMQ's states, each of which is a sequence of ranges in our lists. */
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { decodeId } from "../../queues/client/job-codec.ts";
import {
  LOOKUP_SLICES_MAX,
  resolveIndexes,
  type ListedJob,
  type ListRange,
  type ListSlice,
} from "../../queues/state/reads/list-slices.ts";
import { toInteger } from "./job-json.ts";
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
  const counts: number[] = [];
  while (counts.length < sequences.length) {
    const slices = sequences
      .slice(counts.length, counts.length + LOOKUP_SLICES_MAX)
      .map((ranges) => ({ ranges, start: 1, end: 0 }));
    for (const { count } of (await queue.lookUp({ kind: "slices", slices })).slices) counts.push(count);
  }
  return counts;
}

/** Returns the jobs of each slice, and the sequence number of the state from which they are. */
export async function listSlices(
  queue: QueueClient,
  slices: readonly ListSlice[],
  withDetails = false,
): Promise<{ readonly lists: ListedJob[][]; readonly enteredBy: number }> {
  const { slices: found, sequence: enteredBy } = await queue.lookUp({ kind: "slices", slices, withDetails });
  const lists: ListedJob[][] = [];
  for (const first of found) {
    const pages = [first.jobs];
    for (let spans = first.rest; spans.length > 0;) {
      const page = await queue.lookUp({ kind: "spans", spans, enteredBy, withDetails });
      pages.push(page.jobs);
      spans = page.rest;
    }
    const jobs = pages.flat().map((job) => ({ ...job, id: decodeId(mapKeyToBytes(job.id)) }));
    await queue.expandIds(jobs);
    lists.push(jobs);
  }
  return { lists, enteredBy };
}

/** Returns the first `limit` jobs of a state with their details, or all if that is 0. */
export async function listOldest(
  queue: QueueClient,
  state: string,
  limit = 0,
): Promise<{ readonly jobs: ListedJob[]; readonly enteredBy: number }> {
  const { lists, enteredBy } = await listSlices(queue, [{ ranges: rangesOf(state), start: 0, end: limit - 1 }], true);
  return { jobs: lists[0]!, enteredBy };
}

/** Converts Redis's indexes into those of the ascending order. */
export function toIndexes(start: number, end: number, isAscending = true): Pick<ListSlice, "start" | "end"> {
  const toIndex = (index: number): number => toInteger(Math.trunc(index), -(2 ** 32), 2 ** 32);
  return isAscending ? { start: toIndex(start), end: toIndex(end) } : { start: -1 - toIndex(end), end: -1 - toIndex(start) };
}

export function sliceOf<T>(items: readonly T[], start: number, end: number): T[] {
  const { first, last } = resolveIndexes(toIndexes(start, end), items.length);
  return items.slice(first, Math.max(first, last + 1));
}

export async function listIds(
  queue: QueueClient,
  states: readonly string[],
  start: number,
  end: number,
  isAscending: boolean,
): Promise<string[][]> {
  const slices = states.map((state) => ({ ranges: rangesOf(state), ...toIndexes(start, end, isAscending) }));
  return (await listSlices(queue, slices)).lists.map((jobs, at) => {
    const ids = jobs.map(({ id }) => id);
    // BullMQ expects the newest first from the states that are lists on Redis, and reverses those itself.
    return isAscending && !isRedisList(states[at]!) ? ids : ids.toReversed();
  });
}

export function isRedisList(state: string): boolean {
  return ["waiting", "wait", "active"].includes(state);
}
