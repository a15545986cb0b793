/** Per-connection state of the gRPC server: what its calls share, and how many handlers are running. */
import { TLSSocket } from "node:tls";
import { assert } from "../../core/assert.ts";
import { createHeaderTemplate, type HeaderTemplate } from "../hpack/encoder.ts";
import type { HeaderBlock } from "../hpack/header-field.ts";
import type { Http2Connection } from "../http2/connection.ts";
import { IGNORING_LISTENER } from "../http2/connection-events.ts";
import type { Stream, StreamListener } from "../http2/stream.ts";
import { parseMessageHead } from "../http2/message-head.ts";
import { Http2ErrorCode } from "../http2/protocol.ts";
import { PendingRequest, type AdmissionControl, type RequestHeaders, type Ticket } from "./admission.ts";
import { TICKET_REQUEST_BYTES } from "../limits.ts";
import type { Deadlines } from "./deadlines.ts";
import { HttpExchange, getHttpHeader, type HttpRequestListener } from "./http-exchange.ts";
import { ByteBudget } from "../../host/byte-budget.ts";
import { getCallPeer, type CallPeer } from "./peer.ts";
import { parseRequestHead } from "./request-head.ts";
import type { Registration } from "./handler.ts";
import { ServerCall, type CallSession } from "./server-call.ts";
import { encodeStatusMessage, GrpcStatus } from "./status.ts";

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

/** A session's interface to its server. */
export interface SessionOwner {
  readonly registrations: ReadonlyMap<string, Registration>;
  readonly deadlines: Deadlines;
  readonly maxMessageBytes: number;
  readonly maxBodyBytes: number;
  readonly maxConnectionMemoryBytes: number;
  readonly memory: ByteBudget;
  readonly maxCalls: number;
  readonly requestTimeoutMs: number;
  readonly onHttpRequest: HttpRequestListener | undefined;
  readonly admission: AdmissionControl | undefined;
  /** Number of running handlers across all connections. */
  running: number;
  onHandlerFailure(error: unknown, path: string): void;
}

/** The state shared by the calls of one connection. */
export class ServerSession implements CallSession {
  readonly head: HeaderTemplate = createHeaderTemplate(HEAD);
  readonly okTrailers: HeaderTemplate = createHeaderTemplate(OK_TRAILERS);
  readonly memory: ByteBudget;
  readonly maxMessageBytes: number;
  readonly deadlines: Deadlines;
  readonly peer: CallPeer;
  /** Whether any request on this connection was authenticated or needed no ticket. */
  isTrusted = false;
  readonly #tickets = new Map<Stream, Ticket>();
  readonly #owner: SessionOwner;
  readonly #connection: Http2Connection;
  readonly #maxHandlers: number;
  #runningHandlers = 0;
  /** Number of tickets that are queued and have not started yet. */
  #queuedTickets = 0;

  constructor(connection: Http2Connection, owner: SessionOwner) {
    this.#owner = owner;
    this.#connection = connection;
    this.peer = getCallPeer(connection.socket);
    this.maxMessageBytes = owner.maxMessageBytes;
    this.deadlines = owner.deadlines;
    this.memory = new ByteBudget(owner.maxConnectionMemoryBytes, owner.memory);
    // Streams that the client has reset no longer count as open, but their handlers may still be
    // running.
    this.#maxHandlers = connection.limits.maxConcurrentStreams * 2;
  }

  onHandlerStart(): void {
    this.#runningHandlers++;
    this.#owner.running++;
  }

  onHandlerEnd(): void {
    assert(this.#runningHandlers > 0, "only a running handler ends");
    this.#runningHandlers--;
    this.#owner.running--;
  }

  onHandlerFailure(error: unknown, path: string): void {
    this.#owner.onHandlerFailure(error, path);
  }

  /** Fails calls whose requests take too long to arrive. */
  checkTimeouts(nowMs: number): void {
    const { requestTimeoutMs } = this.#owner;
    if (requestTimeoutMs === 0) return;
    for (const { listener } of this.#connection.streams.values()) {
      if (listener instanceof ServerCall || listener instanceof HttpExchange)
        listener.checkRequestTimeout(nowMs, requestTimeoutMs);
    }
  }

  /** Handles a request's headers and returns the listener for its stream. */
  onRequest(stream: Stream, block: HeaderBlock, end: boolean): StreamListener {
    const { admission } = this.#owner;
    const ticket = admission?.isActive === true ? admission.admit(this.#toRequestHeaders(block), () => evict(stream)) : undefined;
    if (ticket === undefined) return this.#open(stream, block, end, undefined);
    const pending = new PendingRequest(stream, ticket);
    this.#tickets.set(stream, ticket);
    stream.listener = pending;
    ticket.charge(TICKET_REQUEST_BYTES + block.listBytes);
    if (++this.#queuedTickets >= CONNECTION_QUEUED_TICKETS_MAX) this.#connection.pause();
    void ticket.started.then(() => --this.#queuedTickets === 0 && this.#connection.resume());
    void ticket.verdict
      .then((verdict) => {
        if (stream.isClosed) return;
        const limited = verdict === "authenticated" ? undefined : { ticket, isRejected: verdict === "rejected" };
        pending.resume((hasEnded) => this.#open(stream, block, hasEnded, limited));
      })
      .catch((error: unknown) => this.#connection.abort(error));
    return pending;
  }

  onStreamEnd(stream: Stream): void {
    if (this.#tickets.size === 0) return;
    this.#tickets.get(stream)?.release();
    this.#tickets.delete(stream);
  }

  #toRequestHeaders(block: HeaderBlock): RequestHeaders {
    const { isGrpc, method, path } = parseRequestHead(block);
    const { peer } = this;
    if (isGrpc && method === "POST") return { isGrpc, path, host: "", isSecure: false, peer, header: (name) => block.get(name) };
    const host = parseMessageHead(block).authority ?? block.get("host") ?? "";
    const isSecure = this.#connection.socket instanceof TLSSocket;
    return { isGrpc: false, path, host, isSecure, peer, header: (name) => getHttpHeader(block, name) };
  }

  #open(stream: Stream, block: HeaderBlock, end: boolean, limited: Unauthenticated | undefined): StreamListener {
    if (limited === undefined) this.isTrusted = true;
    // The ticket accounts for an unauthenticated request.
    const memory = limited === undefined ? this.memory : new ByteBudget(Number.POSITIVE_INFINITY);
    const head = parseRequestHead(block);
    if (!head.isGrpc || head.method !== "POST") return this.#onHttpRequest(stream, block, end, { memory, limited });
    const owner = this.#owner;
    if (limited?.isRejected === true) {
      const { code, message } = limited.ticket.deny();
      return this.#reject(stream, code, message);
    }
    if (this.#runningHandlers >= this.#maxHandlers) {
      this.#connection.refuseStream(stream);
      return IGNORING_LISTENER;
    }
    if (owner.running >= owner.maxCalls) return this.#reject(stream, GrpcStatus.RESOURCE_EXHAUSTED, "too many concurrent calls");
    if (block.oversized) return this.#reject(stream, GrpcStatus.RESOURCE_EXHAUSTED, "request headers exceed the size limit");
    const registration = owner.registrations.get(head.path);
    if (registration === undefined)
      return this.#reject(stream, GrpcStatus.UNIMPLEMENTED, `unknown method ${head.path.slice(0, 256)}`);
    if (head.encoding !== "identity" && head.encoding !== "gzip") {
      const fields = ["grpc-accept-encoding", "identity,gzip"];
      return this.#reject(
        stream,
        GrpcStatus.UNIMPLEMENTED,
        `grpc-encoding ${head.encoding.slice(0, 64)} is not supported`,
        fields,
      );
    }
    const { timeoutMs } = head;
    if (timeoutMs !== undefined && Number.isNaN(timeoutMs))
      return this.#reject(stream, GrpcStatus.INTERNAL, "malformed grpc-timeout");
    const reservedBytes = GRPC_CALL_OVERHEAD_BYTES + block.listBytes;
    if (!memory.reserve(reservedBytes))
      return this.#reject(stream, GrpcStatus.RESOURCE_EXHAUSTED, "memory limit for open calls exceeded");
    const call = new ServerCall(stream, this, registration, block, { memory, reservedBytes, ticket: limited?.ticket });
    if (timeoutMs !== undefined) {
      call.deadline = performance.now() + timeoutMs;
      this.deadlines.add(call);
    }
    // A bidirectional call starts its handler here, before the connection knows the listener.
    // No frame is delivered until this method returns.
    stream.listener = call;
    call.start(end);
    return call;
  }

  #reject(stream: Stream, code: number, message: string, extraFields: readonly string[] = []): StreamListener {
    stream.sendHeaders(
      this.head,
      ["grpc-status", String(code), "grpc-message", encodeStatusMessage(message), ...extraFields],
      true,
    );
    return IGNORING_LISTENER;
  }

  #onHttpRequest(
    stream: Stream,
    block: HeaderBlock,
    end: boolean,
    { memory, limited }: { readonly memory: ByteBudget; readonly limited: Unauthenticated | undefined },
  ): StreamListener {
    const { onHttpRequest } = this.#owner;
    const maxBodyBytes = limited?.ticket.maxBytes ?? this.#owner.maxBodyBytes;
    // Never pass on truncated headers, which the listener would assume to be complete.
    if (onHttpRequest === undefined || block.oversized) return rejectHttp(stream, block.oversized ? "431" : "415");
    const reservedBytes = GRPC_CALL_OVERHEAD_BYTES + block.listBytes;
    if (!memory.reserve(reservedBytes)) return rejectHttp(stream, "503");
    const options = { maxBodyBytes, memory, ticket: limited?.ticket, reservedBytes };
    const exchange = new HttpExchange(stream, block, options, (error, path) => this.onHandlerFailure(error, path), onHttpRequest);
    stream.listener = exchange;
    if (limited?.isRejected === true) exchange.deny();
    else if (end) exchange.onData(NO_BYTES, 0, 0, true);
    return exchange;
  }
}

/** An unauthenticated request after its verdict. */
interface Unauthenticated {
  readonly ticket: Ticket;
  readonly isRejected: boolean;
}

function rejectHttp(stream: Stream, status: string): StreamListener {
  stream.sendHeaders(createHeaderTemplate([":status", status]), undefined, true);
  return IGNORING_LISTENER;
}

/** Evictions count as resets, so a client that keeps causing them loses its connection. */
function evict(stream: Stream): void {
  stream.connection.failStream(stream, Http2ErrorCode.ENHANCE_YOUR_CALM, "too many unauthenticated requests");
  stream.connection.chargeReset();
}

const NO_BYTES: Buffer = Buffer.alloc(0);
