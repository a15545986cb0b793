/**
 * The HTTP/1.1 server on the gRPC port: a node:http server that is handed connections instead of
 * listening. Each connection has a deadline for sending its request.
 */
import type { IncomingMessage, RequestListener, Server } from "node:http";
import { nodeHttp } from "../../host/network/node-http.ts";
import type { Duplex } from "node:stream";
import { allowHalfClose } from "../node-internals.ts";
import { formatHttpRejection } from "../../rpc/grpc/http-rejection.ts";
import { HTTP1_TIMEOUTS_DEFAULT } from "../limits.ts";

/**
 * Idle timeout between requests on an HTTP/1.1 connection. For an idle unauthenticated connection, it expires
 * between the drain and close deadlines of unauthenticated-connections.ts.
 */
const HTTP1_IDLE_TIMEOUT_MS = 60_000;
/** Maximum size of an HTTP/1.1 request's headers, the same as the default header list limit of HTTP/2. */
const HTTP1_HEADER_BYTES_MAX = 16_384;
/** Time for a client to read the response to an invalid request. */
const HTTP1_LINGER_MS = 1_000;

/**
 * Creates the server, which accepts connections through its "connection" event. Call close() to
 * stop its timer.
 */
export function createHttp1Server(
  listener: RequestListener,
  timeouts: typeof HTTP1_TIMEOUTS_DEFAULT = HTTP1_TIMEOUTS_DEFAULT,
): Server {
  const server = nodeHttp.createServer(
    {
      headersTimeout: timeouts.headersMs,
      requestTimeout: timeouts.requestMs,
      connectionsCheckingInterval: timeouts.checkIntervalMs,
      keepAliveTimeout: HTTP1_IDLE_TIMEOUT_MS,
      maxHeaderSize: HTTP1_HEADER_BYTES_MAX,
      shouldUpgradeCallback: isWebSocketHandshake,
    },
    listener,
  );
  allowHalfClose(server);
  const usedSockets = new WeakSet<Duplex>();
  server.on("request", ({ socket }) => usedSockets.add(socket));
  server.on("clientError", (error: NodeJS.ErrnoException, socket) => {
    // On a connection that has carried a request, send no error response, because the client would mistake it for the response to
    // that request.
    if (usedSockets.has(socket) || !socket.writable) socket.destroy();
    else rejectWithStatus(STATUS_BY_ERROR_CODE[error.code ?? ""] ?? 400, socket);
  });
  // Node.js enforces connection timeouts only after this event. The server never listens, so emit
  // it here.
  server.emit("listening");
  return server;
}

const STATUS_BY_ERROR_CODE: Readonly<Record<string, number>> = { HPE_HEADER_OVERFLOW: 431, ERR_HTTP_REQUEST_TIMEOUT: 408 };

/** Responds to a request whose path may be unknown, and closes the connection, even if the client does not read the response. */
export function rejectWithStatus(status: number, socket: Duplex): void {
  socket.on("error", () => {});
  setTimeout(() => socket.destroy(), HTTP1_LINGER_MS).unref();
  const reason = nodeHttp.STATUS_CODES[status]!;
  const body = formatHttpRejection(status, reason);
  const headers = `connection: close\r\ncontent-type: application/json\r\ncontent-length: ${body.length}`;
  socket.end(`HTTP/1.1 ${status} ${reason}\r\n${headers}\r\n\r\n${body}`);
}

/**
 * Any other offer of an upgrade is ignored, such as that of HTTP/2 by Java's client. A handshake has no body, with which
 * Node.js would also pass a wrapper instead of the socket.
 */
function isWebSocketHandshake({ headers }: IncomingMessage): boolean {
  const hasBody = headers["transfer-encoding"] !== undefined || Number(headers["content-length"] ?? 0) > 0;
  return headers.upgrade?.toLowerCase() === "websocket" && !hasBody;
}
