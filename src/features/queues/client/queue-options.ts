/** Validates the options of queues, jobs and workers, and applies defaults. All functions throw INVALID_ARGUMENT. */
import { invalidArgument } from "../../../errors.ts";
import { toBytes } from "../../../client/calls/arguments.ts";
import {
  CALL_OPTIONS,
  checkLeaseTiming,
  checkNumber,
  checkOptions,
  checkName,
  checkSegment,
} from "../../../client/validation.ts";
import { QueueCalls } from "./queue-calls.ts";
import type {
  AddOptions,
  JobPolicy,
  JobRateLimit,
  QueueOptions,
  QueueSettings,
  Retention,
  WorkOptions,
  Backoff,
} from "../api.ts";
import type { FeatureHost, Scope } from "../../../client/scope/scope.ts";
import { JOB_DELAY_MS_MAX, JOB_PRIORITY_MAX } from "../limits.ts";
import { checkSchema, type DocumentSchema } from "../../../client/schema.ts";
import { toRecordPrefix } from "../../../client/scope/record-names.ts";
import { KEY_MODES, type NewJob } from "../commands/queue-command.ts";
import { DEFAULT_SETTINGS, type StoredSettings } from "../commands/queue-settings.ts";
import { withJitter } from "../../../host/backoff.ts";
import type { Random } from "../../../host/random.ts";
import { RECURRENCE_OPTIONS } from "../../../client/supervision/recurrence-parser.ts";
import { emitProcessWarning } from "../../../host/node-process.ts";

/** A debounced job waits at most this many times its delay by default, so that steady adds cannot keep it from running. */
const DEBOUNCE_WAIT_FACTOR_DEFAULT = 10;
/** Upper limit of a worker's `concurrency`. */
const QUEUE_CONCURRENCY_MAX = 100_000;
export const QUEUES_PREFIX = "__d-engine/queues/";

const KNOWN_SETTINGS: ReadonlySet<string> = new Set(Object.keys(fromStoredSettings(DEFAULT_SETTINGS)));
const KNOWN_QUEUE: ReadonlySet<string> = new Set(["schema", "defaults", ...KNOWN_SETTINGS]);
export const POLICY_OPTIONS: readonly string[] = ["priority", "maxAttempts", "backoff", "attemptTimeoutMs", "maxStalls"];
const KNOWN_POLICY: ReadonlySet<string> = new Set(POLICY_OPTIONS);
const KNOWN_JOB: ReadonlySet<string> = new Set([...POLICY_OPTIONS, "id", "delayMs", "group", ...KEY_MODES]);
export const KNOWN_ADD: ReadonlySet<string> = new Set([...KNOWN_JOB, ...CALL_OPTIONS]);
const KNOWN_BACKOFF: ReadonlySet<string> = new Set(["delayMs", "factor", "maxDelayMs", "jitter"]);
export const JOB_DELAY_RANGE: { min: number; max: number; integer: boolean } = { min: 0, max: JOB_DELAY_MS_MAX, integer: false };
const UNLIMITED = { min: 0, max: Number.POSITIVE_INFINITY, integer: false };

/** State shared by the components of one Queue object. */
export interface QueueContext {
  readonly name: string;
  readonly scope: Scope;
  readonly calls: QueueCalls;
  /** The prefix in the whole store. */
  readonly key: Uint8Array;
  /** Without the namespace. */
  readonly prefix: string;
  readonly schema: DocumentSchema | undefined;
  readonly defaults: JobPolicy;
  /** The settings in the options. They accompany each add or registration until one of those has succeeded. */
  unsavedSettings: Partial<StoredSettings> | undefined;
  /** Whether payloads, results and progress are returned as EncodedValues. See JobQueue.keepingJson(). */
  keepsJson?: true;
}

export function createQueueContext(scope: Scope, name: string, options: QueueOptions): QueueContext {
  checkSegment(name);
  checkOptions(options, KNOWN_QUEUE, "options");
  const { schema, defaults = {}, ...settings } = options;
  if (schema !== undefined) checkSchema(schema);
  checkOptions(defaults, KNOWN_POLICY, "defaults");
  checkPolicy(defaults);
  const prefix = `${QUEUES_PREFIX}${name}/`;
  const key = toRecordPrefix(scope.namespace + prefix);
  const calls = new QueueCalls(scope.internalCalls, key);
  return { scope, calls, name, prefix, key, schema, defaults: { ...defaults }, unsavedSettings: toStoredSettings(settings) };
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
  if (backoff === undefined) return;
  checkOptions(backoff, KNOWN_BACKOFF, "backoff");
  checkNumber(backoff.delayMs, "backoff.delayMs", JOB_DELAY_RANGE);
  checkNumber(backoff.maxDelayMs, "backoff.maxDelayMs", JOB_DELAY_RANGE);
  checkNumber(backoff.factor, "backoff.factor", { min: 1, integer: false });
  checkNumber(backoff.jitter, "backoff.jitter", { min: 0, max: 1, integer: false });
}

export function checkAddOptions(options: AddOptions, known: ReadonlySet<string> = KNOWN_JOB): void {
  checkOptions(options, known, "options");
  checkPolicy(options);
  if (options.id !== undefined) checkName(options.id, "id");
  checkNumber(options.delayMs, "delayMs", JOB_DELAY_RANGE);
  if (options.group !== undefined) checkName(options.group, "group");
}

type KeyArguments = Pick<NewJob, "key" | "keyMs"> & Pick<AddOptions, "delayMs">;

export const KEY_GROUP_SEPARATOR = 0xff;
const NO_KEY: KeyArguments = { key: new Uint8Array(0), keyMs: 0 };
const KNOWN_OF_MODES = {
  unique: new Set(["key"]),
  throttle: new Set(["key", "windowMs"]),
  debounce: new Set(["key", "delayMs", "maxWaitMs"]),
};

/** Converts the option `unique`, `throttle` or `debounce` to the arguments of a command. */
export function toKeyArguments(options: AddOptions): KeyArguments {
  const { unique, throttle, debounce } = options;
  if (unique === undefined && throttle === undefined && debounce === undefined) return NO_KEY;
  const [mode, other] = KEY_MODES.filter((each) => options[each] !== undefined);
  if (other !== undefined) throw invalidArgument(other, `cannot be combined with ${mode}`);
  checkOptions(options[mode!], KNOWN_OF_MODES[mode!], mode!);
  checkName(options[mode!]?.key as string, `${mode}.key`);
  // One tenant's key must not absorb another's job. No text contains the separator.
  const scope = options.group === undefined ? [] : [KEY_GROUP_SEPARATOR, ...toBytes(options.group, "group")];
  const key = Uint8Array.of(KEY_MODES.indexOf(mode!), ...toBytes(options[mode!]!.key, "key"), ...scope);
  if (throttle !== undefined)
    checkNumber(throttle.windowMs ?? Number.NaN, "throttle.windowMs", { min: 1, max: JOB_DELAY_MS_MAX });
  if (debounce === undefined) return { key, keyMs: throttle?.windowMs ?? 0 };
  if (options.delayMs !== undefined) throw invalidArgument("delayMs", "cannot be combined with debounce, which has its own");
  if (options.id !== undefined)
    throw invalidArgument("id", "cannot be combined with debounce, because it would drop newer payloads");
  checkNumber(debounce.delayMs ?? Number.NaN, "debounce.delayMs", JOB_DELAY_RANGE);
  const { delayMs, maxWaitMs = DEBOUNCE_WAIT_FACTOR_DEFAULT * delayMs } = debounce;
  checkNumber(maxWaitMs, "debounce.maxWaitMs", { ...UNLIMITED, min: delayMs });
  return { key, keyMs: Math.min(JOB_DELAY_MS_MAX, Math.ceil(maxWaitMs)), delayMs };
}

export function checkConcurrency(concurrency: number | undefined): void {
  checkNumber(concurrency, "concurrency", { min: 1, max: QUEUE_CONCURRENCY_MAX });
}

/** The options of add() that are also common properties of a payload, and a payload that could be the name of a job. */
const AMBIGUOUS_OPTIONS: ReadonlySet<string> = new Set(["id", "group", "priority"]);
const JOB_NAME = /^[a-z][\w .:-]{0,63}$/i;
const ADD_ADVICE = "add() takes (data, options); if a job needs a name, put it in the data";
const warnedOfNames = new WeakSet<FeatureHost>();

/** Catches add(name, data, options) as in BullMQ, which would store the name as the payload. A call that may be correct warns once. */
export function checkNotNamed({ scope, name, schema }: QueueContext, data: unknown, options: AddOptions, third: unknown): void {
  const keys = Object.keys(typeof options === "object" ? (options ?? {}) : {});
  const unknown = keys.find((key) => !KNOWN_ADD.has(key));
  if (third !== undefined) throw invalidArgument("options", `must be the last argument. ${ADD_ADVICE}`);
  if (unknown !== undefined)
    throw invalidArgument("options", `unknown option ${unknown}; valid options are ${[...KNOWN_ADD].join(", ")}. ${ADD_ADVICE}`);
  if (!keys.includes("id") || schema !== undefined || data === options.id || warnedOfNames.has(scope.host)) return;
  if (!keys.every((key) => AMBIGUOUS_OPTIONS.has(key)) || !JOB_NAME.test(data as string)) return;
  warnedOfNames.add(scope.host);
  const problem = `queue ${name} stores a string as the payload, and takes { ${keys.join(", ")} } as options`;
  const message = `${problem}. ${ADD_ADVICE}. If this is intended, give the queue a schema or use addBulk()`;
  if (scope.host.log === undefined) emitProcessWarning(Object.assign(new Error(message), { name: "DEngineWarning" }));
  else scope.host.log({ level: "warn", message, fields: {} });
}

/** Our options, and those that BullMQ and pg-boss have in their place. */
const SCHEDULE_OPTION_NAMES = new Set([...RECURRENCE_OPTIONS, ...KNOWN_ADD, "tz", "timezone", "data", "opts"]);

/** Catches upsertSchedule(name, when, options), in the order of schedule(), and BullMQ's template of a job. */
export function checkNotOptions(data: unknown): void {
  const keys = Object.keys(typeof data === "object" ? (data ?? {}) : {}).filter((key) => key !== "name" && key !== "id");
  if (keys.length === 0 || !keys.every((key) => SCHEDULE_OPTION_NAMES.has(key))) return;
  const advice = "upsertSchedule() takes (name, when, data, options); if this is the payload, pass {} as the options";
  throw invalidArgument("data", `looks like options, because it has ${keys.join(", ")}. ${advice}`);
}

export function checkWorkOptions(options: WorkOptions, host: FeatureHost): void {
  const misplaced = [...KNOWN_SETTINGS].find((name) => Object.hasOwn(Object(options) as object, name));
  if (misplaced !== undefined)
    throw invalidArgument(misplaced, "applies to all workers, so pass it to queue(name, options) instead of work()");
  checkOptions(options, new Set(["id", "concurrency", "ttlMs", "maxAppLagMs", "onError", "signal"]), "options");
  const { id, ttlMs = host.ttlMs, maxAppLagMs } = options;
  checkConcurrency(options.concurrency);
  checkLeaseTiming({ ttlMs, maxAppLagMs }, host.minKeepAliveTtlMs);
  if (id !== undefined) checkName(id, "id");
}

/** The jitter keeps jobs that failed together from being retried together. */
const QUEUE_BACKOFF_DEFAULT = { delayMs: 1_000, factor: 2, maxDelayMs: 3_600_000, jitter: 0.25 };

/** Returns the delay after this many failures. */
export function retryDelayMs(failures: number, random: Random, backoff: Backoff = {}): number {
  const defaults = QUEUE_BACKOFF_DEFAULT;
  const { delayMs = defaults.delayMs, factor = defaults.factor, jitter = defaults.jitter } = backoff;
  const { maxDelayMs = Math.max(delayMs, defaults.maxDelayMs) } = backoff;
  if (delayMs === 0) return 0;
  return Math.ceil(withJitter(Math.min(maxDelayMs, delayMs * factor ** (failures - 1)), random, 1 - jitter, 1));
}
