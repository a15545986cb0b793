/** Plain HTTP on the gRPC port: decides which requests to accept, and routes them. */
import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";
import { nodeHttp } from "../../host/network/node-http.ts";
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
import { rejectGatewayCall, type InternalErrorListener } from "./gateway-call.ts";
import { BodyBudget } from "./body-budget.ts";
import { isPreflight, respondToPreflight, setCorsHeaders } from "./cors.ts";
import { isDashboardNavigation } from "./dashboard-routes.ts";
import { Gateway } from "./gateway.ts";
import { rejectWithStatus, createHttp1Server } from "./http1-server.ts";
import { stopParsing } from "../node-internals.ts";
import { readHttp1Request, Http1Head, Http2Call, parseRequestTarget, toRejection, type HttpCall } from "./http-call.ts";
import { respondError } from "./http-errors.ts";
import { checkRequestOrigin, type OriginGuardOptions } from "./origin-guard.ts";
import { Pipeline } from "./pipeline.ts";
import type { Routes } from "./routes.ts";
import type { UnauthenticatedConnections } from "../unauthenticated-connections.ts";
import { ResponseBacklogBudget } from "./response-backlog.ts";
import type { ResolvedServeOptions } from "../serve-options.ts";
import { acceptWebSocket, WebSocketCall } from "./web-socket.ts";
import { withFaultBarrier } from "./fault-barrier.ts";
import { JSON_EXPANSION_FACTOR } from "../limits.ts";
import type { RequestHeaders } from "../../rpc/grpc/admission.ts";
import { raceTimer } from "../../host/time/clock.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";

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

interface DispatcherParts {
  readonly routes: Routes;
  readonly methods: readonly ServedMethod[];
  readonly unauthenticated: UnauthenticatedConnections;
  readonly admission: AdmissionControl;
  readonly clientUrls: () => readonly string[];
  /** Runs garbage collection on this thread if it is due. */
  readonly collectGarbage: (() => void) | undefined;
  readonly onInternalError: InternalErrorListener;
}

/** A server thread's share of the memory for clients. */
export interface ClientMemory extends Pick<ResolvedServeOptions, "maxRequestsBytes" | "maxResponsesBytes"> {
  /** For unauthenticated requests, and as much again for their unread responses. */
  readonly maxUnauthenticatedBytes: number;
}

/** The plain HTTP handling of one server thread. */
export class HttpDispatcher {
  /** The HTTP/1.1 server, unless plain HTTP is disabled. */
  readonly http1: Server | undefined;
  readonly #parts: DispatcherParts;
  readonly #gateway: Gateway | undefined;
  readonly #originGuardOptions: OriginGuardOptions;
  readonly #bodyBudget: BodyBudget;
  /** Pipelined requests are counted before their credentials are checked, so they have their own budget. */
  readonly #pipelineBudget: BodyBudget;
  readonly #responseBudget: ResponseBacklogBudget;
  readonly #unauthenticatedResponseBudget: ResponseBacklogBudget;
  readonly #inFlight = new Set<ServerResponse | WebSocket>();
  readonly #queuedTickets = new WeakMap<Socket, number>();
  readonly #pipelines = new WeakMap<Socket, Pipeline>();

  constructor(parts: DispatcherParts, { http, maxRequestBytes }: ResolvedServeOptions, memory: ClientMemory) {
    this.#parts = parts;
    this.#gateway = http?.gateway === false ? undefined : new Gateway(parts.methods, maxRequestBytes, parts.onInternalError);
    this.#originGuardOptions = { allowedHosts: [], allowedOrigins: [], ...http, advertised: parts.clientUrls };
    this.#bodyBudget = new BodyBudget(JSON_EXPANSION_FACTOR * maxRequestBytes, memory.maxRequestsBytes);
    this.#pipelineBudget = new BodyBudget(0, memory.maxRequestsBytes);
    const maxJsonBytes = Math.ceil(memory.maxResponsesBytes * JSON_RESPONSE_BUDGET_FRACTION);
    this.#responseBudget = new ResponseBacklogBudget(maxJsonBytes, parts.collectGarbage);
    this.#unauthenticatedResponseBudget = new ResponseBacklogBudget(memory.maxUnauthenticatedBytes);
    this.http1 = http && createHttp1Server((request, response) => this.#onHttp1(request, response));
    this.http1?.on("upgrade", (request, socket, head) => this.#onUpgrade(request, socket, head));
  }

  /** Returns whether the request target leads to a method or route that checks credentials. */
  isProtected(target: string): boolean {
    const { path } = parseRequestTarget(target);
    return this.#gateway?.methodAt(path)?.isProtected === true || this.#parts.routes.isProtected(path);
  }

  readonly mayDropBody = (target: string): boolean => {
    const { path } = parseRequestTarget(target);
    return this.#parts.routes.table.some((route) => route.mayDropBody === true && route.path.test(path));
  };

  #onHttp1(request: IncomingMessage, response: ServerResponse): void {
    const { socket } = request;
    const { unauthenticated, onInternalError } = this.#parts;
    if (socket.destroyed) return stopParsing(socket);
    if (unauthenticated.shouldClose(getCallPeer(socket))) response.setHeader("connection", "close");
    setCorsHeaders(response, this.#originGuardOptions.allowedOrigins);
    const pipeline = this.#pipelines.get(socket) ?? new Pipeline(socket, this.#pipelineBudget, onInternalError);
    this.#pipelines.set(socket, pipeline);
    const read = (ticket: Ticket | undefined, isRejected: boolean): void => {
      const memory = {
        bodies: this.#bodyBudget,
        responses: this.#getResponseBudget(ticket),
        ticket,
        isRejected,
        mayDropBody: this.mayDropBody,
        onInternalError,
      };
      readHttp1Request(request, response, memory, (call, isDenied) => {
        this.#track(response);
        this.#handle(call, ticket, isDenied);
      });
    };
    pipeline.add(
      response,
      withFaultBarrier(socket, onInternalError, () => this.#admit(request, response, read)),
    );
  }

  #track(response: ServerResponse | WebSocket): void {
    this.#inFlight.add(response);
    response.once("close", () => this.#inFlight.delete(response));
  }

  /** Calls `serve` after admission, with a ticket if the request is unauthenticated. The ticket lasts until `outlet` closes. */
  #admit(
    request: IncomingMessage,
    outlet: ServerResponse | Duplex,
    serve: (ticket: Ticket | undefined, isRejected: boolean) => void,
  ): void {
    if (!this.#parts.admission.isActive) return serve(undefined, false);
    const { socket } = request;
    const head = new Http1Head(request);
    const { host, isSecure, peer } = head;
    const path = request.url ?? "/";
    const headers: RequestHeaders = { isGrpc: false, path, host, isSecure, peer, header: (name) => head.header(name) };
    const ticket = this.#parts.admission.admit(headers, () => socket.destroy());
    if (ticket === undefined) return serve(undefined, false);
    request.on("error", () => {});
    const addQueued = (delta: number): number => {
      const queued = (this.#queuedTickets.get(socket) ?? 0) + delta;
      this.#queuedTickets.set(socket, queued);
      return queued;
    };
    if (addQueued(1) > HTTP_PIPELINED_TICKETS_MAX) socket.destroy();
    void ticket.started.then(() => addQueued(-1));
    outlet.on("error", () => {}).once("close", () => ticket.release());
    const headerBytes = request.rawHeaders.reduce((bytes, text) => bytes + HTTP_HEADER_OVERHEAD_BYTES + text.length, 0);
    ticket.charge(TICKET_REQUEST_BYTES + path.length + headerBytes);
    void ticket.verdict.then(
      withFaultBarrier(socket, this.#parts.onInternalError, (verdict) => {
        if (!socket.destroyed) serve(verdict === "authenticated" ? undefined : ticket, verdict === "rejected");
      }),
    );
  }

  #getResponseBudget(ticket: Ticket | undefined): ResponseBacklogBudget {
    return ticket === undefined ? this.#responseBudget : this.#unauthenticatedResponseBudget;
  }

  /** node:http has already released the connection. */
  #onUpgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const upgrade = new Http1Head(request);
    const method = this.#gateway?.methodAt(upgrade.path);
    const rejection = checkRequestOrigin(upgrade, this.#originGuardOptions);
    if (rejection !== undefined || method === undefined) return rejectWithStatus(rejection?.status ?? 404, socket);
    this.#admit(request, socket, (ticket, isRejected) => {
      acceptWebSocket(request, socket, head, ticket, (webSocket) => {
        const call = new WebSocketCall(webSocket, request, this.#getResponseBudget(ticket));
        this.#track(webSocket);
        if (isRejected) rejectGatewayCall(call, ticket!.deny());
        else this.#gateway!.handleWebSocket(method, call, ticket);
      });
    });
  }

  get hasCallsInFlight(): boolean {
    return this.#inFlight.size > 0;
  }

  /** Waits, up to the timeout, for the calls currently in flight to complete. */
  async drain(timeoutMs: number): Promise<void> {
    const inFlight = [...this.#inFlight];
    for (const response of inFlight)
      if (response instanceof nodeHttp.ServerResponse && !response.headersSent) response.setHeader("connection", "close");
    // events.once() would reject on "error", which any WebSocket client can cause with an invalid frame.
    const closed = inFlight.map((response) => new Promise((resolve) => response.once("close", resolve)));
    await raceTimer(createNodeClock(), timeoutMs, Promise.all(closed));
  }

  onHttp2(exchange: HttpExchange): void {
    this.#handle(new Http2Call(exchange), exchange.ticket, exchange.isDenied);
  }

  #handle(call: HttpCall, ticket: Ticket | undefined, isDenied: boolean): void {
    const rejection = checkRequestOrigin(call, this.#originGuardOptions, isDashboardNavigation(call));
    if (rejection !== undefined)
      return call.respond(rejection.status, ...toRejection(call.path, rejection.status, rejection.reason));
    if (isPreflight(call)) return respondToPreflight(call);
    const method = this.#gateway?.methodAt(call.path);
    if (isDenied) return (method === undefined ? respondError : rejectGatewayCall)(call, ticket!.deny());
    (method === undefined ? this.#parts.routes.handle(call) : this.#gateway!.handle(method, call, ticket))
      .catch((error: unknown) => {
        // The path may contain a key, which must not be logged.
        if (!EngineError.is(error) && !RpcError.is(error)) this.#parts.onInternalError(error, call.path.split("/", 2).join("/"));
        respondError(call, error);
      })
      // The route may have failed after it began its response.
      .catch(() => call.abort());
  }
}
