/**
 * The services, plain HTTP routes and listeners of one server thread, running in the thread that
 * creates them. A server always has one instance in the engine's own thread, and may have more in
 * worker threads (server-worker-pool.ts), which share its ports and counters.
 */
import type { Server as HttpServer } from "node:http";
import { createMethods } from "../grpc-api.ts";
import { createBackend } from "../grpc/backend.ts";
import { Authenticator } from "../auth/authenticator.ts";
import type { Engine } from "../../engine/engine.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import { RpcServer } from "../../rpc/index.ts";
import { RequestAdmission } from "../admission.ts";
import { Total, CallCounters, createCallCounters } from "../call-counters.ts";
import { createBufferCollector } from "../../host/buffer-collector.ts";
import { LogRateLimiter } from "../../host/log-rate-limiter.ts";
import { HttpDispatcher } from "../http/http-dispatcher.ts";
import { JSON_EXPANSION_FACTOR } from "../limits.ts";
import { createHttp1Server } from "../http/http1-server.ts";
import { Routes } from "../http/routes.ts";
import { UnauthenticatedConnections } from "../unauthenticated-connections.ts";
import { Listeners } from "../listeners.ts";
import { maxOpenFiles } from "../../host/node-open-files.ts";
import { DescriptorReserve } from "../descriptor-reserve.ts";
import { Metrics } from "../metrics.ts";
import type { ListenAddress } from "../listen-addresses.ts";
import type { ListenerTls, ResolvedServeOptions } from "../serve-options.ts";
import { traceMethod } from "../rpc-spans.ts";
import { ServiceContext } from "../grpc/service-context.ts";

/** Maximum memory per server thread for unauthenticated requests. It holds about 3,500 logins. */
const UNAUTHENTICATED_MEMORY_BYTES_MAX = 16 << 20;
/**
 * One unauthenticated connection is allowed per this many bytes of the request memory budget, so
 * that their number scales with available memory.
 */
const UNAUTHENTICATED_CONNECTION_BYTES = 16_384;
/**
 * Minimum burst of stream resets allowed per connection. It is raised to `maxConcurrentStreams`,
 * because a client may cancel all of its in-flight calls at once.
 */
const SERVER_RESETS_BURST_MIN = 1_000;
/** Internal errors, including their stack traces, are truncated to this length in the log. */
const LOGGED_ERROR_LENGTH_MAX = 2_000;

/** Identifies one of a server's threads. */
export interface ServerThreadInfo {
  /** Zero-based index. */
  readonly threadIndex: number;
  readonly serverThreads: number;
  /** Shared memory for the metrics. Allocated by this thread if undefined. */
  readonly counters: SharedArrayBuffer | undefined;
}

/** Writes to the engine's logger. */
export type ServerThreadLog = (
  level: "warn" | "error",
  message: string,
  fields: Readonly<Record<string, string | number>>,
) => void;

/** One server thread's stack. It does not listen until open() is called. */
export class ServerStack {
  /** Shared memory for the metrics, to pass to the other server threads. */
  readonly counters: SharedArrayBuffer;
  readonly metrics: Metrics;
  readonly routes: Routes;
  readonly #context: ServiceContext;
  readonly #authenticator: Authenticator;
  readonly #http: HttpDispatcher;
  readonly #rpc: RpcServer;
  readonly #http1: HttpServer | undefined;
  readonly #listeners: Listeners;
  readonly #tls: ListenerTls | undefined;

  /**
   * Throws UNSUPPORTED unless `engine` is an embedded engine from this copy of the package. `log`
   * defaults to the engine's logger, which discards everything for an attached engine.
   */
  constructor(
    engine: Engine,
    options: ResolvedServeOptions,
    thread: ServerThreadInfo,
    clientUrls: () => readonly string[],
    log: ServerThreadLog = (...line) => internalsOf(engine)!.status.log(...line),
  ) {
    const errorThrottle = new LogRateLimiter();
    const onInternalError = (cause: unknown, method: string): void => {
      const error = String((cause as Error | undefined)?.stack ?? cause).slice(0, LOGGED_ERROR_LENGTH_MAX);
      const times = errorThrottle.record(`${method} ${String(cause)}`, performance.now());
      if (times > 0) log("error", "internal error while handling client call", { method, error, times });
    };
    const backend = createBackend(engine, thread.serverThreads);
    // Each large response leaves several copies behind as garbage, especially as JSON.
    const collectGarbage = createBufferCollector();
    backend.internals.context.calls.onAcknowledged = collectGarbage;
    const authenticator = new Authenticator(backend.internals.authCache, options.auth, {
      serverThreads: thread.serverThreads,
      log,
      clusterId: () => backend.clusterId,
    });
    this.#authenticator = authenticator;
    this.#context = new ServiceContext(backend, clientUrls, options.watchProgressNotifyMs);
    const guarded = createMethods(this.#context, authenticator, options.maxRequestBytes);
    this.counters = thread.counters ?? createCallCounters(guarded.length, thread.serverThreads);
    const metricsAccess = options.http?.metrics ?? "open";
    const metrics = new Metrics(backend, new CallCounters(this.counters, thread), metricsAccess === "open");
    this.metrics = metrics;
    const onEvicted = (): void => metrics.counters.add(Total.evictions, 1);
    const methods = guarded.map((method) => traceMethod(metrics.instrument(method), backend.internals.scope.host.tracing));
    // This thread's share of the memory for clients fits at least four maximum-size requests. One connection may use half.
    const memory = {
      maxRequestsBytes: Math.max(4 * options.maxRequestBytes, Math.ceil(options.maxRequestsBytes / thread.serverThreads)),
      maxResponsesBytes: Math.ceil(options.maxResponsesBytes / thread.serverThreads),
    };
    const maxConnections = Math.ceil(options.maxConnections / thread.serverThreads);
    const unauthenticated = new UnauthenticatedConnections({
      maxCount: Math.ceil(Math.min(maxConnections / 2, memory.maxRequestsBytes / UNAUTHENTICATED_CONNECTION_BYTES)),
      onEvicted,
      isAuthEnabled: () => backend.internals.authCache.authStore.isEnabled,
      drain: (socket) => this.#rpc.drain(socket),
    });
    backend.onUserCall = (peer) => unauthenticated.markAuthenticated(peer);
    this.routes = new Routes({ backend, authenticator, methods, metrics, metricsAccess, dashboard: options.dashboard });
    const protectedMethods = new Set(methods.filter(({ isProtected }) => isProtected).map(({ method }) => method.path));
    const maxUnauthenticatedBytes = Math.min(UNAUTHENTICATED_MEMORY_BYTES_MAX, Math.ceil(memory.maxRequestsBytes / 2));
    const admission = new RequestAdmission({
      backend,
      authenticator,
      maxBytes: maxUnauthenticatedBytes,
      isProtected: ({ isGrpc, path }) => (isGrpc ? protectedMethods.has(path) : this.#http.isProtected(path)),
      onEvicted,
    });
    this.#http = new HttpDispatcher({
      admission,
      maxUnauthenticatedBytes,
      routes: this.routes,
      unauthenticated,
      methods,
      options,
      clientUrls,
      maxBodiesBytes: memory.maxRequestsBytes,
      maxResponsesBytes: memory.maxResponsesBytes,
      collectGarbage,
      onInternalError,
    });
    this.#http1 = options.http === undefined ? undefined : this.#createHttp1();
    this.#rpc = new RpcServer({
      ...(this.#http1 === undefined ? {} : { http1: this.#http1, onHttpRequest: (exchange) => this.#http.onHttp2(exchange) }),
      limits: {
        maxConcurrentStreams: options.maxConcurrentStreams,
        keepaliveTimeMs: options.keepAliveMs,
        keepAliveTimeoutMs: options.keepAliveTimeoutMs,
        resetsBurst: Math.max(SERVER_RESETS_BURST_MIN, options.maxConcurrentStreams),
        maxSendQueueBytes: Math.ceil(memory.maxResponsesBytes / 2),
      },
      maxMessageBytes: options.maxRequestBytes,
      maxBodyBytes: JSON_EXPANSION_FACTOR * options.maxRequestBytes,
      maxConnectionMemoryBytes: Math.ceil(memory.maxRequestsBytes / 2),
      maxMemoryBytes: memory.maxRequestsBytes,
      maxSendMemoryBytes: memory.maxResponsesBytes,
      admission,
      onHandlerFailure: onInternalError,
    });
    for (const { method, handler } of methods) this.#rpc.add(method, handler);
    const reserve = new DescriptorReserve(() => {
      const message = "refusing connections: remaining file descriptors are reserved for the node";
      log("warn", message, { maxOpenFiles: maxOpenFiles() ?? 0 });
    });
    this.#listeners = new Listeners(this.#rpc, {
      maxConnections,
      hasHttp: this.#http1 !== undefined,
      reserve,
      unauthenticated,
      addresses: options.listen,
      log,
    });
    this.#tls = options.tls;
  }

  #createHttp1(): HttpServer {
    const server = createHttp1Server((request, response) => this.#http.onHttp1(request, response));
    server.on("upgrade", (request, socket, head) => this.#http.onUpgrade(server, request, socket, head));
    return server;
  }

  /**
   * Listens on an address. Resolves with the address and its bound port, or rejects with the system
   * error.
   */
  open(address: ListenAddress, reusePort: boolean): Promise<ListenAddress> {
    return this.#listeners.open(address, this.#tls, reusePort);
  }

  /** Uses these certificates for new connections. If they are invalid, throws and keeps the old ones. */
  setCertificates(tls: ListenerTls): void {
    this.#listeners.setCertificates(tls);
  }

  /** Stops accepting, waits up to `graceMs` for in-flight calls, then closes. */
  async close(graceMs: number): Promise<void> {
    this.#listeners.close();
    const startedAt = performance.now();
    if (this.#http.hasCallsInFlight) {
      // Drain HTTP/1.1 calls first. The RPC server knows only their connections, and closes those
      // as soon as its own calls finish.
      this.#context.stop();
      await this.#http.drain(graceMs);
    }
    const closed = this.#rpc.close({ graceMs: Math.max(0, graceMs - (performance.now() - startedAt)) });
    this.#context.stop();
    await closed;
    this.#authenticator.close();
    this.#http1?.close();
    this.#http1?.closeAllConnections();
  }
}
