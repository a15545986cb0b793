/** The `role` commands show and change roles and their permissions. */
import { equalBytes } from "../../core/bytes.ts";
import { RpcError } from "../../rpc/index.ts";
import type { CommandLine, CommandSpec, WordSpec } from "../command-line.ts";
import { printAnswer, type ProgramCommand, type World } from "../command.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { keyRangeOf, prefixRangeEnd, RANGE_OPTIONS, type KeyRangeFields } from "../key-range.ts";
import { jsonBytes, shown } from "../output.ts";
import { ASKING_OPTIONS, withRemote, type Remote } from "../remote.ts";

/** The index in this list is etcd's wire value. */
const ACCESSES = ["read", "write", "readwrite"];
const ZERO = Uint8Array.of(0);
const RANGE_WORDS: readonly WordSpec[] = [
  { name: "key", optional: true },
  { name: "end", optional: true },
];

/** Returns a hint for those etcd error messages that are not helpful on their own. */
function remedyOf(command: string, message: string): string | undefined {
  if (message.endsWith("invalid auth management"))
    return command === "role grant-permission"
      ? "END must be greater than KEY"
      : "user root and its role root cannot be removed while authentication is enabled";
  if (message.endsWith("permission is not granted to the role"))
    return "specify the keys as shown by role get; use --prefix for a prefix";
  if (message.endsWith("role name not found")) return "list roles with role list, or create one with role add";
  if (message.endsWith("user name not found")) return "list users with user list, or create one with user add";
  return undefined;
}

/** Creates a command that changes users or roles and prints a one-line confirmation. */
export const accountsCommand = (
  spec: Omit<CommandSpec, "options"> & Partial<Pick<CommandSpec, "options">>,
  change: (remote: Remote, line: CommandLine, world: World) => Promise<{ readonly json: unknown; readonly text: string }>,
): ProgramCommand => ({
  spec: { ...spec, options: [...(spec.options ?? []), ...ASKING_OPTIONS] },
  run: (line, world) =>
    withRemote(line, world, async (remote) => {
      const { json, text } = await change(remote, line, world).catch((error: unknown) => {
        if (!RpcError.is(error)) throw error;
        const remedy = remedyOf(spec.name, error.message);
        throw remedy === undefined ? error : new ExitError(EXIT.refused, `${error.message} (${remedy})`, { cause: error });
      });
      await printAnswer(line, world, json, `${text}\n`);
      return EXIT.done;
    }),
});

/** Returns the user or role name argument. Throws ExitError (usage) if it is empty. */
export function nameOf(line: CommandLine, word: string): string {
  if (line.word(word) === "") throw usageError(`${word.toUpperCase()} must not be empty`);
  return line.word(word);
}

/** Exits with status 1 if the server does not know `what`, such as "user alice". */
export async function orNo<T>(answer: Promise<T>, what: string): Promise<T> {
  try {
    return await answer;
  } catch (error) {
    throw RpcError.is(error) && error.message.endsWith("name not found") ? new ExitError(EXIT.no, `${what} not found`) : error;
  }
}

export const lines = (texts: readonly string[]): string => texts.map((text) => `${text}\n`).join("");

/** Describes a permission's key range. The JSON has the shape of the engine's `Target`. */
function describeKeys({ key, range_end: end }: KeyRangeFields): { readonly json: unknown; readonly text: string } {
  if (end.length === 0) return { json: jsonBytes(key), text: `key ${shown(key)}` };
  const isOpen = equalBytes(end, ZERO);
  if (isOpen && (key.length === 0 || equalBytes(key, ZERO))) return { json: { all: true }, text: "all keys" };
  if (isOpen) return { json: { start: jsonBytes(key) }, text: `keys from ${shown(key)}` };
  if (equalBytes(end, prefixRangeEnd(key))) return { json: { prefix: jsonBytes(key) }, text: `prefix ${shown(key)}` };
  return { json: { start: jsonBytes(key), end: jsonBytes(end) }, text: `range [${shown(key)}, ${shown(end)})` };
}

/** Fetches a role, as JSON and as one line per permission. */
export async function readRole(
  remote: Remote,
  role: string,
): Promise<{ readonly json: { readonly role: string; readonly permissions: unknown }; readonly permissions: readonly string[] }> {
  const { perm } = await orNo(remote.call("etcdserverpb.Auth", "RoleGet", { role }), `role ${role}`).catch((error: unknown) => {
    // A user can have the root role even if that role was never added.
    if (role !== "root" || !(error instanceof ExitError)) throw error;
    return { perm: [{ permType: ACCESSES.indexOf("readwrite"), key: ZERO, range_end: ZERO }] };
  });
  const found = perm.map((each) => ({ access: ACCESSES[each.permType] ?? "none", keys: describeKeys(each) }));
  return {
    json: { role, permissions: found.map(({ access, keys }) => ({ access, target: keys.json })) },
    permissions: found.map(({ access, keys }) => `${access.padEnd(9)}  ${keys.text}`),
  };
}

const roleAdd = accountsCommand(
  { name: "role add", summary: "Add a role with no permissions.", words: [{ name: "role" }] },
  async (remote, line) => {
    const role = nameOf(line, "role");
    await remote.call("etcdserverpb.Auth", "RoleAdd", { name: role });
    return { json: { role }, text: `role ${role} created` };
  },
);

const roleDelete = accountsCommand(
  {
    name: "role delete",
    summary: "Delete a role and revoke it from all users. Exits with status 1 if the role does not exist.",
    words: [{ name: "role" }],
  },
  async (remote, line) => {
    const role = nameOf(line, "role");
    await orNo(remote.call("etcdserverpb.Auth", "RoleDelete", { role }), `role ${role}`);
    return { json: { role }, text: `role ${role} deleted` };
  },
);

const roleGet: ProgramCommand = {
  spec: {
    name: "role get",
    summary: "Show the permissions of a role. Exits with status 1 if the role does not exist.",
    words: [{ name: "role" }],
    options: ASKING_OPTIONS,
  },
  run: (line, world) =>
    withRemote(line, world, async (remote) => {
      const { json, permissions } = await readRole(remote, nameOf(line, "role"));
      await printAnswer(line, world, json, lines(permissions));
      return EXIT.done;
    }),
};

const roleList: ProgramCommand = {
  spec: { name: "role list", summary: "List all roles.", words: [], options: ASKING_OPTIONS },
  run: (line, world) =>
    withRemote(line, world, async (remote) => {
      const { roles } = await remote.call("etcdserverpb.Auth", "RoleList", {});
      await printAnswer(line, world, roles, lines(roles));
      return EXIT.done;
    }),
};

const roleGrantPermission = accountsCommand(
  {
    name: "role grant-permission",
    summary: "Grant a role access to KEY or to the range [KEY, END). ACCESS is read, write or readwrite.",
    words: [{ name: "role" }, { name: "access" }, ...RANGE_WORDS],
    options: RANGE_OPTIONS,
    notes: ["If the role already has a permission for exactly this range, ACCESS replaces it."],
  },
  async (remote, line) => {
    const role = nameOf(line, "role");
    const access = line.word("access").toLowerCase();
    if (!ACCESSES.includes(access))
      throw usageError(`ACCESS must be read, write or readwrite, not ${JSON.stringify(line.word("access"))}`);
    const range = keyRangeOf(line);
    const perm = { permType: ACCESSES.indexOf(access), ...range };
    await remote.call("etcdserverpb.Auth", "RoleGrantPermission", { name: role, perm });
    const { json: target, text } = describeKeys(range);
    return { json: { role, access, target }, text: `granted ${access} on ${text} to role ${role}` };
  },
);

const roleRevokePermission = accountsCommand(
  {
    name: "role revoke-permission",
    summary: "Revoke a permission from a role. Specify the keys as they were granted.",
    words: [{ name: "role" }, ...RANGE_WORDS],
    options: RANGE_OPTIONS,
  },
  async (remote, line) => {
    const role = nameOf(line, "role");
    const range = keyRangeOf(line);
    await remote.call("etcdserverpb.Auth", "RoleRevokePermission", { role, ...range });
    const { json: target, text } = describeKeys(range);
    return { json: { role, target }, text: `revoked permission on ${text} from role ${role}` };
  },
);

export const roleCommands: readonly ProgramCommand[] = [
  roleAdd,
  roleDelete,
  roleGet,
  roleList,
  roleGrantPermission,
  roleRevokePermission,
];
