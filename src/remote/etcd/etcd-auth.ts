/**
 * Translates `client.auth` calls to etcd's Auth service.
 *
 * etcd hashes passwords itself and does not always honor a supplied hash, so changes sent to etcd
 * carry the plaintext password in place of the hash (remote-client.ts).
 */
import { accountError, namingAccount, type AccountRefusal } from "../../client/calls/account-errors.ts";
import { bytesOfMapKey, mapKey } from "../../core/bytes.ts";
import type { AccountChange } from "../../core/kv/accounts/account-change.ts";
import { parseAsciiJson } from "../../core/kv/accounts/ascii-json.ts";
import type { Access, Grant } from "../../core/kv/accounts/grants.ts";
import { ResultWriter } from "../../core/kv/results/result.ts";
import { EngineError, messageOf } from "../../errors.ts";
import type { FromNode } from "../../node/context/boundary.ts";
import type { Call } from "../../node/context/call-table.ts";
import { GrpcStatus, RpcError } from "../../rpc/grpc/status.ts";
import type { EtcdCalls } from "./etcd-calls.ts";
import { etcdLacks } from "./etcd-requests.ts";

/** Indexed by etcd's enum value. */
const ACCESSES: readonly Access[] = ["read", "write", "readwrite"];
/** Rejections, keyed by the suffix of etcd's error message. */
const REFUSALS: readonly (readonly [string, AccountRefusal])[] = [
  ["user name not found", "userNotFound"],
  ["user name already exists", "userExists"],
  ["role name not found", "roleNotFound"],
  ["role name already exists", "roleExists"],
  ["role is not granted to the user", "roleNotGranted"],
  ["permission is not granted to the role", "permissionNotFound"],
  ["root user does not exist", "rootMissing"],
  ["root user does not have root role", "rootRoleMissing"],
  ["invalid auth management", "rootNeeded"],
  ["permission denied", "adminDenied"],
];

/** Maps an Auth service rejection to the engine's error. Returns any other error unchanged. */
function explained(error: unknown): unknown {
  const [, code] = REFUSALS.find(([text]) => RpcError.is(error) && error.message.endsWith(text)) ?? [];
  return code === undefined ? error : accountError(code);
}

/** Resolves to the packed result. `packed` was built by this client and needs no validation. */
export async function changeEtcdAccounts(etcd: EtcdCalls, packed: Uint8Array): Promise<Uint8Array> {
  const change = parseAsciiJson(packed) as AccountChange;
  await send(etcd, change).catch((cause: unknown) => {
    const error = explained(cause);
    throw EngineError.is(error) ? namingAccount(error, change) : error;
  });
  const results = new ResultWriter();
  results.accountsChanged(etcd.connection.revision, 0);
  return results.take();
}

async function send(etcd: EtcdCalls, change: AccountChange): Promise<unknown> {
  switch (change.kind) {
    case "enable":
      return etcd.ask("Auth", "AuthEnable", {});
    case "disable":
      return etcd.ask("Auth", "AuthDisable", {});
    case "addUser": {
      const { user, hash: password, roles } = change;
      await etcd.ask("Auth", "UserAdd", { name: user, password, options: { no_password: password === undefined } });
      const grants = roles.map((role) => ({ kind: "grantRole", user, role }) as const);
      return complete(etcd, grants, { kind: "deleteUser", user });
    }
    case "changePassword":
      return etcd.ask("Auth", "UserChangePassword", { name: change.user, password: change.hash });
    case "deleteUser":
      return etcd.ask("Auth", "UserDelete", { name: change.user });
    case "grantRole":
      return etcd.ask("Auth", "UserGrantRole", { user: change.user, role: change.role });
    case "revokeRole":
      return etcd.ask("Auth", "UserRevokeRole", { name: change.user, role: change.role });
    case "addRole": {
      const { role } = change;
      await etcd.ask("Auth", "RoleAdd", { name: role });
      const grants = change.grants.map((grant) => ({ kind: "grantPermission", role, grant }) as const);
      return complete(etcd, grants, { kind: "deleteRole", role });
    }
    case "deleteRole":
      return etcd.ask("Auth", "RoleDelete", { role: change.role });
    case "grantPermission": {
      const [access, key, end] = change.grant;
      const perm = { permType: ACCESSES.indexOf(access), key: bytesOfMapKey(key), range_end: bytesOfMapKey(end) };
      return etcd.ask("Auth", "RoleGrantPermission", { name: change.role, perm });
    }
    case "revokePermission": {
      const { role, key, end } = change;
      return etcd.ask("Auth", "RoleRevokePermission", { role, key: bytesOfMapKey(key), range_end: bytesOfMapKey(end) });
    }
    default:
      throw etcdLacks(`auth.${change.kind}`, "only d-engine supports this change");
  }
}

/** Adding a user or role takes several steps in etcd. If one fails, `undo` rolls back the partial result. */
async function complete(etcd: EtcdCalls, steps: readonly AccountChange[], undo: AccountChange): Promise<void> {
  try {
    for (const step of steps) await send(etcd, step);
  } catch (error) {
    await send(etcd, undo).catch(() => {
      const reason = `the change was only partially applied: ${messageOf(error)}`;
      throw new EngineError("REFUSED", reason, { reason }, { cause: error, mayHaveApplied: true });
    });
    throw error;
  }
}

/** etcd returns one user or role at a time, so a list is not a consistent snapshot. */
export async function readEtcdAccounts(etcd: EtcdCalls, { call, list }: Call<"accounts">): Promise<FromNode> {
  try {
    if (list !== "none") {
      const texts = await (list === "users" ? users(etcd) : roles(etcd));
      return { kind: "accounts", call, isEnabled: false, revision: 0, texts };
    }
    const { enabled: isEnabled, authRevision: revision } = await etcd.ask("Auth", "AuthStatus", {});
    return { kind: "accounts", call, isEnabled, revision, texts: [] };
  } catch (error) {
    if (RpcError.is(error) && error.code === GrpcStatus.UNIMPLEMENTED)
      throw etcdLacks("auth.status", "it requires etcd 3.5 or later");
    throw explained(error);
  }
}

async function users(etcd: EtcdCalls): Promise<string[]> {
  const texts: string[] = [];
  for (const user of (await etcd.ask("Auth", "UserList", {})).users) {
    const found = await etcd.ask("Auth", "UserGet", { name: user }).catch(unlessDeleted);
    if (found !== undefined) texts.push(JSON.stringify({ user, roles: found.roles }));
  }
  return texts;
}

async function roles(etcd: EtcdCalls): Promise<string[]> {
  const texts: string[] = [];
  for (const role of (await etcd.ask("Auth", "RoleList", {})).roles) {
    const found = await etcd.ask("Auth", "RoleGet", { role }).catch(unlessDeleted);
    // etcd accepts unknown permission types, which grant nothing. For root it reports an empty key.
    const grants = found?.perm.flatMap(({ permType, key, range_end: end }): Grant[] => {
      const access = ACCESSES[permType];
      return access === undefined ? [] : [[access, mapKey(key) || "\0", mapKey(end)]];
    });
    if (grants !== undefined) texts.push(JSON.stringify({ role, grants }));
  }
  return texts;
}

function unlessDeleted(error: unknown): undefined {
  if (!messageOf(error).endsWith("name not found")) throw error;
}
