/** The commands that add, change and remove one job. */
import { EMPTY_BYTES } from "../../../core/bytes.ts";
import type { CommandDeclarations } from "../../../core/kv/declarations/command-set.ts";
import {
  type Codec,
  FLAG,
  LEASE,
  OPTIONAL_FLAG,
  bytesField,
  choiceField,
  codecOf,
  optionalField,
  u32Field,
} from "../../../core/kv/declarations/layout.ts";
import {
  JOB_ID_BYTES_MAX,
  JOB_KEY_BYTES_MAX,
  JOB_LOG_ROW_BYTES_MAX,
  JOB_METADATA_BYTES_MAX,
  JOB_PAYLOAD_BYTES_MAX,
  JOB_PROGRESS_BYTES_MAX,
} from "../limits.ts";
import {
  CALLER_TIME,
  CHANGE,
  COUNT,
  COUNT_OR_INFINITY,
  type CallerClock,
  DELAY,
  ID,
  ID_OR_EMPTY,
  type JobTemplate,
  OPENING,
  PLACEMENT,
  PRIORITY,
  type JobPlacement,
  type QueueOpening,
  auditOfJob,
  typedResult,
  templateLayout,
} from "./job-layouts.ts";
import { JOB_REFERENCE_BYTES_MAX, decodeJobReference } from "./job-reference.ts";

/** A mode's position is the first byte of the names of its deduplication keys (deduplication-keys.ts). */
export const KEY_MODES = ["unique", "throttle", "debounce", "custom"] as const;
export type KeyMode = (typeof KEY_MODES)[number];

/** The bits of `keyRules`, which say what an add does if another job holds its custom key. */
export const KEY_RULES = {
  /** It starts the key's window again. */
  extend: 1,
  /** It takes the place of a delayed holder. */
  replace: 2,
  /** It gives a delayed holder its own delay. */
  reschedule: 4,
  /** It becomes the successor of a running holder. The key then has no window. */
  keepLastIfActive: 8,
} as const;

/**
 * What a child's failure does to its parent: nothing until the child is retried; it fails; it goes on once its other children
 * have ended, with or without a record of this one; it goes on at once. A policy's position is its encoding.
 */
export const FAILURE_POLICIES = ["wait", "failParent", "ignore", "detach", "continue"] as const;
export type FailurePolicy = (typeof FAILURE_POLICIES)[number];

/** "ignored" is a failure that its parent tolerates. A state's position is its encoding. */
export const CHILD_STATES = ["pending", "completed", "ignored", "failed"] as const;
export type ChildState = (typeof CHILD_STATES)[number];

export interface ParentLink {
  readonly reference: Uint8Array;
  readonly ifFailed: FailurePolicy;
  /** Whether the same transaction adds the parent, so that it need not exist yet. */
  readonly isNew: boolean;
}

export interface NewJob extends JobTemplate, CallerClock {
  /** If it is empty, the job's number becomes its ID. */
  readonly id: Uint8Array;
  /** Whether the add takes the queue's next number, which it does even if it has an ID or is a duplicate. */
  readonly isNumbered?: boolean | undefined;
  /** The name of its deduplication key, or empty. */
  readonly key: Uint8Array;
  /** For how long after this add its key may absorb later ones: a throttle drops them, and a debounce is postponed by them. */
  readonly keyWindowMs: number;
  readonly keyRules?: number | undefined;
  readonly delayMs: number;
  readonly placement?: JobPlacement | undefined;
  /** What a library stores with the job. */
  readonly metadata?: Uint8Array | undefined;
  /** Otherwise a large payload is dropped when the job completes. */
  readonly keepsPayload?: boolean | undefined;
  /** Set if its worker adds the next job of a series. It cannot be dropped before it has started, which would end the series. */
  readonly isPinned?: boolean | undefined;
  /** Its delay then starts when its last child has ended. */
  readonly waitsForChildren?: boolean | undefined;
  /** A job that already has this ID becomes the child instead. */
  readonly parent?: ParentLink | undefined;
}

/** Selects a job, but only while the bit of its list is set in `lists`. */
interface JobSelection {
  readonly id: Uint8Array;
  readonly lists: number;
  /** The sequence number of a listing. A job that has taken its position since then counts as being in the wrong state. */
  readonly enteredBy?: number | undefined;
}

/** Makes a delayed or finished job wait for a worker. A successor only loses its delay. */
export interface Requeue extends JobSelection, CallerClock {
  readonly placement?: JobPlacement | undefined;
  readonly resetsAttempts?: boolean | undefined;
  readonly resetsStarts?: boolean | undefined;
  /** A finished job forgets all of its runs, and depends on its children again. */
  readonly startsOver?: boolean | undefined;
  /** Replaces the payload. That discards the progress, which is a checkpoint of the old one. */
  readonly payload?: Uint8Array | undefined;
}

/** Removes a job. It is rejected while a worker owns the job. */
export interface Removal extends JobSelection {
  /** A parent that waits for the job goes on without it. Otherwise that fails. */
  readonly releasesParent?: boolean | undefined;
  /** Also removes the ancestors in this queue that wait for nothing else. */
  readonly includesAncestors?: boolean | undefined;
  readonly ignoresPin?: boolean | undefined;
  /** It reports no event. */
  readonly isSilent?: boolean | undefined;
}

/** Changes the fields that are present, or none of them. */
export interface JobUpdate extends CallerClock {
  readonly id: Uint8Array;
  readonly payload?: Uint8Array | undefined;
  /** A waiting job then moves to `placement`. */
  readonly priority?: number | undefined;
  readonly placement?: JobPlacement | undefined;
  /** Only for a delayed job. */
  readonly delayMs?: number | undefined;
}

/** With a lease, it is rejected unless that worker's run with this fencing token still owns the job. */
export interface ProgressReport {
  readonly id: Uint8Array;
  readonly lease?: string | undefined;
  readonly token?: number | undefined;
  readonly value: Uint8Array;
}

/** Appends the row, if there is one, and keeps the newest `maxRows`. */
export interface LogChange {
  readonly id: Uint8Array;
  readonly row?: Uint8Array | undefined;
  readonly maxRows: number;
}

export type AddCommand = { readonly kind: "add" } & NewJob & QueueOpening;

/** The commands whose result is a JobStatus. */
export type JobChange =
  | ({ readonly kind: "requeue" } & Requeue)
  | ({ readonly kind: "remove" } & Removal)
  | ({ readonly kind: "update" } & JobUpdate)
  | ({ readonly kind: "progress" } & ProgressReport)
  | { readonly kind: "cancel"; readonly id: Uint8Array }
  /** Makes the job's parent forget it, if it is pending. */
  | { readonly kind: "detach"; readonly id: Uint8Array };

export type JobCommand =
  | AddCommand
  | JobChange
  | ({ readonly kind: "log" } & LogChange)
  /** Unless `id` is empty, it removes the custom key only if that job holds it. */
  | { readonly kind: "removeKey"; readonly id: Uint8Array; readonly key: Uint8Array };

/** A status's position is its encoding. Only "done" has changed anything. */
const JOB_STATUSES = ["done", "unchanged", "missing", "wrongState", "parentMissing", "noSpace"] as const;
export type JobStatus = (typeof JOB_STATUSES)[number];

export interface AddedJob {
  readonly isAdded: boolean;
  /** The job's number, or the ID of the job whose key has absorbed the add. It is empty if the command's own ID applies. */
  readonly id: Uint8Array;
}

export interface LogResult {
  readonly status: JobStatus;
  readonly rows: number;
  /** Whether the log has lost rows to its size limit that `maxRows` would have kept. With "noSpace", whether it is full. */
  readonly isTruncated: boolean;
}

export interface JobResults extends Readonly<Record<JobChange["kind"], JobStatus>> {
  readonly add: AddedJob;
  readonly log: LogResult;
  readonly removeKey: boolean;
}

export const JOB_STATUS: Codec<JobStatus> = choiceField(JOB_STATUSES);
export const LOG_RESULT: Codec<LogResult> = codecOf<LogResult>({ status: JOB_STATUS, rows: COUNT, isTruncated: FLAG });

const KEY = bytesField(0, JOB_KEY_BYTES_MAX);
const NEW_PAYLOAD = optionalField(bytesField(0, JOB_PAYLOAD_BYTES_MAX));
const PARENT_LINK = codecOf<ParentLink>({
  reference: bytesField(1, JOB_REFERENCE_BYTES_MAX),
  ifFailed: choiceField(FAILURE_POLICIES),
  isNew: FLAG,
});
const JOB_CHANGE = { ...CHANGE, result: typedResult(JOB_STATUS) };

/** Returns undefined if the name is empty or malformed. */
export function modeOf(key: Uint8Array): KeyMode | undefined {
  return key.length < 2 ? undefined : KEY_MODES[key[0]!];
}

/** Returns whether a bit mask of lists selects this one. */
export function includesList(lists: number, list: number): boolean {
  return ((lists >>> list) & 1) === 1;
}

function isJobValid({ id, isNumbered, key, keyRules, parent, waitsForChildren }: NewJob): boolean {
  if (id.length === 0 && !isNumbered) return false;
  if (keyRules !== undefined && modeOf(key) !== "custom") return false;
  if (key.length > 0) return modeOf(key) !== undefined && parent === undefined && !waitsForChildren;
  return parent === undefined || decodeJobReference(parent.reference) !== undefined;
}

function viewBody(view: DataView, at: number, length: number): Uint8Array {
  return length === 0 ? EMPTY_BYTES : new Uint8Array(view.buffer, view.byteOffset + at, length);
}

export const JOB_COMMANDS: CommandDeclarations<JobCommand, JobResults> = {
  add: {
    ...CHANGE,
    code: 0,
    layout: {
      ...OPENING,
      id: ID_OR_EMPTY,
      isNumbered: OPTIONAL_FLAG,
      nowMs: CALLER_TIME,
      key: KEY,
      keyWindowMs: DELAY,
      keyRules: optionalField(u32Field(0, 15)),
      delayMs: DELAY,
      placement: PLACEMENT,
      metadata: optionalField(bytesField(0, JOB_METADATA_BYTES_MAX)),
      keepsPayload: OPTIONAL_FLAG,
      isPinned: OPTIONAL_FLAG,
      waitsForChildren: OPTIONAL_FLAG,
      parent: optionalField(PARENT_LINK),
      ...templateLayout(JOB_PAYLOAD_BYTES_MAX),
    },
    isValid: isJobValid,
    result: (result) => (result.truncated ? undefined : { isAdded: result.succeeded, id: result.decodeBody(viewBody) }),
    linkedPrefix: ({ parent }) => parent && decodeJobReference(parent.reference)?.prefix,
    audit: auditOfJob("JobAdd"),
    growth: "record",
    inTxn: {
      accepts: ({ id }) => id.length > 0,
      idBytes: ({ key }) => (key.length > 0 ? JOB_ID_BYTES_MAX : 0),
      isExemptFromMaxOps: ({ key }) => key.length === 0,
    },
    isHot: true,
    isRelayedUnchecked: true,
  },
  requeue: {
    ...JOB_CHANGE,
    code: 1,
    layout: {
      id: ID,
      lists: u32Field(),
      enteredBy: optionalField(COUNT),
      nowMs: CALLER_TIME,
      placement: PLACEMENT,
      resetsAttempts: OPTIONAL_FLAG,
      resetsStarts: OPTIONAL_FLAG,
      startsOver: OPTIONAL_FLAG,
      payload: NEW_PAYLOAD,
    },
    audit: auditOfJob("JobRequeue"),
  },
  remove: {
    ...JOB_CHANGE,
    code: 2,
    layout: {
      id: ID,
      lists: u32Field(),
      enteredBy: optionalField(COUNT),
      releasesParent: OPTIONAL_FLAG,
      includesAncestors: OPTIONAL_FLAG,
      ignoresPin: OPTIONAL_FLAG,
      isSilent: OPTIONAL_FLAG,
    },
    audit: auditOfJob("JobRemove"),
    countsTowardRate: false,
    inTxn: { accepts: ({ includesAncestors }) => !includesAncestors, idBytes: () => 0 },
  },
  update: {
    ...JOB_CHANGE,
    code: 3,
    layout: {
      id: ID,
      nowMs: CALLER_TIME,
      payload: NEW_PAYLOAD,
      priority: optionalField(PRIORITY),
      placement: PLACEMENT,
      delayMs: optionalField(DELAY),
    },
    isValid: ({ placement }) => placement !== "delayed",
    audit: auditOfJob("JobUpdate"),
  },
  progress: {
    ...JOB_CHANGE,
    code: 4,
    layout: { id: ID, lease: optionalField(LEASE), token: optionalField(COUNT), value: bytesField(0, JOB_PROGRESS_BYTES_MAX) },
    audit: auditOfJob("JobProgress"),
  },
  cancel: { ...JOB_CHANGE, code: 5, layout: { id: ID }, audit: auditOfJob("JobCancel") },
  detach: { ...JOB_CHANGE, code: 6, layout: { id: ID }, audit: auditOfJob("JobDetach") },
  log: {
    ...CHANGE,
    code: 7,
    layout: { id: ID, row: optionalField(bytesField(0, JOB_LOG_ROW_BYTES_MAX)), maxRows: COUNT_OR_INFINITY },
    result: typedResult(LOG_RESULT),
    audit: auditOfJob("JobLog"),
  },
  removeKey: {
    ...CHANGE,
    code: 8,
    layout: { id: ID_OR_EMPTY, key: KEY },
    isValid: ({ key }) => modeOf(key) === "custom",
    audit: auditOfJob("JobKeyRemove"),
  },
};
