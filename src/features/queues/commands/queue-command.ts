/**
 * The commands of a queue. The state machine does not interpret options, payloads, results or errors. Policy, such as backoff,
 * stays in the clients.
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter } from "../../../core/bytes.ts";
import { UNVERSIONED_RECORD_OVERHEAD_BYTES, COMMAND_BYTES_MAX } from "../../../core/limits.ts";
import { readGroupLimits, writeGroupLimits, type GroupLimits } from "./queue-settings.ts";
import {
  COUNT,
  COUNT_OR_INFINITY,
  ID,
  templateLayout,
  type JobTemplate,
  CHANGE,
  OPENING,
  type QueueOpening,
} from "./job-layouts.ts";
import { JOB_ID_BYTES_MAX, SCHEDULE_PAYLOAD_BYTES_MAX, SCHEDULE_TIMETABLE_BYTES_MAX, JOB_TEXT_BYTES_MAX } from "../limits.ts";
import type { RejectionDeclaration, CommandSetDeclaration } from "../../../core/kv/declarations/command-set.ts";
import { bytesField, codecOf, FLAG, OPTIONAL_FLAG, integerField, optionalField } from "../../../core/kv/declarations/layout.ts";
import { JOB_COMMANDS, type JobCommand, type JobResults, type Removal } from "./job-commands.ts";
import { IMPORT_COMMANDS, type ImportCommand } from "./import-commands.ts";
import { RUN_COMMANDS, type RunCommand, type RunResults } from "./run-commands.ts";

/** A job's ID is the name of its schedule followed by an at sign and a time. Replicated. */
const SCHEDULE_NAME_BYTES_MAX = JOB_ID_BYTES_MAX - 32;

export interface ScheduleDefinition {
  /** JSON, which only the leader interprets. */
  readonly timetable: Uint8Array;
  /** Whether an occurrence adds a job although the previous one has not finished. */
  readonly allowsOverlap: boolean;
  readonly job: JobTemplate;
}

/**
 * Adds the job of the occurrence at `handledUntil` unless `jobId` is empty. It has no effect if the schedule has changed, or is
 * further ahead.
 */
export interface ScheduleStep {
  readonly name: Uint8Array;
  readonly version: number;
  readonly jobId: Uint8Array;
  readonly handledUntil: number;
  readonly dueAt: number;
  /** Whether the step passes over an occurrence. */
  readonly hasMissed: boolean;
}

export type ScheduleCommand =
  /** `definition` is the result of packScheduleDefinition(). */
  | ({ readonly kind: "upsertSchedule"; readonly name: Uint8Array; readonly definition: Uint8Array } & QueueOpening)
  | { readonly kind: "removeSchedule"; readonly name: Uint8Array }
  | { readonly kind: "pauseSchedule"; readonly name: Uint8Array; readonly isPaused: boolean }
  | { readonly kind: "runSchedule"; readonly name: Uint8Array; readonly jobId: Uint8Array }
  | ({ readonly kind: "advanceSchedule" } & ScheduleStep);

export type GroupCommand = QueueOpening &
  (
    | { readonly kind: "configureGroup"; readonly name: Uint8Array; readonly limits: Partial<GroupLimits> }
    /** 0 ends a pause. Any other duration, which may be Infinity, can only prolong one. */
    | { readonly kind: "pauseGroup"; readonly name: Uint8Array; readonly forMs: number }
  );

/** These change no record, and their queue need not exist (node/queue-event-log.ts). */
export type EventCommand =
  | { readonly kind: "publish"; readonly value: Uint8Array }
  | { readonly kind: "trimEvents"; readonly maxCount: number };

/** Removes a bounded number of records, and the queue once it has none. Its result is whether it is complete. */
export interface QueueDeletion extends Pick<QueueOpening, "initialSettings">, Pick<Removal, "releasesParent"> {
  /** It is admitted although the queue has workers. They remain, in a queue that starts over with `initialSettings`. */
  readonly isForced?: boolean | undefined;
}

type QueueWideCommand =
  | ScheduleCommand
  | GroupCommand
  | EventCommand
  | ImportCommand
  /** Later jobs get numbers above `reservedNumbers`. */
  | ({ readonly kind: "configure"; readonly reservedNumbers?: number | undefined } & QueueOpening)
  | ({ readonly kind: "delete" } & QueueDeletion);

export type QueueCommand = JobCommand | RunCommand | QueueWideCommand;

export interface QueueResults extends JobResults, RunResults, Readonly<Record<QueueWideCommand["kind"], boolean>> {}

const DEFINITION = codecOf<ScheduleDefinition>({
  timetable: bytesField(0, SCHEDULE_TIMETABLE_BYTES_MAX),
  allowsOverlap: FLAG,
  job: codecOf(templateLayout(SCHEDULE_PAYLOAD_BYTES_MAX)),
});

export type QueueRejectionCode =
  | "maxBacklog"
  | "queueShare"
  | "storeCrowded"
  | "claimLost"
  | "jobActive"
  | "queueHasWorkers"
  | "jobCanceled"
  | "jobSuperseded"
  | "entryFull"
  | "parentMissing"
  | "parentTaken"
  | "jobScheduled"
  | "txnTooCostly";

const QUEUE_REJECTIONS: Readonly<Record<QueueRejectionCode, RejectionDeclaration>> = {
  maxBacklog: {
    number: 53,
    limit: "maxBacklog",
    describe: (queue, max) =>
      `the backlog of ${queue} is full: it has reached ${max} jobs, or this group its share of them; add workers, ` +
      "retry later or raise maxBacklog",
  },
  queueShare: {
    number: 54,
    limit: "queueBytes",
    describe: (queue, max) =>
      `the backlog of ${queue} is full: its jobs may take ${max} bytes, its share of the space for all queues; ` +
      "add workers, retry later or raise limits.maxDataBytes",
  },
  storeCrowded: {
    number: 55,
    limit: "storeBytes",
    describe: (queue, max) =>
      `the backlog of ${queue} is full: its jobs may take only ${max} bytes, because other data takes most of the ` +
      "storage quota: sessions, other queues, or keys and their indexes; delete some, or raise limits.maxDataBytes",
  },
  claimLost: { number: 56, reason: "claimLost", describe: (queue) => `this attempt no longer owns its job of ${queue}` },
  jobActive: {
    number: 57,
    reason: "active",
    describe: (queue) => `the job of ${queue} is active: cancel it, or wait until it has ended`,
  },
  queueHasWorkers: { number: 58, reason: "hasWorkers", describe: (queue) => `${queue} has workers: close them first` },
  jobCanceled: { number: 59, reason: "jobCanceled", describe: (queue) => `the job of ${queue} has been canceled` },
  jobSuperseded: {
    number: 60,
    reason: "superseded",
    describe: (queue) => `a newer job of ${queue} has taken this job's key: add a new job instead`,
  },
  entryFull: {
    number: 61,
    limit: "entryBytes",
    isTransient: true,
    describe: () => "too many large jobs were changed at once: retry the call",
  },
  parentMissing: { number: 62, reason: "parentMissing", describe: (queue) => `the parent of a job of ${queue} does not exist` },
  parentTaken: {
    number: 63,
    reason: "parentTaken",
    describe: (queue) => `a job of ${queue} with this ID exists, and has another parent: choose another ID`,
  },
  jobScheduled: {
    number: 64,
    reason: "scheduled",
    describe: (queue) => `the job of ${queue} is the next of a job scheduler: call removeJobScheduler() instead`,
  },
  txnTooCostly: {
    number: 65,
    reason: "tooCostly",
    describe: (_, max) =>
      `this flow or transaction could rewrite more than ${max} bytes of existing jobs: name each job once, or split it`,
  },
};

/** It leaves more numbers than a queue can ever use. */
const RESERVED_NUMBERS = integerField(0, 2 ** 50);
const OF_NAME = { name: "name" };

export const QUEUE_COMMANDS: CommandSetDeclaration<QueueCommand, QueueResults, QueueRejectionCode> = {
  opcode: 19,
  name: "queue",
  noun: "queue",
  overheadBytes: 2 * UNVERSIONED_RECORD_OVERHEAD_BYTES,
  rejections: QUEUE_REJECTIONS,
  commands: {
    ...JOB_COMMANDS,
    ...RUN_COMMANDS,
    ...IMPORT_COMMANDS,
    configure: {
      ...CHANGE,
      code: 16,
      layout: { ...OPENING, reservedNumbers: optionalField(RESERVED_NUMBERS) },
      audit: { operation: "QueueConfigure" },
    },
    delete: {
      ...CHANGE,
      code: 17,
      layout: { isForced: OPTIONAL_FLAG, releasesParent: OPTIONAL_FLAG, initialSettings: OPENING.initialSettings },
      audit: { operation: "QueueDelete" },
      countsTowardRate: false,
    },
    publish: { ...CHANGE, code: 18, layout: { value: bytesField(0, JOB_TEXT_BYTES_MAX) }, audit: { operation: "QueuePublish" } },
    trimEvents: { ...CHANGE, code: 19, layout: { maxCount: COUNT }, audit: { operation: "QueueTrimEvents" } },
    configureGroup: {
      ...CHANGE,
      code: 20,
      layout: { ...OPENING, name: ID, limits: { read: readGroupLimits, write: writeGroupLimits } },
      audit: { operation: "GroupConfigure", fields: OF_NAME },
    },
    pauseGroup: {
      ...CHANGE,
      code: 21,
      layout: { ...OPENING, name: ID, forMs: COUNT_OR_INFINITY },
      audit: { operation: "GroupPause", fields: OF_NAME },
    },
    upsertSchedule: {
      ...CHANGE,
      code: 22,
      layout: {
        ...OPENING,
        name: bytesField(1, SCHEDULE_NAME_BYTES_MAX),
        definition: bytesField(0, COMMAND_BYTES_MAX),
      },
      isValid: ({ definition }) => decodeDefinition(definition) !== undefined,
      audit: { operation: "ScheduleUpsert", fields: OF_NAME },
      growth: "record",
    },
    removeSchedule: {
      ...CHANGE,
      code: 23,
      layout: { name: ID },
      audit: { operation: "ScheduleRemove", fields: OF_NAME },
    },
    advanceSchedule: {
      ...CHANGE,
      code: 24,
      layout: {
        name: ID,
        version: COUNT,
        jobId: bytesField(0, JOB_ID_BYTES_MAX),
        handledUntil: COUNT,
        dueAt: COUNT_OR_INFINITY,
        hasMissed: FLAG,
      },
      // Only the leader has a reason to send it.
      permissions: "admin",
      audit: { operation: "ScheduleAdvance", fields: OF_NAME },
    },
    pauseSchedule: {
      ...CHANGE,
      code: 25,
      layout: { name: ID, isPaused: FLAG },
      audit: { operation: "SchedulePause", fields: OF_NAME },
    },
    runSchedule: {
      ...CHANGE,
      code: 26,
      layout: { name: ID, jobId: ID },
      audit: { operation: "ScheduleRun", fields: OF_NAME },
      growth: "record",
    },
  },
};

export type OpeningCommand = Extract<
  QueueCommand,
  { readonly kind: "add" | "register" | "holdClaims" | "configure" | "upsertSchedule" | GroupCommand["kind"] }
>;

/** Returns whether the command creates its queue if that does not exist. */
export function opensQueue(command: QueueCommand): command is OpeningCommand {
  return command.kind === "add" || "settings" in QUEUE_COMMANDS.commands[command.kind].layout;
}

export function packScheduleDefinition(definition: ScheduleDefinition): Uint8Array {
  const writer = new ByteWriter();
  DEFINITION.write(writer, definition);
  return writer.take();
}

/** Returns undefined if the bytes are malformed. */
export function decodeDefinition(bytes: Uint8Array): ScheduleDefinition | undefined {
  const reader = new ByteReader().open(bytes);
  const definition = DEFINITION.read(reader);
  return reader.close() ? definition : undefined;
}
