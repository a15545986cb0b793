/** Implements the user and role management calls. Each change becomes one command. */
import { mapKeyToBytes, equalBytes, mapKey, prefixEnd } from "../../core/bytes.ts";
import type { AuthChange } from "../../core/kv/auth/auth-change.ts";
import { isAuthName } from "../../core/kv/auth/caller.ts";
import { isGrant, type Grant } from "../../core/kv/auth/grants.ts";
import {
  KEY_BYTES_MAX,
  USAGE_LIMIT_PREFIX_BYTES_MAX,
  AUTH_NAME_LENGTH_MAX,
  ROLE_GRANTS_MAX,
  USER_ROLES_MAX,
} from "../../core/limits.ts";
import { invalidArgument } from "../../errors.ts";
import { randomSecret, type Random } from "../../host/random.ts";
import type { FromNode } from "../../protocol/messages.ts";
import type {
  Auth,
  AuthStatus,
  NewUser,
  Permission,
  AuthRole,
  AuthUser,
  LimitTarget,
  LimitStatus,
  UsageLimits,
} from "../auth.ts";
import { withUserOrRoleName } from "../calls/auth-errors.ts";
import { toInterval, toKey } from "../calls/arguments.ts";
import type { CommandCall, SenderContext } from "../calls/client-context.ts";
import { checkList, checkChoice, checkNumber, checkOptions, describeValue, isKey } from "../validation.ts";
import type { CallOptions, Target } from "../kv.ts";
import { hashPassword } from "./passwords.ts";
import { LIMIT_NAMES, USER_LIMIT_NAMES } from "../../core/kv/auth/usage-limits.ts";
import { toLimitStatuses, toDisplayKey } from "../calls/limit-errors.ts";

const KNOWN_USER: ReadonlySet<string> = new Set(["name", "password", "roles"]);
const KNOWN_ROLE: ReadonlySet<string> = new Set(["name", "permissions"]);
const KNOWN_PERMISSION: ReadonlySet<string> = new Set(["access", "target"]);
const KNOWN_LIMIT_TARGET: ReadonlySet<string> = new Set(["user", "prefix"]);
const KNOWN_LIMITS: ReadonlySet<string> = new Set(LIMIT_NAMES);

export function sendAuthChange(context: SenderContext, change: AuthChange, call: CommandCall): Promise<void> {
  return context.command({ ...call, writeClass: "admin", enrichError: (error) => withUserOrRoleName(error, change) }, (batch) =>
    batch.changeAuth(change),
  );
}

/** Returns the change that enables auth. It carries a fresh secret, because the state machine has no randomness. */
export function createEnableChange(random: Random): AuthChange {
  return { kind: "enable", secret: randomSecret(random) };
}

export class AuthCalls implements Auth {
  readonly #context: SenderContext;
  readonly #random: Random;
  readonly #hashPassword: (password: string) => Promise<string>;

  /** `hash` validates a password, and converts it to the form carried in a change. */
  constructor(context: SenderContext, random: Random, hash: (password: string) => Promise<string> = hashPassword) {
    this.#context = context;
    this.#random = random;
    this.#hashPassword = hash;
  }

  enable(options?: CallOptions): Promise<void> {
    return this.#change(options, () => createEnableChange(this.#random));
  }

  disable(options?: CallOptions): Promise<void> {
    return this.#change(options, () => ({ kind: "disable" }));
  }

  async status(options?: CallOptions): Promise<AuthStatus> {
    const { isEnabled, revision } = await this.#list("none", options);
    return { enabled: isEnabled, revision };
  }

  addUser(user: NewUser, options?: CallOptions): Promise<void> {
    return this.#change(options, async () => {
      checkOptions(user ?? null, KNOWN_USER, "user");
      const name = checkUserOrRoleName(user.name, "name");
      const roles = copyList(user.roles, "roles", USER_ROLES_MAX).map((role) => checkUserOrRoleName(role, "roles"));
      const hash = user.password === undefined ? undefined : await this.#hashPassword(user.password);
      return { kind: "addUser", user: name, roles, hash };
    });
  }

  changePassword(name: string, password: string, options?: CallOptions): Promise<void> {
    return this.#change(options, async () => ({
      kind: "changePassword",
      user: checkUserOrRoleName(name, "name"),
      hash: await this.#hashPassword(password),
    }));
  }

  deleteUser(name: string, options?: CallOptions): Promise<void> {
    return this.#change(options, () => ({ kind: "deleteUser", user: checkUserOrRoleName(name, "name") }));
  }

  async listUsers(options?: CallOptions): Promise<readonly AuthUser[]> {
    const { texts } = await this.#list("users", options);
    const users = texts.map((text) => JSON.parse(text) as { readonly user: string; readonly roles: readonly string[] });
    return users.map(({ user, roles }) => ({ name: user, roles })).toSorted(byName);
  }

  grantRole(name: string, role: string, options?: CallOptions): Promise<void> {
    return this.#change(options, () => ({ kind: "grantRole", ...userAndRole(name, role) }));
  }

  revokeRole(name: string, role: string, options?: CallOptions): Promise<void> {
    return this.#change(options, () => ({ kind: "revokeRole", ...userAndRole(name, role) }));
  }

  addRole(role: Parameters<Auth["addRole"]>[0], options?: CallOptions): Promise<void> {
    return this.#change(options, () => {
      checkOptions(role ?? null, KNOWN_ROLE, "role");
      const grants = copyList(role.permissions, "permissions", ROLE_GRANTS_MAX).map(toGrant);
      return { kind: "addRole", role: checkUserOrRoleName(role.name, "name"), grants };
    });
  }

  deleteRole(name: string, options?: CallOptions): Promise<void> {
    return this.#change(options, () => ({ kind: "deleteRole", role: checkUserOrRoleName(name, "name") }));
  }

  async listRoles(options?: CallOptions): Promise<readonly AuthRole[]> {
    const { texts } = await this.#list("roles", options);
    const roles = texts.map((text) => JSON.parse(text) as { readonly role: string; readonly grants: readonly Grant[] });
    return roles.map(({ role, grants }) => ({ name: role, permissions: grants.map(toPermission) })).toSorted(byName);
  }

  grantPermission(role: string, permission: Permission, options?: CallOptions): Promise<void> {
    return this.#change(options, () => ({
      kind: "grantPermission",
      role: checkUserOrRoleName(role, "role"),
      grant: toGrant(permission),
    }));
  }

  revokePermission(role: string, target: Target, options?: CallOptions): Promise<void> {
    return this.#change(options, () => {
      const [, key, end] = toGrant({ access: "read", target });
      return { kind: "revokePermission", role: checkUserOrRoleName(role, "role"), key, end };
    });
  }

  setLimits(target: LimitTarget, limits: UsageLimits, options?: CallOptions): Promise<void> {
    return this.#change(options, () => createLimitsChange(target, limits));
  }

  async listLimits(options?: CallOptions): Promise<readonly LimitStatus[]> {
    // After this linearizable read, the member knows all previously set limits.
    await this.#list("none", options);
    const { inspection } = await this.#context.request<"inspect">(options ?? {}, { kind: "inspect", limitsFor: "all" });
    return toLimitStatuses(inspection.limits);
  }

  /** `createChange` validates the arguments. Changes that need no hashing are sent in call order. */
  async #change(options: CallOptions | undefined, createChange: () => AuthChange | Promise<AuthChange>): Promise<void> {
    const call = this.#context.checkCall(options);
    const created = createChange();
    const change = created instanceof Promise ? await created : created;
    // The signal may have aborted during hashing.
    this.#context.timeout(call.timeoutMs, call.signal);
    await sendAuthChange(this.#context, change, call);
  }

  #list(list: "none" | "users" | "roles", options: CallOptions | undefined): Promise<FromNode & { readonly kind: "authInfo" }> {
    return this.#context.request<"authInfo">(this.#context.checkCall(options), { kind: "authInfo", list });
  }
}

/** Returns the name, or throws INVALID_ARGUMENT. */
export function checkUserOrRoleName(name: unknown, argument: string): string {
  if (isAuthName(name)) return name;
  throw invalidArgument(argument, `must be a string of 1 to ${AUTH_NAME_LENGTH_MAX} characters, got ${describeValue(name)}`);
}

/** Builds the change that sets limits. Throws INVALID_ARGUMENT. */
export function createLimitsChange(target: LimitTarget, limits: UsageLimits): AuthChange {
  checkOptions(target ?? null, KNOWN_LIMIT_TARGET, "target");
  checkOptions(limits ?? null, KNOWN_LIMITS, "limits");
  for (const name of LIMIT_NAMES) checkNumber(limits[name], name, { min: name === "maxOperationsPerSecond" ? 1 : 0 });
  const values = Object.fromEntries(LIMIT_NAMES.map((name) => [name, limits[name]]));
  if ("user" in target === "prefix" in target) throw invalidArgument("target", "must have exactly one of user and prefix");
  if ("user" in target) return { kind: "setLimits", of: { user: checkUserOrRoleName(target.user, "user") }, values };
  const userOnlyLimit = USER_LIMIT_NAMES.find((name) => limits[name] !== undefined);
  if (userOnlyLimit !== undefined) throw invalidArgument(userOnlyLimit, "this limit applies only to users, not to prefixes");
  const { start } = toInterval(target);
  if (start.length > USAGE_LIMIT_PREFIX_BYTES_MAX)
    throw invalidArgument("prefix", `must be at most ${USAGE_LIMIT_PREFIX_BYTES_MAX} bytes`);
  return { kind: "setLimits", of: { prefix: mapKey(start) }, values };
}

function userAndRole(user: string, role: string): { readonly user: string; readonly role: string } {
  return { user: checkUserOrRoleName(user, "name"), role: checkUserOrRoleName(role, "role") };
}

function copyList<T>(list: readonly T[] | undefined, argument: string, maxLength: number): readonly T[] {
  if (list === undefined) return [];
  checkList(list, argument, maxLength);
  return [...list];
}

function byName(a: { readonly name: string }, b: { readonly name: string }): number {
  return a.name < b.name ? -1 : 1;
}

function toGrant(permission: Permission): Grant {
  checkOptions(permission ?? null, KNOWN_PERMISSION, "permission");
  const { access, target } = permission;
  checkChoice(access ?? "", "access", ["read", "write", "readwrite"]);
  if (isKey(target)) return [access, mapKey(toKey(target)), ""];
  const { start, end } = toInterval(target);
  const grant = [access, mapKey(start) || "\0", end === undefined ? "\0" : mapKey(end)];
  // In a grant, the range ends "" and "\0" have special meanings.
  if (isGrant(grant) && (end === undefined || grant[1] < grant[2])) return grant;
  throw invalidArgument("target", `range end must be greater than its start, and each must be at most ${KEY_BYTES_MAX} bytes`);
}

function toPermission([access, key, end]: Grant): Permission {
  const start = mapKeyToBytes(key);
  if (end === "") return { access, target: toDisplayKey(start) };
  if (end === "\0") return { access, target: key === "\0" ? { all: true } : { start: toDisplayKey(start) } };
  const isPrefix = equalBytes(prefixEnd(start) ?? start, mapKeyToBytes(end));
  return {
    access,
    target: isPrefix ? { prefix: toDisplayKey(start) } : { start: toDisplayKey(start), end: toDisplayKey(mapKeyToBytes(end)) },
  };
}
