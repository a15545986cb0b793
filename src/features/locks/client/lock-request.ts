/** Validates the arguments of locks, elections and tasks, and applies defaults. */
import { invalidArgument } from "../../../errors.ts";
import { processName } from "../../../host/process/node-process.ts";
import { checkChoice, checkNumber, checkNonEmptyString } from "../../../client/validation.ts";
import type { Value } from "../../../client/kv.ts";
import type { HoldOptions, LockOptions, LockKind } from "../api.ts";
import type { FeatureHost } from "../../../client/scope/scope.ts";
import { formatSharedValue } from "./lock-values.ts";

/** Maximum number of names in one lock. Each is a comparison in its holder's transactions, and a watch. */
const LOCK_NAMES_MAX = 32;
export const HOLD_OPTIONS: readonly string[] = ["leaseTtlMs", "owner", "maxAppLagMs", "maxHoldMs"];

export interface LockRequest {
  readonly resource: "lock" | "leadership" | "permit";
  /** What operators see it as. */
  readonly kind: LockKind;
  /** The name shown to the holder and in error messages. */
  readonly name: string;
  /** The queues to join. Except for a semaphore or a lock over several names, this is just `name`. */
  readonly names: readonly string[];
  /** Whether only exclusive candidates block this one. */
  readonly isShared: boolean;
  /** The candidate acquires the lock once fewer than this many older candidates block it. */
  readonly permits: number;
  readonly value: Value;
  readonly ttlMs: number;
  readonly maxAppLagMs: number | undefined;
  /** Infinity if unlimited. */
  readonly maxHoldMs: number;
}

/** Throws INVALID_ARGUMENT. Lease limits vary by kind of client, so the client checks those. */
export function toLockRequest(name: string, options: HoldOptions, host: FeatureHost): LockRequest {
  const {
    leaseTtlMs: ttlMs = host.leaseTtlMs,
    owner = processName(),
    maxAppLagMs,
    maxHoldMs = Number.POSITIVE_INFINITY,
  } = options;
  checkNonEmptyString(name, "name");
  checkNonEmptyString(owner, "owner");
  if (owner.startsWith("\0")) throw invalidArgument("owner", "must not start with a NUL character, which marks a lock's mode");
  checkNumber(ttlMs, "leaseTtlMs", { min: 1 });
  checkNumber(maxAppLagMs, "maxAppLagMs", { min: 1, integer: false });
  checkNumber(maxHoldMs, "maxHoldMs", { min: 1, max: Number.POSITIVE_INFINITY, integer: false });
  return {
    resource: "lock",
    kind: "lock",
    name,
    names: [name],
    isShared: false,
    permits: 1,
    value: owner,
    ttlMs,
    maxAppLagMs,
    maxHoldMs,
  };
}

/** Like toLockRequest(), but also accepts several names and a mode. */
export function toGeneralLockRequest(name: string | readonly string[], options: LockOptions, host: FeatureHost): LockRequest {
  const request = Array.isArray(name) ? toMultiLockRequest(name, options, host) : toLockRequest(name as string, options, host);
  if (options.mode === undefined) return request;
  checkChoice(options.mode, "mode", ["exclusive", "shared"]);
  return options.mode === "shared" ? { ...request, isShared: true, value: formatSharedValue(request.value as string) } : request;
}

function toMultiLockRequest(list: readonly string[], options: HoldOptions, host: FeatureHost): LockRequest {
  if (list.length === 0 || list.length > LOCK_NAMES_MAX)
    throw invalidArgument("name", `must list 1 to ${LOCK_NAMES_MAX} names, got ${list.length}`);
  for (const name of list) checkNonEmptyString(name, "name");
  const names = [...new Set(list)];
  return { ...toLockRequest(names.join(", "), options, host), names };
}

export function describeRequest({ resource, name }: LockRequest): string {
  return resource === "permit" ? `a permit of semaphore ${name}` : `${resource} ${name}`;
}
