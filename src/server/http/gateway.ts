/**
 * etcd's JSON gateway. Each method is a POST with a JSON request and response, and streams respond
 * with one object per line. Over a WebSocket, each message is one request or one line. The gateway
 * calls the same handlers as gRPC.
 */
import { messageFromJson, messageToJsonBytes, parseJson } from "../../wire/codec/json-codec.ts";
import { encodeProto } from "../../wire/codec/message-codec.ts";
import { MalformedMessage } from "../../wire/codec/malformed-message.ts";
import { maxRequestFields } from "../../wire/codec/request-limits.ts";
import type { ServiceResponse, ServedMethod } from "../grpc/handlers.ts";
import type { MessageName } from "../../wire/schema/messages.ts";
import {
  DeferredResponse,
  LongMessage,
  RpcError,
  GrpcStatus,
  UNAUTHENTICATED_MESSAGES_MAX,
  type Ticket,
} from "../../rpc/index.ts";
import {
  asRpcError,
  errorJson,
  GatewayCall,
  toHttpStatus,
  isInternalError,
  decodeServiceResponse,
  writeLongJson,
  type InternalErrorListener,
} from "./gateway-call.ts";
import { JSON_TYPE, type HttpCall } from "./http-call.ts";
import type { WebSocketCall } from "./web-socket.ts";

/** Maximum number of requests in one gateway body or WebSocket message, all of which are parsed at once. */
const GATEWAY_REQUESTS_PER_BODY_MAX = 1_000;
/**
 * Backpressure threshold: a WebSocket is paused while its queued requests exceed this size, for
 * example while its token is being verified.
 */
const WEB_SOCKET_QUEUED_REQUEST_BYTES_HIGH = 32_768;
/** Memory overhead charged per queued request on top of its text, so that tiny requests count too. */
const WEB_SOCKET_REQUEST_OVERHEAD_BYTES = 256;

/** Dispatches requests to methods by path. */
export class Gateway {
  readonly #methods = new Map<string, ServedMethod>();
  readonly #maxRequestBytes: number;
  readonly #onInternalError: InternalErrorListener;

  /** `maxRequestBytes` limits the size that a request would have over gRPC. */
  constructor(methods: readonly ServedMethod[], maxRequestBytes: number, onInternalError: InternalErrorListener) {
    this.#maxRequestBytes = maxRequestBytes;
    this.#onInternalError = onInternalError;
    for (const method of methods) for (const path of method.paths) this.#methods.set(path, method);
  }

  /** Returns whether a method is served at the path. */
  has(path: string): boolean {
    return this.#methods.has(canonicalizePath(path));
  }

  /** Returns whether there is a method at the path that checks credentials. */
  isProtected(path: string): boolean {
    return this.#methods.get(canonicalizePath(path))?.isProtected === true;
  }

  /** Handles a call, whose path must match a method. An unauthenticated call has a `ticket`. */
  async handle(call: HttpCall, ticket?: Ticket): Promise<void> {
    const method = this.#methods.get(canonicalizePath(call.path))!;
    if (call.method !== "POST") {
      call.respond(405, { ...JSON_TYPE, allow: "POST" }, errorJson(new RpcError(GrpcStatus.UNIMPLEMENTED, "Method Not Allowed")));
      return;
    }
    await this.#dispatch(method, call, ticket);
  }

  /**
   * Handles a call over a WebSocket. A method with a request stream consumes every message, and
   * other methods only the first.
   */
  handleWebSocket(call: WebSocketCall, ticket?: Ticket): void {
    const method = this.#methods.get(canonicalizePath(call.path))!;
    if (method.kind !== "bidi") {
      call.onMessage = (text): void => {
        call.onMessage = undefined;
        call.body = Buffer.from(text);
        if (ticket !== undefined && call.body.length > ticket.maxBytes) return rejectGatewayCall(call, ticket.deny());
        ticket?.charge(call.body.length);
        this.#dispatch(method, call, ticket).catch(() => call.end());
      };
      return;
    }
    this.#handleStream(method, call, (stream) => {
      let queuedBytes = 0;
      let requestCount = 0;
      const addQueuedBytes = (bytes: number): void =>
        call.setReading((queuedBytes += bytes) <= WEB_SOCKET_QUEUED_REQUEST_BYTES_HIGH);
      stream.onConsumed = (bytes): void => addQueuedBytes(-bytes);
      call.onMessage = (text): void => {
        try {
          for (const object of splitJsonObjects(text)) {
            const bytes = WEB_SOCKET_REQUEST_OVERHEAD_BYTES + object.length;
            if (ticket !== undefined && (++requestCount > UNAUTHENTICATED_MESSAGES_MAX || object.length > ticket.maxBytes))
              throw ticket.deny();
            ticket?.charge(bytes);
            if (!stream.inbox.add(this.#parseRequest(method, object), 0, bytes)) addQueuedBytes(bytes);
          }
        } catch (error) {
          call.onMessage = undefined;
          stream.fail(error);
        }
      };
      return method.handler(stream, undefined);
    }).catch(() => call.end());
  }

  async #dispatch(method: ServedMethod, call: HttpCall, ticket: Ticket | undefined): Promise<void> {
    if (method.kind === "unary") return this.#handleUnary(method, call);
    await this.#handleStream(method, call, (stream) => {
      const objects = splitJsonObjects(decodeBody(call.body));
      if (ticket !== undefined && objects.length > UNAUTHENTICATED_MESSAGES_MAX) throw ticket.deny();
      const requests = objects.map((object) => this.#parseRequest(method, object));
      if (method.kind !== "bidi") return method.handler(requests[0] ?? messageFromJson(method.request, {}), stream);
      for (const request of requests) stream.inbox.add(request, 0, 0);
      stream.inbox.end(undefined);
      return method.handler(stream, undefined);
    });
  }

  async #handleUnary(method: ServedMethod, call: HttpCall): Promise<void> {
    try {
      const context = new GatewayCall(method, call, this.#onInternalError);
      const request = this.#parseRequest(method, decodeBody(call.body) || "{}");
      const result: unknown = method.handler(request, context);
      const response = (await context.response(result instanceof DeferredResponse ? result.promise() : result)) as
        | ServiceResponse<MessageName>
        | LongMessage;
      if (response instanceof LongMessage) await respondLong(method, call, response, context.signal);
      else call.respond(200, JSON_TYPE, messageToJsonBytes(method.response, decodeServiceResponse(method.response, response)));
    } catch (error) {
      if (isInternalError(error)) this.#onInternalError(error, method.method.path);
      rejectGatewayCall(call, error);
    }
  }

  /** Runs a streaming handler. One that does not return a promise must end the stream itself. */
  async #handleStream(method: ServedMethod, call: HttpCall, handle: (stream: GatewayCall) => unknown): Promise<void> {
    let stream: GatewayCall;
    try {
      stream = new GatewayCall(method, call, this.#onInternalError);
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
  #parseRequest(method: ServedMethod, text: string): unknown {
    const request = messageFromJson(method.request, parseJson(text, maxRequestFields(method.request)));
    if (text.length <= this.#maxRequestBytes) return request;
    const { length } = encodeProto(method.request, request);
    if (length <= this.#maxRequestBytes) return request;
    const message = `grpc: received message larger than max (${length} vs. ${this.#maxRequestBytes})`;
    throw new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, message);
  }
}

/** Responds with only an error. */
export function rejectGatewayCall(call: HttpCall, error: unknown): void {
  const failure = asRpcError(error);
  call.respond(toHttpStatus(failure.code), JSON_TYPE, errorJson(failure));
}

/** Maps a path from an older release to the method's current path. */
function canonicalizePath(path: string): string {
  return path.startsWith("/v3beta/") ? `/v3/${path.slice("/v3beta/".length)}` : path;
}

/**
 * Streams a large response. An error partway through aborts it, because status 200 has
 * already been sent.
 */
async function respondLong(method: ServedMethod, call: HttpCall, response: LongMessage, signal: AbortSignal): Promise<void> {
  call.writeHead(200, JSON_TYPE);
  await writeLongJson(call, method.response, response, signal).then(
    () => call.end(),
    () => call.abort(),
  );
}

/** Splits a body of concatenated JSON objects. Throws MalformedMessage. */
function splitJsonObjects(text: string): string[] {
  const objects: string[] = [];
  let depth = 0;
  let isInString = false;
  let objectStart = 0;
  for (let i = 0; i < text.length; i++) {
    const c = text[i];
    if (isInString) {
      if (c === "\\") i++;
      else if (c === '"') isInString = false;
    } else if (c === "{") {
      if (depth++ === 0) objectStart = i;
      if (objects.length === GATEWAY_REQUESTS_PER_BODY_MAX)
        throw new MalformedMessage(`body must not contain more than ${GATEWAY_REQUESTS_PER_BODY_MAX} requests`);
    } else if (depth === 0) {
      if (c !== " " && c !== "\n" && c !== "\r" && c !== "\t") throw new MalformedMessage("body is not valid JSON");
    } else if (c === '"') isInString = true;
    else if (c === "}" && --depth === 0) objects.push(text.slice(objectStart, i + 1));
  }
  if (depth !== 0 || isInString) throw new MalformedMessage("body is not valid JSON");
  return objects;
}

function decodeBody(body: Uint8Array): string {
  return Buffer.from(body.buffer, body.byteOffset, body.byteLength).toString("utf8").trim();
}
