/**
 * A minimal reference model of users, roles and authorization that shares no code with the real
 * implementation. It has no intervals: a request lists every key that it touches from a small
 * universe.
 */
import type { AuthChange } from "../../../core/kv/auth/auth-change.ts";
import type { Grant } from "../../../core/kv/auth/grants.ts";

/** The lowest and highest bytes, and the two that delimit a lock's keys. */
const BYTES = ["\0", "/", "0", "\u00FF"];
const extend = (keys: readonly string[]): string[] => keys.flatMap((key) => BYTES.map((byte) => key + byte));

/** The only keys that permissions and requests mention. Each character is one byte. */
export const NAMED_KEYS: readonly string[] = [...BYTES, ...extend(BYTES)];
/**
 * A gap between permissions starts at a named key, or at that key followed by a zero byte.
 * Therefore, if all of these keys in an interval are allowed, so is every key of any length in it.
 */
export const UNIVERSE: readonly string[] = [...NAMED_KEYS, ...extend(extend(BYTES))];

export type Verdict = "allowed" | "noUser" | "badToken" | "denied";

/** One access that a request requires. As in etcd, access to an empty set of keys is denied. */
export type ModelAccess =
  | { readonly access: "read" | "write"; readonly keys: readonly string[] }
  | { readonly access: "user" | "admin" }
  | { readonly access: "self" | "role"; readonly name: string };

/** A token is valid until explicitly invalidated. */
export interface ModelToken {
  isValid: boolean;
}

export interface ModelCaller {
  readonly user: string;
  readonly token?: ModelToken | undefined;
  readonly roles?: readonly string[] | undefined;
  readonly withoutRoot?: boolean | undefined;
  readonly alwaysAuthorize?: boolean | undefined;
}

export class AuthModel {
  isEnabled = false;
  readonly #users = new Map<string, { roles: string[]; token: ModelToken }>();
  readonly #roles = new Map<string, Grant[]>();

  /** Returns the token that authenticating now would yield, or undefined if the user does not exist. */
  logIn(user: string): ModelToken | undefined {
    return this.#users.get(user)?.token;
  }

  grantsOf(role: string): readonly Grant[] {
    return this.#roles.get(role) ?? [];
  }

  /** An invalid change is a no-op. */
  apply(change: AuthChange): void {
    const user = "user" in change ? this.#users.get(change.user) : undefined;
    const grants = "role" in change ? this.#roles.get(change.role) : undefined;
    const isGrantable = (role: string): boolean => role === "root" || this.#roles.has(role);
    const keepsRoot = (...names: string[]): boolean => this.isEnabled && names.every((name) => name === "root");
    const without = (key: string, end: string): Grant[] => grants!.filter((grant) => grant[1] !== key || grant[2] !== end);
    switch (change.kind) {
      case "enable":
        this.isEnabled ||= this.#users.get("root")?.roles.includes("root") === true;
        break;
      case "disable":
        if (this.isEnabled) this.#users.forEach(invalidateToken);
        this.isEnabled = false;
        break;
      case "addUser":
        if (!user && change.roles.every(isGrantable))
          this.#users.set(change.user, { roles: [...change.roles], token: { isValid: true } });
        break;
      case "changePassword":
        if (user) invalidateToken(user);
        break;
      case "deleteUser":
        if (!user || keepsRoot(change.user)) break;
        invalidateToken(user);
        this.#users.delete(change.user);
        break;
      case "grantRole":
        if (user && isGrantable(change.role)) user.roles.push(change.role);
        break;
      case "revokeRole":
        if (user && !keepsRoot(change.user, change.role)) user.roles = user.roles.filter((role) => role !== change.role);
        break;
      case "addRole":
        if (grants) break;
        this.#roles.set(change.role, []);
        for (const grant of change.grants) this.apply({ kind: "grantPermission", role: change.role, grant });
        break;
      case "deleteRole":
        if (!grants || keepsRoot(change.role)) break;
        this.#roles.delete(change.role);
        for (const holder of this.#users.values()) holder.roles = holder.roles.filter((role) => role !== change.role);
        break;
      case "grantPermission":
        if (grants) this.#roles.set(change.role, [...without(change.grant[1], change.grant[2]), change.grant]);
        break;
      case "revokePermission":
        if (grants) this.#roles.set(change.role, without(change.key, change.end));
        break;
      case "setLimits":
      case "initSecret":
      case "logIn":
      case "logOut":
      case "requestLogOut":
      case "revokeIssuerToken":
        break;
    }
  }

  decide(caller: ModelCaller, accesses: readonly ModelAccess[]): Verdict {
    if (!this.isEnabled && caller.alwaysAuthorize !== true) return "allowed";
    if (caller.token?.isValid === false) return "badToken";
    if (caller.user === "" && caller.roles === undefined) return accesses.length > 0 ? "noUser" : "allowed";
    const account = caller.roles === undefined ? this.#users.get(caller.user) : undefined;
    const roles = (caller.roles ?? account?.roles ?? []).filter((role) => role !== "root" || caller.withoutRoot !== true);
    if (roles.includes("root")) return "allowed";
    const isPermitted = (requested: ModelAccess): boolean => {
      if ("name" in requested)
        return requested.access === "role"
          ? roles.includes(requested.name)
          : account !== undefined && requested.name === caller.user;
      if (!("keys" in requested)) return requested.access === "user";
      const allows = (key: string): boolean =>
        roles.some((role) =>
          this.grantsOf(role).some(([access, from, end]) => access.includes(requested.access) && isInRange(key, from, end)),
        );
      return requested.keys.length > 0 && requested.keys.every(allows);
    };
    return accesses.every(isPermitted) ? "allowed" : "denied";
  }
}

function invalidateToken(user: { token: ModelToken }): void {
  user.token.isValid = false;
  user.token = { isValid: true };
}

/** Returns whether the key is in the range given by etcd's `key` and `range_end`. */
export function isInRange(key: string, from: string, end: string): boolean {
  return end === "" ? key === from : key >= from && (end === "\0" || key < end);
}
