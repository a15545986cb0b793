/** Validates the options of queues, jobs and workers, and applies defaults. All functions throw INVALID_ARGUMENT. */
import { invalidArgument } from "../../errors.ts";
import { JOB_DELAY_MS_MAX, JOB_PRIORITY_MAX, OWNER_KEY_BYTES_MAX } from "../../core/limits.ts";
import { toBytes } from "../../client/calls/arguments.ts";
import { CALL_OPTIONS, checkLeaseTiming, checkNumber, checkOptions, describeValue } from "../../client/validation.ts";
import type { DocumentSchema } from "../../client/collection.ts";
import { DEFAULT_SETTINGS, type QueueAddress, type QueueCalls, type StoredSettings } from "../../client/queue-calls.ts";
import type { AddOptions, JobPolicy, QueueOptions, QueueSettings, Retention, WorkOptions } from "../../client/queue.ts";
import { LOCK_TTL_MS_DEFAULT, QUEUE_CONCURRENCY_MAX, QUEUE_NAME_LENGTH_MAX } from "../limits.ts";
import type { RecipeHost, Scope } from "../scope.ts";
import type { ScheduleOptions } from "../../client/task.ts";
import { SCHEDULE_OPTIONS } from "../tasks/schedule.ts";

export const QUEUES_PREFIX = "__d-engine/queues/";

const KNOWN_SETTINGS: ReadonlySet<string> = new Set([
  "globalConcurrency",
  "rateLimit",
  "maxBacklog",
  "keepCompleted",
  "keepFailed",
]);
const KNOWN_QUEUE: ReadonlySet<string> = new Set(["schema", "defaults", ...KNOWN_SETTINGS]);
const POLICY_OPTIONS = ["priority", "maxAttempts", "backoff", "attemptTimeoutMs", "maxStalls"];
const KNOWN_POLICY: ReadonlySet<string> = new Set(POLICY_OPTIONS);
const KNOWN_JOB: ReadonlySet<string> = new Set([...POLICY_OPTIONS, "id", "delayMs"]);
export const KNOWN_ADD: ReadonlySet<string> = new Set([...KNOWN_JOB, ...CALL_OPTIONS]);
const KNOWN_BACKOFF: ReadonlySet<string> = new Set(["delayMs", "factor", "maxDelayMs", "jitter"]);
const DURATION = { min: 0, max: JOB_DELAY_MS_MAX, integer: false };
const UNLIMITED = { min: 0, max: Number.POSITIVE_INFINITY, integer: false };

/** State shared by the components of one Queue object. */
export interface QueueContext extends QueueAddress {
  readonly scope: Scope;
  readonly calls: QueueCalls;
  /** Without the namespace. */
  readonly prefix: string;
  readonly schema: DocumentSchema | undefined;
  readonly defaults: JobPolicy;
  /** The settings in the options. They accompany each add or registration until one of those has succeeded. */
  unsavedSettings: Partial<StoredSettings> | undefined;
}

export function createQueueContext(scope: Scope, name: string, options: QueueOptions): QueueContext {
  checkName(name, "name");
  if (name.includes("/")) throw invalidArgument("name", `must not contain a slash, got ${describeValue(name)}`);
  checkOptions(options, KNOWN_QUEUE, "options");
  const { schema, defaults = {}, ...settings } = options;
  if (schema !== undefined && typeof schema?.["~standard"]?.validate !== "function")
    throw invalidArgument("schema", "must be a Standard Schema, such as one from zod, valibot or arktype");
  checkPolicyOptions(defaults, "defaults");
  const prefix = `${QUEUES_PREFIX}${name}/`;
  const key = new Uint8Array(toBytes(scope.namespace + prefix, "name"));
  if (key.length > OWNER_KEY_BYTES_MAX)
    throw invalidArgument(
      "name",
      `must be at most ${OWNER_KEY_BYTES_MAX} bytes with its namespace and prefix, got ${key.length}`,
    );
  const calls = scope.internalCalls.queues;
  return { scope, calls, name, prefix, key, schema, defaults: { ...defaults }, unsavedSettings: toStoredSettings(settings) };
}

/** Returns undefined if no setting is given. */
export function toStoredSettings(settings: QueueSettings): Partial<StoredSettings> | undefined {
  checkOptions(settings, KNOWN_SETTINGS, "settings");
  const { globalConcurrency, rateLimit, maxBacklog, keepCompleted, keepFailed } = settings;
  checkOptions(rateLimit, new Set(["max", "windowMs"]), "rateLimit");
  if (rateLimit !== undefined && (rateLimit.max === undefined || rateLimit.windowMs === undefined))
    throw invalidArgument("rateLimit", "must have max and windowMs");
  checkNumber(rateLimit?.windowMs, "rateLimit.windowMs", { min: 1, max: JOB_DELAY_MS_MAX });
  const { completedMaxCount, completedMaxAgeMs, failedMaxCount, failedMaxAgeMs } = DEFAULT_SETTINGS;
  const completed = toRetention(keepCompleted, "keepCompleted", completedMaxCount, completedMaxAgeMs);
  const failed = toRetention(keepFailed, "keepFailed", failedMaxCount, failedMaxAgeMs);
  const stored = Object.entries({
    globalConcurrency: toLimit(globalConcurrency, "globalConcurrency"),
    rateMax: toLimit(rateLimit?.max, "rateLimit.max"),
    rateWindowMs: rateLimit?.windowMs,
    maxBacklog: toLimit(maxBacklog, "maxBacklog"),
    completedMaxCount: completed?.maxCount,
    completedMaxAgeMs: completed?.maxAgeMs,
    failedMaxCount: failed?.maxCount,
    failedMaxAgeMs: failed?.maxAgeMs,
  }).filter(([, value]) => value !== undefined);
  return stored.length === 0 ? undefined : Object.fromEntries(stored);
}

export function fromStoredSettings(stored: StoredSettings): QueueSettings {
  return {
    globalConcurrency: stored.globalConcurrency,
    rateLimit: { max: stored.rateMax, windowMs: stored.rateWindowMs },
    maxBacklog: stored.maxBacklog,
    keepCompleted: { maxCount: stored.completedMaxCount, maxAgeMs: stored.completedMaxAgeMs },
    keepFailed: { maxCount: stored.failedMaxCount, maxAgeMs: stored.failedMaxAgeMs },
  };
}

function toLimit(limit: number | undefined, argument: string): number | undefined {
  if (limit !== Number.POSITIVE_INFINITY) checkNumber(limit, argument, { min: 1 });
  return limit;
}

function toRetention(retention: Retention | undefined, argument: string, count: number, ageMs: number): Retention | undefined {
  checkOptions(retention, new Set(["maxCount", "maxAgeMs"]), argument);
  if (retention === undefined) return undefined;
  const { maxCount = count, maxAgeMs = ageMs } = retention;
  checkNumber(maxCount, `${argument}.maxCount`, UNLIMITED);
  checkNumber(maxAgeMs, `${argument}.maxAgeMs`, UNLIMITED);
  const toCount = (value: number): number => (value > Number.MAX_SAFE_INTEGER ? Number.POSITIVE_INFINITY : Math.floor(value));
  return { maxCount: toCount(maxCount), maxAgeMs: toCount(maxAgeMs) };
}

export function checkName(name: string, argument: string, maxLength: number = QUEUE_NAME_LENGTH_MAX): void {
  const isValid = typeof name === "string" && name !== "" && name.length <= maxLength && !/\p{Surrogate}/u.test(name);
  if (!isValid) throw invalidArgument(argument, `must be a string of 1 to ${maxLength} characters, got ${describeValue(name)}`);
}

/** Separates the options of Queue.schedule() into those of the schedule and those of its jobs. */
export function splitScheduleOptions(options: ScheduleOptions & JobPolicy): { schedule: ScheduleOptions; policy: JobPolicy } {
  checkOptions(options, new Set([...SCHEDULE_OPTIONS, ...POLICY_OPTIONS]), "options");
  const pick = (known: ReadonlySet<string>): object =>
    Object.fromEntries(Object.entries(options).filter(([name]) => known.has(name)));
  const policy = pick(KNOWN_POLICY);
  checkPolicy(policy);
  return { schedule: pick(SCHEDULE_OPTIONS), policy };
}

function checkPolicyOptions(policy: JobPolicy, argument: string): void {
  checkOptions(policy, KNOWN_POLICY, argument);
  checkPolicy(policy);
}

export function checkPolicy({ priority, maxAttempts, backoff, attemptTimeoutMs, maxStalls }: JobPolicy): void {
  if (priority !== undefined) checkNumber(priority, "priority", { min: -JOB_PRIORITY_MAX, max: JOB_PRIORITY_MAX });
  checkNumber(maxAttempts, "maxAttempts", { min: 1 });
  checkNumber(attemptTimeoutMs, "attemptTimeoutMs", { min: 1, max: JOB_DELAY_MS_MAX });
  checkNumber(maxStalls, "maxStalls", { min: 0 });
  if (backoff === undefined) return;
  checkOptions(backoff, KNOWN_BACKOFF, "backoff");
  checkNumber(backoff.delayMs, "backoff.delayMs", DURATION);
  checkNumber(backoff.maxDelayMs, "backoff.maxDelayMs", DURATION);
  checkNumber(backoff.factor, "backoff.factor", { min: 1, integer: false });
  checkNumber(backoff.jitter, "backoff.jitter", { min: 0, max: 1, integer: false });
}

export function checkAddOptions(options: AddOptions, known: ReadonlySet<string> = KNOWN_JOB): void {
  checkOptions(options, known, "options");
  checkPolicy(options);
  if (options.id !== undefined) checkName(options.id, "id");
  checkNumber(options.delayMs, "delayMs", DURATION);
}

/** Explains the mistake of calling add(name, data, options) as in BullMQ, which could store the name as the payload. */
export function checkNotNamed(options: AddOptions, thirdArgument: unknown): void {
  const unknown = Object.keys(typeof options === "object" ? (options ?? {}) : {}).find((key) => !KNOWN_ADD.has(key));
  if (unknown === undefined && thirdArgument === undefined) return;
  const problem =
    thirdArgument === undefined
      ? `unknown option ${unknown}; valid options are ${[...KNOWN_ADD].join(", ")}`
      : "must be the last argument";
  throw invalidArgument("options", `${problem}. add() takes (data, options); if a job needs a name, put it in the data`);
}

export function checkWorkOptions(options: WorkOptions, host: RecipeHost): void {
  const misplaced = ["globalConcurrency", "rateLimit"].find((name) => Object.hasOwn(Object(options) as object, name));
  if (misplaced !== undefined)
    throw invalidArgument(misplaced, "applies to all workers, so pass it to queue(name, options) instead of work()");
  checkOptions(options, new Set(["id", "concurrency", "ttlMs", "maxAppLagMs", "onError", "signal"]), "options");
  const { id, ttlMs = LOCK_TTL_MS_DEFAULT, maxAppLagMs } = options;
  checkNumber(options.concurrency, "concurrency", { min: 1, max: QUEUE_CONCURRENCY_MAX });
  checkLeaseTiming({ ttlMs, maxAppLagMs }, host.minKeepAliveTtlMs);
  if (id !== undefined) checkName(id, "id");
}
