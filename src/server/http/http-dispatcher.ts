/** Plain HTTP on the gRPC port: decides which requests to accept, and routes them. */
import { once } from "node:events";
import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";
import { setTimeout } from "node:timers/promises";
import { nodeHttp } from "../../host/node-http.ts";
import type { WebSocket } from "ws";
import type { ServedMethod } from "../grpc/handlers.ts";
import {
  getCallPeer,
  RpcError,
  TICKET_REQUEST_BYTES,
  type AdmissionControl,
  type HttpExchange,
  type Ticket,
} from "../../rpc/index.ts";
import { EngineError } from "../../errors.ts";
import type { InternalErrorListener } from "./gateway-call.ts";
import { BodyBudget } from "./body-budget.ts";
import { isDashboardNavigation } from "./dashboard-routes.ts";
import { Gateway, rejectGatewayCall } from "./gateway.ts";
import { rejectWithStatus } from "./http1-server.ts";
import { stopParsing } from "../node-internals.ts";
import { TEXT_HEADERS, readHttp1Request, Http1Head, Http2Call, parseRequestTarget, type HttpCall } from "./http-call.ts";
import { respondError } from "./http-errors.ts";
import { checkRequestOrigin, type OriginGuardOptions } from "./origin-guard.ts";
import { Pipeline } from "./pipeline.ts";
import type { Routes } from "./routes.ts";
import type { UnauthenticatedConnections } from "../unauthenticated-connections.ts";
import { ResponseBacklogBudget } from "./response-backlog.ts";
import type { ResolvedServeOptions } from "../serve-options.ts";
import { declineUpgrade, isWebSocket, acceptWebSocket, WebSocketCall } from "./web-socket.ts";
import { withFaultBarrier } from "./fault-barrier.ts";
import { JSON_EXPANSION_FACTOR } from "../limits.ts";

/** Memory charged to an unauthenticated request per header name or value, besides its characters. */
const HTTP_HEADER_OVERHEAD_BYTES = 32;
/**
 * An HTTP/1.1 connection is closed if it pipelines more unauthenticated requests than this, because
 * one read can hold thousands.
 */
const HTTP_PIPELINED_TICKETS_MAX = 8;
/**
 * Fraction of the unread-response budget available to JSON responses, which also leave behind
 * strings that V8 has not collected yet. The largest response still fits: half of the budget, plus
 * a third as JSON.
 */
const JSON_RESPONSE_BUDGET_FRACTION = 3 / 4;

/** The plain HTTP handling of one server thread. */
export class HttpDispatcher {
  readonly #routes: Routes;
  readonly #unauthenticatedConnections: UnauthenticatedConnections;
  readonly #onInternalError: InternalErrorListener;
  readonly #gateway: Gateway | undefined;
  readonly #originGuardOptions: OriginGuardOptions;
  readonly #bodyBudget: BodyBudget;
  readonly #responseBudget: ResponseBacklogBudget;
  readonly #admission: AdmissionControl;
  /** Pipelined requests are counted before their credentials are checked, so they have their own budget. */
  readonly #pipelineBudget: BodyBudget;
  readonly #unauthenticatedResponseBudget: ResponseBacklogBudget;
  readonly #inFlight = new Set<ServerResponse | WebSocket>();
  readonly #queuedTickets = new WeakMap<Socket, number>();
  readonly #pipelines = new WeakMap<Socket, Pipeline>();

  constructor(parts: {
    readonly routes: Routes;
    readonly unauthenticated: UnauthenticatedConnections;
    readonly admission: AdmissionControl;
    /** The memory for unread responses to unauthenticated clients. */
    readonly maxUnauthenticatedBytes: number;
    readonly methods: readonly ServedMethod[];
    readonly options: ResolvedServeOptions;
    readonly clientUrls: () => readonly string[];
    readonly maxBodiesBytes: number;
    /** Memory budget for responses that HTTP/1.1 and WebSocket clients have not read. */
    readonly maxResponsesBytes: number;
    /** Runs garbage collection on this thread if it is due. */
    readonly collectGarbage: (() => void) | undefined;
    readonly onInternalError: InternalErrorListener;
  }) {
    const { methods, options, clientUrls, maxBodiesBytes, maxResponsesBytes, onInternalError } = parts;
    this.#routes = parts.routes;
    this.#unauthenticatedConnections = parts.unauthenticated;
    this.#onInternalError = onInternalError;
    this.#gateway = options.http?.gateway === false ? undefined : new Gateway(methods, options.maxRequestBytes, onInternalError);
    this.#originGuardOptions = { allowedHosts: [], allowedOrigins: [], ...options.http, advertised: clientUrls };
    this.#bodyBudget = new BodyBudget(JSON_EXPANSION_FACTOR * options.maxRequestBytes, maxBodiesBytes);
    this.#responseBudget = new ResponseBacklogBudget(
      Math.ceil(maxResponsesBytes * JSON_RESPONSE_BUDGET_FRACTION),
      parts.collectGarbage,
    );
    this.#admission = parts.admission;
    this.#pipelineBudget = new BodyBudget(0, maxBodiesBytes);
    this.#unauthenticatedResponseBudget = new ResponseBacklogBudget(parts.maxUnauthenticatedBytes);
  }

  /** Returns whether the request target leads to a method or route that checks credentials. */
  isProtected(target: string): boolean {
    const { path } = parseRequestTarget(target);
    return this.#gateway?.isProtected(path) === true || this.#routes.isProtected(path);
  }

  onHttp1(request: IncomingMessage, response: ServerResponse): void {
    const { socket } = request;
    if (socket.destroyed) return stopParsing(socket);
    if (this.#unauthenticatedConnections.shouldClose(getCallPeer(socket))) response.setHeader("connection", "close");
    let pipeline = this.#pipelines.get(socket);
    if (pipeline === undefined)
      this.#pipelines.set(socket, (pipeline = new Pipeline(socket, this.#pipelineBudget, this.#onInternalError)));
    const run = (): void => {
      this.#admit(request, response, (ticket, isRejected) => {
        const memory = {
          bodies: this.#bodyBudget,
          responses: this.#getResponseBudget(ticket),
          ticket,
          isRejected,
          onInternalError: this.#onInternalError,
        };
        readHttp1Request(request, response, memory, (call, isDenied) => {
          this.#inFlight.add(response);
          response.once("close", () => this.#inFlight.delete(response));
          this.#handle(call, ticket, isDenied);
        });
      });
    };
    pipeline.add(response, withFaultBarrier(socket, this.#onInternalError, run));
  }

  /** Calls `serve` after admission, with a ticket if the request is unauthenticated. The ticket lasts until `owner` closes. */
  #admit(
    request: IncomingMessage,
    owner: ServerResponse | Duplex,
    serve: (ticket: Ticket | undefined, isRejected: boolean) => void,
  ): void {
    if (!this.#admission.isActive) return serve(undefined, false);
    const { socket } = request;
    const head = new Http1Head(request);
    const { host, isSecure, peer } = head;
    const headers = {
      isGrpc: false,
      path: request.url ?? "/",
      host,
      isSecure,
      peer,
      header: (name: string) => head.header(name),
    };
    const ticket = this.#admission.admit(headers, () => socket.destroy());
    if (ticket === undefined) return serve(undefined, false);
    request.on("error", () => {});
    const addQueued = (delta: number): number => {
      const queued = (this.#queuedTickets.get(socket) ?? 0) + delta;
      this.#queuedTickets.set(socket, queued);
      return queued;
    };
    if (addQueued(1) > HTTP_PIPELINED_TICKETS_MAX) socket.destroy();
    void ticket.started.then(() => addQueued(-1));
    owner.on("error", () => {}).once("close", () => ticket.release());
    ticket.charge(
      request.rawHeaders.reduce(
        (bytes, text) => bytes + HTTP_HEADER_OVERHEAD_BYTES + text.length,
        TICKET_REQUEST_BYTES + headers.path.length,
      ),
    );
    void ticket.verdict.then(
      withFaultBarrier(socket, this.#onInternalError, (verdict) => {
        if (!socket.destroyed) serve(verdict === "authenticated" ? undefined : ticket, verdict === "rejected");
      }),
    );
  }

  #getResponseBudget(ticket: Ticket | undefined): ResponseBacklogBudget {
    return ticket === undefined ? this.#responseBudget : this.#unauthenticatedResponseBudget;
  }

  /** Handles an Upgrade request. The node:http `server` has already released the connection. */
  onUpgrade(server: Server, request: IncomingMessage, socket: Duplex, head: Buffer): void {
    if (!isWebSocket(request)) return declineUpgrade(server, request, socket, head);
    const upgrade = new Http1Head(request);
    const gateway = this.#gateway;
    const status =
      checkRequestOrigin(upgrade, this.#originGuardOptions)?.status ?? (gateway?.has(upgrade.path) === true ? undefined : 404);
    if (status !== undefined) return rejectWithStatus(status, socket);
    this.#admit(request, socket, (ticket, isRejected) => {
      acceptWebSocket(request, socket, head, ticket, (webSocket) => {
        const call = new WebSocketCall(webSocket, request, this.#getResponseBudget(ticket));
        this.#inFlight.add(webSocket);
        webSocket.once("close", () => this.#inFlight.delete(webSocket));
        if (isRejected) rejectGatewayCall(call, ticket!.deny());
        else gateway?.handleWebSocket(call, ticket);
      });
    });
  }

  /** Whether any HTTP/1.1 calls are in flight. */
  get hasCallsInFlight(): boolean {
    return this.#inFlight.size > 0;
  }

  /** Waits, up to the timeout, for the calls currently in flight to complete. */
  async drain(timeoutMs: number): Promise<void> {
    const inFlight = [...this.#inFlight];
    for (const response of inFlight)
      if (response instanceof nodeHttp.ServerResponse && !response.headersSent) response.setHeader("connection", "close");
    const closed = Promise.all(inFlight.map((response) => once(response, "close")));
    const timeout = new AbortController();
    await Promise.race([closed, setTimeout(timeoutMs, undefined, { signal: timeout.signal }).catch(() => {})]);
    timeout.abort();
  }

  onHttp2(exchange: HttpExchange): void {
    this.#handle(new Http2Call(exchange), exchange.ticket, exchange.isDenied);
  }

  #handle(call: HttpCall, ticket: Ticket | undefined, isDenied: boolean): void {
    const rejection = checkRequestOrigin(call, this.#originGuardOptions, isDashboardNavigation(call));
    if (rejection !== undefined) return call.respond(rejection.status, TEXT_HEADERS, `${rejection.reason}\n`);
    const gateway = this.#gateway?.has(call.path) === true ? this.#gateway : undefined;
    if (isDenied) return (gateway === undefined ? respondError : rejectGatewayCall)(call, ticket!.deny());
    (gateway?.handle(call, ticket) ?? this.#routes.handle(call))
      .catch((error: unknown) => {
        // The path may contain a key, which must not be logged.
        if (!EngineError.is(error) && !RpcError.is(error)) this.#onInternalError(error, call.path.split("/", 2).join("/"));
        respondError(call, error);
      })
      // The route may have failed after it began its response.
      .catch(() => call.abort());
  }
}
