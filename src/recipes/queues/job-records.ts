/** The two JSON records of a job. Whoever may write a queue's keys can store anything, so parsing never throws. */
import type { ValueIssue } from "../../errors.ts";
import { withJitter } from "../../host/backoff.ts";
import type { Random } from "../../host/random.ts";
import type { KeyValue } from "../../client/kv.ts";
import type { JobError, JobPolicy } from "../../client/queue.ts";
import type { SchemaResult } from "../../client/collection.ts";
import { QUEUE_BACKOFF_DEFAULT, QUEUE_ERRORS_MAX } from "../limits.ts";
import { parseStoredError, stackOf, toStoredError } from "../supervision/error-serializer.ts";
import type { FinishedState } from "./queue-keys.ts";
import { checkPolicy } from "./queue-options.ts";

/** Written once, when the job is added. */
export interface JobRecord extends Omit<JobPolicy, "priority"> {
  readonly rank: string;
  readonly addedAt: number;
  readonly dueAt?: number | undefined;
  /** The W3C trace context of the producer. */
  readonly traceparent?: unknown;
  readonly data?: unknown;
}

type StoredJobError = Omit<JobError, "failedAt"> & { readonly failedAt: number };

/** Absent until the job's first run ends. */
export interface StateRecord {
  readonly attemptsMade: number;
  readonly stalls: number;
  readonly errors: readonly StoredJobError[];
  /** When the next attempt is due. */
  readonly dueAt?: number | undefined;
  readonly finished?: FinishedState | undefined;
  readonly finishedAt?: number | undefined;
  readonly result?: unknown;
}

const INITIAL_STATE: StateRecord = { attemptsMade: 0, stalls: 0, errors: [] };

/** Returns the value of one of a queue's other keys, or "" if it is not text. */
export function textOf(kv: KeyValue): string {
  try {
    return kv.text();
  } catch {
    return "";
  }
}

/** Returns undefined if the record is missing or malformed. */
export function parseJob(kv: KeyValue | undefined): JobRecord | undefined {
  try {
    const record = kv?.json() as JobRecord | undefined;
    if (typeof record?.rank !== "string") return undefined;
    checkPolicy(record);
    return record;
  } catch {
    return undefined;
  }
}

export function parseState(kv: KeyValue | undefined): StateRecord {
  try {
    const state = kv?.json() as StateRecord | undefined;
    const isValid = Number.isInteger(state?.attemptsMade) && Number.isInteger(state?.stalls) && Array.isArray(state?.errors);
    return isValid ? { ...state!, errors: parseErrors(state!.errors) } : INITIAL_STATE;
  } catch {
    return INITIAL_STATE;
  }
}

export function withError({ errors }: StateRecord, error: unknown, failedAt: number): readonly StoredJobError[] {
  const earlier = errors.slice(1 - QUEUE_ERRORS_MAX).map((entry) => ({ ...entry, stack: undefined }));
  return [...earlier, { ...toStoredError(error), stack: stackOf(error), failedAt }];
}

function parseErrors(errors: readonly StoredJobError[]): StoredJobError[] {
  return errors
    .slice(-QUEUE_ERRORS_MAX)
    .filter((error) => typeof error?.message === "string")
    .map((error) => ({ ...parseStoredError(error), ...(error.stack && { stack: stackOf(error) }), failedAt: error.failedAt }));
}

/** Returns the delay after this many failed attempts. */
export function retryDelayMs({ backoff = {} }: JobRecord, attemptsMade: number, random: Random): number {
  const defaults = QUEUE_BACKOFF_DEFAULT;
  const { delayMs = defaults.delayMs, factor = defaults.factor, jitter = defaults.jitter } = backoff;
  const { maxDelayMs = Math.max(delayMs, defaults.maxDelayMs) } = backoff;
  if (delayMs === 0) return 0;
  return Math.ceil(withJitter(Math.min(maxDelayMs, delayMs * factor ** (attemptsMade - 1)), random, 1 - jitter, 1));
}

export function issuesOf({ issues = [] }: SchemaResult): ValueIssue[] {
  return Array.from(issues, ({ message, path = [] }) => ({
    message,
    path: Array.from(path, (step) => (typeof step === "object" ? step.key : step)),
  }));
}
