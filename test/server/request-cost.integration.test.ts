/**
 * Sends inputs just over each limit to every RPC and route, and checks the rejection, and the CPU time and
 * memory that the server spends on it. The RPCs and routes come from the server's own tables.
 */
import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import { request as httpRequest } from "node:http";
import { connect, type ClientHttp2Session } from "node:http2";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { gzipSync } from "node:zlib";
import { WebSocket } from "ws";
import { RULES } from "../../src/server/method-permissions.ts";
import { fieldsOf, fieldTypeOf } from "../../src/wire/schema/messages.ts";
import { gatewayPathsOf } from "../../src/wire/schema/services.ts";
import { UNAUTHENTICATED_MESSAGES_MAX } from "../../src/rpc/index.ts";
import { grpcMessage } from "../../src/rpc/test/raw-peer.ts";
import { ROUTE_REQUESTS } from "../../src/server/test/auth/route-cases.ts";
import { RPCS, type Call } from "../../src/server/test/auth/transports.ts";
import type { Cost } from "../../src/server/test/measured-server.ts";
import { repoUrl } from "../support/paths.ts";
import { PUBLIC_REQUEST_BYTES_MAX, PROTECTED_REQUEST_BYTES_MAX } from "../../src/server/admission.ts";
import { maxRequestFields } from "../../src/wire/codec/message-codec.ts";

const WITH_TIMEOUT = { timeout: 300_000 };
const REQUEST_BYTES_MAX = 256 << 10;
/** CPU time is far above the usual millisecond, because compilation and collections fall on some request. */
const UNAUTHENTICATED_COST_MAX: Cost = { cpuMs: 250, allocatedBytes: 4 << 20 };
const AUTHENTICATED_COST_MAX: Cost = { cpuMs: 1_000, allocatedBytes: 32 << 20 };
const NO_USER = /user name is empty|get a token/;
const BAD_TOKEN = "aaaaaaaaaaaaaaaa.1";

const child = fork(repoUrl("src/server/test/measured-server.ts"), [String(REQUEST_BYTES_MAX)], {
  execArgv: ["--expose-gc", "--min-semi-space-size=64", "--max-semi-space-size=64"],
});
let server: { readonly address: string; readonly token: string };
let session: ClientHttp2Session;
before(async () => {
  [server] = await once(child, "message");
  session = connect(`http://${server.address}`);
});
after(() => {
  session.destroy();
  child.kill();
});

async function measure(): Promise<Cost> {
  child.send({});
  return (await once(child, "message"))[0] as Cost;
}

/** Checks the outcome and the cost of one request after another. */
class Meter {
  readonly #worst = { cpuMs: 0, allocatedBytes: 0, requests: 0 };

  async check(name: string, send: () => Promise<string>, expected: RegExp, max = UNAUTHENTICATED_COST_MAX): Promise<void> {
    if (this.#worst.requests++ === 0) await measure();
    assert.match(await send(), expected, name);
    const cost = await measure();
    for (const key of ["cpuMs", "allocatedBytes"] as const) {
      assert.ok(cost[key] <= max[key], `${name}: ${key} is ${cost[key]}`);
      this.#worst[key] = Math.max(this.#worst[key], Math.round(cost[key]));
    }
  }

  toString(): string {
    return `worst costs: ${JSON.stringify(this.#worst)}`;
  }
}

/** Resolves with the HTTP status, the gRPC status and the body. */
function overHttp2(headers: Readonly<Record<string, string>>, body: Uint8Array): Promise<string> {
  const stream = session.request(headers, { endStream: false });
  let received = "";
  const recordStatus = (fields: Record<string, unknown>): void =>
    void (received += `${String(fields[":status"])} ${decodeURIComponent(String(fields["grpc-message"]))} `);
  stream
    .on("response", recordStatus)
    .on("trailers", recordStatus)
    .on("error", () => {});
  stream.on("data", (chunk: Buffer) => (received += chunk.toString())).end(body);
  return new Promise((resolve) => stream.on("close", () => resolve(received)));
}

function overGrpc({ path }: Call, body: Uint8Array, headers: Readonly<Record<string, string>> = {}): Promise<string> {
  return overHttp2({ ":method": "POST", ":path": path, "content-type": "application/grpc", ...headers }, body);
}

function overHttp1(
  method: string,
  path: string,
  body: Uint8Array,
  headers: Readonly<Record<string, string>> = {},
): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = { method, headers: { ...headers, "content-length": body.length } };
    httpRequest(`http://${server.address}${path}`, options, (response) =>
      resolve(text(response).then((responseBody) => `${response.statusCode} ${responseBody}`)),
    )
      .on("error", reject)
      .end(body);
  });
}

async function overWebSocket(path: string, message: string): Promise<string> {
  const socket = new WebSocket(`ws://${server.address}${path}`);
  let received = "";
  socket.on("open", () => socket.send(message)).on("message", (data: Buffer) => (received += data.toString()));
  await once(socket, "close");
  return received;
}

function isOpen({ service, method }: Call): boolean {
  // No feature has an open method.
  return (
    (RULES as Readonly<Record<string, Readonly<Record<string, { readonly mode: string }>>>>)[service]?.[method]!.mode === "open"
  );
}

function getMaxBytes(isOpenCall: boolean): number {
  return isOpenCall ? PUBLIC_REQUEST_BYTES_MAX : PROTECTED_REQUEST_BYTES_MAX;
}

function expectedDenial(rpc: Call): RegExp {
  return isOpen(rpc) ? /without credentials is limited/ : NO_USER;
}

/** Returns a request that repeats one empty field, the costliest that its type has. */
function withFields({ requestType }: Call, count: number): { readonly proto: Buffer; readonly json: Buffer } {
  const fields = fieldsOf(requestType).map(([name, row]) => ({ ...fieldTypeOf(row), name, number: row[0] }));
  const delimited = fields.filter(({ kind, number }) => ["message", "bytes", "string"].includes(kind) && number < 16);
  const list = delimited.find(({ label }) => label === "repeated");
  const tag = ((list ?? delimited[0])?.number ?? 15) * 8 + 2;
  const elements = Array.from({ length: count }, () => (list?.kind === "message" ? {} : ""));
  return {
    proto: Buffer.alloc(2 * count, Uint8Array.of(tag, 0)),
    json: Buffer.from(JSON.stringify({ [list?.name ?? "unknown"]: elements })),
  };
}

/** @guarantee hostile-input */
test("every RPC rejects input just over each limit of gRPC at a bounded cost", WITH_TIMEOUT, async (context) => {
  const meter = new Meter();
  for (const rpc of RPCS) {
    const check = (input: string, body: Buffer, expected: RegExp, headers: Readonly<Record<string, string>> = {}) =>
      meter.check(
        `${rpc.name}, ${input}`,
        () => overGrpc(rpc, body, headers),
        expected,
        headers["token"] === server.token ? AUTHENTICATED_COST_MAX : UNAUTHENTICATED_COST_MAX,
      );
    // These bytes are malformed, so a denial shows that they were never decoded.
    const oversized = Buffer.alloc(getMaxBytes(isOpen(rpc)) + 1);
    await check("too long", grpcMessage(oversized), expectedDenial(rpc));
    await check("too long once inflated", grpcMessage(gzipSync(oversized), 1), expectedDenial(rpc), { "grpc-encoding": "gzip" });
    await check("too long with a bad token", grpcMessage(oversized), isOpen(rpc) ? expectedDenial(rpc) : /invalid auth token/, {
      token: BAD_TOKEN,
    });
    const many = grpcMessage(withFields(rpc, maxRequestFields(rpc.requestType) + 1).proto);
    const tooMany = /more than \d+ fields|too many operations/;
    await check("too many fields", many, new RegExp(`${tooMany.source}|${NO_USER.source}`));
    await check("too many fields from a user", many, tooMany, { token: server.token });
    await check("too long from a user", grpcMessage(Buffer.alloc(REQUEST_BYTES_MAX + 1)), /larger than max/, {
      token: server.token,
    });
    const messages = Buffer.concat(Array.from({ length: UNAUTHENTICATED_MESSAGES_MAX + 1 }, () => grpcMessage(Buffer.alloc(0))));
    await check("too many messages", messages, rpc.kind === "bidi" ? NO_USER : /more than one message/);
  }
  context.diagnostic(String(meter));
});

/** @guarantee hostile-input */
test("every path of the gateway rejects input just over each limit at a bounded cost", WITH_TIMEOUT, async (context) => {
  const meter = new Meter();
  for (const rpc of RPCS) {
    for (const path of gatewayPathsOf(rpc.service, rpc.method)) {
      const oversized = Buffer.from(`{"a":"${"a".repeat(getMaxBytes(isOpen(rpc)) - 7)}"}`);
      await meter.check(`${path}, too long`, () => overHttp1("POST", path, oversized), expectedDenial(rpc));
      await meter.check(
        `${path}, too long over HTTP/2`,
        () => overHttp2({ ":method": "POST", ":path": path }, oversized),
        expectedDenial(rpc),
      );
      await meter.check(`${path}, too long over a WebSocket`, () => overWebSocket(path, String(oversized)), expectedDenial(rpc));
      const { json } = withFields(rpc, maxRequestFields(rpc.requestType));
      const asUser = (): Promise<string> => overHttp1("POST", path, json, { authorization: server.token });
      await meter.check(`${path}, too many fields`, asUser, /^400 .*more than \d+ fields/, AUTHENTICATED_COST_MAX);
      if (rpc.kind !== "bidi") continue;
      const messages = "{}".repeat(UNAUTHENTICATED_MESSAGES_MAX + 1);
      await meter.check(`${path}, too many messages`, () => overHttp1("POST", path, Buffer.from(messages)), NO_USER);
      await meter.check(`${path}, too many messages over a WebSocket`, () => overWebSocket(path, messages), NO_USER);
    }
  }
  context.diagnostic(String(meter));
});

/** @guarantee hostile-input */
test("every route rejects a body just over each limit at a bounded cost", WITH_TIMEOUT, async (context) => {
  const meter = new Meter();
  for (const { method, path, isOpen: isOpenRoute } of ROUTE_REQUESTS) {
    const oversized = Buffer.alloc(getMaxBytes(isOpenRoute) + 1);
    const denial = isOpenRoute ? /^429 / : /^401 /;
    await meter.check(`${method} ${path}`, () => overHttp1(method, path, oversized), denial);
    await meter.check(`${method} ${path} over HTTP/2`, () => overHttp2({ ":method": method, ":path": path }, oversized), denial);
    const asUser = (): Promise<string> =>
      overHttp2({ ":method": method, ":path": path, authorization: server.token }, Buffer.alloc(2 * REQUEST_BYTES_MAX + 1));
    // A failure's body is discarded instead, and the rest is rejected because its claim does not exist.
    const rejection = /\/claims\/[^/]+\/fail\b/.test(path) ? /^409 / : /^413 /;
    await meter.check(`${method} ${path} from a user`, asUser, rejection, AUTHENTICATED_COST_MAX);
  }
  context.diagnostic(String(meter));
});

test("the meter detects a request that costs more than its limit", WITH_TIMEOUT, async () => {
  const txn = RPCS.find(({ name }) => name === "KV.Txn")!;
  const body = grpcMessage(withFields(txn, maxRequestFields(txn.requestType)).proto);
  await assert.rejects(
    new Meter().check("the largest transaction", () => overGrpc(txn, body, { token: server.token }), /too many operations/),
    /allocatedBytes is/,
  );
});
