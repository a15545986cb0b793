/**
 * The services, plain HTTP routes and listeners of one server thread, running in the thread that
 * creates them. A server always has one instance in the engine's own thread, and may have more in
 * worker threads (front-threads.ts), which share its ports and counters.
 */
import type { Server as HttpServer } from "node:http";
import type { Api } from "../../api/api.ts";
import { createApi, engineBackend, type ServedMethod } from "../../api/index.ts";
import { Logins } from "../../api/logins/logins.ts";
import type { Engine } from "../../client/engine.ts";
import { internalsOf } from "../../client/opening/engine-internals.ts";
import { RpcServer } from "../../rpc/index.ts";
import { RequestAdmission } from "../admission.ts";
import { CallCounts, createCallCounts } from "../call-counts.ts";
import { createBufferCollector } from "../../host/buffer-collector.ts";
import { RareLines } from "../../host/rare-lines.ts";
import type { FaultListener } from "../http/gateway-call.ts";
import { HttpFront, JSON_FACTOR } from "../http/http-front.ts";
import { createHttp1Server } from "../http/http1-server.ts";
import { Routes } from "../http/routes.ts";
import { Strangers } from "../strangers.ts";
import { Listeners } from "../listeners.ts";
import { DescriptorReserve, openFilesMax } from "../open-files.ts";
import { Metrics } from "../metrics.ts";
import type { ListenPlace } from "../listen-addresses.ts";
import type { ListenerTls, ResolvedServeOptions } from "../serve-options.ts";

/** A client may cancel all of its in-flight calls at once. */
const RESETS_BURST_MIN = 1_000;

/** The most memory for unauthenticated requests. It holds about 3,500 logins. */
const UNAUTHENTICATED_BUDGET_MAX = 16 << 20;
/** One unauthenticated connection is allowed for so many bytes of the memory for requests. */
const UNAUTHENTICATED_CONNECTION_BYTES = 16_384;

/** Identifies one of a server's threads. */
export interface FrontEndPlace {
  /** Zero-based index. */
  readonly frontEnd: number;
  readonly frontEnds: number;
  /** Shared memory for the metrics. Allocated by this thread if undefined. */
  readonly counts: SharedArrayBuffer | undefined;
}

/** Writes to the engine's logger. */
export type FrontLog = (level: "warn" | "error", message: string, fields: Readonly<Record<string, string | number>>) => void;

/** Logged errors are truncated to this length. */
const ERROR_LENGTH_MAX = 2_000;

/** One server thread's stack. It does not listen until open() is called. */
export class FrontEnd {
  /** Shared memory for the metrics, to pass to the other server threads. */
  readonly counts: SharedArrayBuffer;
  readonly metrics: Metrics;
  readonly routes: Routes;
  readonly #api: Api;
  readonly #front: HttpFront;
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
    place: FrontEndPlace,
    clientUrls: () => readonly string[],
    log: FrontLog = (...line) => internalsOf(engine)!.status.log(...line),
  ) {
    const faults = new RareLines();
    const onFault = (fault: unknown, method: string): void => {
      const error = String((fault as Error | undefined)?.stack ?? fault).slice(0, ERROR_LENGTH_MAX);
      const times = faults.due(`${method} ${String(fault)}`, performance.now());
      if (times > 0) log("error", "internal error while handling client call", { method, error, times });
    };
    const backend = engineBackend(engine, place.frontEnds);
    // Each large response leaves several copies behind as garbage, especially as JSON.
    const collect = createBufferCollector();
    backend.internals.context.calls.onTaken = collect;
    const logins = new Logins(backend.internals.gate, options.auth, {
      frontEnds: place.frontEnds,
      log,
      clusterId: () => backend.clusterId,
    });
    this.#api = createApi(backend, logins, options.requestBytesMax, clientUrls, options.watchProgressNotifyMs);
    this.counts = place.counts ?? createCallCounts(this.#api.methods.length, place.frontEnds);
    const metrics = new Metrics(backend, new CallCounts(this.counts, place));
    this.metrics = metrics;
    const methods = this.#api.methods.map((method) => metrics.counted(method));
    const memory = memoryOf(options, place.frontEnds);
    const connectionsMax = Math.ceil(options.connectionsMax / place.frontEnds);
    const strangers = new Strangers({
      countMax: Math.ceil(Math.min(connectionsMax / 2, memory.requestsBytesMax / UNAUTHENTICATED_CONNECTION_BYTES)),
      onEvicted: () => metrics.onEvicted(),
      isAuthEnabled: () => backend.internals.gate.accounts.isEnabled,
      askToLeave: (socket) => this.#rpc.drain(socket),
    });
    backend.onUserCall = (peer) => strangers.welcome(peer);
    this.routes = new Routes({ backend, logins, methods, metrics, metricsAccess: options.http?.metrics ?? "open" });
    const protectedMethods = new Set(methods.filter(({ isProtected }) => isProtected).map(({ method }) => method.path));
    const unauthenticatedBytesMax = Math.min(UNAUTHENTICATED_BUDGET_MAX, Math.ceil(memory.requestsBytesMax / 2));
    const admission = new RequestAdmission({
      backend,
      logins,
      bytesMax: unauthenticatedBytesMax,
      isProtected: ({ isGrpc, path }) => (isGrpc ? protectedMethods.has(path) : this.#front.isProtected(path)),
      onEvicted: () => metrics.onEvicted(),
    });
    this.#front = new HttpFront({
      admission,
      unauthenticatedBytesMax,
      routes: this.routes,
      strangers,
      methods,
      options,
      clientUrls,
      bodiesBytesMax: memory.requestsBytesMax,
      answersBytesMax: memory.answersBytesMax,
      collect,
      onFault,
    });
    this.#http1 = options.http === undefined ? undefined : this.#createHttp1();
    this.#rpc = createRpcServer({
      methods,
      options,
      memory,
      front: this.#front,
      http1: this.#http1,
      admission,
      onFault,
    });
    const reserve = new DescriptorReserve(() => {
      const message = "refusing connections: remaining file descriptors are reserved for the node";
      log("warn", message, { openFilesMax: openFilesMax() ?? 0 });
    });
    this.#listeners = new Listeners(this.#rpc, {
      connectionsMax,
      hasHttp: this.#http1 !== undefined,
      reserve,
      strangers,
      places: options.listen,
      log,
    });
    this.#tls = options.tls;
  }

  #createHttp1(): HttpServer {
    const server = createHttp1Server((request, response) => this.#front.onHttp1(request, response));
    server.on("upgrade", (request, socket, head) => this.#front.onUpgrade(server, request, socket, head));
    return server;
  }

  /**
   * Listens on an address. Resolves with the address and its bound port, or rejects with the system
   * error.
   */
  open(place: ListenPlace, reusePort: boolean): Promise<ListenPlace> {
    return this.#listeners.open(place, this.#tls, reusePort);
  }

  /** Uses these certificates for new connections. If they are invalid, throws and keeps the old ones. */
  renew(tls: ListenerTls): void {
    this.#listeners.renew(tls);
  }

  /** Stops accepting, waits up to `graceMs` for in-flight calls, then closes. */
  async close(graceMs: number): Promise<void> {
    this.#listeners.close();
    const began = performance.now();
    if (this.#front.isAsked) {
      // Drain HTTP/1.1 calls first. The RPC server knows only their connections, and closes those
      // as soon as its own calls finish.
      this.#api.stop();
      await this.#front.settle(graceMs);
    }
    const closed = this.#rpc.close({ graceMs: Math.max(0, graceMs - (performance.now() - began)) });
    this.#api.stop();
    await closed;
    this.#api.logins.close();
    this.#http1?.close();
    this.#http1?.closeAllConnections();
  }
}

/** One server thread's memory budget for clients. A single connection may use half of it. */
interface ClientMemory {
  readonly requestsBytesMax: number;
  readonly answersBytesMax: number;
}

/** Splits the budget evenly among server threads. Each share fits at least four maximum-size requests. */
function memoryOf({ requestsBytesMax, answersBytesMax, requestBytesMax }: ResolvedServeOptions, frontEnds: number): ClientMemory {
  return {
    requestsBytesMax: Math.max(4 * requestBytesMax, Math.ceil(requestsBytesMax / frontEnds)),
    answersBytesMax: Math.ceil(answersBytesMax / frontEnds),
  };
}

function createRpcServer(parts: {
  readonly methods: readonly ServedMethod[];
  readonly options: ResolvedServeOptions;
  readonly memory: ClientMemory;
  readonly front: HttpFront;
  readonly http1: HttpServer | undefined;
  readonly admission: RequestAdmission;
  readonly onFault: FaultListener;
}): RpcServer {
  const { methods, options, memory, front, http1, admission, onFault } = parts;
  const server = new RpcServer({
    ...(http1 === undefined ? {} : { http1, onHttpRequest: (exchange) => front.onHttp2(exchange) }),
    limits: {
      concurrentStreamsMax: options.concurrentStreamsMax,
      keepaliveTimeMs: options.keepaliveMs,
      keepaliveTimeoutMs: options.keepaliveTimeoutMs,
      resetsBurst: Math.max(RESETS_BURST_MIN, options.concurrentStreamsMax),
      sendQueueBytesMax: Math.ceil(memory.answersBytesMax / 2),
    },
    messageBytesMax: options.requestBytesMax,
    bodyBytesMax: JSON_FACTOR * options.requestBytesMax,
    connectionMemoryBytesMax: Math.ceil(memory.requestsBytesMax / 2),
    memoryBytesMax: memory.requestsBytesMax,
    sendMemoryBytesMax: memory.answersBytesMax,
    admission,
    onHandlerFailure: onFault,
  });
  for (const { method, handler } of methods) server.add(method, handler);
  return server;
}
