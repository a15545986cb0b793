/** Lists queues and their jobs, groups, schedules and workers. See the Queue interface. */
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { dateOf } from "../../../host/time/clock.ts";
import { decodeJson } from "../../../host/text.ts";
import { parseTimetableOrEmpty, type StoredTimetable } from "../../../host/time/timetable.ts";
import type { PageOptions, CallOptions } from "../../../client/common-types.ts";
import { invalidCursor } from "../../../client/cursor.ts";
import type { GroupInfo, JobScheduleInfo, WorkerInfo, JobState, ListJobsOptions, JobPage, QueueInfo } from "../api.ts";
import { CALL_OPTIONS, checkNumber, checkOptions, checkName, checkChoice } from "../../../client/validation.ts";
import { decodeName, decodeValue, toJobInfo } from "./job-codec.ts";
import { QUEUES_PREFIX, type QueueContext } from "./queue-context.ts";
import { JOB_ID_BYTES_MAX, JOB_PAGE_JOBS_MAX, QUEUE_LIST_JOBS_DEFAULT } from "../limits.ts";
import type { QueueListingItems } from "../state/reads/queue-listings.ts";
import { toBytes } from "../../../client/calls/arguments.ts";
import type { InspectionPage } from "../../../client/inspection.ts";
import type { Lister, ListRequest } from "../../../client/listings/lister.ts";
import { STATES_OF_LISTS, toQueueCounts } from "./queue-calls.ts";
import { positionOfJob, type JobPosition, type JobCounts } from "../state/reads/queue-lookups.ts";

export const JOB_STATES: readonly JobState[] = [...new Set(STATES_OF_LISTS)];

type ListedSchedule = QueueListingItems["schedules"];

export async function readQueuePage<Kind extends keyof QueueListingItems>(
  queue: QueueContext,
  kind: Kind,
  options: PageOptions,
): Promise<{ readonly items: readonly QueueListingItems[Kind][]; readonly cursor: string | undefined }> {
  checkOptions(options, new Set(["limit", "cursor", ...CALL_OPTIONS]), "options");
  const { limit = QUEUE_LIST_JOBS_DEFAULT, cursor, ...call } = options;
  checkNumber(limit, "limit", { min: 1, max: JOB_PAGE_JOBS_MAX });
  const isValid = cursor === undefined || (typeof cursor === "string" && cursor.startsWith(`${kind}.`));
  const from = isValid ? mapKey(Buffer.from(cursor?.slice(kind.length + 1) ?? "", "base64url")) : undefined;
  if (from === undefined || from.length > JOB_ID_BYTES_MAX) throw invalidCursor(cursor!);
  const { items, next } = await queue.calls.list({ kind, from, limit }, call);
  return { items, cursor: next && `${kind}.${Buffer.from(mapKeyToBytes(next)).toString("base64url")}` };
}

export async function findSchedule(queue: QueueContext, name: string, call: CallOptions): Promise<ListedSchedule | undefined> {
  const from = mapKey(toNameBytes(name, "name"));
  const { items } = await queue.calls.list({ kind: "schedules", from, limit: 1 }, call);
  return items.find((item) => item.name === from);
}

export function toGroupInfo(group: QueueListingItems["groups"]): GroupInfo {
  const { waiting, running, pausedUntil } = group;
  return {
    name: toText(group.name)!,
    waiting,
    running,
    concurrency: group.concurrency ?? Number.POSITIVE_INFINITY,
    rateLimit: { max: group.rateMax ?? Number.POSITIVE_INFINITY, windowMs: group.rateWindowMs },
    isPaused: pausedUntil !== 0,
    resumesAt: pausedUntil ? dateOf(pausedUntil) : undefined,
  };
}

export function toJobScheduleInfo(schedule: ListedSchedule, keepsJson = false): JobScheduleInfo {
  const timetable: StoredTimetable = decodeJson(mapKeyToBytes(schedule.timetable)) ?? {};
  const { isPaused } = schedule;
  const nextAt = isPaused ? Number.POSITIVE_INFINITY : parseTimetableOrEmpty(timetable)(schedule.handledUntil);
  return {
    name: toText(schedule.name)!,
    when: typeof timetable.cron === "string" ? timetable.cron : { everyMs: Number(timetable.everyMs) },
    timeZone: typeof timetable.timeZone === "string" ? timetable.timeZone : undefined,
    ifMissed: timetable.ifMissed === "skip" || timetable.ifMissed === "all" ? timetable.ifMissed : "latest",
    ifOverlapping: schedule.allowsOverlap ? "allow" : "skip",
    data: decodeValue(mapKeyToBytes(schedule.payload), keepsJson)?.value,
    group: toText(schedule.group),
    isPaused,
    nextAt: Number.isFinite(nextAt) ? dateOf(nextAt) : undefined,
    lastJobId: toText(schedule.lastJob),
    skipped: schedule.skipped,
    lastSkipReason: schedule.lastSkipReason,
  };
}

export function toWorkerInfo({ name, info, active, startedAt, state }: QueueListingItems["workers"]): WorkerInfo {
  const { owner, concurrency }: { owner?: unknown; concurrency?: unknown } = decodeJson(mapKeyToBytes(info)) ?? {};
  return {
    id: name,
    owner: typeof owner === "string" ? owner : "",
    concurrency: typeof concurrency === "number" ? concurrency : undefined,
    active,
    startedAt: dateOf(startedAt),
    state,
  };
}

function toText(bytes: string): string | undefined {
  return decodeName(mapKeyToBytes(bytes));
}

export function toNameBytes(name: string, argument: string): Uint8Array {
  checkName(name, argument);
  return toBytes(name, argument);
}

export const toJobId = (id: string): Uint8Array => toNameBytes(id, "id");

export function listsOf(state: JobState): number[] {
  return STATES_OF_LISTS.flatMap((each, list) => (each === state ? [list] : []));
}

export async function listJobPage(queue: QueueContext, options: ListJobsOptions): Promise<JobPage> {
  checkOptions(options, new Set(["state", "order", "limit", "cursor", ...CALL_OPTIONS]), "options");
  const { state: only, order, limit = QUEUE_LIST_JOBS_DEFAULT, cursor, ...call } = options;
  checkChoice(only, "state", JOB_STATES);
  checkChoice(order, "order", ["oldest", "newest"]);
  checkNumber(limit, "limit", { min: 1, max: JOB_PAGE_JOBS_MAX });
  const isReversed = order === "newest";
  const all = (only === undefined ? JOB_STATES : [only]).flatMap((state) =>
    isReversed ? listsOf(state).toReversed() : listsOf(state),
  );
  const after = cursor === undefined ? undefined : parseCursor(cursor, all);
  const lists = after === undefined ? all : all.slice(all.indexOf(after[0]));
  const { jobs, hasMore } = await queue.calls.listJobs({ lists, after, limit, isReversed }, call);
  const last = hasMore ? jobs.at(-1)?.record : undefined;
  return {
    jobs: jobs.map((job) => toJobInfo(job, queue.keepsJson)),
    cursor: last && `jobs.${positionOfJob(last).join(".")}`,
  };
}

/** A cursor is the position of the previous page's last job. */
function parseCursor(cursor: string, lists: readonly number[]): JobPosition {
  const [, list, rank, tiebreak] = (typeof cursor === "string" && /^jobs\.(\d)\.(-?\d{1,16})\.(-?\d{1,16})$/.exec(cursor)) || [];
  if (!lists.includes(Number(list))) throw invalidCursor(cursor);
  return [Number(list), Number(rank), Number(tiebreak)];
}

/** Implements inspect.listQueues(). */
export async function readQueues(
  lister: Lister,
  request: ListRequest,
): Promise<InspectionPage & { readonly queues: QueueInfo[] }> {
  // A queue's name has no slash, but its namespace may be below another queue's prefix.
  const findMarker = (path: string): number => path.lastIndexOf(QUEUES_PREFIX, path.length - QUEUES_PREFIX.length - 1);
  type Item = Pick<QueueInfo, "skips" | "evictions"> & { counts: JobCounts };
  const { items, cursor } = await lister.listPrefixes<Item>("queues", QUEUES_PREFIX, request, findMarker);
  const queues = items
    .filter(({ name }) => !name.includes("/"))
    .map(({ name, namespace, counts, skips, evictions }) => ({
      name,
      prefix: `${namespace}${QUEUES_PREFIX}${name}/`,
      namespace,
      ...toQueueCounts(counts),
      ...(skips !== undefined && { skips }),
      ...(evictions && { evictions: { completed: evictions.completed, failed: evictions.failed } }),
    }));
  return { queues, cursor, isIncomplete: false };
}
