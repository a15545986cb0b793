/** Determines a command's credentials from its options, the environment or a prompt. */
import { Option } from "commander";
import type { CommandLine } from "./command-line.ts";
import type { ProcessIo } from "./command.ts";
import { usageError } from "./exit.ts";
import { readPassword } from "./password-input.ts";

export const CREDENTIAL_OPTIONS: readonly Option[] = [
  new Option("--user <name:password>", "User to authenticate as. Default: D_ENGINE_USER, ETCDCTL_USER"),
  new Option(
    "--password <password>",
    "Password for --user. Default: D_ENGINE_PASSWORD, ETCDCTL_PASSWORD, a line of standard input",
  ),
  new Option(
    "--token <token>",
    "Auth token to use instead of a user and password. Default: D_ENGINE_TOKEN, ETCDCTL_AUTH_JWT_TOKEN",
  ),
  new Option("--auth-jwt-token <auth-jwt-token>", "etcdctl's name for --token").hideHelp(),
];

/** A token or a user. The password is undefined only until withPassword() has prompted for it. */
export type CliCredentials = { readonly token: string } | { readonly name: string; readonly password: string | undefined };

/**
 * Returns undefined if the command has no credentials. Options take precedence over environment
 * variables. Throws ExitError (usage), whose message never includes a secret.
 */
export function resolveCliCredentials(line: CommandLine, environment: ProcessIo["environment"]): CliCredentials | undefined {
  const readEnv = (...names: readonly string[]): string | undefined => names.map((name) => environment[name]).find(Boolean);
  const fromFlags = { user: line.text("user"), token: line.text("token") ?? line.text("auth-jwt-token") };
  const hasFlags = fromFlags.user !== undefined || fromFlags.token !== undefined;
  const user = hasFlags ? fromFlags.user : readEnv("D_ENGINE_USER", "ETCDCTL_USER");
  const token = hasFlags ? fromFlags.token : readEnv("D_ENGINE_TOKEN", "ETCDCTL_AUTH_JWT_TOKEN");
  if (user && token) throw usageError("a user and a token are mutually exclusive");
  if (!user && line.has("password")) throw usageError("--password requires --user");
  if (token && !/^[!-~]+$/.test(token)) throw usageError("token must consist of printable ASCII characters");
  if (token) return { token };
  if (!user) return undefined;
  const envPassword = readEnv("D_ENGINE_PASSWORD", "ETCDCTL_PASSWORD");
  // As in etcdctl, a name may contain a colon if the password is given separately.
  const separatePassword = line.text("password") ?? (hasFlags ? undefined : envPassword);
  if (separatePassword !== undefined) return { name: user, password: separatePassword };
  const { name, password = envPassword } = splitUser(user);
  return { name, password };
}

/** Splits NAME:PASSWORD at its first colon. */
export function splitUser(text: string): { readonly name: string; readonly password: string | undefined } {
  const colon = text.indexOf(":");
  return colon < 0 ? { name: text, password: undefined } : { name: text.slice(0, colon), password: text.slice(colon + 1) };
}

/**
 * Prompts for the password if the command has a user but no password. This runs before the command,
 * so the password is always the first line of stdin.
 */
export async function withPassword(line: CommandLine, io: ProcessIo): Promise<CommandLine> {
  const credentials = resolveCliCredentials(line, io.environment);
  if (credentials === undefined || "token" in credentials || credentials.password !== undefined) return line;
  return line.with("password", await readPassword(io, `password for ${credentials.name}`));
}
