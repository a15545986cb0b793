/**
 * The commands of a queue beyond the basic ones: those of flows, and those on which BullMQ's backend is built. Most of the
 * latter carry `nowMs`, because BullMQ measures delays and stamps jobs with the caller's clock (decision 182).
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import type { CommandDeclarations, ResultBody } from "../../../core/kv/declarations/command-set.ts";
import {
  bytesField,
  choiceField,
  FLAG,
  integerField,
  LEASE,
  listField,
  u32Field,
  type Layout,
} from "../../../core/kv/declarations/layout.ts";
import { NARROW_RESULT_BYTES, WALL_MS_MAX } from "../../../core/limits.ts";
import {
  JOB_ERROR_BYTES_MAX,
  JOB_ID_BYTES_MAX,
  JOB_KEY_BYTES_MAX,
  JOB_METADATA_BYTES_MAX,
  JOB_PAYLOAD_BYTES_MAX,
  JOB_TEXT_BYTES_MAX,
} from "../limits.ts";
import * as fields from "./job-layouts.ts";
import { COUNT, COUNT_OR_INFINITY, DELAY, ID, JOB, NO_SETTINGS, OPTIONAL_SETTINGS, type NewJob } from "./job-layouts.ts";
import { decodeJobReference, JOB_REFERENCE_BYTES_MAX } from "./job-reference.ts";

/** The first byte of the name of a BullMQ job's deduplication key. It follows KEY_MODES. */
export const BULLMQ_KEY_MODE = 3;

/** The bits of `keyRules`, which are named after BullMQ's options. */
export const KEY_RULES = { extend: 1, replace: 2, reschedule: 4, keepLastIfActive: 8 } as const;

/**
 * What a child's failure does to its parent: nothing until the child is retried; it fails; it goes on once its other children
 * have ended, with or without a record of this one; it goes on at once. A policy's position is its encoding.
 */
export const FAILURE_POLICIES = ["wait", "failParent", "ignore", "detach", "continue"] as const;
export type FailurePolicy = (typeof FAILURE_POLICIES)[number];

/** With an empty `id`, the job gets the queue's next number. */
export interface ExtendedJob extends NewJob {
  /** BullMQ's options as JSON, which make it a job of BullMQ's. Otherwise it is empty, and `nowMs` is ignored. */
  readonly metadata: Uint8Array;
  readonly nowMs: number;
  readonly keyRules: number;
  readonly isLifo: boolean;
  /** Its delay then starts when its last child has ended. */
  readonly waitsForChildren: boolean;
  /** A job reference, or empty. A job that already has this ID becomes the child instead. */
  readonly parent: Uint8Array;
  readonly ifFailed: FailurePolicy;
  /** Whether the same transaction adds its parent, and releases that if it turns out to have no pending child. */
  readonly isParentNew: boolean;
}

/**
 * How a pulled job's run ends. "retry" and "backOff" use an attempt, and "delay" and "release" do not.
 * "unclaim" releases a job that has not started. A position is its encoding.
 */
const RUN_ENDINGS = ["complete", "fail", "retry", "backOff", "delay", "release", "waitForChildren", "unclaim"] as const;

export interface RunEnd {
  readonly id: Uint8Array;
  /** The lock and the fencing token of the run. Neither is checked if it is empty or 0. */
  readonly lock: Uint8Array;
  readonly token: number;
  readonly ending: (typeof RUN_ENDINGS)[number];
  readonly delayMs: number;
  readonly isLifo: boolean;
  /** The result, the error, or a reference to the only child to wait for. */
  readonly value: Uint8Array;
  readonly stack: Uint8Array;
  /** How many jobs of its final state to keep, and for how long. With a count of 0, only this job is removed. */
  readonly keepCount: number;
  readonly keepMs: number;
  /** Maximum number of jobs that are removed for their age. */
  readonly maxRemovals: number;
}

/** Ends a run, if there is one, and then claims at most one job unless that has failed. */
export interface Pull {
  readonly lease: string;
  readonly nowMs: number;
  readonly lock: Uint8Array;
  readonly lockMs: number;
  readonly workerName: Uint8Array;
  /** The worker's own limit on the queue's claims in a fixed window. The queue's rate limit takes precedence. */
  readonly rateMax: number;
  readonly rateWindowMs: number;
  readonly ends: readonly RunEnd[];
}

/** Moves a job of one of `lists` to the waiting ones. */
export interface Requeue {
  readonly id: Uint8Array;
  readonly lists: number;
  readonly nowMs: number;
  readonly isLifo: boolean;
  readonly resetsAttempts: boolean;
  readonly resetsStarts: boolean;
}

/**
 * Removes a job of one of `lists`, unless it is locked. A parent that has no pending child left is released. "clean" reports
 * no event, and removes such a parent instead if it is in the same queue.
 */
export interface Discard {
  readonly id: Uint8Array;
  readonly lists: number;
  readonly mode: "remove" | "clean";
}

type OfJob<Kind, Fields = unknown> = { readonly kind: Kind; readonly id: Uint8Array } & Fields;

export type ExtendedCommand = fields.WithSettings &
  (
    | ({ readonly kind: "addJob" } & ExtendedJob)
    | ({ readonly kind: "pull" } & Pull)
    | ({ readonly kind: "endRun"; readonly nowMs: number } & RunEnd)
    | ({ readonly kind: "requeue" } & Requeue)
    | ({ readonly kind: "discard" } & Discard)
    | OfJob<"extendLock", { readonly lock: Uint8Array; readonly lockMs: number }>
    /** Requeues an active job whose lock has expired. */
    | OfJob<"stall">
    | OfJob<"setData", { readonly payload: Uint8Array }>
    | OfJob<"setProgress", { readonly value: Uint8Array }>
    | OfJob<"setDelay", { readonly nowMs: number; readonly delayMs: number }>
    | OfJob<"setPriority", { readonly priority: number; readonly isLifo: boolean }>
    /** Appends the rows, and keeps the newest `maxRows`. */
    | OfJob<"log", { readonly rows: readonly { readonly text: Uint8Array }[]; readonly maxRows: number }>
    /** Ends the wait of a parent that has no pending child. */
    | OfJob<"releaseParent">
    | OfJob<"detachChild">
    /** With an ID, it removes the deduplication key only if that job holds it. */
    | OfJob<"removeKey", { readonly key: Uint8Array }>
    /** Fills the window of the rate limit for this long. 0 empties it. */
    | { readonly kind: "setLimiter"; readonly forMs: number }
    /** Reports an event of the application's. Like trimEvents, it changes no record (node/queue-event-log.ts). */
    | { readonly kind: "publish"; readonly value: Uint8Array }
    | { readonly kind: "trimEvents"; readonly maxCount: number }
    /** Like "delete", but also while the queue has workers and active jobs. It is "done" once nothing is left. */
    | { readonly kind: "obliterate" }
  );

export type AddJobCommand = ExtendedCommand & { readonly kind: "addJob" };

/** A status's position is its encoding. Only "done" has changed anything. */
export const STATUSES = [
  "done",
  "unchanged",
  "missing",
  "wrongState",
  "lockMissing",
  "lockMismatch",
  "pendingChildren",
  "failedChildren",
  "parentMissing",
  "canceled",
  "noSpace",
] as const;
export type OutcomeStatus = (typeof STATUSES)[number];

/** `u8 status | f64 number | bytes id | f64 token | bytes record | bytes payload` */
export interface Outcome {
  readonly status: OutcomeStatus;
  /** The number of rows in a log, or for how many milliseconds the rate limit holds. */
  readonly number: number;
  /** The job that was added, that has absorbed an add, or that was claimed. Otherwise it is empty. */
  readonly id: Uint8Array;
  readonly token: number;
  /** The claimed job's record and its separate payload. Both are empty if they do not fit, and must then be looked up. */
  readonly record: Uint8Array;
  readonly payload: Uint8Array;
}

/** An outcome never exceeds this, so that many commands share a log entry. Replicated. */
export const OUTCOME_BYTES_MAX: number = NARROW_RESULT_BYTES;
export const OUTCOME_FIXED_BYTES = 29;

export type ExtendedResults = Readonly<Record<ExtendedCommand["kind"], Outcome>>;

const reader = new ByteReader();

function decodeOutcome(view: DataView, at: number, length: number): Outcome | undefined {
  const status = STATUSES[reader.openAt(view, at, length).u8()];
  const outcome = {
    status: status!,
    number: reader.f64(),
    id: reader.bytes(),
    token: reader.f64(),
    record: reader.bytes(),
    payload: reader.bytes(),
  };
  return reader.close() && status !== undefined ? outcome : undefined;
}

const TIME = integerField(0, WALL_MS_MAX);
const LOCK = bytesField(0, JOB_ID_BYTES_MAX);
const KEY = bytesField(0, JOB_KEY_BYTES_MAX);
const TEXT = bytesField(0, JOB_TEXT_BYTES_MAX);

const RUN_END: Layout<RunEnd> = {
  id: ID,
  lock: LOCK,
  token: COUNT,
  ending: choiceField(RUN_ENDINGS),
  delayMs: DELAY,
  isLifo: FLAG,
  value: bytesField(0, JOB_PAYLOAD_BYTES_MAX),
  stack: TEXT,
  keepCount: COUNT_OR_INFINITY,
  keepMs: COUNT_OR_INFINITY,
  maxRemovals: COUNT,
};

function isRunEndValid({ ending, value }: RunEnd): boolean {
  return ending === "complete" || value.length <= JOB_ERROR_BYTES_MAX;
}

function isBullmqKey(key: Uint8Array): boolean {
  return key.length > 1 && key[0] === BULLMQ_KEY_MODE;
}

function isJobValid({ id, key, parent, metadata, waitsForChildren }: ExtendedJob): boolean {
  if (metadata.length === 0 && (id.length === 0 || key.length > 0)) return false;
  if (key.length > 0 && (!isBullmqKey(key) || parent.length > 0 || waitsForChildren)) return false;
  return parent.length === 0 || decodeJobReference(parent) !== undefined;
}

const CHANGE = {
  featureLevel: 1,
  result: (result: ResultBody) => (result.truncated ? undefined : result.decodeBody(decodeOutcome)),
  resultBytes: () => OUTCOME_BYTES_MAX,
  permissions: "write",
  growth: "none",
  countsTowardRate: true,
} as const;
const ofJob = (operation: string) => ({ operation, fields: { id: "job" } });

export const EXTENDED_COMMANDS: CommandDeclarations<ExtendedCommand, ExtendedResults> = {
  addJob: {
    ...CHANGE,
    code: 26,
    layout: {
      settings: OPTIONAL_SETTINGS,
      id: bytesField(0, JOB_ID_BYTES_MAX),
      key: KEY,
      keyWindowMs: DELAY,
      keyRules: u32Field(0, 15),
      nowMs: TIME,
      delayMs: DELAY,
      isLifo: FLAG,
      waitsForChildren: FLAG,
      parent: bytesField(0, JOB_REFERENCE_BYTES_MAX),
      ifFailed: choiceField(FAILURE_POLICIES),
      isParentNew: FLAG,
      metadata: bytesField(0, JOB_METADATA_BYTES_MAX),
      ...fields.templateLayout(JOB_PAYLOAD_BYTES_MAX),
    },
    isValid: isJobValid,
    linkedPrefix: ({ parent }) => decodeJobReference(parent)?.prefix,
    audit: ofJob("JobAdd"),
    growth: "record",
    inTxn: {
      accepts: ({ id }) => id.length > 0,
      idBytes: ({ key }) => (key.length > 0 ? JOB_ID_BYTES_MAX : 0),
      isExemptFromMaxOps: ({ key }) => key.length === 0,
    },
    isHot: true,
  },
  pull: {
    ...CHANGE,
    code: 27,
    layout: {
      settings: NO_SETTINGS,
      lease: LEASE,
      nowMs: TIME,
      lock: LOCK,
      lockMs: DELAY,
      workerName: LOCK,
      rateMax: COUNT_OR_INFINITY,
      rateWindowMs: DELAY,
      ends: listField(1, RUN_END),
    },
    isValid: ({ ends }) => ends.every(isRunEndValid),
    permissions: "readWrite",
    audit: { operation: "WorkerPull", fields: { lease: "lease" } },
    isHot: true,
  },
  endRun: {
    ...CHANGE,
    code: 28,
    layout: { settings: NO_SETTINGS, nowMs: TIME, ...RUN_END },
    isValid: isRunEndValid,
    permissions: "readWrite",
    audit: ofJob("JobReport"),
  },
  requeue: {
    ...CHANGE,
    code: 29,
    layout: { ...JOB, lists: u32Field(), nowMs: TIME, isLifo: FLAG, resetsAttempts: FLAG, resetsStarts: FLAG },
    audit: ofJob("JobRequeue"),
  },
  discard: {
    ...CHANGE,
    code: 30,
    layout: { ...JOB, lists: u32Field(), mode: choiceField(["remove", "clean"]) },
    audit: ofJob("JobRemove"),
    countsTowardRate: false,
    inTxn: { accepts: () => true, idBytes: () => 0 },
  },
  extendLock: {
    ...CHANGE,
    code: 31,
    layout: { ...JOB, lock: LOCK, lockMs: DELAY },
    audit: ofJob("JobLockExtend"),
    countsTowardRate: false,
  },
  stall: { ...CHANGE, code: 32, layout: JOB, audit: ofJob("JobStall") },
  setData: {
    ...CHANGE,
    code: 33,
    layout: { ...JOB, payload: bytesField(0, JOB_PAYLOAD_BYTES_MAX) },
    audit: ofJob("JobSetData"),
  },
  setProgress: { ...CHANGE, code: 34, layout: { ...JOB, value: TEXT }, audit: ofJob("JobProgress") },
  setDelay: { ...CHANGE, code: 35, layout: { ...JOB, nowMs: TIME, delayMs: DELAY }, audit: ofJob("JobSetDelay") },
  setPriority: {
    ...CHANGE,
    code: 36,
    layout: { ...JOB, priority: fields.PRIORITY, isLifo: FLAG },
    audit: ofJob("JobSetPriority"),
  },
  log: {
    ...CHANGE,
    code: 37,
    layout: { ...JOB, rows: listField(1, { text: bytesField(0, JOB_ERROR_BYTES_MAX) }), maxRows: COUNT_OR_INFINITY },
    audit: ofJob("JobLog"),
  },
  releaseParent: {
    ...CHANGE,
    code: 38,
    layout: JOB,
    audit: ofJob("JobRelease"),
    inTxn: { accepts: () => true, idBytes: () => 0, isExemptFromMaxOps: () => true },
  },
  detachChild: { ...CHANGE, code: 39, layout: JOB, audit: ofJob("JobDetach") },
  removeKey: {
    ...CHANGE,
    code: 40,
    layout: { settings: NO_SETTINGS, id: bytesField(0, JOB_ID_BYTES_MAX), key: KEY },
    isValid: ({ key }) => isBullmqKey(key),
    audit: ofJob("JobKeyRemove"),
  },
  setLimiter: { ...CHANGE, code: 41, layout: { settings: OPTIONAL_SETTINGS, forMs: DELAY }, audit: { operation: "QueueLimit" } },
  publish: { ...CHANGE, code: 42, layout: { settings: NO_SETTINGS, value: TEXT }, audit: { operation: "QueuePublish" } },
  trimEvents: {
    ...CHANGE,
    code: 43,
    layout: { settings: NO_SETTINGS, maxCount: COUNT },
    audit: { operation: "QueueTrimEvents" },
  },
  obliterate: {
    ...CHANGE,
    code: 44,
    layout: { settings: NO_SETTINGS },
    audit: { operation: "QueueDelete" },
    countsTowardRate: false,
  },
};

export function isExtendedCommand(command: { readonly kind: string }): command is ExtendedCommand {
  return command.kind in EXTENDED_COMMANDS;
}
