/** The settings that are stored with a queue. Each is a number, and Infinity means no limit. */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter } from "../../../core/bytes.ts";
import { isCount } from "../../../core/count.ts";
import { JOB_DELAY_MS_MAX, QUEUE_BACKLOG_DEFAULT, QUEUE_KEEP_COMPLETED_DEFAULT, QUEUE_KEEP_FAILED_DEFAULT } from "../limits.ts";

/** At most `rateMax` jobs are claimed in any `rateWindowMs`. */
export interface RateSettings {
  readonly rateMax: number;
  readonly rateWindowMs: number;
}

export interface GroupLimits extends RateSettings {
  readonly concurrency: number;
}

export interface StoredSettings extends RateSettings {
  /** 1 or 0, like the next two. */
  readonly paused: number;
  /** Whether a window of the rate limit begins with its first claim, and ends for all claims at once. Otherwise it slides. */
  readonly hasFixedWindow: number;
  /** Whether only claims promote delayed jobs, each by its caller's clock. Otherwise the cluster's timer does. */
  readonly promotesOnClaim: number;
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
  hasFixedWindow: 0,
  promotesOnClaim: 0,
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

export const SETTINGS_BYTES_MAX: number = 4 + 8 * NAMES.length;

/** Returns whether `settings` already has every value of `changes`. */
export function includesSettings(settings: StoredSettings, changes: Partial<StoredSettings>): boolean {
  return NAMES.every((name) => changes[name] === undefined || changes[name] === settings[name]);
}

/** A u32 with a bit for each setting that is present, followed by an f64 for each of those. */
export function writeSettings(writer: ByteWriter, settings: Partial<StoredSettings>): void {
  const maskAt = writer.length;
  let mask = 0;
  writer.u32(0);
  for (let bit = 0; bit < NAMES.length; bit++) {
    const value = settings[NAMES[bit]!];
    if (value === undefined) continue;
    mask |= 1 << bit;
    writer.f64(value);
  }
  writer.setU32(maskAt, mask);
}

/** Returns the settings that are present. An invalid one invalidates the reader. */
export function readSettings(reader: ByteReader): Partial<StoredSettings> {
  const settings: Partial<Record<keyof StoredSettings, number>> = {};
  const mask = reader.u32();
  reader.check(mask >>> NAMES.length === 0);
  for (const [bit, name] of NAMES.entries()) {
    if ((mask & (1 << bit)) === 0) continue;
    settings[name] = reader.f64();
    reader.check(isValidSetting(name, settings[name]));
  }
  return settings;
}

export function packSettings(settings: Partial<StoredSettings>): Uint8Array {
  const writer = new ByteWriter();
  writeSettings(writer, settings);
  return writer.take();
}

/** Returns the settings with which a queue starts. `packed` overrides the defaults, unless it is malformed. */
export function toInitialSettings(packed: Uint8Array | undefined): StoredSettings {
  if (packed === undefined) return DEFAULT_SETTINGS;
  const reader = new ByteReader().open(packed);
  const settings = readSettings(reader);
  return reader.close() ? { ...DEFAULT_SETTINGS, ...settings } : DEFAULT_SETTINGS;
}

const GROUP_LIMITS = ["concurrency", "rateMax", "rateWindowMs"] as const;

export function writeGroupLimits(writer: ByteWriter, limits: Partial<GroupLimits>): void {
  for (const name of GROUP_LIMITS) writer.f64(limits[name] ?? Number.NaN);
}

export function readGroupLimits(reader: ByteReader): Partial<GroupLimits> {
  const limits: Partial<Record<keyof GroupLimits, number>> = {};
  for (const name of GROUP_LIMITS) {
    const value = reader.f64();
    if (Number.isNaN(value)) continue;
    reader.check(isValidSetting(name, value));
    limits[name] = value;
  }
  reader.check((limits.rateMax === undefined) === (limits.rateWindowMs === undefined));
  return limits;
}

function isValidSetting(name: string, value: number): boolean {
  if (name === "paused" || name === "hasFixedWindow" || name === "promotesOnClaim") return value === 0 || value === 1;
  if (name === "rateWindowMs" || name === "groupRateWindowMs") return isCount(value) && value > 0 && value <= JOB_DELAY_MS_MAX;
  return isCount(value) || value === Number.POSITIVE_INFINITY;
}
