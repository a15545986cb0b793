/**
 * The HTTP/1.1 server on the gRPC port: a node:http server that is handed connections instead of
 * listening. Each connection has a deadline for sending its request.
 */
import { createServer, STATUS_CODES, type RequestListener, type Server } from "node:http";
import type { Duplex } from "node:stream";

/** Client timeouts, in milliseconds. */
export interface Http1Timeouts {
  /** Time from the first byte to the end of the headers, and to the end of the body. */
  readonly headMs: number;
  readonly requestMs: number;
  /** How often the timeouts are checked. */
  readonly checkMs: number;
}

const TIMEOUTS: Http1Timeouts = { headMs: 20_000, requestMs: 60_000, checkMs: 5_000 };
/** Idle timeout between requests on a connection. */
const IDLE_MS = 60_000;
const HEAD_BYTES_MAX = 16_384;
/** Time allowed for sending the response to an invalid request. */
const LINGER_MS = 1_000;

/**
 * Creates the server, which accepts connections through its "connection" event. Call close() to
 * stop its timer.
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
    // The client would mistake this for the response to its earlier request.
    if (asked.has(socket) || !socket.writable) socket.destroy();
    else refuse(STATUS[error.code ?? ""] ?? 400, socket);
  });
  // Node.js enforces connection timeouts only after this event. The server never listens, so emit
  // it here.
  server.emit("listening");
  return server;
}

/**
 * Lets clients half-close after a request, as `nc -N` does, and still receive the response before
 * the connection closes. The connections must have `allowHalfOpen`.
 */
export function answerHalfClosed(server: Server): void {
  // This node:http property is missing from the type definitions.
  Object.assign(server, { httpAllowHalfOpen: true });
}

/** HTTP statuses for node:http error codes. */
const STATUS: Readonly<Record<string, number>> = { HPE_HEADER_OVERFLOW: 431, ERR_HTTP_REQUEST_TIMEOUT: 408 };

/** Responds with only a status and closes the connection, even if the client does not read the response. */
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
