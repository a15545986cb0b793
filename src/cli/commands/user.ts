/** The `user` commands show and change users, their passwords and their roles. */
import { Option } from "commander";
import type { CommandLine } from "../command-line.ts";
import type { CliCommand, ProcessIo } from "../command.ts";
import { usageError } from "../exit.ts";
import { splitUser } from "../credentials.ts";
import { readPassword } from "../password-input.ts";
import { authChangeCommand, joinLines, requireName, exitIfNotFound, readRole } from "./role.ts";
import { remoteCommand } from "../result-command.ts";

export const PASSWORD_OPTIONS: readonly Option[] = [
  new Option("--new-user-password <password>", "New password for the user"),
  new Option("--interactive", "Set to false to prompt for the password only once on a terminal"),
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

export const userCommands: readonly CliCommand[] = [
  authChangeCommand("user add <name>")
    .description("Add a user with no roles. NAME may be given as NAME:PASSWORD.")
    .notes(...PASSWORD_NOTES)
    .addOptions(PASSWORD_OPTIONS)
    // Not the negation of --password.
    .addOption(
      Object.assign(
        new Option("--no-password", "Create the user without a password, for authentication by certificate or signed token"),
        { negate: false },
      ),
    )
    .runs(async (remote, line, io) => {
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
    }),

  authChangeCommand("user delete <name>")
    .description("Delete a user. Exits with status 1 if the user does not exist.")
    .runs(async (remote, line) => {
      const name = requireName(line, "name");
      await exitIfNotFound(remote.call("etcdserverpb.Auth", "UserDelete", { name }), `user ${name}`);
      return { json: { user: name }, text: `user ${name} deleted` };
    }),

  remoteCommand("user get <name>")
    .description("Show the roles of a user. Exits with status 1 if the user does not exist.")
    .option("--detail", "Also show the permissions of each role")
    .runs(async (remote, line) => {
      const name = requireName(line, "name");
      const { roles } = await exitIfNotFound(remote.call("etcdserverpb.Auth", "UserGet", { name }), `user ${name}`);
      if (!line.flag("detail")) {
        return { json: { user: name, roles }, text: joinLines(roles) };
      }
      const details = [];
      for (const role of roles) details.push(await readRole(remote, role));
      const text = details.flatMap(({ json, permissions }) => [json.role, ...permissions.map((permission) => `  ${permission}`)]);
      return { json: { user: name, roles: details.map(({ json }) => json) }, text: joinLines(text) };
    }),

  remoteCommand("user list")
    .description("List all users.")
    .runs(async (remote) => {
      const { users } = await remote.call("etcdserverpb.Auth", "UserList", {});
      return { json: users, text: joinLines(users) };
    }),

  authChangeCommand("user passwd <name>")
    .description("Change a user's password. The user's tokens are invalidated.")
    .notes(...PASSWORD_NOTES)
    .addOptions(PASSWORD_OPTIONS)
    .runs(async (remote, line, io) => {
      const name = requireName(line, "name");
      const password = requireNonEmptyPassword(await readNewPassword(name, line, io));
      await remote.call("etcdserverpb.Auth", "UserChangePassword", { name, password });
      return { json: { user: name }, text: `password updated for user ${name}` };
    }),

  authChangeCommand("user grant-role <name> <role>")
    .description("Grant a role to a user.")
    .runs(async (remote, line) => {
      const [user, role] = [requireName(line, "name"), requireName(line, "role")];
      await remote.call("etcdserverpb.Auth", "UserGrantRole", { user, role });
      return { json: { user, role }, text: `granted role ${role} to user ${user}` };
    }),

  authChangeCommand("user revoke-role <name> <role>")
    .description("Revoke a role from a user.")
    .runs(async (remote, line) => {
      const [user, role] = [requireName(line, "name"), requireName(line, "role")];
      await remote.call("etcdserverpb.Auth", "UserRevokeRole", { name: user, role });
      return { json: { user, role }, text: `revoked role ${role} from user ${user}` };
    }),
];
