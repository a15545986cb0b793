/**
 * The gRPC client. It picks an endpoint for each call and queues calls that are waiting for a
 * connection. Connections are opened on demand and multiplex many calls.
 */
import { sweepIntervalMs } from "../http2/connection-timeouts.ts";
import type { ConnectionOptions } from "node:tls";
import {
  GRPC_MESSAGE_BYTES_DEFAULT,
  GRPC_SEND_MEMORY_BYTES_DEFAULT,
  GRPC_RECEIVE_MEMORY_BYTES_DEFAULT,
  HTTP2_LIMITS,
  type Http2Limits,
  GRPC_CLIENT_CONNECTION_BYTES_DEFAULT,
  GRPC_CONNECT_TIMEOUT_MS_DEFAULT,
} from "../limits.ts";
import { WriteBatcher } from "../http2/write-batcher.ts";
import { parseEndpoint } from "./address.ts";
import { ClientCall, type RpcCallOptions, type AnyClientCall, type CallDispatcher } from "./client-call.ts";
import { ClientConnection, type ConnectionSettings } from "./client-connection.ts";
import { Deadlines } from "./deadlines.ts";
import { Endpoint } from "./endpoint.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import type { Method } from "./method.ts";
import { GrpcStatus } from "./status.ts";
import { Http2ErrorCode } from "../http2/protocol.ts";

/**
 * Maximum number of calls waiting for a connection with capacity. It bounds the queue when requests
 * are too small to exhaust the send memory budget.
 */
const GRPC_QUEUED_CALLS_MAX = 100_000;
/**
 * Delay before the next endpoint is dialed in parallel, so that an unresponsive endpoint does not
 * cost a whole connect timeout.
 */
const GRPC_DIAL_STAGGER_MS = 300;

export interface RpcClientOptions {
  /**
   * One or more endpoints: "host:port", "http://host:port", "https://host:port", "[::1]:port",
   * "unix:/path", or "unixs:/path" with TLS. The port of a URL defaults to 80 or 443. The client
   * keeps a single connection, to the first reachable endpoint.
   */
  readonly endpoints: readonly string[];
  /** Options for node:tls. They apply to https endpoints and to endpoints without a scheme. */
  readonly tls?: ConnectionOptions | undefined;
  readonly limits?: Partial<Http2Limits>;
  /**
   * Timeout for receiving the server's SETTINGS, including DNS lookup and the TLS handshake.
   * Default: 10,000.
   */
  readonly connectTimeoutMs?: number;
  /** Maximum response message size. Default: 4 MiB. */
  readonly maxMessageBytes?: number;
  /**
   * Memory limits for incomplete or unread responses, per connection and in total. Calls that
   * exceed them fail with RESOURCE_EXHAUSTED. Defaults: 64 MiB and 256 MiB.
   */
  readonly maxConnectionMemoryBytes?: number;
  readonly maxMemoryBytes?: number;
  /**
   * Memory limit for requests that are waiting for a connection or that servers are not accepting
   * yet. Calls that exceed it fail with RESOURCE_EXHAUSTED. Default: 512 MiB.
   */
  readonly maxSendMemoryBytes?: number;
  /** Called when a connection is lost, or accepts no further calls but completes those in flight (`isDraining`). */
  readonly onConnectionLost?: (isDraining: boolean) => void;
  /** IP addresses to dial instead of resolving the host of the only endpoint. They are tried in order, with a stagger. */
  readonly ipAddresses?: readonly string[] | undefined;
  /** If false, neither sockets nor timers keep the process alive. Default: true. */
  readonly keepsAlive?: boolean;
}

/**
 * A gRPC client for one or more endpoints, which connects on demand. Call `close` when done,
 * because open connections keep the process alive.
 */
export class RpcClient implements CallDispatcher {
  readonly maxMessageBytes: number;
  readonly sendMemory: ByteBudget;
  /** Number of calls in progress or queued. */
  calls = 0;
  readonly #endpoints: readonly Endpoint[];
  readonly #onConnectionLost: RpcClientOptions["onConnectionLost"];
  readonly #deadlines: Deadlines;
  readonly #connections = new Set<ClientConnection>();
  /** Calls that are waiting for a connection, oldest first. */
  readonly #waiting = new Set<AnyClientCall>();
  /** A new iterator would skip all deleted entries again, which makes draining quadratic. */
  #oldestWaiting: Iterator<AnyClientCall, undefined> | undefined;
  #lastError: Error | undefined;
  #staggerTimer: NodeJS.Timeout | undefined;
  readonly #sweepIntervalMs: number;
  #sweepTimer: NodeJS.Timeout | undefined;
  #isClosed = false;

  /** Throws TypeError for an invalid endpoint. The caller validates the limits that come from users. */
  constructor(options: RpcClientOptions) {
    if (options.endpoints.length === 0) throw new TypeError("at least one endpoint is required");
    this.maxMessageBytes = options.maxMessageBytes ?? GRPC_MESSAGE_BYTES_DEFAULT;
    this.#onConnectionLost = options.onConnectionLost;
    const { keepsAlive = true } = options;
    this.#deadlines = new Deadlines({ keepsAlive });
    const batcher = new WriteBatcher(options.maxSendMemoryBytes ?? GRPC_SEND_MEMORY_BYTES_DEFAULT);
    this.sendMemory = batcher.sendMemory;
    const settings: ConnectionSettings = {
      limits: { ...HTTP2_LIMITS, ...options.limits },
      batcher,
      tls: options.tls,
      keepsAlive,
      connectTimeoutMs: options.connectTimeoutMs ?? GRPC_CONNECT_TIMEOUT_MS_DEFAULT,
      memory: new ByteBudget(options.maxMemoryBytes ?? GRPC_RECEIVE_MEMORY_BYTES_DEFAULT),
      maxConnectionMemoryBytes: options.maxConnectionMemoryBytes ?? GRPC_CLIENT_CONNECTION_BYTES_DEFAULT,
    };
    this.#sweepIntervalMs = sweepIntervalMs(settings.limits);
    const addresses = options.endpoints.map((text) => parseEndpoint(text, options.tls !== undefined));
    const targets = options.ipAddresses?.map((ip) => ({ ...addresses[0]!, ip })) ?? addresses;
    this.#endpoints = targets.map((address) => new Endpoint(address, settings));
  }

  /** Rejects with an RpcError. */
  unary<Request, Response>(
    method: Method<Request, Response, "unary">,
    request: Request,
    options?: RpcCallOptions,
  ): Promise<Response> {
    return this.#start(method, request, options).response();
  }

  serverStream<Request, Response>(
    method: Method<Request, Response, "serverStream">,
    request: Request,
    options?: RpcCallOptions,
  ): ClientCall<Request, Response> {
    return this.#start(method, request, options);
  }

  stream<Request, Response>(method: Method<Request, Response, "bidi">, options?: RpcCallOptions): ClientCall<Request, Response> {
    return this.#start(method, undefined, options);
  }

  /** The number of connections that are open or being opened. */
  get connections(): number {
    return this.#connections.size;
  }

  /** How many calls the server accepts at once. Undefined while there is no connection. */
  get maxCalls(): number | undefined {
    return this.#endpoints.find(({ connection }) => connection !== undefined)?.connection?.http2.maxPeerStreams;
  }

  /** Bytes received by the open connections. */
  get bytesRead(): number {
    return [...this.#connections].reduce((sum, connection) => sum + connection.bytesRead, 0);
  }

  /**
   * Closes the client. Open and queued calls fail, and new ones are rejected. Sockets that the
   * server does not close are closed half a second later.
   */
  async close(): Promise<void> {
    this.#isClosed = true;
    clearTimeout(this.#staggerTimer);
    for (const call of this.#waiting) call.failUnsent(GrpcStatus.CANCELLED, "the client is closed");
    for (const connection of [...this.#connections]) connection.close("the client is closed");
    clearInterval(this.#sweepTimer);
    this.#deadlines.clear();
  }

  dispatch(call: AnyClientCall): void {
    // Do not overtake queued calls.
    const connection = this.#waiting.size > 0 ? undefined : this.#pickConnection();
    if (connection !== undefined) return call.start(connection);
    if (this.#waiting.size >= GRPC_QUEUED_CALLS_MAX)
      return call.failUnsent(GrpcStatus.RESOURCE_EXHAUSTED, "too many calls waiting for a connection");
    this.#waiting.add(call);
    this.#connectForWaiting();
  }

  onSettled(call: AnyClientCall): void {
    this.calls--;
    this.#deadlines.remove(call);
    this.#stopWaiting(call);
  }

  #start<Request, Response>(
    method: Method<Request, Response>,
    request: Request | undefined,
    options: RpcCallOptions | undefined,
  ): ClientCall<Request, Response> {
    const call = new ClientCall(this, method, options);
    this.calls++;
    const timeoutMs = options?.timeoutMs;
    if (this.#isClosed) call.failUnsent(GrpcStatus.CANCELLED, "the client is closed");
    else if (timeoutMs !== undefined && timeoutMs <= 0) call.onDeadline();
    // Its signal may also have been aborted already.
    if (call.isSettled) return call;
    if (timeoutMs !== undefined) {
      call.deadline = performance.now() + timeoutMs;
      this.#deadlines.add(call);
    }
    if (method.kind === "bidi" || call.sendSingle(request as Request)) this.dispatch(call);
    return call;
  }

  #pickConnection(): ClientConnection | undefined {
    return this.#endpoints.find(({ connection }) => connection?.hasCapacity === true)?.connection;
  }

  #drainWaiting(): void {
    while (this.#waiting.size > 0) {
      const connection = this.#pickConnection();
      if (connection === undefined) break;
      const call = (this.#oldestWaiting ??= this.#waiting.values()).next().value!;
      this.#stopWaiting(call);
      call.start(connection);
    }
  }

  #stopWaiting(call: AnyClientCall): void {
    if (!this.#waiting.delete(call) || this.#waiting.size > 0) return;
    this.#oldestWaiting = undefined;
    clearTimeout(this.#staggerTimer);
    this.#staggerTimer = undefined;
  }

  /**
   * Opens a connection for the queued calls, if there is none and some endpoint is not in backoff.
   * Endpoints are tried in order. Once all are in backoff, the calls fail.
   */
  #connectForWaiting(): void {
    if (this.#isClosed || this.#waiting.size === 0) return;
    if (this.#endpoints.some((endpoint) => endpoint.connection !== undefined || endpoint.attempt !== undefined)) return;
    if (this.#dialNext()) return;
    const cause = this.#lastError;
    const message = `no endpoint is reachable: ${cause?.message ?? ""}`;
    for (const call of this.#waiting) call.failUnsent(GrpcStatus.UNAVAILABLE, message, { cause });
  }

  /** Returns false if every endpoint is connecting or in backoff. */
  #dialNext(): boolean {
    const nowMs = performance.now();
    const nextEndpoint = this.#endpoints.find((endpoint) => endpoint.attempt === undefined && endpoint.retryAtMs <= nowMs);
    if (nextEndpoint === undefined) return false;
    try {
      this.#dial(nextEndpoint);
    } catch (error) {
      // Invalid TLS options count as a failed attempt.
      this.#onFailed(nextEndpoint, error as Error);
    }
    this.#scheduleStaggeredDial();
    return true;
  }

  /** If an attempt is slow, dials the next endpoint in parallel. */
  #scheduleStaggeredDial(): void {
    if (this.#staggerTimer !== undefined || this.#endpoints.length === 1) return;
    this.#staggerTimer = setTimeout(() => {
      this.#staggerTimer = undefined;
      if (this.#waiting.size === 0 || this.#endpoints.some((endpoint) => endpoint.connection !== undefined)) return;
      this.#dialNext();
    }, GRPC_DIAL_STAGGER_MS).unref();
  }

  #dial(endpoint: Endpoint): void {
    const connection: ClientConnection = new ClientConnection(endpoint.address, endpoint.settings, {
      onReady: () => {
        endpoint.attach(connection);
        for (const other of this.#endpoints) other.cancelAttempt();
        this.#drainWaiting();
      },
      onGoaway: (code, reason) => {
        const { limits } = endpoint.settings;
        // Double the keepalive interval when the server reports too many pings (gRFC A8).
        if (code === Http2ErrorCode.ENHANCE_YOUR_CALM && reason === "too_many_pings")
          endpoint.settings = { ...endpoint.settings, limits: { ...limits, keepaliveTimeMs: limits.keepaliveTimeMs * 2 } };
        if (endpoint.detach(connection)) this.#onLost(code === Http2ErrorCode.NO_ERROR);
      },
      onCapacity: () => this.#drainWaiting(),
      onEnd: (error) => {
        this.#connections.delete(connection);
        if (this.#connections.size === 0) clearInterval(this.#sweepTimer);
        if (endpoint.detach(connection)) this.#onLost(false);
        else if (endpoint.attempt === connection) this.#onFailed(endpoint, error ?? new Error("connection closed"));
      },
    });
    endpoint.attempt = connection;
    if (this.#connections.add(connection).size === 1)
      this.#sweepTimer = setInterval(() => this.#checkTimeouts(), this.#sweepIntervalMs).unref();
  }

  #onFailed(endpoint: Endpoint, error: Error): void {
    endpoint.attempt = undefined;
    endpoint.backOff();
    this.#lastError = error;
    this.#connectForWaiting();
  }

  #onLost(isDraining: boolean): void {
    this.#onConnectionLost?.(isDraining);
    this.#lastError = new Error("connection closed before any response was received");
    // Retryable calls from the lost connection come back through dispatch().
    this.#connectForWaiting();
  }

  #checkTimeouts(): void {
    const nowMs = performance.now();
    for (const connection of this.#connections) connection.timeouts?.check(nowMs);
  }
}
