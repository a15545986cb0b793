/**
 * etcd's JSON gateway. Each method is a POST with a JSON request and response, and streams respond
 * with one object per line. Over a WebSocket, each message is one request or one line. The gateway
 * calls the same handlers as gRPC.
 */
import { messageFromJson, parseJson, findStringEnd } from "../../wire/codec/json-codec.ts";
import { encodeProto, maxRequestFields } from "../../wire/codec/message-codec.ts";
import type { ServedMethod } from "../grpc/handlers.ts";
import { RpcError, GrpcStatus, UNAUTHENTICATED_MESSAGES_MAX, type Ticket } from "../../rpc/index.ts";
import { GatewayCall, rejectGatewayCall, toGatewayError, type InternalErrorListener } from "./gateway-call.ts";
import { JSON_TYPE, type HttpCall } from "./http-call.ts";
import type { WebSocketCall } from "./web-socket.ts";
import { MalformedMessage } from "../../wire/codec/proto-reader.ts";

/** Maximum number of requests in one gateway body or WebSocket message, all of which are parsed at once. */
const GATEWAY_REQUESTS_PER_BODY_MAX = 1_000;
/**
 * Backpressure threshold: a WebSocket is paused while its queued requests exceed this size, for
 * example while its token is being verified.
 */
const WEB_SOCKET_QUEUED_REQUEST_BYTES_HIGH = 32_768;
/** Memory overhead charged per queued request on top of its text, so that tiny requests count too. */
const WEB_SOCKET_REQUEST_OVERHEAD_BYTES = 256;
const METHOD_NOT_ALLOWED = JSON.stringify(toGatewayError(new RpcError(GrpcStatus.UNIMPLEMENTED, "Method Not Allowed")));

export class Gateway {
  readonly #methods = new Map<string, ServedMethod>();
  readonly #maxRequestBytes: number;
  readonly #onInternalError: InternalErrorListener;

  /** `maxRequestBytes` limits the size that a request would have over gRPC. */
  constructor(methods: readonly ServedMethod[], maxRequestBytes: number, onInternalError: InternalErrorListener) {
    this.#maxRequestBytes = maxRequestBytes;
    this.#onInternalError = onInternalError;
    // Older releases of etcd had the same methods under /v3beta.
    for (const method of methods)
      for (const path of method.paths) this.#methods.set(path, method).set(path.replace("/v3/", "/v3beta/"), method);
  }

  methodAt(path: string): ServedMethod | undefined {
    return this.#methods.get(path);
  }

  /** An unauthenticated call has a `ticket`. */
  async handle(method: ServedMethod, call: HttpCall, ticket: Ticket | undefined): Promise<void> {
    if (call.method !== "POST") return call.respond(405, { ...JSON_TYPE, allow: "POST" }, METHOD_NOT_ALLOWED);
    await this.#run(method, call, (context) => {
      const text = Buffer.from(call.body.buffer, call.body.byteOffset, call.body.byteLength).toString("utf8").trim();
      if (method.kind === "unary") return method.handler(this.#parseRequest(method, text || "{}"), context);
      const objects = splitJsonObjects(text);
      if (ticket !== undefined && objects.length > UNAUTHENTICATED_MESSAGES_MAX) throw ticket.deny();
      const requests = objects.map((object) => this.#parseRequest(method, object));
      if (method.kind !== "bidi") return method.handler(requests[0] ?? messageFromJson(method.request, {}), context);
      for (const request of requests) context.inbox.add(request, 0, 0);
      context.inbox.end(undefined);
      return method.handler(context, undefined);
    });
  }

  /**
   * Handles a call over a WebSocket. A method with a request stream consumes every message, and
   * other methods only the first.
   */
  handleWebSocket(method: ServedMethod, call: WebSocketCall, ticket: Ticket | undefined): void {
    if (method.kind !== "bidi") {
      call.onMessage = (text): void => {
        call.onMessage = undefined;
        call.body = Buffer.from(text);
        if (ticket !== undefined && call.body.length > ticket.maxBytes) return rejectGatewayCall(call, ticket.deny());
        ticket?.charge(call.body.length);
        this.handle(method, call, ticket).catch(() => call.end());
      };
      return;
    }
    this.#run(method, call, (stream) => {
      let queuedBytes = 0;
      let requestCount = 0;
      const addQueuedBytes = (bytes: number): void => {
        queuedBytes += bytes;
        call.setReading(queuedBytes <= WEB_SOCKET_QUEUED_REQUEST_BYTES_HIGH);
      };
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

  /** Runs a handler and sends its outcome. A streaming one that does not return a promise must end the stream itself. */
  async #run(method: ServedMethod, call: HttpCall, handle: (context: GatewayCall) => unknown): Promise<void> {
    let context: GatewayCall | undefined;
    try {
      context = new GatewayCall(method, call, this.#onInternalError);
      const result = handle(context);
      if (method.kind === "unary") return await context.respondWith(result);
      if (!(result instanceof Promise)) return;
      await result;
      context.end();
    } catch (error) {
      if (context !== undefined && method.kind !== "unary") return context.fail(error);
      context?.reportIfInternal(error);
      rejectGatewayCall(call, error);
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

/** Splits a body of concatenated JSON objects. Throws MalformedMessage. */
function splitJsonObjects(text: string): string[] {
  const objects: string[] = [];
  let depth = 0;
  let objectStart = 0;
  for (let i = 0; i < text.length; i++) {
    const c = text[i];
    if (c === "{") {
      if (depth++ === 0) objectStart = i;
      if (objects.length === GATEWAY_REQUESTS_PER_BODY_MAX)
        throw new MalformedMessage(`body must not contain more than ${GATEWAY_REQUESTS_PER_BODY_MAX} requests`);
    } else if (depth === 0) {
      if (c !== " " && c !== "\n" && c !== "\r" && c !== "\t") throw new MalformedMessage("body is not valid JSON");
    } else if (c === '"') i = findStringEnd(text, i) - 1;
    else if (c === "}" && --depth === 0) objects.push(text.slice(objectStart, i + 1));
  }
  if (depth !== 0) throw new MalformedMessage("body is not valid JSON");
  return objects;
}
