/** The `role` commands show and change roles and their permissions. */
import { equalBytes } from "../../core/bytes.ts";
import { RpcError } from "../../rpc/index.ts";
import type { CliCommand } from "../command.ts";
import { EXIT, ExitError, usageError, negativeError } from "../exit.ts";
import {
  parseKeyRange,
  prefixRangeEnd,
  RANGE_OPTIONS,
  ZERO_KEY,
  isEmptyKeyRange,
  clientTargetOf,
  type KeyRangeFields,
} from "../key-range.ts";
import { jsonBytes, formatBytes, joinLines } from "../output.ts";
import { remoteCommand, type Remote } from "../remote.ts";
import { withClient, clientCommand } from "../client.ts";
import { serverCommand } from "../connection.ts";
import { etcdError } from "../../server/grpc/etcd-errors.ts";

/** The index in this list is etcd's wire value. */
const PERMISSION_TYPES = ["read", "write", "readwrite"] as const;

/** Exits with status 1 if the server does not know `subject`, such as "user alice". */
export function exitIfNotFound<T>(subject: string, response: Promise<T>): Promise<T> {
  return response.catch((error: unknown) => {
    throw RpcError.is(error) && error.message.endsWith("name not found") ? negativeError(`${subject} not found`) : error;
  });
}

/** Describes a permission's key range. The JSON has the shape of the engine's `Target`. */
function describeKeys({ key, range_end: end }: KeyRangeFields): { readonly json: unknown; readonly text: string } {
  if (end.length === 0) return { json: jsonBytes(key), text: `key ${formatBytes(key)}` };
  const isOpenEnded = equalBytes(end, ZERO_KEY);
  if (isOpenEnded && (key.length === 0 || equalBytes(key, ZERO_KEY))) return { json: { all: true }, text: "all keys" };
  if (isOpenEnded) return { json: { start: jsonBytes(key) }, text: `keys from ${formatBytes(key)}` };
  if (equalBytes(end, prefixRangeEnd(key))) return { json: { prefix: jsonBytes(key) }, text: `prefix ${formatBytes(key)}` };
  return { json: { start: jsonBytes(key), end: jsonBytes(end) }, text: `range [${formatBytes(key)}, ${formatBytes(end)})` };
}

/** Fetches a role, as JSON and as one line per permission. */
export async function readRole(remote: Remote, role: string): Promise<{ json: object; lines: readonly string[] }> {
  const response = remote.call("etcdserverpb.Auth", "RoleGet", { role });
  const { perm } = await exitIfNotFound(`role ${role}`, response).catch((error: unknown) => {
    // A user can have the root role even if that role was never added.
    if (role !== "root" || !(error instanceof ExitError)) throw error;
    return { perm: [{ permType: PERMISSION_TYPES.indexOf("readwrite"), key: ZERO_KEY, range_end: ZERO_KEY }] };
  });
  const entries = perm.map((each) => ({ access: PERMISSION_TYPES[each.permType] ?? "none", keys: describeKeys(each) }));
  return {
    json: { role, permissions: entries.map(({ access, keys }) => ({ access, target: keys.json })) },
    lines: entries.map(({ access, keys }) => `${access.padEnd(9)}  ${keys.text}`),
  };
}

export const roleCommands: readonly CliCommand[] = [
  serverCommand("role add <role>")
    .description("Add a role with no permissions.")
    .runs(async (line, io) => {
      const role = line.nonEmptyPositional("role");
      await withClient(line, io, (client, signal) => client.auth.addRole({ name: role }, { signal }));
      return { json: { role }, text: `role ${role} created\n` };
    }),

  serverCommand("role delete <role>")
    .description("Delete a role and revoke it from all users. Exits with status 1 if the role does not exist.")
    .runs(async (line, io) => {
      const role = line.nonEmptyPositional("role");
      const deletion = withClient(line, io, (client, signal) => client.auth.deleteRole(role, { signal }));
      await exitIfNotFound(`role ${role}`, deletion);
      return { json: { role }, text: `role ${role} deleted\n` };
    }),

  remoteCommand("role get <role>")
    .description("Show the permissions of a role. Exits with status 1 if the role does not exist.")
    .runs(async (remote, line) => {
      const { json, lines } = await readRole(remote, line.nonEmptyPositional("role"));
      return { json, text: joinLines(lines) };
    }),

  clientCommand("role list")
    .description("List all roles.")
    .runs(async (client, _line, signal) => {
      const roles = (await client.auth.listRoles({ signal })).map(({ name }) => name);
      return { json: roles, text: joinLines(roles) };
    }),

  serverCommand("role grant-permission <role> <access> [key] [end]")
    .description("Grant a role access to KEY or to the range [KEY, END). ACCESS is read, write or readwrite.")
    .notes("If the role already has a permission for exactly this range, ACCESS replaces it.")
    .addOptions(RANGE_OPTIONS)
    .runs(async (line, io) => {
      const role = line.nonEmptyPositional("role");
      const access = PERMISSION_TYPES.find((type) => type === line.positional("access").toLowerCase());
      if (access === undefined)
        throw usageError(`ACCESS must be read, write or readwrite, not ${JSON.stringify(line.positional("access"))}`);
      const range = parseKeyRange(line);
      if (isEmptyKeyRange(range))
        throw new ExitError(EXIT.rejected, `${etcdError("invalidAuthManagement").message} (END must be greater than KEY)`);
      const permission = { access, target: clientTargetOf(range) };
      await withClient(line, io, (client, signal) => client.auth.grantPermission(role, permission, { signal }));
      const { json: target, text } = describeKeys(range);
      return { json: { role, access, target }, text: `granted ${access} on ${text} to role ${role}\n` };
    }),

  serverCommand("role revoke-permission <role> [key] [end]")
    .description("Revoke a permission from a role. Specify the keys as they were granted.")
    .addOptions(RANGE_OPTIONS)
    .runs(async (line, io) => {
      const role = line.nonEmptyPositional("role");
      const range = parseKeyRange(line);
      if (isEmptyKeyRange(range)) throw etcdError("permissionNotGranted");
      await withClient(line, io, (client, signal) => client.auth.revokePermission(role, clientTargetOf(range), { signal }));
      const { json: target, text } = describeKeys(range);
      return { json: { role, target }, text: `revoked permission on ${text} from role ${role}\n` };
    }),
];
