/** Validates the arguments of locks, elections and jobs, and applies defaults. */
import { invalidArgument } from "../../../errors.ts";
import { processName } from "../../../host/node-process.ts";
import { checkNumber, describeValue } from "../../checks.ts";
import type { Value } from "../../kv.ts";
import type { HoldingOptions } from "../../lock.ts";

/** Default TTL of a lock or presence key. */
export const HOLDING_TTL_MS = 10_000;
export const HOLDING_OPTIONS: readonly string[] = ["ttlMs", "owner", "appLagMsMax", "heldMsMax"];

export interface LockRequest {
  readonly what: "lock" | "leadership";
  readonly name: string;
  readonly value: Value;
  readonly ttlMs: number;
  readonly appLagMsMax: number | undefined;
  /** Infinity if unlimited. */
  readonly heldMsMax: number;
}

/** Throws INVALID_ARGUMENT. Lease limits vary by kind of client, so the client checks those. */
export function toLockRequest(name: string, options: HoldingOptions): LockRequest {
  const { ttlMs = HOLDING_TTL_MS, owner = processName(), appLagMsMax, heldMsMax = Number.POSITIVE_INFINITY } = options;
  checkWords(name, "name");
  checkWords(owner, "owner");
  checkNumber(ttlMs, "ttlMs", { min: 1 });
  checkNumber(appLagMsMax, "appLagMsMax", { min: 1, integer: false });
  checkNumber(heldMsMax, "heldMsMax", { min: 1, max: Number.POSITIVE_INFINITY, integer: false });
  return { what: "lock", name, value: owner, ttlMs, appLagMsMax, heldMsMax };
}

/** Requires a non-empty string. */
export function checkWords(text: unknown, argument: string): void {
  if (typeof text !== "string" || text === "")
    throw invalidArgument(argument, `must be a non-empty string, got ${describeValue(text)}`);
}

export function checkCallback(callback: unknown, argument: string): void {
  if (typeof callback !== "function") throw invalidArgument(argument, `must be a function, got ${describeValue(callback)}`);
}
