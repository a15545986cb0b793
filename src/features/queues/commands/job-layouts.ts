/** The fields that several commands of a queue share. */
import {
  bytesField,
  integerField,
  u32Field,
  type Codec,
  type Layout,
  OPTIONAL_FLAG,
  choiceField,
  optionalField,
} from "../../../core/kv/declarations/layout.ts";
import { JOB_DELAY_MS_MAX, JOB_ID_BYTES_MAX, JOB_OPTIONS_BYTES_MAX, JOB_PRIORITY_MAX } from "../limits.ts";
import { readSettings, writeSettings, type StoredSettings, SETTINGS_BYTES_MAX } from "./queue-settings.ts";
import { ByteReader } from "../../../core/byte-reader.ts";
import type { CommandTraits, RecordDeclaration, ResultBody } from "../../../core/kv/declarations/command-set.ts";
import { WALL_MS_MAX } from "../../../core/limits.ts";

export interface JobTemplate {
  /** Empty if the job belongs to none. */
  readonly group: Uint8Array;
  readonly options: Uint8Array;
  readonly payload: Uint8Array;
  readonly priority: number;
  readonly maxAttempts: number;
  readonly maxStalls: number;
}

/** The fields of the commands that create their queue if it does not exist. */
export interface QueueOpening {
  /** Changes that the application has asked for. */
  readonly settings?: Partial<StoredSettings> | undefined;
  /** The result of packSettings(). These take the place of the defaults in a new queue, and never change an existing one. */
  readonly initialSettings?: Uint8Array | undefined;
  /** The queue reports events from now on (queue-events.ts). They cost time and memory, so it does not until someone asks. */
  readonly wantsEvents?: boolean | undefined;
}

export interface CallerClock {
  /** The caller's wall clock, which then stamps the jobs and measures their delays instead of the cluster's. */
  readonly nowMs?: number | undefined;
}

/**
 * Where a job goes among those of its priority. Without a placement, a job that has waited before regains its position.
 * "frontIfPlain" is the back for a job with a priority. "delayed" is the back, by way of the delayed jobs even without a delay.
 */
const PLACEMENTS = ["back", "front", "frontIfPlain", "delayed"] as const;
export type JobPlacement = (typeof PLACEMENTS)[number];

export const OPENING: Layout<QueueOpening> = {
  settings: optionalField({ read: readSettings, write: writeSettings }),
  initialSettings: optionalField(bytesField(0, SETTINGS_BYTES_MAX)),
  wantsEvents: OPTIONAL_FLAG,
};
export const CALLER_TIME: Codec<number | undefined> = optionalField(integerField(0, WALL_MS_MAX));
export const PLACEMENT: Codec<JobPlacement | undefined> = optionalField(choiceField(PLACEMENTS));
export const ID_OR_EMPTY: Codec<Uint8Array> = bytesField(0, JOB_ID_BYTES_MAX);
export const ID: Codec<Uint8Array> = bytesField(1, JOB_ID_BYTES_MAX);
export const COUNT: Codec<number> = integerField(0);
export const COUNT_OR_INFINITY: Codec<number> = integerField(0, Number.POSITIVE_INFINITY);
export const DELAY: Codec<number> = integerField(0, JOB_DELAY_MS_MAX);
const SIGNED_PRIORITY = integerField(-JOB_PRIORITY_MAX, JOB_PRIORITY_MAX);
/** Negative zero would be stored with other bytes. */
export const PRIORITY: Codec<number> = { ...SIGNED_PRIORITY, read: (reader) => SIGNED_PRIORITY.read(reader) | 0 };

type SharedTraits = "featureLevel" | "result" | "permissions" | "growth" | "countsTowardRate";

/** What most commands declare. The result is whether it had an effect. A full store admits it, so that it can be drained. */
export const CHANGE: Pick<RecordDeclaration<unknown, boolean>, SharedTraits> = {
  featureLevel: 1,
  result: ({ succeeded }) => succeeded,
  permissions: "write",
  growth: "none",
  countsTowardRate: true,
};

/** Returns the decoder of a result whose body has this codec. */
export function typedResult<T>(codec: Codec<T>): (result: ResultBody) => T | undefined {
  const reader = new ByteReader();
  const decode = (view: DataView, at: number, length: number): T | undefined => {
    const value = codec.read(reader.openAt(view, at, length));
    return reader.close() ? value : undefined;
  };
  return (result) => (result.truncated ? undefined : result.decodeBody(decode));
}

export function auditOfJob(operation: string): CommandTraits["audit"] {
  return { operation, fields: { id: "job" } };
}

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
