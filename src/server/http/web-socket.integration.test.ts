/** Tests WebSockets on the gateway's paths with a third-party client. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { request as httpRequest } from "node:http";
import { test, type TestContext } from "node:test";
import { WebSocket, type ClientOptions } from "ws";
import { startServed } from "../test/wire.ts";

const base64 = (text: string): string => Buffer.from(text).toString("base64");

/** Reads messages one by one. */
class JsonSocket {
  readonly socket: WebSocket;
  readonly #messages: string[] = [];
  #wake: (() => void) | undefined;

  constructor(context: TestContext, url: string, options: ClientOptions & { readonly protocols?: string[] } = {}) {
    this.socket = new WebSocket(url, options.protocols ?? [], options);
    context.after(() => this.socket.terminate());
    this.socket.on("message", (data) => {
      this.#messages.push(String(data));
      this.#wake?.();
    });
  }

  async next(): Promise<any> {
    while (this.#messages.length === 0) {
      await new Promise<void>((resolve) => (this.#wake = resolve));
    }
    return JSON.parse(this.#messages.shift()!);
  }

  /** Sends a request and reads the next message. */
  request(message: object): Promise<any> {
    this.socket.send(JSON.stringify(message));
    return this.next();
  }
}

void test("a WebSocket at /v3/watch can create several watches, request progress and cancel them", async (context) => {
  const { address, engine } = await startServed(context);
  const client = new JsonSocket(context, `ws://${address}/v3/watch`);
  await once(client.socket, "open");
  assert.equal((await client.request({ create_request: { key: base64("a") } })).result.created, true);
  const second = await client.request({ create_request: { key: base64("b"), watch_id: "7", prev_kv: true } });
  assert.deepEqual([second.result.created, second.result.watch_id], [true, "7"]);

  await engine.put("a", "1");
  const { result: first } = await client.next();
  assert.deepEqual([first.watch_id, first.events[0].kv.key, first.events[0].kv.value], [undefined, base64("a"), base64("1")]);
  const { revision } = await engine.put("b", "2");
  assert.equal((await client.next()).result.watch_id, "7");

  const progress = await client.request({ progress_request: {} });
  assert.deepEqual([progress.result.watch_id, progress.result.header.revision], ["-1", String(revision)]);
  const cancelled = await client.request({ cancel_request: { watch_id: "7" } });
  assert.deepEqual([cancelled.result.watch_id, cancelled.result.canceled], ["7", true]);
  await engine.put("b", "3");
  await engine.put("a", "4");
  assert.equal((await client.next()).result.events[0].kv.value, base64("4"));
  client.socket.close();
  const [code] = (await once(client.socket, "close")) as [number];
  assert.equal(code, 1005);
});

void test("a WebSocket at any other gateway path gets one response, which may be an error", async (context) => {
  const { address } = await startServed(context);
  const put = new JsonSocket(context, `ws://${address}/v3/kv/put`, { protocols: ["Bearer", "some.token"] });
  await once(put.socket, "open");
  assert.equal(put.socket.protocol, "Bearer");
  const closed = once(put.socket, "close");
  assert.equal((await put.request({ key: base64("a"), value: base64("1") })).header.revision, "2");
  assert.equal(((await closed) as [number])[0], 1000);
  const invalid = new JsonSocket(context, `ws://${address}/v3/watch`);
  await once(invalid.socket, "open");
  assert.equal((await invalid.request({ create_request: { key: 5 } })).error.code, 3);
  await once(invalid.socket, "close");
});

void test("a WebSocket is rejected at unknown paths and for clients whose requests would be rejected", async (context) => {
  const { address } = await startServed(context);
  const upgradeStatus = async (path: string, options: ClientOptions = {}): Promise<number> => {
    const { socket } = new JsonSocket(context, `ws://${address}${path}`, options);
    socket.on("error", () => {});
    const [, response] = (await once(socket, "unexpected-response")) as [unknown, { readonly statusCode: number }];
    return response.statusCode;
  };
  assert.equal(await upgradeStatus("/v3/watch", { origin: "http://elsewhere.example" }), 403);
  assert.equal(await upgradeStatus("/v3/watch", { headers: { host: "elsewhere.example" } }), 421);
  assert.equal(await upgradeStatus("/v3/nothing"), 404);
});

void test("a stopping server notifies WebSocket and HTTP stream clients and closes both cleanly", async (context) => {
  const { address, server } = await startServed(context);
  const client = new JsonSocket(context, `ws://${address}/v3/watch`);
  await once(client.socket, "open");
  assert.equal((await client.request({ create_request: { key: base64("a") } })).result.created, true);
  const response = await fetch(`http://${address}/v3/watch`, { method: "POST", body: '{"create_request":{"key":"YQ=="}}' });
  const closed = once(client.socket, "close");
  const stopped = server.close({ graceMs: 10_000 });
  assert.equal((await client.next()).error.code, 14);
  assert.equal(((await closed) as [number])[0], 1000);
  // text() would reject if the server aborted the stream.
  const lines = (await response.text()).trim().split("\n");
  assert.deepEqual(
    lines.map((line) => Object.keys(JSON.parse(line) as object)),
    [["result"], ["error"]],
  );
  await stopped;
});

void test("an invalid frame during a graceful close does not keep the server from closing", async (context) => {
  const { address, server } = await startServed(context);
  const client = new JsonSocket(context, `ws://${address}/v3/watch`);
  await once(client.socket, "open");
  await client.request({ create_request: { key: base64("a") } });
  client.socket.send("{}", { mask: false });
  await server.close({ graceMs: 10_000 });
});

void test("a request that offers an HTTP/2 upgrade is served over HTTP/1.1, with its body", async (context) => {
  const { address } = await startServed(context);
  const [host, port] = address.split(":");
  for (const [upgrade, revision] of Object.entries({ h2c: "2", websocket: "3" })) {
    const headers = { connection: "Upgrade, HTTP2-Settings", upgrade, "http2-settings": "AAMAAABkAAQAoAAAAAIAAAAA" };
    const request = httpRequest({ host, port, path: "/v3/kv/put", method: "POST", headers });
    request.write('{"key":"YQ==",');
    setTimeout(() => request.end('"value":"MQ=="}'), 20);
    const [response] = (await once(request, "response")) as [AsyncIterable<Buffer> & { readonly statusCode: number }];
    let body = "";
    for await (const chunk of response) body += String(chunk);
    assert.deepEqual([response.statusCode, JSON.parse(body).header.revision], [200, revision]);
  }
});
