/**
 * Tests plain HTTP on the gRPC port: the gateway, the key API, probes, metrics, and which requests
 * are rejected.
 */
import assert from "node:assert/strict";
import { request as httpRequest } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import { connect, createServer as createNetServer, type AddressInfo } from "node:net";
import { test } from "node:test";
import { parseJson } from "../../wire/codec/json-codec.ts";
import { Engine } from "../../index.ts";
import { createHttp1Server } from "./http1-server.ts";
import { serve } from "../serve.ts";
import { startServed } from "../test/wire.ts";

const base64 = (text: string): string => Buffer.from(text).toString("base64");

interface JsonResponse {
  readonly status: number;
  readonly json: any;
}

async function post(address: string, path: string, body: unknown): Promise<JsonResponse> {
  const response = await fetch(`http://${address}${path}`, {
    method: "POST",
    body: typeof body === "string" ? body : JSON.stringify(body),
  });
  return { status: response.status, json: await response.json() };
}

/** Sends a request with headers that fetch() would override. */
function getStatus(address: string, path: string, headers: Readonly<Record<string, string>>): Promise<number> {
  const [host, port] = address.split(":");
  return new Promise((resolve, reject) => {
    const request = httpRequest({ host, port, path, headers }, (response) => {
      response.resume();
      resolve(response.statusCode ?? 0);
    });
    request.on("error", reject).end();
  });
}

/** Reads `count` lines of a streamed body. */
async function readLines(response: Response, count: number): Promise<string[]> {
  const reader = response.body!.getReader();
  let text = "";
  while (text.split("\n").length <= count) {
    const { value, done } = await reader.read();
    if (done) break;
    text += Buffer.from(value).toString();
  }
  await reader.cancel();
  return text.split("\n").slice(0, count);
}

void test("the gateway accepts both field name spellings and integers as strings or numbers, and omits default values", async (context) => {
  const { address } = await startServed(context);
  assert.equal((await post(address, "/v3/kv/put", { key: base64("a"), value: base64("1"), prevKv: true })).status, 200);
  const put = await post(address, "/v3/kv/put", {
    key: base64("a"),
    value: base64("2"),
    prev_kv: true,
    lease: "0",
    nobodyKnows: 5,
  });
  assert.equal(put.json.header.revision, "3");
  assert.equal(put.json.prev_kv.value, base64("1"));
  assert.equal("lease" in put.json.prev_kv, false);
  const range = await post(address, "/v3/kv/range", { key: base64("a"), limit: 5, sort_order: "ASCEND", sort_target: 2 });
  assert.deepEqual([range.json.count, range.json.kvs.length, "more" in range.json], ["1", 1, false]);
  assert.equal((await post(address, "/v3beta/kv/range", { key: base64("a") })).json.count, "1");
  const granted = await post(address, "/v3/lease/grant", '{"TTL": 60, "ID": 9007199254740993}');
  assert.equal(granted.json.ID, "9007199254740993");
  assert.equal((await post(address, "/v3/kv/lease/timetolive", { ID: "9007199254740993" })).json.grantedTTL, "60");
});

void test("gateway errors have a code, a message and an HTTP status", async (context) => {
  const { address } = await startServed(context);
  assert.deepEqual(await post(address, "/v3/kv/put", {}), {
    status: 400,
    json: { error: "etcdserver: key is not provided", code: 3, message: "etcdserver: key is not provided", details: [] },
  });
  assert.equal((await post(address, "/v3/lease/revoke", { ID: 5 })).status, 404);
  assert.equal((await post(address, "/v3/maintenance/alarm", { action: "ACTIVATE", alarm: "NOSPACE" })).status, 501);
  for (const body of ["{", "[]", '{"key":1}', '{"key":"?"}', '{"limit":"x"}', '{"limit":1e99}', '{"sort_order":"NO"}']) {
    assert.equal((await post(address, "/v3/kv/range", body)).json.code, 3, body);
  }
  const wrongMethod = await fetch(`http://${address}/v3/kv/range`);
  assert.deepEqual([wrongMethod.status, wrongMethod.headers.get("allow")], [405, "POST"]);
  const missing = await fetch(`http://${address}/v3/nothing`, { method: "POST" });
  assert.deepEqual([missing.status, await missing.text()], [404, "Not Found\n"]);
  const large = await fetch(`http://${address}/v3/kv/put`, { method: "POST", body: new Uint8Array(5_000_000) }).catch(
    () => undefined,
  );
  assert.ok(large === undefined || large.status === 413);
});

void test("the gateway's size limit applies to a request's gRPC encoding", async (context) => {
  const { address, engine } = await startServed(context, { maxRequestBytes: 1_000_000 });
  const put = (bytes: number): Promise<JsonResponse> =>
    post(address, "/v3/kv/put", { key: base64("k"), value: Buffer.alloc(bytes).toString("base64") });
  assert.equal((await put(990_000)).status, 200);
  assert.equal((await engine.get("k"))?.value.length, 990_000);
  const rejected = await put(1_000_001);
  assert.deepEqual([rejected.status, rejected.json.code], [429, 8]);
  assert.match(String(rejected.json.message), /received message larger than max \(1000\d+ vs\. 1000000\)/);
});

void test("the gateway ends a call when its Grpc-Timeout expires", async (context) => {
  const { address } = await startServed(context);
  const postWithTimeout = (path: string, timeout: string, body: object): Promise<Response> =>
    fetch(`http://${address}${path}`, { method: "POST", headers: { "grpc-timeout": timeout }, body: JSON.stringify(body) });
  const name = base64("lock");
  assert.equal((await postWithTimeout("/v3/lock/lock", "20S", { name })).status, 200);
  const timedOut = await postWithTimeout("/v3/lock/lock", "50m", { name });
  assert.deepEqual([timedOut.status, ((await timedOut.json()) as { code: number }).code], [504, 4]);
  const watch = await postWithTimeout("/v3/watch", "2S", { create_request: { key: name } });
  assert.match(await watch.text(), /"created":true[^]*"code":4/);
  assert.equal((await postWithTimeout("/v3/kv/range", "soon", { key: name })).status, 400);
});

void test("the gateway streams responses as lines, for a watch and for a finite stream of renewals", async (context) => {
  const { address, engine } = await startServed(context);
  const watchResponse = await fetch(`http://${address}/v3/watch`, {
    method: "POST",
    body: JSON.stringify({ create_request: { key: base64("k"), range_end: base64("l"), start_revision: "2" } }),
  });
  await engine.put("k1", "one");
  await engine.put("k2", "two");
  const results = (await readLines(watchResponse, 3)).map((line) => JSON.parse(line).result);
  assert.equal(results[0].created, true);
  assert.deepEqual(
    results.slice(1).map(({ events }) => events[0].kv.value),
    [base64("one"), base64("two")],
  );
  const { json } = await post(address, "/v3/lease/grant", { TTL: 60 });
  const renewed = await fetch(`http://${address}/v3/lease/keepalive`, { method: "POST", body: `{"ID":${json.ID}}` });
  assert.equal(JSON.parse(await renewed.text()).result.TTL, "60");
});

void test("keys can be put, read, listed, watched and deleted over plain HTTP", async (context) => {
  const { address } = await startServed(context);
  const url = `http://${address}/kv`;
  const put = await fetch(`${url}/config/timeout`, { method: "PUT", body: "30" });
  assert.deepEqual(await put.json(), { revision: 2 });
  const response = await fetch(`${url}/config/timeout`);
  assert.deepEqual(
    [await response.text(), response.headers.get("content-type"), response.headers.get("etag")],
    ["30", "text/plain; charset=utf-8", '"2"'],
  );
  await fetch(`${url}/config/%ff%00`, { method: "PUT", body: Uint8Array.of(0xff) });
  const listed = await (await fetch(`${url}/config/?prefix`)).json();
  assert.deepEqual(listed, {
    revision: 3,
    count: 2,
    more: false,
    kvs: [
      { key: "config/timeout", value: "30", createRevision: 2, modRevision: 2, version: 1 },
      {
        keyBase64: Buffer.from("config/\xff\x00", "latin1").toString("base64"),
        valueBase64: "/w==",
        createRevision: 3,
        modRevision: 3,
        version: 1,
      },
    ],
  });
  assert.equal((await fetch(`${url}/config/timeout?revision=1`)).status, 404);
  assert.equal((await fetch(`${url}/config/timeout?revision=99`)).status, 400);
  assert.equal((await fetch(`${url}/config/timeout?consistency=eventual`)).status, 200);
  assert.equal((await fetch(`${url}/config/timeout?consistency=sometimes`)).status, 400);
  assert.equal((await fetch(`${url}/`)).status, 400);
  assert.equal((await fetch(`${url}/config/timeout`, { method: "PATCH" })).status, 405);
  assert.deepEqual(await (await fetch(`${url}/config/?prefix`, { method: "DELETE" })).json(), { deleted: 2, revision: 4 });
  assert.equal((await fetch(`${url}/config/timeout`)).status, 404);
});

void test("a server-sent events watch resumes where it was cut off", async (context) => {
  const { address, engine } = await startServed(context);
  for (const value of ["1", "2", "3", "4"]) await engine.put("k", value);
  const url = `http://${address}/kv/k`;
  const first = await readLines(await fetch(`${url}?watch&revision=2`), 2 + 2 * 4);
  assert.equal(first[0], ": watching");
  assert.deepEqual(
    first.filter((line) => line.startsWith("id: ")),
    ["id: 2", "id: 3"],
  );
  const resumed = await fetch(url, { headers: { accept: "text/event-stream", "last-event-id": "3" } });
  assert.equal(resumed.headers.get("content-type"), "text/event-stream");
  const data = (await readLines(resumed, 2 + 2 * 4)).filter((line) => line.startsWith("data: "));
  assert.deepEqual(
    data.map((line) => JSON.parse(line.slice(6)).value),
    ["3", "4"],
  );
  await engine.maintenance.compact(5);
  const gone = await fetch(`${url}?watch&revision=2`);
  assert.equal(gone.status, 410, "after any other status, a browser would reconnect forever");
  assert.match(await gone.text(), /COMPACTED/);
});

void test("probes report liveness, readiness and health, check by check", async (context) => {
  const { address } = await startServed(context);
  const probe = async (path: string, host = address): Promise<readonly [number, string]> => {
    const response = await fetch(`http://${host}${path}`);
    return [response.status, await response.text()];
  };
  assert.deepEqual(await probe("/health"), [200, '{"health":"true","reason":""}']);
  assert.deepEqual(await probe("/livez"), [200, "ok\n"]);
  assert.deepEqual(await probe("/readyz/linearizable_read"), [200, "ok\n"]);
  assert.deepEqual(await probe("/readyz?verbose&exclude=non_learner"), [
    200,
    "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\nok\n",
  ]);
  assert.equal((await probe("/readyz/nothing"))[0], 404);
  assert.match((await probe("/version"))[1], /^\{"etcdserver":"3\.\d+\.\d+"/);
  assert.match((await probe("/metrics"))[1], /^etcd_server_has_leader 1$/m);
  assert.equal((await fetch(`http://${address}/health`, { method: "POST" })).status, 405);
});

void test("calls are counted by method and code", async (context) => {
  const { address } = await startServed(context);
  await post(address, "/v3/kv/range", { key: base64("a") });
  await post(address, "/v3/kv/range", {});
  const metrics = await (await fetch(`http://${address}/metrics`)).text();
  const labels = 'grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Range"';
  assert.ok(metrics.includes(`grpc_server_started_total{${labels}} 2\n`));
  assert.ok(metrics.includes(`grpc_server_handled_total{${labels},grpc_code="OK"} 1\n`));
  assert.ok(metrics.includes(`grpc_server_handled_total{${labels},grpc_code="InvalidArgument"} 1\n`));
});

/** @guarantee etcd-clients */
void test("foreign web pages cannot use the server: other hosts, origins and sites are rejected", async (context) => {
  const engine = await Engine.open({ dataDir: "memory:", name: "n1" });
  context.after(() => engine.close());
  const http = { allowedHosts: ["db.example"], allowedOrigins: ["https://console.example"] };
  const server = await serve(engine, { listen: "127.0.0.1:0", http, advertise: ["http://n1.example:2379"] });
  context.after(() => server.close({ graceMs: 0 }));
  const address = server.addresses[0]!;
  const cases: readonly (readonly [number, Readonly<Record<string, string>>])[] = [
    [200, {}],
    [200, { host: "localhost:2379" }],
    [200, { host: "[::1]:2379" }],
    [200, { host: "node1:2379" }],
    [200, { host: "etcd-0.etcd.default.svc.cluster.local:2379" }],
    [200, { host: "db.example" }],
    [200, { host: "n1.example:2379" }],
    [421, { host: "evil.example" }],
    [421, { host: "127.0.0.1.evil.example" }],
    [421, { host: "localhost.evil.example" }],
    [421, { host: "local.evil.example" }],
    [403, { origin: "https://evil.example" }],
    [403, { origin: "null" }],
    [403, { origin: `http://${address}0` }],
    [200, { origin: `http://${address}` }],
    [200, { origin: "https://console.example", "sec-fetch-site": "cross-site" }],
    [403, { "sec-fetch-site": "cross-site" }],
    [403, { "sec-fetch-site": "same-site" }],
    [200, { "sec-fetch-site": "none" }],
    [200, { "sec-fetch-site": "same-origin" }],
  ];
  for (const [status, headers] of cases)
    assert.equal(await getStatus(address, "/livez", headers), status, JSON.stringify(headers));
});

void test("an asterisk allows any host and origin, and the rest of HTTP is served without the gateway", async (context) => {
  const engine = await Engine.open({ dataDir: "memory:", name: "n1" });
  context.after(() => engine.close());
  const server = await serve(engine, {
    listen: "127.0.0.1:0",
    http: { allowedHosts: ["*"], allowedOrigins: ["*"], gateway: false },
  });
  context.after(() => server.close({ graceMs: 0 }));
  const address = server.addresses[0]!;
  assert.equal(await getStatus(address, "/livez", { host: "any.example" }), 200);
  assert.equal(
    await getStatus(address, "/livez", { host: "any.example", origin: "https://other.example", "sec-fetch-site": "cross-site" }),
    200,
  );
  assert.equal((await fetch(`http://${address}/v3/kv/range`, { method: "POST", body: "{}" })).status, 404);
});

void test("plain HTTP/2 on the same port gets the same responses as HTTP/1.1", async (context) => {
  const { address } = await startServed(context);
  const session = connectHttp2(`http://${address}`);
  context.after(() => session.destroy());
  const send = (headers: Readonly<Record<string, string>>, body = ""): Promise<readonly [unknown, string]> =>
    new Promise((resolve, reject) => {
      const stream = session.request(headers, { endStream: body === "" });
      let status: unknown;
      let text = "";
      stream.on("response", (responseHeaders) => (status = responseHeaders[":status"]));
      stream.on("data", (chunk: Buffer) => (text += chunk.toString()));
      stream.on("end", () => resolve([status, text]));
      stream.on("error", reject);
      if (body !== "") stream.end(body);
    });
  assert.deepEqual(await send({ ":path": "/livez" }), [200, "ok\n"]);
  const put = await send({ ":path": "/kv/a", ":method": "PUT" }, "x");
  assert.deepEqual(put, [200, '{"revision":2}\n']);
  assert.deepEqual(await send({ ":path": "/kv/a" }), [200, "x"]);
  assert.equal((await send({ ":path": "/kv/a", ":authority": "evil.example" }))[0], 421);
});

void test("a connection that does not finish its request is closed", { timeout: 20_000 }, async (context) => {
  const http1 = createHttp1Server((_request, response) => response.end("ok"), {
    headersMs: 50,
    requestMs: 100,
    checkIntervalMs: 10,
  });
  context.after(() => http1.close());
  const listener = createNetServer((socket) => http1.emit("connection", socket));
  await new Promise<void>((resolve) => listener.listen(0, "127.0.0.1", resolve));
  context.after(() => listener.close());
  const { port } = listener.address() as AddressInfo;
  for (const partialRequest of ["GET / HTTP/1.1\r\nhost: x\r\n", "POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 5\r\n\r\nab"]) {
    const socket = connect(port, "127.0.0.1");
    socket.write(partialRequest);
    socket.resume();
    await new Promise((resolve) => socket.once("close", resolve));
  }
});

void test("the gateway accepts a 1 MB value and preserves integer precision", async (context) => {
  const { address } = await startServed(context);
  const value = Buffer.alloc(1_000_000, 0x31).toString("base64");
  assert.equal((await post(address, "/v3/kv/put", { key: base64("12345678901234567890"), value })).status, 200);
  const { json } = await post(address, "/v3/kv/range", { key: base64("12345678901234567890") });
  assert.equal(json.kvs[0].value, value);
  assert.deepEqual(
    parseJson('{"a":-9223372036854775808,"b":"\\"1234567890123456789","c":1234567890123456789.5,"d":[18446744073709551615]}'),
    {
      a: "-9223372036854775808",
      b: '"1234567890123456789',
      c: 1234567890123456800,
      d: ["18446744073709551615"],
    },
  );
});

void test("only gRPC is served when HTTP is disabled", async (context) => {
  const { address, client } = await startServed(context, { http: false });
  await assert.rejects(fetch(`http://${address}/livez`));
  assert.equal((await client.call("grpc.health.v1.Health", "Check", {})).status, 1);
});
