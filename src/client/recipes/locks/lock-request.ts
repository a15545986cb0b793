/** Checks what callers ask of locks, elections and jobs, and fills in the defaults. */
import { invalidArgument } from "../../../errors.ts";
import { processName } from "../../../host/node-process.ts";
import { checkNumber, describeValue } from "../../checks.ts";
import type { Value } from "../../kv.ts";
import type { HoldingOptions } from "../../lock.ts";

/** The time to live of a lock or a presence whose caller names none. */
export const HOLDING_TTL_MS = 10_000;
export const HOLDING_OPTIONS: readonly string[] = ["ttlMs", "owner", "appLagMsMax", "heldMsMax"];

export interface LockRequest {
  readonly what: "lock" | "leadership";
  readonly name: string;
  readonly value: Value;
  readonly ttlMs: number;
  readonly appLagMsMax: number | undefined;
  /** It is Infinity if there is no limit. */
  readonly heldMsMax: number;
}

/** Throws INVALID_ARGUMENT. The client checks the bounds of a lease, which depend on its kind. */
export function toLockRequest(name: string, options: HoldingOptions): LockRequest {
  const { ttlMs = HOLDING_TTL_MS, owner = processName(), appLagMsMax, heldMsMax = Number.POSITIVE_INFINITY } = options;
  checkWords(name, "name");
  checkWords(owner, "owner");
  checkNumber(ttlMs, "ttlMs", { min: 1 });
  checkNumber(appLagMsMax, "appLagMsMax", { min: 1, integer: false });
  checkNumber(heldMsMax, "heldMsMax", { min: 1, max: Number.POSITIVE_INFINITY, integer: false });
  return { what: "lock", name, value: owner, ttlMs, appLagMsMax, heldMsMax };
}

/** Accepts text that is not empty. */
export function checkWords(text: unknown, argument: string): void {
  if (typeof text !== "string" || text === "")
    throw invalidArgument(argument, `it must be text that is not empty, not ${describeValue(text)}`);
}

export function checkCallback(callback: unknown, argument: string): void {
  if (typeof callback !== "function") throw invalidArgument(argument, `it must be a function, not ${describeValue(callback)}`);
}
