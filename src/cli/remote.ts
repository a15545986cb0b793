/**
 * A plain gRPC client, for the commands that connect() cannot express with the same output. All others use client.ts.
 *
 * - `status`, `endpoint`, `member`, `move-leader`: they address one particular server, and show peer URLs and status fields
 *   that connect() lacks. Against etcd, it has no status or hash, and cannot add or update members.
 * - `snapshot save`: connect() cannot save etcd's data, and does not report the size for the progress bar.
 * - `compact`, `lease grant`, `lease revoke`: it has no --physical, rejects a TTL that etcd raises, and returns no revision.
 * - `user add`, `user change-password`, `auth enable`: the server applies its own bcrypt-cost, and its check against a lockout.
 * - `user get`, `role get`, `lease list`: its calls for these require the root role, whereas etcd's do not.
 * - `auth status`: it numbers auth revisions differently.
 * - `txn`, `upgrade finish`: it words the rejections of an invalid transaction, and of an upgrade of etcd, differently.
 * - `compare`, `check perf`: they examine what etcd's clients see, without batching, retries or small pages.
 */
import { CliCommand, type ProcessIo, type CommandLine, type CommandOutcome, type Run } from "./command.ts";
import { clientMethod, untypedMethod, type RowRequest, type RowResponse } from "../wire/codec/client-methods.ts";
import type { MessageInit } from "../wire/schema/messages.ts";
import type { SERVICES } from "../wire/schema/tables.generated.ts";
import { RpcClient, RpcError, type Method, type MethodKind } from "../rpc/index.ts";
import { blameUsage } from "./exit.ts";
import { connectionOf, REQUEST_OPTIONS, type Connection } from "./connection.ts";
import { isInvalidTokenError, isAuthDisabledError, isPermissionDeniedError } from "../wire/auth-errors.ts";
import { LOCAL_STATUS_HEADER } from "../wire/schema/services.ts";

/**
 * Maximum size of a gRPC message. It is far above the request limit because etcd allows larger
 * responses than requests.
 */
const CLI_MESSAGE_BYTES_MAX = 256 << 20;
/**
 * Timeout for connecting to one endpoint. It is below the default request timeout, which leaves
 * time to try another endpoint.
 */
const CLI_CONNECT_TIMEOUT_MS = 2_000;
/**
 * Maximum number of tokens tried per call. etcd invalidates signed tokens on every role change, so even a fresh
 * one may be rejected.
 */
const CLI_TOKEN_ATTEMPTS_MAX = 3;

type Services = typeof SERVICES;
/** The names of a service's methods of one kind. */
type MethodOf<Service extends keyof Services, Kind extends MethodKind> = {
  [Name in keyof Services[Service]]: Services[Service][Name] extends readonly [Kind, ...unknown[]] ? Name : never;
}[keyof Services[Service]];

/** A client for one or more servers of a cluster. Its calls fail with an RpcError. */
export class Remote {
  readonly #connection: Connection;
  readonly #client: RpcClient;
  readonly #signal: AbortSignal;
  /** The headers from the latest authentication, possibly still pending. Shared by all calls. */
  #authHeaders: Promise<readonly string[]> | undefined;

  /** Throws ExitError (usage) if an endpoint is invalid. */
  constructor(connection: Connection, signal: AbortSignal) {
    this.#connection = connection;
    this.#signal = signal;
    const options = {
      endpoints: connection.endpoints,
      connectTimeoutMs: CLI_CONNECT_TIMEOUT_MS,
      maxMessageBytes: CLI_MESSAGE_BYTES_MAX,
      maxMemoryBytes: CLI_MESSAGE_BYTES_MAX * 2,
      maxConnectionMemoryBytes: CLI_MESSAGE_BYTES_MAX * 2,
      tls: connection.tls,
    };
    this.#client = blameUsage("--endpoints", () => new RpcClient(options));
  }

  get endpoints(): readonly string[] {
    return this.#connection.endpoints;
  }

  call<Service extends keyof Services, Name extends MethodOf<Service, "unary"> & string>(
    service: Service,
    name: Name,
    request: RowRequest<Services[Service][Name]>,
  ): Promise<RowResponse<Services[Service][Name]>> {
    const method = untypedMethod(service, name) as Method<unknown, RowResponse<Services[Service][Name]>, "unary">;
    const options = { timeoutMs: this.#connection.timeoutMs, signal: this.#signal };
    const ownHeaders = name === "Status" ? [LOCAL_STATUS_HEADER, "true"] : [];
    return this.#withToken((headers) =>
      this.#client.unary(method, request, { ...options, headers: [...headers, ...ownHeaders] }),
    );
  }

  async *stream<Service extends keyof Services, Name extends MethodOf<Service, "serverStream"> & string>(
    service: Service,
    name: Name,
    request: RowRequest<Services[Service][Name]>,
  ): AsyncGenerator<RowResponse<Services[Service][Name]>, void> {
    const method = untypedMethod(service, name) as Method<unknown, RowResponse<Services[Service][Name]>, "serverStream">;
    // A rejected token fails the first response, which also ends that call.
    const { call, responses, first } = await this.#withToken(async (headers) => {
      const call = this.#client.serverStream(method, request, { signal: this.#signal, headers });
      const responses = call[Symbol.asyncIterator]();
      return { call, responses, first: await responses.next() };
    });
    try {
      for (let next = first; next.done !== true; next = await responses.next()) yield next.value;
    } finally {
      call.cancel();
    }
  }

  close(): Promise<void> {
    return this.#client.close();
  }

  /** Reauthenticates and retries if the token is rejected. This is safe for writes too, because the server applied nothing. */
  async #withToken<T>(call: (headers: readonly string[]) => Promise<T>): Promise<T> {
    const { credentials } = this.#connection;
    if (credentials === undefined || "token" in credentials)
      return call(credentials === undefined ? [] : ["token", credentials.token]);
    for (let attempt = 1; ; attempt++) {
      const pendingHeaders = (this.#authHeaders ??= this.#authenticate(credentials));
      const headers = await pendingHeaders;
      try {
        return await call(headers);
      } catch (error) {
        if (!isInvalidTokenError(error) || attempt === CLI_TOKEN_ATTEMPTS_MAX) throw error;
        if (this.#authHeaders === pendingHeaders) this.#authHeaders = undefined;
      }
    }
  }

  async #authenticate(user: MessageInit<"etcdserverpb.AuthenticateRequest">): Promise<readonly string[]> {
    try {
      const options = { timeoutMs: this.#connection.timeoutMs, signal: this.#signal };
      return ["token", (await this.#client.unary(clientMethod("etcdserverpb.Auth", "Authenticate"), user, options)).token];
    } catch (error) {
      if (isAuthDisabledError(error)) return [];
      this.#authHeaders = undefined;
      // The call that waited for authentication was never sent.
      throw RpcError.is(error) ? new RpcError(error.code, error.message, { cause: error.cause, mayHaveRun: false }) : error;
    }
  }
}

/** Runs `use` with a client for `endpoints`, or else for the command's, and closes it. Throws ExitError (usage). */
export async function withRemote<T>(
  line: CommandLine,
  io: Pick<ProcessIo, "environment" | "signal">,
  use: (remote: Remote) => Promise<T>,
  endpoints?: readonly string[],
): Promise<T> {
  const remote = new Remote(connectionOf(line, io.environment, endpoints), io.signal);
  try {
    return await use(remote);
  } finally {
    await remote.close();
  }
}

type RemoteAction = (remote: Remote, line: CommandLine, io: ProcessIo) => Promise<CommandOutcome>;

/** Starts the definition of a command that makes gRPC calls. It connects on the first. */
export function remoteCommand(usage: string): CliCommand<RemoteAction> {
  const toRun =
    (action: RemoteAction): Run =>
    (line, io) =>
      withRemote(line, io, async (remote) => action(remote, line, io));
  return new CliCommand(usage, toRun).addOptions(REQUEST_OPTIONS);
}

/** Returns whether a call failed with this gRPC status. */
export const hasRpcStatus = (error: unknown, code: number): boolean => RpcError.is(error) && error.code === code;

/** A rejection handler for a call that the user need not be allowed to make. */
export function ignorePermissionDenied(error: unknown): undefined {
  if (!isPermissionDeniedError(error)) throw error;
}
