/**
 * Makes any call in the schema over any of three transports: gRPC, the JSON gateway and WebSockets.
 * All three return the same response type, so one expectation covers them all.
 */
import { request as httpRequest } from "node:http";
import { request as httpsRequest } from "node:https";
import { createInterface } from "node:readline";
import { WebSocket } from "ws";
import { messageFromJson, messageToJson } from "../../../wire/codec/json-codec.ts";
import { encodeProto } from "../../../wire/codec/message-codec.ts";
import type { MessageInit, MessageName, ProtoMessage } from "../../../wire/schema/messages.ts";
import { gatewayPathsOf, methodRows, type ServiceName } from "../../../wire/schema/services.ts";
import type { SERVICES } from "../../../wire/schema/tables.generated.ts";
import { GrpcStatus, RpcClient, RpcError, type Method, type MethodKind } from "../../../rpc/index.ts";
import { listenTo } from "../../../rpc/test/streams.ts";
import { methodOf, type CleanupScope } from "../wire.ts";

type Table = typeof SERVICES;
type LastPart<Name> = Name extends `${string}.${infer Rest}` ? LastPart<Rest> : Name & string;
type Rpcs = {
  [S in ServiceName]: { [M in keyof Table[S] & string]: [`${LastPart<S>}.${M}`, Table[S][M]] }[keyof Table[S] & string];
};
type MessageOf<Name, Position extends 1 | 2> = Extract<Rpcs[ServiceName], [Name, unknown]>[1][Position] & MessageName;

/** An RPC name without its package, such as "KV.Range". */
export type RpcName = Rpcs[ServiceName][0];
export type RequestOf<Name extends RpcName> = MessageInit<MessageOf<Name, 1>>;
export type ResponseOf<Name extends RpcName> = ProtoMessage<MessageOf<Name, 2>>;

/** An RPC with one request. */
export interface Call<Name extends RpcName = RpcName> {
  readonly name: Name;
  readonly service: ServiceName;
  readonly method: string;
  /** The gRPC path. */
  readonly path: string;
  readonly kind: MethodKind;
  readonly requestType: MessageName;
  readonly responseType: MessageName;
  readonly request: object;
}

/** Every RPC in the schema, with an empty request. */
export const RPCS: readonly Call[] = methodRows().map(([service, method, [kind, request, response]]) => ({
  name: `${service.split(".").at(-1)}.${method}` as RpcName,
  service: service as ServiceName,
  method,
  path: `/${service}/${method}`,
  kind,
  requestType: request as MessageName,
  responseType: response as MessageName,
  request: {},
}));

export function call<Name extends RpcName>(name: Name, request?: RequestOf<Name>): Call<Name> {
  return { ...RPCS.find((rpc) => rpc.name === name)!, name, request: request ?? {} };
}

/** Finite streams, which are read to the end. */
const FINITE_STREAMS: ReadonlySet<RpcName> = new Set(["KV.RangeStream", "Maintenance.Snapshot"]);

/** A server's responses so far. A stream keeps appending until it is closed. */
export class RpcResult<Response = any> {
  readonly messages: Response[] = [];
  /** The code name and message, if the call failed. */
  error: string | undefined;
  httpStatus = 0;
  /** The raw body or frames, for transports other than gRPC. */
  text = "";
  close = (): void => {};
  /** Sends another request on a gRPC stream. */
  send = (_request: object): void => {};
  /** Resolves at a stream's first message or at the end of the call. */
  readonly ready: Promise<this>;
  readonly #call: Call;
  #markReady = (): void => {};

  constructor(rpc: Call) {
    this.#call = rpc;
    this.ready = new Promise((resolve) => (this.#markReady = (): void => resolve(this)));
  }

  /** Returns "OK", the error, or the reason that a watch was canceled in band. */
  get outcome(): string {
    const last = this.messages.at(-1) as { readonly cancel_reason?: string } | undefined;
    if (last?.cancel_reason) return `in band: ${last.cancel_reason}`;
    return this.error ?? (last === undefined ? "OK without a message" : "OK");
  }

  /** Returns whether the secret's bytes appear anywhere in the response. */
  shows(secret: string): boolean {
    const messages = this.messages.map((message) => Buffer.from(encodeProto(this.#call.responseType, message as never)));
    return [...messages, this.text, this.error ?? ""].some((part) => part.includes(secret));
  }

  onMessage(message: Response): void {
    this.messages.push(message);
    if (this.#call.kind !== "unary" && !FINITE_STREAMS.has(this.#call.name)) this.#markReady();
  }

  /** Handles a line from the gateway. Stream lines are wrapped in `result` or `error`. */
  onLine(line: string): void {
    this.text += line;
    if (!line.startsWith("{")) return this.onEnd(line);
    const json = JSON.parse(line);
    const failure = typeof json.error === "object" ? json.error : json;
    if (failure.code !== undefined) this.onEnd(formatError(failure));
    else this.onMessage(messageFromJson(this.#call.responseType, json.result ?? json) as Response);
  }

  onEnd(error?: string): void {
    this.error ??= error;
    this.#markReady();
  }
}

function formatError({ code, message }: { readonly code: number; readonly message: string }): string {
  return `${Object.entries(GrpcStatus).find(([, value]) => value === code)?.[0]} ${message}`;
}

/** Alternating header names and values, so that a name can repeat. */
export type Headers = readonly string[];

/** A client's certificates, as PEM. */
export interface ClientTls {
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
}

/** The transports to one server. Open streams are closed when the test ends. */
export class RpcTransports {
  readonly #address: string;
  readonly #tls: ClientTls | undefined;
  readonly #rpc: RpcClient;
  readonly #results: RpcResult[] = [];

  constructor(context: CleanupScope, address: string, tls?: ClientTls) {
    this.#address = address;
    this.#tls = tls;
    this.#rpc = new RpcClient({ endpoints: [address], tls });
    context.after(() => {
      for (const result of this.#results) result.close();
      return this.#rpc.close();
    });
  }

  grpc<Name extends RpcName>(rpc: Call<Name>, headers: Headers = [], timeoutMs = 60_000): Promise<RpcResult<ResponseOf<Name>>> {
    const result = this.#createResult(rpc);
    const controller = new AbortController();
    // On the wire, every call is a bidirectional stream.
    const method = { ...methodOf(rpc.service, rpc.method), path: rpc.path, kind: "bidi" } as Method<unknown, unknown, "bidi">;
    const stream = this.#rpc.stream(method, { headers, timeoutMs, signal: controller.signal });
    stream.send(rpc.request);
    if (rpc.kind !== "bidi") stream.end();
    result.send = (request): void => stream.send(request);
    result.close = (): void => controller.abort();
    listenTo(stream, {
      onMessage: (message) => result.onMessage(message),
      onEnd: (error) => result.onEnd(RpcError.is(error) ? formatError(error) : (error as Error | undefined)?.message),
    });
    return result.ready;
  }

  gateway(rpc: Call, headers: Headers = [], path: string = gatewayPath(rpc)): Promise<RpcResult> {
    const result = this.#createResult(rpc);
    const options = { method: "POST", headers: ["host", this.#address, "accept", "*/*", ...headers], agent: false, ...this.#tls };
    const request =
      this.#tls === undefined
        ? httpRequest(`http://${this.#address}${path}`, options)
        : httpsRequest(`https://${this.#address}${path}`, options);
    request.on("error", (error) => result.onEnd(error.message));
    request.on("response", (response) => {
      result.httpStatus = response.statusCode!;
      createInterface(response)
        .on("line", (line) => result.onLine(line))
        .on("error", (error: Error) => result.onEnd(error.message))
        .on("close", () => result.onEnd());
    });
    request.end(toJsonBody(rpc));
    result.close = (): void => void request.destroy();
    return result.ready;
  }

  /** Sends the token in the subprotocol list, as browsers must. */
  webSocket(rpc: Call, token: string | undefined, path: string = gatewayPath(rpc)): Promise<RpcResult> {
    const result = this.#createResult(rpc);
    const socket = new WebSocket(`ws://${this.#address}${path}`, token === undefined ? [] : ["Bearer", token]);
    socket.on("open", () => socket.send(toJsonBody(rpc)));
    socket.on("message", (data: Buffer) => result.onLine(data.toString()));
    socket.on("error", (error) => result.onEnd(error.message));
    socket.on("close", () => result.onEnd());
    result.close = (): void => socket.terminate();
    return result.ready;
  }

  #createResult(rpc: Call): RpcResult {
    const result = new RpcResult(rpc);
    this.#results.push(result);
    return result;
  }
}

function gatewayPath({ service, method }: Call): string {
  return gatewayPathsOf(service, method)[0]!;
}

function toJsonBody({ requestType, request }: Call): string {
  return JSON.stringify(messageToJson(requestType, request));
}
