/** Validates the options of queues, jobs and workers, and applies defaults. All functions throw INVALID_ARGUMENT. */
import { BULK_ITEMS_MAX } from "../../../client/limits.ts";
import { invalidArgument } from "../../../errors.ts";
import {
  checkList,
  CALL_OPTIONS,
  checkCallback,
  checkLeaseTiming,
  checkNumber,
  checkOptions,
  checkName,
  describeValue,
} from "../../../client/validation.ts";
import type { AddOptions, JobPolicy, JobRateLimit, QueueOptions, QueueSettings, Retention, WorkOptions } from "../api.ts";
import type { FeatureHost } from "../../../client/scope/scope.ts";
import { JOB_DELAY_RANGE, JOB_DELAY_MS_MAX, JOB_NAME_BYTES_MAX, JOB_PRIORITY_MAX } from "../limits.ts";
import { checkSchema } from "../../../client/schema.ts";
import { DEFAULT_SETTINGS, type StoredSettings } from "../commands/queue-settings.ts";
import { checkBackoff } from "./retry-backoff.ts";
import { KEY_MODES } from "../commands/job-commands.ts";

/** Upper limit of a worker's `concurrency`. */
const QUEUE_CONCURRENCY_MAX = 100_000;

const KNOWN_SETTINGS: ReadonlySet<string> = new Set(Object.keys(fromStoredSettings(DEFAULT_SETTINGS)));
const KNOWN_QUEUE: ReadonlySet<string> = new Set(["schema", "defaults", ...KNOWN_SETTINGS]);
export const POLICY_OPTIONS: readonly string[] = ["priority", "maxAttempts", "backoff", "attemptTimeoutMs", "maxStalls"];
const KNOWN_POLICY: ReadonlySet<string> = new Set(POLICY_OPTIONS);
const KNOWN_JOB: ReadonlySet<string> = new Set([...POLICY_OPTIONS, "id", "name", "delayMs", "group", ...KEY_MODES]);
export const KNOWN_ADD: ReadonlySet<string> = new Set([...KNOWN_JOB, ...CALL_OPTIONS]);
const UNLIMITED = { min: 0, max: Number.POSITIVE_INFINITY, integer: false };

/** toStoredSettings() validates the settings among them. */
export function checkQueueOptions(options: QueueOptions): void {
  checkOptions(options, KNOWN_QUEUE, "options");
  const { schema, defaults = {} } = options;
  if (schema !== undefined) checkSchema(schema);
  checkOptions(defaults, KNOWN_POLICY, "defaults");
  checkPolicy(defaults);
}

/** Returns undefined if no setting is given. */
export function toStoredSettings(settings: QueueSettings): Partial<StoredSettings> | undefined {
  checkOptions(settings, KNOWN_SETTINGS, "settings");
  const { globalConcurrency, rateLimit, groupConcurrency, groupRateLimit, maxBacklog, keepCompleted, keepFailed } = settings;
  checkRateLimit(rateLimit, "rateLimit");
  checkRateLimit(groupRateLimit, "groupRateLimit");
  const { completedMaxCount, completedMaxAgeMs, failedMaxCount, failedMaxAgeMs } = DEFAULT_SETTINGS;
  const completed = toRetention(keepCompleted, "keepCompleted", completedMaxCount, completedMaxAgeMs);
  const failed = toRetention(keepFailed, "keepFailed", failedMaxCount, failedMaxAgeMs);
  const stored = Object.entries({
    globalConcurrency: toLimit(globalConcurrency, "globalConcurrency"),
    hasFixedWindow: rateLimit && 0,
    rateMax: rateLimit?.max,
    rateWindowMs: rateLimit?.windowMs,
    groupConcurrency: toLimit(groupConcurrency, "groupConcurrency"),
    groupRateMax: groupRateLimit?.max,
    groupRateWindowMs: groupRateLimit?.windowMs,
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
    groupConcurrency: stored.groupConcurrency,
    groupRateLimit: { max: stored.groupRateMax, windowMs: stored.groupRateWindowMs },
    maxBacklog: stored.maxBacklog,
    keepCompleted: { maxCount: stored.completedMaxCount, maxAgeMs: stored.completedMaxAgeMs },
    keepFailed: { maxCount: stored.failedMaxCount, maxAgeMs: stored.failedMaxAgeMs },
  };
}

export function checkRateLimit(rateLimit: JobRateLimit | undefined, argument: string): void {
  checkOptions(rateLimit, new Set(["max", "windowMs"]), argument);
  if (rateLimit === undefined) return;
  if (rateLimit.max === undefined || rateLimit.windowMs === undefined)
    throw invalidArgument(argument, "must have max and windowMs");
  toLimit(rateLimit.max, `${argument}.max`);
  checkNumber(rateLimit.windowMs, `${argument}.windowMs`, { min: 1, max: JOB_DELAY_MS_MAX });
}

export function toLimit(limit: number | undefined, argument: string): number | undefined {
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

export function checkPolicy({ priority, maxAttempts, backoff, attemptTimeoutMs, maxStalls }: JobPolicy): void {
  if (priority !== undefined) checkNumber(priority, "priority", { min: -JOB_PRIORITY_MAX, max: JOB_PRIORITY_MAX });
  checkNumber(maxAttempts, "maxAttempts", { min: 1 });
  checkNumber(attemptTimeoutMs, "attemptTimeoutMs", { min: 1, max: JOB_DELAY_MS_MAX });
  checkNumber(maxStalls, "maxStalls", { min: 0 });
  if (backoff !== undefined) checkBackoff(backoff);
}

export function checkAddOptions(options: AddOptions, known: ReadonlySet<string> = KNOWN_JOB): void {
  checkOptions(options, known, "options");
  checkPolicy(options);
  if (options.id !== undefined) checkName(options.id, "id");
  if (options.name !== undefined) checkJobName(options.name);
  checkNumber(options.delayMs, "delayMs", JOB_DELAY_RANGE);
  if (options.group !== undefined) checkName(options.group, "group");
}

function checkJobName(name: string): void {
  checkName(name, "name", JOB_NAME_BYTES_MAX - '""'.length);
  const bytes = Buffer.byteLength(JSON.stringify(name));
  if (bytes <= JOB_NAME_BYTES_MAX) return;
  throw invalidArgument("name", `may take ${JOB_NAME_BYTES_MAX} bytes as a JSON string, got ${bytes}; put details in the data`);
}

export function checkConcurrency(concurrency: number | undefined): void {
  checkNumber(concurrency, "concurrency", { min: 1, max: QUEUE_CONCURRENCY_MAX });
}

export function checkWorkOptions(options: WorkOptions, host: FeatureHost): void {
  const misplaced = [...KNOWN_SETTINGS].find((name) => Object.hasOwn(Object(options) as object, name));
  if (misplaced !== undefined)
    throw invalidArgument(misplaced, "applies to all workers, so pass it to queue(name, options) instead of work()");
  checkOptions(options, new Set(["id", "concurrency", "leaseTtlMs", "maxAppLagMs", "onError", "onFailed", "signal"]), "options");
  const { id, leaseTtlMs = host.leaseTtlMs, maxAppLagMs } = options;
  checkConcurrency(options.concurrency);
  if (options.onFailed !== undefined) checkCallback(options.onFailed, "onFailed");
  checkLeaseTiming({ ttlMs: leaseTtlMs, maxAppLagMs }, host.minKeepAliveTtlMs);
  if (id !== undefined) checkName(id, "id");
}

export interface JobInput {
  readonly data: unknown;
  readonly options: AddOptions;
}

/** Separates each job's payload from its options in the argument of addBulk(). Throws INVALID_ARGUMENT. */
export function splitBulk(inputs: readonly (AddOptions & { readonly data: unknown })[]): JobInput[] {
  checkList(inputs, "jobs", BULK_ITEMS_MAX);
  return Array.from(inputs, (input) => {
    if (typeof input !== "object" || input === null || !("data" in input))
      throw invalidArgument("jobs", `each must be { data, ...options }, got ${describeValue(input)}`);
    const { data, ...options } = input;
    return { data, options };
  });
}
