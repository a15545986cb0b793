/** Plain HTTP on the gRPC port: decides which requests to accept, and routes them. */
import { once } from "node:events";
import { ServerResponse, type IncomingMessage, type Server } from "node:http";
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";
import { TLSSocket } from "node:tls";
import { setTimeout } from "node:timers/promises";
import type { WebSocket } from "ws";
import type { ServedMethod } from "../../api/index.ts";
import {
  callPeerOf,
  RpcError,
  TICKET_REQUEST_BYTES,
  type AdmissionControl,
  type HttpExchange,
  type Ticket,
} from "../../rpc/index.ts";
import { EngineError } from "../../errors.ts";
import type { FaultListener } from "./gateway-call.ts";
import { BodyBudget } from "./body-budget.ts";
import { Gateway, rejectGatewayCall } from "./gateway.ts";
import { refuse, stopParsing } from "./http1-server.ts";
import { collectHttp1, Http1Head, Http2Call, targetOf, type HttpCall } from "./http-call.ts";
import { respondError } from "./http-errors.ts";
import { refusalOf, type GuardOptions } from "./origin-guard.ts";
import { Pipeline } from "./pipeline.ts";
import type { Routes } from "./routes.ts";
import type { Strangers } from "../strangers.ts";
import { UnsentAnswers } from "./unsent-answers.ts";
import type { ResolvedServeOptions } from "../serve-options.ts";
import { declineUpgrade, isWebSocket, WebSockets } from "./web-socket.ts";
import { withFaultBarrier } from "./fault-barrier.ts";

const TEXT = { "content-type": "text/plain; charset=utf-8", "x-content-type-options": "nosniff" };

/** The memory of a header name or value, besides its characters. */
const HEADER_BYTES = 32;

/** A connection is closed if it pipelines more unauthenticated requests than this. */
const PIPELINED_TICKETS_MAX = 8;

/** How many times larger a request may be as JSON than over gRPC. */
export const JSON_FACTOR = 2;
/**
 * Fraction of the unread-response budget available to JSON responses, which also leave behind
 * strings that V8 has not collected yet. The largest single response still fits: it takes half of
 * the budget, plus a third as JSON.
 */
const JSON_SHARE = 3 / 4;

/** The plain HTTP handling of one server thread. */
export class HttpFront {
  readonly #routes: Routes;
  readonly #strangers: Strangers;
  readonly #onFault: FaultListener;
  readonly #gateway: Gateway | undefined;
  readonly #guard: GuardOptions;
  readonly #bodies: BodyBudget;
  readonly #answers: UnsentAnswers;
  readonly #admission: AdmissionControl;
  /** Pipelined requests are counted before their credentials are checked, so they have their own budget. */
  readonly #pipelined: BodyBudget;
  readonly #unauthenticatedAnswers: UnsentAnswers;
  readonly #webSockets: WebSockets = new WebSockets();
  readonly #underWay = new Set<ServerResponse | WebSocket>();
  readonly #queuedTickets = new WeakMap<Socket, number>();
  readonly #pipelines = new WeakMap<Socket, Pipeline>();

  constructor(parts: {
    readonly routes: Routes;
    readonly strangers: Strangers;
    readonly admission: AdmissionControl;
    /** The memory for unread responses to unauthenticated clients. */
    readonly unauthenticatedBytesMax: number;
    readonly methods: readonly ServedMethod[];
    readonly options: ResolvedServeOptions;
    readonly clientUrls: () => readonly string[];
    readonly bodiesBytesMax: number;
    /** Memory budget for responses that HTTP/1.1 and WebSocket clients have not read. */
    readonly answersBytesMax: number;
    /** Runs garbage collection on this thread if it is due. */
    readonly collect: (() => void) | undefined;
    readonly onFault: FaultListener;
  }) {
    const { methods, options, clientUrls, bodiesBytesMax, answersBytesMax, onFault } = parts;
    this.#routes = parts.routes;
    this.#strangers = parts.strangers;
    this.#onFault = onFault;
    this.#gateway = options.http?.gateway === false ? undefined : new Gateway(methods, options.requestBytesMax, onFault);
    this.#guard = { allowedHosts: [], allowedOrigins: [], ...options.http, advertised: clientUrls };
    this.#bodies = new BodyBudget(JSON_FACTOR * options.requestBytesMax, bodiesBytesMax);
    this.#answers = new UnsentAnswers(Math.ceil(answersBytesMax * JSON_SHARE), parts.collect);
    this.#admission = parts.admission;
    this.#pipelined = new BodyBudget(0, bodiesBytesMax);
    this.#unauthenticatedAnswers = new UnsentAnswers(parts.unauthenticatedBytesMax);
  }

  /** Returns whether the request target leads to a method or route that checks credentials. */
  isProtected(target: string): boolean {
    const { path } = targetOf(target);
    return this.#gateway?.isProtected(path) === true || this.#routes.isProtected(path);
  }

  onHttp1(request: IncomingMessage, response: ServerResponse): void {
    const { socket } = request;
    if (socket.destroyed) return stopParsing(socket);
    if (this.#strangers.isAskedToLeave(callPeerOf(socket))) response.setHeader("connection", "close");
    let pipeline = this.#pipelines.get(socket);
    if (pipeline === undefined) this.#pipelines.set(socket, (pipeline = new Pipeline(socket, this.#pipelined, this.#onFault)));
    const run = (): void => {
      this.#admit(request, response, (ticket, isRejected) => {
        const memory = { bodies: this.#bodies, answers: this.#answersOf(ticket), ticket, isRejected, onFault: this.#onFault };
        collectHttp1(request, response, memory, (call, isDenied) => {
          this.#underWay.add(response);
          response.once("close", () => this.#underWay.delete(response));
          this.#handle(call, ticket, isDenied);
        });
      });
    };
    pipeline.add(response, withFaultBarrier(socket, this.#onFault, run));
  }

  /** Calls `serve` after admission, with a ticket if the request is unauthenticated. The ticket lasts until `ending` closes. */
  #admit(
    request: IncomingMessage,
    ending: ServerResponse | Duplex,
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
    const count = (change: number): number => {
      const queued = (this.#queuedTickets.get(socket) ?? 0) + change;
      this.#queuedTickets.set(socket, queued);
      return queued;
    };
    if (count(1) > PIPELINED_TICKETS_MAX) socket.destroy();
    void ticket.started.then(() => count(-1));
    ending.on("error", () => {}).once("close", () => ticket.release());
    ticket.charge(
      request.rawHeaders.reduce((bytes, text) => bytes + HEADER_BYTES + text.length, TICKET_REQUEST_BYTES + headers.path.length),
    );
    void ticket.verdict.then(
      withFaultBarrier(socket, this.#onFault, (verdict) => {
        if (!socket.destroyed) serve(verdict === "authenticated" ? undefined : ticket, verdict === "rejected");
      }),
    );
  }

  #answersOf(ticket: Ticket | undefined): UnsentAnswers {
    return ticket === undefined ? this.#answers : this.#unauthenticatedAnswers;
  }

  /** Handles an Upgrade request. The node:http `server` has already released the connection. */
  onUpgrade(server: Server, request: IncomingMessage, socket: Duplex, head: Buffer): void {
    if (!isWebSocket(request)) return declineUpgrade(server, request, socket, head);
    const host = request.headers.host ?? "";
    const header = (name: string): string | undefined => request.headers[name] as string | undefined;
    const { path } = targetOf(request.url ?? "/");
    const gateway = this.#gateway;
    const isSecure = socket instanceof TLSSocket;
    const status = refusalOf({ host, isSecure, header }, this.#guard)?.status ?? (gateway?.has(path) === true ? undefined : 404);
    if (status !== undefined) return refuse(status, socket);
    this.#admit(request, socket, (ticket, isRejected) => {
      this.#webSockets.open(request, socket, { head, answers: this.#answersOf(ticket), ticket }, (webSocket, call) => {
        this.#underWay.add(webSocket);
        webSocket.once("close", () => this.#underWay.delete(webSocket));
        if (isRejected) rejectGatewayCall(call, ticket!.deny());
        else gateway?.converse(call, ticket);
      });
    });
  }

  /** Whether any HTTP/1.1 calls are in flight. */
  get isAsked(): boolean {
    return this.#underWay.size > 0;
  }

  /** Waits, up to the timeout, for the calls currently in flight to complete. */
  async settle(timeoutMs: number): Promise<void> {
    const waiting = [...this.#underWay];
    for (const response of waiting)
      if (response instanceof ServerResponse && !response.headersSent) response.setHeader("connection", "close");
    const closed = Promise.all(waiting.map((response) => once(response, "close")));
    const over = new AbortController();
    await Promise.race([closed, setTimeout(timeoutMs, undefined, { signal: over.signal }).catch(() => {})]);
    over.abort();
  }

  onHttp2(exchange: HttpExchange): void {
    this.#handle(new Http2Call(exchange), exchange.ticket, exchange.isDenied);
  }

  #handle(call: HttpCall, ticket: Ticket | undefined, isDenied: boolean): void {
    const refusal = refusalOf(call, this.#guard);
    if (refusal !== undefined) return call.respond(refusal.status, TEXT, `${refusal.reason}\n`);
    const gateway = this.#gateway?.has(call.path) === true ? this.#gateway : undefined;
    if (isDenied) return (gateway === undefined ? respondError : rejectGatewayCall)(call, ticket!.deny());
    (gateway?.handle(call, ticket) ?? this.#routes.answer(call))
      .catch((error: unknown) => {
        // The path may contain a key, which must not be logged.
        if (!EngineError.is(error) && !RpcError.is(error)) this.#onFault(error, call.path.split("/", 2).join("/"));
        respondError(call, error);
      })
      // The route may have failed after it began its response.
      .catch(() => call.abort());
  }
}
