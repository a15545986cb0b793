/**
 * WebSockets on the gateway's paths, as etcd has them. Each message from the client is a request in
 * JSON, and each message to the client is a line of the answer. So a client that only knows HTTP
 * can have several watches on one connection, ask for their progress and cancel them.
 */
import type { IncomingMessage, Server } from "node:http";
import type { Duplex } from "node:stream";
import type { WebSocket, WebSocketServer } from "ws";
import { TICKET_ITEM_BYTES, type Ticket } from "../../rpc/index.ts";
import { Http1Head, type HttpCall } from "./http-call.ts";
import loadWs from "./load-ws.cts";
import { UnsentAnswer, type UnsentAnswers } from "./unsent-answers.ts";

/** When this many bytes wait for the client, write() tells the caller to wait. */
const WAITING_BYTES_HIGH = 65_536;
/** The size of the largest request. Incomplete requests are kept in memory for each connection. */
const MESSAGE_BYTES_MAX = 32_768;
/**
 * A client that disappears without closing its connection is noticed after about twice this time.
 */
const PING_MS = 30_000;
/** WebSocket's code for a normal end. */
const CLOSE_NORMAL = 1_000;
/** Headers that are removed when a request for another protocol is answered over HTTP/1.1. */
const UPGRADE_HEADERS: ReadonlySet<string> = new Set(["upgrade", "connection", "http2-settings"]);

const NEWLINE = 10;

/**
 * Returns the bytes of a text. Bytes are not copied, because long answers would fill the memory
 * with copies.
 */
function bytesOf(part: string | Uint8Array): Uint8Array {
  return typeof part === "string" ? Buffer.from(part) : part;
}

/** Takes requests to change to another protocol from a server of node:http. */
export class WebSockets {
  #server: WebSocketServer | undefined;

  /** Opens the WebSocket, or answers with an error. */
  open(
    request: IncomingMessage,
    socket: Duplex,
    { head, answers, ticket }: { readonly head: Buffer; readonly answers: UnsentAnswers; readonly ticket: Ticket | undefined },
    onOpen: (webSocket: WebSocket, call: WebSocketCall) => void,
  ): void {
    this.#server ??= createWebSocketServer();
    this.#server.handleUpgrade(request, socket, head, (webSocket) => {
      watchOver(webSocket);
      if (ticket !== undefined) limitFrames(webSocket, socket, ticket);
      onOpen(webSocket, new WebSocketCall(webSocket, request, answers));
    });
  }
}

function createWebSocketServer(): WebSocketServer {
  const ws = (loadWs as unknown as () => { readonly WebSocketServer: typeof WebSocketServer })();
  return new ws.WebSocketServer({
    noServer: true,
    clientTracking: false,
    maxPayload: MESSAGE_BYTES_MAX,
    // Browsers can send a token only as a protocol with this name, and expect the name in the
    // answer.
    handleProtocols: (protocols) => (protocols.has("Bearer") ? "Bearer" : false),
  });
}

export function isWebSocket({ headers }: IncomingMessage): boolean {
  return headers.upgrade?.toLowerCase() === "websocket";
}

/**
 * Serves a request that offers to change to HTTP/2 over HTTP/1.1. Java's client sends such
 * requests. Node has already given up the connection, and has not read the body. So the server gets
 * the connection again, and the request without the offer.
 */
export function declineUpgrade(server: Server, request: IncomingMessage, socket: Duplex, head: Buffer): void {
  let text = `${request.method} ${request.url} HTTP/${request.httpVersion}\r\n`;
  const { rawHeaders } = request;
  for (let i = 0; i < rawHeaders.length; i += 2) {
    if (!UPGRADE_HEADERS.has(rawHeaders[i]!.toLowerCase())) text += `${rawHeaders[i]}: ${rawHeaders[i + 1]}\r\n`;
  }
  socket.unshift(Buffer.concat([Buffer.from(`${text}\r\n`, "latin1"), head]));
  server.emit("connection", socket);
}

/** Charges an unauthenticated client for every byte and ping, because `ws` buffers fragments and pongs on its own. */
function limitFrames(webSocket: WebSocket, socket: Duplex, ticket: Ticket): void {
  let bytes = 0;
  const charge = (more: number): void => {
    ticket.charge(more);
    if ((bytes += more) > 2 * MESSAGE_BYTES_MAX) socket.destroy();
  };
  socket.on("data", (chunk: Buffer) => charge(chunk.length));
  webSocket.on("ping", () => charge(TICKET_ITEM_BYTES));
}

/** Ends a connection whose client does not answer a ping. */
function watchOver(webSocket: WebSocket): void {
  let isHeard = true;
  const timer = setInterval(() => {
    if (!isHeard) return webSocket.terminate();
    isHeard = false;
    webSocket.ping();
  }, PING_MS);
  timer.unref();
  webSocket.on("pong", () => (isHeard = true));
  webSocket.on("close", () => clearInterval(timer));
  // After an error the WebSocket closes by itself.
  webSocket.on("error", () => {});
}

/** A WebSocket as a call of the gateway. */
export class WebSocketCall extends Http1Head implements HttpCall {
  override readonly method = "POST";
  /** The request, for methods that take a single one. */
  body: Uint8Array = new Uint8Array(0);
  /** Called with each message from the client. */
  onMessage: ((text: string) => void) | undefined;
  readonly #webSocket: WebSocket;
  readonly #unsent: UnsentAnswer;
  /** It is true while a message is incomplete. The next write continues it. */
  #isAmid = false;
  #drained: (() => void)[] = [];

  constructor(webSocket: WebSocket, request: IncomingMessage, answers: UnsentAnswers) {
    super(request);
    this.#webSocket = webSocket;
    // A client that keeps asking without reading the answers loses its connection.
    this.#unsent = new UnsentAnswer(answers, () => webSocket.terminate());
    webSocket.on("message", (data) => this.onMessage?.(String(data)));
    webSocket.on("close", () => {
      this.#unsent.taken();
      this.#release();
    });
  }

  respond(_status: number, _headers: Readonly<Record<string, string>>, body: string | Uint8Array): void {
    this.#send(bytesOf(body), true);
    this.end();
  }

  begin(): void {}

  /** With false, no more is read from the connection. What was read already still arrives. */
  setReading(isReading: boolean): void {
    if (isReading !== this.#webSocket.isPaused) return;
    if (isReading) this.#webSocket.resume();
    else this.#webSocket.pause();
  }

  /** Sends a line as one message, which may take several writes. */
  write(part: string | Uint8Array): boolean {
    const bytes = bytesOf(part);
    const isEnd = bytes.at(-1) === NEWLINE;
    this.#send(isEnd ? bytes.subarray(0, -1) : bytes, isEnd);
    return this.#webSocket.bufferedAmount < WAITING_BYTES_HIGH;
  }

  #send(bytes: Uint8Array, fin: boolean): void {
    const { OPEN, readyState } = this.#webSocket;
    if (readyState !== OPEN) return;
    const { length } = bytes;
    this.#unsent.add(length);
    this.#isAmid = !fin;
    this.#webSocket.send(bytes, { fin, binary: false }, () => {
      this.#unsent.taken(length);
      if (this.#webSocket.bufferedAmount < WAITING_BYTES_HIGH) this.#release();
    });
  }

  #release(): void {
    const waiting = this.#drained;
    this.#drained = [];
    for (const resolve of waiting) resolve();
  }

  drained(): Promise<void> {
    const { bufferedAmount, readyState, OPEN } = this.#webSocket;
    if (bufferedAmount < WAITING_BYTES_HIGH || readyState !== OPEN) return Promise.resolve();
    return new Promise((resolve) => this.#drained.push(resolve));
  }

  end(): void {
    if (this.#isAmid) this.#send(new Uint8Array(0), true);
    this.#webSocket.close(CLOSE_NORMAL);
  }

  onGone(callback: () => void): void {
    this.#webSocket.once("close", callback);
  }

  /** A WebSocket closes both sides together. */
  onHalfClosed(): void {}
}
