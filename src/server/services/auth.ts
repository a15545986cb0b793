/**
 * The Auth service. Changes go through the log. Queries are served from this thread's auth cache,
 * which the guard has already brought up to date (server/method-permissions.ts).
 */
import { sendAuthChange, createEnableChange } from "../../client/auth/auth-calls.ts";
import { validatePassword } from "../../client/auth/passwords.ts";
import { mapKeyToBytes, mapKey } from "../../core/bytes.ts";
import { isPasswordHash, type AuthChange } from "../../core/kv/auth/auth-change.ts";
import { ROOT, type AuthStore } from "../../core/kv/auth/auth-store.ts";
import { isAuthName, type Caller } from "../../core/kv/auth/caller.ts";
import { isKeyBound, isGrant, type Access, type Grant } from "../../core/kv/auth/grants.ts";
import { GrpcStatus, RpcError, type CallContext } from "../../rpc/index.ts";
import { SERVER_REQUEST_TIMEOUT_MS } from "../limits.ts";
import { ETCD_ERRORS, etcdError, toWireError, type EtcdErrorName } from "../grpc/etcd-errors.ts";
import type { ServiceHandlers } from "../grpc/handlers.ts";
import type { Authenticator } from "../auth/authenticator.ts";
import type { MessageInit, ProtoMessage } from "../../wire/schema/messages.ts";
import type { ServiceContext } from "../grpc/service-context.ts";

/** The index in this list is the wire value. */
const PERMISSION_TYPES: readonly Access[] = ["read", "write", "readwrite"];
/** The permission that RoleGet reports for the root role. */
const ROOT_GRANT: Grant = ["readwrite", "", "\0"];

interface AuthChangeResponse {
  readonly header: MessageInit<"etcdserverpb.ResponseHeader">;
}

export function authService(context: ServiceContext, authenticator: Authenticator): ServiceHandlers<"etcdserverpb.Auth"> {
  const { authCache } = context.backend.internals;
  const applyChange = async (call: CallContext, caller: Caller, authChange: AuthChange): Promise<AuthChangeResponse> => {
    context.admit(call);
    const options = { signal: undefined, timeoutMs: SERVER_REQUEST_TIMEOUT_MS };
    await sendAuthChange(context.backend.contextFor(caller), authChange, options);
    return { header: context.header() };
  };
  const auditLogin = (name: string, { peer }: CallContext, error: unknown): void => {
    if (!authCache.authStore.isEnabled) return;
    const isAuthFailed = RpcError.is(error) && error.message === ETCD_ERRORS.authFailed[1];
    const isRateLimited = RpcError.is(error) && error.code === GrpcStatus.RESOURCE_EXHAUSTED;
    authCache.audit?.record({
      // Omit an unknown user name, which may be a password typed into the wrong field.
      user: authCache.authStore.user(name)?.name,
      address: peer.address,
      operation: "Authenticate",
      outcome: error === undefined ? "ok" : "unauthenticated",
      code: error === undefined ? undefined : isAuthFailed ? "UNAUTHENTICATED" : isRateLimited ? "OVERLOADED" : "UNAVAILABLE",
    });
  };
  return {
    AuthEnable: (_request, call, caller) => {
      if (call.peer.certificate === undefined && wouldLockOutAdmins(authCache.authStore)) throw etcdError("rootHasNoPassword");
      return applyChange(call, caller, createEnableChange(context.backend.random));
    },
    AuthDisable: (_request, call, caller) => applyChange(call, caller, { kind: "disable" }),
    AuthStatus: () => {
      const header = context.header();
      const { authStore } = authCache;
      return {
        header,
        enabled: authStore.isEnabled,
        authRevision: authStore.revision + authStore.revisionOffset(header.cluster_id!),
      };
    },
    Authenticate: async ({ name, password }, call) => {
      context.admit(call);
      const token = await authenticator.authenticate(name, password, call).catch((error: unknown) => {
        auditLogin(name, call, toWireError(error));
        throw error;
      });
      auditLogin(name, call, undefined);
      return { header: context.header(), token };
    },
    UserAdd: async (request, call, caller) => {
      const user = requireValidName(request.name, request.name === "" ? "noUser" : "nameTooLong");
      const hasNoPassword = request.options?.no_password === true;
      if (hasNoPassword && (request.password !== "" || request.hashedPassword !== "")) throw etcdError("passwordNotAllowed");
      return applyChange(call, caller, {
        kind: "addUser",
        user,
        hash: hasNoPassword ? undefined : await resolvePasswordHash(authenticator, request),
        roles: [],
      });
    },
    UserGet: ({ name }) => {
      const user = authCache.authStore.user(name);
      if (user === undefined) throw etcdError("userNotFound");
      return { header: context.header(), roles: user.roles };
    },
    UserList: () => ({ header: context.header(), users: sortedNames(authCache.authStore.users()) }),
    UserDelete: ({ name }, call, caller) =>
      applyChange(call, caller, { kind: "deleteUser", user: requireValidName(name, "userNotFound") }),
    UserChangePassword: async (request, call, caller) => {
      const user = requireValidName(request.name, "userNotFound");
      return applyChange(call, caller, { kind: "changePassword", user, hash: await resolvePasswordHash(authenticator, request) });
    },
    UserGrantRole: ({ user, role }, call, caller) =>
      applyChange(call, caller, {
        kind: "grantRole",
        user: requireValidName(user, "userNotFound"),
        role: requireValidName(role, "roleNotFound"),
      }),
    UserRevokeRole: ({ name, role }, call, caller) =>
      applyChange(call, caller, {
        kind: "revokeRole",
        user: requireValidName(name, "userNotFound"),
        role: requireValidName(role, "roleNotGranted"),
      }),
    RoleAdd: ({ name }, call, caller) =>
      applyChange(call, caller, {
        kind: "addRole",
        role: requireValidName(name, name === "" ? "roleEmpty" : "nameTooLong"),
        grants: [],
      }),
    RoleGet: ({ role }) => {
      const grants = authCache.authStore.role(role)?.grants;
      if (grants === undefined) throw etcdError("roleNotFound");
      return { header: context.header(), perm: (role === ROOT ? [ROOT_GRANT] : grants).map(permissionMessage) };
    },
    RoleList: () => ({ header: context.header(), roles: sortedNames(authCache.authStore.roles()) }),
    RoleDelete: ({ role }, call, caller) =>
      applyChange(call, caller, { kind: "deleteRole", role: requireValidName(role, "roleNotFound") }),
    RoleGrantPermission: ({ name, perm }, call, caller) =>
      applyChange(call, caller, {
        kind: "grantPermission",
        grant: parseGrant(perm),
        role: requireValidName(name, "roleNotFound"),
      }),
    RoleRevokePermission: (request, call, caller) => {
      const [role, key, end] = [requireValidName(request.role, "roleNotFound"), mapKey(request.key), mapKey(request.range_end)];
      if (!isKeyBound(key) || !isKeyBound(end)) throw etcdError("permissionNotGranted");
      return applyChange(call, caller, { kind: "revokePermission", role, key, end });
    },
  };
}

/** Returns whether enabling auth would succeed even though no administrator has a password. */
function wouldLockOutAdmins(authStore: AuthStore): boolean {
  if (authStore.isEnabled || authStore.user(ROOT)?.roles.includes(ROOT) !== true) return false;
  return ![...authStore.users()].some(({ roles, passwordHash }) => passwordHash !== undefined && roles.includes(ROOT));
}

function requireValidName(name: string, error: EtcdErrorName): string {
  if (!isAuthName(name)) throw etcdError(error);
  return name;
}

function sortedNames(entries: Iterable<{ readonly name: string }>): string[] {
  return Array.from(entries, ({ name }) => name).toSorted();
}

/** Returns the hash supplied in the request, or else hashes its password. */
function resolvePasswordHash(
  authenticator: Authenticator,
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
  if (validatePassword(password) !== undefined) throw etcdError(password.includes("\0") ? "passwordZeroByte" : "passwordTooLong");
  return authenticator.hash(password);
}

function parseGrant(permission: ProtoMessage<"authpb.Permission"> | undefined): Grant {
  if (permission === undefined) throw etcdError("permissionNotGiven");
  const grant = [PERMISSION_TYPES[permission.permType], mapKey(permission.key), mapKey(permission.range_end)];
  if (!isGrant(grant)) throw etcdError("invalidAuthManagement");
  return grant;
}

function permissionMessage([access, key, end]: Grant): MessageInit<"authpb.Permission"> {
  return { permType: PERMISSION_TYPES.indexOf(access), key: mapKeyToBytes(key), range_end: mapKeyToBytes(end) };
}
