/**
 * The authorizer, shared by every entry point. A request is first translated into its required
 * permissions, which authorize() then checks against the auth store.
 */
import { compareBytes, type KeyInterval } from "../../bytes.ts";
import type { RejectionCode } from "../rejections.ts";
import { ROOT, type AuthStore } from "./auth-store.ts";
import type { Caller } from "./caller.ts";
import { mergeSpans } from "./grants.ts";
import type { Span } from "../../key-spans.ts";

/** A permission that a request requires. A request that requires none needs no authentication. */
export type RequiredPermission =
  | { readonly kind: "read" | "write"; readonly where: Uint8Array | KeyInterval }
  /** Satisfied by any user, even one without roles. */
  | { readonly kind: "user" }
  | { readonly kind: "admin" }
  /** The caller must be this user, or have this role. */
  | { readonly kind: "self" | "role"; readonly name: string }
  /**
   * Requires write permission on every key attached to the lease. Only the state machine knows
   * those keys, so it checks them (machine/command-authorizer.ts). Here any user passes.
   */
  | { readonly kind: "lease"; readonly id: string };

export const REQUIRES_NOTHING: readonly RequiredPermission[] = [];
export const REQUIRES_USER: readonly RequiredPermission[] = [{ kind: "user" }];
export const REQUIRES_ADMIN: readonly RequiredPermission[] = [{ kind: "admin" }];

export type Denial =
  | { readonly code: "noUser" | "badToken" }
  | { readonly code: "denied"; readonly permission: RequiredPermission };

export function denialToRejectionCode(denial: Denial): RejectionCode {
  if (denial.code !== "denied") return denial.code;
  const { kind } = denial.permission;
  return kind === "read" ? "readDenied" : kind === "write" || kind === "lease" ? "writeDenied" : "adminDenied";
}

const NO_USER: Denial = { code: "noUser" };
const INVALID_TOKEN: Denial = { code: "badToken" };
/** The smallest key, since keys cannot be empty. */
const FIRST_KEY = Uint8Array.of(0);
const NO_ROLES: readonly string[] = [];

/** Returns whether this caller is subject to authorization by authorize(). */
export function requiresAuthorization(authStore: AuthStore, caller: Caller): boolean {
  return authStore.isEnabled || caller.alwaysAuthorize === true;
}

/** Returns undefined if the caller has all the required permissions. */
export function authorize(authStore: AuthStore, caller: Caller, required: readonly RequiredPermission[]): Denial | undefined {
  if (!requiresAuthorization(authStore, caller)) return undefined;
  const { user: name, revision } = caller;
  const user = caller.roles === undefined ? authStore.user(name) : undefined;
  if (revision !== undefined && (user === undefined || revision < user.since || revision < authStore.tokensFrom))
    return INVALID_TOKEN;
  if (caller.token !== undefined && user?.revoked.has(caller.token) === true) return INVALID_TOKEN;
  if (caller.issuerToken !== undefined && authStore.issuerRevocations.has(name, caller.issuerToken)) return INVALID_TOKEN;
  if (name === "" && caller.roles === undefined) return required.length === 0 ? undefined : NO_USER;
  let roles = caller.roles ?? user?.roles ?? NO_ROLES;
  if (roles.includes(ROOT)) {
    if (caller.withoutRoot !== true) return undefined;
    // A role named root may exist and have permissions of its own.
    roles = roles.filter((role) => role !== ROOT);
  }
  for (const permission of required) {
    if (!hasPermission(authStore, permission, roles, user?.name)) return { code: "denied", permission };
  }
  return undefined;
}

/** Returns the keys that a caller other than an administrator may read or write, as sorted and disjoint spans. */
export function permittedSpans(authStore: AuthStore, caller: Caller, access: "read" | "write"): Span[] {
  if (authorize(authStore, caller, REQUIRES_USER) !== undefined) return [];
  const roles = caller.roles ?? authStore.user(caller.user)?.roles ?? NO_ROLES;
  return mergeSpans(roles.flatMap((name) => (name === ROOT ? [] : (authStore.role(name)?.[access].spans() ?? []))));
}

function hasPermission(
  authStore: AuthStore,
  permission: RequiredPermission,
  roles: readonly string[],
  user: string | undefined,
): boolean {
  switch (permission.kind) {
    case "read":
    case "write":
      return "length" in permission.where
        ? coversKey(authStore, roles, permission.kind, permission.where)
        : coversInterval(authStore, roles, permission.kind, permission.where);
    case "self":
      return permission.name === user;
    case "role":
      return roles.includes(permission.name);
    case "admin":
      return false;
    case "user":
    case "lease":
      return true;
  }
}

function coversKey(authStore: AuthStore, roles: readonly string[], access: "read" | "write", key: Uint8Array): boolean {
  for (const name of roles) {
    const role = authStore.role(name);
    if (role !== undefined && (access === "read" ? role.read : role.write).has(key)) return true;
  }
  return false;
}

/**
 * Adjacent permissions are merged across all roles: [a, b) and [b, c) together allow [a, c). An
 * empty interval is denied, as in etcd.
 */
function coversInterval(
  authStore: AuthStore,
  roles: readonly string[],
  access: "read" | "write",
  interval: KeyInterval,
): boolean {
  const { end } = interval;
  const isAtEnd = (key: Uint8Array): boolean => end !== undefined && compareBytes(key, end) >= 0;
  let coveredUntil = interval.start.length === 0 ? FIRST_KEY : interval.start;
  if (isAtEnd(coveredUntil)) return false;
  // Each pass moves past the end of at least one permission, so the loop terminates.
  for (let previous; coveredUntil !== previous;) {
    previous = coveredUntil;
    for (const name of roles) {
      const role = authStore.role(name);
      const next: Uint8Array | undefined =
        role === undefined ? coveredUntil : (access === "read" ? role.read : role.write).coveredEnd(coveredUntil);
      if (next === undefined || (next !== coveredUntil && isAtEnd(next))) return true;
      coveredUntil = next;
    }
  }
  return false;
}
