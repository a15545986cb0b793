/** Finds out as whom a command talks to a server: from its options, the environment, or a question. */
import type { CommandLine, OptionSpec } from "./command-line.ts";
import type { World } from "./command.ts";
import { usageError } from "./exit.ts";
import { readPassword } from "./password-input.ts";

export const LOGIN_OPTIONS: readonly OptionSpec[] = [
  { name: "user", kind: "text", value: "NAME[:PASSWORD]", help: "Logs in as this user. Default: D_ENGINE_USER, ETCDCTL_USER" },
  {
    name: "password",
    kind: "text",
    value: "PASSWORD",
    help: "The password of --user. Default: D_ENGINE_PASSWORD, ETCDCTL_PASSWORD, a line of standard input",
  },
  {
    name: "token",
    kind: "text",
    value: "TOKEN",
    help: "Shows this token, and does not log in. Default: D_ENGINE_TOKEN, ETCDCTL_AUTH_JWT_TOKEN",
  },
  { name: "auth-jwt-token", kind: "text", help: "The name of --token in etcdctl", hidden: true },
];

/** A token, or a user. A user lacks its password only until withPassword() has asked for it. */
export type CommandLogin = { readonly token: string } | { readonly name: string; readonly password: string | undefined };

/**
 * Returns undefined for a command without a login. An option counts before any variable. Throws
 * ExitError (usage), whose message never shows a secret.
 */
export function loginOf(line: CommandLine, environment: World["environment"]): CommandLogin | undefined {
  const variable = (...names: readonly string[]): string | undefined => names.map((name) => environment[name]).find(Boolean);
  const given = { user: line.text("user"), token: line.text("token") ?? line.text("auth-jwt-token") };
  const isGiven = given.user !== undefined || given.token !== undefined;
  const user = isGiven ? given.user : variable("D_ENGINE_USER", "ETCDCTL_USER");
  const token = isGiven ? given.token : variable("D_ENGINE_TOKEN", "ETCDCTL_AUTH_JWT_TOKEN");
  if (user && token) throw usageError("a user and a token exclude each other");
  if (!user && line.has("password")) throw usageError("--password needs --user");
  if (token && !/^[!-~]+$/.test(token)) throw usageError("a token is a text of printable ASCII");
  if (token) return { token };
  if (!user) return undefined;
  const inherited = variable("D_ENGINE_PASSWORD", "ETCDCTL_PASSWORD");
  // As in etcdctl, a name may have a colon if its password is given apart.
  const apart = line.text("password") ?? (isGiven ? undefined : inherited);
  if (apart !== undefined) return { name: user, password: apart };
  const { name, password = inherited } = splitUser(user);
  return { name, password };
}

/** Splits NAME:PASSWORD at its first colon. */
export function splitUser(text: string): { readonly name: string; readonly password: string | undefined } {
  const at = text.indexOf(":");
  return at < 0 ? { name: text, password: undefined } : { name: text.slice(0, at), password: text.slice(at + 1) };
}

/**
 * Asks for the password if the command logs in and has none. That comes before all its work, so the
 * password is always the first line of standard input.
 */
export async function withPassword(line: CommandLine, options: readonly OptionSpec[], world: World): Promise<CommandLine> {
  const login = options.includes(LOGIN_OPTIONS[0]!) ? loginOf(line, world.environment) : undefined;
  if (login === undefined || "token" in login || login.password !== undefined) return line;
  return line.with("password", await readPassword(world, `password of ${login.name}`));
}
