/**
 * Tests unusual HTTP requests that no ordinary client sends. The server must accept them verbatim
 * or reject them with a reason, and never exceed its memory limit.
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request as httpRequest, type IncomingMessage } from "node:http";
import { connect, type AddressInfo } from "node:net";
import { test } from "node:test";
import { toWireError } from "../grpc/etcd-errors.ts";
import { EngineError } from "../../errors.ts";
import { BodyBudget } from "./body-budget.ts";
import { ResponseBacklogBudget } from "./response-backlog.ts";
import { readHttp1Request } from "./http-call.ts";
import { bytes, startServed } from "../test/wire.ts";

interface RawResponse {
  readonly status: number;
  readonly body: string;
}

/** Sends a request without the path normalization that fetch() applies. */
function sendRequest(
  address: string,
  path: string,
  options: { readonly method?: string; readonly body?: string; readonly headers?: Readonly<Record<string, string>> } = {},
): Promise<RawResponse> {
  const [host, port] = address.split(":");
  const { method = "GET", body = "", headers = {} } = options;
  return new Promise((resolve, reject) => {
    const request = httpRequest({ host, port, path, method, headers }, (response: IncomingMessage) => {
      let text = "";
      response.on("data", (chunk: Buffer) => (text += String(chunk)));
      response.on("end", () => resolve({ status: response.statusCode ?? 0, body: text }));
    });
    request.on("error", reject).end(body);
  });
}

/** Returns everything that the server sends until the connection closes. */
async function sendRaw(address: string, text: string): Promise<string> {
  const [host, port] = address.split(":");
  const socket = connect(Number(port), host);
  let received = "";
  socket.on("data", (chunk: Buffer) => (received += chunk.toString("latin1")));
  socket.on("error", () => {});
  socket.write(text, "latin1");
  await once(socket, "close");
  return received;
}

const VERSION_AND_HOST = "HTTP/1.1\r\nHost: localhost\r\n";

/** Sends text, half-closes the connection, and returns everything that the server sends. */
async function sendAndHalfClose(address: string, text: string): Promise<string> {
  const [host, port] = address.split(":");
  const socket = connect({ port: Number(port), host: host!, allowHalfOpen: true });
  let received = "";
  socket.on("data", (chunk: Buffer) => (received += chunk.toString("latin1")));
  socket.end(text, "latin1");
  await once(socket, "close");
  return received;
}

void test("paths are not normalized: a key can contain dots, both kinds of slash, and any byte", async (context) => {
  const { address, engine } = await startServed(context);
  const keys = [
    ["a/../b", "a/../b"],
    ["%2e%2e/metrics", "../metrics"],
    ["./x", "./x"],
    ["/x", "/x"],
    ["c%5cd", "c\\d"],
    ["e\\f", "e\\f"],
    ["100%", "100%"],
    ["g%00h", "g\0h"],
  ] as const;
  for (const [path, key] of keys) {
    assert.equal((await sendRequest(address, `/kv/${path}`, { method: "PUT", body: key })).status, 200, path);
    assert.deepEqual(await sendRequest(address, `/kv/${path}`), { status: 200, body: key });
  }
  const { kvs } = await engine.range({ all: true });
  assert.deepEqual(new Set(kvs.map((kv) => kv.key)), new Set(keys.map(([, key]) => key)));
  for (const path of ["//elsewhere/kv/a", "/livez/../metrics", "/kv/../metrics/", "*"])
    assert.equal((await sendRequest(address, path)).status, 404, path);
});

void test("an invalid request gets an error, but never in place of another request's response", async (context) => {
  const { address } = await startServed(context);
  assert.match(await sendRaw(address, "NONSENSE\r\n\r\n"), /^HTTP\/1\.1 400 Bad Request\r\n/);
  assert.match(
    await sendRaw(address, `GET /version HTTP/1.1\r\nHost: localhost\r\nX: ${"y".repeat(20_000)}\r\n\r\n`),
    /^HTTP\/1\.1 431 /,
  );
  const ambiguousLength =
    "POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n";
  assert.match(
    await sendRaw(address, `${ambiguousLength}GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n`),
    /^HTTP\/1\.1 400 [^{]*\{"error":[^{]*\}\n$/,
  );
  const second = await sendRaw(address, "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\nNONSENSE\r\n\r\n");
  assert.doesNotMatch(second, / 400 /);
  const duplicateHosts = "GET /version HTTP/1.1\r\nHost: localhost\r\nHost: evil.example\r\n\r\n";
  assert.match(await sendRaw(address, duplicateHosts), /^HTTP\/1\.1 400 [^]*multiple Host headers/);
  assert.match(
    await sendRaw(address, "GET /readyz HTTP/1.0\r\n\r\n"),
    /^HTTP\/1\.1 200 /,
    "HAProxy sends its health checks this way",
  );
});

void test("a closing server still responds to in-flight HTTP/1.1 calls", { timeout: 20_000 }, async (context) => {
  const { address, client, server } = await startServed(context);
  const { ID } = await client.call("etcdserverpb.Lease", "LeaseGrant", { TTL: 60 });
  await client.call("v3lockpb.Lock", "Lock", { name: bytes("l"), lease: ID });
  const waiting = sendRequest(address, "/v3/lock/lock", {
    method: "POST",
    body: JSON.stringify({ name: Buffer.from("l").toString("base64") }),
  });
  // Once its key exists, the client is waiting for the lock.
  while ((await client.call("etcdserverpb.KV", "Range", { key: bytes("l/"), range_end: bytes("l0") })).count < 2);
  await server.close();
  assert.ok((await waiting).status >= 500);
});

void test("a client that half-closes after a request still gets the response", { timeout: 20_000 }, async (context) => {
  const { address, engine } = await startServed(context);
  await engine.put("a", "1");
  const put = JSON.stringify({ key: "YQ==", value: "Mg==" });
  assert.match(await sendAndHalfClose(address, `GET /kv/a ${VERSION_AND_HOST}\r\n`), /^HTTP\/1\.1 200 [^]*\r\n\r\n1$/);
  assert.match(await sendAndHalfClose(address, `GET /metrics ${VERSION_AND_HOST}\r\n`), /^HTTP\/1\.1 200 /);
  assert.match(
    await sendAndHalfClose(address, `POST /v3/kv/put ${VERSION_AND_HOST}Content-Length: ${put.length}\r\n\r\n${put}`),
    /^HTTP\/1\.1 200 /,
  );
  assert.equal((await engine.get("a"))?.text(), "2");
});

void test(
  "a call that could wait forever ends when its client half-closes, because the client may be gone",
  { timeout: 20_000 },
  async (context) => {
    const { address, client } = await startServed(context);
    const { ID } = await client.call("etcdserverpb.Lease", "LeaseGrant", { TTL: 60 });
    await client.call("v3lockpb.Lock", "Lock", { name: bytes("l"), lease: ID });
    const lock = JSON.stringify({ name: Buffer.from("l").toString("base64") });
    assert.match(
      await sendAndHalfClose(address, `POST /v3/lock/lock ${VERSION_AND_HOST}Content-Length: ${lock.length}\r\n\r\n${lock}`),
      /^HTTP\/1\.1 499 /,
    );
    while ((await client.call("etcdserverpb.KV", "Range", { key: bytes("l/"), range_end: bytes("l0") })).count > 1);
    assert.match(await sendAndHalfClose(address, `GET /kv/?prefix&watch ${VERSION_AND_HOST}\r\n`), /^HTTP\/1\.1 200 /);
    const watch = JSON.stringify({ create_request: { key: "YQ==" } });
    const watched = await sendAndHalfClose(
      address,
      `POST /v3/watch ${VERSION_AND_HOST}Content-Length: ${watch.length}\r\n\r\n${watch}`,
    );
    assert.match(watched, /half-closed the connection/);
  },
);

/** @guarantee bounded-memory */
void test("pipelined requests wait for each other", { timeout: 60_000 }, async (context) => {
  const { address, engine } = await startServed(context);
  const count = 3_000;
  const text = Array.from({ length: count }, (_, i) => `PUT /kv/a ${VERSION_AND_HOST}Content-Length: 4\r\n\r\n${1_000 + i}`).join(
    "",
  );
  const received = await sendAndHalfClose(address, text);
  const revisions = [...received.matchAll(/"revision":(\d+)/g)].map(([, revision]) => Number(revision));
  assert.equal(revisions.length, count);
  assert.equal((await engine.get("a"))?.version, count);

  // If the first call never ends, only some of the later ones start.
  const watcherCount = async (): Promise<number> =>
    Number(/^etcd_debugging_mvcc_watcher_total (\d+)/m.exec((await sendRequest(address, "/metrics")).body)![1]);
  const [host, port] = address.split(":");
  const socket = connect(Number(port), host);
  for (let i = 0; i < 200; i++) {
    const create = JSON.stringify({ create_request: { key: Buffer.from(`k${i}`).toString("base64") } });
    socket.write(`POST /v3/watch ${VERSION_AND_HOST}Content-Length: ${create.length}\r\n\r\n${create}`);
  }
  while ((await watcherCount()) < 64);
  for (let i = 0; i < 5; i++) assert.equal(await watcherCount(), 64);
  socket.destroy();
  // The server has stopped reading this connection, so only writing a response reveals that the
  // client is gone.
  while ((await watcherCount()) > 0) await engine.put("k0", "");
});

void test("responses queued behind another end with their connection", async (context) => {
  const { address, engine } = await startServed(context);
  const watcherCount = async (): Promise<string | undefined> =>
    /^etcd_debugging_mvcc_watcher_total (\d+)/m.exec((await sendRequest(address, "/metrics")).body)?.[1];
  const [host, port] = address.split(":");
  const socket = connect(Number(port), host);
  // Use distinct keys, because watches on one key share a single node watch.
  for (const key of ["a", "b", "c"]) {
    const create = JSON.stringify({ create_request: { key: Buffer.from(key).toString("base64") } });
    socket.write(`POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${create.length}\r\n\r\n${create}`);
  }
  while ((await watcherCount()) !== "3");
  socket.destroy();
  while ((await watcherCount()) !== "0");
  await engine.put("a", "1");
});

void test("invalid numbers and methods are rejected", async (context) => {
  const { address } = await startServed(context);
  assert.equal((await sendRequest(address, "/kv/?prefix&limit=many")).status, 400);
  assert.equal((await sendRequest(address, "/kv/?prefix&limit=0")).status, 400);
  assert.equal((await sendRequest(address, "/metrics", { method: "DELETE" })).status, 405);
  const invalidHosts = [
    "[::1]evil",
    "[127.0.0.1].evil.example",
    "evil.example#.localhost",
    "evil.example/.localhost",
    "localhost:evil",
    "[localhost]",
  ];
  for (const host of invalidHosts)
    assert.equal((await sendRequest(address, "/version", { headers: { host } })).status, 400, host);
  const crossSiteHeaders = { origin: `http://${address}`, "sec-fetch-site": "cross-site" };
  assert.equal((await sendRequest(address, "/version", { headers: crossSiteHeaders })).status, 403);
});

void test("the gateway rejects invalid enum names, truncated base64, and text between a stream's requests", async (context) => {
  const { address } = await startServed(context);
  const post = async (path: string, body: string): Promise<string> => {
    const { status, body: text } = await sendRequest(address, path, { method: "POST", body });
    return `${status} ${(JSON.parse(text) as { readonly message?: string }).message ?? ""}`;
  };
  const key = Buffer.from("k").toString("base64");
  for (const name of ["constructor", "toString", "__proto__"])
    assert.match(await post("/v3/kv/range", JSON.stringify({ key, sort_order: name })), /^400 sort_order/);
  for (const truncated of ["a", "YQ=", "YWJjZ"])
    assert.equal(await post("/v3/kv/range", JSON.stringify({ key: truncated })), "400 key: expected a base64 string");
  for (const body of ["}{", 'x{"ID":"1"}', '{"ID":"1"},{"ID":"2"}', '{"ID":"1"}y'])
    assert.equal(await post("/v3/lease/keepalive", body), "400 body is not valid JSON", body);
});

void test("an oversized response has a different status from too many requests", () => {
  const error = new EngineError("OVERLOADED", "the answer is too large", { limit: "responseBytes", max: 1, retryAfterMs: 0 });
  assert.equal((toWireError(error) as Error).message, "etcdserver: the answer is too large");
  const range = new EngineError("OVERLOADED", "any", { limit: "rangeBytes", max: 67_108_864, retryAfterMs: 0 });
  assert.equal(
    (toWireError(range) as Error).message,
    "etcdserver: response exceeds 67108864 bytes: set a limit, or use RangeStream",
  );
});

void test(
  "body memory is limited per request and in total, is released on disconnect, and always admits small bodies",
  { timeout: 20_000 },
  async (context) => {
    const budget = new BodyBudget(200_000, 300_000);
    const server = createServer((request, response) =>
      readHttp1Request(request, response, { bodies: budget, responses: new ResponseBacklogBudget(1_000_000) }, (call) =>
        call.respond(200, {}, String(call.body.length)),
      ),
    );
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    context.after(() => {
      server.closeAllConnections();
      server.close();
    });
    const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    const put = (body: string): Promise<RawResponse> => sendRequest(address, "/", { method: "PUT", body });
    assert.deepEqual(await put("x".repeat(200_000)), { status: 200, body: "200000" });
    assert.equal((await put("x".repeat(200_001))).status, 413);
    // The client never sends the last byte, so the server must buffer the rest.
    const { port } = server.address() as AddressInfo;
    const slow = connect(port, "127.0.0.1");
    context.after(() => slow.destroy());
    slow.on("error", () => {});
    slow.write(`PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 200000\r\n\r\n${"x".repeat(199_999)}`);
    const rejected = await retryUntilStatus(() => put("x".repeat(190_000)), 503);
    assert.match(rejected.body, /too many large requests/);
    assert.deepEqual(await put("x".repeat(10_000)), { status: 200, body: "10000" });
    slow.destroy();
    assert.equal((await retryUntilStatus(() => put("x".repeat(190_000)), 200)).body, "190000");
  },
);

/**
 * Retries until the response has the given status, because the server notices bytes and disconnects
 * with a slight delay.
 */
async function retryUntilStatus(send: () => Promise<RawResponse>, status: number): Promise<RawResponse> {
  for (;;) {
    const response = await send();
    if (response.status === status) return response;
  }
}
