/**
 * A single gRPC connection to one address, which attaches the client's credentials to each call. It
 * never reconnects, because the next server at that address may have different data. Only watches beyond the
 * server's limit on streams get further connections.
 */
import type { ConnectionOptions } from "node:tls";
import { createSecureContext } from "../../host/node-builtins.ts";
import { clientMethod } from "../../wire/codec/client-methods.ts";
import { isAuthDisabledError, isAuthFailedError, isInvalidTokenError } from "../../wire/auth-errors.ts";
import { readPem } from "../../host/tls/node-pem.ts";
import { EngineError, blameArgument } from "../../errors.ts";
import { TIMER_MS_MAX } from "../../host/time/clock.ts";
import { parseEndpoint } from "../../rpc/grpc/address.ts";
import type { RpcCallOptions, ClientCall } from "../../rpc/grpc/client-call.ts";
import { RpcClient, type RpcClientOptions } from "../../rpc/grpc/client.ts";
import type { Method } from "../../rpc/grpc/method.ts";
import type { RpcError } from "../../rpc/grpc/status.ts";
import type { ConnectSettings, ConnectTlsOptions } from "../options.ts";
import type { Credentials, LogIn } from "./credentials.ts";
import { REMOTE_RESPONSE_BYTES_MAX } from "../limits.ts";
import { realTime } from "../../host/time/node-timers.ts";

/** The incomplete or unread responses of one connection may add up to four of the largest. */
const REMOTE_UNREAD_BYTES_MAX = 512 << 20;
/** Users and roles may change again after reauthentication, so one retry of a call is not always enough. */
const TOKEN_ATTEMPTS_MAX = 3;
/** Nothing else shows that a connection with only watches is dead. etcd allows a ping every five seconds. */
const OVERFLOW_KEEPALIVE_MS = 10_000;
const AUTHENTICATE = clientMethod("etcdserverpb.Auth", "Authenticate");

export class GrpcChannel {
  onLost: (() => void) | undefined;
  /** If set, it is called instead of `onLost` for a graceful GOAWAY, and the channel stays open. */
  onDraining: (() => void) | undefined;
  readonly #options: RpcClientOptions;
  readonly #rpc: RpcClient;
  readonly #overflow: RpcClient[] = [];
  readonly #credentials: Credentials;
  readonly #loginTimeoutMs: number;
  #renewing: Promise<void> | undefined;

  /** Connects lazily, on the first call. Throws INVALID_ARGUMENT if the certificates cannot be read. */
  constructor(address: string, ipAddresses: readonly string[] | undefined, settings: ConnectSettings, credentials: Credentials) {
    const { tls, connectTimeoutMs } = settings;
    this.#credentials = credentials;
    this.#loginTimeoutMs = connectTimeoutMs;
    this.#options = {
      endpoints: [address],
      ipAddresses,
      keepsAlive: false,
      tls: parseEndpoint(address, false).isTls ? readClientTls(tls) : undefined,
      connectTimeoutMs,
      maxMessageBytes: REMOTE_RESPONSE_BYTES_MAX,
      maxMemoryBytes: REMOTE_UNREAD_BYTES_MAX,
      maxConnectionMemoryBytes: REMOTE_UNREAD_BYTES_MAX,
      // The layer above has its own pings, and etcd disconnects clients that send too many HTTP/2
      // pings.
      limits: { keepaliveTimeMs: 0, maxUnreadBytes: REMOTE_UNREAD_BYTES_MAX },
    };
    this.#rpc = new RpcClient({
      ...this.#options,
      onConnectionLost: (isDraining) =>
        realTime.queueMicrotask(() => {
          if (isDraining && this.onDraining !== undefined) return this.onDraining();
          this.onLost?.();
          this.close();
        }),
    });
  }

  get bytesReceived(): number {
    return this.#rpc.bytesRead;
  }

  get hasToken(): boolean {
    return this.#credentials.token !== undefined;
  }

  /** Obtains a new token. Concurrent callers share one authentication. */
  renewToken(): Promise<void> {
    return (this.#renewing ??= this.#credentials.renew(this.#logIn).finally(() => (this.#renewing = undefined)));
  }

  readonly #logIn: LogIn = async ({ username: name, password }) => {
    try {
      return (await this.#rpc.unary(AUTHENTICATE, { name, password }, { timeoutMs: this.#loginTimeoutMs })).token;
    } catch (error) {
      if (isAuthDisabledError(error)) return undefined;
      throw isAuthFailedError(error) ? unauthenticatedError(error) : error;
    }
  };

  /**
   * Runs `call`, retrying with a new token if the server rejects the current one. This is safe for
   * writes too, because the rejection guarantees that nothing was applied.
   */
  async withTokenRetry<T>(call: () => Promise<T>): Promise<T> {
    for (let attempt = 1; ; attempt++) {
      const { token } = this.#credentials;
      try {
        return await call();
      } catch (error) {
        if (!isInvalidTokenError(error)) throw error;
        if (this.#credentials.token === token && attempt < TOKEN_ATTEMPTS_MAX) await this.renewToken();
        if (this.#credentials.token === token || attempt === TOKEN_ATTEMPTS_MAX) throw unauthenticatedError(error);
      }
    }
  }

  unary<Request, Response>(
    method: Method<Request, Response, "unary">,
    request: Request,
    options?: RpcCallOptions,
  ): Promise<Response> {
    return this.#rpc.unary(method, request, this.#withToken(options));
  }

  stream<Request, Response>(method: Method<Request, Response, "bidi">, options?: RpcCallOptions): ClientCall<Request, Response> {
    return this.#rpc.stream(method, this.#withToken(options));
  }

  /** Opens a stream that lasts. Those get at most half of the first connection's streams, so that other calls never starve. */
  lastingStream<Request, Response>(method: Method<Request, Response, "bidi">): ClientCall<Request, Response> {
    const maxCalls = this.#rpc.maxCalls ?? Number.POSITIVE_INFINITY;
    if (2 * (this.#rpc.calls + 1) <= maxCalls) return this.stream(method);
    let rpc = this.#overflow.find((each) => each.calls < (each.maxCalls ?? maxCalls));
    if (rpc === undefined) {
      rpc = new RpcClient({ ...this.#options, limits: { ...this.#options.limits, keepaliveTimeMs: OVERFLOW_KEEPALIVE_MS } });
      this.#overflow.push(rpc);
    }
    return rpc.stream(method, this.#withToken());
  }

  #withToken({ timeoutMs, headers = [], ...options }: RpcCallOptions = {}): RpcCallOptions {
    const { token } = this.#credentials;
    const timeout = timeoutMs === undefined || timeoutMs > TIMER_MS_MAX ? {} : { timeoutMs };
    return { ...options, ...timeout, headers: token === undefined ? headers : [...headers, "token", token] };
  }

  close(): void {
    for (const rpc of [this.#rpc, ...this.#overflow]) rpc.close().catch(() => {}); // Never rejects.
  }
}

/** Loads the certificate files. Throws INVALID_ARGUMENT. */
export function readClientTls(tls: ConnectTlsOptions): ConnectionOptions {
  const [ca, cert, key] = (["ca", "cert", "key"] as const).map((part) =>
    tls[part] === undefined ? undefined : readPem(tls[part], `tls.${part}`),
  );
  return {
    secureContext: blameArgument("tls", () => createSecureContext({ ca, cert, key })),
    ...(tls.rejectUnauthorized === false ? { rejectUnauthorized: false } : {}),
    ...(tls.serverName === undefined ? {} : { servername: tls.serverName }),
  };
}

function unauthenticatedError(cause: RpcError): EngineError {
  const reason = cause.message;
  return new EngineError("UNAUTHENTICATED", `server rejected the credentials: ${reason}`, { reason }, { cause });
}
