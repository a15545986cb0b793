/** The `user` commands show and change users, their passwords and their roles. */
import type { CommandLine, OptionSpec } from "../command-line.ts";
import { printAnswer, type ProgramCommand, type World } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { splitUser } from "../login.ts";
import { readPassword } from "../password-input.ts";
import { ASKING_OPTIONS, withRemote } from "../remote.ts";
import { accountsCommand, lines, nameOf, orNo, readRole } from "./role.ts";

export const PASSWORD_OPTIONS: readonly OptionSpec[] = [
  { name: "new-user-password", kind: "text", value: "PASSWORD", help: "Gives the user this password" },
  { name: "interactive", kind: "flag", help: "With =false, asks only once for the password on a terminal" },
];
const PASSWORD_NOTES = [
  "Without a password on the command line, it asks twice on a terminal. Otherwise it reads a line of standard input.",
  "If the password of --user comes from there too, that one is the first line.",
];

export async function newPassword(name: string, line: CommandLine, world: World): Promise<string> {
  const given = line.text("new-user-password");
  if (given !== undefined) return given;
  const password = await readPassword(world, `new password of ${name}`);
  const asksTwice = world.isTerminal.stdin && (line.flag("interactive") || !line.has("interactive"));
  if (asksTwice && password !== (await readPassword(world, "the same again"))) throw usageError("the two passwords differ");
  return password;
}

function checkedPassword(password: string): string {
  if (password === "") throw usageError("the password is empty; a user without one is added with --no-password");
  return password;
}

const userAdd = accountsCommand(
  {
    name: "user add",
    summary: "Adds a user without any role. NAME may be NAME:PASSWORD.",
    words: [{ name: "name" }],
    options: [
      ...PASSWORD_OPTIONS,
      { name: "no-password", kind: "flag", help: "Gives the user no password. It shows a certificate or a signed token" },
    ],
    notes: PASSWORD_NOTES,
  },
  async (remote, line, world) => {
    const hasNone = line.flag("no-password");
    const isApart = line.has("new-user-password");
    if (hasNone && isApart) throw usageError("--no-password and --new-user-password exclude each other");
    // As in etcdctl, a name may have a colon if an option says what its password is.
    const word = nameOf(line, "name");
    const { name, password: inline } = hasNone || isApart ? { name: word, password: undefined } : splitUser(word);
    if (name === "") throw usageError("NAME is empty");
    const password = hasNone ? "" : checkedPassword(inline ?? (await newPassword(name, line, world)));
    await remote.call("etcdserverpb.Auth", "UserAdd", { name, password, options: { no_password: hasNone } });
    return { json: { user: name }, text: `user ${name} is added` };
  },
);

const userDelete = accountsCommand(
  { name: "user delete", summary: "Deletes a user. If there is none, it ends with code 1.", words: [{ name: "name" }] },
  async (remote, line) => {
    const name = nameOf(line, "name");
    await orNo(remote.call("etcdserverpb.Auth", "UserDelete", { name }), `user ${name}`);
    return { json: { user: name }, text: `user ${name} is deleted` };
  },
);

const userPasswd = accountsCommand(
  {
    name: "user passwd",
    summary: "Gives a user a new password. The user's tokens end.",
    words: [{ name: "name" }],
    options: PASSWORD_OPTIONS,
    notes: PASSWORD_NOTES,
  },
  async (remote, line, world) => {
    const name = nameOf(line, "name");
    const password = checkedPassword(await newPassword(name, line, world));
    await remote.call("etcdserverpb.Auth", "UserChangePassword", { name, password });
    return { json: { user: name }, text: `user ${name} has a new password` };
  },
);

const userGet: ProgramCommand = {
  spec: {
    name: "user get",
    summary: "Shows the roles of a user. If there is no such user, it ends with code 1.",
    words: [{ name: "name" }],
    options: [{ name: "detail", kind: "flag", help: "Also shows the permissions of each role" }, ...ASKING_OPTIONS],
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
  spec: { name: "user list", summary: "Shows the names of all users.", words: [], options: ASKING_OPTIONS },
  run: (line, world) =>
    withRemote(line, world, async (remote) => {
      const { users } = await remote.call("etcdserverpb.Auth", "UserList", {});
      await printAnswer(line, world, users, lines(users));
      return EXIT.done;
    }),
};

const userGrantRole = accountsCommand(
  { name: "user grant-role", summary: "Gives a user a role.", words: [{ name: "name" }, { name: "role" }] },
  async (remote, line) => {
    const [user, role] = [nameOf(line, "name"), nameOf(line, "role")];
    await remote.call("etcdserverpb.Auth", "UserGrantRole", { user, role });
    return { json: { user, role }, text: `user ${user} has the role ${role}` };
  },
);

const userRevokeRole = accountsCommand(
  { name: "user revoke-role", summary: "Takes a role from a user.", words: [{ name: "name" }, { name: "role" }] },
  async (remote, line) => {
    const [user, role] = [nameOf(line, "name"), nameOf(line, "role")];
    await remote.call("etcdserverpb.Auth", "UserRevokeRole", { name: user, role });
    return { json: { user, role }, text: `user ${user} no longer has the role ${role}` };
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
