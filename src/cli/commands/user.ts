/** The `user` commands show and change users, their passwords and their roles. */
import { Option } from "commander";
import type { CommandLine, CliCommand, ProcessIo } from "../command.ts";
import { usageError } from "../exit.ts";
import { splitUser, serverCommand } from "../connection.ts";
import { readPassword } from "../input.ts";
import { exitIfNotFound, readRole } from "./role.ts";
import { withClient, clientCommand } from "../client.ts";
import { joinLines } from "../output.ts";
import { remoteCommand } from "../remote.ts";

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
  remoteCommand("user add <name>")
    .description("Add a user with no roles. NAME may be given as NAME:PASSWORD.")
    .notes(...PASSWORD_NOTES)
    .addOptions(PASSWORD_OPTIONS)
    // Keep commander from treating this option as the negation of --password.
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
      const argument = line.nonEmptyPositional("name");
      const { name, password: inline } =
        hasNoPassword || hasPasswordOption ? { name: argument, password: undefined } : splitUser(argument);
      if (name === "") throw usageError("NAME must not be empty");
      const password = hasNoPassword ? "" : requireNonEmptyPassword(inline ?? (await readNewPassword(name, line, io)));
      await remote.call("etcdserverpb.Auth", "UserAdd", { name, password, options: { no_password: hasNoPassword } });
      return { json: { user: name }, text: `user ${name} created\n` };
    }),

  serverCommand("user delete <name>")
    .description("Delete a user. Exits with status 1 if the user does not exist.")
    .runs(async (line, io) => {
      const name = line.nonEmptyPositional("name");
      const deletion = withClient(line, io, (client, signal) => client.auth.deleteUser(name, { signal }));
      await exitIfNotFound(`user ${name}`, deletion);
      return { json: { user: name }, text: `user ${name} deleted\n` };
    }),

  remoteCommand("user get <name>")
    .description("Show the roles of a user. Exits with status 1 if the user does not exist.")
    .option("--detail", "Also show the permissions of each role")
    .runs(async (remote, line) => {
      const name = line.nonEmptyPositional("name");
      const { roles } = await exitIfNotFound(`user ${name}`, remote.call("etcdserverpb.Auth", "UserGet", { name }));
      if (!line.flag("detail")) return { json: { user: name, roles }, text: joinLines(roles) };
      const details = await Promise.all(roles.map((role) => readRole(remote, role)));
      const text = details.flatMap(({ lines }, at) => [roles[at]!, ...lines.map((permission) => `  ${permission}`)]);
      return { json: { user: name, roles: details.map(({ json }) => json) }, text: joinLines(text) };
    }),

  clientCommand("user list")
    .description("List all users.")
    .runs(async (client, _line, signal) => {
      const users = (await client.auth.listUsers({ signal })).map(({ name }) => name);
      return { json: users, text: joinLines(users) };
    }),

  remoteCommand("user change-password <name>")
    .alias("passwd")
    .description("Change a user's password. The user's tokens are invalidated.")
    .notes(...PASSWORD_NOTES)
    .addOptions(PASSWORD_OPTIONS)
    .runs(async (remote, line, io) => {
      const name = line.nonEmptyPositional("name");
      const password = requireNonEmptyPassword(await readNewPassword(name, line, io));
      await remote.call("etcdserverpb.Auth", "UserChangePassword", { name, password });
      return { json: { user: name }, text: `password updated for user ${name}\n` };
    }),

  serverCommand("user grant-role <name> <role>")
    .description("Grant a role to a user.")
    .runs(async (line, io) => {
      const user = line.nonEmptyPositional("name");
      const role = line.nonEmptyPositional("role");
      await withClient(line, io, (client, signal) => client.auth.grantRole(user, role, { signal }));
      return { json: { user, role }, text: `granted role ${role} to user ${user}\n` };
    }),

  serverCommand("user revoke-role <name> <role>")
    .description("Revoke a role from a user.")
    .runs(async (line, io) => {
      const user = line.nonEmptyPositional("name");
      const role = line.nonEmptyPositional("role");
      await withClient(line, io, (client, signal) => client.auth.revokeRole(user, role, { signal }));
      return { json: { user, role }, text: `revoked role ${role} from user ${user}\n` };
    }),
];
