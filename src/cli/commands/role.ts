/** The `role` commands show and change roles and their permissions. */
import { equalBytes } from "../../core/bytes.ts";
import { RpcError } from "../../rpc/index.ts";
import type { CommandLine } from "../command-line.ts";
import type { CliCommand } from "../command.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { parseKeyRange, prefixRangeEnd, RANGE_OPTIONS, type KeyRangeFields } from "../key-range.ts";
import { jsonBytes, formatBytes } from "../output.ts";
import type { Remote } from "../remote.ts";
import { remoteCommand, type RemoteAction } from "../result-command.ts";

/** The index in this list is etcd's wire value. */
const PERMISSION_TYPES = ["read", "write", "readwrite"];
const ZERO = Uint8Array.of(0);

/** Returns a hint for those etcd error messages that are not helpful on their own. */
function errorHint(command: string, message: string): string | undefined {
  if (message.endsWith("invalid auth management"))
    return command.startsWith("role grant-permission")
      ? "END must be greater than KEY"
      : "user root and its role root cannot be removed while authentication is enabled";
  if (message.endsWith("permission is not granted to the role"))
    return "specify the keys as shown by role get; use --prefix for a prefix";
  if (message.endsWith("role name not found")) return "list roles with role list, or create one with role add";
  if (message.endsWith("user name not found")) return "list users with user list, or create one with user add";
  return undefined;
}

/** Creates a command that changes users or roles and prints a one-line confirmation. */
export const authChangeCommand = (usage: string): CliCommand<RemoteAction> =>
  remoteCommand(usage, (change) => async (remote, line, io) => {
    const { json, text } = await change(remote, line, io).catch((error: unknown) => {
      if (!RpcError.is(error)) throw error;
      const hint = errorHint(usage, error.message);
      throw hint === undefined ? error : new ExitError(EXIT.rejected, `${error.message} (${hint})`, { cause: error });
    });
    return { json, text: `${text}\n` };
  });

/** Returns the user or role name argument. Throws ExitError (usage) if it is empty. */
export function requireName(line: CommandLine, positional: string): string {
  if (line.positional(positional) === "") throw usageError(`${positional.toUpperCase()} must not be empty`);
  return line.positional(positional);
}

/** Exits with status 1 if the server does not know `subject`, such as "user alice". */
export async function exitIfNotFound<T>(response: Promise<T>, subject: string): Promise<T> {
  try {
    return await response;
  } catch (error) {
    throw RpcError.is(error) && error.message.endsWith("name not found")
      ? new ExitError(EXIT.negative, `${subject} not found`)
      : error;
  }
}

export const joinLines = (texts: readonly string[]): string => texts.map((text) => `${text}\n`).join("");

/** Describes a permission's key range. The JSON has the shape of the engine's `Target`. */
function describeKeys({ key, range_end: end }: KeyRangeFields): { readonly json: unknown; readonly text: string } {
  if (end.length === 0) return { json: jsonBytes(key), text: `key ${formatBytes(key)}` };
  const isOpenEnded = equalBytes(end, ZERO);
  if (isOpenEnded && (key.length === 0 || equalBytes(key, ZERO))) return { json: { all: true }, text: "all keys" };
  if (isOpenEnded) return { json: { start: jsonBytes(key) }, text: `keys from ${formatBytes(key)}` };
  if (equalBytes(end, prefixRangeEnd(key))) return { json: { prefix: jsonBytes(key) }, text: `prefix ${formatBytes(key)}` };
  return { json: { start: jsonBytes(key), end: jsonBytes(end) }, text: `range [${formatBytes(key)}, ${formatBytes(end)})` };
}

/** Fetches a role, as JSON and as one line per permission. */
export async function readRole(
  remote: Remote,
  role: string,
): Promise<{ readonly json: { readonly role: string; readonly permissions: unknown }; readonly permissions: readonly string[] }> {
  const { perm } = await exitIfNotFound(remote.call("etcdserverpb.Auth", "RoleGet", { role }), `role ${role}`).catch(
    (error: unknown) => {
      // A user can have the root role even if that role was never added.
      if (role !== "root" || !(error instanceof ExitError)) throw error;
      return { perm: [{ permType: PERMISSION_TYPES.indexOf("readwrite"), key: ZERO, range_end: ZERO }] };
    },
  );
  const entries = perm.map((permission) => ({
    access: PERMISSION_TYPES[permission.permType] ?? "none",
    keys: describeKeys(permission),
  }));
  return {
    json: { role, permissions: entries.map(({ access, keys }) => ({ access, target: keys.json })) },
    permissions: entries.map(({ access, keys }) => `${access.padEnd(9)}  ${keys.text}`),
  };
}

export const roleCommands: readonly CliCommand[] = [
  authChangeCommand("role add <role>")
    .description("Add a role with no permissions.")
    .runs(async (remote, line) => {
      const role = requireName(line, "role");
      await remote.call("etcdserverpb.Auth", "RoleAdd", { name: role });
      return { json: { role }, text: `role ${role} created` };
    }),

  authChangeCommand("role delete <role>")
    .description("Delete a role and revoke it from all users. Exits with status 1 if the role does not exist.")
    .runs(async (remote, line) => {
      const role = requireName(line, "role");
      await exitIfNotFound(remote.call("etcdserverpb.Auth", "RoleDelete", { role }), `role ${role}`);
      return { json: { role }, text: `role ${role} deleted` };
    }),

  remoteCommand("role get <role>")
    .description("Show the permissions of a role. Exits with status 1 if the role does not exist.")
    .runs(async (remote, line) => {
      const { json, permissions } = await readRole(remote, requireName(line, "role"));
      return { json, text: joinLines(permissions) };
    }),

  remoteCommand("role list")
    .description("List all roles.")
    .runs(async (remote) => {
      const { roles } = await remote.call("etcdserverpb.Auth", "RoleList", {});
      return { json: roles, text: joinLines(roles) };
    }),

  authChangeCommand("role grant-permission <role> <access> [key] [end]")
    .description("Grant a role access to KEY or to the range [KEY, END). ACCESS is read, write or readwrite.")
    .notes("If the role already has a permission for exactly this range, ACCESS replaces it.")
    .addOptions(RANGE_OPTIONS)
    .runs(async (remote, line) => {
      const role = requireName(line, "role");
      const access = line.positional("access").toLowerCase();
      if (!PERMISSION_TYPES.includes(access))
        throw usageError(`ACCESS must be read, write or readwrite, not ${JSON.stringify(line.positional("access"))}`);
      const range = parseKeyRange(line);
      const perm = { permType: PERMISSION_TYPES.indexOf(access), ...range };
      await remote.call("etcdserverpb.Auth", "RoleGrantPermission", { name: role, perm });
      const { json: target, text } = describeKeys(range);
      return { json: { role, access, target }, text: `granted ${access} on ${text} to role ${role}` };
    }),

  authChangeCommand("role revoke-permission <role> [key] [end]")
    .description("Revoke a permission from a role. Specify the keys as they were granted.")
    .addOptions(RANGE_OPTIONS)
    .runs(async (remote, line) => {
      const role = requireName(line, "role");
      const range = parseKeyRange(line);
      await remote.call("etcdserverpb.Auth", "RoleRevokePermission", { role, ...range });
      const { json: target, text } = describeKeys(range);
      return { json: { role, target }, text: `revoked permission on ${text} from role ${role}` };
    }),
];
