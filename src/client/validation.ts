/** Validation helpers for the options and arguments of the public API. */
import { types } from "node:util";
import { TTL_MS_MAX } from "../core/limits.ts";
import { invalidArgument, rejectUnknownOptions, EngineError, type ErrorDetails } from "../errors.ts";
import { maskPostgresPasswords } from "../postgres/connection.ts";
import type { Key, Target } from "./kv.ts";
import { NAME_LENGTH_MAX } from "./limits.ts";
import { isLogOption } from "./logger.ts";
import type { CallOptions } from "./common-types.ts";

/** Smallest allowed maxAppLagMs. The application's thread must pulse four times within that interval. */
const APP_LAG_MS_MIN = 10;
const CALLBACK_ADVICE =
  "A method that runs a function takes it last, as in withLock(name, options, fn). " +
  "The others take no callback: use await, or for await on a stream";

export function isKey(target: Target): target is Key {
  return typeof target === "string" || types.isUint8Array(target);
}

/** Rejects unknown options, so that a typo is not silently ignored. */
export function checkOptions(options: object | undefined, known: ReadonlySet<string>, argument: string): void {
  if (options === undefined) return;
  if (typeof options === "function") throw invalidArgument(argument, `must be an object, got a function. ${CALLBACK_ADVICE}`);
  if (typeof options !== "object" || options === null)
    throw invalidArgument(argument, `must be an object, got ${describeValue(options)}`);
  // A Date or an AbortSignal has no enumerable keys, so it would pass for an empty options object.
  if (options.constructor !== Object && (types.isDate(options) || options instanceof AbortSignal))
    throw invalidArgument(argument, `got ${describeValue(options)}; valid options are ${[...known].join(", ")}`);
  rejectUnknownOptions(options, known, argument);
}

/**
 * For a call that takes no callback. Returns a callback passed by mistake in place of the options, so that
 * checkOptions() rejects it.
 */
export function optionsOrCallback<Options>(options?: Options, extra?: unknown): Options | undefined {
  return typeof extra === "function" ? (extra as Options) : options;
}

export function checkNumber(
  value: number | undefined,
  argument: string,
  range: { readonly min: number; readonly max?: number; readonly integer?: boolean },
): void {
  if (value === undefined) return;
  const { min, max = Number.MAX_SAFE_INTEGER, integer = true } = range;
  const isValid = typeof value === "number" && value >= min && value <= max && (!integer || Number.isInteger(value));
  if (isValid) return;
  const noun = integer ? "an integer" : "a number";
  throw invalidArgument(argument, `must be ${noun} from ${min} to ${max}, got ${describeValue(value)}`);
}

/** Accepts an AbortSignal or any object that behaves like one. */
export function checkSignal(signal: AbortSignal | undefined): void {
  if (signal === undefined) return;
  const candidate = signal as Partial<AbortSignal> | null;
  const isValid =
    typeof candidate === "object" &&
    candidate !== null &&
    typeof candidate.aborted === "boolean" &&
    typeof candidate.addEventListener === "function" &&
    typeof candidate.removeEventListener === "function";
  if (!isValid) throw invalidArgument("signal", `must be an AbortSignal, got ${describeValue(signal)}`);
}

export const SUBSCRIBE_OPTIONS: ReadonlySet<string> = new Set(["signal"]);
/**
 * Returns the signal that ends a subscription. Throws INVALID_ARGUMENT if `options` is not an
 * object or has other properties.
 */
export function checkSubscribeOptions(options: { readonly signal?: AbortSignal | undefined }): AbortSignal | undefined {
  checkOptions(options, SUBSCRIBE_OPTIONS, "options");
  const { signal } = options;
  checkSignal(signal);
  return signal;
}

/** Call it before converting any element, so that an oversized list costs nothing. */
export function checkList(list: unknown, argument: string, maxLength: number): void {
  if (!Array.isArray(list)) throw invalidArgument(argument, `must be an array, got ${describeValue(list)}`);
  if (list.length > maxLength) throw invalidArgument(argument, `must have at most ${maxLength} elements, got ${list.length}`);
}

export function checkFlag(value: boolean | undefined, argument: string): void {
  if (value !== undefined && typeof value !== "boolean")
    throw invalidArgument(argument, `must be a boolean, got ${describeValue(value)}`);
}

export function checkTimeout(timeoutMs: number | undefined): void {
  if (timeoutMs === Number.POSITIVE_INFINITY) return;
  checkNumber(timeoutMs, "timeoutMs", { min: 0, integer: false });
}

export function checkChoice(value: string | undefined, argument: string, choices: readonly string[]): void {
  if (value !== undefined && !choices.includes(value))
    throw invalidArgument(argument, `must be one of ${choices.join(", ")}, got ${describeValue(value)}`);
}

export function checkLog(log: unknown): void {
  if (log !== undefined && !isLogOption(log))
    throw invalidArgument("log", `must be a function, or a logger with warn, error, and info or log, got ${describeValue(log)}`);
}

export function describeValue(value: unknown): string {
  if (value === null || value === undefined) return String(value);
  if (typeof value === "object") return describeObject(value);
  if (typeof value === "function") return "a function";
  if (typeof value !== "string") return `${typeof value} ${String(value)}`;
  // Truncate first, because masking takes more than linear time. Any password is assumed to end within this length.
  const text = maskPostgresPasswords(value.slice(0, 4_096));
  return JSON.stringify(text.length > 40 ? `${text.slice(0, 40)}...` : text);
}

export function describeObject(value: object): string {
  if (types.isProxy(value)) return "a Proxy";
  if (Array.isArray(value)) return "an array";
  const name: unknown = value.constructor?.name;
  if (typeof name !== "string" || name === "" || name === "Object") return "an object";
  return `${/^[AEIOU]/.test(name) ? "an" : "a"} ${name}`;
}

/** Validates a lease's durations. Features that grant their leases in the background call this up front. */
export function checkLeaseTiming(
  { ttlMs, maxAppLagMs }: { readonly ttlMs: number; readonly maxAppLagMs: number | undefined },
  minTtlMs: number,
  option: "leaseTtlMs" | "ttlMs" = "leaseTtlMs",
): void {
  checkNumber(maxAppLagMs, "maxAppLagMs", { min: APP_LAG_MS_MIN, integer: false });
  checkNumber(ttlMs, option, { min: 1, max: TTL_MS_MAX });
  if (ttlMs < minTtlMs)
    throw invalidArgument(
      option,
      (spell) =>
        `must be at least ${minTtlMs} (three times ${spell("heartbeatMs")}) for a lease that is kept alive, got ${ttlMs}`,
    );
}

export function timeoutError(message: string, timeoutMs: number, waitedFor: ErrorDetails["TIMEOUT"]["waitedFor"]): EngineError {
  return new EngineError("TIMEOUT", message, { timeoutMs, waitedFor });
}

export function alreadyIteratedError(argument: "scan" | "snapshot" | "subscription" | "watch"): EngineError {
  return new EngineError("INVALID_ARGUMENT", `a ${argument} can be iterated only once`, { argument, reason: "already iterated" });
}

/** Options accepted by every call. */
export const CALL_OPTIONS: ReadonlySet<string> = new Set(["signal", "timeoutMs"]);

/** For a call that waits by itself, instead of passing its options on. */
export function checkCallOptions(options: CallOptions): void {
  checkOptions(options, CALL_OPTIONS, "options");
  checkSignal(options.signal);
  checkTimeout(options.timeoutMs);
}

export function checkCallback(callback: unknown, argument: string): void {
  if (typeof callback === "function") return;
  const advice = argument.startsWith("on") ? "" : "; pass it last, after any options";
  throw invalidArgument(argument, `must be a function, got ${describeValue(callback)}${advice}`);
}

export function checkName(name: string, argument: string, maxLength: number = NAME_LENGTH_MAX): void {
  const isValid = typeof name === "string" && name !== "" && name.length <= maxLength && name.isWellFormed();
  if (!isValid) throw invalidArgument(argument, `must be a string of 1 to ${maxLength} characters, got ${describeValue(name)}`);
}

/** For a name that is followed by a slash in keys. */
export function checkSegment(name: string): void {
  checkName(name, "name");
  if (name.includes("/")) throw invalidArgument("name", `must not contain a slash, got ${describeValue(name)}`);
}

/** Returns `text`, or throws INVALID_ARGUMENT unless it is a non-empty string. */
export function checkNonEmptyString(text: string, argument: string): string {
  if (typeof text === "string" && text !== "") return text;
  throw invalidArgument(argument, `must be a non-empty string, got ${describeValue(text)}`);
}

/** The trailing arguments of a call whose options are optional. */
export type CallbackLast<Options, Callback> = readonly [Callback] | readonly [Options | undefined, Callback];

/**
 * Splits the trailing arguments into options and callback. If there are too many, it returns the callback as the options, so that
 * checkOptions() rejects the call.
 */
export function withOptions<Options, Callback>(rest: CallbackLast<Options, Callback>): readonly [Partial<Options>, Callback] {
  if (rest.length === 1) return [{}, rest[0]];
  const [options = {}, callback] = rest;
  return [(rest.length > 2 ? callback : options) as Partial<Options>, callback];
}

/** Returns whether the value is an object other than an array. */
export function isPlainRecord(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
