/**
 * WebSockets on the gateway's paths, as in etcd. Each client message is a JSON request, and each
 * server message is one line of the response. This lets an HTTP-only client multiplex watches on
 * one connection, request their progress and cancel them.
 */
import type { IncomingMessage } from "node:http";
import type { Duplex } from "node:stream";
import type { WebSocket, WebSocketServer } from "ws";
import { TICKET_ITEM_BYTES, type Ticket } from "../../rpc/index.ts";
import { Http1Head, toChunkBytes, type HttpCall } from "./http-call.ts";
import { freeSentJson } from "./json-bytes.ts";
import loadWs from "./load-ws.cts";
import { ResponseBacklog, type ResponseBacklogBudget } from "./response-backlog.ts";
import { WEB_SOCKET_PING_INTERVAL_MS } from "../limits.ts";

/**
 * High-water mark of a WebSocket's buffered bytes, at which write() signals backpressure. The same
 * as for an HTTP/2 stream.
 */
const WEB_SOCKET_SEND_BYTES_HIGH = 65_536;
/**
 * Maximum size of a request over a WebSocket. It is small because each connection buffers its
 * incomplete request in memory.
 */
const WEB_SOCKET_MESSAGE_BYTES_MAX = 32_768;
const CLOSE_NORMAL = 1_000;

const NEWLINE = 10;

/** Holds no connections, so all servers of a thread share it. */
let webSocketServer: WebSocketServer | undefined;

/** Opens the WebSocket for an upgrade request from a node:http server, or responds with an error. */
export function acceptWebSocket(
  request: IncomingMessage,
  socket: Duplex,
  head: Buffer,
  ticket: Ticket | undefined,
  onOpen: (webSocket: WebSocket) => void,
): void {
  const ws = (loadWs as unknown as () => { readonly WebSocketServer: typeof WebSocketServer })();
  webSocketServer ??= new ws.WebSocketServer({
    noServer: true,
    clientTracking: false,
    maxPayload: WEB_SOCKET_MESSAGE_BYTES_MAX,
    // Browsers can send a token only under this subprotocol, and expect its name echoed in the
    // response.
    handleProtocols: (protocols) => (protocols.has("Bearer") ? "Bearer" : false),
  });
  webSocketServer.handleUpgrade(request, socket, head, (webSocket) => {
    startKeepalive(webSocket);
    if (ticket !== undefined) limitFrames(webSocket, socket, ticket);
    onOpen(webSocket);
  });
}

/** Charges an unauthenticated client for every byte and ping, because `ws` buffers fragments and pongs on its own. */
function limitFrames(webSocket: WebSocket, socket: Duplex, ticket: Ticket): void {
  let bytes = 0;
  const charge = (count: number): void => {
    ticket.charge(count);
    bytes += count;
    if (bytes > 2 * WEB_SOCKET_MESSAGE_BYTES_MAX) socket.destroy();
  };
  socket.on("data", (chunk: Buffer) => charge(chunk.length));
  webSocket.on("ping", () => charge(TICKET_ITEM_BYTES));
}

/** Terminates a connection whose client does not respond to a ping. */
function startKeepalive(webSocket: WebSocket): void {
  let isAlive = true;
  const timer = setInterval(() => {
    if (!isAlive) return webSocket.terminate();
    isAlive = false;
    webSocket.ping();
  }, WEB_SOCKET_PING_INTERVAL_MS);
  timer.unref();
  webSocket.on("pong", () => (isAlive = true));
  webSocket.on("close", () => clearInterval(timer));
  // The WebSocket closes automatically after an error.
  webSocket.on("error", () => {});
}

export class WebSocketCall extends Http1Head implements HttpCall {
  override readonly method = "POST";
  /** The request, for methods that take a single one. */
  body: Uint8Array = new Uint8Array(0);
  onMessage: ((text: string) => void) | undefined;
  readonly #webSocket: WebSocket;
  readonly #backlog: ResponseBacklog;
  /** Whether a message is unfinished, so that the next write continues it. */
  #isMidMessage = false;
  readonly #drainWaiters: (() => void)[] = [];

  constructor(webSocket: WebSocket, request: IncomingMessage, responses: ResponseBacklogBudget) {
    super(request);
    this.#webSocket = webSocket;
    // A client that keeps sending requests without reading the responses is disconnected.
    this.#backlog = new ResponseBacklog(responses, () => webSocket.terminate());
    webSocket.on("message", (data) => this.onMessage?.(String(data)));
    webSocket.on("close", () => {
      this.#backlog.release();
      this.#notifyDrained();
    });
  }

  respond(_status: number, _headers: Readonly<Record<string, string>>, body: string | Uint8Array): void {
    this.#send(toChunkBytes(body), true);
    this.end();
  }

  writeHead(): void {}

  /** Pauses or resumes reading. Messages that were already read are still delivered. */
  setReading(isReading: boolean): void {
    if (isReading !== this.#webSocket.isPaused) return;
    if (isReading) this.#webSocket.resume();
    else this.#webSocket.pause();
  }

  /** Sends a line as one message, which may take several writes. */
  write(chunk: string | Uint8Array): boolean {
    const bytes = toChunkBytes(chunk);
    const isEnd = bytes.at(-1) === NEWLINE;
    this.#send(isEnd ? bytes.subarray(0, -1) : bytes, isEnd);
    return this.#webSocket.bufferedAmount < WEB_SOCKET_SEND_BYTES_HIGH;
  }

  #send(bytes: Uint8Array, fin: boolean): void {
    const { OPEN, readyState } = this.#webSocket;
    if (readyState !== OPEN) return;
    const { length } = bytes;
    this.#backlog.add(length);
    this.#isMidMessage = !fin;
    this.#webSocket.send(bytes, { fin, binary: false }, (error) => {
      this.#backlog.release(length);
      freeSentJson(bytes, error);
      if (this.#webSocket.bufferedAmount < WEB_SOCKET_SEND_BYTES_HIGH) this.#notifyDrained();
    });
  }

  #notifyDrained(): void {
    for (const resolve of this.#drainWaiters.splice(0)) resolve();
  }

  drained(): Promise<void> {
    const { bufferedAmount, readyState, OPEN } = this.#webSocket;
    if (bufferedAmount < WEB_SOCKET_SEND_BYTES_HIGH || readyState !== OPEN) return Promise.resolve();
    return new Promise((resolve) => this.#drainWaiters.push(resolve));
  }

  end(): void {
    if (this.#isMidMessage) this.#send(new Uint8Array(0), true);
    this.#webSocket.close(CLOSE_NORMAL);
  }

  abort(): void {
    this.#webSocket.terminate();
  }

  onDisconnect(callback: () => void): void {
    this.#webSocket.once("close", callback);
  }

  /** A WebSocket cannot be half-closed. */
  onHalfClosed(): void {}
}
