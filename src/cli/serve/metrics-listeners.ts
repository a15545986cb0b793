/**
 * Serves /metrics, /health, /livez and /readyz on separate ports (--listen-metrics-urls), so that
 * monitoring needs no access to the port that accepts writes.
 */
import type { RequestListener, Server as HttpServer } from "node:http";
import { createServer as createHttpsServer, Server as HttpsServer } from "node:https";
import type { Socket } from "node:net";
import { nodeHttp } from "../../host/network/node-http.ts";
import { FairShare } from "../../host/memory/fair-share.ts";
import { getCallPeer } from "../../rpc/index.ts";
import { BodyBudget } from "../../server/http/body-budget.ts";
import { isPreflight, respondToPreflight, setCorsHeaders } from "../../server/http/cors.ts";
import { ResponseBacklogBudget } from "../../server/http/response-backlog.ts";
import { HandshakeTracker } from "../../server/handshake-tracker.ts";
import { allowHalfClose, stopParsing } from "../../server/node-internals.ts";
import { readHttp1Request, TEXT_HEADERS } from "../../server/http/http-call.ts";
import { checkRequestOrigin } from "../../server/http/origin-guard.ts";
import { respondError } from "../../server/http/http-errors.ts";
import { listenAt } from "../../host/network/node-listener.ts";
import { formatListenAddress, parseListenAddress } from "../../server/listen-addresses.ts";
import { rejectByCertificateRules } from "../../server/listeners.ts";
import type { Server } from "../../server/serve.ts";
import type { NodeConfig } from "../config/node-config.ts";
import { listenFailure } from "./port-check.ts";
import { SERVER_INTERNALS } from "../../server/server-internals.ts";

/** Maximum size of a request body. Monitoring requests need none. */
const METRICS_BODY_BYTES_MAX = 1_024;
/** Limit on the total size of buffered request bodies: about METRICS_BODY_BYTES_MAX for each connection. */
const METRICS_BODIES_BYTES_MAX = 1 << 20;
/** Limit on the total size of responses that clients have not yet read. */
const METRICS_UNSENT_BYTES_MAX = 8 << 20;
/**
 * Maximum number of connections. Beyond it an existing one is closed, because rejecting new ones
 * would let idle connections keep health probes out.
 */
const METRICS_CONNECTIONS_MAX = 1_000;
/** A connection is closed if it has more requests in flight, which bounds the work that one client can queue. */
const METRICS_PIPELINED_MAX = 16;
/** Time limit for receiving a request and its headers, so that slow clients cannot hold connections. */
const METRICS_REQUEST_TIMEOUT_MS = 20_000;
const HTTP_SERVER_OPTIONS = {
  headersTimeout: METRICS_REQUEST_TIMEOUT_MS,
  requestTimeout: METRICS_REQUEST_TIMEOUT_MS,
  maxHeaderSize: 16_384,
};

export interface MetricsListeners {
  /** The URLs being listened on. */
  readonly addresses: readonly string[];
  close(): Promise<void>;
}

/** Listens on all addresses. If one fails, closes the others and rejects with an ExitError. */
export async function openMetricsListeners(server: Server, { metrics: urls, serve }: NodeConfig): Promise<MetricsListeners> {
  const { allowedHosts = [], allowedOrigins = [] } = typeof serve.http === "object" ? serve.http : {};
  const guard = { allowedHosts, allowedOrigins, advertised: (): readonly string[] => serve.advertise ?? [] };
  const memory = {
    bodies: new BodyBudget(METRICS_BODY_BYTES_MAX, METRICS_BODIES_BYTES_MAX),
    responses: new ResponseBacklogBudget(METRICS_UNSENT_BYTES_MAX),
  };
  const connections = new FairShare(METRICS_CONNECTIONS_MAX);
  const servers: HttpServer[] = [];
  const handshakes: HandshakeTracker[] = [];
  const addresses: string[] = [];
  const close = async (): Promise<void> => {
    const closing = Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
    for (const server of servers) server.closeAllConnections();
    for (const tracker of handshakes) tracker.destroyAll();
    await closing;
  };
  const inFlight = new WeakMap<Socket, number>();
  const onRequest: RequestListener = (request, response) => {
    const { socket } = request;
    inFlight.set(socket, (inFlight.get(socket) ?? 0) + 1);
    if (inFlight.get(socket)! > METRICS_PIPELINED_MAX) return stopParsing(socket.destroy());
    response.once("close", () => inFlight.set(socket, inFlight.get(socket)! - 1));
    setCorsHeaders(response, allowedOrigins);
    readHttp1Request(request, response, memory, (call) => {
      const rejection = checkRequestOrigin(call, guard);
      if (rejection !== undefined) return call.respond(rejection.status, TEXT_HEADERS, `${rejection.reason}\n`);
      if (isPreflight(call)) return respondToPreflight(call);
      routes
        .handle(call, { isMonitoring: true })
        .catch((error: unknown) => respondError(call, error))
        .catch(() => call.abort());
    });
  };
  const { routes, certificate } = SERVER_INTERNALS.get(server)!;
  const secureServers: HttpsServer[] = [];
  certificate.onRenewed.push((renewed) => secureServers.forEach((listener) => listener.setSecureContext(renewed)));
  const create = (isSecure: boolean): HttpServer => {
    const server = isSecure
      ? createHttpsServer({ ...HTTP_SERVER_OPTIONS, ...certificate.tls, allowHalfOpen: true }, onRequest)
      : nodeHttp.createServer(HTTP_SERVER_OPTIONS, onRequest);
    if (server instanceof HttpsServer) {
      secureServers.push(server);
      handshakes.push(new HandshakeTracker(server));
      // Must run before the listener that reads requests. Also records the peer.
      server.prependListener(
        "secureConnection",
        (socket) => rejectByCertificateRules(socket, certificate.tls) || getCallPeer(socket),
      );
    }
    allowHalfClose(server);
    server.on("connection", (socket: Socket) => {
      const share = connections.add(socket.remoteAddress ?? "local", connections, () => socket.destroy());
      socket.once("close", () => share.release());
      share.grow(1);
    });
    return server;
  };
  for (const text of urls) {
    const endpoint = parseListenAddress(text, false);
    if (endpoint === undefined) continue;
    try {
      const { servers: opened, port } = await listenAt(() => create(endpoint.isSecure), endpoint);
      servers.push(...opened);
      const address = formatListenAddress(endpoint.kind === "tcp" ? { ...endpoint, port } : endpoint);
      addresses.push(endpoint.kind === "tcp" ? `${endpoint.isSecure ? "https" : "http"}://${address}` : address);
    } catch (error) {
      await close();
      throw listenFailure(error, "listen-metrics-urls", formatListenAddress(endpoint));
    }
  }
  return { addresses, close };
}
