/** Runs commands with a connect() client, and defines the options that such commands share. */
import { Option } from "commander";
import { toWireError } from "../server/grpc/etcd-errors.ts";
import type { Client } from "../client/client.ts";
import { EngineError, messageOf } from "../errors.ts";
import { connect } from "../remote/connect.ts";
import type { ConnectOptions } from "../remote/options.ts";
import { parseEndpoint } from "../rpc/grpc/address.ts";
import { GrpcStatus, RpcError } from "../rpc/index.ts";
import { parseInteger, CliCommand, type CommandLine, type ProcessIo, type CommandOutcome, type Run } from "./command.ts";
import { EXIT, usageError, blameUsage } from "./exit.ts";
import { connectionOf, REQUEST_OPTIONS } from "./connection.ts";
import { ON_CONNECTION_EVENT, type ConnectionEvent, type ConnectionEventOptions } from "../remote/connection-events.ts";
import { FEATURE_TTL_MS_DEFAULT } from "../client/limits.ts";

/**
 * How long a command that runs until interrupted waits for a server after losing its connection,
 * which covers a server restart.
 */
const CLI_OUTAGE_MS_MAX = 30_000;
/** The range of `connectTimeoutMs`, which also limits how long a hung server delays a failover. */
const CONNECT_TIMEOUT_RANGE_MS = { min: 10, max: 5_000 };
/** Default of --ttl: how long after the process dies another can take over. */
export const TTL_SECONDS_DEFAULT: number = FEATURE_TTL_MS_DEFAULT / 1_000;

export const NAMESPACE_OPTION: Option = new Option("--namespace <prefix>", "Namespace that the application uses");
export const TTL_OPTION: Option = new Option(
  "--ttl <seconds>",
  `Lease TTL: how long after this process dies another can take over. Default: ${TTL_SECONDS_DEFAULT}`,
).argParser(parseInteger);

/**
 * `client` is confined to --namespace, if that is given. `signal` aborts when the command is interrupted, or has been without a
 * server for too long.
 */
export type ClientUse<T = CommandOutcome> = (client: Client, signal: AbortSignal) => Promise<T>;

interface OutageOptions {
  /** Default: 30 seconds. */
  readonly maxOutageMs?: number;
  onConnectionLost?(reason: string): void;
}

/** Connects, runs `use` and closes the client. Rejects with the same errors as a command that uses gRPC directly. */
export async function withClient<T>(
  line: CommandLine,
  io: ProcessIo,
  use: ClientUse<T>,
  options: OutageOptions = {},
): Promise<T> {
  const settings = toConnectOptions(line, io);
  const unreachable = new AbortController();
  const abortUnreachable = (reason: string): void => unreachable.abort(unavailable(reason));
  const signal = AbortSignal.any([io.signal, unreachable.signal]);
  let outageTimer: NodeJS.Timeout | undefined;
  let isFirstEvent = true;
  const onEvent = (event: ConnectionEvent): void => {
    if (event.kind === "connected") clearTimeout(outageTimer);
    else if (event.kind === "lost") {
      options.onConnectionLost?.(event.reason);
      outageTimer = setTimeout(abortUnreachable, options.maxOutageMs ?? CLI_OUTAGE_MS_MAX, event.reason);
    } else if (isFirstEvent) {
      if (event.failures.some(isTransient)) options.onConnectionLost?.(event.reason);
      else abortUnreachable(event.reason);
    }
    isFirstEvent = false;
  };
  const connectOptions: ConnectOptions & ConnectionEventOptions = { ...settings, signal, [ON_CONNECTION_EVENT]: onEvent };
  let client: Client | undefined;
  try {
    client = (await connect(connectOptions)).ref();
    const namespace = line.text("namespace");
    return await use(namespace === undefined ? client : client.namespace(namespace), signal);
  } catch (error) {
    if (EngineError.is(error, "ABORTED") && unreachable.signal.aborted)
      throw unavailable(messageOf(unreachable.signal.reason), error.mayHaveApplied);
    if (client !== undefined || !EngineError.is(error, "INVALID_ARGUMENT")) throw toGrpcError(error);
    const { argument, reason } = error.details;
    const flags = argument === "endpoints" ? "--endpoints" : argument.startsWith("tls") ? "--cacert, --cert or --key" : argument;
    throw usageError(`${flags}: ${reason}`);
  } finally {
    await client?.close();
    clearTimeout(outageTimer);
  }
}

/** Like withClient(), for a command that runs until interrupted, so that an interruption is not an error. */
export function untilInterrupted(
  line: CommandLine,
  io: ProcessIo,
  use: ClientUse,
  options?: OutageOptions,
): Promise<CommandOutcome> {
  return withClient(line, io, use, options).catch((error: unknown) => {
    if (io.signal.aborted) return EXIT.ok;
    throw error;
  });
}

type ClientAction = (client: Client, line: CommandLine, signal: AbortSignal) => Promise<CommandOutcome>;

/** Starts the definition of a command that connects first, and leaves it to the client to validate the arguments. */
export function clientCommand(usage: string): CliCommand<ClientAction> {
  const toRun =
    (action: ClientAction): Run =>
    (line, io) =>
      withClient(line, io, (client, signal) => action(client, line, signal).catch(rethrowAsUsageError));
  return new CliCommand(usage, toRun).addOptions(REQUEST_OPTIONS);
}

/** Like clientCommand(), with --namespace. */
export const namespacedCommand = (usage: string): CliCommand<ClientAction> => clientCommand(usage).addOption(NAMESPACE_OPTION);

/** A rejection handler that reports an invalid argument as a usage error. */
export function rethrowAsUsageError(error: unknown): never {
  throw EngineError.is(error, "INVALID_ARGUMENT") ? usageError(error.message) : error;
}

/**
 * A server that is slow, busy or shutting down is retried until --timeout. Any other failure to connect is reported at once. A
 * connection that drops during the handshake fails without a cause, unlike one that the network or the server rejects.
 */
function isTransient(failure: unknown): boolean {
  if (!EngineError.is(failure)) return false;
  const { code, cause } = failure;
  if (RpcError.is(cause)) return cause.code === GrpcStatus.DEADLINE_EXCEEDED || cause.code === GrpcStatus.RESOURCE_EXHAUSTED;
  return code === "TIMEOUT" || code === "OVERLOADED" || (code === "UNAVAILABLE" && cause === undefined);
}

function toConnectOptions(line: CommandLine, io: ProcessIo): ConnectOptions {
  const { endpoints, timeoutMs, tls, credentials } = connectionOf(line, io.environment);
  // ETCDCTL_CACERT may be set even though the endpoints are http URLs. connect() rejects that combination.
  const secure = tls === undefined ? [] : endpoints.filter(isSecure);
  return {
    ...(secure.length === 0 ? { endpoints } : { endpoints: secure, tls }),
    auth:
      credentials === undefined || "token" in credentials
        ? credentials
        : { username: credentials.name, password: credentials.password ?? "" },
    timeoutMs,
    waitForServerMs: timeoutMs,
    connectTimeoutMs: Math.max(CONNECT_TIMEOUT_RANGE_MS.min, Math.min(timeoutMs, CONNECT_TIMEOUT_RANGE_MS.max)),
    // --endpoints selects the members, for example to inspect one with an eventual read.
    discoverMembers: false,
    // A CLI command never blocks its event loop, so lease renewals need no separate thread.
    thread: "inline",
    // Locks must not be released on exit, because a command that the CLI runs under a lock can outlive the CLI.
    releaseOnExit: false,
    // Without a logger, the features would emit process warnings for errors that the commands report themselves.
    log: () => {},
  };
}

function isSecure(endpoint: string): boolean {
  return blameUsage("--endpoints", () => parseEndpoint(endpoint, true).isTls);
}

function unavailable(reason: string, mayHaveRun = false): RpcError {
  return new RpcError(GrpcStatus.UNAVAILABLE, reason, { mayHaveRun });
}

/** Maps an engine error to the error that a server would have returned over gRPC. */
export function toGrpcError(error: unknown): unknown {
  if (!EngineError.is(error)) return error;
  if (RpcError.is(error.cause) && error.code === "UNAUTHENTICATED") return error.cause;
  if (EngineError.is(error, "UNAVAILABLE") && error.details.reason === "noEndpoint" && !error.mayHaveApplied)
    return unavailable(error.message);
  // etcd has rejected the request, and the reason is its own message.
  if (EngineError.is(error, "INVALID_ARGUMENT") && /^(?:etcdserver|grpc): /.test(error.details.reason))
    return new RpcError(GrpcStatus.INVALID_ARGUMENT, error.details.reason);
  const { code, message } = toWireError(error) as RpcError;
  return new RpcError(code, message, { cause: error, mayHaveRun: error.mayHaveApplied });
}
