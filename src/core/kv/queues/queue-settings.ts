/** The settings that are stored with a queue. Each is a number, and Infinity means no limit. */
import type { ByteReader } from "../../byte-reader.ts";
import type { ByteWriter } from "../../bytes.ts";
import { isCount } from "../../count.ts";
import {
  JOB_DELAY_MS_MAX,
  QUEUE_BACKLOG_DEFAULT,
  QUEUE_KEEP_COMPLETED_DEFAULT,
  QUEUE_KEEP_FAILED_DEFAULT,
} from "../../limits.ts";

export interface StoredSettings {
  /** 1 or 0. */
  readonly paused: number;
  readonly globalConcurrency: number;
  /** At most `rateMax` jobs are claimed in any `rateWindowMs`. */
  readonly rateMax: number;
  readonly rateWindowMs: number;
  readonly maxBacklog: number;
  readonly completedMaxCount: number;
  readonly completedMaxAgeMs: number;
  readonly failedMaxCount: number;
  readonly failedMaxAgeMs: number;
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
  const settings: Partial<Record<keyof StoredSettings, number>> = {};
  for (const name of NAMES) {
    const value = reader.f64();
    if (Number.isNaN(value)) continue;
    reader.check(isValidSetting(name, value));
    settings[name] = value;
  }
  return settings;
}

function isValidSetting(name: keyof StoredSettings, value: number): boolean {
  if (name === "paused") return value === 0 || value === 1;
  if (name === "rateWindowMs") return isCount(value) && value > 0 && value <= JOB_DELAY_MS_MAX;
  return isCount(value) || value === Number.POSITIVE_INFINITY;
}
