/**
 * The HTTP/1.1 server on the gRPC port. It is a server of node:http that does not listen itself,
 * but is handed connections. Each connection has a limited time to send its request.
 */
import { createServer, STATUS_CODES, type RequestListener, type Server } from "node:http";
import type { Duplex } from "node:stream";

/** How long a client may take, in milliseconds. */
export interface Http1Timeouts {
  /** The time from the first byte to the end of the head, and to the end of the body. */
  readonly headMs: number;
  readonly requestMs: number;
  /** How often these times are checked. */
  readonly checkMs: number;
}

const TIMEOUTS: Http1Timeouts = { headMs: 20_000, requestMs: 60_000, checkMs: 5_000 };
/** The time that a connection may wait between two requests. */
const IDLE_MS = 60_000;
const HEAD_BYTES_MAX = 16_384;
/** The time for sending the answer to an invalid request. */
const LINGER_MS = 1_000;

/**
 * Creates the server. Its event "connection" takes connections. close() must be called at the end
 * to stop its timer.
 */
export function createHttp1Server(listener: RequestListener, timeouts: Http1Timeouts = TIMEOUTS): Server {
  const server = createServer(
    {
      headersTimeout: timeouts.headMs,
      requestTimeout: timeouts.requestMs,
      connectionsCheckingInterval: timeouts.checkMs,
      keepAliveTimeout: IDLE_MS,
      maxHeaderSize: HEAD_BYTES_MAX,
    },
    listener,
  );
  answerHalfClosed(server);
  const asked = new WeakSet<Duplex>();
  server.on("request", ({ socket }) => asked.add(socket));
  server.on("clientError", (error: NodeJS.ErrnoException, socket) => {
    // The client would take this answer for the answer to its earlier request.
    if (asked.has(socket) || !socket.writable) socket.destroy();
    else refuse(STATUS[error.code ?? ""] ?? 400, socket);
  });
  // Node checks the times of connections only after this event. The server never listens, so the
  // event is emitted here.
  server.emit("listening");
  return server;
}

/**
 * Lets the clients of a server close their sending side behind a request, as `nc -N` does. They get
 * the answer, and then the connection ends. The connections must have `allowHalfOpen`.
 */
export function answerHalfClosed(server: Server): void {
  // The types do not know this property of node:http.
  Object.assign(server, { httpAllowHalfOpen: true });
}

/** The statuses for error codes of node:http. */
const STATUS: Readonly<Record<string, number>> = { HPE_HEADER_OVERFLOW: 431, ERR_HTTP_REQUEST_TIMEOUT: 408 };

/**
 * Answers with a status alone, and closes the connection. It is also closed if the client does not
 * read the answer.
 */
export function refuse(status: number, socket: Duplex): void {
  socket.on("error", () => {});
  setTimeout(() => socket.destroy(), LINGER_MS).unref();
  socket.end(`HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n`);
}

/**
 * Skips the rest of what was read from a destroyed connection. node:http would still parse it, and one
 * read can hold 2,000 requests. There is no public API for this, so it does nothing if the parser changes.
 */
export function stopParsing(socket: Duplex): void {
  const { parser } = socket as { readonly parser?: { onIncoming?: () => number } | null };
  // To llhttp, 2 means that the connection has switched to another protocol.
  if (parser?.onIncoming !== undefined) parser.onIncoming = () => 2;
}
