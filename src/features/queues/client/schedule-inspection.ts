/** Lists what adds jobs to a queue regularly, for the dashboard and the CLI: its schedules, then BullMQ's schedulers. */
import type { PageOptions } from "../../../client/common-types.ts";
import { dateOf } from "../../../host/time/clock.ts";
import type { JobScheduleInfo } from "../api.ts";
import { decodeValue } from "./job-codec.ts";
import { BULLMQ_SCHEDULERS, type QueueContext } from "./queue-context.ts";
import { readQueuePage, toJobScheduleInfo } from "./queue-pages.ts";
import { QUEUE_LIST_JOBS_DEFAULT } from "../limits.ts";

/** Precedes the cursor of the schedulers' keys, which is empty for their first page. */
const SCHEDULERS_CURSOR = "schedulers.";

export interface InspectedSchedule extends JobScheduleInfo {
  /** BullMQ's workers run such a scheduler, and only its API changes one. */
  readonly isBullmq?: true;
}

interface SchedulePage {
  readonly schedules: readonly InspectedSchedule[];
  readonly cursor: string | undefined;
}

export async function inspectSchedules(queue: QueueContext, options: PageOptions): Promise<SchedulePage> {
  const { cursor, limit = QUEUE_LIST_JOBS_DEFAULT } = options;
  if (cursor?.startsWith(SCHEDULERS_CURSOR))
    return await listSchedulers(queue, { ...options, limit, cursor: cursor.slice(SCHEDULERS_CURSOR.length) || undefined });
  const page = await readQueuePage(queue, "schedules", { ...options, limit });
  const schedules = page.items.map((item) => toJobScheduleInfo(item, queue.keepsJson));
  if (page.cursor !== undefined) return { schedules, cursor: page.cursor };
  const room = limit - schedules.length;
  const rest = await listSchedulers(queue, { ...options, limit: Math.max(1, room), cursor: undefined });
  if (room === 0) return { schedules, cursor: rest.schedules.length > 0 ? SCHEDULERS_CURSOR : undefined };
  return { schedules: [...schedules, ...rest.schedules], cursor: rest.cursor };
}

async function listSchedulers(queue: QueueContext, options: PageOptions): Promise<SchedulePage> {
  const prefix = queue.prefix + BULLMQ_SCHEDULERS;
  const { kvs, cursor } = await queue.scope.client.range({ prefix }, options);
  const schedules = kvs.map(({ key, value }) => toSchedule(queue, Buffer.from(key).toString().slice(prefix.length), value));
  return { schedules, cursor: cursor && SCHEDULERS_CURSOR + cursor };
}

/** Whoever may write to the queue can store anything in that key. */
function toSchedule({ keepsJson }: QueueContext, name: string, stored: Uint8Array): InspectedSchedule {
  const { pattern, every, tz, next, data } = Object(decodeValue(stored)?.value) as Record<string, unknown>;
  const nextAt = dateOf(typeof next === "number" ? next : Number.NaN);
  return {
    name,
    when: typeof pattern === "string" ? pattern : { everyMs: typeof every === "number" ? every : 0 },
    timeZone: typeof tz === "string" ? tz : typeof pattern === "string" ? "local time" : undefined,
    ifMissed: "latest",
    ifOverlapping: "allow",
    data: decodeValue(Buffer.from(typeof data === "string" ? data : "{}"), keepsJson)?.value,
    group: undefined,
    isPaused: false,
    nextAt: Number.isNaN(nextAt.getTime()) ? undefined : nextAt,
    lastJobId: undefined,
    skipped: 0,
    lastSkipReason: undefined,
    isBullmq: true,
  };
}
