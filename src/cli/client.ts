/**
 * Runs a command with a connect() client. Locks, elections, watches and paging need one, whereas single requests go through
 * remote.ts.
 */
import { toWireError } from "../server/grpc/etcd-errors.ts";
import type { Client } from "../client/client.ts";
import type { LogRecord } from "../client/settings.ts";
import { EngineError, messageOf } from "../errors.ts";
import { connect } from "../remote/connect.ts";
import type { ConnectOptions } from "../remote/options.ts";
import { parseEndpoint } from "../rpc/grpc/address.ts";
import { GrpcStatus, RpcError } from "../rpc/index.ts";
import type { CommandLine } from "./command-line.ts";
import type { ProcessIo } from "./command.ts";
import { EXIT, usageError, type ExitCode } from "./exit.ts";
import { connectionOf } from "./remote.ts";

/**
 * How long a command that runs until interrupted waits for a server after losing its connection,
 * which covers a server restart.
 */
const CLI_OUTAGE_MS_MAX = 30_000;
/** The range of `connectTimeoutMs`, which also limits how long a hung server delays a failover. */
const CONNECT_TIMEOUT_RANGE_MS = { min: 10, max: 5_000 };
/** A server that is slow or was shutting down is retried until --timeout. Any other connection error is reported at once. */
const TRANSIENT_CONNECT_ERROR = /(within|timed out after) \d+ ms|deadline|\blost\b|too many requests/i;

export interface CommandClient {
  /** Confined to --namespace, if that is given. */
  readonly client: Client;
  /** The value of --timeout. */
  readonly timeoutMs: number;
  /** Aborted when the command is interrupted, or has been without a server for too long. */
  readonly signal: AbortSignal;
}

export interface OutageOptions {
  /** Default: 30 seconds. */
  readonly maxOutageMs?: number;
  onConnectionLost?(reason: string): void;
}

/** Connects, runs `use` and closes the client. Rejects with the same errors as a command that uses gRPC directly. */
export async function withClient<T>(
  line: CommandLine,
  io: ProcessIo,
  use: (connected: CommandClient) => Promise<T>,
  options: OutageOptions = {},
): Promise<T> {
  const settings = toConnectOptions(line, io);
  const unreachable = new AbortController();
  const abortUnreachable = (reason: string): void => unreachable.abort(unavailable(reason));
  const signal = AbortSignal.any([io.signal, unreachable.signal]);
  let outageTimer: NodeJS.Timeout | undefined;
  // connect() reports its connection state only through its log.
  const log = ({ fields: { member, address, reason } }: LogRecord): void => {
    if (member !== undefined) clearTimeout(outageTimer);
    if (typeof reason !== "string") return;
    if (address !== undefined) {
      options.onConnectionLost?.(reason);
      outageTimer = setTimeout(abortUnreachable, options.maxOutageMs ?? CLI_OUTAGE_MS_MAX, reason);
    } else if (client === undefined) {
      if (TRANSIENT_CONNECT_ERROR.test(reason)) options.onConnectionLost?.(reason);
      else abortUnreachable(reason);
    }
  };
  let client: Client | undefined;
  try {
    // The commands that the CLI runs under a lock can outlive it.
    client = await connect({ ...settings, signal, log, releaseOnExit: false });
    const namespace = line.text("namespace");
    return await use({
      client: namespace === undefined ? client : client.namespace(namespace),
      timeoutMs: settings.timeoutMs,
      signal,
    });
  } catch (error) {
    if (EngineError.is(error, "ABORTED") && unreachable.signal.aborted) throw unreachable.signal.reason;
    if (client === undefined && EngineError.is(error, "INVALID_ARGUMENT"))
      throw usageError(error.message.replace(/^endpoints/, "--endpoints").replace(/^tls\S*:/, "--cacert, --cert or --key:"));
    throw toGrpcError(error);
  } finally {
    await client?.close();
    clearTimeout(outageTimer);
  }
}

function toConnectOptions(line: CommandLine, io: ProcessIo): ConnectOptions & { readonly timeoutMs: number } {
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
  };
}

function isSecure(endpoint: string): boolean {
  try {
    return parseEndpoint(endpoint, true).isTls;
  } catch (error) {
    throw usageError(`--endpoints: ${messageOf(error)}`);
  }
}

function unavailable(reason: string): RpcError {
  return new RpcError(GrpcStatus.UNAVAILABLE, reason, { mayHaveRun: false });
}

/** Maps an engine error to the error that a server would have returned over gRPC. */
export function toGrpcError(error: unknown): unknown {
  if (!EngineError.is(error)) return error;
  if (RpcError.is(error.cause) && error.code === "UNAUTHENTICATED") return error.cause;
  if (EngineError.is(error, "UNAVAILABLE") && error.details.reason === "noEndpoint" && !error.mayHaveApplied)
    return unavailable(error.message);
  const { code, message } = toWireError(error) as RpcError;
  return new RpcError(code, message, { cause: error, mayHaveRun: error.mayHaveApplied });
}

/** For commands that run until interrupted, an interruption is not an error. */
export function doneIfInterrupted(error: unknown, io: ProcessIo): ExitCode {
  if (io.signal.aborted) return EXIT.ok;
  throw error;
}
