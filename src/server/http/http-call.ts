/**
 * A plain HTTP request and its response, independent of the HTTP version. HTTP/1.1 comes from
 * node:http, and HTTP/2 from the gRPC server. The body is buffered up to a limit.
 */
import type { IncomingMessage, ServerResponse } from "node:http";
import { TLSSocket } from "node:tls";
import { getCallPeer, TICKET_ITEM_BYTES, type CallPeer, type HttpExchange, type Ticket } from "../../rpc/index.ts";
import { assert } from "../../core/assert.ts";
import type { BodyBudget } from "./body-budget.ts";
import { ResponseBacklog, type ResponseBacklogBudget } from "./response-backlog.ts";
import { freeSentJson } from "./json-bytes.ts";
import { withFaultBarrier } from "./fault-barrier.ts";
import { formatHttpRejection } from "../../rpc/grpc/http-rejection.ts";

export const JSON_TYPE = { "content-type": "application/json" } as const;
export const TEXT_HEADERS = { "content-type": "text/plain; charset=utf-8", "x-content-type-options": "nosniff" };
export const JSON_API_PATH: RegExp = /^\/v1(?:[/?]|$)/;

/** The request line and headers. */
export abstract class HttpHead {
  readonly method: string;
  /** The raw path: not decoded, and with ".." unresolved. */
  readonly path: string;
  readonly query: URLSearchParams;
  readonly host: string;
  /** Whether the request arrived over TLS. */
  readonly isSecure: boolean;
  readonly peer: CallPeer;

  constructor(method: string, target: string, host: string, isSecure: boolean, peer: CallPeer) {
    this.method = method;
    ({ path: this.path, query: this.query } = parseRequestTarget(target));
    this.host = host;
    this.isSecure = isSecure;
    this.peer = peer;
  }

  abstract header(name: string): string | undefined;
}

/** By default, nginx holds back a streamed response until its buffer is full. */
const UNBUFFERED = { "x-accel-buffering": "no" };

/** A request and its response, as seen by routes. */
export interface HttpCall extends HttpHead {
  readonly body: Uint8Array;
  /** If set, the body was too large, and must be ignored. Only a route with `mayDropBody` receives such a call. */
  readonly isBodyDropped?: boolean;
  /** Sends the complete response. */
  respond(status: number, headers: Readonly<Record<string, string>>, body: string | Uint8Array): void;
  /** Sends the response headers. The body follows with write(). */
  writeHead(status: number, headers: Readonly<Record<string, string>>): void;
  /**
   * Sends a chunk, which must not be modified afterward. Returns false to signal backpressure, in
   * which case the caller should await drained().
   */
  write(chunk: string | Uint8Array): boolean;
  /**
   * Resolves when the buffer has drained and this response is the connection's current one, or when
   * the client disconnects.
   */
  drained(): Promise<void>;
  end(): void;
  /** Drops a response that cannot be completed, so that the client does not mistake it for a complete one. */
  abort(): void;
  /** Calls back once if the client disconnects before the response ends. */
  onDisconnect(callback: () => void): void;
  /**
   * Calls back once if the client half-closes before the response ends. Only a write would reveal
   * whether it is still reading or gone, so a call that could block indefinitely must end at that
   * point.
   */
  onHalfClosed(callback: () => void): void;
}

export function respondJson(call: HttpCall, status: number, body: object, headers?: Readonly<Record<string, string>>): void {
  call.respond(status, { ...JSON_TYPE, ...headers }, `${JSON.stringify(body)}\n`);
}

/**
 * Returns the headers and the body of a rejection that precedes a route.
 * It is JSON for the JSON API, and otherwise text, as in etcd.
 */
export function toRejection(target: string, status: number, reason: string): [Readonly<Record<string, string>>, string] {
  return JSON_API_PATH.test(target) ? [JSON_TYPE, formatHttpRejection(status, reason)] : [TEXT_HEADERS, `${reason}\n`];
}

/**
 * Splits a request target into path and query. Avoids URL, which would resolve a ".." that is part
 * of a key.
 */
export function parseRequestTarget(text: string): Pick<HttpCall, "path" | "query"> {
  // Other targets, such as "*" or "http://...", get an empty path, which matches no route.
  if (!text.startsWith("/")) return { path: "", query: new URLSearchParams() };
  const [target = ""] = text.split("#", 1);
  const queryStart = target.indexOf("?");
  if (queryStart < 0) return { path: target, query: new URLSearchParams() };
  return { path: target.slice(0, queryStart), query: new URLSearchParams(target.slice(queryStart)) };
}

/**
 * Buffers the request body, then calls `onCall`. Responds with 413 if the body exceeds its size
 * limit, and with 503 if in-flight bodies exceed their shared budget. A request with two Host
 * headers gets 400, because only one of them would be checked. An unauthenticated request is
 * charged to its ticket instead of `bodies`, and `onCall` receives `isDenied` if it must not be
 * served.
 */
export function readHttp1Request(
  request: IncomingMessage,
  response: ServerResponse,
  memory: {
    readonly bodies: BodyBudget;
    readonly responses: ResponseBacklogBudget;
    readonly ticket?: Ticket | undefined;
    readonly isRejected?: boolean;
    readonly mayDropBody?: (target: string) => boolean;
    /** Receives an internal error, which also closes the connection. */
    readonly onInternalError?: (error: unknown, path: string) => void;
  },
  onCall: (call: HttpCall, isDenied: boolean) => void,
): void {
  const { bodies: budget, ticket, onInternalError } = memory;
  const { socket, url: target = "" } = request;
  const unsent = new ResponseBacklog(memory.responses, () => socket.destroy());
  const chunks: Buffer[] = [];
  let bytes = 0;
  let isBodyDropped = false;
  const release = (): void => {
    if (ticket === undefined) budget.release(bytes);
    bytes = 0;
    unsent.release();
  };
  const discardBody = (): void => {
    chunks.length = 0;
    request.removeAllListeners("data").removeAllListeners("end");
    request.resume();
  };
  const deny = (): void => {
    discardBody();
    onCall(new Http1Call(request, response, Buffer.alloc(0), unsent), true);
  };
  const reject = (status: number, reason: string): void => {
    discardBody();
    const [headers, body] = toRejection(target, status, reason);
    response.writeHead(status, { ...headers, connection: "close" }).end(body);
  };
  request.on("error", () => {});
  response.on("error", () => {});
  // The body stays in memory until the response is sent or the client disconnects.
  response.once("close", withFaultBarrier(socket, onInternalError, release));
  if ((request.headersDistinct["host"]?.length ?? 0) > 1) return reject(400, "multiple Host headers");
  if (memory.isRejected === true) return deny();
  const onData = (chunk: Buffer): void => {
    const total = bytes + chunk.length;
    if (ticket !== undefined && total > ticket.maxBytes) return deny();
    isBodyDropped ||= total > budget.maxBodyBytes && memory.mayDropBody?.(target) === true;
    // Keep reading and discarding the body, because many clients read no response until they have sent all of it.
    if (isBodyDropped) {
      chunks.splice(0);
      return;
    }
    if (total > budget.maxBodyBytes) return reject(413, `request body exceeds ${budget.maxBodyBytes} bytes`);
    if (ticket !== undefined) ticket.charge(TICKET_ITEM_BYTES + chunk.length);
    else if (!budget.grow(bytes, total)) return reject(503, "too many large requests in flight");
    bytes += chunk.length;
    chunks.push(chunk);
  };
  const onEnd = (): void => {
    // If the client has already disconnected, no event will report it.
    if (!response.destroyed) onCall(new Http1Call(request, response, Buffer.concat(chunks), unsent, isBodyDropped), false);
  };
  request.on("data", withFaultBarrier(socket, onInternalError, onData));
  request.on("end", withFaultBarrier(socket, onInternalError, onEnd));
}

export class Http1Head extends HttpHead {
  readonly #request: IncomingMessage;

  constructor(request: IncomingMessage) {
    const { method = "", url = "/", headers, socket } = request;
    super(method, url, headers.host ?? "", socket instanceof TLSSocket, getCallPeer(socket));
    this.#request = request;
  }

  header(name: string): string | undefined {
    const value = this.#request.headers[name];
    return Array.isArray(value) ? value[0] : value;
  }
}

class Http1Call extends Http1Head implements HttpCall {
  readonly body: Uint8Array;
  readonly isBodyDropped: boolean;
  readonly #response: ServerResponse;
  readonly #backlog: ResponseBacklog;
  #unsentChunks: Set<Uint8Array> | undefined;

  constructor(request: IncomingMessage, response: ServerResponse, body: Buffer, unsent: ResponseBacklog, isBodyDropped = false) {
    super(request);
    this.isBodyDropped = isBodyDropped;
    this.body = body;
    this.#response = response;
    this.#backlog = unsent;
  }

  respond(status: number, headers: Readonly<Record<string, string>>, body: string | Uint8Array): void {
    // Once the response has closed, these bytes would never be released.
    if (this.#response.destroyed) return;
    assert(!this.#response.headersSent, "a request gets one response");
    const bytes = toOwnedBytes(body);
    this.#backlog.add(bytes.length);
    this.#response.writeHead(status, { ...headers, "content-length": String(bytes.length) });
    this.#response.end(this.method === "HEAD" ? undefined : bytes);
    // A response closes once it has been sent, or after its socket has closed.
    this.#response.once("close", () => freeSentJson(bytes));
  }

  writeHead(status: number, headers: Readonly<Record<string, string>>): void {
    assert(!this.#response.headersSent, "a request gets one response");
    this.#response.writeHead(status, { ...headers, ...UNBUFFERED });
    this.#response.flushHeaders();
  }

  write(chunk: string | Uint8Array): boolean {
    const bytes = toChunkBytes(chunk);
    // After the response has closed, node:http would never report these bytes as sent.
    if (this.#response.destroyed) {
      freeSentJson(bytes);
      return true;
    }
    (this.#unsentChunks ??= this.#trackUnsentChunks()).add(bytes);
    this.#backlog.add(bytes.length);
    this.#corkSocket();
    const onWritten = (error?: Error | null): void => {
      this.#backlog.release(bytes.length);
      if (!error) this.#unsentChunks!.delete(bytes);
      freeSentJson(bytes, error);
    };
    return this.#response.write(bytes, onWritten) && !this.#isQueued;
  }

  /** If the socket is destroyed, as it is for exceeding the budget, a write fails or never calls back. */
  #trackUnsentChunks(): Set<Uint8Array> {
    const chunks = new Set<Uint8Array>();
    this.#response.once("close", () => chunks.forEach((bytes) => freeSentJson(bytes)));
    return chunks;
  }

  /**
   * Clients of etcd's gateway parse each HTTP chunk as one message. Unless the socket is already corked, Node.js
   * corks the response instead, and joins all writes of a tick into one chunk.
   */
  #corkSocket(): void {
    const { socket } = this.#response;
    if (socket === null || socket.writableCorked > 0) return;
    socket.cork();
    process.nextTick(() => socket.uncork());
  }

  /**
   * Whether an earlier pipelined response must be sent first. Until then, all writes are buffered
   * in memory.
   */
  get #isQueued(): boolean {
    return this.#response.socket === null;
  }

  drained(): Promise<void> {
    const response = this.#response;
    const isQueued = this.#isQueued;
    if ((!response.writableNeedDrain && !isQueued) || response.destroyed) return Promise.resolve();
    const event = isQueued ? "socket" : "drain";
    return new Promise((resolve) => {
      const done = (): void => {
        response.off(event, done).off("close", done);
        resolve();
      };
      response.on(event, done).on("close", done);
    });
  }

  end(): void {
    this.#response.end();
  }

  abort(): void {
    this.#response.req.socket.destroy();
  }

  onDisconnect(callback: () => void): void {
    this.#response.once("close", () => {
      if (!this.#response.writableFinished) callback();
    });
  }

  onHalfClosed(callback: () => void): void {
    const { socket } = this.#response.req;
    if (socket.readableEnded) return queueMicrotask(callback);
    socket.once("end", callback);
    this.#response.once("close", () => socket.off("end", callback));
  }
}

export class Http2Call extends HttpHead implements HttpCall {
  readonly body: Uint8Array;
  readonly isBodyDropped: boolean;
  readonly #exchange: HttpExchange;
  readonly #disconnectCallbacks: (() => void)[] = [];
  readonly #drainWaiters: (() => void)[] = [];
  #isCongested = false;
  #isDisconnected = false;

  constructor(exchange: HttpExchange) {
    super(exchange.method, exchange.path, exchange.authority, exchange.isSecure, exchange.peer);
    this.body = exchange.body;
    this.isBodyDropped = exchange.isBodyDropped;
    this.#exchange = exchange;
    exchange.onCancel = (): void => {
      this.#isDisconnected = true;
      for (const callback of this.#disconnectCallbacks) callback();
      this.#notifyDrained();
    };
    exchange.onDrain = (): void => this.#notifyDrained();
  }

  #notifyDrained(): void {
    this.#isCongested = false;
    for (const resolve of this.#drainWaiters.splice(0)) resolve();
  }

  header(name: string): string | undefined {
    return this.#exchange.header(name);
  }

  respond(status: number, headers: Readonly<Record<string, string>>, body: string | Uint8Array): void {
    const bytes = toOwnedBytes(body);
    const allHeaders = { ...headers, "content-length": String(bytes.length) };
    this.#exchange.respond(status, allHeaders, this.method === "HEAD" ? new Uint8Array(0) : bytes);
  }

  writeHead(status: number, headers: Readonly<Record<string, string>>): void {
    this.#exchange.respond(status, { ...headers, ...UNBUFFERED });
  }

  write(chunk: string | Uint8Array): boolean {
    if (this.#isDisconnected) return true;
    this.#isCongested = !this.#exchange.write(toChunkBytes(chunk));
    return !this.#isCongested;
  }

  drained(): Promise<void> {
    if (!this.#isCongested || this.#isDisconnected) return Promise.resolve();
    return new Promise((resolve) => this.#drainWaiters.push(resolve));
  }

  end(): void {
    if (!this.#isDisconnected) this.#exchange.end();
  }

  abort(): void {
    this.#exchange.abort();
  }

  onDisconnect(callback: () => void): void {
    this.#disconnectCallbacks.push(callback);
  }

  /** Every HTTP/2 request half-closes, and a closed connection is reported as a disconnect. */
  onHalfClosed(): void {}
}

/** Encodes a string, which can take two bytes of memory per character. Bytes pass through, because copies would fill memory. */
export function toChunkBytes(chunk: string | Uint8Array): Uint8Array {
  return typeof chunk === "string" ? Buffer.from(chunk) : chunk;
}

/** Copies a view, which would otherwise retain its whole backing buffer until the client has read it. */
function toOwnedBytes(body: string | Uint8Array): Uint8Array {
  return typeof body === "string" || body.length < body.buffer.byteLength ? Buffer.from(body) : body;
}
