/**
 * The parts of a job that only clients interpret: its options, payload, result and errors, all JSON. Whoever may write
 * to a queue can store anything, so parsing never throws.
 */
import { JsonTooLargeError, stringifyLossless } from "../../../client/lossless-json.ts";
import { EngineError, invalidValue, messageOf } from "../../../errors.ts";
import { mapKey } from "../../../core/bytes.ts";
import { dateOf } from "../../../host/time/clock.ts";
import { decodeJson, decodeText } from "../../../host/text.ts";
import { STATES_OF_LISTS } from "./queue-calls.ts";
import { decodeJobReference } from "../commands/job-reference.ts";
import type { JobChild, JobError, JobInfo, JobPolicy } from "../api.ts";
import { parseStoredError, stackOf, toStoredError } from "../../../client/supervision/error-serializer.ts";
import { checkPolicy } from "./queue-options.ts";
import { KEY_GROUP_SEPARATOR } from "./deduplication-options.ts";
import type { FoundJob } from "../state/reads/queue-lookups.ts";
import { CANCELING, decodeErrors, isWaitingForChildren, listOf, BLOCKED } from "../state/records/queue-records.ts";
import { JOB_ERROR_BYTES_MAX, JOB_PROGRESS_BYTES_MAX, WORKER_OWNER_LENGTH_MAX } from "../limits.ts";

export interface JobOptions extends Pick<JobPolicy, "backoff" | "attemptTimeoutMs"> {
  /** Read it with jobNameOf(). */
  readonly name?: unknown;
  /** The W3C trace context of the producer. */
  readonly traceparent?: unknown;
  /** Set if the job's ID ends with the time of an occurrence. */
  readonly isScheduled?: unknown;
}

export const NO_BYTES: Uint8Array = new Uint8Array(0);
export const OVERSIZED_ERROR_MESSAGE = "the error is too large to store";
const NO_OPTIONS: JobOptions = {};

/** A value that is already JSON, and is stored as it is. */
export class EncodedValue {
  readonly bytes: Uint8Array;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }
}

/** No bytes stand for undefined. Throws if the value cannot be encoded. */
export function encodeValue(value: unknown, stringify: (value: unknown) => string | undefined = JSON.stringify): Uint8Array {
  if (value instanceof EncodedValue) return value.bytes;
  const json = stringify(value);
  return json === undefined ? NO_BYTES : Buffer.from(json);
}

/** Encodes a value of the application's. See stringifyLossless(). Throws JsonTooLargeError or TypeError. */
export function encodeLossless(value: unknown, maxBytes: number, allowsGaps = false): Uint8Array {
  const bytes = encodeValue(value, () => stringifyLossless(value, maxBytes, allowsGaps));
  if (bytes.length <= maxBytes) return bytes;
  throw new JsonTooLargeError(`must be at most ${maxBytes} bytes of JSON`);
}

/** `key` names the job. Throws INVALID_VALUE. */
export function encodeResult(key: string, result: unknown, maxBytes: number): Uint8Array {
  return encodeOutput(key, "result", result, maxBytes);
}

/** `key` names the job. Throws INVALID_VALUE. */
export function encodeProgress(key: string, progress: unknown): Uint8Array {
  return encodeOutput(key, "progress", progress, JOB_PROGRESS_BYTES_MAX);
}

export function outputNoSpaceError(output: "progress" | "log row"): EngineError {
  const message = `the job's ${output} was not stored, because its queue is out of space; raise limits.maxDataBytes`;
  return new EngineError("NO_SPACE", message, { resource: "quota", used: 0, max: 0 });
}

function encodeOutput(key: string, name: "result" | "progress", value: unknown, maxBytes: number): Uint8Array {
  try {
    // Handlers often end with a Promise.all() of calls that return nothing, which is no reason to fail finished work.
    return encodeLossless(value, maxBytes, name === "result");
  } catch (error) {
    const isTooLarge = error instanceof JsonTooLargeError;
    const problem = isTooLarge ? `it exceeds ${maxBytes} bytes; store large values elsewhere` : messageOf(error);
    throw invalidValue(key, [{ message: `the ${name} cannot be stored as JSON: ${problem}` }]);
  }
}

/** Returns undefined if the bytes are not JSON. With `keepsJson`, the value is an EncodedValue. */
export function decodeValue(bytes: Uint8Array, keepsJson = false): { readonly value: unknown } | undefined {
  try {
    const value: unknown = bytes.length === 0 ? undefined : JSON.parse(decodeText(bytes) ?? "");
    return { value: keepsJson && value !== undefined ? new EncodedValue(bytes) : value };
  } catch {
    return undefined;
  }
}

/** Returns the text of a value that was decoded with `keepsJson`. */
export function jsonTextOf(value: unknown): string | undefined {
  return value instanceof EncodedValue ? decodeText(value.bytes) : undefined;
}

export function decodeId(bytes: Uint8Array): string {
  for (let at = 0; at < bytes.length; at++) if (bytes[at]! > 0x7f) return Buffer.from(bytes).toString();
  return mapKey(bytes);
}

/** No bytes stand for undefined. */
export function decodeName(bytes: Uint8Array): string | undefined {
  return bytes.length === 0 ? undefined : decodeId(bytes);
}

/** Returns the time of the occurrence that has added the job. */
export function scheduledAtOf(id: string, { isScheduled }: JobOptions): Date | undefined {
  const time = isScheduled === true ? dateOf(id.slice(id.lastIndexOf("@") + 1)) : undefined;
  return Number.isNaN(time?.getTime()) ? undefined : time;
}

/** A scheduled job is named after its schedule, with which its ID starts. */
export function jobNameOf(id: string, { name, isScheduled }: JobOptions): string | undefined {
  if (typeof name === "string" && name !== "") return name;
  const end = isScheduled === true ? id.lastIndexOf("@") : 0;
  return end > 0 ? id.slice(0, end) : undefined;
}

export function encodeOptions(options: JobOptions): Uint8Array {
  const { name, backoff, attemptTimeoutMs, traceparent, isScheduled } = options;
  return (name ?? backoff ?? attemptTimeoutMs ?? traceparent ?? isScheduled) === undefined ? NO_BYTES : encodeValue(options);
}

/** Invalid options are ignored. */
export function decodeOptions(bytes: Uint8Array): JobOptions {
  const options = bytes.length === 0 ? undefined : decodeJson(bytes);
  try {
    if (options !== undefined) checkPolicy(options);
    return options ?? NO_OPTIONS;
  } catch {
    return NO_OPTIONS;
  }
}

/** `owner` is that of the worker. What does not fit into `maxAckBytes` is left out. */
export function encodeError(
  error: unknown,
  owner: string | undefined,
  maxAckBytes: number,
): { readonly value: Uint8Array; readonly stack: Uint8Array } {
  const maxBytes = Math.min(JOB_ERROR_BYTES_MAX, maxAckBytes / 2);
  const value = encodeValue({ ...toStoredError(error), owner });
  const stack = encodeValue(stackOf(error));
  return {
    value: value.length <= maxBytes ? value : encodeValue({ name: "Error", message: OVERSIZED_ERROR_MESSAGE, owner }),
    stack: stack.length <= maxBytes ? stack : NO_BYTES,
  };
}

export function stallError(id: string, message: string, token?: number): EngineError {
  return new EngineError("LOST", message, { resource: "job", name: id, ...(token !== undefined && { token }) });
}

/** Returns undefined if the reference is empty. */
export function describeReference(reference: Uint8Array): Pick<JobChild, "queue" | "id"> | undefined {
  const address = decodeJobReference(reference);
  return address && { queue: decodeId(address.prefix).split("/").at(-2) ?? "", id: decodeId(address.id) };
}

/** Returns the error with which a parent must fail instead of running, if any. */
export function childFailureOf(failedChild: Uint8Array): EngineError | undefined {
  const child = failedChild.length === 0 ? undefined : describeReference(failedChild);
  if (child === undefined) return undefined;
  const message = `its child ${child.id} of queue ${child.queue} has failed or was removed`;
  return new EngineError("REJECTED", message, { reason: "childFailed" });
}

export function toJobInfo({ id: idBytes, record }: FoundJob, keepsJson = false): JobInfo {
  const { priority, attemptsMade, stalls, startedAt, finishedAt } = record;
  const id = decodeId(idBytes);
  const state = STATES_OF_LISTS[listOf(record)]!;
  const isFinished = listOf(record) > CANCELING;
  const keyEnd = record.key.indexOf(KEY_GROUP_SEPARATOR);
  const jobName = record.options.length === 0 ? undefined : jobNameOf(id, decodeJson(record.options) ?? NO_OPTIONS);
  const stacks = decodeValue(record.stack)?.value;
  // BullMQ's jobs store the stacks of several attempts, oldest first.
  const stack = stackOf({ stack: Array.isArray(stacks) ? (stacks.at(-1) as unknown) : stacks });
  const errors = decodeErrors(record.errors).map(({ startedAt, failedAt, cause }, at, all): JobError => {
    const stored = decodeValue(cause)?.value;
    const { name, owner } = Object(stored) as Record<string, unknown>;
    // A stall has at most the description of its worker.
    const isStall = cause.length === 0 || (name === undefined && owner !== undefined);
    return {
      ...(isStall ? toStoredError(stallError(id, "its worker died or lost its lease")) : parseStoredError(stored)),
      ...(typeof owner === "string" && { worker: owner.slice(0, WORKER_OWNER_LENGTH_MAX) }),
      ...(stack && at === all.length - 1 && { stack }),
      startedAt: dateOf(startedAt),
      failedAt: dateOf(failedAt),
    };
  });
  return {
    id,
    ...(jobName !== undefined && { name: jobName }),
    state,
    data: decodeValue(record.payload, keepsJson)?.value,
    priority,
    addedAt: dateOf(record.addedAt),
    dueAt: state === "delayed" && !isWaitingForChildren(record) ? dateOf(record.dueAt) : undefined,
    startedAt: startedAt === 0 ? undefined : dateOf(startedAt),
    finishedAt: isFinished ? dateOf(finishedAt) : undefined,
    durationMs: isFinished && startedAt > 0 && startedAt >= record.readyAt ? Math.max(0, finishedAt - startedAt) : undefined,
    group: decodeName(record.group),
    key: decodeName(record.key.subarray(1, keyEnd < 0 ? undefined : keyEnd)),
    isCanceling: listOf(record) === CANCELING,
    ...(record.parent.length > 0 && { parent: describeReference(record.parent) }),
    ...(record.family !== 0 && { hasChildren: true as const }),
    ...(listOf(record) === BLOCKED && { waitsFor: isWaitingForChildren(record) ? "children" : "predecessor" }),
    progress: decodeValue(record.progress, keepsJson)?.value,
    maxAttempts: record.maxAttempts,
    attemptsMade,
    stalls,
    errors,
    result: decodeValue(record.result, keepsJson)?.value,
  };
}

/**
 * Returns whether the error reports a full backlog. Unlike other OVERLOADED errors, it may never clear if the caller waits for it
 * while holding a job.
 */
export function isBacklogFull(error: unknown): boolean {
  return EngineError.is(error, "OVERLOADED") && ["maxBacklog", "queueBytes", "storeBytes"].includes(error.details.limit);
}
