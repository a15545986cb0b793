/** Validates the arguments of locks, elections and jobs, and applies defaults. */
import { invalidArgument } from "../../errors.ts";
import { processName } from "../../host/node-process.ts";
import { checkNumber, describeValue } from "../../client/validation.ts";
import type { Value } from "../../client/kv.ts";
import type { HoldOptions } from "../../client/lock.ts";
import { LOCK_TTL_MS_DEFAULT } from "../limits.ts";

export const HOLD_OPTIONS: readonly string[] = ["ttlMs", "owner", "appLagMsMax", "holdMsMax"];

export interface LockRequest {
  readonly what: "lock" | "leadership";
  readonly name: string;
  readonly value: Value;
  readonly ttlMs: number;
  readonly appLagMsMax: number | undefined;
  /** Infinity if unlimited. */
  readonly holdMsMax: number;
}

/** Throws INVALID_ARGUMENT. Lease limits vary by kind of client, so the client checks those. */
export function toLockRequest(name: string, options: HoldOptions): LockRequest {
  const { ttlMs = LOCK_TTL_MS_DEFAULT, owner = processName(), appLagMsMax, holdMsMax = Number.POSITIVE_INFINITY } = options;
  requireNonEmptyString(name, "name");
  requireNonEmptyString(owner, "owner");
  checkNumber(ttlMs, "ttlMs", { min: 1 });
  checkNumber(appLagMsMax, "appLagMsMax", { min: 1, integer: false });
  checkNumber(holdMsMax, "holdMsMax", { min: 1, max: Number.POSITIVE_INFINITY, integer: false });
  return { what: "lock", name, value: owner, ttlMs, appLagMsMax, holdMsMax };
}

/** Requires a non-empty string. */
export function requireNonEmptyString(text: unknown, argument: string): void {
  if (typeof text !== "string" || text === "")
    throw invalidArgument(argument, `must be a non-empty string, got ${describeValue(text)}`);
}

export function checkCallback(callback: unknown, argument: string): void {
  if (typeof callback !== "function") throw invalidArgument(argument, `must be a function, got ${describeValue(callback)}`);
}
