/** What BullMQ stores about a queue. Its limits and its pause are our settings, and the rest is in keys. */
import { DEFAULT_SETTINGS, includesSettings, type StoredSettings } from "../../queues/commands/queue-settings.ts";
import { JOB_DELAY_MS_MAX, QUEUE_EVENTS_MAX } from "../../queues/limits.ts";
import { toInteger } from "./job-json.ts";
import { sliceOf } from "./job-ranges.ts";
import type { QueueClient } from "./queue-client.ts";
import { BULLMQ_OPENING } from "../../queues/client/bullmq-opening.ts";

const SETTINGS = new Map<string, keyof StoredSettings>([
  ["concurrency", "globalConcurrency"],
  ["max", "rateMax"],
  ["duration", "rateWindowMs"],
  ["paused", "paused"],
]);
const MINUTE_MS = 60_000;
/** Maximum number of data points, which is BullMQ's MetricsTime.ONE_MONTH. */
const METRICS_POINTS_MAX = 80_640;

type Fields = Record<string, string>;

interface MetricsHistory {
  readonly prevTS: number;
  readonly prevCount: number;
  /** The number of jobs in each minute, newest first. */
  readonly data: readonly number[];
}

export async function readMetadata(queue: QueueClient): Promise<Fields> {
  const [settings, fields] = await Promise.all([queue.calls.settings(queue.options), readFields(queue)]);
  const isSet = (name: keyof StoredSettings): boolean => settings[name] !== DEFAULT_SETTINGS[name];
  for (const [field, name] of SETTINGS)
    if (isSet(field === "duration" ? "rateMax" : name)) fields[field] = String(settings[name]);
  return fields;
}

async function readFields({ client, keys, options }: QueueClient): Promise<Fields> {
  return ((await client.get(`${keys}meta`, options))?.json() ?? {}) as Fields;
}

/** Undefined removes a field. Resolves with the number of fields that were added or removed. */
export async function changeMetadata(
  queue: QueueClient,
  changes: Readonly<Record<string, string | number | undefined>>,
): Promise<number> {
  const before = await readMetadata(queue);
  const changed = Object.entries(changes).filter(([field, value]) => before[field] !== value?.toString());
  const settings: Partial<Record<keyof StoredSettings, number>> = {};
  const fields: Record<string, string | undefined> = {};
  for (const [field, value] of changed) {
    const name = SETTINGS.get(field);
    if (name === undefined) fields[field] = value?.toString();
    else settings[name] = (value ?? "") === "" ? DEFAULT_SETTINGS[name] : toSetting(field, Number(value));
  }
  if ((settings.rateMax ?? settings.rateWindowMs) !== undefined) settings.hasFixedWindow = 1;
  /**
   * @message although its streams.events.maxLen is higher
   * A queue keeps at most 10,000 events.
   */
  if (Number(changes["opts.maxLenEvents"]) > QUEUE_EVENTS_MAX)
    queue.warn(`keeps only ${QUEUE_EVENTS_MAX} events, although its streams.events.maxLen is higher`);
  if (Object.keys(settings).length > 0) await queue.send({ kind: "configure", ...BULLMQ_OPENING, settings });
  if (Object.keys(fields).length > 0)
    await queue.client.update(
      `${queue.keys}meta`,
      (kv) => JSON.stringify({ ...(kv?.json() as Fields), ...fields }),
      queue.options,
    );
  return changed.filter(([field, value]) => value === undefined || before[field] === undefined).length;
}

function toSetting(field: string, value: number): number {
  if (field === "duration") return toInteger(Math.floor(Math.abs(value)), 1, JOB_DELAY_MS_MAX);
  // No count ever reaches NaN.
  return value < Number.MAX_SAFE_INTEGER ? toInteger(value, 0) : Number.POSITIVE_INFINITY;
}

/** A queue that our own API has created has a default retention, which a program written for Redis does not expect. */
export async function warnOfDefaultRetention(queue: QueueClient): Promise<void> {
  const { completedMaxCount, completedMaxAgeMs, failedMaxCount, failedMaxAgeMs } = await queue.calls.settings();
  if (!includesSettings(DEFAULT_SETTINGS, { completedMaxCount, completedMaxAgeMs, failedMaxCount, failedMaxAgeMs })) return;
  /**
   * @message was created by d-engine's own API
   * This queue deletes finished jobs by default, which BullMQ code does not expect. Set `keepCompleted` and `keepFailed`
   * with the queue's `configure()`.
   */
  queue.warn(
    `was created by d-engine's own API, so it keeps only ${completedMaxCount} completed jobs for a day, and ` +
      `${failedMaxCount} failed ones for a week. To change that, set keepCompleted and keepFailed with its configure()`,
  );
}

/** Counts finished jobs for getMetrics(). One per worker. */
export class MetricsRecorder {
  /** The minute in which each history was last known to be current. */
  readonly #minutes = { completed: -1, failed: -1 };

  async record(queue: QueueClient, type: "completed" | "failed", now: number, maxDataPoints: number): Promise<void> {
    const key = `${queue.keys}metrics/${type}`;
    const minute = Math.floor(now / MINUTE_MS);
    const count = (await queue.client.increment(`${key}/count`)) - 1;
    if (count > 0 && this.#minutes[type] === minute) return;
    this.#minutes[type] = minute;
    const maxPoints = Math.min(maxDataPoints, METRICS_POINTS_MAX);
    await queue.client.update(key, (kv) => {
      const history = (kv?.json() ?? { prevTS: now, prevCount: 0, data: [] }) as MetricsHistory;
      const minutes = Math.min(minute - Math.floor(history.prevTS / MINUTE_MS), maxPoints);
      if (minutes <= 0) return JSON.stringify(history);
      const data = [...new Array<number>(minutes - 1).fill(0), Math.max(0, count - history.prevCount), ...history.data];
      return JSON.stringify({ prevTS: now, prevCount: count, data: data.slice(0, maxPoints) });
    });
  }
}

export async function readMetrics(
  queue: QueueClient,
  type: string,
  start: number,
  end: number,
): Promise<[string[], string[], number]> {
  const key = `${queue.keys}metrics/${type}`;
  const [count, kv] = await queue.client.getMany([`${key}/count`, key], queue.options);
  const { prevTS, prevCount, data } = (kv?.json() ?? { prevTS: 0, prevCount: 0, data: [] }) as MetricsHistory;
  return [[count?.text() ?? "0", String(prevTS), String(prevCount)], sliceOf(data, start, end).map(String), data.length];
}
