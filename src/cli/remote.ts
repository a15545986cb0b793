/** The CLI's connection to the servers. It speaks etcd's gRPC API, so the commands also work against etcd. */
import { Option } from "commander";
import { LOCAL_STATUS_HEADER } from "../wire/schema/metadata.ts";
import { messageOf } from "../errors.ts";
import { OUTPUT_OPTION, type ProcessIo } from "./command.ts";
import { clientMethod, untypedMethod } from "../wire/codec/client-methods.ts";
import type { ProtoMessage, MessageInit, MessageName } from "../wire/schema/messages.ts";
import type { SERVICES } from "../wire/schema/tables.ts";
import { RpcClient, type Method, type MethodKind } from "../rpc/index.ts";
import type { CommandLine } from "./command-line.ts";
import { parseDurationMs } from "../engine/settings/setting.ts";
import { usageError } from "./exit.ts";
import { CREDENTIAL_OPTIONS, resolveCliCredentials, type CliCredentials } from "./credentials.ts";
import { CliTokenCache } from "./token-cache.ts";
import { readFileSync } from "../host/node-files.ts";

/**
 * Maximum size of a gRPC message. It is far above the request limit because etcd allows larger
 * responses than requests.
 */
const CLI_MESSAGE_BYTES_MAX = 256 << 20;
/** Default of --timeout, the same as etcdctl's command timeout. */
const CLI_TIMEOUT_MS_DEFAULT = 5_000;
/** Largest accepted --timeout: 24 hours, well within the range of a Node.js timer. */
const CLI_TIMEOUT_MS_MAX = 86_400_000;
/**
 * Timeout for connecting to one endpoint. It is below the default request timeout, which leaves
 * time to try another endpoint.
 */
const CLI_CONNECT_TIMEOUT_MS = 2_000;
export const DATA_DIR_OPTION: Option = new Option(
  "--data-dir <directory>",
  "Data directory of an application running on this host, instead of --endpoints",
);

/** Options shared by all commands that contact a server. */
const REMOTE_OPTIONS: readonly Option[] = [
  new Option("--endpoints <list>", "Server endpoints. Default: D_ENGINE_ENDPOINTS, ETCDCTL_ENDPOINTS, 127.0.0.1:2379"),
  DATA_DIR_OPTION,
  new Option("--timeout <time>", "Timeout for each request, such as 300ms or 1m. Default: 5s"),
  new Option("--cacert <file>", "CA used to verify server certificates. Default: ETCDCTL_CACERT"),
  new Option("--cert <file>", "TLS client certificate. Default: ETCDCTL_CERT"),
  new Option("--key <file>", "Private key for --cert. Default: ETCDCTL_KEY"),
  new Option("--insecure-skip-tls-verify", "Skip verification of the server certificate"),
  ...CREDENTIAL_OPTIONS,
].map((option) => option.helpGroup("Client options:"));

const DEFAULT_ENDPOINT = "127.0.0.1:2379";

type Services = typeof SERVICES;
type Row<Service extends keyof Services, Name extends keyof Services[Service]> = Services[Service][Name] extends readonly [
  infer Kind extends MethodKind,
  infer Request extends MessageName,
  infer Response extends MessageName,
  ...unknown[],
]
  ? readonly [Kind, Request, Response]
  : never;
/** The names of a service's methods of one kind. */
export type MethodOf<Service extends keyof Services, Kind extends MethodKind> = {
  [Name in keyof Services[Service]]: Row<Service, Name>[0] extends Kind ? Name : never;
}[keyof Services[Service]];

/** A client for one or more servers of a cluster. */
export class Remote {
  readonly endpoints: readonly string[];
  readonly timeoutMs: number;
  readonly #client: RpcClient;
  readonly #signal: AbortSignal;
  readonly #tokens: CliTokenCache;

  /** `signal` aborts the calls that do not pass their own. */
  constructor(options: Connection, signal: AbortSignal) {
    this.endpoints = options.endpoints;
    this.timeoutMs = options.timeoutMs;
    this.#signal = signal;
    this.#client = new RpcClient({
      endpoints: options.endpoints,
      connectTimeoutMs: CLI_CONNECT_TIMEOUT_MS,
      maxMessageBytes: CLI_MESSAGE_BYTES_MAX,
      maxMemoryBytes: CLI_MESSAGE_BYTES_MAX * 2,
      maxConnectionMemoryBytes: CLI_MESSAGE_BYTES_MAX * 2,
      tls: options.tls,
    });
    this.#tokens = new CliTokenCache(options.credentials, async (user) => {
      const method = clientMethod("etcdserverpb.Auth", "Authenticate");
      return (await this.#client.unary(method, user, { timeoutMs: this.timeoutMs })).token;
    });
  }

  /** Makes a unary call. Rejects with an RpcError. `signal: null` makes the call unabortable. */
  call<Service extends keyof Services, Name extends MethodOf<Service, "unary"> & string>(
    service: Service,
    name: Name,
    request: MessageInit<Row<Service, Name>[1]>,
    { signal = this.#signal }: { readonly signal?: AbortSignal | null } = {},
  ): Promise<ProtoMessage<Row<Service, Name>[2]>> {
    const method = untypedMethod(service, name) as Method<unknown, ProtoMessage<Row<Service, Name>[2]>, "unary">;
    return this.#tokens.use(signal ?? undefined, (headers) =>
      this.#client.unary(method, request, {
        headers: name === "Status" ? [...headers, LOCAL_STATUS_HEADER, "true"] : headers,
        timeoutMs: this.timeoutMs,
        ...(signal === null ? {} : { signal }),
      }),
    );
  }

  /** Sends one request and yields the stream of responses. Throws an RpcError. */
  async *stream<Service extends keyof Services, Name extends MethodOf<Service, "serverStream" | "bidi"> & string>(
    service: Service,
    name: Name,
    request: MessageInit<Row<Service, Name>[1]>,
    { signal }: { readonly signal: AbortSignal },
  ): AsyncGenerator<ProtoMessage<Row<Service, Name>[2]>, void> {
    type Response = ProtoMessage<Row<Service, Name>[2]>;
    const method = untypedMethod(service, name) as Method<unknown, Response, "serverStream"> | Method<unknown, Response, "bidi">;
    const { call, responses, first } = await this.#tokens.use(signal, async (headers) => {
      const options = { signal, headers };
      const call =
        method.kind === "bidi" ? this.#client.stream(method, options) : this.#client.serverStream(method, request, options);
      if (method.kind === "bidi") call.send(request);
      const responses = call[Symbol.asyncIterator]();
      try {
        return { call, responses, first: await responses.next() };
      } catch (error) {
        call.cancel();
        throw error;
      }
    });
    try {
      for (let next = first; next.done !== true; next = await responses.next()) yield next.value;
    } finally {
      await responses.return?.();
      call.cancel();
    }
  }

  async close(): Promise<void> {
    await this.#client.close();
  }
}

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
  const endpointList =
    line.text("endpoints") ?? environment["D_ENGINE_ENDPOINTS"] ?? environment["ETCDCTL_ENDPOINTS"] ?? DEFAULT_ENDPOINT;
  const selected = endpoints ?? splitEndpoints(endpointList);
  if (selected.length === 0) throw usageError("--endpoints must not be empty");
  return {
    endpoints: selected,
    tls: readTlsOptions(line, environment),
    credentials: resolveCliCredentials(line, environment),
    timeoutMs: parseTimeoutMs(line),
  };
}

/** Runs `use` with a client for the options above and the environment, then closes it. Throws ExitError (usage). */
export async function withRemote<T>(
  line: CommandLine,
  io: ProcessIo,
  use: (remote: Remote) => Promise<T>,
  endpoints?: readonly string[],
): Promise<T> {
  const remote = createRemote(connectionOf(line, io.environment, endpoints), io.signal);
  try {
    return await use(remote);
  } finally {
    await remote.close();
  }
}

function createRemote(connection: Connection, signal: AbortSignal): Remote {
  try {
    return new Remote(connection, signal);
  } catch (error) {
    throw usageError(`--endpoints: ${messageOf(error)}`);
  }
}

export const splitEndpoints = (list: string): string[] =>
  list
    .split(",")
    .map((endpoint) => endpoint.trim().replace(/\/$/, ""))
    .filter((endpoint) => endpoint !== "");

/** Returns the value of --timeout in milliseconds. */
export function parseTimeoutMs(line: CommandLine, defaultMs: number = CLI_TIMEOUT_MS_DEFAULT): number {
  const text = line.text("timeout");
  if (text === undefined) return defaultMs;
  const ms = parseDurationMs(text, "--timeout");
  if (ms < 1 || ms > CLI_TIMEOUT_MS_MAX) throw usageError("--timeout must be between 1ms and 24h");
  return ms;
}

function readTlsOptions(line: CommandLine, environment: ProcessIo["environment"]): ClientTls | undefined {
  const read = (option: string): Buffer | undefined => {
    const variable = `ETCDCTL_${option.toUpperCase()}`;
    const fromFlag = line.text(option);
    const file = fromFlag ?? environment[variable];
    if (file === undefined || file === "") return undefined;
    try {
      return readFileSync(file);
    } catch (error) {
      throw usageError(
        `${fromFlag === undefined ? variable : `--${option}`}: failed to read ${file}: ${(error as NodeJS.ErrnoException).code ?? String(error)}`,
      );
    }
  };
  const ca = read("cacert");
  const cert = read("cert");
  const key = read("key");
  const skipsVerification = line.flag("insecure-skip-tls-verify");
  if (ca === undefined && cert === undefined && key === undefined && !skipsVerification) return undefined;
  if ((cert === undefined) !== (key === undefined)) throw usageError("--cert and --key must be used together");
  return { ca, cert, key, rejectUnauthorized: !skipsVerification };
}

/** Options for a command that queries a server and prints the response. */
export const REQUEST_OPTIONS: readonly Option[] = [OUTPUT_OPTION, ...REMOTE_OPTIONS];
