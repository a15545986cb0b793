/**
 * The services, plain HTTP routes and listeners of one server thread, running in the thread that
 * creates them. A server always has one instance in the engine's own thread, and may have more in
 * worker threads (server-worker-pool.ts), which share its ports and counters.
 */
import { createMethods, createFeatureRoutes } from "../grpc-api.ts";
import { Backend } from "../grpc/backend.ts";
import { Authenticator } from "../auth/authenticator.ts";
import type { Engine } from "../../engine/engine.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import { RpcServer } from "../../rpc/index.ts";
import { RequestAdmission } from "../admission.ts";
import { Total, CallCounters, createCallCounters } from "../call-counters.ts";
import { createBufferCollector } from "../../host/memory/buffer-collector.ts";
import { LogRateLimiter } from "../../host/telemetry/log-rate-limiter.ts";
import { corsHeaders } from "../http/cors.ts";
import { HttpDispatcher } from "../http/http-dispatcher.ts";
import { JSON_EXPANSION_FACTOR } from "../limits.ts";
import { Routes } from "../http/routes.ts";
import { UnauthenticatedConnections } from "../unauthenticated-connections.ts";
import { Listeners } from "../listeners.ts";
import { Metrics } from "../metrics.ts";
import type { ResolvedServeOptions } from "../serve-options.ts";
import { traceMethod } from "../rpc-spans.ts";
import { ServiceContext } from "../grpc/service-context.ts";
import type { RequestHeaders } from "../../rpc/grpc/admission.ts";
import { createLoginRoutes } from "../http/browser-login.ts";
import { createDashboardRoutes } from "../http/dashboard-routes.ts";
import { createKvRoutes } from "../http/kv-routes.ts";
import { createMonitoringRoutes } from "../http/monitoring-routes.ts";
import { STANDALONE_ENGINES } from "../server-internals.ts";
import type { ServerThreadLog } from "../server-thread-log.ts";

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

interface ServerThreadInfo {
  /** Zero-based index. */
  readonly threadIndex: number;
  readonly serverThreads: number;
  /** Shared memory for the metrics. Allocated by this thread if undefined. */
  readonly counters: SharedArrayBuffer | undefined;
}

/** One server thread's stack. It does not listen until its listeners are opened. */
export class ServerStack {
  /** Shared memory for the metrics, to pass to the other server threads. */
  readonly counters: SharedArrayBuffer;
  readonly metrics: Metrics;
  readonly routes: Routes;
  readonly listeners: Listeners;
  readonly #context: ServiceContext;
  readonly #authenticator: Authenticator;
  readonly #http: HttpDispatcher;
  readonly #rpc: RpcServer;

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
      /**
       * @message internal error while handling client call
       * @message dashboard request failed
       * An internal error has failed only this request. Please report it.
       */
      if (times > 0) log("error", "internal error while handling client call", { method, error, times });
    };
    const backend = new Backend(engine, thread.serverThreads);
    // Each large response leaves several copies behind as garbage, especially as JSON.
    const collectGarbage = thread.threadIndex > 0 || STANDALONE_ENGINES.has(engine) ? createBufferCollector() : undefined;
    const { calls } = backend.internals.context;
    calls.onAcknowledged = collectGarbage;
    const authenticator = new Authenticator(backend, options.auth, thread.serverThreads, log);
    this.#authenticator = authenticator;
    const context = new ServiceContext(backend, clientUrls, options.watchProgressNotifyMs);
    this.#context = context;
    const guarded = createMethods(context, authenticator, options.maxRequestBytes);
    this.counters = thread.counters ?? createCallCounters(guarded.length, thread.serverThreads);
    const counters = new CallCounters(this.counters, thread);
    const metricsAccess = options.http?.metrics ?? "open";
    const metrics = new Metrics(backend, counters, metricsAccess);
    this.metrics = metrics;
    const methods = guarded.map((method) => traceMethod(metrics.instrument(method), backend.tracing));
    const routes = new Routes(backend, authenticator, [
      ...createDashboardRoutes(backend, options.dashboard, counters),
      ...createKvRoutes(backend),
      ...createFeatureRoutes(context, methods),
      ...createLoginRoutes(authenticator, methods),
      ...createMonitoringRoutes(backend, metrics, metricsAccess),
    ]);
    this.routes = routes;

    // This thread's share of the memory for clients fits at least four maximum-size requests. One connection may use half.
    const maxRequestsBytes = Math.max(4 * options.maxRequestBytes, Math.ceil(options.maxRequestsBytes / thread.serverThreads));
    const maxResponsesBytes = Math.ceil(options.maxResponsesBytes / thread.serverThreads);
    const maxUnauthenticatedBytes = Math.min(UNAUTHENTICATED_MEMORY_BYTES_MAX, Math.ceil(maxRequestsBytes / 2));
    const maxConnections = Math.ceil(options.maxConnections / thread.serverThreads);
    const onEvicted = (): void => counters.add(Total.evictions, 1);
    const unauthenticated = new UnauthenticatedConnections({
      maxCount: Math.ceil(Math.min(maxConnections / 2, maxRequestsBytes / UNAUTHENTICATED_CONNECTION_BYTES)),
      onEvicted,
      isAuthEnabled: () => backend.authCache.authStore.isEnabled,
      drain: (socket) => this.#rpc.drain(socket),
    });
    backend.onUserCall = (peer) => unauthenticated.markAuthenticated(peer);
    const protectedMethods = new Set(methods.filter((served) => served.isProtected).map(({ method }) => method.path));
    const isProtected = ({ isGrpc, path }: RequestHeaders) =>
      isGrpc ? protectedMethods.has(path) : this.#http.isProtected(path);
    const admission = new RequestAdmission({ backend, authenticator, maxBytes: maxUnauthenticatedBytes, isProtected, onEvicted });

    const parts = { routes, methods, unauthenticated, admission, clientUrls, collectGarbage, onInternalError };
    this.#http = new HttpDispatcher(parts, options, { maxRequestsBytes, maxResponsesBytes, maxUnauthenticatedBytes });
    const { http1 } = this.#http;
    this.#rpc = new RpcServer({
      ...(http1 === undefined ? {} : { http1, onHttpRequest: (exchange) => this.#http.onHttp2(exchange) }),
      limits: {
        maxConcurrentStreams: options.maxConcurrentStreams,
        keepaliveTimeMs: options.keepAliveMs,
        keepAliveTimeoutMs: options.keepAliveTimeoutMs,
        resetsBurst: Math.max(SERVER_RESETS_BURST_MIN, options.maxConcurrentStreams),
        maxSendQueueBytes: Math.ceil(maxResponsesBytes / 2),
      },
      maxMessageBytes: options.maxRequestBytes,
      httpHeadersFor: (origin) => corsHeaders(origin, options.http?.allowedOrigins ?? []),
      mayDropBody: (target) => this.#http.mayDropBody(target),
      maxBodyBytes: JSON_EXPANSION_FACTOR * options.maxRequestBytes,
      maxConnectionMemoryBytes: Math.ceil(maxRequestsBytes / 2),
      maxMemoryBytes: maxRequestsBytes,
      maxSendMemoryBytes: maxResponsesBytes,
      admission,
      onHandlerFailure: onInternalError,
      onConnectionDropped: (ip, error) => this.listeners.logDropped(ip, error),
    });
    for (const { method, handler } of methods) this.#rpc.add(method, handler);
    this.listeners = new Listeners(this.#rpc, options, { maxConnections, unauthenticated, log });
  }

  /** Stops accepting, waits up to `graceMs` for in-flight calls, then closes. */
  async close(graceMs: number): Promise<void> {
    this.listeners.close();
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
    this.#http.http1?.close();
    this.#http.http1?.closeAllConnections();
  }
}
