/**
 * One plain HTTP request and its answer, for every version of HTTP. HTTP/1.1 comes from node:http,
 * and HTTP/2 from the server of the gRPC port. The body is collected up to a bound.
 */
import type { IncomingMessage, ServerResponse } from "node:http";
import { TLSSocket } from "node:tls";
import { callPeerOf, TICKET_ITEM_BYTES, type CallPeer, type HttpExchange, type Ticket } from "../../rpc/index.ts";
import type { BodyBudget } from "./body-budget.ts";
import { UnsentAnswer, type UnsentAnswers } from "./unsent-answers.ts";

export const JSON_TYPE = { "content-type": "application/json" } as const;

const TEXT = { "content-type": "text/plain; charset=utf-8" };

/** A request and its answer, as routes see them. */
export interface HttpCall {
  readonly method: string;
  /** The path exactly as it was sent. It is not decoded, and ".." is not resolved. */
  readonly path: string;
  readonly query: URLSearchParams;
  readonly host: string;
  /** Tells whether the request came over TLS. */
  readonly isSecure: boolean;
  readonly peer: CallPeer;
  readonly body: Uint8Array;
  header(name: string): string | undefined;
  /** Sends the whole answer. */
  respond(status: number, headers: Readonly<Record<string, string>>, body: string | Uint8Array): void;
  /** Sends the head of an answer. write() continues it. */
  begin(status: number, headers: Readonly<Record<string, string>>): void;
  /**
   * Sends a part. Its bytes must not change afterwards. Returns false if many bytes wait, and then
   * the caller should wait for drained().
   */
  write(part: string | Uint8Array): boolean;
  /**
   * Resolves when few bytes wait and the connection sends this answer, or when the client is gone.
   */
  drained(): Promise<void>;
  end(): void;
  /** Calls back once if the client leaves before the end. */
  onGone(callback: () => void): void;
  /**
   * Calls back once if the client has closed its sending side before the end. It may still read, or
   * it may be gone, which only a write would show. So a call must end then if it could wait for ever.
   */
  onHalfClosed(callback: () => void): void;
}

interface RequestTarget {
  readonly path: string;
  readonly query: URLSearchParams;
}

/**
 * Returns the path and query of a request. URL is not used, because it would resolve "..", which a
 * key may contain.
 */
export function targetOf(text: string): RequestTarget {
  // Other targets, such as "*" or "http://...", get an empty path, at which there is no route.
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
  },
  onCall: (call: HttpCall, isDenied: boolean) => void,
): void {
  const { bodies: budget, ticket } = memory;
  const unsent = new UnsentAnswer(memory.answers, () => request.socket.destroy());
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
  // The body is kept in memory until the answer is sent, or the client is gone.
  response.once("close", giveBack);
  if ((request.headersDistinct["host"]?.length ?? 0) > 1) return refuse(400, "there must be only one Host header");
  if (memory.isRejected === true) return deny();
  request.on("data", (part: Buffer) => {
    const total = bytes + part.length;
    if (ticket !== undefined && total > ticket.bytesMax) return deny();
    if (total > budget.bodyBytesMax) return refuse(413, `a body must have at most ${budget.bodyBytesMax} bytes`);
    if (ticket !== undefined) ticket.charge(TICKET_ITEM_BYTES + part.length);
    else if (!budget.grow(bytes, total)) return refuse(503, "too many large requests are under way");
    bytes += part.length;
    parts.push(part);
  });
  request.on("end", () => {
    // If the client is already gone, there will be no event that says so.
    if (!response.destroyed) onCall(new Http1Call(request, response, { body: Buffer.concat(parts), unsent }), false);
  });
}

/** Holds what the head of a request to node:http says. */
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
    // After the response has closed, nobody would give these bytes back.
    if (this.#response.destroyed) return;
    const bytes = ownBytesOf(body);
    this.#unsent.add(bytes.length);
    this.#response.writeHead(status, { ...headers, "content-length": String(bytes.length) });
    this.#response.end(this.method === "HEAD" ? undefined : bytes);
  }

  begin(status: number, headers: Readonly<Record<string, string>>): void {
    this.#response.writeHead(status, headers);
    this.#response.flushHeaders();
  }

  write(part: string | Uint8Array): boolean {
    // After the response has closed, node:http would never report these bytes as sent.
    if (this.#response.destroyed) return true;
    // Bytes are written because a text may take twice as much memory as it has characters.
    const bytes = typeof part === "string" ? Buffer.from(part) : part;
    this.#unsent.add(bytes.length);
    return this.#response.write(bytes, () => this.#unsent.taken(bytes.length)) && !this.#isBehind;
  }

  /**
   * Tells whether another answer of the connection must be sent first. Until then, everything that
   * is written stays in memory.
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

/** Presents a request over HTTP/2 as an HttpCall. */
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

  onGone(callback: () => void): void {
    this.#gone.push(callback);
  }

  /** Over HTTP/2 every request ends like this, and a connection that ends is gone. */
  onHalfClosed(): void {}
}

/** Copies a view, because it would keep its whole buffer in memory until the client has read it. */
function ownBytesOf(body: string | Uint8Array): Uint8Array {
  return typeof body === "string" || body.length < body.buffer.byteLength ? Buffer.from(body) : body;
}
