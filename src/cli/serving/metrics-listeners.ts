/**
 * Serves /metrics, /health, /livez and /readyz on separate ports (--listen-metrics-urls), so that
 * monitoring needs no access to the port that accepts writes.
 */
import { createServer, type RequestListener, type Server as HttpServer } from "node:http";
import { createServer as createHttpsServer, Server as HttpsServer } from "node:https";
import type { Socket } from "node:net";
import { FairShare } from "../../host/fair-share.ts";
import { callPeerOf } from "../../rpc/index.ts";
import { BodyBudget } from "../../server/http/body-budget.ts";
import { UnsentAnswers } from "../../server/http/unsent-answers.ts";
import { Handshakes } from "../../server/handshakes.ts";
import { answerHalfClosed, stopParsing } from "../../server/http/http1-server.ts";
import { collectHttp1 } from "../../server/http/http-call.ts";
import { refusalOf } from "../../server/http/origin-guard.ts";
import { respondError } from "../../server/http/http-errors.ts";
import { listenAt } from "../../host/node-listening.ts";
import { formatPlace, parsePlace } from "../../server/listen-addresses.ts";
import { isRefused } from "../../server/listeners.ts";
import { routesOf, tlsOf, type Server } from "../../server/serve.ts";
import type { NodeConfig } from "../config/node-config.ts";
import { listenFailure } from "./port-check.ts";

const TEXT = { "content-type": "text/plain; charset=utf-8", "x-content-type-options": "nosniff" };
const BODY_BYTES_MAX = 1_024;
const BODIES_BYTES_MAX = 1 << 20;
/** Limit on the total size of responses that clients have not yet read. */
const ANSWERS_BYTES_MAX = 8 << 20;
const CONNECTIONS_MAX = 1_000;
/** A connection is closed if it has more requests in flight. */
const PIPELINED_MAX = 16;
const TIMEOUT_MS = 20_000;
const LIMITS = { headersTimeout: TIMEOUT_MS, requestTimeout: TIMEOUT_MS, maxHeaderSize: 16_384 };

export interface MetricsListeners {
  /** The URLs being listened on. */
  readonly addresses: readonly string[];
  close(): Promise<void>;
}

/** Listens on all addresses. If one fails, closes the others and rejects with an ExitError. */
export async function openMetricsListeners(server: Server, { metrics: places, serve }: NodeConfig): Promise<MetricsListeners> {
  const named = typeof serve.http === "object" ? serve.http : {};
  const { allowedHosts = [], allowedOrigins = [] } = named;
  const guard = { allowedHosts, allowedOrigins, advertised: (): readonly string[] => serve.advertise ?? [] };
  const memory = { bodies: new BodyBudget(BODY_BYTES_MAX, BODIES_BYTES_MAX), answers: new UnsentAnswers(ANSWERS_BYTES_MAX) };
  const connections = new FairShare(CONNECTIONS_MAX);
  const servers: HttpServer[] = [];
  const handshakes: Handshakes[] = [];
  const addresses: string[] = [];
  const close = async (): Promise<void> => {
    const closing = Promise.all(
      servers.map((server) => {
        const closed = new Promise((resolve) => server.close(resolve));
        server.closeAllConnections();
        return closed;
      }),
    );
    for (const unfinished of handshakes) unfinished.end();
    await closing;
  };
  const inFlight = new WeakMap<Socket, number>();
  const onRequest: RequestListener = (request, response) => {
    const { socket } = request;
    inFlight.set(socket, (inFlight.get(socket) ?? 0) + 1);
    if (inFlight.get(socket)! > PIPELINED_MAX) return stopParsing(socket.destroy());
    response.once("close", () => inFlight.set(socket, inFlight.get(socket)! - 1));
    collectHttp1(request, response, memory, (call) => {
      const refusal = refusalOf(call, guard);
      if (refusal !== undefined) return call.respond(refusal.status, TEXT, `${refusal.reason}\n`);
      routes
        .answer(call, { isMonitoring: true })
        .catch((error: unknown) => respondError(call, error))
        .catch(() => call.abort());
    });
  };
  const routes = routesOf(server);
  const secure: HttpsServer[] = [];
  let tls = tlsOf(server, (renewed) => {
    tls = renewed;
    for (const listener of secure) listener.setSecureContext(renewed);
  });
  const create = (isSecure: boolean): HttpServer => {
    const server = isSecure
      ? createHttpsServer({ ...LIMITS, ...tls, allowHalfOpen: true }, onRequest)
      : createServer(LIMITS, onRequest);
    if (server instanceof HttpsServer) {
      secure.push(server);
      handshakes.push(new Handshakes(server));
      // Must run before the listener that reads requests. Also records the peer.
      server.prependListener("secureConnection", (socket) => isRefused(socket, tls) || callPeerOf(socket));
    }
    answerHalfClosed(server);
    // Rejecting new connections instead would let idle ones keep health probes out.
    server.on("connection", (socket: Socket) => {
      const share = connections.add(socket.remoteAddress ?? "local", connections, () => socket.destroy());
      socket.once("close", () => share.release());
      share.grow(1);
    });
    return server;
  };
  try {
    for (const text of places) {
      const place = parsePlace(text, false);
      if (place === undefined) continue;
      try {
        // oxlint-disable-next-line no-await-in-loop -- a few, and in the order in which they were given
        const { servers: opened, port } = await listenAt(() => create(place.isSecure), place);
        servers.push(...opened);
        const shown = formatPlace(place.kind === "tcp" ? { ...place, port } : place);
        addresses.push(place.kind === "tcp" ? `${place.isSecure ? "https" : "http"}://${shown}` : shown);
      } catch (error) {
        throw listenFailure(error, "listen-metrics-urls", formatPlace(place));
      }
    }
  } catch (error) {
    await close();
    throw error;
  }
  return { addresses, close };
}
