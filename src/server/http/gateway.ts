/**
 * etcd's JSON gateway. Each method is a POST with a JSON request and response, and streams respond
 * with one object per line. Over a WebSocket, each message is one request or one line. The gateway
 * calls the same handlers as gRPC.
 */
import { messageFromJson, messageToJsonBytes, parseJson } from "../../api/codec/json-codec.ts";
import { encodeProto } from "../../api/codec/message-codec.ts";
import { MalformedMessage } from "../../api/codec/malformed-message.ts";
import { requestFieldsMax } from "../../api/codec/request-limits.ts";
import type { ServiceAnswer, ServedMethod } from "../../api/handlers.ts";
import type { MessageName } from "../../api/schema/messages.ts";
import { Later, LongMessage, RpcError, GrpcStatus } from "../../rpc/index.ts";
import { UNAUTHENTICATED_MESSAGES_MAX, type Ticket } from "../../rpc/index.ts";
import {
  asRpcError,
  errorJson,
  GatewayCall,
  httpStatusOf,
  isFault,
  decodedAnswer,
  writeLong,
  type FaultListener,
} from "./gateway-call.ts";
import { JSON_TYPE, type HttpCall } from "./http-call.ts";
import type { WebSocketCall } from "./web-socket.ts";

/** Maximum number of requests in one body or WebSocket message. */
const REQUESTS_MAX = 1_000;
/**
 * Backpressure threshold: a WebSocket is paused while its queued requests exceed this size, for
 * example while its token is being verified. Each request costs some overhead on top of its text.
 */
const WAITING_BYTES_HIGH = 32_768;
const REQUEST_BYTES = 256;

/** Dispatches requests to methods by path. */
export class Gateway {
  readonly #methods = new Map<string, ServedMethod>();
  readonly #requestBytesMax: number;
  readonly #onFault: FaultListener;

  /** `requestBytesMax` limits the size that a request would have over gRPC. */
  constructor(methods: readonly ServedMethod[], requestBytesMax: number, onFault: FaultListener) {
    this.#requestBytesMax = requestBytesMax;
    this.#onFault = onFault;
    for (const method of methods) for (const path of method.paths) this.#methods.set(path, method);
  }

  /** Returns whether a method is served at the path. */
  has(path: string): boolean {
    return this.#methods.has(canonical(path));
  }

  /** Returns whether there is a method at the path that checks credentials. */
  isProtected(path: string): boolean {
    return this.#methods.get(canonical(path))?.isProtected === true;
  }

  /** Answers a call. There must be a method at its path. An unauthenticated call has a `ticket`. */
  async handle(call: HttpCall, ticket?: Ticket): Promise<void> {
    const method = this.#methods.get(canonical(call.path))!;
    if (call.method !== "POST") {
      call.respond(405, { ...JSON_TYPE, allow: "POST" }, errorJson(new RpcError(GrpcStatus.UNIMPLEMENTED, "Method Not Allowed")));
      return;
    }
    await this.#answer(method, call, ticket);
  }

  /**
   * Handles a call over a WebSocket. A method with a request stream consumes every message, and
   * other methods only the first.
   */
  converse(call: WebSocketCall, ticket?: Ticket): void {
    const method = this.#methods.get(canonical(call.path))!;
    if (method.kind !== "bidi") {
      call.onMessage = (text): void => {
        call.onMessage = undefined;
        call.body = Buffer.from(text);
        if (ticket !== undefined && call.body.length > ticket.bytesMax) return rejectGatewayCall(call, ticket.deny());
        ticket?.charge(call.body.length);
        this.#answer(method, call, ticket).catch(() => call.end());
      };
      return;
    }
    this.#stream(method, call, (stream) => {
      let waitingBytes = 0;
      let received = 0;
      const count = (bytes: number): void => call.setReading((waitingBytes += bytes) <= WAITING_BYTES_HIGH);
      stream.onTaken = (bytes): void => count(-bytes);
      call.onMessage = (text): void => {
        try {
          for (const object of objectsIn(text)) {
            const bytes = REQUEST_BYTES + object.length;
            if (ticket !== undefined && (++received > UNAUTHENTICATED_MESSAGES_MAX || object.length > ticket.bytesMax))
              throw ticket.deny();
            ticket?.charge(bytes);
            if (!stream.inbox.add(this.#requestOf(method, object), 0, bytes)) count(bytes);
          }
        } catch (error) {
          call.onMessage = undefined;
          stream.fail(error);
        }
      };
      return method.handler(stream, undefined);
    }).catch(() => call.end());
  }

  async #answer(method: ServedMethod, call: HttpCall, ticket: Ticket | undefined): Promise<void> {
    if (method.kind === "unary") return this.#unary(method, call);
    await this.#stream(method, call, (stream) => {
      const objects = objectsIn(textOf(call.body));
      if (ticket !== undefined && objects.length > UNAUTHENTICATED_MESSAGES_MAX) throw ticket.deny();
      const requests = objects.map((object) => this.#requestOf(method, object));
      if (method.kind !== "bidi") return method.handler(requests[0] ?? messageFromJson(method.request, {}), stream);
      for (const request of requests) stream.inbox.add(request, 0, 0);
      stream.inbox.end(undefined);
      return method.handler(stream, undefined);
    });
  }

  async #unary(method: ServedMethod, call: HttpCall): Promise<void> {
    try {
      const context = new GatewayCall(method, call, this.#onFault);
      const request = this.#requestOf(method, textOf(call.body) || "{}");
      const given: unknown = method.handler(request, context);
      const response = (await context.response(given instanceof Later ? given.promise() : given)) as
        | ServiceAnswer<MessageName>
        | LongMessage;
      if (response instanceof LongMessage) await respondLong(method, call, { response, signal: context.signal });
      else call.respond(200, JSON_TYPE, messageToJsonBytes(method.response, decodedAnswer(method.response, response)));
    } catch (error) {
      if (isFault(error)) this.#onFault(error, method.method.path);
      rejectGatewayCall(call, error);
    }
  }

  /** Runs a streaming handler. One that does not return a promise must end the stream itself. */
  async #stream(method: ServedMethod, call: HttpCall, handle: (stream: GatewayCall) => unknown): Promise<void> {
    let stream: GatewayCall;
    try {
      stream = new GatewayCall(method, call, this.#onFault);
    } catch (error) {
      return rejectGatewayCall(call, error);
    }
    try {
      const result = handle(stream);
      if (!(result instanceof Promise)) return;
      await result;
      stream.end();
    } catch (error) {
      stream.fail(error);
    }
  }

  /**
   * Parses a request and checks the size that it would have over gRPC. The JSON is larger: base64,
   * for example, adds a third.
   */
  #requestOf(method: ServedMethod, text: string): unknown {
    const request = messageFromJson(method.request, parseJson(text, requestFieldsMax(method.request)));
    if (text.length <= this.#requestBytesMax) return request;
    const { length } = encodeProto(method.request, request);
    if (length <= this.#requestBytesMax) return request;
    const message = `grpc: received message larger than max (${length} vs. ${this.#requestBytesMax})`;
    throw new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, message);
  }
}

/** Responds with only an error. */
export function rejectGatewayCall(call: HttpCall, error: unknown): void {
  const failure = asRpcError(error);
  call.respond(httpStatusOf(failure.code), JSON_TYPE, errorJson(failure));
}

/** Maps a path from an older release to the method's current path. */
function canonical(path: string): string {
  return path.startsWith("/v3beta/") ? `/v3/${path.slice("/v3beta/".length)}` : path;
}

/**
 * Streams a large response. An error partway through truncates the JSON, because status 200 has
 * already been sent.
 */
async function respondLong(
  method: ServedMethod,
  call: HttpCall,
  { response, signal }: { readonly response: LongMessage; readonly signal: AbortSignal },
): Promise<void> {
  call.begin(200, JSON_TYPE);
  await writeLong(call, method.response, response, signal).catch(() => {});
  call.end();
}

/** Splits a body of concatenated JSON objects. Throws MalformedMessage. */
function objectsIn(text: string): string[] {
  const objects: string[] = [];
  let depth = 0;
  let isText = false;
  let from = 0;
  for (let i = 0; i < text.length; i++) {
    const c = text[i];
    if (isText) {
      if (c === "\\") i++;
      else if (c === '"') isText = false;
    } else if (c === "{") {
      if (depth++ === 0) from = i;
      if (objects.length === REQUESTS_MAX) throw new MalformedMessage(`body must not contain more than ${REQUESTS_MAX} requests`);
    } else if (depth === 0) {
      if (c !== " " && c !== "\n" && c !== "\r" && c !== "\t") throw new MalformedMessage("body is not valid JSON");
    } else if (c === '"') isText = true;
    else if (c === "}" && --depth === 0) objects.push(text.slice(from, i + 1));
  }
  if (depth !== 0 || isText) throw new MalformedMessage("body is not valid JSON");
  return objects;
}

function textOf(body: Uint8Array): string {
  return Buffer.from(body.buffer, body.byteOffset, body.byteLength).toString("utf8").trim();
}
