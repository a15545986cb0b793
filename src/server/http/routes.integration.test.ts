/** Tests who may use each HTTP route, and the ways to supply a token. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { connect } from "node:http2";
import { request as httpsRequest, type RequestOptions } from "node:https";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { WebSocket } from "ws";
import { routesOf } from "../serve.ts";
import { certificateFor, startWithUsers, tokenOf } from "../test/http-users.ts";
import { startServed } from "../test/wire.ts";

type Headers = Readonly<Record<string, string>>;

const SOON = { timeout: 30_000 };
const base64 = (key: string): string => Buffer.from(key).toString("base64");

async function statusOf(address: string, request: string, headers: Headers = {}, body?: string): Promise<number> {
  const [method = "", path = ""] = request.split(" ");
  const answer = await fetch(`http://${address}${path}`, { method, headers, body: body ?? null });
  await answer.body?.cancel();
  return answer.status;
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
  "POST /login": "400 400 400 400 400",
  "GET /metrics": "401 401 403 403 200",
  "GET /health": "200 200 200 200 200",
  "GET /livez": "200 200 200 200 200",
  "GET /readyz/linearizable_read": "200 200 200 200 200",
  "GET /version": "200 200 200 200 200",
  // Last, because it revokes the tokens.
  "POST /logout": "200 200 200 200 200",
};

test("every route enforces its rule for every kind of user", SOON, async (context) => {
  const { address, server } = await startWithUsers(context, { http: { metrics: "root" } });
  const tokens = ["junk", ...(await Promise.all(["bob", "ann", "root"].map((name) => tokenOf(address, name))))];
  const users = [{}, ...tokens.map((token) => ({ authorization: `Bearer ${token}` }))];
  for (const [request, expected] of Object.entries(EXPECTED)) {
    const statuses: number[] = [];
    for (const headers of users) statuses.push(await statusOf(address, request, headers));
    assert.equal(statuses.join(" "), expected, request);
  }
  const asked = Object.keys(EXPECTED).map((request) => request.split(/[ ?]/));
  for (const { method, path } of routesOf(server).table)
    assert.ok(
      asked.some(([its, at = ""]) => its === method && path.test(at)),
      `${method} ${String(path)} has no row in EXPECTED`,
    );
  assert.equal(await statusOf(address, "GET /metrics", users.at(-1)), 401);
  const token = await tokenOf(address, "root");
  assert.equal(await statusOf(address, `GET /kv/a/1?token=${token}&access_token=${token}`), 401);
  assert.match(await (await fetch(`http://${address}/kv/a/1`)).text(), /auth is on: get a token from/);
});

test("the gateway reads tokens from etcd's headers and rejects requests as etcd does", SOON, async (context) => {
  const { address } = await startWithUsers(context);
  const token = await tokenOf(address, "ann");
  const ask = async (path: string, request: object, headers: Headers = {}): Promise<readonly [number, any]> => {
    const answer = await fetch(`http://${address}/v3/${path}`, { method: "POST", headers, body: JSON.stringify(request) });
    const reader = answer.body!.getReader();
    const { value } = await reader.read();
    await reader.cancel();
    return [answer.status, JSON.parse(Buffer.from(value!).toString())];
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
    const [got, body] = await ask("kv/range", { key: base64("a/1") }, headers);
    assert.deepEqual([got, body.code], [status, code], JSON.stringify(headers));
  }
  assert.equal((await ask("kv/range", { key: base64("z") }, { authorization: token }))[0], 403);
  const [watched, { result }] = await ask("watch", { create_request: { key: base64("a/1") } });
  assert.deepEqual([watched, result.canceled], [200, true]);
  assert.match(result.cancel_reason, /user name is empty/);
  const [renewed, { error }] = await ask("lease/keepalive", { ID: "1" });
  assert.deepEqual([renewed, error.code, error.message], [400, 3, "etcdserver: user name is empty"]);

  const socket = new WebSocket(`ws://${address}/v3/kv/put`, ["Bearer", token]);
  await once(socket, "open");
  socket.send(JSON.stringify({ key: base64("a/1") }));
  assert.equal(JSON.parse(String(await once(socket, "message").then(([data]) => data))).header.revision, "2");
  assert.equal(await statusOf(address, "GET /metrics"), 200);
});

test("the number of requests in a body is limited, and a WebSocket awaiting its token loses none", SOON, async (context) => {
  const { address } = await startWithUsers(context);
  const flood = await fetch(`http://${address}/v3/watch`, {
    method: "POST",
    headers: { authorization: await tokenOf(address, "ann") },
    body: "{}".repeat(1_000_000),
  });
  assert.equal(flood.status, 400);
  assert.match(await flood.text(), /at most 1000 requests/);
  const socket = new WebSocket(`ws://${address}/v3/lease/keepalive`, ["Bearer", await tokenOf(address, "ann")]);
  context.after(() => socket.terminate());
  await once(socket, "open");
  // The handler takes only a few hundred at a time, so the connection is paused repeatedly.
  for (let i = 0; i < 30; i++) socket.send(`{"ID":"1"${" ".repeat(200)}}`.repeat(100));
  let answers = 0;
  await new Promise((resolve) => socket.on("message", () => ++answers === 3_000 && resolve(undefined)));
});

test("an event stream ends with the reason when its permission is revoked, before any later event", SOON, async (context) => {
  const { address, engine } = await startWithUsers(context);
  const open = (headers: Headers = {}): Promise<Response> => fetch(`http://${address}/kv/a/?prefix&watch`, { headers });
  await engine.auth.setLimits({ user: "ann" }, { watchesMax: 1 });
  const stream = await open({ authorization: await tokenOf(address, "ann") });
  const second = await open({ authorization: await tokenOf(address, "ann") });
  assert.deepEqual([second.status, ((await second.json()) as { readonly code: string }).code], [429, "OVERLOADED"]);
  const events = stream.body!.pipeThrough(new TextDecoderStream()).values();
  await engine.put("a/1", "before");
  let said = "";
  while (!said.includes("before")) said += (await events.next()).value!;
  await Promise.all([engine.auth.revokeRole("ann", "team"), engine.put("a/1", "after")]);
  for await (const part of events) said += part;
  assert.match(said, /event: error\ndata: .*"code":"PERMISSION_DENIED"/);
  assert.doesNotMatch(said, /after/);

  await engine.auth.disable();
  const anonymous = await open();
  await engine.auth.enable();
  assert.match(await anonymous.text(), /event: error\ndata: .*"code":"UNAUTHENTICATED"/);
});

test("a long list is cut off when its permission is revoked", SOON, async (context) => {
  const { address, engine } = await startWithUsers(context);
  // More than the socket buffers can hold unread.
  await Promise.all(Array.from({ length: 200 }, (_, i) => engine.put(`a/${1_000 + i}`, "v".repeat(150_000))));
  const list = await fetch(`http://${address}/kv/a/?prefix`, { headers: { authorization: await tokenOf(address, "ann") } });
  await engine.auth.revokeRole("ann", "team");
  const said = await list.text();
  assert.ok(said.includes("a/1000") && !said.includes("a/1199") && !said.endsWith("]}\n"));
});

test("a cookie is honored only for the server's own pages, even if all origins are allowed", SOON, async (context) => {
  const { address } = await startWithUsers(context, { http: { allowedOrigins: ["*"] } });
  const body = JSON.stringify({ name: "ann", password: "ann" });
  const answer = await fetch(`http://${address}/login`, { method: "POST", body });
  assert.deepEqual(await answer.json(), { user: "ann" });
  const [cookie = "", ...attributes] = answer.headers.get("set-cookie")!.split("; ");
  assert.deepEqual(attributes, ["Path=/", "HttpOnly", "SameSite=Strict"]);
  const own = { origin: `http://${address}`, "sec-fetch-site": "same-origin" };
  assert.equal(await statusOf(address, "PUT /kv/a/1", { ...own, cookie: `other=1; ${cookie}` }), 200);
  for (const foreign of [{ origin: "http://127.0.0.1:1" }, { origin: "null" }, { "sec-fetch-site": "same-site" }]) {
    assert.equal(await statusOf(address, "GET /kv/a/1", { ...foreign, cookie }), 401);
    assert.equal(await statusOf(address, "POST /login", foreign, body), 401);
    assert.equal(await statusOf(address, "POST /logout", foreign), 401);
  }
  assert.equal(await statusOf(address, "POST /login", {}, JSON.stringify({ name: "ann", password: "bob" })), 401);
  assert.equal(await statusOf(address, "POST /login", {}, `${body}${" ".repeat(5_000)}`), 400);

  // Over HTTP/2, each cookie may have its own header field.
  const session = connect(`http://${address}`);
  const [head] = await once(session.request({ ":path": "/kv/a/1", cookie: ["other=1", cookie] as never }).resume(), "response");
  session.destroy();
  assert.equal(head[":status"], 200);
});

test("over TLS, a certificate identifies the user on every route, except for a foreign page", SOON, async (context) => {
  const authority = certificateFor("authority", "authority");
  const tls = { ...certificateFor("server", "server", authority), ca: authority.cert };
  const { address, engine } = await startServed(context, {
    tls,
    auth: { certificateUser: "cn" },
    http: { allowedOrigins: ["*"] },
  });
  await engine.auth.addUser({ name: "root", password: "root", roles: ["root"] });
  await engine.auth.enable();
  const ask = async (path: string, options: RequestOptions, body = '{"key":"YQ=="}'): Promise<IncomingMessage> => {
    const request = httpsRequest(`https://${address}${path}`, { method: "POST", ca: authority.cert, agent: false, ...options });
    const [answer] = (await once(request.end(body), "response")) as [IncomingMessage];
    await text(answer);
    return answer;
  };
  const root = certificateFor("root", "client", authority);
  const rows: readonly (readonly [RequestOptions, number, number])[] = [
    [root, 200, 200],
    [certificateFor("eve", "client", authority), 403, 403],
    [certificateFor("root", "client"), 400, 401],
    [{ ...root, headers: { origin: "https://elsewhere.example" } }, 401, 401],
  ];
  for (const [options, ofGateway, ofKeys] of rows) {
    assert.equal((await ask("/v3/kv/put", options)).statusCode, ofGateway);
    assert.equal((await ask("/kv/a", { ...options, method: "PUT" })).statusCode, ofKeys);
  }
  const [cookie = ""] = (await ask("/login", {}, '{"name":"root","password":"root"}')).headers["set-cookie"]!;
  assert.match(cookie, /^__Host-d-engine-token=[^;]+; Path=\/; HttpOnly; SameSite=Strict; Secure$/);
  assert.equal((await ask("/v3/kv/put", { headers: { cookie: cookie.split(";")[0] } })).statusCode, 200);
});
