/** The commands that give a new job the past that it had in another system. They follow its add. */
import type { CommandDeclarations } from "../../../core/kv/declarations/command-set.ts";
import {
  FLAG,
  bytesField,
  choiceField,
  codecOf,
  listField,
  optionalField,
  u32Field,
} from "../../../core/kv/declarations/layout.ts";
import * as limits from "../limits.ts";
import { CHILD_STATES, FAILURE_POLICIES, type ChildState, type FailurePolicy } from "./job-commands.ts";
import { CHANGE, COUNT, DELAY, ID, auditOfJob } from "./job-layouts.ts";
import { JOB_REFERENCE_BYTES_MAX, decodeJobReference } from "./job-reference.ts";

/** Replicated. */
export const IMPORTED_LOG_ROWS_MAX = 4_000;

/** A state's position is its encoding. */
const IMPORTED_STATES = ["waiting", "waitingForChildren", "delayed", "failed"] as const;

/** Its fields are those of a JobRecord. */
export interface JobHistory {
  readonly delayMs: number;
  readonly startedAt: number;
  readonly attemptsStarted: number;
  readonly attemptsMade: number;
  readonly stalls: number;
  readonly wasStalled: boolean;
  readonly progress: Uint8Array;
  /** The cause of its last error, or empty. */
  readonly error: Uint8Array;
  readonly stack: Uint8Array;
  /** It affects that job only if importChild names it there. */
  readonly parent: Uint8Array;
  readonly ifFailed: FailurePolicy;
  readonly failedChild: Uint8Array;
  readonly log: readonly { readonly row: Uint8Array }[];
}

/** The time at which a job was added tells it from another job with its ID. */
export interface ImportedJobId {
  readonly id: Uint8Array;
  readonly addedAt: number;
}

export interface ImportedState {
  readonly state: (typeof IMPORTED_STATES)[number];
  /** When a delayed job is due, or a failed one has failed. */
  readonly at: number;
}

export interface ImportedChild {
  readonly child: Uint8Array;
  readonly state: ChildState;
  /** Its result, or the cause of its error. */
  readonly value: Uint8Array;
}

export type ImportCommand =
  /** With a history, it applies only to a job that has just been added, and otherwise only to one that waits for children. */
  | ({ readonly kind: "importJob"; readonly history?: JobHistory | undefined } & ImportedJobId & ImportedState)
  /** Records a child, which need not exist yet, unless the job knows it. It releases nothing. */
  | ({ readonly kind: "importChild" } & ImportedJobId & ImportedChild);

const REFERENCE = bytesField(0, JOB_REFERENCE_BYTES_MAX);
const HISTORY = codecOf<JobHistory>({
  delayMs: DELAY,
  startedAt: COUNT,
  attemptsStarted: u32Field(),
  attemptsMade: u32Field(),
  stalls: u32Field(),
  wasStalled: FLAG,
  progress: bytesField(0, limits.JOB_PROGRESS_BYTES_MAX),
  error: bytesField(0, limits.JOB_ERROR_BYTES_MAX),
  stack: bytesField(0, limits.JOB_TEXT_BYTES_MAX),
  parent: REFERENCE,
  ifFailed: choiceField(FAILURE_POLICIES),
  failedChild: REFERENCE,
  log: listField(IMPORTED_LOG_ROWS_MAX, { row: bytesField(0, limits.JOB_LOG_ROW_BYTES_MAX) }),
});
const IMPORT = {
  ...CHANGE,
  growth: "record",
  inTxn: { accepts: () => true, idBytes: () => 0, isExemptFromMaxOps: () => true },
} as const;

export function isImport(command: { readonly kind: string }): command is ImportCommand {
  return command.kind === "importJob" || command.kind === "importChild";
}

function isReferenceOrEmpty(bytes: Uint8Array): boolean {
  return bytes.length === 0 || decodeJobReference(bytes) !== undefined;
}

export const IMPORT_COMMANDS: CommandDeclarations<ImportCommand, Readonly<Record<ImportCommand["kind"], boolean>>> = {
  importJob: {
    ...IMPORT,
    code: 28,
    layout: { id: ID, addedAt: COUNT, state: choiceField(IMPORTED_STATES), at: COUNT, history: optionalField(HISTORY) },
    isValid: ({ history }) => history === undefined || [history.parent, history.failedChild].every(isReferenceOrEmpty),
    linkedPrefix: ({ history }) => history && decodeJobReference(history.parent)?.prefix,
    audit: auditOfJob("JobImport"),
  },
  importChild: {
    ...IMPORT,
    code: 29,
    layout: {
      id: ID,
      addedAt: COUNT,
      child: REFERENCE,
      state: choiceField(CHILD_STATES),
      value: bytesField(0, limits.JOB_PAYLOAD_BYTES_MAX),
    },
    isValid: ({ child, state, value }) => decodeJobReference(child) !== undefined && (state !== "pending" || value.length === 0),
    linkedPrefix: ({ child }) => decodeJobReference(child)?.prefix,
    audit: auditOfJob("JobChildImport"),
  },
};
