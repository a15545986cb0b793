/** Lists a queue's groups, schedules and workers. See the Queue interface. */
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { dateOf } from "../../../host/clock.ts";
import { decodeJson } from "../../../host/text.ts";
import { parseTimetableOrEmpty, type StoredTimetable } from "../../../host/timetable.ts";
import type { PageOptions } from "../../../client/common-types.ts";
import { invalidCursor } from "../../../client/cursor.ts";
import type { GroupInfo, JobScheduleInfo, WorkerInfo } from "../api.ts";
import { CALL_OPTIONS, checkNumber, checkOptions } from "../../../client/validation.ts";
import { decodeName, decodeValue } from "./job-records.ts";
import type { QueueContext } from "./queue-options.ts";
import { JOB_ID_BYTES_MAX, JOB_PAGE_JOBS_MAX, QUEUE_LIST_JOBS_DEFAULT } from "../limits.ts";
import type { QueueListingItems } from "../state/queue-listings.ts";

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

export function toJobScheduleInfo(schedule: QueueListingItems["schedules"]): JobScheduleInfo {
  const timetable: StoredTimetable = decodeJson(mapKeyToBytes(schedule.timetable)) ?? {};
  const nextAt = parseTimetableOrEmpty(timetable)(schedule.handledUntil);
  return {
    name: toText(schedule.name)!,
    when: typeof timetable.cron === "string" ? timetable.cron : { everyMs: Number(timetable.everyMs) },
    timeZone: typeof timetable.timeZone === "string" ? timetable.timeZone : undefined,
    ifMissed: timetable.ifMissed === "skip" || timetable.ifMissed === "all" ? timetable.ifMissed : "latest",
    ifOverlapping: schedule.allowsOverlap ? "allow" : "skip",
    data: decodeValue(mapKeyToBytes(schedule.payload))?.value,
    group: toText(schedule.group),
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
