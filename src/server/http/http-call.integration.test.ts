import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { connect, type AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { setImmediate } from "node:timers/promises";
import { startServed } from "../test/wire.ts";
import { BodyBudget } from "./body-budget.ts";
import { JSON_TYPE, readHttp1Request } from "./http-call.ts";
import { toJsonBytes } from "./json-bytes.ts";
import { ResponseBacklogBudget } from "./response-backlog.ts";

test("each message of a gateway's stream is one HTTP chunk, even if several are written at once", async (context) => {
  const { engine, address } = await startServed(context);
  await engine.put("a", "1");
  const body = JSON.stringify({ create_request: { key: btoa("a"), start_revision: 1 } });
  const socket = connect(Number(address.split(":").at(-1)), "127.0.0.1");
  socket.write(`POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${body.length}\r\n\r\n${body}`);
  let received = "";
  for await (const data of socket) if (/"events".*\n\r\n$/s.test((received += String(data)))) break;
  const chunks = received.split("\r\n").filter((part) => part.startsWith("{"));
  assert.deepEqual(
    chunks.map((chunk) => chunk.trimEnd().split("\n").length),
    [1, 1],
  );
});

/** Requests a response that exceeds the buffers of its sockets, and resolves once its headers have arrived. */
async function requestLargeJson(context: TestContext) {
  const text = "x".repeat(20 << 20);
  const json = toJsonBytes((embed) => JSON.stringify(embed(Buffer.from(text), "utf8")));
  const memory = { bodies: new BodyBudget(1_024, 1_024), responses: new ResponseBacklogBudget(2 * json.length) };
  let closed: Promise<unknown> | undefined;
  const server = createServer((request, response) => {
    closed = once(response, "close");
    readHttp1Request(request, response, memory, (call) => call.respond(200, JSON_TYPE, json));
  });
  context.after(() => server.close().closeAllConnections());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const response = await fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  await setImmediate();
  assert.notEqual(json.length, 0, "the socket still reads it");
  return { text, json, response, closed };
}

test("a large JSON response is freed once its client has read it", async (context) => {
  const { text, json, response, closed } = await requestLargeJson(context);
  assert.ok((await response.json()) === text);
  await closed;
  assert.equal(json.length, 0);
});

test("a large JSON response is freed once its client has disconnected", async (context) => {
  const { json, response, closed } = await requestLargeJson(context);
  await response.body!.cancel();
  await closed;
  assert.equal(json.length, 0);
});

test("a chunk of JSON is freed if it exceeds the budget, for which its connection is closed", async (context) => {
  const json = toJsonBytes((embed) => JSON.stringify(embed(Buffer.alloc(1 << 20))));
  const memory = { bodies: new BodyBudget(1_024, 1_024), responses: new ResponseBacklogBudget(1_024) };
  let closed: Promise<unknown> | undefined;
  const server = createServer((request, response) => {
    closed = once(response, "close");
    readHttp1Request(request, response, memory, (call) => {
      call.writeHead(200, JSON_TYPE);
      call.write(json);
    });
  });
  context.after(() => server.close().closeAllConnections());
  await once(server.listen(0, "127.0.0.1"), "listening");
  await assert.rejects(fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}`).then((reply) => reply.text()));
  await closed;
  assert.equal(json.length, 0);
});
