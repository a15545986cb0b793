/** The `user` commands show and change users, their passwords and their roles. */
import type { CommandLine, OptionSpec } from "../command-line.ts";
import { printResult, type CliCommand, type ProcessIo } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { splitUser } from "../credentials.ts";
import { readPassword } from "../password-input.ts";
import { REQUEST_OPTIONS, withRemote } from "../remote.ts";
import { authChangeCommand, joinLines, requireName, exitIfNotFound, readRole } from "./role.ts";

export const PASSWORD_OPTIONS: readonly OptionSpec[] = [
  { name: "new-user-password", kind: "text", value: "PASSWORD", help: "New password for the user" },
  { name: "interactive", kind: "flag", help: "Set to false to prompt for the password only once on a terminal" },
];
const PASSWORD_NOTES = [
  "If no password is given, prompts for it twice on a terminal, and otherwise reads one line from standard input.",
  "If the --user password is also read from standard input, it comes first.",
];

export async function readNewPassword(name: string, line: CommandLine, io: ProcessIo): Promise<string> {
  const fromOption = line.text("new-user-password");
  if (fromOption !== undefined) return fromOption;
  const password = await readPassword(io, `new password for ${name}`);
  const needsConfirmation = io.isTerminal.stdin && (line.flag("interactive") || !line.has("interactive"));
  if (needsConfirmation && password !== (await readPassword(io, "confirm password"))) throw usageError("passwords do not match");
  return password;
}

function requireNonEmptyPassword(password: string): string {
  if (password === "") throw usageError("password must not be empty; use --no-password to add a user without one");
  return password;
}

const userAdd = authChangeCommand(
  {
    name: "user add",
    summary: "Add a user with no roles. NAME may be given as NAME:PASSWORD.",
    positionals: [{ name: "name" }],
    options: [
      ...PASSWORD_OPTIONS,
      {
        name: "no-password",
        kind: "flag",
        help: "Create the user without a password, for authentication by certificate or signed token",
      },
    ],
    notes: PASSWORD_NOTES,
  },
  async (remote, line, io) => {
    const hasNoPassword = line.flag("no-password");
    const hasPasswordOption = line.has("new-user-password");
    if (hasNoPassword && hasPasswordOption) throw usageError("--no-password and --new-user-password are mutually exclusive");
    // As in etcdctl, a name may contain a colon if a flag specifies the password.
    const argument = requireName(line, "name");
    const { name, password: inline } =
      hasNoPassword || hasPasswordOption ? { name: argument, password: undefined } : splitUser(argument);
    if (name === "") throw usageError("NAME must not be empty");
    const password = hasNoPassword ? "" : requireNonEmptyPassword(inline ?? (await readNewPassword(name, line, io)));
    await remote.call("etcdserverpb.Auth", "UserAdd", { name, password, options: { no_password: hasNoPassword } });
    return { json: { user: name }, text: `user ${name} created` };
  },
);

const userDelete = authChangeCommand(
  {
    name: "user delete",
    summary: "Delete a user. Exits with status 1 if the user does not exist.",
    positionals: [{ name: "name" }],
  },
  async (remote, line) => {
    const name = requireName(line, "name");
    await exitIfNotFound(remote.call("etcdserverpb.Auth", "UserDelete", { name }), `user ${name}`);
    return { json: { user: name }, text: `user ${name} deleted` };
  },
);

const userPasswd = authChangeCommand(
  {
    name: "user passwd",
    summary: "Change a user's password. The user's tokens are invalidated.",
    positionals: [{ name: "name" }],
    options: PASSWORD_OPTIONS,
    notes: PASSWORD_NOTES,
  },
  async (remote, line, io) => {
    const name = requireName(line, "name");
    const password = requireNonEmptyPassword(await readNewPassword(name, line, io));
    await remote.call("etcdserverpb.Auth", "UserChangePassword", { name, password });
    return { json: { user: name }, text: `password updated for user ${name}` };
  },
);

const userGet: CliCommand = {
  spec: {
    name: "user get",
    summary: "Show the roles of a user. Exits with status 1 if the user does not exist.",
    positionals: [{ name: "name" }],
    options: [{ name: "detail", kind: "flag", help: "Also show the permissions of each role" }, ...REQUEST_OPTIONS],
  },
  run: (line, io) =>
    withRemote(line, io, async (remote) => {
      const name = requireName(line, "name");
      const { roles } = await exitIfNotFound(remote.call("etcdserverpb.Auth", "UserGet", { name }), `user ${name}`);
      if (!line.flag("detail")) {
        await printResult(line, io, { user: name, roles }, joinLines(roles));
        return EXIT.ok;
      }
      const details = [];
      for (const role of roles) details.push(await readRole(remote, role));
      const text = details.flatMap(({ json, permissions }) => [json.role, ...permissions.map((permission) => `  ${permission}`)]);
      await printResult(line, io, { user: name, roles: details.map(({ json }) => json) }, joinLines(text));
      return EXIT.ok;
    }),
};

const userList: CliCommand = {
  spec: { name: "user list", summary: "List all users.", positionals: [], options: REQUEST_OPTIONS },
  run: (line, io) =>
    withRemote(line, io, async (remote) => {
      const { users } = await remote.call("etcdserverpb.Auth", "UserList", {});
      await printResult(line, io, users, joinLines(users));
      return EXIT.ok;
    }),
};

const userGrantRole = authChangeCommand(
  { name: "user grant-role", summary: "Grant a role to a user.", positionals: [{ name: "name" }, { name: "role" }] },
  async (remote, line) => {
    const [user, role] = [requireName(line, "name"), requireName(line, "role")];
    await remote.call("etcdserverpb.Auth", "UserGrantRole", { user, role });
    return { json: { user, role }, text: `granted role ${role} to user ${user}` };
  },
);

const userRevokeRole = authChangeCommand(
  { name: "user revoke-role", summary: "Revoke a role from a user.", positionals: [{ name: "name" }, { name: "role" }] },
  async (remote, line) => {
    const [user, role] = [requireName(line, "name"), requireName(line, "role")];
    await remote.call("etcdserverpb.Auth", "UserRevokeRole", { name: user, role });
    return { json: { user, role }, text: `revoked role ${role} from user ${user}` };
  },
);

export const userCommands: readonly CliCommand[] = [
  userAdd,
  userDelete,
  userGet,
  userList,
  userPasswd,
  userGrantRole,
  userRevokeRole,
];
