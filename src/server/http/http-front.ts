/**
 * Plain HTTP on the gRPC port. It decides which requests are accepted, and which route answers
 * them.
 */
import { once } from "node:events";
import { ServerResponse, type IncomingMessage, type Server } from "node:http";
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";
import { TLSSocket } from "node:tls";
import { setTimeout } from "node:timers/promises";
import type { WebSocket } from "ws";
import type { ServedMethod } from "../../api/index.ts";
import { callPeerOf, RpcError, type HttpExchange } from "../../rpc/index.ts";
import { EngineError } from "../../errors.ts";
import type { FaultListener } from "./gateway-call.ts";
import { BodyBudget } from "./body-budget.ts";
import { Gateway } from "./gateway.ts";
import { refuse } from "./http1-server.ts";
import { collectHttp1, Http2Call, targetOf, type HttpCall } from "./http-call.ts";
import { respondError } from "./http-errors.ts";
import { refusalOf, type GuardOptions } from "./origin-guard.ts";
import { Pipeline } from "./pipeline.ts";
import type { Routes } from "./routes.ts";
import type { Strangers } from "../strangers.ts";
import { UnsentAnswers } from "./unsent-answers.ts";
import type { ResolvedServeOptions } from "../serve-options.ts";
import { declineUpgrade, isWebSocket, WebSockets } from "./web-socket.ts";

const TEXT = { "content-type": "text/plain; charset=utf-8", "x-content-type-options": "nosniff" };

/** How many times larger a request may be as JSON than over gRPC. */
export const JSON_FACTOR = 2;
/**
 * Answers in JSON may use this part of the memory for unread answers, because each one also leaves
 * texts behind that V8 has not collected yet. The longest single answer still fits: it has half of
 * that memory, and a third more as JSON.
 */
const JSON_SHARE = 3 / 4;

/** The plain HTTP of one front end. */
export class HttpFront {
  readonly #routes: Routes;
  readonly #strangers: Strangers;
  readonly #onFault: FaultListener;
  readonly #gateway: Gateway | undefined;
  readonly #guard: GuardOptions;
  readonly #bodies: BodyBudget;
  readonly #answers: UnsentAnswers;
  readonly #webSockets: WebSockets;
  readonly #underWay = new Set<ServerResponse | WebSocket>();
  readonly #pipelines = new WeakMap<Socket, Pipeline>();

  constructor(parts: {
    readonly routes: Routes;
    readonly strangers: Strangers;
    readonly methods: readonly ServedMethod[];
    readonly options: ResolvedServeOptions;
    readonly clientUrls: () => readonly string[];
    readonly bodiesBytesMax: number;
    /** The memory for answers that clients of HTTP/1.1 and WebSockets have not read. */
    readonly answersBytesMax: number;
    /** Collects the garbage of this thread when it is time. */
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
    this.#webSockets = new WebSockets(this.#answers);
  }

  onHttp1(request: IncomingMessage, response: ServerResponse): void {
    const { socket } = request;
    if (this.#strangers.isAskedToLeave(callPeerOf(socket))) response.setHeader("connection", "close");
    let pipeline = this.#pipelines.get(socket);
    if (pipeline === undefined) this.#pipelines.set(socket, (pipeline = new Pipeline(socket, this.#bodies)));
    pipeline.add(response, () => {
      collectHttp1(request, response, { bodies: this.#bodies, answers: this.#answers }, (call) => {
        this.#underWay.add(response);
        response.once("close", () => this.#underWay.delete(response));
        this.#handle(call);
      });
    });
  }

  /**
   * Answers a request to change to another protocol. The `server` of node:http has given up the
   * connection.
   */
  onUpgrade(server: Server, request: IncomingMessage, socket: Duplex, head: Buffer): void {
    if (!isWebSocket(request)) return declineUpgrade(server, request, socket, head);
    const host = request.headers.host ?? "";
    const header = (name: string): string | undefined => request.headers[name] as string | undefined;
    const { path } = targetOf(request.url ?? "/");
    const gateway = this.#gateway;
    const isSecure = socket instanceof TLSSocket;
    const status = refusalOf({ host, isSecure, header }, this.#guard)?.status ?? (gateway?.has(path) === true ? undefined : 404);
    if (status !== undefined) return refuse(status, socket);
    this.#webSockets.open(request, socket, head, (webSocket, call) => {
      this.#underWay.add(webSocket);
      webSocket.once("close", () => this.#underWay.delete(webSocket));
      gateway?.converse(call);
    });
  }

  /** Tells whether HTTP/1.1 calls are running. */
  get isAsked(): boolean {
    return this.#underWay.size > 0;
  }

  /**
   * Waits until the calls that run at this moment are completely answered, but not longer than the
   * given time.
   */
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
    this.#handle(new Http2Call(exchange));
  }

  #handle(call: HttpCall): void {
    const refusal = refusalOf(call, this.#guard);
    if (refusal !== undefined) return call.respond(refusal.status, TEXT, `${refusal.reason}\n`);
    this.#route(call).catch((error: unknown) => {
      // A path may have a key in it, which does not belong in the log.
      if (!EngineError.is(error) && !RpcError.is(error)) this.#onFault(error, call.path.split("/", 2).join("/"));
      respondError(call, error);
    });
  }

  #route(call: HttpCall): Promise<void> {
    return this.#gateway?.has(call.path) === true ? this.#gateway.handle(call) : this.#routes.answer(call);
  }
}
