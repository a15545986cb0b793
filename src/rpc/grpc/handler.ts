/** The types of a server's handlers, and of what they receive. */
import type { MessageListener } from "./inbox.ts";
import type { Later } from "./later-response.ts";
import type { LongMessage } from "./long-message.ts";
import type { Method } from "./method.ts";
import type { CallPeer } from "./peer.ts";
import type { RpcError } from "./status.ts";

/**
 * The type of a handler for each kind of method. A streaming handler that returns no promise keeps
 * the call open until it calls `end` or `fail`.
 */
export interface Handlers<Request, Response> {
  unary: (request: Request, call: CallContext) => Response | Promise<Response> | Later<Response>;
  serverStream: (request: Request, call: ResponseStream<Response>) => void | Promise<void>;
  bidi: (call: DuplexStream<Request, Response>) => void | Promise<void>;
}

/** A registered method with its handler. */
export interface Registration {
  // Within one registration, the types of requests and responses match. The table of all
  // registrations cannot express that.
  readonly method: Method<any, any>;
  readonly handler: (first: any, call: any) => any;
}

/** The context describes a call to its handler, and lets the handler act on it. */
export interface CallContext {
  /**
   * It is true if nobody waits for an answer any more: the call was cancelled, its deadline has
   * passed, or the connection is lost.
   */
  readonly isCancelled: boolean;
  /** The client's address, and the names in its certificate. */
  readonly peer: CallPeer;
  /** It is true if the call did not come over gRPC, but was translated from plain HTTP. */
  readonly isTranslated?: boolean;
  /** The connection has a backlog of responses, so a long one should wait. */
  readonly isCongested?: boolean;
  /** The size of the request as it has arrived, in bytes. A stream of requests has none. */
  readonly requestBytes?: number;
  /** Returns the first value of a header of the request, or undefined if there is none. */
  header(name: string): string | undefined;
  /** Runs the callback once when the call is cancelled, or at once if it already is. */
  onCancel(callback: (reason: RpcError) => void): void;
  /**
   * Sends the head of the response now, if it was not sent yet. Many clients consider a stream
   * open only when its head has arrived. So a handler that may have nothing to send for a long
   * time calls this as soon as the client can miss nothing.
   */
  sendHead(): void;
}

/** The sending side of a stream of responses. */
export interface ResponseStream<Response> extends CallContext {
  /**
   * Sends a message. Returns false if many bytes are waiting already; the handler should then wait
   * for `writable()`. After a cancellation it does nothing and returns false.
   */
  send(message: Response): boolean;
  /**
   * Sends an encoded message that consists of three parts. They must not change afterwards.
   * Returns false if the message has to wait for the connection; the handler should then wait for
   * `drained()`. After a cancellation it does nothing and returns false.
   */
  sendParts(first: Uint8Array, second: Uint8Array, third: Uint8Array): boolean;
  /**
   * Sends a message whose bytes are made while it is sent. Nothing else may be sent until the
   * promise resolves. It rejects if the call is cancelled or has failed. It also rejects if the
   * message could not be sent completely; the call must then fail.
   */
  sendLong(message: LongMessage): Promise<void>;
  /**
   * Resolves when few bytes are waiting. Rejects with the RpcError if the call is cancelled or has
   * failed.
   */
  writable(): Promise<void>;
  /** Resolves when no bytes are waiting, and rejects like `writable()`. */
  drained(): Promise<void>;
  /** Ends the call with OK. A handler that returns a promise does not need it. */
  end(): void;
  /** Ends the call with an error. */
  fail(error: unknown): void;
}

/**
 * Both sides of a call. To read the requests, iterate over it, or call `listen`. A handler that
 * leaves the loop early ignores the remaining requests.
 */
export interface DuplexStream<Request, Response> extends ResponseStream<Response>, AsyncIterable<Request> {
  listen(listener: MessageListener<Request>): void;
}
