/** Converts what was read from Redis to the commands that store it. Each function throws INVALID_ARGUMENT. */
import { NO_BYTES } from "../../../queues/client/job-codec.ts";
import {
  IMPORTED_LOG_ROWS_MAX,
  type ImportCommand,
  type ImportedJobId,
  type ImportedState,
} from "../../../queues/commands/import-commands.ts";
import type { AddCommand } from "../../../queues/commands/job-commands.ts";
import * as limits from "../../../queues/limits.ts";
import { toAddCommand, toDelay, toErrorFields, toPriority, toText, toTime } from "../job-json.ts";
import { toIdBytes, toReference, type JobKey } from "../job-keys.ts";
import { processClock, type QueueClient } from "../queue-client.ts";
import type { RedisChild, RedisJob } from "./redis-source.ts";

/** It leaves space for the job's other values within the default size of a request. */
const LOG_BYTES_MAX = 256 << 10;
const FAILED_CHILD = /^child (.+) failed$/s;
const OWNER = "Redis";
const STATES = {
  waiting: "waiting",
  prioritized: "waiting",
  delayed: "delayed",
  waitingChildren: "waitingForChildren",
  failed: "failed",
} as const;

export interface ImportTarget {
  readonly queue: QueueClient;
  /** Splits the key of a job in Redis. Both its prefix and its ID may contain colons. */
  parseKey(key: string): JobKey;
}

export function identify({ id, json }: RedisJob): ImportedJobId {
  return { id: toIdBytes(id), addedAt: toTime(json.timestamp) };
}

export function toState({ state, at }: RedisJob): ImportedState {
  return { state: STATES[state], at: Math.max(0, Math.min(at, Number.MAX_SAFE_INTEGER)) };
}

/** Returns the job's add, followed by its history unless a plain add already results in that. */
export function toJobCommands(target: ImportTarget, job: RedisJob, state: ImportedState): [AddCommand, ...ImportCommand[]] {
  const { queue } = target;
  const { json } = job;
  const deduplicationId = job.holdsDeduplicationId && job.state !== "failed" ? json.deduplicationId : undefined;
  const original = toAddCommand(queue.namespace, { ...json, deduplicationId } as typeof json, job.id);
  const add: AddCommand = {
    ...original,
    // The options keep the first priority and delay.
    priority: toPriority(json.priority),
    delayMs: 0,
    placement: "back",
    isNumbered: false,
    parent: undefined,
    keyRules: undefined,
    keyWindowMs: remainingWindowMs(job, original),
  };
  const failedChild = job.state === "failed" ? undefined : FAILED_CHILD.exec(json.deferredFailure ?? "")?.[1];
  const { value: error, stack } = toErrorFields(json.failedReason === undefined ? undefined : { ...json }, OWNER);
  const history = {
    delayMs: toDelay(json.delay),
    startedAt: toTime(json.processedOn || 0),
    attemptsStarted: json.attemptsStarted ?? 0,
    attemptsMade: json.attemptsMade,
    stalls: json.stalledCounter,
    // Its worker then fails it, if it has stalled too often.
    wasStalled: job.state !== "failed" && json.deferredFailure !== undefined && failedChild === undefined,
    progress: json.progress === 0 ? NO_BYTES : toText(JSON.stringify(json.progress), "progress", limits.JOB_PROGRESS_BYTES_MAX),
    error,
    stack,
    parent: original.parent?.reference ?? NO_BYTES,
    ifFailed: original.parent?.ifFailed ?? "wait",
    failedChild: failedChild === undefined ? NO_BYTES : toReference(queue.namespace, target.parseKey(failedChild)),
    log: toRows(queue, job.log),
  };
  const isPlain = Object.values(history).every(
    (value) => value === "wait" || (typeof value === "object" ? value.length === 0 : !value),
  );
  return isPlain && state.state === "waiting" ? [add] : [add, { kind: "importJob", ...identify(job), ...state, history }];
}

export function toChildCommand(target: ImportTarget, parent: RedisJob, { key, state, value }: RedisChild): ImportCommand {
  const bytes =
    state === "ignored"
      ? toErrorFields({ failedReason: value }, OWNER).value
      : toText(value, "the result of a child", limits.JOB_PAYLOAD_BYTES_MAX);
  const child = toReference(target.queue.namespace, target.parseKey(key));
  return { kind: "importChild", ...identify(parent), child, state, value: bytes };
}

/** A window counts from the job's own add, unless later adds have extended it. */
function remainingWindowMs({ json, deduplicationTtlMs }: RedisJob, { keyWindowMs }: AddCommand): number {
  if (keyWindowMs === 0 || json.opts.deduplication?.keepLastIfActive) return 0;
  const sinceAddMs = Math.min(keyWindowMs, Math.ceil(json.timestamp + keyWindowMs - processClock.wallNow()));
  return Math.max(1, deduplicationTtlMs ?? sinceAddMs);
}

function toRows(queue: QueueClient, log: readonly string[]): { readonly row: Uint8Array }[] {
  const rows = log.map((text) => Buffer.from(text));
  let bytes = 0;
  const kept = rows
    .toReversed()
    .map((row) => ({ row: row.subarray(0, limits.JOB_LOG_ROW_BYTES_MAX) }))
    .filter(({ row }, at) => at < IMPORTED_LOG_ROWS_MAX && (bytes += row.length) <= LOG_BYTES_MAX);
  /**
   * @message imports only a part of a job's long log
   * The job was imported, but that output was too large. Copy it from Redis if you need it.
   */
  if (kept.length < rows.length || rows.some(({ length }) => length > limits.JOB_LOG_ROW_BYTES_MAX))
    queue.warn("imports only a part of a job's long log; all of it stays in Redis");
  return kept.toReversed();
}
