/** Types of server handlers and their arguments. */
import type { MessageListener } from "./message-queue.ts";
import type { DeferredResponse } from "./deferred-response.ts";
import type { LongMessage } from "./long-message.ts";
import type { Method } from "./method.ts";
import type { CallPeer } from "./peer.ts";
import type { RpcError } from "./status.ts";

/**
 * The handler type for each kind of method. A streaming handler that does not return a promise
 * keeps the call open until it calls `end` or `fail`.
 */
export interface Handlers<Request, Response> {
  unary: (request: Request, call: CallContext) => Response | Promise<Response> | DeferredResponse<Response>;
  serverStream: (request: Request, call: ResponseStream<Response>) => void | Promise<void>;
  bidi: (call: DuplexStream<Request, Response>) => void | Promise<void>;
}

export interface Registration {
  // Request and response types agree within a registration, which a table of all registrations
  // cannot express.
  readonly method: Method<any, any>;
  readonly handler: (first: any, call: any) => any;
}

/** A handler's view of its call. */
export interface CallContext {
  /**
   * Whether the response is no longer awaited: the call was canceled, its deadline has passed, or
   * the connection was lost.
   */
  readonly isCancelled: boolean;
  /** The client's address, and the names in its certificate. */
  readonly peer: CallPeer;
  /** Whether the call was translated from plain HTTP instead of arriving over gRPC. */
  readonly isTranslated?: boolean;
  /** The connection has a backlog of responses, so a long one should wait. */
  readonly isCongested?: boolean;
  /** The request's size as received, in bytes. Undefined for a request stream. */
  readonly requestBytes?: number;
  /** Returns the first value of a request header, or undefined. */
  header(name: string): string | undefined;
  /** Runs the callback once when the call is canceled, or immediately if it already is. */
  onCancel(callback: (reason: RpcError) => void): void;
  /**
   * Sends the response headers now, unless they have been sent. Many clients consider a stream open
   * only once its headers arrive, so a handler that may stay silent for a long time should call
   * this as soon as the client can no longer miss anything.
   */
  sendHeaders(): void;
}

/** The sending side of a response stream. */
export interface ResponseStream<Response> extends CallContext {
  /**
   * Sends a message. Returns false to signal backpressure, in which case the handler should await
   * `writable()`. After cancellation, does nothing and returns false.
   */
  send(message: Response): boolean;
  /**
   * Sends an encoded message given as three parts, which must not be modified afterwards. Returns
   * false if the message had to be queued, in which case the handler should await `drained()`.
   * After cancellation, does nothing and returns false.
   */
  sendParts(first: Uint8Array, second: Uint8Array, third: Uint8Array): boolean;
  /**
   * Sends a message whose bytes are produced on the fly. Nothing else may be sent until the promise
   * resolves. Rejects if the call is canceled or has failed. Also rejects if the message could not
   * be sent completely, in which case the call must be failed.
   */
  sendLong(message: LongMessage): Promise<void>;
  /**
   * Resolves when the send queue can take more. Rejects with the RpcError if the call is canceled
   * or has failed.
   */
  writable(): Promise<void>;
  /** Resolves when the send queue is empty. Rejects like `writable()`. */
  drained(): Promise<void>;
  /** Ends the call with OK. Not needed in a handler that returns a promise. */
  end(): void;
  fail(error: unknown): void;
}

/**
 * A bidirectional call. To read the requests, iterate over it or call `listen`. Leaving the loop
 * early discards the remaining requests.
 */
export interface DuplexStream<Request, Response> extends ResponseStream<Response>, AsyncIterable<Request> {
  listen(listener: MessageListener<Request>): void;
}
