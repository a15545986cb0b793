/**
 * The server side of a gRPC call, from request headers to trailers.
 *
 * If a unary handler returns a plain value rather than a promise, the response is sent
 * synchronously, with nothing allocated for waiting. A call ends exactly once, either with its
 * trailers or by cancellation (a reset, its deadline or a lost connection). After that, anything
 * that its handler does is ignored.
 */
import { assert } from "../../core/assert.ts";
import type { HeaderTemplate } from "../hpack/encoder.ts";
import {
  STREAM_SEND_BYTES_HIGH,
  QUEUED_MESSAGE_OVERHEAD_BYTES,
  STREAM_WRITABLE_BYTES,
  TICKET_ITEM_BYTES,
  UNAUTHENTICATED_MESSAGES_MAX,
} from "../limits.ts";
import { checkEncodedMessage, MessageReader, writeMessage, writeMessageParts, type MessageSink } from "./message-framing.ts";
import type { HeaderBlock } from "../hpack/header-field.ts";
import { Http2ErrorCode } from "../http2/protocol.ts";
import type { Stream, StreamListener, StreamReset } from "../http2/stream.ts";
import type { ByteBudget } from "../../host/memory/byte-budget.ts";
import type { RequestBudget, Ticket, AdmissionControl } from "./admission.ts";
import type { Expiring, Deadlines } from "./deadlines.ts";
import { MessageQueue, type MessageListener } from "./message-queue.ts";
import { DeferredResponse, type DeferredResponseListener } from "./deferred-response.ts";
import { LongMessage, writeLongMessage } from "./long-message.ts";
import type { DuplexStream, Registration } from "./handler.ts";
import type { CallPeer } from "./peer.ts";
import { errorFromReset, RpcError, GrpcStatus, errorFromHandlerFailure, errorFromDecodeFailure } from "./status.ts";
import { statusFields } from "./status-fields.ts";
import { parseGrpcHead } from "./grpc-head.ts";
import type { HttpRequestListener } from "./http-exchange.ts";
import { Stall } from "../http2/connection-timeouts.ts";

/**
 * Queued bytes on a connection above which long responses should wait. Far below
 * `maxSendQueueBytes`, at which its streams are reset.
 */
const GRPC_CONGESTED_BYTES = 1 << 20;
const UNDECODABLE = Symbol("undecodable");

export interface RpcServerSettings {
  /** Maximum number of running handlers. Further calls fail with RESOURCE_EXHAUSTED. Default: 100,000. */
  readonly maxCalls: number;
  /**
   * Time limit for receiving a request: from headers to end for a single message, and per message
   * for a stream. A call that exceeds it fails with DEADLINE_EXCEEDED. 0 means no limit. Default:
   * 60,000.
   */
  readonly requestTimeoutMs: number;
  /** Maximum request message size. Calls that exceed it fail with RESOURCE_EXHAUSTED. Default: 4 MiB. */
  readonly maxMessageBytes: number;
  /** Maximum body size of a plain HTTP/2 request. A larger one gets status 413. Default: maxMessageBytes. */
  readonly maxBodyBytes: number;
  /**
   * Memory limits, per connection and in total, for open calls and their headers, and for requests
   * that are incomplete or not yet read by their handlers. Calls that exceed them fail with
   * RESOURCE_EXHAUSTED. Defaults: 32 MiB and 256 MiB.
   */
  readonly maxConnectionMemoryBytes: number;
  readonly maxMemoryBytes: number;
  /** Receives HTTP/2 requests that are not gRPC. Without it, they get status 415. */
  readonly onHttpRequest?: HttpRequestListener;
  /** Returns whether a request that exceeds `maxBodyBytes` is passed on without its body, instead of being rejected. */
  readonly mayDropBody?: (target: string) => boolean;
  /** Returns the headers of every response to a plain request from this origin, including rejections. */
  readonly httpHeadersFor?: (origin: string | undefined) => Readonly<Record<string, string>>;
  /** Separates unauthenticated requests from the others. Without it, all requests are trusted. */
  readonly admission?: AdmissionControl;
  /**
   * Called if a handler throws anything other than an RpcError. The client receives UNKNOWN.
   * Also called, with an empty path, if an internal error aborts a connection. An
   * exception from this callback is rethrown outside of any call.
   */
  readonly onHandlerFailure: (error: unknown, path: string) => void;
}

/** What the connections and calls of a server share. */
export interface ServerContext extends RpcServerSettings {
  readonly registrations: Map<string, Registration>;
  readonly deadlines: Deadlines;
  readonly memory: ByteBudget;
  /** Number of running handlers across all connections. */
  running: number;
}

/** A call's interface to the session of its connection. */
export interface CallSession {
  readonly head: HeaderTemplate;
  readonly okTrailers: HeaderTemplate;
  readonly server: ServerContext;
  readonly peer: CallPeer;
  onHandlerStart(): void;
  onHandlerEnd(): void;
}

/** A call of any kind. Handlers see it through the interface for their kind. */
export class ServerCall
  implements StreamListener, MessageSink, Expiring, DeferredResponseListener, DuplexStream<unknown, unknown>
{
  deadline: number = Number.POSITIVE_INFINITY;
  heapIndex = -1;
  readonly #stream: Stream;
  readonly #session: CallSession;
  readonly #registration: Registration;
  readonly #block: HeaderBlock;
  readonly #reader: MessageReader;
  readonly #memory: ByteBudget;
  /** Set if the call is unauthenticated. */
  readonly #ticket: Ticket | undefined;
  #headersSent = false;
  /** Whether the trailers were sent or the call was canceled. */
  #isSettled = false;
  #cancellation: RpcError | undefined = undefined;
  /** Set if the handler failed or its message could not be encoded. */
  #failure: RpcError | undefined = undefined;
  /**
   * Bytes that the open call holds in the connection's budget, released once both the call and its
   * handler have ended.
   */
  #reservedBytes: number;
  /** Decoded only when the request has ended, so a pending request holds only its encoded bytes. */
  #request: Uint8Array | undefined = undefined;
  requestBytes = 0;
  /**
   * Whether the handler is running. It ends when its promise settles or, if it returned none, with
   * the call.
   */
  #isHandling = false;
  #returnedPromise = false;
  #inbox: MessageQueue<unknown> | undefined = undefined;
  /** Bytes of the current frame whose messages are queued in the inbox. */
  #deferredWindowBytes = 0;
  #requestStall: Stall | undefined = undefined;
  #cancelCallbacks: ((reason: RpcError) => void)[] | undefined = undefined;
  #writableWaiters: { resolve: () => void; reject: (error: RpcError) => void }[] | undefined = undefined;

  constructor(
    stream: Stream,
    session: CallSession,
    registration: Registration,
    block: HeaderBlock,
    { memory, reservedBytes, ticket }: RequestBudget,
  ) {
    this.#memory = memory;
    this.#ticket = ticket;
    this.#reservedBytes = reservedBytes;
    this.#stream = stream;
    this.#session = session;
    this.#registration = registration;
    this.#block = block;
    const isCompressed = parseGrpcHead(block).encoding === "gzip";
    const maxBytes = ticket?.maxBytes ?? session.server.maxMessageBytes;
    this.#reader = new MessageReader(this, maxBytes, memory, isCompressed ? stream.connection : undefined);
  }

  /**
   * Starts the handler if it does not have to wait for a request message. `end` means that the
   * request has already ended.
   */
  start(end: boolean): void {
    if (this.#registration.method.kind === "bidi") {
      this.#inbox = new MessageQueue((windowBytes, messageBytes) => {
        this.#memory.release(messageBytes);
        this.#stream.consumed(windowBytes);
      });
      if (end) this.#inbox.end(undefined);
      this.#runHandler(this);
    } else if (end) {
      this.#onRequestEnd();
    }
  }

  /** Fails the call if its request, or one message of a request stream, has been incomplete for too long. */
  checkRequestTimeout(nowMs: number, timeoutMs: number): void {
    const isIncomplete = !this.#isSettled && (this.#inbox === undefined ? !this.#isHandling : !this.#reader.isBetweenMessages);
    if (!isIncomplete) this.#requestStall = undefined;
    else if ((this.#requestStall ??= new Stall()).measure(nowMs, true, this.#reader.messagesRead) >= timeoutMs)
      this.#reject(new RpcError(GrpcStatus.DEADLINE_EXCEEDED, "timed out receiving the request"));
  }

  onHeaders(_block: HeaderBlock, _end: boolean): void {
    // gRPC defines no request trailers, so they only end the request.
    this.#onRequestEnd();
  }

  onData(source: Buffer, start: number, end: number, last: boolean): void {
    this.#deferredWindowBytes = 0;
    this.#ticket?.charge(end - start);
    if (this.#isSettled) return this.#stream.consumed(end - start);
    const error = this.#reader.push(source, start, end);
    this.#stream.consumed(end - start - this.#deferredWindowBytes);
    if (error !== undefined) this.#reject(error.code === GrpcStatus.RESOURCE_EXHAUSTED ? (this.#ticket?.deny() ?? error) : error);
    else if (last) this.#onRequestEnd();
    // Copy the request, because a retained view would pin the socket's entire read buffer.
    else if (this.#request?.buffer === source.buffer) this.#request = new Uint8Array(this.#request);
  }

  /** Returns UNDECODABLE, and ends the call, if the bytes are malformed. */
  #decode(bytes: Uint8Array): unknown {
    try {
      return this.#registration.method.decodeRequest(bytes);
    } catch (error) {
      this.#reject(errorFromDecodeFailure(error, "request"));
      return UNDECODABLE;
    }
  }

  onMessage(bytes: Uint8Array, frameBytes: number): boolean {
    if (this.#ticket !== undefined) {
      if (this.#reader.messagesRead > UNAUTHENTICATED_MESSAGES_MAX) this.#reject(this.#ticket.deny());
      else this.#ticket.charge(TICKET_ITEM_BYTES + bytes.length);
      if (this.#isSettled) return false;
      bytes = new Uint8Array(bytes);
    }
    if (this.#inbox !== undefined) {
      const message = this.#decode(bytes);
      if (message === UNDECODABLE) return false;
      try {
        if (this.#inbox.add(message, frameBytes, bytes.length + QUEUED_MESSAGE_OVERHEAD_BYTES)) return !this.#isSettled;
      } catch (error) {
        this.fail(error);
        return false;
      }
      this.#deferredWindowBytes += frameBytes;
      return this.#charge(bytes.length + QUEUED_MESSAGE_OVERHEAD_BYTES);
    }
    if (this.#request !== undefined) {
      this.#reject(new RpcError(GrpcStatus.INTERNAL, "received more than one message in a unary request"));
      return false;
    }
    this.#request = bytes;
    this.requestBytes = bytes.length;
    return this.#charge(bytes.length);
  }

  /** Charges the budget for a message that is waiting for its handler or for the end of its request. */
  #charge(bytes: number): boolean {
    if (this.#memory.reserve(bytes)) return true;
    // Ending the call releases these bytes too, so reserve them now, briefly exceeding the limit.
    this.#memory.forceReserve(bytes);
    this.#reject(new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, "memory limit for unread messages exceeded"));
    return false;
  }

  /** Ends the inbox. An exception from the handler's listener is reported and otherwise ignored. */
  #endInbox(error: RpcError | undefined): void {
    try {
      this.#inbox?.end(error);
    } catch (failure) {
      this.#report(failure);
    }
  }

  #report(error: unknown): void {
    this.#session.server.onHandlerFailure(error, this.#registration.method.path);
  }

  #releaseRequest(): void {
    if (this.#request === undefined) return;
    this.#request = undefined;
    this.#memory.release(this.requestBytes);
  }

  onWritable(): void {
    if (this.#writableWaiters !== undefined) for (const waiter of this.#writableWaiters) waiter.resolve();
    this.#writableWaiters = undefined;
  }

  onReset(reset: StreamReset): void {
    const isCancelled = reset.by === "network" || reset.code === Http2ErrorCode.NO_ERROR;
    this.#cancel(isCancelled ? new RpcError(GrpcStatus.CANCELLED, reset.reason) : errorFromReset(reset));
  }

  onDeadline(): void {
    this.#reject(new RpcError(GrpcStatus.DEADLINE_EXCEEDED, "deadline exceeded"));
  }

  /** Fails the call because of the client's behavior. The handler sees a cancellation. */
  #reject(error: RpcError): void {
    if (this.#isSettled) return;
    // The client caused wasted work, as in a rapid reset attack, so the connection is charged for
    // it.
    const isCharged = this.#isHandling && error.code !== GrpcStatus.DEADLINE_EXCEEDED;
    const { connection, remoteEnded } = this.#stream;
    this.#sendStatus(error);
    this.#cancel(error);
    if (!isCharged) return;
    connection.chargeReset();
    // The HTTP/2 layer credits a request that ended normally, so a second charge cancels that
    // credit.
    if (remoteEnded) connection.chargeReset();
  }

  #onRequestEnd(): void {
    if (this.#isSettled) return;
    if (!this.#reader.isBetweenMessages) {
      this.#reject(new RpcError(GrpcStatus.INTERNAL, "request ended in the middle of a message"));
    } else if (this.#inbox !== undefined) {
      this.#endInbox(undefined);
    } else if (this.#request === undefined) {
      this.#reject(new RpcError(GrpcStatus.INTERNAL, "request ended without a message"));
    } else {
      const request = this.#decode(this.#request);
      this.#releaseRequest();
      if (request !== UNDECODABLE) this.#runHandler(request);
    }
  }

  #runHandler(input: unknown): void {
    assert(!this.#isHandling, "a call runs its handler once");
    this.#isHandling = true;
    this.#session.onHandlerStart();
    let result: unknown;
    try {
      result = this.#registration.handler(input, this);
    } catch (error) {
      return this.onError(error);
    }
    if (result instanceof DeferredResponse) {
      this.#returnedPromise = true;
      result.listen(this);
    } else if (typeof result === "object" && result !== null && typeof (result as PromiseLike<unknown>).then === "function") {
      this.#returnedPromise = true;
      (result as PromiseLike<unknown>).then(
        (value) => this.onResponse(value),
        (error: unknown) => this.onError(error),
      );
    } else {
      this.onResponse(result);
    }
  }

  /** Receives the result of a handler, its promise or its DeferredResponse. */
  onResponse(value: unknown): void {
    if (this.#registration.method.kind === "unary") {
      if (value instanceof LongMessage) return this.#respondLong(value);
      this.#onHandlerEnd();
      this.send(value);
      if (this.#stream.isClosed) this.#registration.method.onDropped?.(value);
      this.end();
    } else if (this.#returnedPromise) {
      this.#onHandlerEnd();
      this.end();
    } else if (this.#isSettled) {
      this.#onHandlerEnd();
    }
    // Otherwise the handler returned nothing, and the call stays open until end(), fail() or
    // cancellation.
  }

  /** Receives the error of a handler, its promise or its DeferredResponse. */
  onError(error: unknown): void {
    this.#onHandlerEnd();
    this.fail(error);
  }

  #onHandlerEnd(): void {
    if (!this.#isHandling) return;
    this.#isHandling = false;
    try {
      this.#session.onHandlerEnd();
      if (this.#isSettled) this.#releaseCall();
    } catch (error) {
      this.#stream.connection.abort(error);
    }
  }

  #releaseCall(): void {
    const bytes = this.#reservedBytes;
    this.#reservedBytes = 0;
    this.#memory.release(bytes);
  }

  /**
   * Streams a large message. The handler counts as running until all its bytes have been produced
   * and sent.
   */
  #respondLong(message: LongMessage): void {
    this.#returnedPromise = true;
    this.sendLong(message).then(
      () => {
        this.#onHandlerEnd();
        this.end();
      },
      (error: unknown) => this.onError(error),
    );
  }

  #encode(message: unknown): Uint8Array | undefined {
    try {
      return checkEncodedMessage(this.#registration.method.encodeResponse(message));
    } catch (error) {
      const failure = errorFromHandlerFailure(error);
      const isOutOfMemory = failure.code === GrpcStatus.RESOURCE_EXHAUSTED;
      this.fail(
        isOutOfMemory ? failure : new RpcError(GrpcStatus.INTERNAL, "failed to encode response message", { cause: error }),
      );
      return undefined;
    }
  }

  /**
   * Aborts a call whose response cannot be written, for example for lack of memory.
   *
   * Part of the response may already have been sent, so the client gets a reset rather than a
   * status. Never throws, because some callers are promise callbacks and timers, where an exception
   * would crash the process.
   */
  #abort(error: unknown): void {
    this.#report(error);
    this.#stream.reset(Http2ErrorCode.INTERNAL_ERROR);
    this.#cancel(new RpcError(GrpcStatus.INTERNAL, "failed to write response", { cause: error }));
  }

  header(name: string): string | undefined {
    return this.#block.get(name);
  }

  get peer(): CallPeer {
    return this.#session.peer;
  }

  get isCongested(): boolean {
    return !this.#isSettled && this.#stream.connection.sender.queuedBytes > GRPC_CONGESTED_BYTES;
  }

  get isCancelled(): boolean {
    return this.#cancellation !== undefined;
  }

  onCancel(callback: (reason: RpcError) => void): void {
    if (this.#cancellation !== undefined) callback(this.#cancellation);
    else if (!this.#isSettled) (this.#cancelCallbacks ??= []).push(callback);
  }

  sendHeaders(): void {
    if (this.#headersSent || this.#isSettled) return;
    this.#headersSent = true;
    try {
      this.#stream.sendHeaders(this.#session.head, undefined, false);
    } catch (error) {
      this.#abort(error);
    }
  }

  send(message: unknown): boolean {
    if (this.#isSettled) return false;
    const bytes = this.#encode(message);
    if (bytes === undefined) return false;
    this.sendHeaders();
    try {
      writeMessage(this.#stream, bytes, false);
    } catch (error) {
      this.#abort(error);
    }
    return this.#stream.queuedBytes < STREAM_SEND_BYTES_HIGH;
  }

  sendParts(first: Uint8Array, second: Uint8Array, third: Uint8Array): boolean {
    if (this.#isSettled) return false;
    this.sendHeaders();
    this.#registration.method.onEncoded?.(first.length + second.length + third.length);
    try {
      writeMessageParts(this.#stream, first, second, third);
    } catch (error) {
      this.#abort(error);
    }
    return this.#stream.queue === undefined;
  }

  sendLong(message: LongMessage): Promise<void> {
    if (!this.#isSettled) {
      this.sendHeaders();
      this.#registration.method.onEncoded?.(message.bytes);
    }
    return writeLongMessage(this.#stream, message, () => this.#waitForQueueBelow(STREAM_SEND_BYTES_HIGH));
  }

  writable(): Promise<void> {
    return this.#waitForQueueBelow(STREAM_WRITABLE_BYTES);
  }

  drained(): Promise<void> {
    return this.#waitForQueueBelow(1);
  }

  #waitForQueueBelow(belowBytes: number): Promise<void> {
    const error = this.#cancellation ?? this.#failure;
    if (error !== undefined) return Promise.reject(error);
    // Yield to the event loop, which a handler that keeps sending after the call has ended would
    // otherwise starve.
    if (this.#isSettled) return new Promise((resolve) => setImmediate(resolve));
    if (this.#stream.queuedBytes < belowBytes) return Promise.resolve();
    this.#stream.wantsWritable = true;
    return new Promise((resolve, reject) => (this.#writableWaiters ??= []).push({ resolve, reject }));
  }

  end(): void {
    if (this.#isSettled) return;
    this.sendHeaders();
    // If the headers could not be sent, the call has already ended.
    if (this.isCancelled) return;
    this.#settle(undefined);
    try {
      this.#stream.end(this.#session.okTrailers);
    } catch (error) {
      this.#abort(error);
    }
  }

  fail(error: unknown): void {
    if (this.#isSettled) return;
    if (!RpcError.is(error)) this.#report(error);
    const failure = errorFromHandlerFailure(error);
    this.#failure = failure;
    this.#sendStatus(failure);
    this.#settle(failure);
  }

  listen(listener: MessageListener<unknown>): void {
    this.#inbox?.listen(listener);
  }

  [Symbol.asyncIterator](): AsyncIterator<unknown, undefined> {
    if (this.#inbox === undefined) throw new Error("method does not have a streaming request");
    return this.#inbox;
  }

  #sendStatus(error: RpcError): void {
    try {
      assert(!this.#isSettled, "a call sends one status");
      const fields = statusFields(error);
      if (this.#headersSent) {
        this.#stream.end(undefined, fields);
      } else {
        this.#headersSent = true;
        this.#stream.sendHeaders(this.#session.head, fields, true);
      }
    } catch (failure) {
      this.#abort(failure);
    }
  }

  #cancel(reason: RpcError): void {
    if (this.#isSettled) return;
    this.#cancellation = reason;
    const callbacks = this.#cancelCallbacks;
    const waiters = this.#writableWaiters;
    this.#writableWaiters = undefined;
    this.#settle(reason);
    if (waiters !== undefined) for (const waiter of waiters) waiter.reject(reason);
    for (const callback of callbacks ?? []) {
      try {
        callback(reason);
      } catch (error) {
        this.#report(error);
      }
    }
  }

  /**
   * Ends the call. `error` is passed to the request's reader, so that a truncated request does not
   * look complete.
   */
  #settle(error: RpcError | undefined): void {
    this.#isSettled = true;
    if (this.heapIndex >= 0) this.#session.server.deadlines.remove(this);
    this.#cancelCallbacks = undefined;
    this.onWritable();
    this.#endInbox(error);
    if (!this.#returnedPromise) this.#onHandlerEnd();
    // Timers and promise callbacks end calls too, so a failed assertion must not propagate.
    try {
      this.#reader.release();
      this.#releaseRequest();
      this.#inbox?.drop();
      if (!this.#isHandling) this.#releaseCall();
    } catch (failure) {
      this.#stream.connection.abort(failure);
    }
  }
}
