/** Per-connection state of the gRPC server: what its calls share, and how many handlers are running. */
import { isTlsSocket } from "../../host/node-builtins.ts";
import { assert } from "../../core/assert.ts";
import { createHeaderTemplate, type HeaderTemplate } from "../hpack/encoder.ts";
import type { HeaderBlock } from "../hpack/header-field.ts";
import type { Http2Connection } from "../http2/connection.ts";
import { IGNORING_LISTENER } from "../http2/connection-events.ts";
import type { Stream, StreamListener } from "../http2/stream.ts";
import { parseMessageHead } from "../http2/message-head.ts";
import { Http2ErrorCode } from "../http2/protocol.ts";
import { PendingRequest, type RequestHeaders, type Ticket, type RequestBudget } from "./admission.ts";
import { TICKET_REQUEST_BYTES } from "../limits.ts";
import { HttpExchange, getHttpHeader } from "./http-exchange.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { getCallPeer, type CallPeer } from "./peer.ts";
import { ServerCall, type CallSession, type ServerContext } from "./server-call.ts";
import { GrpcStatus } from "./status.ts";
import { parseGrpcHead } from "./grpc-head.ts";
import { statusFields } from "./status-fields.ts";
import { ConnectionTimeouts } from "../http2/connection-timeouts.ts";
import { formatHttpRejection } from "./http-rejection.ts";

/**
 * A connection is not read while this many of its admission tickets wait. One read could otherwise
 * open a thousand requests.
 */
const CONNECTION_QUEUED_TICKETS_MAX = 4;
/**
 * Approximate memory overhead per call, excluding headers and messages. It is charged from the
 * call's headers until its handler ends.
 */
const GRPC_CALL_OVERHEAD_BYTES = 1024;
const HEAD: readonly string[] = [":status", "200", "content-type", "application/grpc"];
const OK_TRAILERS: readonly string[] = ["grpc-status", "0"];

interface UnauthenticatedRequest {
  /** Accounts for the request's memory. */
  readonly ticket: Ticket;
  /** False if its method needs no credentials. */
  readonly isRejected: boolean;
}

export class ServerSession implements CallSession {
  readonly head: HeaderTemplate = createHeaderTemplate(HEAD);
  readonly okTrailers: HeaderTemplate = createHeaderTemplate(OK_TRAILERS);
  readonly server: ServerContext;
  readonly connection: Http2Connection;
  readonly peer: CallPeer;
  /** Whether any request on this connection was authenticated or needed no ticket. */
  isTrusted = false;
  readonly #tickets = new Map<Stream, Ticket>();
  readonly #memory: ByteBudget;
  readonly #timeouts: ConnectionTimeouts;
  #runningHandlers = 0;
  /** Number of tickets that are queued and have not started yet. */
  #queuedTickets = 0;

  constructor(connection: Http2Connection, server: ServerContext) {
    this.server = server;
    this.connection = connection;
    this.peer = getCallPeer(connection.socket);
    this.#memory = new ByteBudget(server.maxConnectionMemoryBytes, server.memory);
    this.#timeouts = new ConnectionTimeouts(connection, performance.now());
  }

  onHandlerStart(): void {
    this.#runningHandlers++;
    this.server.running++;
  }

  onHandlerEnd(): void {
    assert(this.#runningHandlers > 0, "only a running handler ends");
    this.#runningHandlers--;
    this.server.running--;
  }

  /** Checks the connection's timeouts, and fails calls whose requests take too long to arrive. */
  checkTimeouts(nowMs: number): void {
    this.#timeouts.check(nowMs);
    const { requestTimeoutMs } = this.server;
    if (requestTimeoutMs === 0) return;
    for (const { listener } of this.connection.streams.values()) {
      if (listener instanceof ServerCall || listener instanceof HttpExchange)
        listener.checkRequestTimeout(nowMs, requestTimeoutMs);
    }
  }

  /** Handles a request's headers and returns the listener for its stream. */
  onRequest(stream: Stream, block: HeaderBlock, end: boolean): StreamListener {
    const { admission } = this.server;
    const ticket = admission?.isActive === true ? admission.admit(this.#toRequestHeaders(block), () => evict(stream)) : undefined;
    if (ticket === undefined) return this.#open(stream, block, end, undefined);
    const pending = new PendingRequest(stream, ticket);
    this.#tickets.set(stream, ticket);
    stream.listener = pending;
    ticket.charge(TICKET_REQUEST_BYTES + block.listBytes);
    if (++this.#queuedTickets >= CONNECTION_QUEUED_TICKETS_MAX) this.connection.pause();
    void ticket.started.then(() => --this.#queuedTickets === 0 && this.connection.resume());
    void ticket.verdict
      .then((verdict) => {
        const unauthenticated = verdict === "authenticated" ? undefined : { ticket, isRejected: verdict === "rejected" };
        if (!stream.isClosed) pending.resume((hasEnded) => this.#open(stream, block, hasEnded, unauthenticated));
      })
      .catch((error: unknown) => this.connection.abort(error));
    return pending;
  }

  onStreamEnd(stream: Stream): void {
    if (this.#tickets.size === 0) return;
    this.#tickets.get(stream)?.release();
    this.#tickets.delete(stream);
  }

  #toRequestHeaders(block: HeaderBlock): RequestHeaders {
    const { isGrpc, method, path } = parseGrpcHead(block);
    const { peer } = this;
    if (isGrpc && method === "POST") return { isGrpc, path, host: "", isSecure: false, peer, header: (name) => block.get(name) };
    const host = parseMessageHead(block).authority ?? block.get("host") ?? "";
    const isSecure = isTlsSocket(this.connection.socket);
    return { isGrpc: false, path, host, isSecure, peer, header: (name) => getHttpHeader(block, name) };
  }

  #open(stream: Stream, block: HeaderBlock, end: boolean, unauthenticated: UnauthenticatedRequest | undefined): StreamListener {
    const ticket = unauthenticated?.ticket;
    if (ticket === undefined) this.isTrusted = true;
    const memory = ticket === undefined ? this.#memory : new ByteBudget(Number.POSITIVE_INFINITY);
    const budget: RequestBudget = { memory, reservedBytes: GRPC_CALL_OVERHEAD_BYTES + block.listBytes, ticket };
    const { isGrpc, method, path, encoding, timeoutMs } = parseGrpcHead(block);
    if (!isGrpc || method !== "POST") return this.#openHttp(stream, block, end, budget, unauthenticated);
    const { server } = this;
    if (unauthenticated?.isRejected === true) {
      const { code, message } = unauthenticated.ticket.deny();
      return this.#reject(stream, code, message);
    }
    // Streams that the client has reset no longer count as open, but their handlers may still be running.
    if (this.#runningHandlers >= this.connection.limits.maxConcurrentStreams * 2) {
      this.connection.refuseStream(stream);
      return IGNORING_LISTENER;
    }
    if (server.running >= server.maxCalls)
      return this.#reject(stream, GrpcStatus.RESOURCE_EXHAUSTED, "too many concurrent calls");
    if (block.oversized) return this.#reject(stream, GrpcStatus.RESOURCE_EXHAUSTED, "request headers exceed the size limit");
    const registration = server.registrations.get(path);
    if (registration === undefined) return this.#reject(stream, GrpcStatus.UNIMPLEMENTED, `unknown method ${path.slice(0, 256)}`);
    if (encoding !== "identity" && encoding !== "gzip") {
      const message = `grpc-encoding ${encoding.slice(0, 64)} is not supported`;
      return this.#reject(stream, GrpcStatus.UNIMPLEMENTED, message, ["grpc-accept-encoding", "identity,gzip"]);
    }
    if (Number.isNaN(timeoutMs)) return this.#reject(stream, GrpcStatus.INTERNAL, "malformed grpc-timeout");
    if (!memory.reserve(budget.reservedBytes))
      return this.#reject(stream, GrpcStatus.RESOURCE_EXHAUSTED, "memory limit for open calls exceeded");
    const call = new ServerCall(stream, this, registration, block, budget);
    if (timeoutMs !== undefined) {
      call.deadline = performance.now() + timeoutMs;
      server.deadlines.add(call);
    }
    // A bidirectional call starts its handler here, before the connection knows the listener.
    // No frame is delivered until this method returns.
    stream.listener = call;
    call.start(end);
    return call;
  }

  #reject(stream: Stream, code: number, message: string, extraFields: readonly string[] = []): StreamListener {
    stream.sendHeaders(this.head, [...statusFields({ code, message }), ...extraFields], true);
    return IGNORING_LISTENER;
  }

  #openHttp(
    stream: Stream,
    block: HeaderBlock,
    end: boolean,
    budget: RequestBudget,
    unauthenticated: UnauthenticatedRequest | undefined,
  ): StreamListener {
    const { onHttpRequest, onHandlerFailure, maxBodyBytes, mayDropBody } = this.server;
    const commonHeaders = this.server.httpHeadersFor?.(block.get("origin")) ?? {};
    // Never pass on truncated headers, which the listener would assume to be complete.
    if (block.oversized) return rejectHttp(stream, block, commonHeaders, 431, "request headers are too large");
    if (onHttpRequest === undefined) return rejectHttp(stream, block, commonHeaders, 415, "only gRPC is served");
    if (!budget.memory.reserve(budget.reservedBytes))
      return rejectHttp(stream, block, commonHeaders, 503, "too many requests in flight");
    const options = { ...budget, commonHeaders, maxBodyBytes: budget.ticket?.maxBytes ?? maxBodyBytes };
    const exchange = new HttpExchange(stream, block, { ...options, mayDropBody, onHttpRequest, onHandlerFailure });
    stream.listener = exchange;
    if (unauthenticated?.isRejected === true) exchange.deny();
    else if (end) exchange.deliver();
    return exchange;
  }
}

function rejectHttp(
  stream: Stream,
  block: HeaderBlock,
  headers: Readonly<Record<string, string>>,
  status: number,
  reason: string,
): StreamListener {
  const isHead = block.get(":method") === "HEAD";
  const fields = { ":status": String(status), "content-type": "application/json", ...headers };
  stream.sendHeaders(undefined, Object.entries(fields).flat(), isHead);
  if (isHead) return IGNORING_LISTENER;
  stream.write(Buffer.from(formatHttpRejection(status, reason)));
  stream.end();
  return IGNORING_LISTENER;
}

/** Evictions count as resets, so a client that keeps causing them loses its connection. */
function evict(stream: Stream): void {
  stream.connection.failStream(stream, Http2ErrorCode.ENHANCE_YOUR_CALM, "too many unauthenticated requests");
  stream.connection.chargeReset();
}
