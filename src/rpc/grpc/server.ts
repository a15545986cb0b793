/**
 * The gRPC server: its connections, and the table of methods. Its owner listens and gives it the
 * connections. Those with HTTP/1.1 go to a server of node:http, and plain HTTP/2 requests go to a
 * callback. The server logs nothing, handles no process signals, and has no global state.
 */
import { TIMER_MS_MAX } from "../../host/clock.ts";
import type { Server as HttpServer } from "node:http";
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { Http2Connection, LINGER_MS } from "../http2/connection.ts";
import type { Http2ConnectionEvents } from "../http2/connection-events.ts";
import { ConnectionClock } from "../http2/connection-clock.ts";
import { resolveHttp2Limits, sweepIntervalMs, wholeNumber, type Http2Limits } from "../http2/limits.ts";
import { Http2ErrorCode } from "../http2/protocol.ts";
import { Turn } from "../http2/turn-end-writes.ts";
import type { AdmissionControl } from "./admission.ts";
import { Deadlines } from "./deadlines.ts";
import type { HttpRequestListener } from "./http-exchange.ts";
import { MemoryBudget } from "../http2/memory-budget.ts";
import type { Method, MethodKind } from "./method.ts";
import { callPeerOf } from "./peer.ts";
import { sniffProtocol } from "./protocol-sniffer.ts";
import type { Handlers, Registration } from "./handler.ts";
import { ServerSession, type SessionOwner } from "./server-session.ts";

/** The options of a server. */
export interface RpcServerOptions {
  /** The limits of each connection. */
  readonly limits?: Partial<Http2Limits>;
  /**
   * The largest number of running handlers. Further calls fail with RESOURCE_EXHAUSTED. Default:
   * 100,000.
   */
  readonly callsMax?: number;
  /**
   * How long a request may take to arrive. If it has one message, the time runs from its head to
   * its end. If it is a stream, the time runs for each message. A call that takes longer fails
   * with DEADLINE_EXCEEDED. 0 means no limit. Default: 60,000.
   */
  readonly requestTimeoutMs?: number;
  /**
   * The size of the largest message that is accepted. Calls with a larger one fail with
   * RESOURCE_EXHAUSTED. Default: 4 MiB.
   */
  readonly messageBytesMax?: number;
  /**
   * The size of the largest body of a plain HTTP/2 request. A larger one is answered with status
   * 413. Default: messageBytesMax.
   */
  readonly bodyBytesMax?: number;
  /**
   * The memory for open calls with their headers, and for requests that are incomplete or not read
   * by their handlers yet. There is one bound for each connection and one for all together. Calls
   * that exceed them fail with RESOURCE_EXHAUSTED. Defaults: 32 MiB and 256 MiB.
   */
  readonly connectionMemoryBytesMax?: number;
  readonly memoryBytesMax?: number;
  /**
   * The memory for responses that clients do not accept yet, on all connections. Calls that exceed
   * it are reset with ENHANCE_YOUR_CALM.
   *
   * Once a second, the server also checks how many bytes wait for the sockets. If there are more
   * than this, it destroys connections with more than outputBytesHigh. Default: 512 MiB.
   */
  readonly sendMemoryBytesMax?: number;
  /**
   * The server that receives connections which do not use HTTP/2. Its own timeouts apply to them.
   * The caller closes it. Without it, such connections are closed.
   */
  readonly http1?: HttpServer;
  /** Receives HTTP/2 requests that are not gRPC. Without it, they are answered with status 415. */
  readonly onHttpRequest?: HttpRequestListener;
  /** Separates unauthenticated requests from the others. Without it, all requests are trusted. */
  readonly admission?: AdmissionControl;
  /**
   * Called if a handler throws an error that is not an RpcError. The client receives UNKNOWN. An
   * error from this function is thrown outside of all calls.
   */
  readonly onHandlerFailure?: (error: unknown, path: string) => void;
}

/** A gRPC server. Call `add` for each method, then `accept` for each connection. */
export class RpcServer {
  readonly #limits: Http2Limits;
  readonly #options: RpcServerOptions;
  readonly #registrations = new Map<string, Registration>();
  readonly #owner: SessionOwner;
  readonly #turn: Turn;
  readonly #connections = new Map<Http2Connection, { readonly clock: ConnectionClock; readonly session: ServerSession }>();
  /** The sockets whose protocol is not known yet, with the times of their arrival. */
  readonly #undecided = new Map<Socket, number>();
  readonly #http1Sockets = new Set<Socket>();
  /**
   * The sockets of connections that have ended normally, while their clients have not read
   * everything.
   */
  readonly #lingering = new Set<Socket>();
  readonly #connectionsBySocket = new WeakMap<Socket, Http2Connection>();
  #sweep: NodeJS.Timeout | undefined;
  #isClosing = false;
  readonly #onEmpty: (() => void)[] = [];

  /** Throws RangeError for a limit out of range. */
  constructor(options: RpcServerOptions = {}) {
    this.#options = options;
    this.#limits = resolveHttp2Limits(options.limits);
    this.#turn = new Turn(wholeNumber("sendMemoryBytesMax", options.sendMemoryBytesMax, 536_870_912));
    const { onHandlerFailure } = options;
    this.#owner = {
      registrations: this.#registrations,
      deadlines: new Deadlines({ keepsAlive: false }),
      messageBytesMax: wholeNumber("messageBytesMax", options.messageBytesMax, 4_194_304, 0, MESSAGE_BYTES_MAX),
      bodyBytesMax: wholeNumber("bodyBytesMax", options.bodyBytesMax, options.messageBytesMax ?? 4_194_304),
      connectionMemoryBytesMax: wholeNumber("connectionMemoryBytesMax", options.connectionMemoryBytesMax, 33_554_432),
      memory: new MemoryBudget(wholeNumber("memoryBytesMax", options.memoryBytesMax, 268_435_456)),
      callsMax: wholeNumber("callsMax", options.callsMax, 100_000),
      requestTimeoutMs: wholeNumber("requestTimeoutMs", options.requestTimeoutMs, 60_000),
      onHttpRequest: options.onHttpRequest,
      admission: options.admission,
      running: 0,
      onHandlerFailure: (error, path) => {
        try {
          onHandlerFailure?.(error, path);
        } catch (failure) {
          // Thrown here, the error would interrupt the reading of a connection that other calls
          // share.
          queueMicrotask(() => {
            throw failure;
          });
        }
      },
    };
  }

  /** Adds a method. Throws if its path is malformed or was already added. */
  add<Request, Response, Kind extends MethodKind>(
    method: Method<Request, Response, Kind>,
    handler: Handlers<Request, Response>[Kind],
  ): this {
    if (!/^\/[^/]+\/[^/]+$/.test(method.path)) throw new TypeError(`not a method's path: ${method.path}`);
    if (this.#registrations.has(method.path)) throw new TypeError(`this method was already added: ${method.path}`);
    this.#registrations.set(method.path, { method, handler: handler as Registration["handler"] });
    return this;
  }

  /** The number of open HTTP/2 connections. */
  get connections(): number {
    return this.#connections.size;
  }

  /** The number of running handlers. */
  get runningCalls(): number {
    return this.#owner.running;
  }

  /** The bytes of requests that are incomplete or not read yet. */
  get memoryBytes(): number {
    return this.#owner.memory.bytes;
  }

  /** Serves a connection. Under TLS, its handshake must be over. */
  accept(socket: Socket): void {
    if (this.#isClosing) {
      socket.destroy();
      return;
    }
    // The peer is noted now, while the address is known and the certificate is the verified one.
    callPeerOf(socket);
    if (this.#sweep === undefined) {
      this.#sweep = setInterval(() => this.#checkTimeouts(), sweepIntervalMs(this.#limits, this.#owner.requestTimeoutMs));
      this.#sweep.unref();
    }
    if (socket instanceof TLSSocket && socket.alpnProtocol === "http/1.1") {
      this.#toHttp1(socket, undefined);
      return;
    }
    this.#undecided.set(socket, performance.now());
    const onClose = (): void => {
      this.#undecided.delete(socket);
    };
    socket.once("close", onClose);
    const decide = (): void => {
      this.#undecided.delete(socket);
      socket.removeListener("close", onClose);
    };
    sniffProtocol(
      socket,
      (rest) => {
        decide();
        this.#toHttp2(socket, rest);
      },
      (read) => {
        decide();
        this.#toHttp1(socket, read);
      },
    );
  }

  /** Asks a client of HTTP/2 to make its further calls on another connection. Open calls go on. */
  drain(socket: Socket): void {
    this.#connectionsBySocket.get(socket)?.drain();
  }

  /**
   * Closes the server. It serves no further connections. It lets open calls finish, and their
   * clients read the answers, for up to `graceMs` (default 0). Then it ends them, and the promise
   * resolves.
   *
   * HTTP/1.1 connections are destroyed at the end of that time. A client without a call is given
   * half a second to end its connection, and half a second more to read the end.
   */
  async close(options: { readonly graceMs?: number } = {}): Promise<void> {
    this.#isClosing = true;
    for (const socket of this.#undecided.keys()) socket.destroy();
    const graceMs = Math.min(options.graceMs ?? 0, TIMER_MS_MAX);
    if (graceMs > 0 && !this.#isEmpty) {
      const idle = [...this.#connections.keys()]
        .filter(isIdle)
        .map((connection) => ({ connection, lastStreamId: connection.lastStreamId }));
      for (const connection of [...this.#connections.keys()]) connection.drain();
      // Clients without a call are waiting for nothing. If they do not react, the server does not
      // spend the whole time of grace on them.
      const timer = setTimeout(() => {
        for (const { connection, lastStreamId } of idle) if (connection.lastStreamId === lastStreamId) endIdle(connection);
      }, LINGER_MS);
      await this.#emptyWithin(graceMs);
      clearTimeout(timer);
    }
    for (const socket of this.#lingering) socket.destroy();
    for (const connection of [...this.#connections.keys()]) connection.close(Http2ErrorCode.NO_ERROR, "the server is closing");
    for (const socket of this.#http1Sockets) socket.destroy();
    this.#owner.deadlines.clear();
    clearInterval(this.#sweep);
  }

  get #isEmpty(): boolean {
    return this.#connections.size === 0 && this.#lingering.size === 0;
  }

  #emptyWithin(graceMs: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, graceMs);
      this.#onEmpty.push(() => {
        clearTimeout(timer);
        resolve();
      });
      this.#tellIfEmpty();
    });
  }

  #tellIfEmpty(): void {
    if (this.#isEmpty) for (const onEmpty of this.#onEmpty.splice(0)) onEmpty();
  }

  /** `read` holds the bytes that were already read from the socket. */
  #toHttp1(socket: Socket, read: Buffer | undefined): void {
    const { http1 } = this.#options;
    if (http1 === undefined) {
      socket.destroy();
      return;
    }
    // The server of node:http decides what happens when the client closes its sending side.
    socket.allowHalfOpen = true;
    this.#http1Sockets.add(socket);
    socket.once("close", () => this.#http1Sockets.delete(socket));
    if (read !== undefined) {
      socket.pause();
      socket.unshift(read);
    }
    http1.emit("connection", socket);
    if (read !== undefined) socket.resume();
  }

  #toHttp2(socket: Socket, rest: Buffer): void {
    let session: ServerSession | undefined = undefined;
    const events: Http2ConnectionEvents = {
      onRequest: (stream, block, end) => session!.onRequest(stream, block, end),
      onReady() {},
      onGoaway() {},
      onStreamEnd: (stream) => session!.onStreamEnd(stream),
      onEnd: (error) => {
        this.#connections.delete(connection);
        if (error === undefined && !socket.destroyed) {
          this.#lingering.add(socket);
          socket.once("close", () => {
            this.#lingering.delete(socket);
            this.#tellIfEmpty();
          });
        }
        this.#tellIfEmpty();
      },
    };
    const connection = new Http2Connection({ socket, isServer: true, limits: this.#limits, turn: this.#turn, events });
    session = new ServerSession(connection, this.#owner);
    this.#connections.set(connection, { clock: new ConnectionClock(connection, performance.now()), session });
    this.#connectionsBySocket.set(socket, connection);
    if (rest.length > 0) connection.receive(rest);
    if (this.#isClosing) connection.drain();
  }

  #checkTimeouts(): void {
    const nowMs = performance.now();
    for (const [socket, sinceMs] of this.#undecided) {
      if (nowMs - sinceMs >= this.#limits.handshakeTimeoutMs) socket.destroy();
    }
    let unsentBytes = 0;
    for (const [connection, { clock, session }] of this.#connections) {
      clock.check(nowMs);
      session.check(nowMs);
      unsentBytes += connection.sender.output.unsentBytes;
    }
    if (unsentBytes > this.#turn.sendMemory.bytesMax) this.#relieve(unsentBytes - this.#turn.sendMemory.bytesMax);
  }

  /**
   * Frees memory when many connections together have too much to write, although each is within
   * its limit. Connections with many waiting bytes are destroyed, the unauthenticated ones first.
   */
  #relieve(excessBytes: number): void {
    const ordered = [...this.#connections].toSorted(([, a], [, b]) => Number(a.session.isTrusted) - Number(b.session.isTrusted));
    for (const [connection] of ordered) {
      if (excessBytes <= 0) return;
      if (!connection.sender.isCongested) continue;
      excessBytes -= connection.sender.output.unsentBytes;
      connection.destroy(Http2ErrorCode.ENHANCE_YOUR_CALM, "us", "the peer does not read, and memory is short");
    }
  }
}

/** Tells whether no call is open and no answer is on its way. */
function isIdle({ streams, sender, socket }: Http2Connection): boolean {
  return streams.size === 0 && sender.queuedBytes === 0 && sender.output.unsentBytes === 0 && socket.writableLength === 0;
}

function endIdle(connection: Http2Connection): void {
  if (connection.isClosed) connection.socket.destroy();
  else connection.close(Http2ErrorCode.NO_ERROR, "the server is closing");
}

/** The largest length that the prefix of a message can state. */
const MESSAGE_BYTES_MAX = 4_294_967_295;
