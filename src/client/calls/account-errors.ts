/** Errors for denied calls and for rejected changes to users and roles. */
import type { KeyInterval } from "../../core/bytes.ts";
import type { AccountChange } from "../../core/kv/accounts/account-change.ts";
import { refusalOfDenial, type Denial, type Need } from "../../core/kv/accounts/judge.ts";
import { ACCOUNTS_BYTES_MAX, LIMITED_MAX, ROLE_GRANTS_MAX, ROLES_MAX, USER_ROLES_MAX, USERS_MAX } from "../../core/kv/limits.ts";
import type { RefusalCode } from "../../core/kv/refusals.ts";
import { EngineError } from "../../errors.ts";

/** Reasons used in error details. Servers map them to etcd's errors. */
export const AUTH_REASONS = {
  noUser: "authentication is required",
  badToken: "auth token is invalid or expired",
  authDisabled: "authentication is not enabled",
  roleNotGranted: "role is not granted to the user",
  rootMissing: 'user "root" does not exist',
  rootRoleMissing: 'user "root" does not have the "root" role',
  rootNeeded: 'cannot remove the "root" user or its "root" role while authentication is enabled',
} as const;

const ACCOUNTS_FULL = `auth store is full: the limits are ${USERS_MAX} users with ${USER_ROLES_MAX} roles each, ${ROLES_MAX} roles with ${ROLE_GRANTS_MAX} permissions each, and ${ACCOUNTS_BYTES_MAX} bytes in total`;
/** Maximum bytes of a key shown in an error. */
const TARGET_BYTES_MAX = 256;
/** An error lists at most this many keys. */
const TARGETS_MAX = 8;

export type AccountRefusal =
  | keyof typeof AUTH_REASONS
  | `${"read" | "write" | "admin"}Denied`
  | `${"user" | "role" | "permission"}NotFound`
  | `${"user" | "role"}Exists`
  | "accountsFull"
  | "limitsFull";

const ERRORS: Readonly<Record<AccountRefusal, (name?: string) => EngineError>> = {
  noUser: () => unauthenticated(AUTH_REASONS.noUser),
  badToken: () => unauthenticated(AUTH_REASONS.badToken),
  readDenied: (target) => denied("read", target),
  writeDenied: (target) => denied("write", target),
  adminDenied: () => denied("admin", undefined),
  userNotFound: (id = "") => new EngineError("NOT_FOUND", `user "${id}" not found`, { what: "user", id }),
  roleNotFound: (id = "") => new EngineError("NOT_FOUND", `role "${id}" not found`, { what: "role", id }),
  permissionNotFound: (id = "") =>
    new EngineError("NOT_FOUND", `role "${id}" has no permission on exactly this key or range`, { what: "permission", id }),
  userExists: (id = "") => new EngineError("ALREADY_EXISTS", `user "${id}" already exists`, { what: "user", id }),
  roleExists: (id = "") => new EngineError("ALREADY_EXISTS", `role "${id}" already exists`, { what: "role", id }),
  authDisabled: () => refused(AUTH_REASONS.authDisabled),
  roleNotGranted: () => refused(AUTH_REASONS.roleNotGranted),
  rootMissing: () => refused(AUTH_REASONS.rootMissing),
  rootRoleMissing: () => refused(AUTH_REASONS.rootRoleMissing),
  rootNeeded: () => refused(AUTH_REASONS.rootNeeded),
  accountsFull: () => refused(ACCOUNTS_FULL),
  limitsFull: () => refused(`cannot set limits on more than ${LIMITED_MAX} users and prefixes`),
};

export function isAccountRefusal(code: RefusalCode): code is AccountRefusal {
  return code in ERRORS;
}

/** `name` is the key, user or role, if known. */
export function accountError(code: AccountRefusal, name?: string): EngineError {
  return ERRORS[code](name);
}

export function denialError(denial: Denial): EngineError {
  const target = "need" in denial && "where" in denial.need ? describeKeys(denial.need.where) : undefined;
  return accountError(refusalOfDenial(denial) as AccountRefusal, target);
}

/**
 * Adds the keys to a denial that lacks them: the log records only the denied access, and etcd
 * reports nothing. If the call needs that access to several keys, the message lists them all.
 */
export function namingDenied(error: EngineError, needs: () => readonly Need[]): EngineError {
  if (!EngineError.is(error, "PERMISSION_DENIED") || error.details.target !== undefined) return error;
  const { access } = error.details;
  const all = needs();
  const targets = [
    ...new Set(all.flatMap((need) => (need.kind === access && "where" in need ? [describeKeys(need.where)] : []))),
  ];
  if (targets.length === 0) return error;
  const hasLease = access === "write" && all.some(({ kind }) => kind === "lease");
  if (targets.length === 1 && !hasLease) return denied(access, targets[0]);
  const more = targets.length - TARGETS_MAX;
  const choices = [
    ...targets.slice(0, TARGETS_MAX),
    ...(more > 0 ? [`${more} more`] : []),
    ...(hasLease ? ["another key attached to the lease"] : []),
  ];
  return new EngineError("PERMISSION_DENIED", `permission denied: user has no ${access} access to ${choices.join(", or ")}`, {
    access,
  });
}

/** Adds the user or role name to an error, since members omit it from rejections. */
export function namingAccount(error: EngineError, change: AccountChange): EngineError {
  const exists = EngineError.is(error, "ALREADY_EXISTS");
  if (!exists && !EngineError.is(error, "NOT_FOUND")) return error;
  const subject = change.kind === "setLimits" ? change.of : change;
  const user = "user" in subject ? subject.user : "";
  const role = "role" in change ? change.role : "roles" in change ? change.roles.join('" or "') : "";
  const { what } = error.details;
  if (what === "user") return accountError(exists ? "userExists" : "userNotFound", user);
  return accountError(what === "permission" ? "permissionNotFound" : exists ? "roleExists" : "roleNotFound", role);
}

/** Formats a key or interval for display, truncating long keys. */
export function describeKeys(where: Uint8Array | KeyInterval): string {
  if ("length" in where) return Buffer.from(where.subarray(0, TARGET_BYTES_MAX)).toString();
  const { start, end } = where;
  const isOneKey = end?.length === start.length + 1 && end.at(-1) === 0 && Buffer.compare(start, end.subarray(0, -1)) === 0;
  return isOneKey ? describeKeys(start) : `[${describeKeys(start)}, ${end === undefined ? "" : describeKeys(end)})`;
}

function unauthenticated(reason: string): EngineError {
  return new EngineError("UNAUTHENTICATED", reason, { reason });
}

function refused(reason: string): EngineError {
  return new EngineError("REFUSED", reason, { reason });
}

function denied(access: "read" | "write" | "admin", target: string | undefined): EngineError {
  if (access === "admin")
    return new EngineError("PERMISSION_DENIED", 'permission denied: this call requires the "root" role', { access });
  const message = `permission denied: user has no ${access} access to ${target ?? "a key of this call or of its lease"}`;
  return new EngineError("PERMISSION_DENIED", message, target === undefined ? { access } : { access, target });
}
