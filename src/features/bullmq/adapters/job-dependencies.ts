/** Reads the children of a job. BullMQ calls them its dependencies. */
import type { DependenciesOpts, IQueueBackend } from "bullmq";
import { droppedResultError, readStoredChildren, type StoredChild } from "../../queues/client/job-children.ts";
import type { ChildState } from "../../queues/state/jobs/job-families.ts";
import { CANCELED_REASON, reasonOf, textOf, toInteger, toJobJson } from "./job-json.ts";
import { formatJobKey, fromReference, toIdBytes, type JobKey } from "./job-keys.ts";
import { isAbbreviation } from "./long-names.ts";
import type { QueueClient } from "./queue-client.ts";
import { PAGE_CHILDREN_DEFAULT } from "../limits.ts";

const CHILD_STATES = { processed: "completed", unprocessed: "pending", ignored: "ignored", failed: "failed" } as const;
/** How often getDependencies() tries to read one state while children are being retried. */
const READ_TRIES_MAX = 4;

type ChildCounts = Readonly<Record<ChildState, number>>;
type Dependencies = Awaited<ReturnType<IQueueBackend["getDependencies"]>>;

export interface Dependency extends JobKey, Pick<StoredChild, "value"> {
  readonly key: string;
}

interface Page {
  readonly page: readonly Dependency[];
  /** An offset, or 0 after the last page. */
  readonly next: number;
  /** Whether it has fewer children than were counted. */
  readonly isShort: boolean;
  readonly counts: ChildCounts;
}

export async function listDependencies(
  queue: QueueClient,
  jobId: string,
  state: ChildState,
  offset = 0,
  limit: number = Number.POSITIVE_INFINITY,
): Promise<{ readonly dependencies: Dependency[]; readonly counts: ChildCounts }> {
  const slice = { offset: toInteger(offset, 0), limit: toInteger(limit, 0), ...queue.options };
  const { children, counts } = await readStoredChildren(queue.calls, toIdBytes(jobId), state, slice);
  const dependencies: Dependency[] = [];
  for (const { reference, value } of children) {
    const stored = fromReference(reference);
    if (stored === undefined) continue;
    const child = isAbbreviation(stored.id) ? { ...stored, id: await queue.sibling(stored.queue).expandId(stored.id) } : stored;
    dependencies.push({ ...child, key: formatJobKey(child), value });
  }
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

/**
 * Reads the pages from one state, although the results may be too large for one lookup. The first lookup lists the pending
 * children and counts the others. A child that ends later goes to the end of its list, so those counts cut it off. Only a retry
 * or a removal breaks that, which shows as a page that is short, or repeats a pending child.
 */
async function readPages(
  queue: QueueClient,
  jobId: string,
  options: DependenciesOpts | undefined,
): Promise<(Page | undefined)[]> {
  const read = async (type: keyof typeof CHILD_STATES, counted?: ChildCounts): Promise<Page | undefined> => {
    if (options !== undefined && !options[type]) return undefined;
    const state = CHILD_STATES[type];
    const offset = toInteger(options?.[type]?.cursor, 0);
    const count = toInteger(options === undefined ? Infinity : (options[type]?.count ?? PAGE_CHILDREN_DEFAULT), 0);
    const limit = Math.min(count, (counted?.[state] ?? Infinity) - offset);
    if (counted !== undefined && limit <= 0) return { page: [], next: 0, isShort: false, counts: counted };
    const { dependencies: page, counts } = await listDependencies(queue, jobId, state, offset, limit);
    const hasMore = offset + page.length < (counted ?? counts)[state];
    return { page, next: hasMore ? offset + page.length : 0, isShort: hasMore && page.length < count, counts };
  };
  for (let tries = 1; ; tries++) {
    const pending = await read("unprocessed");
    // The last try takes every child in the last state in which it has been seen.
    const counted = tries < READ_TRIES_MAX ? pending?.counts : undefined;
    const ended = await Promise.all([read("processed", counted), read("ignored", counted), read("failed", counted)]);
    if (pending === undefined) return [pending, ...ended];
    const endedKeys = new Set(ended.flatMap((each) => each?.page.map(({ key }) => key) ?? []));
    const page = pending.page.filter(({ key }) => !endedKeys.has(key));
    const isConsistent = page.length === pending.page.length && ![pending, ...ended].some((each) => each?.isShort);
    if (isConsistent || counted === undefined) return [{ ...pending, page }, ...ended];
  }
}

/** Without options, it returns all of them. */
export async function getDependencies(queue: QueueClient, jobId: string, options: DependenciesOpts): Promise<Dependencies> {
  const isPaged = Object.keys(CHILD_STATES).some((type) => options[type as keyof DependenciesOpts]);
  const [unprocessed, processed, ignored, failed] = await readPages(queue, jobId, isPaged ? options : undefined);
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
