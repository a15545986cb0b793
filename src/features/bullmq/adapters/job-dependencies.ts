/** Reads the children of a job. BullMQ calls them its dependencies. */
import type { DependenciesOpts, IQueueBackend } from "bullmq";
import { droppedResultError, readStoredChildren, type StoredChild } from "../../queues/client/job-children.ts";
import type { ChildState } from "../../queues/state/jobs/job-families.ts";
import { CANCELED_REASON, reasonOf, textOf, toJobJson } from "./job-json.ts";
import { formatJobKey, fromReference, toIdBytes, type JobKey } from "./job-keys.ts";
import type { QueueClient } from "./queue-client.ts";

const CHILD_STATES = { processed: "completed", unprocessed: "pending", ignored: "ignored", failed: "failed" } as const;
/** BullMQ's default. */
const PAGE_CHILDREN_DEFAULT = 20;

type Dependencies = Awaited<ReturnType<IQueueBackend["getDependencies"]>>;

export interface Dependency extends JobKey, Pick<StoredChild, "value"> {
  readonly key: string;
}

export async function listDependencies(
  queue: QueueClient,
  jobId: string,
  state: ChildState,
  offset = 0,
  limit: number = Number.POSITIVE_INFINITY,
): Promise<{ readonly dependencies: Dependency[]; readonly counts: Readonly<Record<ChildState, number>> }> {
  const { children, counts } = await readStoredChildren(queue.calls, toIdBytes(jobId), state, { offset, limit });
  const dependencies = children.flatMap(({ reference, value }) => {
    const child = fromReference(reference);
    return child === undefined ? [] : [{ ...child, key: formatJobKey(child), value }];
  });
  return { dependencies, counts };
}

export async function countDependencies(queue: QueueClient, jobId: string, types: readonly string[]): Promise<number[]> {
  const { counts } = await listDependencies(queue, jobId, "pending", 0, 0);
  return types.map((type) => counts[CHILD_STATES[type as keyof typeof CHILD_STATES] ?? "failed"]);
}

/** Returns the JSON of a completed child's result. */
export function resultOf({ key, value }: Dependency): string {
  if (value === undefined) throw droppedResultError(key);
  return textOf(value) ?? "null";
}

export function failureOf({ value }: Dependency): string {
  return value === undefined ? "the error was not kept, because the store was full" : (reasonOf(value) ?? CANCELED_REASON);
}

export function byKey<T>(dependencies: readonly Dependency[], valueOf: (dependency: Dependency) => T): Record<string, T> {
  return Object.fromEntries(dependencies.map((each) => [each.key, valueOf(each)]));
}

/** Without options, it returns all of them. A cursor is an offset, or 0 after the last page. */
export async function getDependencies(queue: QueueClient, jobId: string, options: DependenciesOpts): Promise<Dependencies> {
  const isPaged = Object.keys(CHILD_STATES).some((type) => options[type as keyof DependenciesOpts]);
  const read = async (type: keyof typeof CHILD_STATES): Promise<{ page: Dependency[]; next: number } | undefined> => {
    if (isPaged && !options[type]) return undefined;
    const { cursor = 0, count = isPaged ? PAGE_CHILDREN_DEFAULT : Number.POSITIVE_INFINITY } = options[type] ?? {};
    const { dependencies: page, counts } = await listDependencies(queue, jobId, CHILD_STATES[type], cursor, count);
    return { page, next: cursor + page.length < counts[CHILD_STATES[type]] ? cursor + page.length : 0 };
  };
  // Pending ones are read first, so that a child that ends meanwhile is not missed.
  const unprocessed = await read("unprocessed");
  const [processed, ignored, failed] = await Promise.all([read("processed"), read("ignored"), read("failed")]);
  const keysOf = (page: readonly Dependency[]): string[] => page.map(({ key }) => key);
  const parse = (dependency: Dependency): unknown => JSON.parse(resultOf(dependency));
  return {
    ...(processed && { processed: byKey(processed.page, parse), ...(isPaged && { nextProcessedCursor: processed.next }) }),
    ...(unprocessed && { unprocessed: keysOf(unprocessed.page), ...(isPaged && { nextUnprocessedCursor: unprocessed.next }) }),
    ...(ignored && { ignored: byKey(ignored.page, failureOf), ...(isPaged && { nextIgnoredCursor: ignored.next }) }),
    ...(failed && { failed: keysOf(failed.page), ...(isPaged && { nextFailedCursor: failed.next }) }),
  };
}

/** `key` is a job's key, followed by ":processed" or ":dependencies". */
export async function paginate(
  queue: QueueClient,
  ...[key, { start, end, fetchJobs }]: Parameters<IQueueBackend["paginate"]>
): ReturnType<IQueueBackend["paginate"]> {
  const state = key.endsWith(":processed") ? "completed" : "pending";
  const jobId = key.slice(queue.qualifiedName.length + 1, key.lastIndexOf(":"));
  const limit = end < 0 ? Number.POSITIVE_INFINITY : end - start + 1;
  const { dependencies, counts } = await listDependencies(queue, jobId, state, start, limit);
  const items = dependencies.map((each) => ({
    id: each.key,
    ...(state === "completed" && { v: JSON.parse(resultOf(each)) as unknown }),
  }));
  const jobs = [];
  for (const child of fetchJobs === true ? dependencies : []) {
    const found = await queue.sibling(child.queue).getJob(child.id);
    if (found !== undefined) jobs.push(toJobJson(found));
  }
  return { cursor: "0", items, total: counts[state], jobs };
}
