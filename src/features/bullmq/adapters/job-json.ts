/** Converts between BullMQ's description of a job and our commands and records. */
import type { JobJson, JobsOptions, ParentKeys } from "bullmq";
import { truncate } from "../../../client/stored-error.ts";
import { equalBytes } from "../../../core/bytes.ts";
import { WALL_MS_MAX } from "../../../core/limits.ts";
import { invalidArgument } from "../../../errors.ts";
import { decodeJson } from "../../../host/text.ts";
import { decodeId, decodeValue, encodeValue, NO_BYTES } from "../../queues/client/job-codec.ts";
import * as limits from "../../queues/limits.ts";
import type { FoundJob } from "../../queues/state/reads/queue-lookups.ts";
import { CANCELED, COMPLETED, decodeErrors, listOf, type JobRecord } from "../../queues/state/records/queue-records.ts";
import { formatJobKey, fromReference, toIdBytes, toReference, type JobKey } from "./job-keys.ts";
import { expand, isAbbreviation, toStoredName } from "./long-names.ts";
import { BULLMQ_OPENING } from "../../queues/client/bullmq-opening.ts";
import { KEY_RULES, type AddCommand, type FailurePolicy, KEY_MODES } from "../../queues/commands/job-commands.ts";
import type { JobPlacement } from "../../queues/commands/job-layouts.ts";
import { QUEUE_STALLS_MAX_DEFAULT } from "../../queues/limits.ts";

/** BullMQ's flag for each policy but "wait". */
const POLICY_FLAGS = { failParent: "fpof", ignore: "idof", detach: "rdof", continue: "cpof" } as const;
const POLICIES = Object.keys(POLICY_FLAGS) as readonly (keyof typeof POLICY_FLAGS)[];
/** Any name of this many characters fits into a job's options. */
const SHORT_NAME_LENGTH = Math.floor((limits.JOB_NAME_BYTES_MAX - 2) / 6);
export const CANCELED_REASON = "the job has been canceled";

/** BullMQ's options, and the job's name if that is too long for ours, under a key that no application uses. */
type Metadata = JobsOptions & { dEngineFullName?: string };

/** Most jobs have the name and the options of the one before. */
let lastMetadata = { json: "", bytes: NO_BYTES };
let lastName = { name: "", options: NO_BYTES, isCut: false };
let lastReadName = { name: "", options: NO_BYTES };

/** What BullMQ expects: the job, its ID, for how long the rate limit holds, and when a delayed job is due. */
export type NextJob = [] | [job: JobJson | null, id: string | 0, limitedMs: number, dueAt: 0];

export type NewJobJson = Pick<JobJson, "name" | "data" | "opts" | "timestamp" | "parent" | "repeatJobKey" | "deduplicationId">;

/** Throws INVALID_ARGUMENT. */
export function toAddCommand(namespace: string, job: NewJobJson, jobId: string | undefined): AddCommand {
  const { opts, parent, repeatJobKey, deduplicationId } = job;
  const { name, options, isCut } = encodeName(String(job.name ?? ""));
  const extras = repeatJobKey === undefined && !isCut ? undefined : { repeatJobKey, dEngineFullName: isCut ? name : undefined };
  const rules = deduplicationId === undefined ? undefined : opts.deduplication;
  return {
    kind: "add",
    initialSettings: BULLMQ_OPENING.initialSettings,
    wantsEvents: BULLMQ_OPENING.wantsEvents,
    id: jobId ? toIdBytes(jobId) : NO_BYTES,
    key: deduplicationId === undefined ? NO_BYTES : toKeyName(deduplicationId),
    keyWindowMs: toDelay(rules?.ttl),
    keyRules: rules && toKeyRules(rules),
    nowMs: toTime(job.timestamp),
    delayMs: typeof opts.delay === "number" ? toDelay(opts.delay) : 0,
    placement: toPlacement(opts.lifo),
    isNumbered: true,
    keepsPayload: true,
    isPinned: repeatJobKey !== undefined,
    parent: parent && {
      reference: toReference(namespace, { queue: parent.queueKey, id: parent.id! }),
      ifFailed: toPolicy(parent),
      isNew: false,
    },
    metadata: encodeMetadata(JSON.stringify(extras === undefined ? opts : { ...opts, ...extras })),
    group: NO_BYTES,
    options,
    payload: toText(job.data, "data", limits.JOB_PAYLOAD_BYTES_MAX),
    priority: toPriority(opts.priority),
    maxAttempts: Math.min(Math.max(1, Math.ceil(opts.attempts ?? 1) || 1), 0xffff_ffff),
    // BullMQ's workers apply their own maxStalledCount.
    maxStalls: QUEUE_STALLS_MAX_DEFAULT,
  };
}

function encodeName(name: string): typeof lastName {
  if (name === lastName.name) return lastName;
  const isCut = encodeValue(name).length > limits.JOB_NAME_BYTES_MAX;
  return (lastName = { name, options: encodeValue({ name: isCut ? name.slice(0, SHORT_NAME_LENGTH) : name }), isCut });
}

function encodeMetadata(json: string): Uint8Array {
  if (json === lastMetadata.json) return lastMetadata.bytes;
  const stored = json.includes(":null") ? toJsonWithoutNulls(JSON.parse(json) as object) : json;
  lastMetadata = { json, bytes: toText(stored, "opts", limits.JOB_METADATA_BYTES_MAX) };
  return lastMetadata.bytes;
}

/** Redis drops the options that are null. */
export function toJsonWithoutNulls(options: object): string {
  return JSON.stringify(options, (_, each: unknown) => each ?? undefined);
}

function toKeyRules(options: NonNullable<JobsOptions["deduplication"]>): number {
  const names = Object.keys(KEY_RULES) as (keyof typeof KEY_RULES)[];
  return names.reduce((rules, name) => (options[name] ? rules | KEY_RULES[name] : rules), 0);
}

export function toPlacement(isLifo: boolean | undefined): JobPlacement {
  return isLifo ? "frontIfPlain" : "back";
}

function toPolicy(parent: ParentKeys | undefined): FailurePolicy {
  return (parent && POLICIES.find((policy) => parent[POLICY_FLAGS[policy]])) ?? "wait";
}

export function toKeyName(deduplicationId: string): Uint8Array {
  const id = toStoredName(deduplicationId, limits.JOB_KEY_BYTES_MAX - 1);
  return Buffer.concat([Uint8Array.of(KEY_MODES.indexOf("custom")), id]);
}

export function toText(text: string | undefined, argument: string, maxBytes: number): Uint8Array {
  const bytes = text === undefined ? NO_BYTES : Buffer.from(text);
  if (bytes.length <= maxBytes) return bytes;
  throw invalidArgument(argument, `may take ${maxBytes} bytes, got ${bytes.length}: store large values elsewhere`);
}

/** Returns the nearest integer within the limits, rounding up. Redis takes numbers in strings too. Anything else counts as 0. */
export function toInteger(value: unknown, min: number, max: number = Number.MAX_SAFE_INTEGER): number {
  return Math.max(min, Math.min(max, Math.ceil(Number(value)) || 0));
}

export function toDelay(delayMs: number | undefined): number {
  return toInteger(delayMs, 0, limits.JOB_DELAY_MS_MAX);
}

/** As on Redis, a job with a negative priority still runs after those that have none. */
export function toPriority(priority: number | undefined): number {
  return Number(priority) ? toInteger(priority, 1, limits.JOB_PRIORITY_MAX) : 0;
}

export function toTime(timestamp: number): number {
  return toInteger(Math.floor(timestamp), 0, WALL_MS_MAX);
}

/** An error must always be recorded, so a long message is cut, and the oldest stack traces are dropped. */
export function toErrorFields(
  fields: Readonly<Record<string, unknown>> | undefined,
  owner: string,
  onCut: () => void = () => {},
): { readonly value: Uint8Array; readonly stack: Uint8Array } {
  if (fields === undefined) return { value: NO_BYTES, stack: NO_BYTES };
  const { failedReason, stacktrace } = fields;
  const encode = (message: string): Uint8Array => encodeValue({ name: "Error", message, owner });
  const reason = typeof failedReason === "string" ? failedReason : (JSON.stringify(failedReason) ?? "null");
  let value = encode(reason);
  if (value.length > limits.JOB_ERROR_BYTES_MAX) onCut();
  for (let length = reason.length; value.length > limits.JOB_ERROR_BYTES_MAX;)
    value = encode(truncate(reason, (length = Math.min(length >> 1, limits.JOB_ERROR_BYTES_MAX))));
  let stack: Uint8Array = Buffer.from(typeof stacktrace === "string" ? stacktrace : "");
  if (stack.length <= limits.JOB_TEXT_BYTES_MAX) return { value, stack };
  onCut();
  let stacks = (JSON.parse(stacktrace as string) as unknown[]).map((each) =>
    truncate(String(each), limits.JOB_TEXT_BYTES_MAX / 8),
  );
  while ((stack = encodeValue(stacks)).length > limits.JOB_TEXT_BYTES_MAX) stacks = stacks.slice(1);
  return { value, stack };
}

/** Returns the message of a stored error. A stall has none. */
export function reasonOf(cause: Uint8Array): string | undefined {
  const { message } = (cause.length === 0 ? {} : Object(decodeJson(cause))) as { readonly message?: unknown };
  return typeof message === "string" ? message : undefined;
}

export function nameOf(options: Uint8Array): string {
  if (equalBytes(options, lastReadName.options)) return lastReadName.name;
  const { name } = (options.length === 0 ? {} : Object(decodeJson(options))) as { readonly name?: unknown };
  // A copy, because the view would keep its whole result alive.
  lastReadName = { name: typeof name === "string" ? name : "", options: Uint8Array.from(options) };
  return lastReadName.name;
}

export function textOf(bytes: Uint8Array): string | undefined {
  return bytes.length === 0 ? undefined : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString();
}

/** A job of our own API has no metadata, and gets the options that BullMQ's workers need. */
export function toJobJson({ id, record }: Omit<FoundJob, "version">): JobJson {
  const metadata = record.metadata.length > 0 ? (decodeJson(record.metadata) as Metadata | undefined) : undefined;
  const opts = metadata ?? { attempts: record.maxAttempts };
  const name = metadata?.dEngineFullName ?? nameOf(record.options);
  if (metadata?.dEngineFullName !== undefined) delete metadata.dEngineFullName;
  const storedId = decodeId(id);
  const job = {
    id: isAbbreviation(storedId) ? (metadata?.jobId ?? storedId) : storedId,
    name,
    data: textOf(record.payload) ?? "{}",
    opts,
    progress: (record.progress.length === 0 ? undefined : decodeValue(record.progress)?.value) ?? 0,
    delay: record.delayMs,
    priority: record.priority,
    timestamp: record.addedAt,
    attemptsStarted: record.attemptsStarted,
    attemptsMade: record.attemptsMade,
    stalledCounter: record.stalls,
    finishedOn: record.finishedAt || undefined,
    processedOn: record.startedAt || undefined,
    repeatJobKey: metadata?.repeatJobKey,
    deduplicationId: metadata?.deduplication?.id?.toString(),
    failedReason: failedReasonOf(record),
    stacktrace: stackTracesOf(record),
    returnvalue: textOf(record.result) ?? (listOf(record) === COMPLETED ? "null" : undefined),
    processedBy: record.workerName.length === 0 ? undefined : expand(decodeId(record.workerName)),
  } as JobJson;
  const parent = parentOf(record, metadata);
  const failedChild = fromReference(record.failedChild);
  if (failedChild !== undefined) job.deferredFailure = `child ${formatJobKey(failedChild)} failed`;
  if (parent === undefined) return job;
  job.parentKey = formatJobKey(parent);
  job.parent = { id: parent.id, queueKey: parent.queue };
  if (record.ifFailed !== "wait") job.parent[POLICY_FLAGS[record.ifFailed]] = true;
  return job;
}

/** The options have the parent's names in full, unless another parent has adopted the job. */
function parentOf(record: JobRecord, metadata: Metadata | undefined): JobKey | undefined {
  const stored = fromReference(record.parent);
  const named = metadata?.parent;
  if (stored === undefined || !named || !(isAbbreviation(stored.id) || isAbbreviation(stored.queue))) return stored;
  return equalBytes(toReference("", named), toReference("", stored)) ? named : stored;
}

export function failedReasonOf(record: JobRecord): string | undefined {
  if (listOf(record) === CANCELED) return CANCELED_REASON;
  if (record.errors.length === 0) return undefined;
  return decodeErrors(record.errors)
    .map(({ cause }) => reasonOf(cause))
    .findLast((reason) => reason !== undefined);
}

/** Our own workers store one stack trace, and BullMQ's an array. */
function stackTracesOf({ stack }: JobRecord): string | undefined {
  const text = textOf(stack);
  return text?.startsWith('"') === true ? `[${text}]` : text;
}
