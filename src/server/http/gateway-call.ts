/** Adapts a gateway call, with JSON requests and responses, to the interface that handlers expect. */
import { MalformedMessage } from "../../wire/codec/malformed-message.ts";
import { decodeProto } from "../../wire/codec/message-codec.ts";
import { messageToJson } from "../../wire/codec/json-codec.ts";
import type { ServiceResponse, ServedMethod } from "../grpc/handlers.ts";
import type { MessageName } from "../../wire/schema/messages.ts";
import { MessageQueue, LongMessage, parseTimeout, RpcError, GrpcStatus, type MessageListener } from "../../rpc/index.ts";
import { TIMER_MS_MAX } from "../../host/clock.ts";
import { HttpCredentials } from "./credentials.ts";
import { JSON_TYPE, type HttpCall } from "./http-call.ts";

/**
 * Length in characters from which a JSON line and its newline are written separately, because
 * concatenating them would copy a large string.
 */
const GATEWAY_LARGE_LINE_LENGTH = 65_536;
/** Reasons for ending a call early. */
const DEADLINE = { code: GrpcStatus.DEADLINE_EXCEEDED, message: "context deadline exceeded" };
const HALF_CLOSED = {
  code: GrpcStatus.CANCELLED,
  message: "client half-closed the connection during a call that may block indefinitely",
};

/** The HTTP status for each gRPC status. */
const HTTP_STATUS: Readonly<Record<number, number>> = {
  [GrpcStatus.CANCELLED]: 499,
  [GrpcStatus.UNKNOWN]: 500,
  [GrpcStatus.INVALID_ARGUMENT]: 400,
  [GrpcStatus.DEADLINE_EXCEEDED]: 504,
  [GrpcStatus.NOT_FOUND]: 404,
  [GrpcStatus.ALREADY_EXISTS]: 409,
  [GrpcStatus.PERMISSION_DENIED]: 403,
  [GrpcStatus.RESOURCE_EXHAUSTED]: 429,
  [GrpcStatus.FAILED_PRECONDITION]: 400,
  [GrpcStatus.ABORTED]: 409,
  [GrpcStatus.OUT_OF_RANGE]: 400,
  [GrpcStatus.UNIMPLEMENTED]: 501,
  [GrpcStatus.INTERNAL]: 500,
  [GrpcStatus.UNAVAILABLE]: 503,
  [GrpcStatus.DATA_LOSS]: 500,
  [GrpcStatus.UNAUTHENTICATED]: 401,
};

/** Methods that may block on other clients indefinitely. */
const BLOCKING_PATHS: ReadonlySet<string> = new Set([
  "/v3/watch",
  "/v3/lock/lock",
  "/v3/election/campaign",
  "/v3/election/observe",
]);

/** Returns the HTTP status of an error. */
export function toHttpStatus(code: number): number {
  return HTTP_STATUS[code] ?? 500;
}

/** Returns Infinity if the client sets no timeout. Throws RpcError for an invalid one. */
function parseCallTimeout(call: HttpCall): number {
  const text = call.header("grpc-timeout");
  if (text === undefined) return Number.POSITIVE_INFINITY;
  const timeoutMs = parseTimeout(text);
  if (timeoutMs === undefined) throw new RpcError(GrpcStatus.INVALID_ARGUMENT, `invalid grpc-timeout: ${text.slice(0, 100)}`);
  return timeoutMs;
}

/** A gateway call, as seen by handlers. */
export class GatewayCall extends HttpCredentials implements AsyncIterable<unknown> {
  readonly isTranslated = true;
  /** Called with the size of queued requests when the handler consumes them. */
  onConsumed: ((bytes: number) => void) | undefined;
  /** Requests that the handler has not consumed yet. */
  readonly inbox: MessageQueue<unknown> = new MessageQueue(
    (_windowBytes, bytes) => this.onConsumed?.(bytes),
    () => {},
  );
  readonly #method: ServedMethod;
  readonly #call: HttpCall;
  readonly #controller = new AbortController();
  readonly #onInternalError: InternalErrorListener;
  readonly #cancelCallbacks: ((reason: RpcError) => void)[] = [];
  readonly #timer: NodeJS.Timeout | undefined;
  #headersSent = false;
  #isEnded = false;

  /** Throws RpcError for an invalid Grpc-Timeout. */
  constructor(method: ServedMethod, call: HttpCall, onInternalError: InternalErrorListener) {
    super(call);
    this.#onInternalError = onInternalError;
    this.#method = method;
    this.#call = call;
    const timeoutMs = parseCallTimeout(call);
    if (timeoutMs <= TIMER_MS_MAX) this.#timer = setTimeout(() => this.#abort(DEADLINE), timeoutMs).unref();
    if (method.paths.some((path) => BLOCKING_PATHS.has(path))) call.onHalfClosed(() => this.#abort(HALF_CLOSED));
    call.onDisconnect(() => {
      if (this.#isEnded) return;
      this.#finish();
      this.#cancel(new RpcError(GrpcStatus.CANCELLED, "client disconnected"));
    });
  }

  get requestBytes(): number {
    return this.#call.body.length;
  }

  /** Aborts the call while the client can still read the response. */
  #abort({ code, message }: { readonly code: number; readonly message: string }): void {
    if (this.#isEnded) return;
    const reason = new RpcError(code, message);
    if (this.#method.kind !== "unary") this.fail(reason);
    this.#cancel(reason);
  }

  #cancel(reason: RpcError): void {
    this.#controller.abort(reason);
    for (const callback of this.#cancelCallbacks) {
      try {
        callback(reason);
      } catch {
        // The remaining callbacks must still run.
      }
    }
  }

  /** Must be called once nothing more will be sent. */
  #finish(): void {
    this.#isEnded = true;
    clearTimeout(this.#timer);
    // Unblock a handler that is waiting for requests, and keep new ones from accumulating.
    if (this.#method.kind === "bidi") this.inbox.end(new RpcError(GrpcStatus.CANCELLED, "the call has ended"));
  }

  /** Waits for a unary response. Rejects if the call is canceled first. */
  async response<T>(result: T | Promise<T>): Promise<T> {
    try {
      return await new Promise<T>((resolve, reject) => {
        this.onCancel(reject);
        Promise.resolve(result).then((response) => {
          if (this.isCancelled && response instanceof LongMessage) discard(response);
          resolve(response);
        }, reject);
      });
    } finally {
      clearTimeout(this.#timer);
    }
  }

  get isCancelled(): boolean {
    return this.#controller.signal.aborted;
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  onCancel(callback: (reason: RpcError) => void): void {
    if (this.isCancelled) callback(this.#controller.signal.reason as RpcError);
    else this.#cancelCallbacks.push(callback);
  }

  sendHeaders(): void {
    if (!this.#isEnded) this.#ensureHeaders();
  }

  /** Fails the call if the response cannot be serialized as JSON, for example because it is too large. */
  send(response: ServiceResponse<MessageName>): boolean {
    try {
      return this.#writeLine({ result: responseToJson(this.#method.response, response) });
    } catch (error) {
      this.fail(error);
      return false;
    }
  }

  sendParts(first: Uint8Array, second: Uint8Array, third: Uint8Array): boolean {
    return this.send(Buffer.concat([first, second, third]));
  }

  async sendLong(message: LongMessage): Promise<void> {
    if (this.#isEnded) return;
    this.#ensureHeaders();
    this.#call.write('{"result":');
    await writeLongJson(this.#call, this.#method.response, message, this.#controller.signal);
    this.#call.write("}\n");
  }

  #writeLine(json: object): boolean {
    if (this.#isEnded) return true;
    this.#ensureHeaders();
    const text = JSON.stringify(json);
    if (text.length < GATEWAY_LARGE_LINE_LENGTH) return this.#call.write(`${text}\n`);
    // Write the newline separately, because concatenating would copy the large string.
    this.#call.write(text);
    return this.#call.write("\n");
  }

  #ensureHeaders(): void {
    if (!this.#headersSent) this.#call.writeHead(200, JSON_TYPE);
    this.#headersSent = true;
  }

  writable(): Promise<void> {
    return this.#call.drained();
  }

  drained(): Promise<void> {
    return this.#call.drained();
  }

  end(): void {
    if (this.#isEnded) return;
    this.#ensureHeaders();
    this.#finish();
    this.#call.end();
  }

  fail(error: unknown): void {
    if (this.#isEnded) return;
    if (isInternalError(error)) this.#onInternalError(error, this.#method.method.path);
    const failure = asRpcError(error);
    if (!this.#headersSent) {
      this.#finish();
      // As in etcd, a stream's error is nested even if it is the only line, unless the request is
      // malformed.
      const body = error instanceof MalformedMessage ? errorJson(failure) : `{"error":${errorJson(failure)}}`;
      this.#call.respond(toHttpStatus(failure.code), JSON_TYPE, body);
      return;
    }
    this.#writeLine({ error: JSON.parse(errorJson(failure)) });
    this.end();
  }

  listen(listener: MessageListener<unknown>): void {
    this.inbox.listen(listener);
  }

  [Symbol.asyncIterator](): AsyncIterator<unknown, undefined> {
    return this.inbox;
  }
}

/** Releases the resources that a message holds until its chunks are read. */
function discard({ chunks }: LongMessage): void {
  const iterator = chunks[Symbol.asyncIterator]();
  // Start the generator first, because an unstarted one does not run its `finally`.
  iterator
    .next()
    .then(() => iterator.return?.())
    .catch(() => {});
}

/**
 * Streams a chunked message as JSON. Each chunk contains whole fields, and the last field of one
 * chunk may continue in the next. Rejects if a chunk fails, or if `signal` is aborted because the
 * client is no longer waiting.
 */
export async function writeLongJson(call: HttpCall, name: MessageName, message: LongMessage, signal: AbortSignal): Promise<void> {
  /** The name of the list that may continue in the next chunk. */
  let openList = "";
  let isFirst = true;
  const serializeChunk = (chunk: Uint8Array): string => {
    let text = "";
    for (const [key, value] of Object.entries(responseToJson(name, chunk))) {
      const isList = Array.isArray(value);
      const json = isList ? JSON.stringify(value).slice(1, -1) : JSON.stringify(value);
      if (isList && key === openList) {
        text += `,${json}`;
        continue;
      }
      text += `${openList === "" ? "" : "]"}${isFirst ? "" : ","}${JSON.stringify(key)}:${isList ? "[" : ""}${json}`;
      openList = isList ? key : "";
      isFirst = false;
    }
    return text;
  };
  const chunks = message.chunks[Symbol.asyncIterator]();
  /**
   * Writes the next chunk and returns whether there was one. A separate function, so that the chunk
   * is not retained while the client reads.
   */
  const writeNext = async (): Promise<boolean> => {
    const chunk = await chunks.next();
    if (chunk.done !== true) call.write(serializeChunk(chunk.value));
    return chunk.done !== true;
  };
  call.write("{");
  try {
    do {
      await call.drained();
      signal.throwIfAborted();
    } while (await writeNext());
  } finally {
    await chunks.return?.();
  }
  call.write(`${openList === "" ? "" : "]"}}`);
}

/** Returns a response as JSON. */
function responseToJson(name: MessageName, response: ServiceResponse<MessageName>): object {
  return messageToJson(name, decodeServiceResponse(name, response)) as object;
}

/** Returns a response as a message object, decoding it if the handler encoded it. */
export function decodeServiceResponse(name: MessageName, response: ServiceResponse<MessageName>): object {
  return response instanceof Uint8Array ? decodeProto(name, response) : response;
}

/**
 * Receives internal errors, which no client can have caused, with the call's path. The client
 * learns only that the call failed.
 */
export type InternalErrorListener = (error: unknown, path: string) => void;

/** Returns whether a handler's error is an internal server error. */
export function isInternalError(error: unknown): boolean {
  return !RpcError.is(error) && !(error instanceof MalformedMessage);
}

/** Converts a handler's error to the one reported to the client. */
export function asRpcError(error: unknown): RpcError {
  if (RpcError.is(error)) return error;
  if (error instanceof MalformedMessage) return new RpcError(GrpcStatus.INVALID_ARGUMENT, error.message);
  return new RpcError(GrpcStatus.UNKNOWN, "internal error in handler");
}

/**
 * Serializes an error as JSON. Clients for etcd 3.5 and earlier read the text from `error`, later
 * ones from `message`.
 */
export function errorJson({ code, message }: RpcError): string {
  return JSON.stringify({ error: message, code, message, details: [] });
}
