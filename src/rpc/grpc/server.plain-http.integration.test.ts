/**
 * Tests non-gRPC requests on a gRPC port: HTTP/1.1 connections that are handed off, plain HTTP/2
 * requests, and hostile ones of both kinds.
 */
import assert from "node:assert/strict";
import { createServer as createHttp1Server } from "node:http";
import { connect, type Socket } from "node:net";
import { test, type TestContext } from "node:test";
import { connect as connectTls } from "node:tls";
import { CLIENT_PREFACE, FrameType } from "../http2/protocol.ts";
import { CERTIFICATE, KEY } from "../test/certificate.ts";
import { frame, RawPeer } from "../test/raw-peer.ts";
import { startServer } from "../test/server.ts";
import { until } from "../../host/test/until.ts";

const { data, headers } = FrameType;
const EMPTY = new Uint8Array(0);

/** Returns everything that the socket receives until it closes. */
async function readAll(socket: Socket): Promise<string> {
  let text = "";
  socket.on("error", () => {});
  socket.on("data", (chunk: Buffer) => (text += chunk.toString("latin1")));
  await new Promise((resolve) => socket.once("close", resolve));
  return text;
}

function openSocket(context: TestContext, port: number): Socket {
  const socket = connect({ port, host: "127.0.0.1", noDelay: true });
  context.after(() => socket.destroy());
  return socket;
}

test("an HTTP/1.1 request reaches its server intact, even if it arrives byte by byte or starts like the preface", async (context) => {
  const seen: string[] = [];
  const http1 = createHttp1Server((request, response) => {
    let body = "";
    request.on("data", (chunk: Buffer) => (body += chunk.toString()));
    request.on("end", () => {
      seen.push(`${request.method} ${request.url} ${body}`);
      response.end("ok");
    });
  });
  const { port, server } = await startServer(context, { http1 });
  const requests =
    "POST /a HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhelloGET /b HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
  for (const step of [1, 3, requests.length]) {
    const socket = openSocket(context, port);
    const reading = readAll(socket);
    for (let offset = 0; offset < requests.length; offset += step) {
      socket.write(requests.slice(offset, offset + step));
      await new Promise((resolve) => setImmediate(resolve));
    }
    assert.equal((await reading).match(/HTTP\/1\.1 200/g)?.length, 2);
  }
  assert.deepEqual(
    seen,
    [1, 2, 3].flatMap(() => ["POST /a hello", "GET /b "]),
  );
  for (const start of [0, 5, 15, 20, 23]) {
    const socket = openSocket(context, port);
    const reading = readAll(socket);
    // The bytes start like the preface and then diverge. node:http does not recognize this method
    // and closes the connection.
    socket.write(Buffer.concat([CLIENT_PREFACE.subarray(0, start), Buffer.from("XXXX\r\n\r\n")]));
    assert.doesNotMatch(await reading, /200/);
  }
  assert.equal(server.connections, 0);
});

test("the preface may arrive byte by byte", async (context) => {
  const { port } = await startServer(context);
  const peer = await RawPeer.connect(port, false);
  for (const byte of Buffer.concat([CLIENT_PREFACE, frame(FrameType.settings, 0, 0)])) {
    peer.send(Uint8Array.of(byte));
    await new Promise((resolve) => setImmediate(resolve));
  }
  assert.equal(await peer.sync(), true);
  peer.destroy();
});

test("a TLS client without ALPN is routed by its first bytes, and one that negotiates HTTP/1.1 gets only that", async (context) => {
  const http1 = createHttp1Server((_request, response) => response.end("one"));
  const tls = { cert: CERTIFICATE, key: KEY };
  const { port } = await startServer(context, { tls, http1 });
  const { port: http2OnlyPort } = await startServer(context, { tls });
  const get = "GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
  for (const [options, expected] of [
    [{}, /200 OK/],
    [{ ALPNProtocols: ["http/1.1"] }, /200 OK/],
    // A client that negotiates HTTP/1.1 and then speaks HTTP/2 is not understood.
    [{ ALPNProtocols: ["http/1.1"], says: CLIENT_PREFACE }, /400/],
  ] as const) {
    const socket = connectTls({ port, host: "127.0.0.1", ca: CERTIFICATE, ...options });
    context.after(() => socket.destroy());
    socket.write("says" in options ? options.says : get);
    assert.match(await readAll(socket), expected);
  }
  // Without an HTTP/1.1 server, the connection is rejected in the handshake or closed.
  const rejected = connectTls({ port: http2OnlyPort, host: "127.0.0.1", ca: CERTIFICATE, ALPNProtocols: ["http/1.1"] });
  assert.equal(await readAll(rejected), "");
  const closed = connectTls({ port: http2OnlyPort, host: "127.0.0.1", ca: CERTIFICATE });
  closed.write(get);
  assert.equal(await readAll(closed), "");
});

test("a plain request with oversized headers gets 431 and never reaches its listener", async (context) => {
  let seen = 0;
  const { port, server } = await startServer(context, {
    limits: { maxHeaderListBytes: 1000 },
    onHttpRequest: (exchange) => {
      seen++;
      exchange.respond(200, {}, EMPTY);
    },
  });
  const peer = await RawPeer.connect(port);
  const get = [":method", "GET", ":scheme", "http", ":path", "/", ":authority", "x"];
  peer.send(frame(headers, 5, 1, peer.block(...get, "x-long", "y".repeat(2000), "authorization", "none")));
  assert.equal((await peer.headers(1))?.get(":status"), "431");
  peer.send(frame(headers, 5, 3, peer.block(...get)));
  assert.equal((await peer.headers(3))?.get(":status"), "200");
  assert.equal(seen, 1);
  await until(() => server.memoryBytes === 0);
  peer.destroy();
});

test("a body in one-byte frames uses no more memory than a single frame, and counts until the response is sent", async (context) => {
  let body: Buffer | undefined;
  let respond = (): void => {};
  const { port, server } = await startServer(context, {
    maxMessageBytes: 200_000,
    onHttpRequest: (exchange) => {
      ({ body } = exchange);
      respond = () => exchange.respond(200, {}, EMPTY);
    },
  });
  const peer = await RawPeer.connect(port);
  peer.send(frame(headers, 4, 1, peer.block(":method", "POST", ":scheme", "http", ":path", "/", ":authority", "x")));
  const length = 100_000;
  const heapBefore = process.memoryUsage().heapUsed;
  for (let sent = 0; sent < length; sent += 10_000) {
    peer.send(
      Buffer.concat(Array.from({ length: 10_000 }, (_, i) => frame(data, sent + i === length - 1 ? 1 : 0, 1, [i & 0xff]))),
    );
    assert.equal(await peer.sync(), true);
  }
  assert.equal(body?.length, length);
  assert.ok(body!.every((byte, i) => byte === ((i % 10_000) & 0xff)));
  // 100,000 separate buffers would take about 20 MB.
  assert.ok(process.memoryUsage().heapUsed - heapBefore < 15_000_000 || body!.buffer.byteLength <= 200_000);
  assert.ok(body!.buffer.byteLength <= 200_000, String(body!.buffer.byteLength));
  assert.ok(server.memoryBytes >= length && server.memoryBytes < 210_000, String(server.memoryBytes));
  respond();
  assert.equal((await peer.headers(1))?.get(":status"), "200");
  assert.equal(server.memoryBytes, 0);
  peer.destroy();
});

test("plain requests above maxConnectionMemoryBytes get 503 or 413 and release their memory", async (context) => {
  const { port, server } = await startServer(context, { maxConnectionMemoryBytes: 5000, onHttpRequest: () => {} });
  const peer = await RawPeer.connect(port);
  const post = (id: number): Buffer =>
    frame(headers, 4, id, peer.block(":method", "POST", ":scheme", "http", ":path", "/", ":authority", "x"));
  peer.send(post(1), frame(data, 0, 1, new Uint8Array(5000)));
  assert.equal((await peer.headers(1))?.get(":status"), "413");
  assert.equal(server.memoryBytes, 0);
  for (const id of [3, 5, 7, 9, 11, 13]) peer.send(post(id));
  assert.equal((await peer.headers(11))?.get(":status"), "503");
  assert.equal((await peer.headers(13))?.get(":status"), "503");
  peer.destroy();
  await until(() => server.memoryBytes === 0);
});

test("the rejection of a HEAD request has no body", async (context) => {
  for (const [status, options] of [
    ["413", { maxConnectionMemoryBytes: 5000, onHttpRequest: () => {} }],
    ["415", {}],
  ] as const) {
    const peer = await RawPeer.connect((await startServer(context, options)).port);
    context.after(() => peer.destroy());
    const head = peer.block(":method", "HEAD", ":scheme", "http", ":path", "/", ":authority", "x");
    peer.send(frame(headers, 4, 1, head), frame(data, 0, 1, new Uint8Array(5000)));
    const response = await peer.next(({ type }) => type === headers);
    assert.equal(response!.flags & 1, 1, `the headers of the ${status} end the stream`);
  }
});
