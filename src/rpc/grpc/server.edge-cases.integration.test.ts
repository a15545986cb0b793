/** Tests protocol corner cases that ordinary calls and floods do not reach. */
import assert from "node:assert/strict";
import { connect as connectHttp2 } from "node:http2";
import { createServer, type AddressInfo } from "node:net";
import { test } from "node:test";
import { createServer as createTlsServer } from "node:tls";
import { QUEUED_MESSAGE_OVERHEAD_BYTES } from "../limits.ts";
import { RpcServer } from "./server.ts";
import { RpcError, GrpcStatus } from "./status.ts";
import { Http2ErrorCode, FrameType, Http2Setting } from "../http2/protocol.ts";
import { CERTIFICATE, KEY } from "../test/certificate.ts";
import { rawMethod } from "../test/methods.ts";
import { frame, grpcMessage, number32, RawPeer, settingsPayload } from "../test/raw-peer.ts";
import { Chat, Count, Echo, Flood, startClient, startServer } from "../test/server.ts";
import { until } from "../../host/test/until.ts";

const { data, headers, settings, rstStream, windowUpdate } = FrameType;
const END_STREAM = 1;
const END_HEADERS = 4;
const EMPTY = new Uint8Array(0);

test("request trailers end the request", async (context) => {
  const { port } = await startServer(context);
  const peer = await RawPeer.connect(port);
  for (const [id, method] of [
    [1, "Echo"],
    [3, "Count"],
  ] as const) {
    peer.send(
      frame(headers, END_HEADERS, id, peer.request(`/test.Raw/${method}`)),
      frame(data, 0, id, grpcMessage(Buffer.alloc(7))),
    );
    peer.send(frame(headers, END_HEADERS | END_STREAM, id, peer.block("x-a", "b")));
    assert.equal((await peer.headers(id))?.get(":status"), "200");
    assert.equal((await peer.headers(id))?.get("grpc-status"), "0");
  }
  peer.destroy();
});

for (const [name, frames] of [
  ["has no message", [frame(data, END_STREAM, 1)]],
  ["ends within a message", [frame(data, END_STREAM, 1, [0, 0, 0, 0, 9, 1])]],
  ["has two messages", [frame(data, END_STREAM, 1, Buffer.concat([grpcMessage(EMPTY), grpcMessage(EMPTY)]))]],
] as const) {
  test(`a unary request that ${name} fails with INTERNAL`, async (context) => {
    const { port, server } = await startServer(context);
    const peer = await RawPeer.connect(port);
    peer.send(frame(headers, END_HEADERS, 1, peer.request("/test.Raw/Echo")), ...frames);
    assert.equal((await peer.headers(1))?.get("grpc-status"), "13");
    assert.deepEqual([server.runningCalls, server.memoryBytes], [0, 0]);
    peer.destroy();
  });
}

test("headers that end the request fail a unary call, and are an empty stream for other calls", async (context) => {
  const { port } = await startServer(context);
  const peer = await RawPeer.connect(port);
  peer.send(frame(headers, END_HEADERS | END_STREAM, 1, peer.request("/test.Raw/Echo")));
  assert.equal((await peer.headers(1))?.get("grpc-status"), "13");
  peer.send(frame(headers, END_HEADERS | END_STREAM, 3, peer.request("/test.Raw/Count")));
  assert.equal((await peer.headers(3))?.get(":status"), "200");
  assert.equal((await peer.headers(3))?.get("grpc-status"), "0");
  peer.destroy();
});

test("an unknown encoding yields UNIMPLEMENTED and the list of supported ones", async (context) => {
  const { port } = await startServer(context);
  const peer = await RawPeer.connect(port);
  peer.send(frame(headers, END_HEADERS, 1, peer.request("/test.Raw/Echo", "grpc-encoding", "zstd")));
  const block = await peer.headers(1);
  assert.deepEqual([block?.get("grpc-status"), block?.get("grpc-accept-encoding")], ["12", "identity,gzip"]);
  peer.send(frame(headers, END_HEADERS, 3, peer.request("/test.Raw/Echo", "grpc-timeout", "soon")));
  assert.equal((await peer.headers(3))?.get("grpc-status"), "13");
  peer.destroy();
});

test("data for an ended call is dropped while the response waits for a window", async (context) => {
  const { port, server } = await startServer(context);
  server.add({ ...Count, path: "/test.Raw/Early" }, async (call) => void call.send(new Uint8Array(1000)));
  const peer = await RawPeer.connect(port);
  peer.send(frame(settings, 0, 0, settingsPayload(Http2Setting.initialWindowSize, 100)));
  peer.send(frame(headers, END_HEADERS, 1, peer.request("/test.Raw/Early")));
  assert.equal((await peer.headers(1))?.get(":status"), "200");
  peer.send(frame(data, 0, 1, grpcMessage(Buffer.alloc(500))), frame(data, END_STREAM, 1, grpcMessage(Buffer.alloc(500))));
  peer.send(frame(windowUpdate, 0, 1, number32(5000)));
  assert.equal((await peer.headers(1))?.get("grpc-status"), "0");
  assert.equal(server.memoryBytes, 0);
  peer.destroy();
});

test("an error after some messages is sent in the trailers", async (context) => {
  const { port, server } = await startServer(context);
  server.add({ ...Flood, path: "/test.Raw/Half" }, async (request, call) => {
    call.send(request);
    throw new RpcError(GrpcStatus.DATA_LOSS, "the other half is lost");
  });
  const client = startClient(context, port);
  const iterator = client.serverStream(rawMethod("Half", "serverStream"), Buffer.alloc(3))[Symbol.asyncIterator]();
  assert.equal((await iterator.next()).value?.length, 3);
  await assert.rejects(iterator.next(), { code: GrpcStatus.DATA_LOSS });
});

test("unread messages count toward maxConnectionMemoryBytes and are released when their call ends", async (context) => {
  // Exactly enough for five messages and one open call with its headers.
  const { port, server } = await startServer(context, { maxConnectionMemoryBytes: 52_200 });
  const peer = await RawPeer.connect(port);
  peer.send(frame(headers, END_HEADERS, 1, peer.request("/test.Raw/Ignore")));
  assert.equal(await peer.sync(), true);
  const openBytes = server.memoryBytes;
  assert.ok(openBytes > 1024 && openBytes < 1680, String(openBytes));
  for (let i = 0; i < 5; i++) peer.send(frame(data, 0, 1, grpcMessage(Buffer.alloc(10_000))));
  assert.equal(await peer.sync(), true);
  assert.equal(server.memoryBytes, openBytes + 5 * (10_000 + QUEUED_MESSAGE_OVERHEAD_BYTES));
  peer.send(frame(headers, END_HEADERS, 3, peer.request("/test.Raw/Echo")));
  assert.equal((await peer.headers(3))?.get("grpc-status"), "8");
  assert.equal(server.memoryBytes, openBytes + 5 * (10_000 + QUEUED_MESSAGE_OVERHEAD_BYTES));
  peer.send(frame(data, 0, 1, grpcMessage(Buffer.alloc(10_000))));
  assert.equal((await peer.headers(1))?.get("grpc-status"), "8");
  assert.deepEqual([server.memoryBytes, server.runningCalls], [0, 0]);
  peer.destroy();
});

test("unread responses are limited across all connections (maxSendMemoryBytes)", async (context) => {
  const { port } = await startServer(context, { maxSendMemoryBytes: 25_000 });
  const peers = await Promise.all([1, 2, 3].map(() => RawPeer.connect(port)));
  for (const peer of peers) {
    peer.send(frame(settings, 0, 0, settingsPayload(Http2Setting.initialWindowSize, 0)));
    peer.send(
      frame(headers, END_HEADERS, 1, peer.request("/test.Raw/Echo")),
      frame(data, END_STREAM, 1, grpcMessage(Buffer.alloc(10_000))),
    );
    assert.equal((await peer.headers(1))?.get(":status"), "200");
    if (peer !== peers[2]) assert.equal(await peer.sync(), true);
  }
  assert.equal(await peers[2]!.resetCode(1), Http2ErrorCode.ENHANCE_YOUR_CALM);
  // Ended calls release their memory.
  for (const peer of peers.slice(0, 2)) peer.destroy();
  const last = peers[2]!;
  await until(() => peers[0]!.isClosed && peers[1]!.isClosed);
  const client = startClient(context, port);
  await client.unary(Echo, EMPTY);
  last.send(
    frame(headers, END_HEADERS, 3, last.request("/test.Raw/Echo")),
    frame(data, END_STREAM, 3, grpcMessage(Buffer.alloc(10_000))),
  );
  last.send(frame(windowUpdate, 0, 3, number32(100_000)));
  assert.equal((await last.headers(3))?.get(":status"), "200");
  assert.equal((await last.headers(3))?.get("grpc-status"), "0");
  last.destroy();
});

test("a frame for a long-closed stream resets the stream, not the connection", async (context) => {
  const { port } = await startServer(context);
  const peer = await RawPeer.connect(port);
  for (let id = 1; id < 1200; id += 2) {
    peer.send(frame(headers, END_HEADERS, id, peer.request("/test.Raw/Echo")), frame(data, END_STREAM, id, grpcMessage(EMPTY)));
  }
  assert.equal(await peer.sync(), true);
  peer.send(frame(data, 0, 1, [1]));
  assert.equal(await peer.resetCode(1), Http2ErrorCode.STREAM_CLOSED);
  assert.equal(await peer.sync(), true);
  peer.destroy();
});

test("a peer may shrink the header table at any time", async (context) => {
  const { port } = await startServer(context);
  const peer = await RawPeer.connect(port);
  let id = 1;
  for (const size of [4096, 0, 100, 4096]) {
    peer.send(frame(settings, 0, 0, settingsPayload(Http2Setting.headerTableSize, size)));
    for (let i = 0; i < 3; i++, id += 2) {
      peer.send(frame(headers, END_HEADERS, id, peer.request("/test.Raw/Echo")), frame(data, END_STREAM, id, grpcMessage(EMPTY)));
      assert.equal((await peer.headers(id))?.get("content-type"), "application/grpc");
      assert.equal((await peer.headers(id))?.get("grpc-status"), "0");
    }
  }
  peer.destroy();
});

test("a server can drain a connection even if the peer never acknowledges a ping", async (context) => {
  const { port, server } = await startServer(context);
  let finish = (): void => {};
  server.add({ ...Echo, path: "/test.Raw/Slow" }, () => new Promise((resolve) => (finish = () => resolve(EMPTY))));
  const peer = await RawPeer.connect(port);
  peer.send(frame(headers, END_HEADERS, 1, peer.request("/test.Raw/Slow")), frame(data, END_STREAM, 1, grpcMessage(EMPTY)));
  await until(() => server.runningCalls === 1);
  const closing = server.close({ graceMs: 60_000 });
  // The server waits two seconds for its ping to be acknowledged. After that, only the call
  // remains.
  assert.equal(await peer.goawayCode(), Http2ErrorCode.NO_ERROR);
  assert.equal(await peer.goawayCode(), Http2ErrorCode.NO_ERROR);
  finish();
  await closing;
  assert.equal(server.connections, 0);
});

test("a connection accepted elsewhere is served", async (context) => {
  const server = new RpcServer().add(Echo, (request) => request);
  const listener = createServer((socket) => server.accept(socket));
  await new Promise<void>((resolve) => listener.listen(0, "127.0.0.1", resolve));
  context.after(() => listener.close());
  context.after(() => server.close());
  const client = startClient(context, (listener.address() as AddressInfo).port);
  assert.equal((await client.unary(Echo, Buffer.alloc(4))).length, 4);
});

test("a TLS server without HTTP/2 is rejected, and an interrupted handshake has no other effect", async (context) => {
  const http1 = createTlsServer({ cert: CERTIFICATE, key: KEY, ALPNProtocols: ["http/1.1"] });
  await new Promise<void>((resolve) => http1.listen(0, "127.0.0.1", resolve));
  context.after(() => http1.close());
  const http1Client = startClient(context, (http1.address() as AddressInfo).port, { tls: { ca: CERTIFICATE } });
  await assert.rejects(http1Client.unary(Echo, EMPTY), { code: GrpcStatus.UNAVAILABLE, mayHaveRun: false });
  const { port } = await startServer(context, { tls: { cert: CERTIFICATE, key: KEY } });
  const peer = await RawPeer.connect(port, false);
  peer.send(Buffer.from("this is no TLS"));
  await peer.closed();
  const client = startClient(context, port, { tls: { ca: CERTIFICATE } });
  assert.equal((await client.unary(Echo, EMPTY)).length, 0);
});

test("an incomplete plain request ends with 408, and one with trailers is served", async (context) => {
  const seen: string[] = [];
  const { port } = await startServer(context, {
    requestTimeoutMs: 60,
    onHttpRequest: (exchange) => {
      seen.push(`${exchange.body.length} ${exchange.header("X-B")}`);
      assert.throws(() => exchange.respond(200, { "x-a": "b\nc" }), TypeError);
      assert.throws(() => exchange.respond(200, { ":path": "b" }), TypeError);
      exchange.respond(200, { "x-a": "b" });
      assert.throws(() => exchange.respond(200, {}));
      exchange.write(Buffer.from("part"));
      exchange.end();
    },
  });
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  context.after(() => session.destroy());
  const slow = session.request({ ":method": "POST", ":path": "/" });
  slow.on("error", () => {});
  slow.write("beginning");
  assert.equal(
    await new Promise((resolve) => slow.on("response", (responseHeaders) => resolve(responseHeaders[":status"]))),
    408,
  );
  const withTrailers = session.request({ ":method": "POST", ":path": "/", "x-b": "c" }, { waitForTrailers: true });
  withTrailers.on("wantTrailers", () => withTrailers.sendTrailers({ "x-trailer": "1" }));
  withTrailers.end("body");
  let text = "";
  for await (const chunk of withTrailers) text += String(chunk);
  assert.equal(text, "part");
  assert.deepEqual(seen, ["4 c"]);
  // A request canceled before it is complete is never delivered.
  const canceled = session.request({ ":method": "POST", ":path": "/" });
  canceled.on("error", () => {});
  canceled.write("beginning");
  canceled.close(8);
  await new Promise((resolve) => canceled.on("close", resolve));
  assert.equal(seen.length, 1);
});

test("a server that responds before a stream has ended leaves the client idle", async (context) => {
  const { port, server } = await startServer(context);
  server.add({ ...Chat, path: "/test.Raw/Short" }, async () => {});
  const client = startClient(context, port);
  const call = client.stream(rawMethod("Short", "bidi"));
  assert.equal((await call[Symbol.asyncIterator]().next()).done, true);
  assert.equal(call.isSettled, true);
  call.end();
  await until(() => server.runningCalls === 0);
  assert.equal((await client.unary(Echo, EMPTY)).length, 0);
});

test("RST_STREAM with REFUSED_STREAM from a client is treated like any other reset", async (context) => {
  const { port, server, seen } = await startServer(context);
  const peer = await RawPeer.connect(port);
  peer.send(frame(headers, END_HEADERS, 1, peer.request("/test.Raw/Hang")), frame(data, END_STREAM, 1, grpcMessage(EMPTY)));
  await until(() => server.runningCalls === 1);
  peer.send(frame(rstStream, 0, 1, number32(Http2ErrorCode.REFUSED_STREAM)));
  await until(() => seen.cancelled === 1);
  peer.destroy();
});
