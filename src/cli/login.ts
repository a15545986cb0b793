/** Determines a command's credentials from its options, the environment or a prompt. */
import type { CommandLine, OptionSpec } from "./command-line.ts";
import type { World } from "./command.ts";
import { usageError } from "./exit.ts";
import { readPassword } from "./password-input.ts";

export const LOGIN_OPTIONS: readonly OptionSpec[] = [
  { name: "user", kind: "text", value: "NAME[:PASSWORD]", help: "User to authenticate as. Default: D_ENGINE_USER, ETCDCTL_USER" },
  {
    name: "password",
    kind: "text",
    value: "PASSWORD",
    help: "Password for --user. Default: D_ENGINE_PASSWORD, ETCDCTL_PASSWORD, a line of standard input",
  },
  {
    name: "token",
    kind: "text",
    value: "TOKEN",
    help: "Auth token to use instead of a user and password. Default: D_ENGINE_TOKEN, ETCDCTL_AUTH_JWT_TOKEN",
  },
  { name: "auth-jwt-token", kind: "text", help: "etcdctl's name for --token", hidden: true },
];

/** A token or a user. The password is undefined only until withPassword() has prompted for it. */
export type CommandLogin = { readonly token: string } | { readonly name: string; readonly password: string | undefined };

/**
 * Returns undefined if the command has no credentials. Options take precedence over environment
 * variables. Throws ExitError (usage), whose message never includes a secret.
 */
export function loginOf(line: CommandLine, environment: World["environment"]): CommandLogin | undefined {
  const variable = (...names: readonly string[]): string | undefined => names.map((name) => environment[name]).find(Boolean);
  const given = { user: line.text("user"), token: line.text("token") ?? line.text("auth-jwt-token") };
  const isGiven = given.user !== undefined || given.token !== undefined;
  const user = isGiven ? given.user : variable("D_ENGINE_USER", "ETCDCTL_USER");
  const token = isGiven ? given.token : variable("D_ENGINE_TOKEN", "ETCDCTL_AUTH_JWT_TOKEN");
  if (user && token) throw usageError("a user and a token are mutually exclusive");
  if (!user && line.has("password")) throw usageError("--password requires --user");
  if (token && !/^[!-~]+$/.test(token)) throw usageError("token must consist of printable ASCII characters");
  if (token) return { token };
  if (!user) return undefined;
  const inherited = variable("D_ENGINE_PASSWORD", "ETCDCTL_PASSWORD");
  // As in etcdctl, a name may contain a colon if the password is given separately.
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
 * Prompts for the password if the command has a user but no password. This runs before the command,
 * so the password is always the first line of stdin.
 */
export async function withPassword(line: CommandLine, options: readonly OptionSpec[], world: World): Promise<CommandLine> {
  const login = options.includes(LOGIN_OPTIONS[0]!) ? loginOf(line, world.environment) : undefined;
  if (login === undefined || "token" in login || login.password !== undefined) return line;
  return line.with("password", await readPassword(world, `password for ${login.name}`));
}
