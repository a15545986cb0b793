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
import { SERVER_CALL_OPTIONS } from "../limits.ts";
import { etcdError, toWireError, isEtcdError, type EtcdErrorName } from "../grpc/etcd-errors.ts";
import type { ServiceHandlers } from "../grpc/handlers.ts";
import type { Authenticator } from "../auth/authenticator.ts";
import type { MessageInit, ProtoMessage } from "../../wire/schema/messages.ts";
import type { ServiceContext, ResponseHeader } from "../grpc/service-context.ts";

/** The index in this list is the wire value. */
const PERMISSION_TYPES: readonly Access[] = ["read", "write", "readwrite"];
/** The permission that RoleGet reports for the root role. */
const ROOT_GRANT: Grant = ["readwrite", "", "\0"];

export function authService(context: ServiceContext, authenticator: Authenticator): ServiceHandlers<"etcdserverpb.Auth"> {
  const { authCache } = context.backend;
  const applyChange = async (call: CallContext, caller: Caller, authChange: AuthChange): Promise<{ header: ResponseHeader }> => {
    context.checkLeader(call);
    await sendAuthChange(context.backend.contextFor(caller), authChange, { signal: undefined, ...SERVER_CALL_OPTIONS });
    return { header: context.header() };
  };
  /** Returns the handler of a method whose request is one change. */
  function change<Request>(toChange: (request: Request) => AuthChange) {
    return (request: Request, call: CallContext, caller: Caller) => applyChange(call, caller, toChange(request));
  }
  const auditLogin = (name: string, { peer }: CallContext, error: unknown): void => {
    if (!authCache.authStore.isEnabled) return;
    authCache.audit?.record({
      // Omit an unknown user name, which may be a password typed into the wrong field.
      user: authCache.authStore.user(name)?.name,
      address: peer.address,
      operation: "Authenticate",
      outcome: error === undefined ? "ok" : "unauthenticated",
      code: error === undefined ? undefined : loginErrorCode(error),
    });
  };
  return {
    AuthEnable: (_request, call, caller) => {
      if (call.peer.certificate === undefined && wouldLockOutAdmins(authCache.authStore)) throw etcdError("rootHasNoPassword");
      return applyChange(call, caller, createEnableChange(context.backend.random));
    },
    AuthDisable: change(() => ({ kind: "disable" })),
    AuthStatus: () => {
      const header = context.header();
      const { authStore } = authCache;
      const authRevision = authStore.revision + authStore.revisionOffset(header.cluster_id!);
      return { header, enabled: authStore.isEnabled, authRevision };
    },
    Authenticate: async ({ name, password }, call) => {
      context.checkLeader(call);
      const token = await authenticator.authenticate(name, password, call).catch((error: unknown) => {
        auditLogin(name, call, toWireError(error));
        throw error;
      });
      auditLogin(name, call, undefined);
      return { header: context.header(), token };
    },
    UserAdd: async (request, call, caller) => {
      const user = validName(request.name, request.name === "" ? "noUser" : "nameTooLong");
      const hasNoPassword = request.options?.no_password === true;
      if (hasNoPassword && (request.password !== "" || request.hashedPassword !== "")) throw etcdError("passwordNotAllowed");
      const hash = hasNoPassword ? undefined : await resolvePasswordHash(authenticator, request);
      return applyChange(call, caller, { kind: "addUser", user, hash, roles: [] });
    },
    UserGet: ({ name }) => {
      const user = authCache.authStore.user(name);
      if (user === undefined) throw etcdError("userNotFound");
      return { header: context.header(), roles: user.roles };
    },
    UserList: () => ({ header: context.header(), users: sortedNames(authCache.authStore.users()) }),
    UserDelete: change(({ name }) => ({ kind: "deleteUser", user: userName(name) })),
    UserChangePassword: async (request, call, caller) => {
      const user = userName(request.name);
      return applyChange(call, caller, { kind: "changePassword", user, hash: await resolvePasswordHash(authenticator, request) });
    },
    UserGrantRole: change(({ user, role }) => ({ kind: "grantRole", user: userName(user), role: roleName(role) })),
    UserRevokeRole: change(({ name, role }) => ({
      kind: "revokeRole",
      user: userName(name),
      role: validName(role, "roleNotGranted"),
    })),
    RoleAdd: change(({ name }) => ({
      kind: "addRole",
      role: validName(name, name === "" ? "roleEmpty" : "nameTooLong"),
      grants: [],
    })),
    RoleGet: ({ role }) => {
      const grants = authCache.authStore.role(role)?.grants;
      if (grants === undefined) throw etcdError("roleNotFound");
      return { header: context.header(), perm: (role === ROOT ? [ROOT_GRANT] : grants).map(permissionMessage) };
    },
    RoleList: () => ({ header: context.header(), roles: sortedNames(authCache.authStore.roles()) }),
    RoleDelete: change(({ role }) => ({ kind: "deleteRole", role: roleName(role) })),
    RoleGrantPermission: change(({ name, perm }) => ({ kind: "grantPermission", grant: parseGrant(perm), role: roleName(name) })),
    RoleRevokePermission: change((request) => {
      const role = roleName(request.role);
      const key = mapKey(request.key);
      const end = mapKey(request.range_end);
      if (!isKeyBound(key) || !isKeyBound(end)) throw etcdError("permissionNotGranted");
      return { kind: "revokePermission", role, key, end };
    }),
  };
}

/** Returns whether enabling auth would succeed even though no administrator has a password. */
function wouldLockOutAdmins(authStore: AuthStore): boolean {
  if (authStore.isEnabled || authStore.user(ROOT)?.roles.includes(ROOT) !== true) return false;
  return ![...authStore.users()].some(({ roles, passwordHash }) => passwordHash !== undefined && roles.includes(ROOT));
}

function validName(name: string, error: EtcdErrorName): string {
  if (!isAuthName(name)) throw etcdError(error);
  return name;
}

const userName = (name: string): string => validName(name, "userNotFound");
const roleName = (name: string): string => validName(name, "roleNotFound");

function sortedNames(entries: Iterable<{ readonly name: string }>): string[] {
  return Array.from(entries, ({ name }) => name).toSorted();
}

function resolvePasswordHash(
  authenticator: Authenticator,
  { password, hashedPassword }: Record<"password" | "hashedPassword", string>,
): string | Promise<string> {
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

/** Returns the code under which the audit log records a failed login. */
function loginErrorCode(error: unknown): "UNAUTHENTICATED" | "OVERLOADED" | "UNAVAILABLE" {
  if (isEtcdError(error, "authFailed")) return "UNAUTHENTICATED";
  return RpcError.is(error) && error.code === GrpcStatus.RESOURCE_EXHAUSTED ? "OVERLOADED" : "UNAVAILABLE";
}
