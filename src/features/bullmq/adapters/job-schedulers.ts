/**
 * BullMQ's job schedulers. Unlike our own schedules, they are driven by workers: the one that claims an iteration computes the
 * next, possibly with the application's own strategy. A scheduler is a key, which changes in one transaction with its job.
 */
import type { IQueueBackend, JobsOptions, RepeatableOptions, RepeatOptions } from "bullmq";
import type { Op } from "../../../client/transaction.ts";
import { overLimitError } from "../../../errors.ts";
import { retryIfEntryIsFull } from "../../queues/client/queue-calls.ts";
import { bullmqError } from "./bullmq-errors.ts";
import { toAddCommand, toJsonWithoutNulls } from "./job-json.ts";
import { toIdBytes } from "./job-keys.ts";
import { toListMask, sliceOf, stateOf } from "./job-ranges.ts";
import { processClock, type QueueClient } from "./queue-client.ts";
import type { Removal } from "../../queues/commands/job-commands.ts";
import { BULLMQ_SCHEDULERS } from "../../queues/client/queue-context.ts";

/** How many later intervals are tried if an iteration's job already exists, as on Redis. */
const INTERVALS_TRIED_MAX = 32;
/** A change is tried this often while other processes change the same scheduler. Each round has a winner. */
const CHANGE_TRIES_MAX = 100;
/** BullMQ reserves this prefix for the IDs of its schedulers' jobs. */
const ID_PREFIX = "repeat:";
const NUMERIC_FIELDS = new Set(["every", "offset", "limit", "startDate", "endDate", "ic"]);
const UNSTARTED = ["delayed", "prioritized", "waiting"];

/** Apart from `next`, it has the fields that BullMQ reads. */
interface Scheduler extends Omit<RepeatableOptions, "every" | "offset"> {
  readonly every?: number | undefined;
  readonly offset?: number | undefined;
  /** When its current iteration is due. */
  readonly next: number;
  /** The number of iterations. */
  readonly ic: number;
  /** The template's JSON, unless that is empty. */
  readonly data?: string | undefined;
  readonly opts?: string | undefined;
}

/** Without operations, nothing changes. */
type Plan<T> = (current: Scheduler | undefined) => Promise<{ readonly result: T; readonly ops?: readonly Op[] }>;

const keyOf = (queue: QueueClient, id = ""): string =>
  queue.context.prefix + BULLMQ_SCHEDULERS + Buffer.from(String(id)).toString();
export const jobIdOf = (id: string, dueAt: number): string => `${ID_PREFIX}${id}:${dueAt}`;
const repeatOf = (options: JobsOptions & { readonly repeat?: RepeatOptions }): RepeatOptions | undefined => options.repeat;
const unlessEmpty = (json: string): string | undefined => (json === "{}" ? undefined : json);

/** The changes of one process take turns, by queue object and scheduler. */
const lastChanges = new WeakMap<QueueClient, Map<string, Promise<unknown>>>();

export async function readScheduler(queue: QueueClient, id: string): Promise<Scheduler | undefined> {
  return (await queue.client.get(keyOf(queue, id), queue.options))?.json() as Scheduler | undefined;
}

export function isIteration(jobId: string): boolean {
  return String(jobId).startsWith(ID_PREFIX);
}

/** Returns whether the job is the one with which a scheduler continues. Removing it would stop that in silence. */
export async function isCurrentIteration(queue: QueueClient, jobId: string): Promise<boolean> {
  if (!isIteration(jobId)) return false;
  const id = jobId.slice(ID_PREFIX.length, jobId.lastIndexOf(":"));
  const scheduler = await readScheduler(queue, id);
  return scheduler !== undefined && jobIdOf(id, scheduler.next) === jobId;
}

export function toFields(scheduler: Scheduler): Record<string, string> {
  const fields = Object.entries(scheduler).filter(([name]) => name !== "next");
  return Object.fromEntries(fields.map(([name, value]) => [name, String(value)]));
}

/** The inverse of toFields(), for what Redis has stored. */
export function fromFields(fields: Readonly<Record<string, string>>, next: number): Scheduler {
  const parsed = Object.entries(fields).map(([name, text]) => [name, NUMERIC_FIELDS.has(name) ? Number(text) : text]);
  return { ...Object.fromEntries(parsed), next } as Scheduler;
}

export function toSchedulerPut(
  queue: QueueClient,
  id: string,
  scheduler: Scheduler,
): { readonly put: string; readonly value: string } {
  return { put: keyOf(queue, id), value: toJsonWithoutNulls(scheduler) };
}

/** Returns IDs and due times in turns. */
export async function listSchedulers(queue: QueueClient, start: number, end: number, isAscending: boolean): Promise<string[]> {
  const prefix = keyOf(queue);
  const all: { readonly id: string; readonly next: number }[] = [];
  for await (const kv of queue.client.scan({ prefix }, queue.options))
    all.push({ id: Buffer.from(kv.key).toString().slice(prefix.length), next: (kv.json() as Scheduler).next });
  all.sort((a, b) => a.next - b.next);
  return sliceOf(isAscending ? all : all.toReversed(), start, end).flatMap(({ id, next }) => [id, String(next)]);
}

export function countSchedulers(queue: QueueClient): Promise<number> {
  return queue.client.count({ prefix: keyOf(queue) }, queue.options);
}

/** Replaces the current iteration unless that has started. Resolves with the ID and the delay of the new one. */
export function upsertScheduler(
  queue: QueueClient,
  ...[givenId, dueAt, data, templateOptions, given, jobOptions]: Parameters<IQueueBackend["addJobScheduler"]>
): Promise<[string, number]> {
  const id = String(givenId);
  const options = { ...given, every: Number(given.every) || undefined, offset: Number(given.offset) || undefined };
  const now = processClock.wallNow();
  const { every } = options;
  return change(queue, id, async (old) => {
    const oldId = old && jobIdOf(id, old.next);
    const oldJob = oldId === undefined ? undefined : await queue.getJob(oldId);
    const isReplaced = oldJob !== undefined && UNSTARTED.includes(stateOf(oldJob.record));
    const previous = old?.every === every ? old?.next : undefined;
    let next = Math.floor(dueAt);
    let offset = options.offset ?? repeatOf(jobOptions)?.offset ?? 0;
    if (every) {
      next = nextInterval(previous, { ...options, every, offset }, now);
      offset ||= next % every;
      if (isReplaced && previous !== undefined) next = previous;
    }
    const isTaken = async (): Promise<boolean> =>
      !(isReplaced && next === old!.next) && (await queue.getJob(jobIdOf(id, next))) !== undefined;
    // The iteration that a pattern yields may have started early. Redis would overwrite that job.
    if (!every && isReplaced && old!.next > next && (await isTaken())) next = old!.next;
    for (let tries = 0; await isTaken(); tries++) {
      if (!every || tries === INTERVALS_TRIED_MAX)
        throw bullmqError(every ? "busy" : "collision", { command: "addJobScheduler" });
      next += every;
    }
    const template = { data: unlessEmpty(data), opts: unlessEmpty(toJsonWithoutNulls(templateOptions)) };
    const timing = { next, ic: old?.ic ?? 1, offset: isReplaced ? (options.offset ?? old!.offset) : offset };
    const scheduler = { ...options, ...template, ...timing };
    const ops = [
      ...(isReplaced ? [removalOp(queue, oldId!, UNSTARTED, { isSilent: true })] : []),
      ...toOps(queue, id, scheduler, jobOptions, now),
    ];
    return { result: [jobIdOf(id, next), Math.max(0, next - now)], ops };
  });
}

/** Adds the iteration after the job `producerId`, if that is the current one, and resolves with its ID. */
export function advanceScheduler(
  queue: QueueClient,
  ...[id, dueAt, , jobOptions, producerId]: Parameters<IQueueBackend["updateJobSchedulerNextMillis"]>
): Promise<string | null> {
  const now = processClock.wallNow();
  return change(queue, id, async (old) => {
    if (old === undefined || producerId !== jobIdOf(id, old.next)) return { result: null };
    const every = old.every ?? repeatOf(jobOptions)?.every;
    const offset = old.offset ?? repeatOf(jobOptions)?.offset ?? 0;
    const next = every ? nextInterval(old.next, { every, offset }, now) : Math.floor(dueAt);
    const jobId = jobIdOf(id, next);
    if ((await queue.getJob(jobId)) === undefined)
      return { result: jobId, ops: toOps(queue, id, { ...old, next, ic: old.ic + 1 }, jobOptions, now) };
    await queue.publish({ event: "duplicated", jobId });
    return { result: null };
  });
}

/** Resolves with whether it existed. */
export function removeScheduler(queue: QueueClient, id: string): Promise<boolean> {
  return change(queue, id, async (old) => {
    if (old === undefined) return { result: false };
    return { result: true, ops: [{ delete: keyOf(queue, id) }, removalOp(queue, jobIdOf(id, old.next), ["delayed"], {})] };
  });
}

/** A new scheduler starts now, at its start date, or at its offset. One that is late skips to its next interval. */
function nextInterval(
  previous: number | undefined,
  { every, offset, startDate }: Pick<RepeatableOptions, "startDate"> & { readonly every: number; readonly offset: number },
  now: number,
): number {
  if (previous !== undefined && previous + every >= now) return Math.floor(previous + every);
  if (previous === undefined && (startDate || offset <= 0)) return Math.floor(Math.max(Number(startDate ?? 0), now));
  const aligned = now - (now % every) + offset;
  return Math.floor(aligned > now ? aligned : aligned + every);
}

function toOps(queue: QueueClient, id: string, scheduler: Scheduler, jobOptions: JobsOptions, now: number): Op[] {
  const { name, data = "{}", next } = scheduler;
  const jobId = jobIdOf(id, next);
  const opts = JSON.parse(toJsonWithoutNulls({ ...jobOptions, jobId, delay: Math.max(0, next - now) })) as JobsOptions;
  const command = toAddCommand(queue.namespace, { name, data, opts, timestamp: now, repeatJobKey: id }, jobId);
  return [toSchedulerPut(queue, id, scheduler), queue.context.calls.toOp(jobId, command)];
}

function removalOp(queue: QueueClient, jobId: string, states: readonly string[], { isSilent }: Pick<Removal, "isSilent">): Op {
  const removal = { id: toIdBytes(jobId), lists: toListMask(...states), releasesParent: true, ignoresPin: true, isSilent };
  return queue.context.calls.toOp(jobId, { kind: "remove", ...removal });
}

async function change<T>(queue: QueueClient, id: string, plan: Plan<T>): Promise<T> {
  const changes = lastChanges.get(queue) ?? new Map<string, Promise<unknown>>();
  const run = (): Promise<T> => retryIfEntryIsFull(() => applyPlan(queue, keyOf(queue, id), plan));
  const result = changes.get(id)?.then(run, run) ?? run();
  lastChanges.set(queue, changes.set(id, result));
  try {
    return await result;
  } finally {
    if (changes.get(id) === result) changes.delete(id);
  }
}

async function applyPlan<T>(queue: QueueClient, key: string, plan: Plan<T>): Promise<T> {
  for (let tries = 0; tries < CHANGE_TRIES_MAX; tries++) {
    const kv = await queue.client.get(key, queue.options);
    const { result, ops } = await plan(kv?.json() as Scheduler | undefined);
    const compare = [kv === undefined ? { key, exists: false } : { key, modRevision: kv.modRevision }];
    if (ops === undefined || (await queue.client.txn({ compare, success: ops }, queue.options)).succeeded) return result;
  }
  throw overLimitError("too many processes are changing this job scheduler: retry the call", "conflicts", CHANGE_TRIES_MAX, 100);
}
