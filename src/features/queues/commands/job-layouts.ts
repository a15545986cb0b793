/** The fields that several commands of a queue share. */
import { bytesField, integerField, u32Field, type Codec, type Layout } from "../../../core/kv/declarations/layout.ts";
import { JOB_DELAY_MS_MAX, JOB_ID_BYTES_MAX, JOB_OPTIONS_BYTES_MAX, JOB_PRIORITY_MAX } from "../limits.ts";
import { readSettings, writeSettings, type StoredSettings } from "./queue-settings.ts";

export interface JobTemplate {
  /** Empty if the job belongs to none. */
  readonly group: Uint8Array;
  readonly options: Uint8Array;
  readonly payload: Uint8Array;
  readonly priority: number;
  readonly maxAttempts: number;
  readonly maxStalls: number;
}

export interface NewJob extends JobTemplate {
  readonly id: Uint8Array;
  /** The name of its deduplication key (deduplication-keys.ts), or empty. */
  readonly key: Uint8Array;
  /** For how long after this add its key may absorb later ones: a throttle drops them, and a debounce is postponed by them. */
  readonly keyWindowMs: number;
  readonly delayMs: number;
}

/** Every command has this field. */
export interface WithSettings {
  readonly settings?: Partial<StoredSettings> | undefined;
}

/** `u8 1` and an f64 per setting, which is NaN if it is unchanged, or else `u8 0`. */
export function settingsField(isValid: (isPresent: boolean) => boolean): Codec<WithSettings["settings"]> {
  return {
    read(reader) {
      const settings = reader.flag() ? readSettings(reader) : undefined;
      reader.check(isValid(settings !== undefined));
      return settings;
    },
    write(writer, settings) {
      writer.u8(Number(settings !== undefined));
      if (settings !== undefined) writeSettings(writer, settings);
    },
  };
}

export const OPTIONAL_SETTINGS: Codec<WithSettings["settings"]> = settingsField(() => true);
/** A full store admits the commands that cannot create a queue, so they must not change one either. */
export const NO_SETTINGS: Codec<WithSettings["settings"]> = settingsField((isPresent) => !isPresent);
export const ID: Codec<Uint8Array> = bytesField(1, JOB_ID_BYTES_MAX);
export const COUNT: Codec<number> = integerField(0);
export const COUNT_OR_INFINITY: Codec<number> = integerField(0, Number.POSITIVE_INFINITY);
export const DELAY: Codec<number> = integerField(0, JOB_DELAY_MS_MAX);
const SIGNED_PRIORITY = integerField(-JOB_PRIORITY_MAX, JOB_PRIORITY_MAX);
/** Negative zero would be stored with other bytes. */
export const PRIORITY: Codec<number> = { ...SIGNED_PRIORITY, read: (reader) => SIGNED_PRIORITY.read(reader) | 0 };
export const JOB: Layout<WithSettings & Pick<NewJob, "id">> = { settings: NO_SETTINGS, id: ID };

export function templateLayout(maxPayloadBytes: number): Layout<JobTemplate> {
  return {
    group: bytesField(0, JOB_ID_BYTES_MAX),
    options: bytesField(0, JOB_OPTIONS_BYTES_MAX),
    payload: bytesField(0, maxPayloadBytes),
    priority: PRIORITY,
    maxAttempts: u32Field(1),
    maxStalls: u32Field(),
  };
}
