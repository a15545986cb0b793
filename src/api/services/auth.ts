/**
 * The Auth service. Changes go through the log. Queries are served from this thread's auth cache,
 * which the guard has already brought up to date (auth/rules.ts).
 */
import { changeAccounts, enablingChange } from "../../client/auth/auth-calls.ts";
import { passwordProblem } from "../../client/auth/passwords.ts";
import { bytesOfMapKey, mapKey } from "../../core/bytes.ts";
import { isPasswordHash, type AccountChange } from "../../core/kv/accounts/account-change.ts";
import { ROOT, type Accounts } from "../../core/kv/accounts/accounts.ts";
import { isAccountName, type Caller } from "../../core/kv/accounts/caller.ts";
import { isBound, isGrant, type Access, type Grant } from "../../core/kv/accounts/grants.ts";
import { GrpcStatus, RpcError, type CallContext } from "../../rpc/index.ts";
import { REQUEST_TIMEOUT_MS } from "../backend.ts";
import { ETCD_ERRORS, etcdError, wireError, type EtcdErrorName } from "../etcd-errors.ts";
import type { ServiceHandlers } from "../handlers.ts";
import type { Logins } from "../logins/logins.ts";
import type { MessageInit, ProtoMessage } from "../schema/messages.ts";
import type { ServiceContext } from "../service-context.ts";

/** The index in this list is the wire value. */
const ACCESSES: readonly Access[] = ["read", "write", "readwrite"];
/** The permission that RoleGet reports for the root role. */
const EVERYTHING: Grant = ["readwrite", "", "\0"];

interface Changed {
  readonly header: MessageInit<"etcdserverpb.ResponseHeader">;
}

export function authService(context: ServiceContext, logins: Logins): ServiceHandlers<"etcdserverpb.Auth"> {
  const { gate } = context.backend.internals;
  const change = async (call: CallContext, caller: Caller, made: AccountChange): Promise<Changed> => {
    context.admit(call);
    const options = { signal: undefined, timeoutMs: REQUEST_TIMEOUT_MS };
    await changeAccounts(context.backend.contextOf(caller), made, options).catch(rejectOnWire);
    return { header: context.header() };
  };
  const auditLogin = (name: string, { peer }: CallContext, error: unknown): void => {
    if (!gate.accounts.isEnabled) return;
    const isWrong = RpcError.is(error) && error.message === ETCD_ERRORS.authFailed[1];
    const isSlowed = RpcError.is(error) && error.code === GrpcStatus.RESOURCE_EXHAUSTED;
    context.backend.internals.gate.audit?.record({
      // Omit an unknown user name, which may be a password typed into the wrong field.
      user: gate.accounts.user(name)?.name,
      address: peer.address,
      operation: "Authenticate",
      outcome: error === undefined ? "ok" : "unauthenticated",
      code: error === undefined ? undefined : isWrong ? "UNAUTHENTICATED" : isSlowed ? "OVERLOADED" : "UNAVAILABLE",
    });
  };
  return {
    AuthEnable: (_request, call, caller) => {
      if (call.peer.certificate === undefined && locksEverybodyOut(gate.accounts)) throw etcdError("rootHasNoPassword");
      return change(call, caller, enablingChange(context.backend.random));
    },
    AuthDisable: (_request, call, caller) => change(call, caller, { kind: "disable" }),
    AuthStatus: () => {
      const header = context.header();
      const { accounts } = gate;
      return {
        header,
        enabled: accounts.isEnabled,
        authRevision: accounts.revision + accounts.revisionOffset(header.cluster_id!),
      };
    },
    Authenticate: async ({ name, password }, call) => {
      context.admit(call);
      const token = await logins.logIn(name, password, call).catch((error: unknown) => {
        auditLogin(name, call, wireError(error));
        return rejectOnWire(error);
      });
      auditLogin(name, call, undefined);
      return { header: context.header(), token };
    },
    UserAdd: async (request, call, caller) => {
      const user = nameOf(request.name, request.name === "" ? "noUser" : "nameTooLong");
      const hasNone = request.options?.no_password === true;
      if (hasNone && (request.password !== "" || request.hashedPassword !== "")) throw etcdError("passwordNotWanted");
      return change(call, caller, {
        kind: "addUser",
        user,
        hash: hasNone ? undefined : await hashOf(logins, request),
        roles: [],
      });
    },
    UserGet: ({ name }) => {
      const user = gate.accounts.user(name);
      if (user === undefined) throw etcdError("userNotFound");
      return { header: context.header(), roles: user.roles };
    },
    UserList: () => ({ header: context.header(), users: namesOf(gate.accounts.users()) }),
    UserDelete: ({ name }, call, caller) => change(call, caller, { kind: "deleteUser", user: nameOf(name, "userNotFound") }),
    UserChangePassword: async (request, call, caller) => {
      const user = nameOf(request.name, "userNotFound");
      return change(call, caller, { kind: "changePassword", user, hash: await hashOf(logins, request) });
    },
    UserGrantRole: ({ user, role }, call, caller) =>
      change(call, caller, { kind: "grantRole", user: nameOf(user, "userNotFound"), role: nameOf(role, "roleNotFound") }),
    UserRevokeRole: ({ name, role }, call, caller) =>
      change(call, caller, { kind: "revokeRole", user: nameOf(name, "userNotFound"), role: nameOf(role, "roleNotGranted") }),
    RoleAdd: ({ name }, call, caller) =>
      change(call, caller, { kind: "addRole", role: nameOf(name, name === "" ? "roleEmpty" : "nameTooLong"), grants: [] }),
    RoleGet: ({ role }) => {
      const grants = gate.accounts.role(role)?.grants;
      if (grants === undefined) throw etcdError("roleNotFound");
      return { header: context.header(), perm: (role === ROOT ? [EVERYTHING] : grants).map(permissionMessage) };
    },
    RoleList: () => ({ header: context.header(), roles: namesOf(gate.accounts.roles()) }),
    RoleDelete: ({ role }, call, caller) => change(call, caller, { kind: "deleteRole", role: nameOf(role, "roleNotFound") }),
    RoleGrantPermission: ({ name, perm }, call, caller) =>
      change(call, caller, { kind: "grantPermission", grant: grantOfMessage(perm), role: nameOf(name, "roleNotFound") }),
    RoleRevokePermission: (request, call, caller) => {
      const [role, key, end] = [nameOf(request.role, "roleNotFound"), mapKey(request.key), mapKey(request.range_end)];
      if (!isBound(key) || !isBound(end)) throw etcdError("permissionNotGranted");
      return change(call, caller, { kind: "revokePermission", role, key, end });
    },
  };
}

function rejectOnWire(error: unknown): never {
  throw wireError(error);
}

/** Returns whether enabling auth would succeed even though no administrator has a password. */
function locksEverybodyOut(accounts: Accounts): boolean {
  if (accounts.isEnabled || accounts.user(ROOT)?.roles.includes(ROOT) !== true) return false;
  return ![...accounts.users()].some(({ roles, passwordHash }) => passwordHash !== undefined && roles.includes(ROOT));
}

function nameOf(name: string, error: EtcdErrorName): string {
  if (!isAccountName(name)) throw etcdError(error);
  return name;
}

function namesOf(accounts: Iterable<{ readonly name: string }>): string[] {
  return Array.from(accounts, ({ name }) => name).toSorted();
}

/** Returns the hash supplied in the request, or else hashes its password. */
function hashOf(
  logins: Logins,
  request: { readonly password: string; readonly hashedPassword: string },
): string | Promise<string> {
  const { password, hashedPassword } = request;
  if (hashedPassword !== "") {
    // etcd stores hashes in base64, and its clients send them that way.
    const hash = [hashedPassword, Buffer.from(hashedPassword, "base64").toString("latin1")].find(isPasswordHash);
    if (hash === undefined || password !== "") throw etcdError("badPasswordHash");
    return hash;
  }
  if (password === "") throw etcdError("passwordEmpty");
  if (passwordProblem(password) !== undefined) throw etcdError(password.includes("\0") ? "passwordZeroByte" : "passwordTooLong");
  return logins.hash(password).catch(rejectOnWire);
}

function grantOfMessage(permission: ProtoMessage<"authpb.Permission"> | undefined): Grant {
  if (permission === undefined) throw etcdError("permissionNotGiven");
  const grant = [ACCESSES[permission.permType], mapKey(permission.key), mapKey(permission.range_end)];
  if (!isGrant(grant)) throw etcdError("invalidAuthManagement");
  return grant;
}

function permissionMessage([access, key, end]: Grant): MessageInit<"authpb.Permission"> {
  return { permType: ACCESSES.indexOf(access), key: bytesOfMapKey(key), range_end: bytesOfMapKey(end) };
}
