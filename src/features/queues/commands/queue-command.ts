/**
 * The commands of a queue. The state machine does not interpret options, payloads, results or errors. Policy, such as backoff,
 * stays in the clients.
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter } from "../../../core/bytes.ts";
import { UNVERSIONED_RECORD_OVERHEAD_BYTES, COMMAND_BYTES_MAX } from "../../../core/limits.ts";
import { readGroupLimits, writeGroupLimits, type GroupLimits } from "./queue-settings.ts";
import { EXTENDED_COMMANDS, type ExtendedCommand, type ExtendedResults } from "./extended-commands.ts";
import {
  COUNT,
  COUNT_OR_INFINITY,
  DELAY,
  ID,
  JOB,
  NO_SETTINGS,
  OPTIONAL_SETTINGS,
  settingsField,
  templateLayout,
  type JobTemplate,
  type NewJob,
  type WithSettings,
} from "./job-layouts.ts";
import {
  JOB_ID_BYTES_MAX,
  JOB_ERROR_BYTES_MAX,
  JOB_KEY_BYTES_MAX,
  JOB_PAYLOAD_BYTES_MAX,
  JOB_PROGRESS_BYTES_MAX,
  JOB_RESULT_BYTES_MAX,
  QUEUE_CLAIM_BYTES_MAX,
  QUEUE_CLAIM_BYTES_MIN,
  QUEUE_BATCH_JOBS_MAX,
  SCHEDULE_PAYLOAD_BYTES_MAX,
  SCHEDULE_TIMETABLE_BYTES_MAX,
  WORKER_INFO_BYTES_MAX,
} from "../limits.ts";
import type { RejectionDeclaration, ResultBody, CommandSetDeclaration } from "../../../core/kv/declarations/command-set.ts";
import {
  bytesField,
  u32Field,
  codecOf,
  FLAG,
  choiceField,
  LEASE,
  listField,
  type Layout,
} from "../../../core/kv/declarations/layout.ts";
import {
  readAckAndClaimResult,
  ACK_AND_CLAIM_FIXED_BYTES,
  type AckAndClaimResult,
  type AckResult,
} from "./ack-and-claim-result.ts";

/** A job's ID is the name of its schedule followed by an at sign and a time. Replicated. */
const SCHEDULE_NAME_BYTES_MAX = JOB_ID_BYTES_MAX - 32;
/** A mode's position is the first byte of the names of its deduplication keys. */
export const KEY_MODES = ["unique", "throttle", "debounce"] as const;
export type KeyMode = (typeof KEY_MODES)[number];

export type { JobTemplate, NewJob };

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

/**
 * How a run ends. "fail" retries the job after `delayMs` if it has attempts left, and "giveUp" never does. "release" and
 * "defer" requeue it without using an attempt, and "defer" counts how often that has happened.
 */
export type RunOutcome = "complete" | "fail" | "giveUp" | "release" | "defer";

/** An outcome's position is its encoding. */
const OUTCOMES: readonly RunOutcome[] = ["complete", "fail", "giveUp", "release", "defer"];

/** A worker's acknowledgment that a run has ended, with its outcome. */
export interface Ack {
  readonly id: Uint8Array;
  readonly token: number;
  readonly outcome: RunOutcome;
  readonly delayMs: number;
  /** The result or the error. A job that is given up without an error was not attempted. */
  readonly value: Uint8Array;
  readonly stack: Uint8Array;
}

export type RunReport = Ack & { readonly lease: string };
export type ProgressReport = Pick<RunReport, "lease" | "id" | "token" | "value">;

/**
 * Registers the worker that holds a lease. A worker numbers its commands, and one that arrives after a higher `serial` claims
 * nothing, so tokens ascend in the order in which the worker has asked for them. If it does not learn the outcome of an
 * ackAndClaim, it registers again. That fences the ackAndClaim, and requeues the jobs whose tokens are above `lastToken`.
 */
export interface WorkerRegistration {
  readonly lease: string;
  readonly serial: number;
  readonly lastToken: number;
  /** The worker is shutting down, so the end of its lease does not count against its jobs. */
  readonly isClosing: boolean;
  /** JSON that describes the worker to operators. */
  readonly info: Uint8Array;
}

/** Acknowledges runs, each with its own result, and then claims jobs. */
export interface AckAndClaim {
  readonly lease: string;
  readonly serial: number;
  readonly acks: readonly Ack[];
  readonly maxJobs: number;
  /** The size of the claims in the result. */
  readonly maxBytes: number;
  /** Claims from the jobs that may have crashed their workers, instead of from the others. */
  readonly wantsPoisonJobs: boolean;
}

export type QueueCommand = BaseCommand | ExtendedCommand;

/** The basic commands. */
export type BaseCommand = WithSettings &
  (
    | ({ readonly kind: "add" } & NewJob)
    | ({ readonly kind: "register" } & WorkerRegistration)
    | ({ readonly kind: "ackAndClaim" } & AckAndClaim)
    /** An ackAndClaim that only acknowledges one run, and returns the same result if it is repeated (report-receipts.ts). */
    | ({ readonly kind: "report" } & RunReport)
    /** Records whether the worker is known to have received its claims, the default. An unconfirmed claim uses no stall. */
    | { readonly kind: "confirm"; readonly lease: string; readonly isConfirmed: boolean }
    /** Like "retry", but it replaces the payload and discards the progress. */
    | { readonly kind: "retryEdited"; readonly id: Uint8Array; readonly payload: Uint8Array }
    | ({ readonly kind: "progress" } & ProgressReport)
    | { readonly kind: "retry"; readonly id: Uint8Array }
    | { readonly kind: "cancel"; readonly id: Uint8Array }
    | { readonly kind: "promote"; readonly id: Uint8Array }
    /** The job is removed only if the bit of its list is set in `lists`. */
    | { readonly kind: "remove"; readonly id: Uint8Array; readonly lists: number }
    | { readonly kind: "configureGroup"; readonly name: Uint8Array; readonly limits: Partial<GroupLimits> }
    /** 0 ends a pause. Any other duration, which may be Infinity, can only prolong one. */
    | { readonly kind: "pauseGroup"; readonly name: Uint8Array; readonly forMs: number }
    /** `definition` is the result of packScheduleDefinition(). */
    | { readonly kind: "upsertSchedule"; readonly name: Uint8Array; readonly definition: Uint8Array }
    | { readonly kind: "removeSchedule"; readonly name: Uint8Array }
    | { readonly kind: "pauseSchedule"; readonly name: Uint8Array; readonly isPaused: boolean }
    | { readonly kind: "runSchedule"; readonly name: Uint8Array; readonly jobId: Uint8Array }
    | ({ readonly kind: "advanceSchedule" } & ScheduleStep)
    | { readonly kind: "configure" }
    /** Removes a bounded number of jobs, and the queue once it has none. */
    | { readonly kind: "delete" }
  );

export type AddCommand = QueueCommand & { readonly kind: "add" };

/**
 * An add returns the ID of the job whose key has absorbed it, if any. An ackAndClaim returns null if its claims were too large.
 */
export interface QueueResults
  extends Readonly<Record<Exclude<BaseCommand["kind"], "add" | "ackAndClaim" | "report">, boolean>>, ExtendedResults {
  readonly add: true | Uint8Array;
  readonly ackAndClaim: AckAndClaimResult | null;
  readonly report: AckResult;
}

const DEFINITION = codecOf<ScheduleDefinition>({
  timetable: bytesField(0, SCHEDULE_TIMETABLE_BYTES_MAX),
  allowsOverlap: FLAG,
  job: codecOf(templateLayout(SCHEDULE_PAYLOAD_BYTES_MAX)),
});

const ACK: Layout<Ack> = {
  id: ID,
  token: COUNT,
  outcome: choiceField(OUTCOMES),
  delayMs: DELAY,
  value: bytesField(0, JOB_RESULT_BYTES_MAX),
  stack: bytesField(0, JOB_ERROR_BYTES_MAX),
};

function isAckValid({ outcome, value }: Ack): boolean {
  return outcome === "complete" || value.length <= JOB_ERROR_BYTES_MAX;
}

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
  | "jobScheduled";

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
      `the backlog of ${queue} is full: its jobs may take ${max} bytes, its share of the space for all queues, and one ` +
      "group a part of that; add workers, retry later or raise limits.maxDataBytes",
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
    describe: (queue) => `the job of ${queue} is the next of a BullMQ scheduler: call its removeJobScheduler() instead`,
  },
};

/** Its result is whether it had an effect. A full store admits it, so that it can be drained. */
const CHANGE = {
  result: ({ succeeded }: ResultBody) => succeeded,
  permissions: "write",
  growth: "none",
  countsTowardRate: true,
} as const;
const OF_JOB = { id: "job" };
const OF_WORKER = { lease: "lease" };
const OF_NAME = { name: "name" };

export const QUEUE_COMMANDS: CommandSetDeclaration<QueueCommand, QueueResults, QueueRejectionCode> = {
  opcode: 19,
  name: "queue",
  noun: "queue",
  overheadBytes: 2 * UNVERSIONED_RECORD_OVERHEAD_BYTES,
  rejections: QUEUE_REJECTIONS,
  commands: {
    ...EXTENDED_COMMANDS,
    add: {
      ...CHANGE,
      code: 0,
      featureLevel: 1,
      layout: {
        settings: OPTIONAL_SETTINGS,
        id: ID,
        key: bytesField(0, JOB_KEY_BYTES_MAX),
        keyWindowMs: DELAY,
        delayMs: DELAY,
        ...templateLayout(JOB_PAYLOAD_BYTES_MAX),
      },
      isValid: ({ key }) => key.length === 0 || (key.length > 1 && key[0]! < KEY_MODES.length),
      result: (result) => result.succeeded || result.body(),
      audit: { operation: "JobAdd", fields: OF_JOB },
      growth: "record",
      inTxn: { accepts: () => true, idBytes: ({ key }) => (key.length > 0 ? JOB_ID_BYTES_MAX : 0) },
      isHot: true,
      isRelayedUnchecked: true,
    },
    register: {
      ...CHANGE,
      code: 1,
      featureLevel: 1,
      layout: {
        settings: OPTIONAL_SETTINGS,
        lease: LEASE,
        serial: COUNT,
        lastToken: COUNT,
        isClosing: FLAG,
        info: bytesField(0, WORKER_INFO_BYTES_MAX),
      },
      audit: { operation: "WorkerRegister", fields: OF_WORKER },
      countsTowardRate: false,
    },
    ackAndClaim: {
      ...CHANGE,
      code: 2,
      featureLevel: 1,
      layout: {
        settings: NO_SETTINGS,
        lease: LEASE,
        serial: COUNT,
        maxJobs: u32Field(0, QUEUE_BATCH_JOBS_MAX),
        maxBytes: u32Field(0, QUEUE_CLAIM_BYTES_MAX),
        wantsPoisonJobs: FLAG,
        acks: listField(QUEUE_BATCH_JOBS_MAX, ACK),
      },
      isValid: ({ maxJobs, maxBytes, acks }) => (maxJobs === 0 || maxBytes >= QUEUE_CLAIM_BYTES_MIN) && acks.every(isAckValid),
      result: (result) => (result.truncated ? null : (readAckAndClaimResult(result.body()) ?? null)),
      resultBytes: ({ acks, maxJobs, maxBytes }) => ACK_AND_CLAIM_FIXED_BYTES + acks.length + (maxJobs && maxBytes),
      permissions: "readWrite",
      audit: { operation: "WorkerExchange", fields: OF_WORKER },
      inTxn: { accepts: ({ maxJobs, acks }) => maxJobs === 0 && acks.length === 1, idBytes: () => 0 },
      isHot: true,
    },
    report: {
      ...CHANGE,
      code: 23,
      featureLevel: 1,
      layout: { settings: NO_SETTINGS, lease: LEASE, ...ACK },
      isValid: isAckValid,
      result: (result) => (result.truncated ? undefined : readAckAndClaimResult(result.body())?.ackResults[0]),
      permissions: "readWrite",
      audit: { operation: "JobReport", fields: OF_JOB },
    },
    confirm: {
      ...CHANGE,
      code: 24,
      featureLevel: 1,
      layout: { settings: NO_SETTINGS, lease: LEASE, isConfirmed: FLAG },
      audit: { operation: "WorkerConfirm", fields: OF_WORKER },
      countsTowardRate: false,
    },
    retryEdited: {
      ...CHANGE,
      code: 25,
      featureLevel: 1,
      layout: { ...JOB, payload: bytesField(0, JOB_PAYLOAD_BYTES_MAX) },
      audit: { operation: "JobRetryEdited", fields: OF_JOB },
      growth: "record",
    },
    retry: { ...CHANGE, code: 3, featureLevel: 1, layout: JOB, audit: { operation: "JobRetry", fields: OF_JOB } },
    remove: {
      ...CHANGE,
      code: 4,
      featureLevel: 1,
      layout: { ...JOB, lists: u32Field() },
      audit: { operation: "JobRemove", fields: OF_JOB },
      countsTowardRate: false,
    },
    configure: {
      ...CHANGE,
      code: 5,
      featureLevel: 1,
      layout: { settings: settingsField((isPresent) => isPresent) },
      audit: { operation: "QueueConfigure" },
    },
    delete: {
      ...CHANGE,
      code: 6,
      featureLevel: 1,
      layout: { settings: NO_SETTINGS },
      audit: { operation: "QueueDelete" },
      countsTowardRate: false,
    },
    progress: {
      ...CHANGE,
      code: 7,
      featureLevel: 1,
      layout: { settings: NO_SETTINGS, lease: LEASE, id: ID, token: COUNT, value: bytesField(0, JOB_PROGRESS_BYTES_MAX) },
      audit: { operation: "JobProgress", fields: OF_JOB },
    },
    cancel: { ...CHANGE, code: 8, featureLevel: 1, layout: JOB, audit: { operation: "JobCancel", fields: OF_JOB } },
    promote: { ...CHANGE, code: 9, featureLevel: 1, layout: JOB, audit: { operation: "JobPromote", fields: OF_JOB } },
    configureGroup: {
      ...CHANGE,
      code: 10,
      featureLevel: 1,
      layout: { settings: OPTIONAL_SETTINGS, name: ID, limits: { read: readGroupLimits, write: writeGroupLimits } },
      audit: { operation: "GroupConfigure", fields: OF_NAME },
    },
    pauseGroup: {
      ...CHANGE,
      code: 11,
      featureLevel: 1,
      layout: { settings: OPTIONAL_SETTINGS, name: ID, forMs: COUNT_OR_INFINITY },
      audit: { operation: "GroupPause", fields: OF_NAME },
    },
    upsertSchedule: {
      ...CHANGE,
      code: 12,
      featureLevel: 1,
      layout: {
        settings: OPTIONAL_SETTINGS,
        name: bytesField(1, SCHEDULE_NAME_BYTES_MAX),
        definition: bytesField(0, COMMAND_BYTES_MAX),
      },
      isValid: ({ definition }) => decodeDefinition(definition) !== undefined,
      audit: { operation: "ScheduleUpsert", fields: OF_NAME },
      growth: "record",
    },
    removeSchedule: {
      ...CHANGE,
      code: 13,
      featureLevel: 1,
      layout: { settings: NO_SETTINGS, name: ID },
      audit: { operation: "ScheduleRemove", fields: OF_NAME },
    },
    advanceSchedule: {
      ...CHANGE,
      code: 14,
      featureLevel: 1,
      layout: {
        settings: NO_SETTINGS,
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
      code: 15,
      featureLevel: 1,
      layout: { settings: NO_SETTINGS, name: ID, isPaused: FLAG },
      audit: { operation: "SchedulePause", fields: OF_NAME },
    },
    runSchedule: {
      ...CHANGE,
      code: 16,
      featureLevel: 1,
      layout: { settings: NO_SETTINGS, name: ID, jobId: ID },
      audit: { operation: "ScheduleRun", fields: OF_NAME },
      growth: "record",
    },
  },
};

/**
 * Whether a short command can rewrite a large record, as all extended ones are assumed to. An entry admits a limited number of
 * those, to bound its memory.
 */
export const IS_REWRITING: Readonly<Record<BaseCommand["kind"], boolean>> = {
  report: false,
  confirm: false,
  retryEdited: true,
  progress: true,
  retry: true,
  cancel: true,
  promote: true,
  configureGroup: true,
  pauseGroup: true,
  advanceSchedule: true,
  pauseSchedule: true,
  runSchedule: true,
  add: false,
  register: false,
  ackAndClaim: false,
  remove: false,
  configure: false,
  delete: false,
  upsertSchedule: false,
  removeSchedule: false,
};

/** Returns whether the command creates its queue if that does not exist. Only such a command may carry settings. */
export function createsQueue(kind: QueueCommand["kind"]): boolean {
  return kind === "add" || QUEUE_COMMANDS.commands[kind].layout.settings !== NO_SETTINGS;
}

/** Returns whether the bit mask of a "remove" command selects this list. */
export function includesList(lists: number, list: number): boolean {
  return ((lists >>> list) & 1) === 1;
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
