/**
 * Translates `client.auth` calls to etcd's Auth service.
 *
 * etcd hashes passwords itself and does not always honor a supplied hash, so changes sent to etcd
 * carry the plaintext password in place of the hash (remote-client.ts).
 */
import { authError, withUserOrRoleName, type AuthRejectionCode } from "../../client/calls/auth-errors.ts";
import { mapKeyToBytes, mapKey } from "../../core/bytes.ts";
import type { AuthChange } from "../../core/kv/auth/auth-change.ts";
import { parseAsciiJson } from "../../core/ascii-json.ts";
import type { Access, Grant } from "../../core/kv/auth/grants.ts";
import { ResultWriter } from "../../core/kv/results/result.ts";
import { EngineError, messageOf } from "../../errors.ts";
import type { FromNode } from "../../protocol/messages.ts";
import type { Call } from "../../protocol/call-table.ts";
import { GrpcStatus, RpcError } from "../../rpc/grpc/status.ts";
import type { EtcdCalls } from "./etcd-calls.ts";
import { unsupportedByEtcd } from "./etcd-requests.ts";
import { OP_AUTH } from "../../core/kv/commands/command-header.ts";

/** Indexed by etcd's enum value. */
const ACCESSES: readonly Access[] = ["read", "write", "readwrite"];
/** Rejections, keyed by the suffix of etcd's error message. */
const REJECTIONS: readonly (readonly [string, AuthRejectionCode])[] = [
  ["user name not found", "userNotFound"],
  ["user name already exists", "userExists"],
  ["role name not found", "roleNotFound"],
  ["role name already exists", "roleExists"],
  ["role is not granted to the user", "roleNotGranted"],
  ["permission is not granted to the role", "permissionNotFound"],
  ["root user does not exist", "rootMissing"],
  ["root user does not have root role", "rootRoleMissing"],
  ["invalid auth management", "rootRequired"],
  ["permission denied", "adminDenied"],
];

/** Maps an Auth service rejection to the engine's error. Returns any other error unchanged. */
function toEngineError(error: unknown): unknown {
  const [, code] = REJECTIONS.find(([text]) => RpcError.is(error) && error.message.endsWith(text)) ?? [];
  return code === undefined ? error : authError(code);
}

/** Resolves to the packed result. `packed` was built by this client and needs no validation. */
export async function changeEtcdAuth(etcd: EtcdCalls, packed: Uint8Array): Promise<Uint8Array> {
  const change = parseAsciiJson(packed) as AuthChange;
  await send(etcd, change).catch((cause: unknown) => {
    const error = toEngineError(cause);
    throw EngineError.is(error) ? withUserOrRoleName(error, change) : error;
  });
  const results = new ResultWriter();
  results.counter(OP_AUTH, etcd.connection.revision, 0);
  return results.take();
}

async function send(etcd: EtcdCalls, change: AuthChange): Promise<unknown> {
  switch (change.kind) {
    case "enable":
      return etcd.request("Auth", "AuthEnable", {});
    case "disable":
      return etcd.request("Auth", "AuthDisable", {});
    case "addUser": {
      const { user, hash: password, roles } = change;
      await etcd.request("Auth", "UserAdd", { name: user, password, options: { no_password: password === undefined } });
      const grants = roles.map((role) => ({ kind: "grantRole", user, role }) as const);
      return runOrRollBack(etcd, grants, { kind: "deleteUser", user });
    }
    case "changePassword":
      return etcd.request("Auth", "UserChangePassword", { name: change.user, password: change.hash });
    case "deleteUser":
      return etcd.request("Auth", "UserDelete", { name: change.user });
    case "grantRole":
      return etcd.request("Auth", "UserGrantRole", { user: change.user, role: change.role });
    case "revokeRole":
      return etcd.request("Auth", "UserRevokeRole", { name: change.user, role: change.role });
    case "addRole": {
      const { role } = change;
      await etcd.request("Auth", "RoleAdd", { name: role });
      const grants = change.grants.map((grant) => ({ kind: "grantPermission", role, grant }) as const);
      return runOrRollBack(etcd, grants, { kind: "deleteRole", role });
    }
    case "deleteRole":
      return etcd.request("Auth", "RoleDelete", { role: change.role });
    case "grantPermission": {
      const [access, key, end] = change.grant;
      const perm = { permType: ACCESSES.indexOf(access), key: mapKeyToBytes(key), range_end: mapKeyToBytes(end) };
      return etcd.request("Auth", "RoleGrantPermission", { name: change.role, perm });
    }
    case "revokePermission": {
      const { role, key, end } = change;
      return etcd.request("Auth", "RoleRevokePermission", { role, key: mapKeyToBytes(key), range_end: mapKeyToBytes(end) });
    }
    default:
      throw unsupportedByEtcd(`auth.${change.kind}`, "only d-engine supports this change");
  }
}

/** Adding a user or role takes several steps in etcd. If one fails, `undo` rolls back the partial result. */
async function runOrRollBack(etcd: EtcdCalls, steps: readonly AuthChange[], undo: AuthChange): Promise<void> {
  try {
    for (const step of steps) await send(etcd, step);
  } catch (error) {
    await send(etcd, undo).catch(() => {
      const reason = `the change was only partially applied: ${messageOf(error)}`;
      throw new EngineError("REJECTED", reason, { reason }, { cause: error, mayHaveApplied: true });
    });
    throw error;
  }
}

/** etcd returns one user or role at a time, so a list is not a consistent snapshot. */
export async function readEtcdAuth(etcd: EtcdCalls, { call, list }: Call<"authInfo">): Promise<FromNode> {
  try {
    if (list !== "none") {
      const texts = await (list === "users" ? listUsers(etcd) : listRoles(etcd));
      return { kind: "authInfo", call, isEnabled: false, revision: 0, texts };
    }
    const { enabled: isEnabled, authRevision: revision } = await etcd.request("Auth", "AuthStatus", {});
    return { kind: "authInfo", call, isEnabled, revision, texts: [] };
  } catch (error) {
    if (RpcError.is(error) && error.code === GrpcStatus.UNIMPLEMENTED)
      throw unsupportedByEtcd("auth.status", "it requires etcd 3.5 or later");
    throw toEngineError(error);
  }
}

async function listUsers(etcd: EtcdCalls): Promise<string[]> {
  const texts: string[] = [];
  for (const user of (await etcd.request("Auth", "UserList", {})).users) {
    const response = await etcd.request("Auth", "UserGet", { name: user }).catch(ignoreNotFound);
    if (response !== undefined) texts.push(JSON.stringify({ user, roles: response.roles }));
  }
  return texts;
}

async function listRoles(etcd: EtcdCalls): Promise<string[]> {
  const texts: string[] = [];
  for (const role of (await etcd.request("Auth", "RoleList", {})).roles) {
    const response = await etcd.request("Auth", "RoleGet", { role }).catch(ignoreNotFound);
    // etcd accepts unknown permission types, which grant nothing. For root it reports an empty key.
    const grants = response?.perm.flatMap(({ permType, key, range_end: end }): Grant[] => {
      const access = ACCESSES[permType];
      return access === undefined ? [] : [[access, mapKey(key) || "\0", mapKey(end)]];
    });
    if (grants !== undefined) texts.push(JSON.stringify({ role, grants }));
  }
  return texts;
}

function ignoreNotFound(error: unknown): undefined {
  if (!messageOf(error).endsWith("name not found")) throw error;
}
