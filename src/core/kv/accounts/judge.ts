/**
 * The authorizer, shared by every entry point. A request is first translated into its required
 * permissions, which judge() then checks against the auth store.
 */
import { compareBytes, type KeyInterval } from "../../bytes.ts";
import type { RefusalCode } from "../refusals.ts";
import { ROOT, type Accounts } from "./accounts.ts";
import type { Caller } from "./caller.ts";

/** A permission that a request requires. A request that requires none needs no authentication. */
export type Need =
  | { readonly kind: "read" | "write"; readonly where: Uint8Array | KeyInterval }
  /** Satisfied by any user, even one without roles. */
  | { readonly kind: "user" }
  | { readonly kind: "admin" }
  /** The caller must be this user, or have this role. */
  | { readonly kind: "self" | "role"; readonly name: string }
  /**
   * Requires write permission on every key attached to the lease. Only the state machine knows
   * those keys, so it checks them (machine/command-judging.ts). Here any user passes.
   */
  | { readonly kind: "lease"; readonly id: string };

export const NEEDS_NOTHING: readonly Need[] = [];
export const NEEDS_USER: readonly Need[] = [{ kind: "user" }];
export const NEEDS_ADMIN: readonly Need[] = [{ kind: "admin" }];

/** The reason that a caller is denied. */
export type Denial = { readonly code: "noUser" | "badToken" } | { readonly code: "denied"; readonly need: Need };

/** Maps a denial to the command's rejection code. */
export function refusalOfDenial(denial: Denial): RefusalCode {
  if (denial.code !== "denied") return denial.code;
  const { kind } = denial.need;
  return kind === "read" ? "readDenied" : kind === "write" || kind === "lease" ? "writeDenied" : "adminDenied";
}

const NO_USER: Denial = { code: "noUser" };
const TOKEN_IS_BAD: Denial = { code: "badToken" };
/** The smallest key, since keys cannot be empty. */
const FIRST_KEY = Uint8Array.of(0);
const NO_ROLES: readonly string[] = [];

/** Returns whether this caller is subject to authorization by judge(). */
export function isJudged(accounts: Accounts, caller: Caller): boolean {
  return accounts.isEnabled || caller.isAlwaysJudged === true;
}

/** Returns undefined if the caller has all the required permissions. */
export function judge(accounts: Accounts, caller: Caller, needs: readonly Need[]): Denial | undefined {
  if (!isJudged(accounts, caller)) return undefined;
  const { user: name, revision } = caller;
  const user = caller.roles === undefined ? accounts.user(name) : undefined;
  if (revision !== undefined && (user === undefined || revision < user.since || revision < accounts.tokensFrom))
    return TOKEN_IS_BAD;
  if (caller.token !== undefined && user?.revoked.has(caller.token) === true) return TOKEN_IS_BAD;
  if (caller.issuerToken !== undefined && accounts.issuerRevocations.has(name, caller.issuerToken)) return TOKEN_IS_BAD;
  if (name === "" && caller.roles === undefined) return needs.length === 0 ? undefined : NO_USER;
  let roles = caller.roles ?? user?.roles ?? NO_ROLES;
  if (roles.includes(ROOT)) {
    if (caller.withoutRoot !== true) return undefined;
    // A role named root may exist and have permissions of its own.
    roles = roles.filter((role) => role !== ROOT);
  }
  for (const need of needs) {
    if (!isMet(accounts, need, roles, user?.name)) return { code: "denied", need };
  }
  return undefined;
}

function isMet(accounts: Accounts, need: Need, roles: readonly string[], user: string | undefined): boolean {
  switch (need.kind) {
    case "read":
    case "write":
      return "length" in need.where
        ? coversKey(accounts, roles, need.kind, need.where)
        : coversInterval(accounts, roles, need.kind, need.where);
    case "self":
      return need.name === user;
    case "role":
      return roles.includes(need.name);
    case "admin":
      return false;
    case "user":
    case "lease":
      return true;
  }
}

function coversKey(accounts: Accounts, roles: readonly string[], access: "read" | "write", key: Uint8Array): boolean {
  for (const name of roles) {
    const role = accounts.role(name);
    if (role !== undefined && (access === "read" ? role.read : role.write).has(key)) return true;
  }
  return false;
}

/**
 * Adjacent permissions are merged across all roles: [a, b) and [b, c) together allow [a, c). An
 * empty interval is denied, as in etcd.
 */
function coversInterval(accounts: Accounts, roles: readonly string[], access: "read" | "write", interval: KeyInterval): boolean {
  const { end } = interval;
  const isAtEnd = (key: Uint8Array): boolean => end !== undefined && compareBytes(key, end) >= 0;
  let reached = interval.start.length === 0 ? FIRST_KEY : interval.start;
  if (isAtEnd(reached)) return false;
  // Each pass moves past the end of at least one permission, so the loop terminates.
  for (let before; reached !== before;) {
    before = reached;
    for (const name of roles) {
      const role = accounts.role(name);
      const next: Uint8Array | undefined =
        role === undefined ? reached : (access === "read" ? role.read : role.write).reach(reached);
      if (next === undefined || (next !== reached && isAtEnd(next))) return true;
      reached = next;
    }
  }
  return false;
}
