/** Errors for denied calls and for rejected changes to users and roles. */
import type { KeyInterval } from "../../core/bytes.ts";
import type { AuthChange } from "../../core/kv/auth/auth-change.ts";
import { denialToRejectionCode, type Denial, type RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import {
  AUTH_STORE_BYTES_MAX,
  USAGE_LIMITS_MAX,
  ROLE_GRANTS_MAX,
  ROLES_MAX,
  USER_ROLES_MAX,
  USERS_MAX,
} from "../../core/limits.ts";
import type { RejectionCode } from "../../core/kv/rejections.ts";
import { EngineError } from "../../errors.ts";

/** Maximum number of bytes of a key shown in an error, so that a long key does not swamp the message. */
const ERROR_KEY_BYTES_MAX = 256;
/** Maximum number of keys listed in a permission error. The rest are only counted. */
const ERROR_KEYS_MAX = 8;
/** Reasons used in error details. Servers map them to etcd's errors. */
export const AUTH_REASONS = {
  noUser: "authentication is required",
  badToken: "auth token is invalid or expired",
  authDisabled: "authentication is not enabled",
  roleNotGranted: "role is not granted to the user",
  rootMissing: 'user "root" does not exist',
  rootRoleMissing: 'user "root" does not have the "root" role',
  rootRequired: 'cannot remove the "root" user or its "root" role while authentication is enabled',
} as const;

const AUTH_STORE_FULL =
  `auth store is full: the limits are ${USERS_MAX} users with ${USER_ROLES_MAX} roles each, ` +
  `${ROLES_MAX} roles with ${ROLE_GRANTS_MAX} permissions each, and ${AUTH_STORE_BYTES_MAX} bytes in total`;

export type AuthRejectionCode =
  | keyof typeof AUTH_REASONS
  | `${"read" | "write" | "admin"}Denied`
  | `${"user" | "role" | "permission"}NotFound`
  | `${"user" | "role"}Exists`
  | "authStoreFull"
  | "limitsFull";

const ERRORS: Readonly<Record<AuthRejectionCode, (name?: string) => EngineError>> = {
  noUser: () => unauthenticatedError(AUTH_REASONS.noUser),
  badToken: () => unauthenticatedError(AUTH_REASONS.badToken),
  readDenied: (target) => permissionDeniedError("read", target),
  writeDenied: (target) => permissionDeniedError("write", target),
  adminDenied: () => permissionDeniedError("admin", undefined),
  userNotFound: (id = "") => new EngineError("NOT_FOUND", `user "${id}" not found`, { resource: "user", id }),
  roleNotFound: (id = "") => new EngineError("NOT_FOUND", `role "${id}" not found`, { resource: "role", id }),
  permissionNotFound: (id = "") =>
    new EngineError("NOT_FOUND", `role "${id}" has no permission on exactly this key or range`, { resource: "permission", id }),
  userExists: (id = "") => new EngineError("ALREADY_EXISTS", `user "${id}" already exists`, { resource: "user", id }),
  roleExists: (id = "") => new EngineError("ALREADY_EXISTS", `role "${id}" already exists`, { resource: "role", id }),
  authDisabled: () => rejectedError(AUTH_REASONS.authDisabled),
  roleNotGranted: () => rejectedError(AUTH_REASONS.roleNotGranted),
  rootMissing: () => rejectedError(AUTH_REASONS.rootMissing),
  rootRoleMissing: () => rejectedError(AUTH_REASONS.rootRoleMissing),
  rootRequired: () => rejectedError(AUTH_REASONS.rootRequired),
  authStoreFull: () => rejectedError(AUTH_STORE_FULL),
  limitsFull: () => rejectedError(`cannot set limits on more than ${USAGE_LIMITS_MAX} users and prefixes`),
};

export function isAuthRejection(code: RejectionCode): code is AuthRejectionCode {
  return code in ERRORS;
}

/** `name` is the key, user or role, if known. */
export function authError(code: AuthRejectionCode, name?: string): EngineError {
  return ERRORS[code](name);
}

export function denialError(denial: Denial): EngineError {
  const target = "permission" in denial && "where" in denial.permission ? describeKeys(denial.permission.where) : undefined;
  return authError(denialToRejectionCode(denial) as AuthRejectionCode, target);
}

/**
 * Adds the keys to a denial that lacks them: the log records only the denied access, and etcd
 * reports nothing. If the call needs that access to several keys, the message lists them all.
 */
export function withDeniedKeys(error: EngineError, getRequired: () => readonly RequiredPermission[]): EngineError {
  if (!EngineError.is(error, "PERMISSION_DENIED") || error.details.target !== undefined) return error;
  const { access } = error.details;
  const required = getRequired();
  const denied = required.flatMap((each) => (each.kind === access && "where" in each ? describeKeys(each.where) : []));
  const targets = [...new Set(denied)];
  if (targets.length === 0) return error;
  const hasLease = access === "write" && required.some(({ kind }) => kind === "lease");
  if (targets.length === 1 && !hasLease) return permissionDeniedError(access, targets[0]);
  const omittedCount = targets.length - ERROR_KEYS_MAX;
  const choices = [
    ...targets.slice(0, ERROR_KEYS_MAX),
    ...(omittedCount > 0 ? [`${omittedCount} more`] : []),
    ...(hasLease ? ["another key attached to the lease"] : []),
  ];
  const message = `permission denied: user has no ${access} access to ${choices.join(", or ")}`;
  return new EngineError("PERMISSION_DENIED", message, { access });
}

/** Adds the user or role name to an error, since members omit it from rejections. */
export function withUserOrRoleName(error: EngineError, change: AuthChange): EngineError {
  const exists = EngineError.is(error, "ALREADY_EXISTS");
  if (!exists && !EngineError.is(error, "NOT_FOUND")) return error;
  const subject = change.kind === "setLimits" ? change.of : change;
  const user = "user" in subject ? subject.user : "";
  const role = "role" in change ? change.role : "roles" in change ? change.roles.join('" or "') : "";
  const { resource } = error.details;
  if (resource === "user") return authError(exists ? "userExists" : "userNotFound", user);
  return authError(resource === "permission" ? "permissionNotFound" : exists ? "roleExists" : "roleNotFound", role);
}

/** Formats a key or interval for display, truncating long keys. */
export function describeKeys(where: Uint8Array | KeyInterval): string {
  if ("length" in where) return Buffer.from(where.subarray(0, ERROR_KEY_BYTES_MAX)).toString();
  const { start, end } = where;
  const isSingleKey = end?.length === start.length + 1 && end.at(-1) === 0 && Buffer.compare(start, end.subarray(0, -1)) === 0;
  return isSingleKey ? describeKeys(start) : `[${describeKeys(start)}, ${end === undefined ? "" : describeKeys(end)})`;
}

function unauthenticatedError(reason: string): EngineError {
  return new EngineError("UNAUTHENTICATED", reason, { reason });
}

function rejectedError(reason: string): EngineError {
  return new EngineError("REJECTED", reason, { reason });
}

function permissionDeniedError(access: "read" | "write" | "admin", target: string | undefined): EngineError {
  if (access === "admin")
    return new EngineError("PERMISSION_DENIED", 'permission denied: this call requires the "root" role', { access });
  const message = `permission denied: user has no ${access} access to ${target ?? "a key of this call or of its lease"}`;
  return new EngineError("PERMISSION_DENIED", message, target === undefined ? { access } : { access, target });
}
