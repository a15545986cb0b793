/** The `user` commands show and change users, their passwords and their roles. */
import type { CommandLine, OptionSpec } from "../command-line.ts";
import { printAnswer, type ProgramCommand, type World } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { splitUser } from "../login.ts";
import { readPassword } from "../password-input.ts";
import { ASKING_OPTIONS, withRemote } from "../remote.ts";
import { accountsCommand, lines, nameOf, orNo, readRole } from "./role.ts";

export const PASSWORD_OPTIONS: readonly OptionSpec[] = [
  { name: "new-user-password", kind: "text", value: "PASSWORD", help: "New password for the user" },
  { name: "interactive", kind: "flag", help: "Set to false to prompt for the password only once on a terminal" },
];
const PASSWORD_NOTES = [
  "If no password is given, prompts for it twice on a terminal, and otherwise reads one line from standard input.",
  "If the --user password is also read from standard input, it comes first.",
];

export async function newPassword(name: string, line: CommandLine, world: World): Promise<string> {
  const given = line.text("new-user-password");
  if (given !== undefined) return given;
  const password = await readPassword(world, `new password for ${name}`);
  const asksTwice = world.isTerminal.stdin && (line.flag("interactive") || !line.has("interactive"));
  if (asksTwice && password !== (await readPassword(world, "confirm password"))) throw usageError("passwords do not match");
  return password;
}

function checkedPassword(password: string): string {
  if (password === "") throw usageError("password must not be empty; use --no-password to add a user without one");
  return password;
}

const userAdd = accountsCommand(
  {
    name: "user add",
    summary: "Add a user with no roles. NAME may be given as NAME:PASSWORD.",
    words: [{ name: "name" }],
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
  async (remote, line, world) => {
    const hasNone = line.flag("no-password");
    const isApart = line.has("new-user-password");
    if (hasNone && isApart) throw usageError("--no-password and --new-user-password are mutually exclusive");
    // As in etcdctl, a name may have a colon if an option says what its password is.
    const word = nameOf(line, "name");
    const { name, password: inline } = hasNone || isApart ? { name: word, password: undefined } : splitUser(word);
    if (name === "") throw usageError("NAME must not be empty");
    const password = hasNone ? "" : checkedPassword(inline ?? (await newPassword(name, line, world)));
    await remote.call("etcdserverpb.Auth", "UserAdd", { name, password, options: { no_password: hasNone } });
    return { json: { user: name }, text: `user ${name} created` };
  },
);

const userDelete = accountsCommand(
  { name: "user delete", summary: "Delete a user. Exits with status 1 if the user does not exist.", words: [{ name: "name" }] },
  async (remote, line) => {
    const name = nameOf(line, "name");
    await orNo(remote.call("etcdserverpb.Auth", "UserDelete", { name }), `user ${name}`);
    return { json: { user: name }, text: `user ${name} deleted` };
  },
);

const userPasswd = accountsCommand(
  {
    name: "user passwd",
    summary: "Change a user's password. The user's tokens are invalidated.",
    words: [{ name: "name" }],
    options: PASSWORD_OPTIONS,
    notes: PASSWORD_NOTES,
  },
  async (remote, line, world) => {
    const name = nameOf(line, "name");
    const password = checkedPassword(await newPassword(name, line, world));
    await remote.call("etcdserverpb.Auth", "UserChangePassword", { name, password });
    return { json: { user: name }, text: `password updated for user ${name}` };
  },
);

const userGet: ProgramCommand = {
  spec: {
    name: "user get",
    summary: "Show the roles of a user. Exits with status 1 if the user does not exist.",
    words: [{ name: "name" }],
    options: [{ name: "detail", kind: "flag", help: "Also show the permissions of each role" }, ...ASKING_OPTIONS],
  },
  run: (line, world) =>
    withRemote(line, world, async (remote) => {
      const name = nameOf(line, "name");
      const { roles } = await orNo(remote.call("etcdserverpb.Auth", "UserGet", { name }), `user ${name}`);
      if (!line.flag("detail")) {
        await printAnswer(line, world, { user: name, roles }, lines(roles));
        return EXIT.done;
      }
      const details = [];
      for (const role of roles) details.push(await readRole(remote, role));
      const text = details.flatMap(({ json, permissions }) => [json.role, ...permissions.map((each) => `  ${each}`)]);
      await printAnswer(line, world, { user: name, roles: details.map(({ json }) => json) }, lines(text));
      return EXIT.done;
    }),
};

const userList: ProgramCommand = {
  spec: { name: "user list", summary: "List all users.", words: [], options: ASKING_OPTIONS },
  run: (line, world) =>
    withRemote(line, world, async (remote) => {
      const { users } = await remote.call("etcdserverpb.Auth", "UserList", {});
      await printAnswer(line, world, users, lines(users));
      return EXIT.done;
    }),
};

const userGrantRole = accountsCommand(
  { name: "user grant-role", summary: "Grant a role to a user.", words: [{ name: "name" }, { name: "role" }] },
  async (remote, line) => {
    const [user, role] = [nameOf(line, "name"), nameOf(line, "role")];
    await remote.call("etcdserverpb.Auth", "UserGrantRole", { user, role });
    return { json: { user, role }, text: `granted role ${role} to user ${user}` };
  },
);

const userRevokeRole = accountsCommand(
  { name: "user revoke-role", summary: "Revoke a role from a user.", words: [{ name: "name" }, { name: "role" }] },
  async (remote, line) => {
    const [user, role] = [nameOf(line, "name"), nameOf(line, "role")];
    await remote.call("etcdserverpb.Auth", "UserRevokeRole", { name: user, role });
    return { json: { user, role }, text: `revoked role ${role} from user ${user}` };
  },
);

export const userCommands: readonly ProgramCommand[] = [
  userAdd,
  userDelete,
  userGet,
  userList,
  userPasswd,
  userGrantRole,
  userRevokeRole,
];
