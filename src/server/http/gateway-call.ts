/** Adapts a gateway call, with JSON requests and responses, to the interface that handlers expect. */
import { decodeProto } from "../../wire/codec/message-codec.ts";
import { messageToJson } from "../../wire/codec/json-codec.ts";
import type { ServiceResponse, ServedMethod } from "../grpc/handlers.ts";
import type { MessageName } from "../../wire/schema/messages.ts";
import { MessageQueue, LongMessage, parseTimeout, RpcError, GrpcStatus, type MessageListener } from "../../rpc/index.ts";
import { freeBuffer } from "../../host/memory/free-buffer.ts";
import { TIMER_MS_MAX } from "../../host/time/clock.ts";
import { JSON_TYPE, type HttpCall } from "./http-call.ts";
import { DeferredResponse } from "../../rpc/grpc/deferred-response.ts";
import { toJsonBytes, type EmbedBytes } from "./json-bytes.ts";
import { GuardedCall } from "./guarded-call.ts";
import { MalformedMessage } from "../../wire/codec/proto-reader.ts";

const HALF_CLOSED = "client half-closed the connection during a call that may block indefinitely";

/** The HTTP status for each gRPC status. The others map to 500. */
const HTTP_STATUS: Readonly<Record<number, number>> = {
  [GrpcStatus.CANCELLED]: 499,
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
  [GrpcStatus.UNAVAILABLE]: 503,
  [GrpcStatus.UNAUTHENTICATED]: 401,
};

export class GatewayCall extends GuardedCall implements AsyncIterable<unknown> {
  /** Called with the size of queued requests when the handler consumes them. */
  onConsumed: ((bytes: number) => void) | undefined;
  /** Requests that the handler has not consumed yet. */
  readonly inbox: MessageQueue<unknown> = new MessageQueue((_windowBytes, bytes) => this.onConsumed?.(bytes));
  readonly #method: ServedMethod;
  readonly #call: HttpCall;
  readonly #onInternalError: InternalErrorListener;
  readonly #timer: NodeJS.Timeout | undefined;
  #headersSent = false;
  #isEnded = false;

  /** Throws RpcError for an invalid Grpc-Timeout. */
  constructor(method: ServedMethod, call: HttpCall, onInternalError: InternalErrorListener) {
    super(call);
    this.#onInternalError = onInternalError;
    this.#method = method;
    this.#call = call;
    const timeout = call.header("grpc-timeout");
    const timeoutMs = timeout === undefined ? Infinity : parseTimeout(timeout);
    if (timeoutMs === undefined)
      throw new RpcError(GrpcStatus.INVALID_ARGUMENT, `invalid grpc-timeout: ${timeout!.slice(0, 100)}`);
    const onDeadline = (): void => this.#abort(GrpcStatus.DEADLINE_EXCEEDED, "context deadline exceeded");
    if (timeoutMs <= TIMER_MS_MAX) this.#timer = setTimeout(onDeadline, timeoutMs).unref();
    if (method.mayBlock) call.onHalfClosed(() => this.#abort(GrpcStatus.CANCELLED, HALF_CLOSED));
  }

  protected override onDisconnect(): void {
    if (this.#isEnded) return;
    this.#finish();
    super.onDisconnect();
  }

  /** Aborts the call while the client can still read the response. */
  #abort(code: number, message: string): void {
    if (this.#isEnded) return;
    const reason = new RpcError(code, message);
    if (this.#method.kind !== "unary") this.fail(reason);
    this.cancel(reason);
  }

  /** Must be called once nothing more will be sent. */
  #finish(): void {
    this.#isEnded = true;
    clearTimeout(this.#timer);
    // Unblock a handler that is waiting for requests, and keep new ones from accumulating.
    if (this.#method.kind === "bidi") this.inbox.end(new RpcError(GrpcStatus.CANCELLED, "the call has ended"));
  }

  /** Sends the response of a unary method. Rejects if the call is canceled before there is one. */
  async respondWith(result: unknown): Promise<void> {
    const response = await new Promise<ServiceResponse<MessageName> | LongMessage>((resolve, reject) => {
      this.onCancel(reject);
      Promise.resolve(result instanceof DeferredResponse ? result.promise() : result).then((value) => {
        if (this.isCancelled && value instanceof LongMessage) discard(value);
        resolve(value as ServiceResponse<MessageName> | LongMessage);
      }, reject);
    }).finally(() => clearTimeout(this.#timer));
    const call = this.#call;
    if (!(response instanceof LongMessage)) {
      const json = toJsonBytes((embed) => this.#stringify(response, embed));
      if (response instanceof Uint8Array) freeBuffer(response);
      return call.respond(200, JSON_TYPE, json);
    }
    call.writeHead(200, JSON_TYPE);
    // An error partway through aborts the response, because status 200 has already been sent.
    await this.#writeLong(response).then(
      () => call.end(),
      () => call.abort(),
    );
  }

  override sendHeaders(): void {
    if (!this.#isEnded) this.#ensureHeaders();
  }

  /** Fails the call if the response cannot be serialized as JSON, for example because it is too large. */
  send(response: ServiceResponse<MessageName>): boolean {
    try {
      return this.#writeLine(toJsonBytes((embed) => `{"result":${this.#stringify(response, embed)}}\n`));
    } catch (error) {
      this.fail(error);
      return false;
    }
  }

  #stringify(response: ServiceResponse<MessageName>, embed: EmbedBytes): string {
    const name = this.#method.response;
    return JSON.stringify(messageToJson(name, response instanceof Uint8Array ? decodeProto(name, response) : response, embed));
  }

  sendParts(first: Uint8Array, second: Uint8Array, third: Uint8Array): boolean {
    const response = Buffer.concat([first, second, third]);
    const isWritable = this.send(response);
    freeBuffer(response);
    return isWritable;
  }

  async sendLong(message: LongMessage): Promise<void> {
    if (this.#isEnded) return;
    this.#ensureHeaders();
    this.#call.write('{"result":');
    await this.#writeLong(message);
    this.#call.write("}\n");
  }

  /**
   * Streams a chunked message as JSON. Each chunk contains whole fields, and the last field of one
   * chunk may continue in the next. Rejects if a chunk fails, or if the call is canceled.
   */
  async #writeLong(message: LongMessage): Promise<void> {
    const call = this.#call;
    const name = this.#method.response;
    /** The name of the list that may continue in the next chunk. */
    let openList = "";
    let isFirst = true;
    const serializeChunk = (chunk: Uint8Array, embed: EmbedBytes): string => {
      let text = "";
      for (const [key, value] of Object.entries(messageToJson(name, decodeProto(name, chunk), embed) as object)) {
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
      if (chunk.done === true) return false;
      call.write(toJsonBytes((embed) => serializeChunk(chunk.value, embed)));
      freeBuffer(chunk.value);
      return true;
    };
    call.write("{");
    try {
      do {
        await call.drained();
        if (this.reason !== undefined) throw this.reason;
      } while (await writeNext());
    } finally {
      await chunks.return?.();
    }
    call.write(`${openList === "" ? "" : "]"}}`);
  }

  #writeLine(line: string | Uint8Array): boolean {
    if (this.#isEnded) return true;
    this.#ensureHeaders();
    return this.#call.write(line);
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
    this.reportIfInternal(error);
    if (this.#headersSent) {
      this.#writeLine(`${JSON.stringify({ error: toGatewayError(error) })}\n`);
      return this.end();
    }
    this.#finish();
    // As in etcd, a stream's error is nested even if it is the only line, unless the request is malformed.
    rejectGatewayCall(this.#call, error, !(error instanceof MalformedMessage));
  }

  reportIfInternal(error: unknown): void {
    if (!RpcError.is(error) && !(error instanceof MalformedMessage)) this.#onInternalError(error, this.#method.method.path);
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
 * Receives internal errors, which no client can have caused, with the call's path. The client
 * learns only that the call failed.
 */
export type InternalErrorListener = (error: unknown, path: string) => void;

/** Clients for etcd 3.5 and earlier read the text from `error`, later ones from `message`. */
export function toGatewayError(error: unknown): { error: string; code: number; message: string; details: [] } {
  const describe = (code: number, message: string) => ({ error: message, code, message, details: [] as [] });
  if (RpcError.is(error)) return describe(error.code, error.message);
  if (error instanceof MalformedMessage) return describe(GrpcStatus.INVALID_ARGUMENT, error.message);
  return describe(GrpcStatus.UNKNOWN, "internal error in handler");
}

/** Responds with only an error. */
export function rejectGatewayCall(call: HttpCall, error: unknown, isNested = false): void {
  const body = toGatewayError(error);
  call.respond(HTTP_STATUS[body.code] ?? 500, JSON_TYPE, JSON.stringify(isNested ? { error: body } : body));
}
