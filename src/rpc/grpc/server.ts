/**
 * The gRPC server: its connections and its method table. The caller listens and passes in accepted
 * sockets. HTTP/1.1 connections go to a node:http server, and plain HTTP/2 requests go to a
 * callback. The server does no logging, handles no process signals and has no global state.
 */
import { TIMER_MS_MAX } from "../../host/time/clock.ts";
import type { Server as HttpServer } from "node:http";
import type { Socket } from "node:net";
import { isTlsSocket } from "../../host/node-builtins.ts";
import { Http2Connection } from "../http2/connection.ts";
import {
  HTTP2_LINGER_MS,
  GRPC_MESSAGE_BYTES_DEFAULT,
  GRPC_SEND_MEMORY_BYTES_DEFAULT,
  GRPC_RECEIVE_MEMORY_BYTES_DEFAULT,
  HTTP2_LIMITS,
  type Http2Limits,
} from "../limits.ts";
import type { Http2ConnectionEvents } from "../http2/connection-events.ts";
import { sweepIntervalMs } from "../http2/connection-timeouts.ts";
import { Http2ErrorCode } from "../http2/protocol.ts";
import { WriteBatcher } from "../http2/write-batcher.ts";
import { FrameHandler } from "../http2/frame-handler.ts";
import { Deadlines } from "./deadlines.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import type { Method, MethodKind } from "./method.ts";
import { getCallPeer } from "./peer.ts";
import { sniffProtocol } from "./protocol-sniffer.ts";
import type { Handlers, Registration } from "./handler.ts";
import { ServerSession } from "./server-session.ts";
import type { ServerContext, RpcServerSettings } from "./server-call.ts";

const DEFAULT_SETTINGS = {
  maxMessageBytes: GRPC_MESSAGE_BYTES_DEFAULT,
  maxMemoryBytes: GRPC_RECEIVE_MEMORY_BYTES_DEFAULT,
  /** So that one client cannot exhaust the server's budget. */
  maxConnectionMemoryBytes: 32 << 20,
  /** Each running handler holds memory. */
  maxCalls: 100_000,
  /** So that a stalled request does not hold memory forever. */
  requestTimeoutMs: 60_000,
};

export interface RpcServerOptions extends Partial<RpcServerSettings> {
  /** Per-connection limits. */
  readonly limits?: Partial<Http2Limits>;
  /**
   * Memory limit, across all connections, for responses that clients are not accepting yet. Calls
   * that exceed it are reset with ENHANCE_YOUR_CALM.
   *
   * Once per second, the server also totals the bytes waiting on sockets. If they exceed this
   * limit, it destroys connections that have more than outputBytesHigh. Default: 512 MiB.
   */
  readonly maxSendMemoryBytes?: number;
  /**
   * The server for connections that do not use HTTP/2. Its own timeouts apply to them, and the
   * caller must close it. Without it, such connections are closed.
   */
  readonly http1?: HttpServer;
  /** Called when the server closes a connection whose client has violated the protocol or a limit. Must not throw. */
  readonly onConnectionDropped?: (address: string, reason: string) => void;
}

/** A gRPC server. Call `add` for each method, then `accept` for each connection. */
export class RpcServer {
  protected readonly context: ServerContext;
  /** The open HTTP/2 connections. */
  protected readonly sessions: Map<Socket, ServerSession> = new Map();
  readonly #limits: Http2Limits;
  readonly #http1: HttpServer | undefined;
  readonly #onConnectionDropped: RpcServerOptions["onConnectionDropped"];
  readonly #batcher: WriteBatcher;
  /** Sockets whose protocol is not known yet, with their accept times. */
  readonly #sniffingSockets = new Map<Socket, number>();
  readonly #http1Sockets = new Set<Socket>();
  /** Sockets of gracefully closed connections whose clients have not read everything yet. */
  readonly #lingeringSockets = new Set<Socket>();
  #sweepTimer: NodeJS.Timeout | undefined;
  #isClosing = false;
  readonly #emptyCallbacks: (() => void)[] = [];

  /** The caller validates the limits that come from users. */
  constructor(options: RpcServerOptions = {}) {
    this.#http1 = options.http1;
    this.#onConnectionDropped = options.onConnectionDropped;
    this.#limits = { ...HTTP2_LIMITS, ...options.limits };
    this.#batcher = new WriteBatcher(options.maxSendMemoryBytes ?? GRPC_SEND_MEMORY_BYTES_DEFAULT);
    const settings = { ...DEFAULT_SETTINGS, ...options };
    this.context = {
      maxBodyBytes: settings.maxMessageBytes,
      ...settings,
      registrations: new Map(),
      deadlines: new Deadlines({ keepsAlive: false }),
      memory: new ByteBudget(settings.maxMemoryBytes),
      running: 0,
      onHandlerFailure: (error, path) => {
        try {
          options.onHandlerFailure?.(error, path);
        } catch (failure) {
          // Throwing here would interrupt the read loop of a connection that other calls share.
          queueMicrotask(() => {
            throw failure;
          });
        }
      },
    };
  }

  /** Registers a method. Throws if its path is malformed or already registered. */
  add<Request, Response, Kind extends MethodKind>(
    method: Method<Request, Response, Kind>,
    handler: Handlers<Request, Response>[Kind],
  ): this {
    if (!/^\/[^/]+\/[^/]+$/.test(method.path)) throw new TypeError(`invalid method path: ${method.path}`);
    if (this.context.registrations.has(method.path)) throw new TypeError(`method already registered: ${method.path}`);
    this.context.registrations.set(method.path, { method, handler: handler as Registration["handler"] });
    return this;
  }

  /** Serves a connection. Any TLS handshake must already be complete. */
  accept(socket: Socket): void {
    if (this.#isClosing) {
      socket.destroy();
      return;
    }
    // Capture the peer now, while its address is known and its certificate is the verified one.
    getCallPeer(socket);
    this.#sweepTimer ??= setInterval(
      () => this.#checkTimeouts(),
      sweepIntervalMs(this.#limits, this.context.requestTimeoutMs),
    ).unref();
    if (isTlsSocket(socket) && socket.alpnProtocol === "http/1.1") return this.#serveHttp1(socket, undefined);
    this.#sniffingSockets.set(socket, performance.now());
    const forget = (): void => void this.#sniffingSockets.delete(socket);
    socket.once("close", forget);
    sniffProtocol(socket, (isHttp2, received) => {
      forget();
      socket.off("close", forget);
      if (isHttp2) this.#serveHttp2(socket, received);
      else this.#serveHttp1(socket, received);
    });
  }

  /** Asks an HTTP/2 client to use another connection for new calls. Open calls continue. */
  drain(socket: Socket): void {
    this.sessions.get(socket)?.connection.drain();
  }

  /**
   * Closes the server. It stops accepting connections, and waits up to `graceMs` (default 0) for
   * open calls to finish and their clients to read the responses. It then terminates whatever
   * remains and resolves.
   *
   * HTTP/1.1 connections are destroyed at the end of the grace period. An idle client gets half a
   * second to close its connection, and another half second to read the end of it.
   */
  async close(options: { readonly graceMs?: number } = {}): Promise<void> {
    this.#isClosing = true;
    for (const socket of this.#sniffingSockets.keys()) socket.destroy();
    const graceMs = Math.min(options.graceMs ?? 0, TIMER_MS_MAX);
    if (graceMs > 0 && !this.#isEmpty) {
      const idle = this.#connections.filter(isIdle).map((connection) => ({ connection, lastStreamId: connection.lastStreamId }));
      for (const connection of this.#connections) connection.drain();
      // Idle clients have nothing pending, so do not spend the whole grace period on those that do
      // not react.
      const timer = setTimeout(() => {
        for (const { connection, lastStreamId } of idle) if (connection.lastStreamId === lastStreamId) closeIdle(connection);
      }, HTTP2_LINGER_MS);
      await this.#waitUntilEmpty(graceMs);
      clearTimeout(timer);
    }
    for (const socket of this.#lingeringSockets) socket.destroy();
    for (const connection of this.#connections) connection.close(Http2ErrorCode.NO_ERROR, "server is shutting down");
    for (const socket of this.#http1Sockets) socket.destroy();
    this.context.deadlines.clear();
    clearInterval(this.#sweepTimer);
  }

  get #connections(): Http2Connection[] {
    return Array.from(this.sessions.values(), ({ connection }) => connection);
  }

  get #isEmpty(): boolean {
    return this.sessions.size === 0 && this.#lingeringSockets.size === 0;
  }

  #waitUntilEmpty(graceMs: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, graceMs);
      this.#emptyCallbacks.push(() => {
        clearTimeout(timer);
        resolve();
      });
      this.#notifyIfEmpty();
    });
  }

  #notifyIfEmpty(): void {
    if (this.#isEmpty) for (const onEmpty of this.#emptyCallbacks.splice(0)) onEmpty();
  }

  /** `received` holds the bytes already read from the socket. */
  #serveHttp1(socket: Socket, received: Buffer | undefined): void {
    if (this.#http1 === undefined) {
      socket.destroy();
      return;
    }
    // Let the node:http server handle a half-close by the client.
    socket.allowHalfOpen = true;
    this.#http1Sockets.add(socket);
    socket.once("close", () => this.#http1Sockets.delete(socket));
    if (received !== undefined) socket.pause().unshift(received);
    this.#http1.emit("connection", socket);
    if (received !== undefined) socket.resume();
  }

  #serveHttp2(socket: Socket, rest: Buffer): void {
    const events: Http2ConnectionEvents = {
      onRequest: (stream, block, end) => session.onRequest(stream, block, end),
      onInternalError: (error) => this.context.onHandlerFailure(error, ""),
      onStreamEnd: (stream) => session.onStreamEnd(stream),
      onEnd: (error) => {
        this.sessions.delete(socket);
        if (error?.by === "us" && error.code !== Http2ErrorCode.NO_ERROR)
          this.#onConnectionDropped?.(getCallPeer(socket).address, error.message);
        if (error === undefined && !socket.destroyed) {
          this.#lingeringSockets.add(socket);
          socket.once("close", () => {
            this.#lingeringSockets.delete(socket);
            this.#notifyIfEmpty();
          });
        }
        this.#notifyIfEmpty();
      },
    };
    const connection = new Http2Connection({
      createFrameSink: (created) => new FrameHandler(created),
      socket,
      isServer: true,
      limits: this.#limits,
      batcher: this.#batcher,
      events,
    });
    const session = new ServerSession(connection, this.context);
    this.sessions.set(socket, session);
    if (rest.length > 0) connection.receive(rest);
    if (this.#isClosing) connection.drain();
  }

  #checkTimeouts(): void {
    const nowMs = performance.now();
    for (const [socket, sinceMs] of this.#sniffingSockets) {
      if (nowMs - sinceMs >= this.#limits.handshakeTimeoutMs) socket.destroy();
    }
    let unsentBytes = 0;
    for (const session of this.sessions.values()) {
      const { connection } = session;
      try {
        session.checkTimeouts(nowMs);
      } catch (error) {
        connection.abort(error);
      }
      unsentBytes += connection.sender.output.unsentBytes;
    }
    if (unsentBytes > this.#batcher.sendMemory.maxBytes) this.#shedConnections(unsentBytes - this.#batcher.sendMemory.maxBytes);
  }

  /**
   * Frees memory when many connections together have too much to write, although each is within
   * its limit. Congested connections are destroyed, unauthenticated ones first.
   */
  #shedConnections(excessBytes: number): void {
    const ordered = [...this.sessions.values()].sort((a, b) => Number(a.isTrusted) - Number(b.isTrusted));
    for (const { connection } of ordered) {
      if (excessBytes <= 0) return;
      if (!connection.sender.isCongested) continue;
      excessBytes -= connection.sender.output.unsentBytes;
      connection.destroy(Http2ErrorCode.ENHANCE_YOUR_CALM, "us", "send memory limit exceeded and peer is not reading");
    }
  }
}

/** Returns whether there are no open calls and no unsent responses. */
function isIdle({ streams, sender, socket }: Http2Connection): boolean {
  return streams.size === 0 && sender.queuedBytes === 0 && sender.output.unsentBytes === 0 && socket.writableLength === 0;
}

function closeIdle(connection: Http2Connection): void {
  if (connection.isClosed) connection.socket.destroy();
  else connection.close(Http2ErrorCode.NO_ERROR, "server is shutting down");
}
