/**
 * A plain HTTP request and its response, independent of the HTTP version. HTTP/1.1 comes from
 * node:http, and HTTP/2 from the gRPC server. The body is buffered up to a limit.
 */
import type { IncomingMessage, ServerResponse } from "node:http";
import { TLSSocket } from "node:tls";
import { callPeerOf, TICKET_ITEM_BYTES, type CallPeer, type HttpExchange, type Ticket } from "../../rpc/index.ts";
import { assert } from "../../core/assert.ts";
import type { BodyBudget } from "./body-budget.ts";
import { UnsentAnswer, type UnsentAnswers } from "./unsent-answers.ts";
import { withFaultBarrier } from "./fault-barrier.ts";

export const JSON_TYPE = { "content-type": "application/json" } as const;

const TEXT = { "content-type": "text/plain; charset=utf-8" };

/** A request and its response, as seen by routes. */
export interface HttpCall {
  readonly method: string;
  /** The raw path: not decoded, and with ".." unresolved. */
  readonly path: string;
  readonly query: URLSearchParams;
  readonly host: string;
  /** Whether the request arrived over TLS. */
  readonly isSecure: boolean;
  readonly peer: CallPeer;
  readonly body: Uint8Array;
  header(name: string): string | undefined;
  /** Sends the complete response. */
  respond(status: number, headers: Readonly<Record<string, string>>, body: string | Uint8Array): void;
  /** Sends the response headers. The body follows with write(). */
  begin(status: number, headers: Readonly<Record<string, string>>): void;
  /**
   * Sends a chunk, which must not be modified afterward. Returns false to signal backpressure, in
   * which case the caller should await drained().
   */
  write(part: string | Uint8Array): boolean;
  /**
   * Resolves when the buffer has drained and this response is the connection's current one, or when
   * the client disconnects.
   */
  drained(): Promise<void>;
  end(): void;
  /** Drops a response that cannot be completed, so that the client does not mistake it for a complete one. */
  abort(): void;
  /** Calls back once if the client disconnects before the response ends. */
  onGone(callback: () => void): void;
  /**
   * Calls back once if the client half-closes before the response ends. Only a write would reveal
   * whether it is still reading or gone, so a call that could block indefinitely must end at that
   * point.
   */
  onHalfClosed(callback: () => void): void;
}

interface RequestTarget {
  readonly path: string;
  readonly query: URLSearchParams;
}

/**
 * Splits a request target into path and query. Avoids URL, which would resolve a ".." that is part
 * of a key.
 */
export function targetOf(text: string): RequestTarget {
  // Other targets, such as "*" or "http://...", get an empty path, which matches no route.
  if (!text.startsWith("/")) return { path: "", query: new URLSearchParams() };
  const [target = ""] = text.split("#", 1);
  const mark = target.indexOf("?");
  if (mark < 0) return { path: target, query: new URLSearchParams() };
  return { path: target.slice(0, mark), query: new URLSearchParams(target.slice(mark)) };
}

/**
 * Collects the body and then calls back. It answers 413 if the body is larger than its bound, and
 * 503 if all running bodies are larger than theirs. It answers 400 to a request with two Host
 * headers, because only one of them would be checked. An unauthenticated request is charged to its
 * ticket instead of `bodies`, and `onCall` gets `isDenied` if it must not be served.
 */
export function collectHttp1(
  request: IncomingMessage,
  response: ServerResponse,
  memory: {
    readonly bodies: BodyBudget;
    readonly answers: UnsentAnswers;
    readonly ticket?: Ticket | undefined;
    readonly isRejected?: boolean;
    /** Receives an internal error, which also closes the connection. */
    readonly onFault?: (error: unknown, path: string) => void;
  },
  onCall: (call: HttpCall, isDenied: boolean) => void,
): void {
  const { bodies: budget, ticket, onFault } = memory;
  const { socket } = request;
  const unsent = new UnsentAnswer(memory.answers, () => socket.destroy());
  const parts: Buffer[] = [];
  let bytes = 0;
  const giveBack = (): void => {
    if (ticket === undefined) budget.giveBack(bytes);
    bytes = 0;
    unsent.taken();
  };
  const discardBody = (): void => {
    parts.length = 0;
    request.removeAllListeners("data").removeAllListeners("end");
    request.resume();
  };
  const deny = (): void => {
    discardBody();
    onCall(new Http1Call(request, response, { body: Buffer.alloc(0), unsent }), true);
  };
  const refuse = (status: number, reason: string): void => {
    discardBody();
    response.writeHead(status, { ...TEXT, connection: "close" }).end(`${reason}\n`);
  };
  request.on("error", () => {});
  response.on("error", () => {});
  // The body stays in memory until the response is sent or the client disconnects.
  response.once("close", withFaultBarrier(socket, onFault, giveBack));
  if ((request.headersDistinct["host"]?.length ?? 0) > 1) return refuse(400, "multiple Host headers");
  if (memory.isRejected === true) return deny();
  const onData = (part: Buffer): void => {
    const total = bytes + part.length;
    if (ticket !== undefined && total > ticket.bytesMax) return deny();
    if (total > budget.bodyBytesMax) return refuse(413, `request body exceeds ${budget.bodyBytesMax} bytes`);
    if (ticket !== undefined) ticket.charge(TICKET_ITEM_BYTES + part.length);
    else if (!budget.grow(bytes, total)) return refuse(503, "too many large requests in flight");
    bytes += part.length;
    parts.push(part);
  };
  const onEnd = (): void => {
    // If the client has already disconnected, no event will report it.
    if (!response.destroyed) onCall(new Http1Call(request, response, { body: Buffer.concat(parts), unsent }), false);
  };
  request.on("data", withFaultBarrier(socket, onFault, onData));
  request.on("end", withFaultBarrier(socket, onFault, onEnd));
}

/** The request line and headers of a node:http request. */
export class Http1Head {
  readonly method: string;
  readonly path: string;
  readonly query: URLSearchParams;
  readonly host: string;
  readonly isSecure: boolean;
  readonly peer: CallPeer;
  readonly #request: IncomingMessage;

  constructor(request: IncomingMessage) {
    this.method = request.method ?? "";
    ({ path: this.path, query: this.query } = targetOf(request.url ?? "/"));
    this.host = request.headers.host ?? "";
    this.isSecure = request.socket instanceof TLSSocket;
    this.peer = callPeerOf(request.socket);
    this.#request = request;
  }

  header(name: string): string | undefined {
    const value = this.#request.headers[name];
    return Array.isArray(value) ? value[0] : value;
  }
}

class Http1Call extends Http1Head implements HttpCall {
  readonly body: Uint8Array;
  readonly #response: ServerResponse;
  readonly #unsent: UnsentAnswer;

  constructor(
    request: IncomingMessage,
    response: ServerResponse,
    { body, unsent }: { readonly body: Buffer; readonly unsent: UnsentAnswer },
  ) {
    super(request);
    this.body = body;
    this.#response = response;
    this.#unsent = unsent;
  }

  respond(status: number, headers: Readonly<Record<string, string>>, body: string | Uint8Array): void {
    // Once the response has closed, these bytes would never be released.
    if (this.#response.destroyed) return;
    assert(!this.#response.headersSent, "a request gets one response");
    const bytes = ownBytesOf(body);
    this.#unsent.add(bytes.length);
    this.#response.writeHead(status, { ...headers, "content-length": String(bytes.length) });
    this.#response.end(this.method === "HEAD" ? undefined : bytes);
  }

  begin(status: number, headers: Readonly<Record<string, string>>): void {
    assert(!this.#response.headersSent, "a request gets one response");
    this.#response.writeHead(status, headers);
    this.#response.flushHeaders();
  }

  write(part: string | Uint8Array): boolean {
    // After the response has closed, node:http would never report these bytes as sent.
    if (this.#response.destroyed) return true;
    // Write bytes, because a string can take two bytes of memory per character.
    const bytes = typeof part === "string" ? Buffer.from(part) : part;
    this.#unsent.add(bytes.length);
    return this.#response.write(bytes, () => this.#unsent.taken(bytes.length)) && !this.#isBehind;
  }

  /**
   * Whether an earlier pipelined response must be sent first. Until then, all writes are buffered
   * in memory.
   */
  get #isBehind(): boolean {
    return this.#response.socket === null;
  }

  drained(): Promise<void> {
    const response = this.#response;
    const isBehind = this.#isBehind;
    if ((!response.writableNeedDrain && !isBehind) || response.destroyed) return Promise.resolve();
    const turn = isBehind ? "socket" : "drain";
    return new Promise((resolve) => {
      const done = (): void => {
        response.off(turn, done).off("close", done);
        resolve();
      };
      response.on(turn, done).on("close", done);
    });
  }

  end(): void {
    this.#response.end();
  }

  abort(): void {
    this.#response.req.socket.destroy();
  }

  onGone(callback: () => void): void {
    this.#response.once("close", () => {
      if (!this.#response.writableFinished) callback();
    });
  }

  onHalfClosed(callback: () => void): void {
    const { socket } = this.#response.req;
    if (socket.readableEnded) {
      queueMicrotask(callback);
      return;
    }
    socket.once("end", callback);
    this.#response.once("close", () => socket.off("end", callback));
  }
}

/** Adapts an HTTP/2 request to HttpCall. */
export class Http2Call implements HttpCall {
  readonly method: string;
  readonly path: string;
  readonly query: URLSearchParams;
  readonly host: string;
  readonly isSecure: boolean;
  readonly peer: CallPeer;
  readonly body: Uint8Array;
  readonly #exchange: HttpExchange;
  readonly #gone: (() => void)[] = [];
  #drained: (() => void)[] = [];
  #isFull = false;
  #isGone = false;

  constructor(exchange: HttpExchange) {
    this.method = exchange.method;
    ({ path: this.path, query: this.query } = targetOf(exchange.path));
    this.host = exchange.authority;
    this.isSecure = exchange.isSecure;
    this.peer = exchange.peer;
    this.body = exchange.body;
    this.#exchange = exchange;
    exchange.onCancel = (): void => {
      this.#isGone = true;
      for (const callback of this.#gone) callback();
      this.#release();
    };
    exchange.onDrain = (): void => this.#release();
  }

  #release(): void {
    this.#isFull = false;
    const waiting = this.#drained;
    this.#drained = [];
    for (const resolve of waiting) resolve();
  }

  header(name: string): string | undefined {
    return this.#exchange.header(name);
  }

  respond(status: number, headers: Readonly<Record<string, string>>, body: string | Uint8Array): void {
    const bytes = ownBytesOf(body);
    this.#exchange.respond(
      status,
      { ...headers, "content-length": String(bytes.length) },
      this.method === "HEAD" ? new Uint8Array(0) : bytes,
    );
  }

  begin(status: number, headers: Readonly<Record<string, string>>): void {
    this.#exchange.respond(status, headers);
  }

  write(part: string | Uint8Array): boolean {
    if (this.#isGone) return true;
    const hasRoom = this.#exchange.write(typeof part === "string" ? Buffer.from(part) : part);
    this.#isFull = !hasRoom;
    return hasRoom;
  }

  drained(): Promise<void> {
    if (!this.#isFull || this.#isGone) return Promise.resolve();
    return new Promise((resolve) => {
      this.#drained.push(resolve);
    });
  }

  end(): void {
    if (!this.#isGone) this.#exchange.end();
  }

  abort(): void {
    this.#exchange.abort();
  }

  onGone(callback: () => void): void {
    this.#gone.push(callback);
  }

  /** Every HTTP/2 request half-closes, and a closed connection is reported as a disconnect. */
  onHalfClosed(): void {}
}

/** Copies a view, which would otherwise retain its whole backing buffer until the client has read it. */
function ownBytesOf(body: string | Uint8Array): Uint8Array {
  return typeof body === "string" || body.length < body.buffer.byteLength ? Buffer.from(body) : body;
}
