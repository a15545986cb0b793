/** Tests who may use each HTTP route, and the ways to supply a token. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { connect } from "node:http2";
import { request as httpsRequest, type RequestOptions } from "node:https";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { createHash } from "node:crypto";
import { WebSocket } from "ws";
import { certificateFor, startWithUsers, fetchAuthToken } from "../test/http-users.ts";
import { startServed } from "../test/wire.ts";
import { SERVER_INTERNALS } from "../server-internals.ts";
import { WEB_SOCKET_PING_INTERVAL_MS } from "../limits.ts";

type Headers = Readonly<Record<string, string>>;

const TEST_TIMEOUT = { timeout: 30_000 };
const base64 = (key: string): string => Buffer.from(key).toString("base64");

async function fetchStatus(address: string, request: string, headers: Headers = {}, body?: string): Promise<number> {
  const [method = "", path = ""] = request.split(" ");
  const response = await fetch(`http://${address}${path}`, { method, headers, body: body ?? null });
  await response.body?.cancel();
  return response.status;
}

/** The statuses for no credentials, an invalid token, bob, ann and root. */
const EXPECTED: Readonly<Record<string, string>> = {
  "PUT /kv/a/1": "401 401 403 200 200",
  "PUT /kv/z": "401 401 403 403 200",
  "GET /kv/a/1": "401 401 403 200 200",
  "HEAD /kv/z": "401 401 403 403 200",
  "GET /kv/z?consistency=eventual": "401 401 403 403 200",
  "GET /kv/missing": "401 401 403 403 404",
  "GET /kv/a/?prefix": "401 401 403 200 200",
  "GET /kv/a?prefix": "401 401 403 403 200",
  "GET /kv/?prefix": "401 401 403 403 200",
  "GET /kv/a/1?watch&revision=2": "401 401 403 200 200",
  "GET /kv/a/?watch&prefix": "401 401 403 200 200",
  "GET /kv/?watch&prefix": "401 401 403 403 200",
  "DELETE /kv/a/1": "401 401 403 200 200",
  "DELETE /kv/?prefix": "401 401 403 403 200",
  "GET /kv/": "400 400 400 400 400",
  // A queue request is validated before its permissions are checked. test/auth/route-cases.ts has valid ones.
  "POST /v1/queues/q/jobs": "401 401 400 400 400",
  "POST /v1/queues/q/claims?junk": "401 401 400 400 400",
  "POST /v1/queues/q/claims/junk/progress": "401 401 400 400 400",
  "POST /v1/queues/q/claims/junk/snooze": "401 401 400 400 400",
  "POST /v1/rate-limiters/l/consume": "401 401 400 400 400",
  "GET /v1/queues/q/jobs/j?namespace=a/": "401 401 403 404 404",
  "POST /v1/queues/q/jobs/j/cancel": "401 401 403 403 200",
  "POST /v1/queues/q/jobs/j/retry": "401 401 403 403 200",
  "POST /v1/queues/q/schedules/s/run": "401 401 403 403 404",
  "POST /v1/queues/q/schedules/s/pause": "401 401 403 403 404",
  "POST /v1/queues/q/schedules/s/resume": "401 401 403 403 404",
  "POST /v1/queues/q/claims/junk/heartbeat": "401 401 403 403 400",
  "POST /v1/queues/q/claims/junk/complete": "401 401 403 403 400",
  "POST /v1/queues/q/claims/junk/fail": "401 401 403 403 400",
  "POST /v1/channels/c/messages": "401 401 400 400 400",
  "GET /v1/channels/c/messages?namespace=a/": "401 401 403 200 200",
  "GET /v1/machines/m/state?namespace=a/": "401 401 403 404 404",
  "POST /v1/machines/m/commands/c": "401 401 403 403 404",
  "GET /v1/openapi.json": "200 200 200 200 200",
  "GET /": "200 200 200 200 200",
  "POST /": "401 401 400 400 400",
  "POST /login": "400 400 400 400 400",
  "GET /metrics": "401 401 403 403 200",
  "GET /health": "200 200 200 200 200",
  "GET /livez": "200 200 200 200 200",
  "GET /readyz/linearizable_read": "200 200 200 200 200",
  "GET /version": "200 200 200 200 200",
  // Last, because it revokes the tokens.
  "POST /logout": "200 200 200 200 200",
};

/** @guarantee authorization */
test("every route enforces its rule for every kind of user", TEST_TIMEOUT, async (context) => {
  const { address, server } = await startWithUsers(context, { http: { metrics: "root" } });
  const tokens = ["junk", ...(await Promise.all(["bob", "ann", "root"].map((name) => fetchAuthToken(address, name))))];
  const users = [{}, ...tokens.map((token) => ({ authorization: `Bearer ${token}` }))];
  for (const [request, expected] of Object.entries(EXPECTED)) {
    const statuses: number[] = [];
    for (const headers of users) statuses.push(await fetchStatus(address, request, headers));
    assert.equal(statuses.join(" "), expected, request);
  }
  const covered = Object.keys(EXPECTED).map((request) => request.split(/[ ?]/));
  for (const { method, path } of SERVER_INTERNALS.get(server)!.routes.table)
    assert.ok(
      covered.some(([rowMethod, rowPath = ""]) => rowMethod === method && path.test(rowPath)),
      `${method} ${String(path)} has no row in EXPECTED`,
    );
  assert.equal(await fetchStatus(address, "GET /metrics", users.at(-1)), 401);
  const token = await fetchAuthToken(address, "root");
  assert.equal(await fetchStatus(address, `GET /kv/a/1?token=${token}&access_token=${token}`), 401);
  assert.match(await (await fetch(`http://${address}/kv/a/1`)).text(), /auth is enabled: get a token from/);
});

test("the gateway reads tokens from etcd's headers and rejects requests as etcd does", TEST_TIMEOUT, async (context) => {
  const { address } = await startWithUsers(context);
  const token = await fetchAuthToken(address, "ann");
  const post = async (path: string, request: object, headers: Headers = {}): Promise<readonly [number, any]> => {
    const response = await fetch(`http://${address}/v3/${path}`, { method: "POST", headers, body: JSON.stringify(request) });
    const reader = response.body!.getReader();
    const { value } = await reader.read();
    await reader.cancel();
    return [response.status, JSON.parse(Buffer.from(value!).toString())];
  };
  const rows: readonly (readonly [Headers, number, number?])[] = [
    [{ authorization: token }, 200],
    [{ authorization: `Bearer ${token}` }, 200],
    [{ "grpc-metadata-token": token }, 200],
    [{ "grpc-metadata-authorization": `Bearer ${token}` }, 200],
    [{ token }, 400, 3],
    [{}, 400, 3],
    ...["", "junk", "Basic YW5uOmFubg==", `bearer ${token}`].map((authorization) => [{ authorization }, 401, 16] as const),
    [{ authorization: token, "grpc-metadata-token": "junk" }, 401, 16],
  ];
  for (const [headers, status, code] of rows) {
    const [actualStatus, body] = await post("kv/range", { key: base64("a/1") }, headers);
    assert.deepEqual([actualStatus, body.code], [status, code], JSON.stringify(headers));
  }
  assert.equal((await post("kv/range", { key: base64("z") }, { authorization: token }))[0], 403);
  const [watchStatus, { result }] = await post("watch", { create_request: { key: base64("a/1") } });
  assert.deepEqual([watchStatus, result.canceled], [200, true]);
  assert.match(result.cancel_reason, /user name is empty/);
  const [renewStatus, { error }] = await post("lease/keepalive", { ID: "1" });
  assert.deepEqual([renewStatus, error.code, error.message], [400, 3, "etcdserver: user name is empty"]);

  const socket = new WebSocket(`ws://${address}/v3/kv/put`, ["Bearer", token]);
  await once(socket, "open");
  socket.send(JSON.stringify({ key: base64("a/1") }));
  assert.equal(JSON.parse(String(await once(socket, "message").then(([data]) => data))).header.revision, "2");
  assert.equal(await fetchStatus(address, "GET /metrics"), 200);
});

test(
  "the number of requests in a body is limited, and a WebSocket awaiting its token loses none",
  TEST_TIMEOUT,
  async (context) => {
    const { address } = await startWithUsers(context);
    const flood = await fetch(`http://${address}/v3/watch`, {
      method: "POST",
      headers: { authorization: await fetchAuthToken(address, "ann") },
      body: "{}".repeat(1_000_000),
    });
    assert.equal(flood.status, 400);
    assert.match(await flood.text(), /more than 1000 requests/);
    const socket = new WebSocket(`ws://${address}/v3/lease/keepalive`, ["Bearer", await fetchAuthToken(address, "ann")]);
    context.after(() => socket.terminate());
    await once(socket, "open");
    // The handler takes only a few hundred at a time, so the connection is paused repeatedly.
    for (let i = 0; i < 30; i++) socket.send(`{"ID":"1"${" ".repeat(200)}}`.repeat(100));
    let responses = 0;
    await new Promise((resolve) => socket.on("message", () => ++responses === 3_000 && resolve(undefined)));
  },
);

/** @guarantee authorization */
test(
  "an event stream ends with the reason when its permission is revoked, before any later event",
  TEST_TIMEOUT,
  async (context) => {
    const { address, engine } = await startWithUsers(context);
    const open = (headers: Headers = {}): Promise<Response> => fetch(`http://${address}/kv/a/?prefix&watch`, { headers });
    await engine.auth.setLimits({ user: "ann" }, { maxWatches: 1 });
    const stream = await open({ authorization: await fetchAuthToken(address, "ann") });
    const second = await open({ authorization: await fetchAuthToken(address, "ann") });
    assert.deepEqual([second.status, ((await second.json()) as { readonly code: string }).code], [429, "OVERLOADED"]);
    const events = stream.body!.pipeThrough(new TextDecoderStream()).values();
    await engine.put("a/1", "before");
    let received = "";
    while (!received.includes("before")) received += (await events.next()).value!;
    await Promise.all([engine.auth.revokeRole("ann", "team"), engine.put("a/1", "after")]);
    for await (const chunk of events) received += chunk;
    assert.match(received, /event: error\ndata: .*"code":"PERMISSION_DENIED"/);
    assert.doesNotMatch(received, /after/);

    await engine.auth.disable();
    const anonymous = await open();
    await engine.auth.enable();
    assert.match(await anonymous.text(), /event: error\ndata: .*"code":"UNAUTHENTICATED"/);
  },
);

test("a long list is cut off when its permission is revoked", TEST_TIMEOUT, async (context) => {
  const { address, engine } = await startWithUsers(context);
  // More than the socket buffers can hold unread.
  await Promise.all(Array.from({ length: 200 }, (_, i) => engine.put(`a/${1_000 + i}`, "v".repeat(150_000))));
  const list = await fetch(`http://${address}/kv/a/?prefix`, {
    headers: { authorization: await fetchAuthToken(address, "ann") },
  });
  await engine.auth.revokeRole("ann", "team");
  const received = await list.text();
  assert.ok(received.includes("a/1000") && !received.includes("a/1199") && !received.endsWith("]}\n"));
});

/** @guarantee authorization */
test("a cookie is honored only for the server's own pages, even if all origins are allowed", TEST_TIMEOUT, async (context) => {
  const { address } = await startWithUsers(context, { http: { allowedOrigins: ["*"] } });
  const body = JSON.stringify({ name: "ann", password: "ann" });
  const response = await fetch(`http://${address}/login`, { method: "POST", body });
  assert.deepEqual(await response.json(), { user: "ann" });
  const [cookie = "", ...attributes] = response.headers.get("set-cookie")!.split("; ");
  assert.deepEqual(attributes, ["Path=/", "HttpOnly", "SameSite=Strict"]);
  const sameOrigin = { origin: `http://${address}`, "sec-fetch-site": "same-origin" };
  assert.equal(await fetchStatus(address, "PUT /kv/a/1", { ...sameOrigin, cookie: `other=1; ${cookie}` }), 200);
  for (const crossOrigin of [{ origin: "http://127.0.0.1:1" }, { origin: "null" }, { "sec-fetch-site": "same-site" }]) {
    assert.equal(await fetchStatus(address, "GET /kv/a/1", { ...crossOrigin, cookie }), 401);
    assert.equal(await fetchStatus(address, "POST /login", crossOrigin, body), 401);
    assert.equal(await fetchStatus(address, "POST /logout", crossOrigin), 401);
  }
  assert.equal(await fetchStatus(address, "POST /login", {}, JSON.stringify({ name: "ann", password: "bob" })), 401);
  assert.equal(await fetchStatus(address, "POST /login", {}, `${body}${" ".repeat(5_000)}`), 400);

  // Over HTTP/2, each cookie may have its own header field.
  const session = connect(`http://${address}`);
  const [responseHeaders] = await once(
    session.request({ ":path": "/kv/a/1", cookie: ["other=1", cookie] as never }).resume(),
    "response",
  );
  session.destroy();
  assert.equal(responseHeaders[":status"], 200);
});

test("over TLS, a certificate identifies the user on every route, except for a foreign page", TEST_TIMEOUT, async (context) => {
  const ca = certificateFor("ca", "ca");
  const tls = { ...certificateFor("server", "server", ca), ca: ca.cert };
  const { address, engine } = await startServed(context, {
    tls,
    auth: { certificateUser: "cn" },
    http: { allowedOrigins: ["*"] },
  });
  await engine.auth.addUser({ name: "root", password: "root", roles: ["root"] });
  await engine.auth.enable();
  const post = async (path: string, options: RequestOptions, body = '{"key":"YQ=="}'): Promise<IncomingMessage> => {
    const request = httpsRequest(`https://${address}${path}`, { method: "POST", ca: ca.cert, agent: false, ...options });
    const [response] = (await once(request.end(body), "response")) as [IncomingMessage];
    await text(response);
    return response;
  };
  const root = certificateFor("root", "client", ca);
  const rows: readonly (readonly [RequestOptions, number, number])[] = [
    [root, 200, 200],
    [certificateFor("eve", "client", ca), 403, 403],
    [certificateFor("root", "client"), 400, 401],
    [{ ...root, headers: { origin: "https://elsewhere.example" } }, 401, 401],
  ];
  for (const [options, gatewayStatus, kvStatus] of rows) {
    assert.equal((await post("/v3/kv/put", options)).statusCode, gatewayStatus);
    assert.equal((await post("/kv/a", { ...options, method: "PUT" })).statusCode, kvStatus);
  }
  const [cookie = ""] = (await post("/login", {}, '{"name":"root","password":"root"}')).headers["set-cookie"]!;
  assert.match(cookie, /^__Host-d-engine-token=[^;]+; Path=\/; HttpOnly; SameSite=Strict; Secure$/);
  assert.equal((await post("/v3/kv/put", { headers: { cookie: cookie.split(";")[0] } })).statusCode, 200);
});

test("the gateway streams a response larger than the flow-control window over HTTP/2", TEST_TIMEOUT, async (context) => {
  const { engine, address } = await startServed(context);
  await engine.put("k", new Uint8Array(1 << 20));
  const session = connect(`http://${address}`).on("error", () => {});
  context.after(() => session.destroy());
  const lines = await text(session.request({ ":method": "POST", ":path": "/v3/maintenance/snapshot" }).end("{}"));
  const blobs = lines
    .trim()
    .split("\n")
    .map((line) => Buffer.from(JSON.parse(line).result.blob, "base64"));
  const snapshot = Buffer.concat(blobs);
  assert.ok(snapshot.length > 1 << 20);
  assert.deepEqual(createHash("sha256").update(snapshot.subarray(0, -32)).digest(), snapshot.subarray(-32));
});

test("a WebSocket is pinged, and closed if it does not respond", TEST_TIMEOUT, async (context) => {
  const { address } = await startServed(context);
  context.mock.timers.enable({ apis: ["setInterval"] });
  const socket = new WebSocket(`ws://${address}/v3/watch`, { autoPong: false });
  await once(socket, "open");
  for (const event of ["ping", "close"]) {
    context.mock.timers.tick(WEB_SOCKET_PING_INTERVAL_MS);
    await once(socket, event);
  }
  context.mock.timers.reset();
});
