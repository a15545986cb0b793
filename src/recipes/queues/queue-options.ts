/** Validates the options of queues, jobs and workers, and applies defaults. All functions throw INVALID_ARGUMENT. */
import { invalidArgument } from "../../errors.ts";
import { checkLeaseTiming, checkNumber, checkOptions, describeValue } from "../../client/validation.ts";
import type { DocumentSchema } from "../../client/collection.ts";
import type { AddOptions, JobPolicy, QueueOptions, Retention, WorkOptions } from "../../client/queue.ts";
import {
  LOCK_TTL_MS_DEFAULT,
  QUEUE_BACKLOG_MAX,
  QUEUE_STORE_QUOTA_FRACTION,
  QUEUE_CONCURRENCY_MAX,
  QUEUE_DELAY_MS_MAX,
  QUEUE_KEEP_COMPLETED,
  QUEUE_KEEP_FAILED,
  QUEUE_NAME_LENGTH_MAX,
  QUEUE_PRIORITY_MAX,
  QUEUE_QUOTA_BYTES_ASSUMED,
} from "../limits.ts";
import type { RecipeHost, Scope } from "../scope.ts";
import { QueueKeys, type FinishedState } from "./queue-keys.ts";
import type { ScheduleOptions } from "../../client/task.ts";
import { SCHEDULE_OPTIONS } from "../tasks/schedule.ts";

const POLICY_OPTIONS = ["priority", "maxAttempts", "backoff", "attemptTimeoutMs", "maxStalls"];
const KNOWN_POLICY: ReadonlySet<string> = new Set(POLICY_OPTIONS);
const KNOWN_JOB: ReadonlySet<string> = new Set([...POLICY_OPTIONS, "id", "delayMs"]);
export const KNOWN_ADD: ReadonlySet<string> = new Set([...KNOWN_JOB, "signal", "timeoutMs"]);
const KNOWN_BACKOFF: ReadonlySet<string> = new Set(["delayMs", "factor", "maxDelayMs", "jitter"]);
const DURATION = { min: 0, max: QUEUE_DELAY_MS_MAX, integer: false };
const UNLIMITED = { min: 0, max: Number.POSITIVE_INFINITY, integer: false };

/** State shared by the components of one Queue object. */
export interface QueueContext {
  readonly scope: Scope;
  readonly name: string;
  readonly keys: QueueKeys;
  readonly schema: DocumentSchema | undefined;
  readonly defaults: JobPolicy;
  readonly maxBacklog: number;
  readonly maxStoreBytes: number;
  readonly retention: Readonly<Record<FinishedState, { readonly maxCount: number; readonly maxAgeMs: number }>>;
}

export function createQueueContext(scope: Scope, name: string, options: QueueOptions): QueueContext {
  checkName(name, "name");
  if (name.includes("/")) throw invalidArgument("name", `must not contain a slash, got ${describeValue(name)}`);
  checkOptions(options, new Set(["schema", "defaults", "maxBacklog", "maxStoreBytes", "keepCompleted", "keepFailed"]), "options");
  const { schema, defaults = {}, maxBacklog = QUEUE_BACKLOG_MAX } = options;
  const { maxStoreBytes = Math.ceil((scope.host.maxDataBytes ?? QUEUE_QUOTA_BYTES_ASSUMED) * QUEUE_STORE_QUOTA_FRACTION) } =
    options;
  if (schema !== undefined && typeof schema?.["~standard"]?.validate !== "function")
    throw invalidArgument("schema", "must be a Standard Schema, such as one from zod, valibot or arktype");
  checkPolicyOptions(defaults, "defaults");
  checkNumber(maxBacklog, "maxBacklog", { min: 1 });
  checkNumber(maxStoreBytes, "maxStoreBytes", { min: 1 });
  const retention = {
    completed: toRetention(options.keepCompleted, QUEUE_KEEP_COMPLETED, "keepCompleted"),
    failed: toRetention(options.keepFailed, QUEUE_KEEP_FAILED, "keepFailed"),
  };
  return { scope, name, keys: new QueueKeys(name), schema, defaults: { ...defaults }, maxBacklog, maxStoreBytes, retention };
}

type Limits = QueueContext["retention"][FinishedState];

function toRetention(retention: Retention | undefined, defaults: Limits, argument: string): Limits {
  checkOptions(retention, new Set(["maxCount", "maxAgeMs"]), argument);
  const { maxCount = defaults.maxCount, maxAgeMs = defaults.maxAgeMs } = retention ?? {};
  checkNumber(maxCount, `${argument}.maxCount`, UNLIMITED);
  checkNumber(maxAgeMs, `${argument}.maxAgeMs`, UNLIMITED);
  return { maxCount, maxAgeMs };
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
  if (priority !== undefined) checkNumber(priority, "priority", { min: -QUEUE_PRIORITY_MAX, max: QUEUE_PRIORITY_MAX });
  checkNumber(maxAttempts, "maxAttempts", { min: 1 });
  checkNumber(attemptTimeoutMs, "attemptTimeoutMs", { min: 1, max: QUEUE_DELAY_MS_MAX });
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
  const known = ["id", "concurrency", "globalConcurrency", "rateLimit", "ttlMs", "maxAppLagMs", "onError", "signal"];
  checkOptions(options, new Set(known), "options");
  const { rateLimit, id, ttlMs = LOCK_TTL_MS_DEFAULT, maxAppLagMs } = options;
  checkNumber(options.concurrency, "concurrency", { min: 1, max: QUEUE_CONCURRENCY_MAX });
  checkNumber(options.globalConcurrency, "globalConcurrency", { min: 1 });
  checkLeaseTiming({ ttlMs, maxAppLagMs }, host.minKeepAliveTtlMs);
  if (id !== undefined) checkName(id, "id");
  if (rateLimit === undefined) return;
  checkOptions(rateLimit, new Set(["max", "windowMs"]), "rateLimit");
  if (rateLimit.max === undefined || rateLimit.windowMs === undefined)
    throw invalidArgument("rateLimit", "must have max and windowMs");
  checkNumber(rateLimit.max, "rateLimit.max", { min: 1, max: QUEUE_CONCURRENCY_MAX });
  checkNumber(rateLimit.windowMs, "rateLimit.windowMs", { min: 1, max: QUEUE_DELAY_MS_MAX });
}
