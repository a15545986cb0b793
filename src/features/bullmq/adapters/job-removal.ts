/** Removes and requeues jobs, with one command each. Unlike on Redis, a call on many jobs is therefore not atomic. */
import { CHILD_STATES, type ChildState } from "../../queues/state/jobs/job-families.ts";
import { JOB_PAGE_JOBS_MAX } from "../../queues/limits.ts";
import { bullmqError } from "./bullmq-errors.ts";
import { listDependencies } from "./job-dependencies.ts";
import { toIdBytes } from "./job-keys.ts";
import { countRanges, listJobsInState, toListMask, rangesOf, stateOf, type ListedJob } from "./job-ranges.ts";
import { isCurrentIteration } from "./job-schedulers.ts";
import { changeEach, processClock, type QueueClient } from "./queue-client.ts";
import { BULLMQ_OPENING } from "../../queues/client/bullmq-opening.ts";
import type { JobChange } from "../../queues/commands/job-commands.ts";

const ALL_LISTS = 0xffff_ffff;

interface Descendant {
  readonly queue: QueueClient;
  readonly id: string;
}

/** A scheduler's current job is protected here, because only the scheduler's key says which that is. */
const REMOVAL = { kind: "remove", releasesParent: true, ignoresPin: true } as const;
const MODES = { remove: REMOVAL, clean: { ...REMOVAL, includesAncestors: true, isSilent: true } };

async function discard(queue: QueueClient, id: string, lists: number, mode: keyof typeof MODES): Promise<boolean> {
  return (await queue.change({ ...MODES[mode], id: toIdBytes(id), lists })) === "done";
}

export function toRequeue(jobId: string, state: string): JobChange & { readonly kind: "requeue" } {
  return { kind: "requeue", id: toIdBytes(jobId), lists: toListMask(state), nowMs: processClock.wallNow(), placement: "back" };
}

/** Lists parents before their children, and skips the subtrees that `isIncluded` rejects. */
async function listDescendants(
  root: Descendant,
  states: readonly ChildState[],
  isIncluded: (job: Descendant) => Promise<boolean> = () => Promise.resolve(true),
): Promise<Descendant[]> {
  // Existing jobs can be adopted, so a job can be its own ancestor.
  const seen = new Set([`${root.queue.qualifiedName}:${root.id}`]);
  const levels: Descendant[][] = [];
  for (let level = [root]; level.length > 0; levels.push(level)) {
    const children: Descendant[] = [];
    await changeEach(level, async ({ queue, id }) => {
      const { counts } = await listDependencies(queue, id, "pending", 0, 0);
      for (const state of states.filter((each) => counts[each] > 0)) {
        for (const child of (await listDependencies(queue, id, state)).dependencies)
          if (seen.size < seen.add(child.key).size) children.push({ queue: queue.sibling(child.queue), id: child.id });
      }
      return true;
    });
    level = await changeEach(children, isIncluded);
  }
  return levels.flat();
}

async function isIn({ queue, id }: Descendant, ...states: readonly string[]): Promise<boolean> {
  const found = await queue.getJob(id);
  return found !== undefined && states.includes(stateOf(found.record));
}

/** Resolves with false if the job or one of the children to be removed is active. */
export async function removeJob(queue: QueueClient, id: string, removesChildren: boolean): Promise<boolean> {
  if (await isCurrentIteration(queue, id)) throw bullmqError("scheduled", { command: "removeJob", jobId: id });
  const descendants = removesChildren ? await listDescendants({ queue, id }, CHILD_STATES) : [];
  if ((await changeEach(descendants, (job) => isIn(job, "active"))).length > 0) return false;
  // Parents go first, so that removing their children cannot start them.
  if ((await queue.change({ ...REMOVAL, id: toIdBytes(id), lists: ALL_LISTS })) === "wrongState") return false;
  await changeEach(descendants, (job) => discard(job.queue, job.id, ALL_LISTS, "remove"));
  return true;
}

export async function removeUnprocessedChildren(queue: QueueClient, id: string): Promise<void> {
  const descendants = await listDescendants({ queue, id }, ["pending"], async (job) => !(await isIn(job, "active", "failed")));
  await changeEach(descendants, (job) => discard(job.queue, job.id, ALL_LISTS & ~toListMask("failed"), "remove"));
}

async function cleanJobs(queue: QueueClient, state: string, listed: readonly ListedJob[]): Promise<string[]> {
  // As from Redis's lists, the newest go first. That decides the order of the parents that this releases.
  const jobs = ["wait", "waiting", "active"].includes(state) ? listed.toReversed() : listed;
  const isFinished = state === "completed" || state === "failed";
  const removable = isFinished ? jobs : await changeEach(jobs, async ({ id }) => !(await isCurrentIteration(queue, id)));
  return (await changeEach(removable, ({ id }) => discard(queue, id, toListMask(state), "clean"))).map(({ id }) => id);
}

/** Considers the first `limit` jobs of the state, or all if that is 0, and removes those that are not newer than `timestamp`. */
export async function clean(queue: QueueClient, state: string, timestamp: number, limit: number): Promise<string[]> {
  const jobs = await listJobsInState(queue, state, 0, limit > 0 ? limit : Number.POSITIVE_INFINITY);
  const old = jobs.filter(({ time, isLocked }) => time <= timestamp && !isLocked);
  const ids = await cleanJobs(queue, state, old);
  await queue.publish({ event: "cleaned", count: ids.length });
  return ids;
}

/** It visits at most as many jobs as there were at the start, because producers may be faster. */
export async function drain(queue: QueueClient, includesDelayed: boolean): Promise<void> {
  for (const state of ["waiting", ...(includesDelayed ? ["delayed"] : []), "prioritized"]) {
    let [remaining = 0] = await countRanges(queue, [rangesOf(state)]);
    for (let kept = 0; remaining > 0;) {
      const jobs = await listJobsInState(queue, state, kept, Math.min(remaining, JOB_PAGE_JOBS_MAX));
      await cleanJobs(queue, state, jobs);
      kept += (await changeEach(jobs, ({ id }) => isCurrentIteration(queue, id))).length;
      remaining = jobs.length === 0 ? 0 : remaining - jobs.length;
    }
  }
}

/** Requeues up to `count` jobs that are not newer than `timestamp`. Resolves with whether there may be more. */
export async function requeueJobs(queue: QueueClient, state: string, count: number, timestamp: number): Promise<boolean> {
  const jobs = (await listJobsInState(queue, state, 0, count)).filter(({ time }) => time <= timestamp);
  const requeued = await changeEach(jobs, async ({ id }) => (await queue.change(toRequeue(id, state))) === "done");
  return jobs.length === count && requeued.length > 0;
}

export async function obliterate(queue: QueueClient, isForced: boolean): Promise<void> {
  if ((await queue.calls.settings()).paused === 0) throw new Error("Cannot obliterate non-paused queue");
  const [active = 0] = isForced ? [] : await countRanges(queue, [rangesOf("active")]);
  if (active > 0) throw new Error("Cannot obliterate queue with active jobs");
  // Schedulers go first, because they add jobs.
  await queue.client.delete({ prefix: queue.keys });
  const { initialSettings } = BULLMQ_OPENING;
  while (!(await queue.send({ kind: "delete", isForced: true, releasesParent: true, initialSettings })));
}
