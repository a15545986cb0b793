/**
 * Hostile clients that call any method with any request, many at a time, and disconnect at any
 * moment. A seed determines what each does. Only the timing depends on the machine.
 */
import { connect } from "node:net";
import { Client as GrpcJsClient, credentials, Metadata } from "@grpc/grpc-js";
import { messageToJson } from "../../wire/codec/json-codec.ts";
import { encodeProto } from "../../wire/codec/message-codec.ts";
import { ENUMS, fieldsOf, fieldTypeOf, type FieldType, type MessageName } from "../../wire/schema/messages.ts";
import { gatewayPathsOf, methodRows, type MethodRow } from "../../wire/schema/services.ts";
import { RpcClient, type ClientCall, type Method } from "../../rpc/index.ts";
import { FLAG_END_HEADERS, FLAG_END_STREAM, FrameType, Http2ErrorCode } from "../../rpc/http2/protocol.ts";
import { frame, grpcMessage, number32, RawPeer } from "../../rpc/test/raw-peer.ts";
import type { SimRandom } from "../../testing/simulated/sim-random.ts";

/** Many requests share these names, so that their keys, locks and watches collide. */
const NAMES: readonly string[] = ["a", "b", "a/", "/x/", "a/1", "", "\0"];
const NESTING_MAX = 4;

/**
 * Returns a random request of the given type. It draws from few keys, leases and revisions, so most
 * requests hit something.
 */
export function randomMessage(random: SimRandom, name: string, depth = 0): Record<string, unknown> {
  const message: Record<string, unknown> = {};
  const usedOneofs = new Set<string>();
  for (const [field, row] of fieldsOf(name)) {
    const type = fieldTypeOf(row);
    const [, , oneof] = row;
    if (random.chance(0.3) || (type.kind === "message" && depth === NESTING_MAX)) continue;
    if (oneof !== undefined && usedOneofs.has(oneof)) continue;
    if (oneof !== undefined) usedOneofs.add(oneof);
    const createValue = (): unknown => randomValue(random, type, depth);
    message[field] = type.label === "repeated" ? Array.from({ length: random.below(4) }, createValue) : createValue();
  }
  return message;
}

function randomValue(random: SimRandom, type: FieldType, depth: number): unknown {
  if (type.isId) return random.below(5).toString(16).padStart(16, "0");
  switch (type.kind) {
    case "message":
      return randomMessage(random, type.name, depth + 1);
    case "bytes":
      return new Uint8Array(Buffer.from(random.pick(NAMES)));
    case "string":
      return random.pick(NAMES);
    case "bool":
      return random.chance(0.5);
    case "enum":
      return random.pick(Object.values(ENUMS[type.name]!));
    default:
      return random.chance(0.1) ? -1 : random.below(20);
  }
}

/**
 * Starts several concurrent clients, each with several bursts of calls. Resolves when all have
 * disconnected.
 */
export async function attack(address: string, random: SimRandom, bursts: number): Promise<void> {
  const clients = Array.from({ length: 4 }, (_, i) => {
    const clientRandom = random.split(`client ${i}`);
    return i === 0 ? callOverHttp(address, clientRandom, bursts) : callOverGrpc(address, clientRandom, bursts);
  });
  await Promise.all(clients);
}

/**
 * Sends a call and its cancellation in one write, so that the call ends while its handler is reading and
 * before it opens a watch. Random cancellations hit that window only by luck.
 */
export async function abandonCall(address: string): Promise<void> {
  const peer = await RawPeer.connect(Number(address.split(":")[1]));
  const request = encodeProto("v3electionpb.LeaderRequest", { name: Buffer.from("abandoned") });
  peer.send(
    frame(FrameType.headers, FLAG_END_HEADERS, 1, peer.request("/v3electionpb.Election/Observe")),
    frame(FrameType.data, FLAG_END_STREAM, 1, grpcMessage(request)),
    frame(FrameType.rstStream, 0, 1, number32(Http2ErrorCode.CANCEL)),
  );
  await peer.sync();
  peer.destroy();
}

const ROWS = methodRows();
/** The JSON gateway's methods, each with its first path. */
const GATEWAY_CALLS = ROWS.flatMap(([service, name, [kind, request]]) =>
  gatewayPathsOf(service, name)
    .slice(0, 1)
    .map((path) => ({ kind, request, path })),
);

async function callOverGrpc(address: string, random: SimRandom, bursts: number): Promise<void> {
  const rpc = new RpcClient({ endpoints: [address], maxMessageBytes: 64 << 20 });
  const grpcJs = new GrpcJsClient(address, credentials.createInsecure());
  const calls: Promise<void>[] = [];
  let rows: (typeof ROWS)[number][] = [];
  for (let i = 0; i < bursts; i++) {
    if (rows.length === 0) rows = random.shuffle(ROWS);
    const [service, name, row] = rows.pop()!;
    for (let burst = random.below(8); burst >= 0; burst--)
      calls.push(callOnce({ rpc, grpcJs }, `/${service}/${name}`, row, random));
    await pause(random.chance(0.9) ? 0 : random.below(10));
  }
  if (random.chance(0.5)) await Promise.all(calls);
  grpcJs.close();
  await rpc.close();
  await Promise.all(calls);
}

interface Clients {
  readonly rpc: RpcClient;
  /** Sends the "hasleader" header, which makes servers reject calls while there is no leader. */
  readonly grpcJs: GrpcJsClient;
}

/** On the wire, every call is a stream. */
function rawMethod(path: string): Method<Uint8Array, Uint8Array, "bidi"> {
  const identity = (bytes: Uint8Array): Uint8Array => bytes;
  return {
    path,
    kind: "bidi",
    encodeRequest: identity,
    decodeRequest: identity,
    encodeResponse: identity,
    decodeResponse: (bytes) => bytes.slice(),
  };
}

type RawCall = Pick<ClientCall<Uint8Array, Uint8Array>, "send" | "end" | "cancel" | typeof Symbol.asyncIterator>;

function openRequireLeaderStream(client: GrpcJsClient, path: string, timeoutMs: number): RawCall {
  const metadata = new Metadata();
  metadata.set("hasleader", "true");
  const toBuffer = (bytes: Uint8Array): Buffer => Buffer.from(bytes);
  const call = client.makeBidiStreamRequest(path, toBuffer, toBuffer, metadata, { deadline: Date.now() + timeoutMs });
  call.on("error", () => {});
  return {
    send: (message) => call.write(message),
    end: () => void call.end(),
    cancel: () => call.cancel(),
    [Symbol.asyncIterator]: () => call[Symbol.asyncIterator]() as AsyncIterator<Uint8Array, undefined>,
  };
}

/** Makes one call, which may end in any way but must end. Most end with an error. */
async function callOnce(clients: Clients, path: string, [kind, request]: MethodRow, random: SimRandom): Promise<void> {
  const message = (): Uint8Array => encodeProto(request, randomMessage(random, request) as never);
  const timeoutMs = random.pick([1, 20, 200, 1_000]);
  const call = random.chance(0.2)
    ? openRequireLeaderStream(clients.grpcJs, path, timeoutMs)
    : clients.rpc.stream(rawMethod(path), { timeoutMs });
  const count = kind === "bidi" ? random.pick([0, 1, 5, 100]) : 1;
  for (let i = 0; i < count; i++) call.send(message());
  if (kind !== "bidi" || random.chance(0.5)) call.end();
  if (random.chance(0.2)) setTimeout(() => call.cancel(), random.below(20));
  try {
    let remaining = random.pick([0, 1, 1_000]);
    for await (const _ of call) if (remaining-- === 0) break;
  } catch {
    // Errors are allowed.
  }
}

/** Sends requests to the gateway and the human-facing HTTP API. Connections may be cut at any byte. */
async function callOverHttp(address: string, random: SimRandom, bursts: number): Promise<void> {
  const [host, port] = address.split(":") as [string, string];
  const sockets: Promise<void>[] = [];
  for (let i = 0; i < bursts; i += 5) {
    const socket = connect(Number(port), host);
    socket.on("error", () => {});
    socket.resume();
    sockets.push(new Promise((resolve) => socket.once("close", () => resolve())));
    const parts = random.chance(0.3)
      ? randomWebSocketSession(random)
      : Array.from({ length: 1 + random.below(6) }, () => randomHttpRequest(random));
    const bytes = Buffer.concat(parts.map((part) => Buffer.from(part)));
    socket.write(random.chance(0.2) ? bytes.subarray(0, random.below(bytes.length)) : bytes);
    setTimeout(() => (random.chance(0.5) ? socket.resetAndDestroy() : socket.destroy()), random.pick([1, 10, 50, 200]));
    await pause(random.below(10));
  }
  await Promise.all(sockets);
}

function randomHttpRequest(random: SimRandom): string {
  const { request, path } = random.pick(GATEWAY_CALLS);
  if (random.chance(0.6)) {
    const count = random.pick([1, 1, 3]);
    const objects = Array.from({ length: count }, () =>
      JSON.stringify(messageToJson(request as MessageName, randomMessage(random, request))),
    );
    return httpRequest("POST", path, objects.join("\n"));
  }
  const query = random.pick(["", "?prefix", "?watch", "?watch&prefix&revision=1", "?ttlMs=5", "?revision=99", "?limit=0&prefix"]);
  const target = random.pick([`/kv/${encodeURIComponent(random.pick(NAMES))}${query}`, "/metrics", "/readyz?verbose", "/health"]);
  return httpRequest(random.pick(["GET", "PUT", "DELETE", "HEAD", "POST"]), target, random.pick(["", "value"]));
}

const STREAMS = GATEWAY_CALLS.filter(({ kind }) => kind !== "unary");

/** Returns a WebSocket handshake for a streaming path, followed by its messages. */
function randomWebSocketSession(random: SimRandom): (string | Buffer)[] {
  const { request, path } = random.pick(STREAMS);
  const key = "sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\nsec-websocket-version: 13";
  const head = `GET ${path} HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\n${key}\r\n\r\n`;
  const messages = Array.from({ length: random.pick([1, 3, 50]) }, () =>
    webSocketFrame(JSON.stringify(messageToJson(request as MessageName, randomMessage(random, request)))),
  );
  return [head, ...messages];
}

/** Returns a complete text frame with a zero mask. */
function webSocketFrame(text: string): Buffer {
  const payload = Buffer.from(text);
  const head = Buffer.from([0x81, 0x80 | 126, payload.length >>> 8, payload.length & 0xff, 0, 0, 0, 0]);
  if (payload.length >= 126) return Buffer.concat([head, payload]);
  return Buffer.concat([Buffer.from([0x81, 0x80 | payload.length, 0, 0, 0, 0]), payload]);
}

function httpRequest(method: string, target: string, body: string): string {
  return `${method} ${target} HTTP/1.1\r\nhost: localhost\r\ncontent-length: ${Buffer.byteLength(body)}\r\n\r\n${body}`;
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => (ms === 0 ? setImmediate(resolve) : setTimeout(resolve, ms)));
}
