/** The settings that are stored with a queue. Each is a number, and Infinity means no limit. */
import type { ByteReader } from "../../../core/byte-reader.ts";
import type { ByteWriter } from "../../../core/bytes.ts";
import { isCount } from "../../../core/count.ts";
import { JOB_DELAY_MS_MAX } from "../limits.ts";

/** Default limit on a queue's waiting and delayed jobs. Replicated. */
const QUEUE_BACKLOG_DEFAULT = 1_000_000;
/** Completed jobs are kept long enough for their results to be read and for retried adds to be deduplicated. Replicated. */
const QUEUE_KEEP_COMPLETED_DEFAULT = { maxCount: 1_000, maxAgeMs: 86_400_000 };
/** Failed jobs are kept long enough for an operator to notice them. Replicated. */
const QUEUE_KEEP_FAILED_DEFAULT = { maxCount: 10_000, maxAgeMs: 604_800_000 };

/** At most `rateMax` jobs are claimed in any `rateWindowMs`. */
export interface RateSettings {
  readonly rateMax: number;
  readonly rateWindowMs: number;
}

export interface GroupLimits extends RateSettings {
  readonly concurrency: number;
}

export interface StoredSettings extends RateSettings {
  /** 1 or 0. */
  readonly paused: number;
  readonly globalConcurrency: number;
  readonly maxBacklog: number;
  readonly completedMaxCount: number;
  readonly completedMaxAgeMs: number;
  readonly failedMaxCount: number;
  readonly failedMaxAgeMs: number;
  /** The limits of each group that has none of its own. */
  readonly groupConcurrency: number;
  readonly groupRateMax: number;
  readonly groupRateWindowMs: number;
}

/** In the order of their encoding. */
export const DEFAULT_SETTINGS: StoredSettings = {
  paused: 0,
  globalConcurrency: Number.POSITIVE_INFINITY,
  rateMax: Number.POSITIVE_INFINITY,
  rateWindowMs: 1,
  maxBacklog: QUEUE_BACKLOG_DEFAULT,
  completedMaxCount: QUEUE_KEEP_COMPLETED_DEFAULT.maxCount,
  completedMaxAgeMs: QUEUE_KEEP_COMPLETED_DEFAULT.maxAgeMs,
  failedMaxCount: QUEUE_KEEP_FAILED_DEFAULT.maxCount,
  failedMaxAgeMs: QUEUE_KEEP_FAILED_DEFAULT.maxAgeMs,
  groupConcurrency: Number.POSITIVE_INFINITY,
  groupRateMax: Number.POSITIVE_INFINITY,
  groupRateWindowMs: 1,
};

const NAMES = Object.keys(DEFAULT_SETTINGS) as readonly (keyof StoredSettings)[];

/** Returns whether `settings` already has every value of `changes`. */
export function includesSettings(settings: StoredSettings, changes: Partial<StoredSettings>): boolean {
  return NAMES.every((name) => changes[name] === undefined || changes[name] === settings[name]);
}

export function writeSettings(writer: ByteWriter, settings: Partial<StoredSettings>): void {
  for (const name of NAMES) writer.f64(settings[name] ?? Number.NaN);
}

/** Returns the settings that are present. An invalid one invalidates the reader. */
export function readSettings(reader: ByteReader): Partial<StoredSettings> {
  return readNumbers(reader, NAMES);
}

function readNumbers<Name extends string>(reader: ByteReader, names: readonly Name[]): Partial<Record<Name, number>> {
  const settings: Partial<Record<Name, number>> = {};
  for (const name of names) {
    const value = reader.f64();
    if (Number.isNaN(value)) continue;
    reader.check(isValidSetting(name, value));
    settings[name] = value;
  }
  return settings;
}

const GROUP_LIMITS = ["concurrency", "rateMax", "rateWindowMs"] as const;

export function writeGroupLimits(writer: ByteWriter, limits: Partial<GroupLimits>): void {
  for (const name of GROUP_LIMITS) writer.f64(limits[name] ?? Number.NaN);
}

export function readGroupLimits(reader: ByteReader): Partial<GroupLimits> {
  const limits = readNumbers(reader, GROUP_LIMITS);
  reader.check((limits.rateMax === undefined) === (limits.rateWindowMs === undefined));
  return limits;
}

function isValidSetting(name: string, value: number): boolean {
  if (name === "paused") return value === 0 || value === 1;
  if (name === "rateWindowMs" || name === "groupRateWindowMs") return isCount(value) && value > 0 && value <= JOB_DELAY_MS_MAX;
  return isCount(value) || value === Number.POSITIVE_INFINITY;
}
