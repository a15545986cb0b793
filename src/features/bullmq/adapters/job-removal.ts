/**
 * Removes and requeues jobs. A call on many jobs lists them first, and then sends a command for each, which applies only if the
 * job has not moved since the listing.
 */
import { TXN_OPS_MAX } from "../../../core/limits.ts";
import { EngineError } from "../../../errors.ts";
import { retryIfEntryIsFull } from "../../queues/client/queue-calls.ts";
import type { ListedJob } from "../../queues/state/reads/list-slices.ts";
import { CHILD_STATES, type ChildState } from "../../queues/state/jobs/job-families.ts";
import { bullmqError } from "./bullmq-errors.ts";
import { listDependencies } from "./job-dependencies.ts";
import { toIdBytes } from "./job-keys.ts";
import { countRanges, isRedisList, listOldest, listSlices, toListMask, rangesOf, stateOf } from "./job-ranges.ts";
import { isCurrentIteration } from "./job-schedulers.ts";
import { changeEach, processClock, type QueueClient } from "./queue-client.ts";
import { BULLMQ_OPENING } from "../../queues/client/bullmq-opening.ts";
import type { JobChange } from "../../queues/commands/job-commands.ts";

const ALL_LISTS = 0xffff_ffff;
const CLEAN_ROUNDS_MAX = 10;

interface Descendant {
  readonly queue: QueueClient;
  readonly id: string;
}

/** A scheduler's current job is protected here, because only the scheduler's key says which that is. */
const REMOVAL = { kind: "remove", releasesParent: true, ignoresPin: true } as const;
const CLEANING = { ...REMOVAL, includesAncestors: true, isSilent: true };

async function discard({ queue, id }: Descendant, lists: number): Promise<boolean> {
  return (await queue.change({ ...REMOVAL, id: toIdBytes(id), lists })) === "done";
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

/** By queue object: resolves once all removals so far have been sent. */
const removalsSent = new WeakMap<QueueClient, Promise<void>>();

/** Resolves with false if the job or one of the children to be removed is active. */
export async function removeJob(queue: QueueClient, id: string, removesChildren: boolean, onSent: () => void): Promise<boolean> {
  const earlier = removalsSent.get(queue);
  const { promise: sent, resolve: release } = Promise.withResolvers<void>();
  removalsSent.set(
    queue,
    sent.then(onSent).then(() => earlier),
  );
  try {
    if (await isCurrentIteration(queue, id)) throw bullmqError("scheduled", { command: "removeJob", jobId: id });
    const descendants = removesChildren ? await listDescendants({ queue, id }, CHILD_STATES) : [];
    // Removals read concurrently, but a child's must not overtake its parent's, which it would release.
    await earlier;
    return await removeTree({ queue, id }, descendants, release);
  } finally {
    release();
  }
}

async function removeTree({ queue, id }: Descendant, descendants: readonly Descendant[], onSent: () => void): Promise<boolean> {
  // Parents go first, so that removing their children cannot start them.
  if (descendants.length > 0 && descendants.length < Math.min(TXN_OPS_MAX, queue.context.scope.host.maxTxnOps))
    return await removeAtomically(queue, [{ queue, id }, ...descendants]);
  if ((await changeEach(descendants, (job) => isIn(job, "active"))).length > 0) return false;
  const status = queue.change({ ...REMOVAL, id: toIdBytes(id), lists: ALL_LISTS });
  if (descendants.length === 0) onSent();
  if ((await status) === "wrongState") return false;
  await changeEach(descendants, (job) => discard(job, ALL_LISTS));
  return true;
}

async function removeAtomically({ client, options }: QueueClient, jobs: readonly Descendant[]): Promise<boolean> {
  const success = jobs.map(({ queue, id }) => queue.calls.toOp(String(id), { ...REMOVAL, id: toIdBytes(id), lists: ALL_LISTS }));
  try {
    await retryIfEntryIsFull(() => client.txn({ success }, options));
    return true;
  } catch (error) {
    if (EngineError.is(error, "REJECTED") && error.details.reason === "active") return false;
    throw error;
  }
}

export async function removeUnprocessedChildren(queue: QueueClient, id: string): Promise<void> {
  const descendants = await listDescendants({ queue, id }, ["pending"], async (job) => !(await isIn(job, "active", "failed")));
  await changeEach(descendants, (job) => discard(job, ALL_LISTS & ~toListMask("completed", "failed")));
}

/** `missed` counts the jobs that have moved since they were listed. */
async function cleanJobs(
  queue: QueueClient,
  state: string,
  listed: readonly ListedJob[],
  enteredBy: number,
): Promise<{ ids: string[]; missed: number }> {
  // As from Redis's lists, the newest go first. That decides the order of the parents that this releases.
  const ids = (isRedisList(state) ? listed.toReversed() : listed).map(({ id }) => id);
  const isFinished = state === "completed" || state === "failed";
  const removable = isFinished ? ids : await changeEach(ids, async (id) => !(await isCurrentIteration(queue, id)));
  const removal = { ...CLEANING, lists: toListMask(state), enteredBy };
  const removed = await changeEach(removable, async (id) => (await queue.change({ ...removal, id: toIdBytes(id) })) === "done");
  return { ids: removed, missed: removable.length - removed.length };
}

/** Considers the first `limit` jobs of the state, or all if that is 0, and removes those that are not newer than `timestamp`. */
export async function clean(queue: QueueClient, state: string, timestamp: number, limit: number): Promise<string[]> {
  const { jobs, enteredBy } = await listOldest(queue, state, limit);
  const isOld = ({ time, isLocked }: ListedJob): boolean => time! <= timestamp && !isLocked;
  const old = jobs.filter(isOld);
  let { ids, missed } = await cleanJobs(queue, state, old, enteredBy);
  // BullMQ takes a short result for the last. So others replace the jobs that have moved, from the end that is least in use.
  for (let round = 0; old.length === limit && missed > 0 && round < CLEAN_ROUNDS_MAX; round++) {
    const others = (await listOldest(queue, state, limit)).jobs.filter(isOld).slice(-missed);
    const more = await cleanJobs(queue, state, others, enteredBy);
    ids = ids.concat(more.ids);
    ({ missed } = more);
  }
  await queue.publish({ event: "cleaned", count: ids.length });
  return ids;
}

export async function drain(queue: QueueClient, includesDelayed: boolean): Promise<void> {
  const states = ["waiting", ...(includesDelayed ? ["delayed"] : []), "prioritized"];
  const slices = states.map((state) => ({ ranges: rangesOf(state), start: 0, end: -1 }));
  const { lists, enteredBy } = await listSlices(queue, slices);
  for (const [at, state] of states.entries()) await cleanJobs(queue, state, lists[at]!, enteredBy);
}

/** Requeues the jobs that are not newer than `timestamp`. */
export async function requeueJobs(queue: QueueClient, state: string, timestamp: number): Promise<void> {
  const { jobs, enteredBy } = await listOldest(queue, state);
  const old = jobs.filter(({ time }) => time! <= timestamp);
  await changeEach(old, async ({ id }) => (await queue.change({ ...toRequeue(id, state), enteredBy })) === "done");
}

export async function obliterate(queue: QueueClient, isForced: boolean): Promise<void> {
  if ((await queue.calls.settings(queue.options)).paused === 0) throw new Error("Cannot obliterate non-paused queue");
  const [active = 0] = isForced ? [] : await countRanges(queue, [rangesOf("active")]);
  if (active > 0) throw new Error("Cannot obliterate queue with active jobs");
  // Schedulers go first, because they add jobs.
  await queue.client.delete({ prefix: queue.keys }, queue.options);
  const { initialSettings } = BULLMQ_OPENING;
  while (!(await queue.send({ kind: "delete", isForced: true, releasesParent: true, initialSettings })));
}
