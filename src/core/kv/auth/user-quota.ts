/**
 * Per-user quotas on leases, sessions and scans. These pools have a fixed size, so one user could
 * otherwise exhaust them.
 */
import { USER_LEASES_MAX, USER_SCANS_MAX, USER_SESSIONS_MAX } from "../../limits.ts";
import type { USER_LIMIT_NAMES } from "./usage-limits.ts";
import type { AuthStore } from "./auth-store.ts";
import { localUserOf, principalOf, type Caller } from "./caller.ts";
import { authorize, REQUIRES_ADMIN } from "./authorizer.ts";

type QuotaName = (typeof USER_LIMIT_NAMES)[number];

const DEFAULTS: Readonly<Record<QuotaName, number>> = {
  maxLeases: USER_LEASES_MAX,
  maxSessions: USER_SESSIONS_MAX,
  maxScans: USER_SCANS_MAX,
};

export interface UserQuota {
  /** The principal that the resource is charged to. Attached processes send this field by its name, so it cannot be renamed. */
  readonly owner: string;
  readonly max: number;
}

/** Returns undefined if the caller is not a user. An administrator has no limit unless one is set. */
export function getUserQuota(authStore: AuthStore, caller: Caller | undefined, name: QuotaName): UserQuota | undefined {
  const principal = principalOf(caller);
  if (caller === undefined || principal === "") return undefined;
  const user = localUserOf(caller);
  const configured = user === undefined ? undefined : authStore.limits.get({ user })?.values[name];
  const isAdmin = authorize(authStore, caller, REQUIRES_ADMIN) === undefined;
  return { owner: principal, max: configured ?? (isAdmin ? Number.POSITIVE_INFINITY : DEFAULTS[name]) };
}
