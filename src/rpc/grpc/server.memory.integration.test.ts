/**
 * Tests how much memory clients can make a server hold. Every byte is accounted for, and at the
 * limit the call fails rather than the server.
 */
import assert from "node:assert/strict";
import type { Socket } from "node:net";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { CLIENT_PREFACE, Http2ErrorCode, FrameType, Http2Setting } from "../http2/protocol.ts";
import { frame, grpcMessage, number32, RawPeer, settingsPayload } from "../test/raw-peer.ts";
import { SlowSocket } from "../test/slow-socket.ts";
import { Echo, startServer } from "../test/server.ts";
import { until } from "../../host/test/until.ts";

const { data, headers, rstStream, settings } = FrameType;
const END_STREAM = 1;
const END_HEADERS = 4;
const EMPTY = new Uint8Array(0);

function openStream(peer: RawPeer, method: string, id = 1): Buffer {
  return frame(headers, END_HEADERS, id, peer.request(`/test.Raw/${method}`));
}

test("a handler that ignores backpressure has its call fail at maxSendQueueBytes", async (context) => {
  const { port, server } = await startServer(context, { limits: { maxSendQueueBytes: 1_000_000 } });
  let sentCount = 0;
  server.add({ ...Echo, path: "/test.Raw/Careless", kind: "serverStream" }, async (_request, call) => {
    while (!call.isCancelled) {
      call.send(new Uint8Array(10_000));
      sentCount++;
    }
  });
  const peer = await RawPeer.connect(port);
  peer.send(frame(settings, 0, 0, settingsPayload(Http2Setting.initialWindowSize, 0)));
  peer.send(openStream(peer, "Careless"), frame(data, END_STREAM, 1, grpcMessage(EMPTY)));
  assert.equal(await peer.resetCode(1), Http2ErrorCode.ENHANCE_YOUR_CALM);
  assert.ok(sentCount > 90 && sentCount < 120, String(sentCount));
  peer.destroy();
});

test("a method is told of each unary response that exceeds the send queue, and of no other", async (context) => {
  const { port, server } = await startServer(context, { limits: { maxSendQueueBytes: 1_000_000 } });
  const [queued, rejected] = [new Uint8Array(2_000_000), new Uint8Array(100_000)];
  const responses = [queued, rejected];
  const dropped: Uint8Array[] = [];
  server.add({ ...Echo, path: "/test.Raw/Large", onDropped: (response) => dropped.push(response) }, () => responses.shift()!);
  const peer = await RawPeer.connect(port);
  peer.send(frame(settings, 0, 0, settingsPayload(Http2Setting.initialWindowSize, 0)));
  for (const id of [1, 3]) peer.send(openStream(peer, "Large", id), frame(data, END_STREAM, id, grpcMessage(EMPTY)));
  assert.equal(await peer.resetCode(3), Http2ErrorCode.ENHANCE_YOUR_CALM);
  assert.ok(dropped.length === 1 && dropped[0] === rejected);
  peer.destroy();
});

test("a message above maxMessageBytes fails its call as soon as its length is read", async (context) => {
  const { port } = await startServer(context, { maxMessageBytes: 1000 });
  const peer = await RawPeer.connect(port);
  peer.send(openStream(peer, "Echo"), frame(data, 0, 1, Buffer.from([0, 0, 0, 3, 0xe9])));
  const block = await peer.headers(1);
  assert.equal(block?.get("grpc-status"), "8");
  assert.equal(block.get("grpc-message"), "grpc: received message larger than max (1001 vs. 1000)");
  peer.destroy();
});

test("memory is allocated for received bytes rather than the declared length, and is limited (maxConnectionMemoryBytes)", async (context) => {
  const { port, server } = await startServer(context, { maxConnectionMemoryBytes: 70_000 });
  const peer = await RawPeer.connect(port);
  const partialMessage = Buffer.concat([Buffer.from([0, 0, 0x30, 0, 0]), Buffer.alloc(10)]);
  for (let id = 1; id <= 19; id += 2) peer.send(openStream(peer, "Count", id));
  assert.equal(await peer.sync(), true);
  const openBytes = server.memoryBytes;
  for (let id = 1; id <= 19; id += 2) peer.send(frame(data, 0, id, partialMessage));
  assert.equal(await peer.sync(), true);
  assert.equal(server.memoryBytes, openBytes + 10 * 4096);
  // Three streams' buffers can grow, but not the fourth's.
  for (let id = 1; id <= 7; id += 2) peer.send(frame(data, 0, id, Buffer.alloc(9000)));
  assert.equal((await peer.headers(7))?.get("grpc-status"), "8");
  assert.ok(server.memoryBytes <= 70_000);
  peer.destroy();
  await until(() => server.memoryBytes === 0);
});

test("incomplete messages are limited across all connections (maxMemoryBytes)", async (context) => {
  const { port, server } = await startServer(context, { maxMemoryBytes: 12_000 });
  const partialMessage = Buffer.concat([Buffer.from([0, 0, 0x30, 0, 0]), Buffer.alloc(10)]);
  const peers = await Promise.all([1, 2, 3].map(() => RawPeer.connect(port)));
  for (const peer of peers) {
    peer.send(openStream(peer, "Count"), frame(data, 0, 1, partialMessage));
    if (peer !== peers[2]) assert.equal(await peer.sync(), true);
  }
  assert.equal((await peers[2]!.headers(1))?.get("grpc-status"), "8");
  for (const peer of peers) peer.destroy();
  await until(() => server.memoryBytes === 0);
});

test("a gzip bomb fails its call at the message limit", async (context) => {
  const { port } = await startServer(context, { maxMessageBytes: 100_000 });
  const peer = await RawPeer.connect(port);
  const bomb = gzipSync(Buffer.alloc(50_000_000));
  assert.ok(bomb.length < 100_000);
  const message = grpcMessage(bomb, 1);
  peer.send(frame(headers, END_HEADERS, 1, peer.request("/test.Raw/Echo", "grpc-encoding", "gzip")));
  for (let offset = 0; offset < message.length; offset += 10_000)
    peer.send(frame(data, 0, 1, message.subarray(offset, offset + 10_000)));
  assert.equal((await peer.headers(1))?.get("grpc-status"), "8");
  peer.destroy();
});

test("the headers of open calls count toward maxConnectionMemoryBytes", async (context) => {
  const { port, server } = await startServer(context, { maxConnectionMemoryBytes: 100_000 });
  const peer = await RawPeer.connect(port);
  const openLarge = (id: number): Buffer =>
    frame(headers, END_HEADERS, id, peer.request("/test.Raw/Ignore", "x-large", "y".repeat(10_000)));
  for (let id = 1; id <= 19; id += 2) peer.send(openLarge(id));
  assert.equal((await peer.headers(19))?.get("grpc-status"), "8");
  assert.equal(server.runningCalls, 8);
  // A canceled call counts until its handler finishes.
  for (let id = 1; id <= 15; id += 2) peer.send(frame(rstStream, 0, id, number32(8)));
  await until(() => server.memoryBytes === 0 && server.runningCalls === 0);
  peer.destroy();
});

test("empty messages count while they are queued", async (context) => {
  const { port, server } = await startServer(context, { maxConnectionMemoryBytes: 50_000 });
  const peer = await RawPeer.connect(port);
  peer.send(openStream(peer, "Ignore"), frame(data, 0, 1, Buffer.alloc(5000)));
  assert.equal((await peer.headers(1))?.get("grpc-status"), "8");
  assert.deepEqual([server.memoryBytes, server.runningCalls], [0, 0]);
  peer.destroy();
});

test("unread responses are limited across all connections (maxSendMemoryBytes)", async (context) => {
  const limits = { maxOutputBytes: 10_000_000, outputBytesHigh: 50_000, controlFramesBurst: 1_000_000 };
  const { server } = await startServer(context, { limits, maxSendMemoryBytes: 250_000, requestTimeoutMs: 20 });
  const pings = Buffer.concat(Array.from({ length: 5000 }, () => frame(FrameType.ping, 0, 0, new Uint8Array(8))));
  const sockets = [1, 2, 3, 4].map(() => new SlowSocket());
  for (const [i, socket] of sockets.entries()) {
    server.accept(socket as unknown as Socket);
    // Three connections with 85,000 queued bytes each exceed the limit, so one is destroyed. The
    // fourth has almost none.
    socket.push(Buffer.concat([CLIENT_PREFACE, frame(settings, 0, 0), frame(settings, 1, 0), ...(i === 3 ? [] : [pings])]));
  }
  await until(() => server.connections === 3);
  assert.equal(sockets[3]!.destroyed, false);
  assert.equal(sockets.filter((socket) => socket.destroyed).length, 1);
});
