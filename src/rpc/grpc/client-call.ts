/**
 * The client side of a gRPC call. It waits for a connection, uses one stream, and settles once,
 * with the server's status or an earlier error. If the server guarantees that it did not process
 * the request, the call is retried transparently, on another connection if there is one.
 */
import { checkEncodedMessage, MessageReader, writeMessage, type MessageSink } from "./message-framing.ts";
import { QUEUED_MESSAGE_OVERHEAD_BYTES } from "../limits.ts";
import type { HeaderBlock } from "../hpack/header-field.ts";
import { Http2ErrorCode } from "../http2/protocol.ts";
import type { Stream, StreamListener, StreamReset } from "../http2/stream.ts";
import type { ClientConnection } from "./client-connection.ts";
import type { Expiring } from "./deadlines.ts";
import { MessageQueue } from "./message-queue.ts";
import type { ByteBudget } from "../../host/memory/byte-budget.ts";
import type { Method } from "./method.ts";
import { errorFromReset, RpcError, GrpcStatus, errorFromDecodeFailure, errorFromHttpStatus } from "./status.ts";
import { formatTimeout } from "./timeout.ts";
import { errorFromHead, parseGrpcHead } from "./grpc-head.ts";

/**
 * Maximum number of attempts per call. A call is retried only if the server guarantees that it did
 * not process the request.
 */
const GRPC_CALL_ATTEMPTS_MAX = 4;

export interface RpcCallOptions {
  /**
   * Timeout after which the call fails with DEADLINE_EXCEEDED. It is propagated to the server. If
   * zero or negative, the call fails immediately. Default: none.
   */
  readonly timeoutMs?: number;
  /** Aborting this signal fails the call with CANCELLED, with the signal's reason as the cause. */
  readonly signal?: AbortSignal;
  /** Extra request headers, as a flat list of alternating lowercase names and values. */
  readonly headers?: readonly string[];
}

/** A call's interface to its client. */
export interface CallDispatcher {
  readonly maxMessageBytes: number;
  /** Budget for requests that are waiting for a connection. */
  readonly sendMemory: ByteBudget;
  /** Assigns the call to a connection, now or later. */
  dispatch(call: AnyClientCall): void;
  onSettled(call: AnyClientCall): void;
}

/** A call of any method, for code that does not depend on message types. */
export type AnyClientCall = ClientCall<any, any>;

/**
 * A call in progress. Iterate over it to read a response stream, and use `send` to write a request
 * stream.
 */
export class ClientCall<Request, Response> implements StreamListener, MessageSink, Expiring, AsyncIterable<Response> {
  deadline: number = Number.POSITIVE_INFINITY;
  heapIndex = -1;
  readonly method: Method<Request, Response>;
  readonly options: RpcCallOptions | undefined;
  readonly #client: CallDispatcher;
  #stream: Stream | undefined = undefined;
  #reader: MessageReader | undefined = undefined;
  #headersReceived = false;
  #isSettled = false;
  #error: RpcError | undefined = undefined;
  /**
   * Encoded requests waiting for the stream. A single request is retained in case the call must be
   * retried.
   */
  #buffered: Uint8Array[] = [];
  /**
   * How many of their bytes are charged to the client's budget: all while the call waits for a
   * connection, and none afterwards.
   */
  #bufferedChargedBytes = 0;
  /** The budget for unread messages, and how many bytes this call holds in it. */
  #memory: ByteBudget | undefined = undefined;
  #chargedBytes = 0;
  #requestEnded = false;
  #attempts = 0;
  #inbox: MessageQueue<Response> | undefined = undefined;
  #deferredWindowBytes = 0;
  #response: Response | undefined = undefined;
  #hasResponse = false;
  #resolve: ((response: Response) => void) | undefined = undefined;
  #reject: ((error: RpcError) => void) | undefined = undefined;
  #onAbort: (() => void) | undefined = undefined;

  /** Created by the client. Throws RangeError if the timeout is NaN. */
  constructor(client: CallDispatcher, method: Method<Request, Response>, options: RpcCallOptions | undefined) {
    if (Number.isNaN(options?.timeoutMs)) throw new RangeError("timeoutMs must be a number");
    this.#client = client;
    this.method = method;
    this.options = options;
    if (method.kind !== "unary") {
      this.#inbox = new MessageQueue(
        (windowBytes, messageBytes) => {
          this.#stream?.consumed(windowBytes);
          // Once the call has ended, unread messages belong to the caller and are no longer
          // counted.
          if (this.#chargedBytes === 0) return;
          this.#chargedBytes -= messageBytes;
          this.#memory!.release(messageBytes);
        },
        () => this.cancel(),
      );
    }
    const signal = options?.signal;
    if (signal !== undefined) {
      this.#onAbort = () => this.#cancel("call aborted", { cause: signal.reason });
      if (signal.aborted) this.#onAbort();
      else signal.addEventListener("abort", this.#onAbort, { once: true });
    }
  }

  get isSettled(): boolean {
    return this.#isSettled;
  }

  /**
   * Sends a request message. A no-op once the call has ended (see `isSettled`). Encoder errors are
   * thrown.
   */
  send(message: Request): void {
    if (!this.#isSettled && !this.#requestEnded) this.#write(this.method.encodeRequest(message));
  }

  /** Writes the pending requests to the socket now, instead of at the end of the event-loop iteration. */
  flush(): void {
    this.#stream?.connection.flush();
  }

  /** Half-closes the call. */
  end(): void {
    if (this.#requestEnded) return;
    this.#requestEnded = true;
    this.#stream?.end();
  }

  /** Cancels the call, which fails with CANCELLED, and notifies the server. */
  cancel(): void {
    this.#cancel("call cancelled");
  }

  #cancel(message: string, options?: ErrorOptions): void {
    this.#settle(new RpcError(GrpcStatus.CANCELLED, message, { ...options, mayHaveRun: this.#stream !== undefined }));
  }

  /** Fails a call that no server has processed. */
  failUnsent(code: number, message: string, options?: ErrorOptions): void {
    this.#settle(new RpcError(code, message, { ...options, mayHaveRun: false }));
  }

  /** Returns the response of a unary method. Rejects with an RpcError. Must be called once, before it can have arrived. */
  response(): Promise<Response> {
    if (this.#error !== undefined) return Promise.reject(this.#error);
    return new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
  }

  /**
   * Iterates over the responses, which can be read only once. The iteration completes if the status
   * is OK, and otherwise throws the RpcError. Leaving the loop early cancels the call.
   */
  [Symbol.asyncIterator](): AsyncIterator<Response, undefined> {
    if (this.#inbox === undefined) throw new Error("method does not have a streaming response");
    return this.#inbox;
  }

  /** Buffers the request of a single-request method. Returns false if that has failed the call. */
  sendSingle(message: Request): boolean {
    try {
      this.#write(this.method.encodeRequest(message));
    } catch (cause) {
      this.failUnsent(GrpcStatus.INTERNAL, "failed to encode request message", { cause });
    }
    this.#requestEnded = true;
    return !this.#isSettled;
  }

  /** Opens the stream on a connection that has capacity. */
  start(connection: ClientConnection): void {
    this.#attempts++;
    const hasDeadline = this.deadline !== Number.POSITIVE_INFINITY;
    const headers = this.options?.headers;
    const fields = hasDeadline ? ["grpc-timeout", formatTimeout(this.deadline - performance.now()), ...(headers ?? [])] : headers;
    this.#releaseBufferedCharge();
    this.#memory = connection.memory;
    const stream = connection.http2.openStream(this);
    this.#stream = stream;
    this.#reader = new MessageReader(this, this.#client.maxMessageBytes, connection.memory, undefined);
    stream.sendHeaders(connection.getHeaderTemplate(this.method.path), fields, false);
    const messages = this.#buffered;
    for (let i = 0; i < messages.length; i++) writeMessage(stream, messages[i]!, this.#requestEnded && i === messages.length - 1);
    if (this.#requestEnded) {
      if (messages.length === 0) stream.end();
      if (this.#hasOneRequest) return;
    }
    this.#buffered = [];
  }

  onHeaders(block: HeaderBlock, end: boolean): void {
    if (this.#isSettled) return;
    const error = end ? this.#checkTrailers(block) : checkHeaders(block);
    if (end || error !== undefined) return this.#settle(error);
    this.#headersReceived = true;
    this.#discardRequest();
  }

  onData(source: Buffer, start: number, end: number, last: boolean): void {
    this.#deferredWindowBytes = 0;
    const stream = this.#stream;
    if (this.#isSettled) return;
    const error = this.#reader!.push(source, start, end);
    stream!.consumed(end - start - this.#deferredWindowBytes);
    if (error !== undefined) this.#settle(error);
    else if (last) this.#settle(new RpcError(GrpcStatus.INTERNAL, "response ended without trailers"));
  }

  onMessage(bytes: Uint8Array, frameBytes: number): boolean {
    let message: Response;
    try {
      message = this.method.decodeResponse(bytes);
    } catch (error) {
      this.#settle(errorFromDecodeFailure(error, "response"));
      return false;
    }
    if (this.#inbox !== undefined) {
      if (this.#inbox.add(message, frameBytes, bytes.length + QUEUED_MESSAGE_OVERHEAD_BYTES)) return true;
      this.#deferredWindowBytes += frameBytes;
      return this.#charge(bytes.length + QUEUED_MESSAGE_OVERHEAD_BYTES);
    }
    if (this.#hasResponse) {
      this.#settle(new RpcError(GrpcStatus.INTERNAL, "received more than one message in a unary response"));
      return false;
    }
    this.#hasResponse = true;
    this.#response = message;
    return this.#charge(bytes.length);
  }

  /** Charges the budget for a message that is waiting to be read or for its call to end. */
  #charge(bytes: number): boolean {
    if (this.#memory!.reserve(bytes)) {
      this.#chargedBytes += bytes;
      return true;
    }
    this.#settle(new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, "memory limit for unread messages exceeded"));
    return false;
  }

  onWritable(): void {}

  onReset(reset: StreamReset): void {
    if (this.#isSettled) return;
    this.#reader?.release();
    // grpc-go resets the stream at the deadline, which can arrive before our own timer fires.
    if (performance.now() >= this.deadline) return this.onDeadline();
    if (reset.unprocessed && !this.#headersReceived && this.#hasOneRequest && this.#attempts < GRPC_CALL_ATTEMPTS_MAX) {
      this.#stream = undefined;
      this.#bufferedChargedBytes = this.#buffered[0]?.length ?? 0;
      this.#client.sendMemory.forceReserve(this.#bufferedChargedBytes);
      return this.#client.dispatch(this);
    }
    this.#settle(errorFromReset(reset, this.#headersReceived));
  }

  onDeadline(): void {
    this.#settle(new RpcError(GrpcStatus.DEADLINE_EXCEEDED, "deadline exceeded", { mayHaveRun: this.#attempts > 0 }));
  }

  #checkTrailers(block: HeaderBlock): RpcError | undefined {
    const head = parseGrpcHead(block);
    // An error status stands even if its trailers are truncated, but an OK with truncated
    // trailers becomes an error.
    if (block.oversized && head.status <= 0)
      return new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, "response trailers exceed the size limit");
    if (head.status !== GrpcStatus.OK) return errorFromHead(head);
    if (!this.#reader!.isBetweenMessages) return new RpcError(GrpcStatus.INTERNAL, "response ended in the middle of a message");
    const isComplete = this.#inbox !== undefined || this.#hasResponse;
    return isComplete ? undefined : new RpcError(GrpcStatus.INTERNAL, "response ended without a message");
  }

  get #hasOneRequest(): boolean {
    return this.method.kind !== "bidi";
  }

  #releaseBufferedCharge(): void {
    if (this.#bufferedChargedBytes === 0) return;
    this.#client.sendMemory.release(this.#bufferedChargedBytes);
    this.#bufferedChargedBytes = 0;
  }

  #discardRequest(): void {
    this.#releaseBufferedCharge();
    if (this.#buffered.length > 0) this.#buffered = [];
  }

  #write(encoded: Uint8Array): void {
    const bytes = checkEncodedMessage(encoded);
    if (this.#stream !== undefined) return writeMessage(this.#stream, bytes, false);
    if (!this.#client.sendMemory.reserve(bytes.length))
      return this.failUnsent(GrpcStatus.RESOURCE_EXHAUSTED, "memory limit for requests waiting for a connection exceeded");
    this.#bufferedChargedBytes += bytes.length;
    this.#buffered.push(bytes);
  }

  /** Ends the call, successfully if there is no error. Only the first outcome counts. */
  #settle(error: RpcError | undefined): void {
    if (this.#isSettled) return;
    this.#isSettled = true;
    this.#error = error;
    if (this.#onAbort !== undefined) this.options?.signal?.removeEventListener("abort", this.#onAbort);
    const stream = this.#stream;
    if (stream !== undefined && !stream.isClosed && !(stream.localEnded && stream.remoteEnded)) {
      // The server has sent its trailers, so the rest of the request is moot. NO_ERROR would also
      // be correct, but peers handle CANCEL better.
      stream.reset(Http2ErrorCode.CANCEL);
    }
    // Timers and abort signals settle calls too, so a failed assertion must not propagate.
    try {
      this.#discardRequest();
      this.#reader?.release();
      this.#memory?.release(this.#chargedBytes);
    } catch (failure) {
      stream?.connection.abort(failure);
    }
    this.#chargedBytes = 0;
    this.#client.onSettled(this);
    this.#inbox?.end(error);
    if (error === undefined) this.#resolve?.(this.#response as Response);
    else this.#reject?.(error);
  }
}

function checkHeaders(block: HeaderBlock): RpcError | undefined {
  const { httpStatus, isGrpc, encoding } = parseGrpcHead(block);
  if (httpStatus !== 200) return errorFromHttpStatus(httpStatus);
  if (!isGrpc) return new RpcError(GrpcStatus.UNKNOWN, "response does not have a gRPC content type");
  if (block.oversized) return new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, "response headers exceed the size limit");
  if (encoding === "identity") return undefined;
  return new RpcError(GrpcStatus.INTERNAL, `server used an encoding that was not offered: ${encoding.slice(0, 64)}`);
}
