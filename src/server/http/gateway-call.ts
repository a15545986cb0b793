/**
 * A call of the gateway, as the handlers see it. Its requests come as JSON, and its responses leave
 * as JSON.
 */
import { MalformedMessage } from "../../api/codec/malformed-message.ts";
import { decodeProto } from "../../api/codec/message-codec.ts";
import { messageToJson } from "../../api/codec/json-codec.ts";
import type { ServiceAnswer, ServedMethod } from "../../api/handlers.ts";
import type { MessageName } from "../../api/schema/messages.ts";
import {
  MessageQueue,
  LongMessage,
  parseTimeout,
  RpcError,
  GrpcStatus,
  type CallPeer,
  type MessageListener,
} from "../../rpc/index.ts";
import { TIMER_MS_MAX } from "../../host/clock.ts";
import { HttpCredentials } from "./credentials.ts";
import { JSON_TYPE, type HttpCall } from "./http-call.ts";

/** Why a call ends early. */
const DEADLINE = { code: GrpcStatus.DEADLINE_EXCEEDED, message: "context deadline exceeded" };
const HALF_CLOSED = {
  code: GrpcStatus.CANCELLED,
  message: "the client has closed its sending side, and this call could wait for ever",
};

/** A text with this many characters is long. */
const LONG_TEXT = 65_536;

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

/** The methods that may wait for other clients without an end. */
const ENDLESS: ReadonlySet<string> = new Set(["/v3/watch", "/v3/lock/lock", "/v3/election/campaign", "/v3/election/observe"]);

/** Returns the HTTP status of an error. */
export function httpStatusOf(code: number): number {
  return HTTP_STATUS[code] ?? 500;
}

/** Returns Infinity if the client sets no timeout. Throws RpcError for an invalid one. */
function timeoutOf(call: HttpCall): number {
  const text = call.header("grpc-timeout");
  if (text === undefined) return Number.POSITIVE_INFINITY;
  const timeoutMs = parseTimeout(text);
  if (timeoutMs === undefined) throw new RpcError(GrpcStatus.INVALID_ARGUMENT, `invalid grpc-timeout: ${text.slice(0, 100)}`);
  return timeoutMs;
}

/** A call of the gateway, as the handlers see it. */
export class GatewayCall implements AsyncIterable<unknown> {
  readonly isTranslated = true;
  /** Called with the size of requests that have waited, when the handler takes them. */
  onTaken: ((bytes: number) => void) | undefined;
  /** The requests that the handler has not taken yet. */
  readonly inbox: MessageQueue<unknown> = new MessageQueue(
    (_windowBytes, bytes) => this.onTaken?.(bytes),
    () => {},
  );
  readonly #method: ServedMethod;
  readonly #call: HttpCall;
  readonly #credentials: HttpCredentials;
  readonly #controller = new AbortController();
  readonly #onFault: FaultListener;
  readonly #cancelled: ((reason: RpcError) => void)[] = [];
  readonly #timer: NodeJS.Timeout | undefined;
  #hasBegun = false;
  #isEnded = false;

  /** Throws RpcError for an invalid Grpc-Timeout. */
  constructor(method: ServedMethod, call: HttpCall, onFault: FaultListener) {
    this.#onFault = onFault;
    this.#method = method;
    this.#call = call;
    this.#credentials = new HttpCredentials(call);
    const timeoutMs = timeoutOf(call);
    if (timeoutMs <= TIMER_MS_MAX) this.#timer = setTimeout(() => this.#giveUp(DEADLINE), timeoutMs).unref();
    if (method.paths.some((path) => ENDLESS.has(path))) call.onHalfClosed(() => this.#giveUp(HALF_CLOSED));
    call.onGone(() => {
      if (this.#isEnded) return;
      this.#finish();
      this.#cancel(new RpcError(GrpcStatus.CANCELLED, "the client is gone"));
    });
  }

  get requestBytes(): number {
    return this.#call.body.length;
  }

  /** Ends the call although the client may still read the answer. */
  #giveUp({ code, message }: { readonly code: number; readonly message: string }): void {
    if (this.#isEnded) return;
    const reason = new RpcError(code, message);
    if (this.#method.kind !== "unary") this.fail(reason);
    this.#cancel(reason);
  }

  #cancel(reason: RpcError): void {
    this.#controller.abort(reason);
    for (const callback of this.#cancelled) {
      try {
        callback(reason);
      } catch {
        // The other callbacks must still be called.
      }
    }
  }

  /** Must be called when nothing more is sent. */
  #finish(): void {
    this.#isEnded = true;
    clearTimeout(this.#timer);
    // A handler must not wait for further requests, and none may pile up.
    if (this.#method.kind === "bidi") this.inbox.end(new RpcError(GrpcStatus.CANCELLED, "the call has ended"));
  }

  header(name: string): string | undefined {
    return this.#credentials.header(name);
  }

  get peer(): CallPeer {
    return this.#credentials.peer;
  }

  /**
   * Waits for the response of a method that has a single one. Rejects if the call is cancelled
   * first.
   */
  async response<T>(given: T | Promise<T>): Promise<T> {
    try {
      return await new Promise<T>((resolve, reject) => {
        this.onCancel(reject);
        Promise.resolve(given).then((response) => {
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
    else this.#cancelled.push(callback);
  }

  sendHead(): void {
    if (!this.#isEnded) this.#begin();
  }

  /**
   * Ends the call if the answer cannot be written as JSON, for example because its text is too
   * long.
   */
  send(answer: ServiceAnswer<MessageName>): boolean {
    try {
      return this.#line({ result: jsonOf(this.#method.response, answer) });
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
    this.#begin();
    this.#call.write('{"result":');
    await writeLong(this.#call, this.#method.response, message, this.#controller.signal);
    this.#call.write("}\n");
  }

  #line(json: object): boolean {
    if (this.#isEnded) return true;
    this.#begin();
    const text = JSON.stringify(json);
    if (text.length < LONG_TEXT) return this.#call.write(`${text}\n`);
    // A long text and its newline are not joined, because that would copy the text.
    this.#call.write(text);
    return this.#call.write("\n");
  }

  #begin(): void {
    if (!this.#hasBegun) this.#call.begin(200, JSON_TYPE);
    this.#hasBegun = true;
  }

  writable(): Promise<void> {
    return this.#call.drained();
  }

  drained(): Promise<void> {
    return this.#call.drained();
  }

  end(): void {
    if (this.#isEnded) return;
    this.#begin();
    this.#finish();
    this.#call.end();
  }

  fail(error: unknown): void {
    if (this.#isEnded) return;
    if (isFault(error)) this.#onFault(error, this.#method.method.path);
    const failure = asRpcError(error);
    if (!this.#hasBegun) {
      this.#finish();
      // As in etcd, the error of a stream is nested even if it is the only line, unless the request
      // cannot be read.
      const body = error instanceof MalformedMessage ? errorJson(failure) : `{"error":${errorJson(failure)}}`;
      this.#call.respond(httpStatusOf(failure.code), JSON_TYPE, body);
      return;
    }
    this.#line({ error: JSON.parse(errorJson(failure)) });
    this.end();
  }

  listen(listener: MessageListener<unknown>): void {
    this.inbox.listen(listener);
  }

  [Symbol.asyncIterator](): AsyncIterator<unknown, undefined> {
    return this.inbox;
  }
}

/** Releases what a message holds until its pieces have been read. */
function discard({ pieces }: LongMessage): void {
  const reading = pieces[Symbol.asyncIterator]();
  // A generator that has not begun does not run its `finally`. So it must begin first.
  reading
    .next()
    .then(() => reading.return?.())
    .catch(() => {});
}

/**
 * Writes the JSON of a message that comes in pieces. Each piece has whole fields, and the last
 * field of one piece may continue in the next. Rejects if a piece fails, or if `signal` is aborted
 * because nobody waits for the answer.
 */
export async function writeLong(call: HttpCall, name: MessageName, message: LongMessage, signal: AbortSignal): Promise<void> {
  /** The name of the list that may continue in the next piece. */
  let open = "";
  let isFirst = true;
  const textOf = (piece: Uint8Array): string => {
    let text = "";
    for (const [key, value] of Object.entries(jsonOf(name, piece))) {
      const isList = Array.isArray(value);
      const json = isList ? JSON.stringify(value).slice(1, -1) : JSON.stringify(value);
      if (isList && key === open) {
        text += `,${json}`;
        continue;
      }
      text += `${open === "" ? "" : "]"}${isFirst ? "" : ","}${JSON.stringify(key)}:${isList ? "[" : ""}${json}`;
      open = isList ? key : "";
      isFirst = false;
    }
    return text;
  };
  const pieces = message.pieces[Symbol.asyncIterator]();
  /**
   * Writes one piece, and returns whether there was one. It is a function of its own so that the
   * piece is not kept in memory while the client reads.
   */
  const writeNext = async (): Promise<boolean> => {
    const piece = await pieces.next();
    if (piece.done !== true) call.write(textOf(piece.value));
    return piece.done !== true;
  };
  call.write("{");
  try {
    do {
      await call.drained();
      signal.throwIfAborted();
    } while (await writeNext());
  } finally {
    await pieces.return?.();
  }
  call.write(`${open === "" ? "" : "]"}}`);
}

/** Returns a response as JSON. */
function jsonOf(name: MessageName, answer: ServiceAnswer<MessageName>): object {
  return messageToJson(name, decodedAnswer(name, answer)) as object;
}

/** Returns a response as a message, also if its handler has encoded it. */
export function decodedAnswer(name: MessageName, answer: ServiceAnswer<MessageName>): object {
  return answer instanceof Uint8Array ? decodeProto(name, answer) : answer;
}

/**
 * Gets the errors that no client can have caused, with the path of the call. The client is only told
 * that the call has failed.
 */
export type FaultListener = (error: unknown, path: string) => void;

/** Tells whether the error of a handler is a fault of the server. */
export function isFault(error: unknown): boolean {
  return !RpcError.is(error) && !(error instanceof MalformedMessage);
}

/** Returns the error of a handler as clients are told it. */
export function asRpcError(error: unknown): RpcError {
  if (RpcError.is(error)) return error;
  if (error instanceof MalformedMessage) return new RpcError(GrpcStatus.INVALID_ARGUMENT, error.message);
  return new RpcError(GrpcStatus.UNKNOWN, "the handler failed");
}

/**
 * Returns the JSON of an error. Clients made for etcd up to 3.5 read its text from `error`, later
 * ones from `message`.
 */
export function errorJson({ code, message }: RpcError): string {
  return JSON.stringify({ error: message, code, message, details: [] });
}
