/** The options that say how to reach the servers and how to authenticate, with their environment variables and prompts. */
import { findVariables } from "../options/variables.ts";
import { isSharedDirectory } from "../sharing/shared-directory.ts";
import { readFileSync } from "../host/files/node-files.ts";
import { Option } from "commander";
import { OUTPUT_OPTION, defineCommand, type CommandLine, type ProcessIo, type CliCommand, type Run } from "./command.ts";
import { usageError, errnoOf, blameUsage } from "./exit.ts";
import { readPassword } from "./input.ts";
import { CLI_TIMEOUT_MS_DEFAULT } from "./limits.ts";
import { CLIENT_ADDRESS_DEFAULT } from "../options/limits.ts";
import { parseList, parsePath, toDurationText } from "../options/setting-values.ts";

/** Largest accepted --timeout: 24 hours, well within the range of a Node.js timer. */
const CLI_TIMEOUT_MS_MAX = 86_400_000;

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

export const DATA_DIR_OPTION: Option = new Option(
  "--data-dir <directory>",
  "Data directory of an application running on this host, instead of --endpoints. Default: D_ENGINE_DATA_DIR",
);

/** Options shared by all commands that contact a server. */
const REMOTE_OPTIONS: readonly Option[] = [
  new Option("--endpoints <list>", "Server endpoints. Default: D_ENGINE_ENDPOINTS, ETCDCTL_ENDPOINTS, 127.0.0.1:2379"),
  DATA_DIR_OPTION,
  new Option(
    "--timeout <time>",
    `Timeout for each request, such as 300ms or 1m. Default: ${toDurationText(CLI_TIMEOUT_MS_DEFAULT)}`,
  ),
  new Option("--cacert <file>", "CA used to verify server certificates. Default: ETCDCTL_CACERT"),
  new Option("--cert <file>", "TLS client certificate. Default: ETCDCTL_CERT"),
  new Option("--key <file>", "Private key for --cert. Default: ETCDCTL_KEY"),
  new Option("--insecure-skip-tls-verify", "Skip verification of the server certificate"),
  ...CREDENTIAL_OPTIONS,
].map((option) => option.helpGroup("Client options:"));

export const REQUEST_OPTIONS: readonly Option[] = [OUTPUT_OPTION, ...REMOTE_OPTIONS];

/** Starts the definition of a command that contacts a server. */
export const serverCommand = (usage: string): CliCommand<Run> => defineCommand(usage, REQUEST_OPTIONS);

/** How to reach the servers. */
export interface Connection {
  readonly endpoints: readonly string[];
  readonly timeoutMs: number;
  readonly tls: ClientTls | undefined;
  readonly credentials: CliCredentials | undefined;
}

type ClientTls = Readonly<Record<"ca" | "cert" | "key", Buffer | undefined> & { rejectUnauthorized: boolean }>;

/** Reads the options above and the environment. Throws ExitError (usage). */
export function connectionOf(
  line: CommandLine,
  environment: ProcessIo["environment"],
  endpoints?: readonly string[],
): Connection {
  const list = line.text("endpoints") ?? readVariable(environment, "D_ENGINE_ENDPOINTS") ?? environment["ETCDCTL_ENDPOINTS"];
  const selected = endpoints ?? splitEndpoints(list ?? CLIENT_ADDRESS_DEFAULT);
  if (selected.length === 0) throw usageError("--endpoints must not be empty");
  return {
    endpoints: selected,
    tls: readTlsOptions(line, environment),
    credentials: resolveCliCredentials(line, environment),
    timeoutMs: parseTimeoutMs(line),
  };
}

/**
 * Returns --data-dir, or else D_ENGINE_DATA_DIR if no endpoints or TLS options are given and an application shares that
 * directory. `serve` reads the same variable, but never shares its directory.
 */
export function dataDirOf(line: CommandLine, environment: ProcessIo["environment"]): string | undefined {
  const hasEndpoints =
    line.has("endpoints") || readVariable(environment, "D_ENGINE_ENDPOINTS") || environment["ETCDCTL_ENDPOINTS"];
  const text = line.text("data-dir") ?? (hasEndpoints ? undefined : findVariables(environment).get("D_ENGINE_DATA_DIR"));
  if (text === undefined) return undefined;
  if (line.has("data-dir")) return parsePath(text, "--data-dir");
  const dataDir = parsePath(text, "D_ENGINE_DATA_DIR");
  return isSharedDirectory(dataDir) && readTlsOptions(line, environment) === undefined ? dataDir : undefined;
}

/** Drops the carriage return that a shell keeps when it reads a file with CRLF line ends. */
function readVariable(environment: ProcessIo["environment"], name: string): string | undefined {
  return (findVariables(environment).get(name) ?? environment[name])?.replace(/\r$/, "");
}

export const splitEndpoints = (list: string): string[] => parseList(list).map((endpoint) => endpoint.replace(/\/$/, ""));

/** Returns the value of --timeout in milliseconds. */
export function parseTimeoutMs(line: CommandLine, defaultMs: number = CLI_TIMEOUT_MS_DEFAULT): number {
  const ms = line.durationMs("timeout") ?? defaultMs;
  if (ms < 1 || ms > CLI_TIMEOUT_MS_MAX) throw usageError("--timeout must be between 1ms and 24h");
  return ms;
}

function readTlsOptions(line: CommandLine, environment: ProcessIo["environment"]): ClientTls | undefined {
  const read = (option: string): Buffer | undefined => {
    const variable = `ETCDCTL_${option.toUpperCase()}`;
    const fromFlag = line.text(option);
    const file = fromFlag ?? environment[variable];
    if (file === undefined || file === "") return undefined;
    const source = fromFlag === undefined ? variable : `--${option}`;
    // What was given as the key's file may be the key.
    return blameUsage(`${source}: failed to read ${option === "key" ? "the file" : file}`, () => readFileSync(file), errnoOf);
  };
  const [ca, cert, key] = ["cacert", "cert", "key"].map(read);
  const skipsVerification = line.flag("insecure-skip-tls-verify");
  if (ca === undefined && cert === undefined && key === undefined && !skipsVerification) return undefined;
  if ((cert === undefined) !== (key === undefined)) throw usageError("--cert and --key must be used together");
  return { ca, cert, key, rejectUnauthorized: !skipsVerification };
}

/** A token or a user. The password is undefined only until withPassword() has prompted for it. */
type CliCredentials = { readonly token: string } | { readonly name: string; readonly password: string | undefined };

/**
 * Returns undefined if the command has no credentials. Options take precedence over environment
 * variables. Throws ExitError (usage), whose message never includes a secret.
 */
export function resolveCliCredentials(line: CommandLine, environment: ProcessIo["environment"]): CliCredentials | undefined {
  const readEnv = (...names: readonly string[]): string | undefined =>
    names.map((name) => readVariable(environment, name)).find(Boolean);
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
