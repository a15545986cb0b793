/**
 * Tests hostile servers, which may cost the client no more than a call or a connection and a
 * bounded amount of memory.
 */
import assert from "node:assert/strict";
import { createServer } from "node:net";
import { test } from "node:test";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { HTTP2_LIMITS } from "../limits.ts";
import { Http2ErrorCode, FrameType, Http2Setting, STREAM_ID_MAX } from "../http2/protocol.ts";
import { IGNORING_LISTENER } from "../http2/connection-events.ts";
import { WriteBatcher } from "../http2/write-batcher.ts";
import { Endpoint } from "./endpoint.ts";
import { RpcError, GrpcStatus } from "./status.ts";
import { frame, grpcMessage, number32, type RawPeer } from "../test/raw-peer.ts";
import { listen, startRawServer } from "../test/raw-server.ts";
import { Chat, Echo, startClient, startServer } from "../test/server.ts";
import { until } from "../../host/test/until.ts";
import { ClientConnection } from "./client-connection.ts";

const EMPTY = new Uint8Array(0);
const { data, headers, rstStream, ping, goaway, pushPromise } = FrameType;

const HOSTILE_SERVERS: readonly (readonly [string, number, (peer: RawPeer) => Uint8Array[]])[] = [
  ["resets an idle stream", GrpcStatus.UNAVAILABLE, () => [frame(rstStream, 0, 99, number32(8))]],
  ["pushes", GrpcStatus.INTERNAL, () => [frame(pushPromise, 4, 1, number32(2))]],
  ["opens a stream", GrpcStatus.INTERNAL, (peer) => [frame(headers, 5, 2, peer.block(":status", "200"))]],
  ["sends data before headers", GrpcStatus.INTERNAL, () => [frame(data, 0, 1, [0, 0, 0, 0, 0])]],
  ["sends a malformed block", GrpcStatus.INTERNAL, () => [frame(headers, 4, 1, [0x80])]],
  ["sends an oversized frame", GrpcStatus.INTERNAL, () => [frame(data, 0, 1, new Uint8Array(20_000))]],
  ["sends a response without :status", GrpcStatus.INTERNAL, (peer) => [frame(headers, 4, 1, peer.block("x-a", "b"))]],
  [
    "sends a request as response",
    GrpcStatus.INTERNAL,
    (peer) => [frame(headers, 4, 1, peer.block(":status", "200", ":path", "/"))],
  ],
  ["ends without trailers", GrpcStatus.INTERNAL, (peer) => [responseHeaders(peer), frame(data, 1, 1, [0, 0, 0, 0, 0])]],
  [
    "ends within a message",
    GrpcStatus.INTERNAL,
    (peer) => [
      responseHeaders(peer),
      frame(data, 0, 1, [0, 0, 0, 0, 9, 1]),
      frame(headers, 5, 1, peer.block("grpc-status", "0")),
    ],
  ],
  [
    "ends without a message",
    GrpcStatus.INTERNAL,
    (peer) => [responseHeaders(peer), frame(headers, 5, 1, peer.block("grpc-status", "0"))],
  ],
  [
    "sends two messages to a unary call",
    GrpcStatus.INTERNAL,
    (peer) => [responseHeaders(peer), frame(data, 0, 1, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0])],
  ],
  [
    "responds without a status",
    GrpcStatus.UNKNOWN,
    (peer) => [responseHeaders(peer), frame(data, 0, 1, [0, 0, 0, 0, 0]), frame(headers, 5, 1, peer.block("x-a", "b"))],
  ],
  [
    "responds with HTML",
    GrpcStatus.UNKNOWN,
    (peer) => [frame(headers, 4, 1, peer.block(":status", "200", "content-type", "text/html"))],
  ],
  ["responds with 503", GrpcStatus.UNAVAILABLE, (peer) => [frame(headers, 5, 1, peer.block(":status", "503"))]],
  [
    "responds with 404 and a body",
    GrpcStatus.UNIMPLEMENTED,
    (peer) => [frame(headers, 4, 1, peer.block(":status", "404", "content-type", "text/html")), frame(data, 1, 1, [1])],
  ],
  [
    "uses an encoding that was not offered",
    GrpcStatus.INTERNAL,
    (peer) => [frame(headers, 4, 1, peer.block(":status", "200", "content-type", "application/grpc", "grpc-encoding", "br"))],
  ],
  [
    "claims a huge message",
    GrpcStatus.RESOURCE_EXHAUSTED,
    (peer) => [responseHeaders(peer), frame(data, 0, 1, [0, 0xff, 0xff, 0xff, 0xff])],
  ],
  [
    "sends huge headers",
    GrpcStatus.RESOURCE_EXHAUSTED,
    (peer) => [frame(headers, 4, 1, peer.block(":status", "200", "content-type", "application/grpc", "x-a", "~".repeat(16_300)))],
  ],
  ["sends GOAWAY with an error", GrpcStatus.UNAVAILABLE, () => [frame(goaway, 0, 0, Buffer.concat([number32(0), number32(2)]))]],
  [
    "resets the stream with ENHANCE_YOUR_CALM",
    GrpcStatus.RESOURCE_EXHAUSTED,
    () => [frame(rstStream, 0, 1, number32(Http2ErrorCode.ENHANCE_YOUR_CALM))],
  ],
  [
    "floods with pings",
    GrpcStatus.RESOURCE_EXHAUSTED,
    () => Array.from({ length: 3000 }, () => frame(ping, 0, 0, new Uint8Array(8))),
  ],
];

function responseHeaders(peer: RawPeer): Buffer {
  return frame(headers, 4, 1, peer.block(":status", "200", "content-type", "application/grpc"));
}

for (const [name, code, frames] of HOSTILE_SERVERS) {
  test(`a server that ${name} fails only that call`, async (context) => {
    let attempts = 0;
    const port = await startRawServer(context, (peer) => {
      void (async () => {
        const request = await peer.next((candidate) => candidate.type === headers);
        if (request !== undefined && ++attempts <= 4) peer.send(...frames(peer));
      })();
    });
    const client = startClient(context, port);
    await assert.rejects(client.unary(Echo, EMPTY, { timeoutMs: 5000 }), (error) => {
      assert.ok(RpcError.is(error));
      // A broken connection yields UNAVAILABLE or INTERNAL, depending on which side broke it. What
      // matters is that the call ends.
      if (code === GrpcStatus.INTERNAL)
        assert.ok(error.code === GrpcStatus.INTERNAL || error.code === GrpcStatus.UNAVAILABLE, error.message);
      else if (code === GrpcStatus.UNAVAILABLE)
        assert.ok(error.code === GrpcStatus.INTERNAL || error.code === GrpcStatus.UNAVAILABLE, error.message);
      else assert.equal(error.code, code, error.message);
      return true;
    });
    assert.equal(client.calls, 0);
  });
}

/** Calls `onStream` for each stream that the client opens. */
async function onEachStream(peer: RawPeer, onStream: (streamId: number) => void): Promise<void> {
  for (;;) {
    const request = await peer.next((candidate) => candidate.type === headers);
    if (request === undefined) return;
    onStream(request.streamId);
  }
}

/** Returns response headers and `count` messages, without ending the call. */
function unfinishedResponse(peer: RawPeer, id: number, messageBytes: number, count: number): Buffer {
  const bytes = Buffer.concat(Array.from({ length: count }, () => grpcMessage(new Uint8Array(messageBytes))));
  const frames = [frame(headers, 4, id, peer.block(":status", "200", "content-type", "application/grpc"))];
  for (let offset = 0; offset < bytes.length; offset += 16_384)
    frames.push(frame(data, 0, id, bytes.subarray(offset, offset + 16_384)));
  return Buffer.concat(frames);
}

test("unread responses count toward maxConnectionMemoryBytes and fail their call at the limit", async (context) => {
  const port = await startRawServer(context, (peer) => {
    void onEachStream(peer, (id) => peer.send(unfinishedResponse(peer, id, 50_000, 5)));
  });
  const client = startClient(context, port, { maxConnectionMemoryBytes: 200_000 });
  const call = client.stream(Chat);
  await until(() => call.isSettled);
  await assert.rejects(call[Symbol.asyncIterator]().next(), { code: GrpcStatus.RESOURCE_EXHAUSTED });
  // The memory was released, so the next call fails at the same point and no earlier.
  const reader = client.stream(Chat)[Symbol.asyncIterator]();
  assert.equal((await reader.next()).value?.length, 50_000);
});

test("unary responses also count until their status arrives", async (context) => {
  const port = await startRawServer(context, (peer) => {
    void onEachStream(peer, (id) => peer.send(unfinishedResponse(peer, id, 200_000, 1)));
  });
  const client = startClient(context, port, { maxMemoryBytes: 700_000 });
  const calls = Array.from({ length: 4 }, () => client.unary(Echo, EMPTY));
  await assert.rejects(Promise.race(calls), { code: GrpcStatus.RESOURCE_EXHAUSTED });
  assert.equal(client.calls, 3);
  for (const call of calls) call.catch(() => {});
});

test("late data for a canceled call is free up to its window size, and charged beyond that", async (context) => {
  let flood = (_messages: number): void => {};
  let sendOnStream: ((id: number) => void) | undefined;
  const port = await startRawServer(context, (peer) => {
    const small = frame(data, 0, 1, grpcMessage(new Uint8Array(0)));
    flood = (messages) => peer.socket.write(Buffer.concat(Array.from({ length: messages }, () => small)));
    void onEachStream(peer, (id) => {
      peer.send(frame(headers, 4, id, peer.block(":status", "200", "content-type", "application/grpc")));
      if (id === 1) peer.send(small);
      else sendOnStream = () => peer.send(frame(data, 0, id, grpcMessage(new Uint8Array(7))));
    });
  });
  const client = startClient(context, port, {
    limits: { streamWindowBytes: 100_000, controlFramesBurst: 100, controlFramesPerSecond: 0 },
  });
  const call = client.stream(Chat);
  const reader = call[Symbol.asyncIterator]();
  await reader.next();
  call.cancel();
  await assert.rejects(reader.next(), { code: GrpcStatus.CANCELLED });
  const other = client.stream(Chat);
  const otherReader = other[Symbol.asyncIterator]();
  await until(() => sendOnStream !== undefined);
  flood(19_000);
  sendOnStream!(3);
  assert.equal((await otherReader.next()).value?.length, 7);
  flood(2000);
  await assert.rejects(otherReader.next(), { code: GrpcStatus.RESOURCE_EXHAUSTED });
});

test("the client backs off when a server accepts and closes its connection a second time", async (context) => {
  let connections = 0;
  const onPeer = (peer: RawPeer): void => {
    connections++;
    peer.socket.end();
  };
  // No streams are allowed, so the call is never sent and is requeued each time.
  const port = await startRawServer(context, onPeer, Http2Setting.maxConcurrentStreams, 0);
  const client = startClient(context, port);
  await assert.rejects(client.unary(Echo, EMPTY), { code: GrpcStatus.UNAVAILABLE, mayHaveRun: false });
  assert.equal(connections, 2);
});

test("oversized trailers turn an OK into an error and leave an error unchanged", async (context) => {
  const port = await startRawServer(context, (peer) => {
    void onEachStream(peer, (id) => {
      peer.send(frame(headers, 4, id, peer.block(":status", "200", "content-type", "application/grpc")));
      const trailers = peer.block("grpc-status", id === 1 ? "0" : "9", "x-long", "y".repeat(2000));
      peer.send(frame(data, 0, id, grpcMessage(EMPTY)), frame(headers, 5, id, trailers));
    });
  });
  const client = startClient(context, port, { limits: { maxHeaderListBytes: 1000 } });
  await assert.rejects(client.unary(Echo, EMPTY), { code: GrpcStatus.RESOURCE_EXHAUSTED });
  await assert.rejects(client.unary(Echo, EMPTY), { code: GrpcStatus.FAILED_PRECONDITION });
});

test("a server that has started responding cannot claim that it did not process the call", async (context) => {
  const port = await startRawServer(context, (peer) => {
    void onEachStream(peer, () =>
      peer.send(responseHeaders(peer), frame(rstStream, 0, 1, number32(Http2ErrorCode.REFUSED_STREAM))),
    );
  });
  const client = startClient(context, port);
  await assert.rejects(client.unary(Echo, EMPTY), { code: GrpcStatus.UNAVAILABLE, mayHaveRun: true });
});

test("a server's reason for closing a connection appears in its calls' errors", async (context) => {
  const port = await startRawServer(context, (peer) => {
    void onEachStream(peer, (id) => {
      const reason = Buffer.from("slower, please");
      peer.send(frame(goaway, 0, 0, Buffer.concat([number32(id), number32(Http2ErrorCode.ENHANCE_YOUR_CALM), reason])));
      peer.socket.end();
    });
  });
  const client = startClient(context, port);
  await assert.rejects(client.unary(Echo, EMPTY), {
    code: GrpcStatus.UNAVAILABLE,
    message: 'received GOAWAY ENHANCE_YOUR_CALM "slower, please"',
    mayHaveRun: true,
  });
});

test("a connection that runs out of stream IDs is replaced, and closes after its last call", async (context) => {
  const { port } = await startServer(context);
  let lost = 0;
  let ended = 0;
  let onReady: () => void = () => {};
  const ready = new Promise<void>((resolve) => (onReady = resolve));
  const endpoint = new Endpoint(
    { host: "127.0.0.1", port, path: undefined, isTls: false, authority: "test" },
    {
      limits: HTTP2_LIMITS,
      batcher: new WriteBatcher(1_000_000),
      tls: undefined,
      keepsAlive: true,
      connectTimeoutMs: 5000,
      memory: new ByteBudget(1_000_000),
      maxConnectionMemoryBytes: 1_000_000,
    },
  );
  const connection: ClientConnection = new ClientConnection(endpoint.address, endpoint.settings, {
    onReady,
    onGoaway: () => endpoint.detach(connection) && lost++,
    onCapacity() {},
    onEnd: (error) => (error === undefined ? ended++ : assert.fail(error)),
  });
  await ready;
  endpoint.attach(connection);
  connection.http2.lastStreamId = STREAM_ID_MAX - 6;
  let responses = 0;
  const listener = { ...IGNORING_LISTENER, onHeaders: (_block: unknown, end: boolean) => void (responses += end ? 1 : 0) };
  for (const isLast of [false, true]) {
    assert.deepEqual([connection.hasCapacity, lost], [true, 0]);
    const stream = connection.http2.openStream(listener);
    stream.sendHeaders(connection.getHeaderTemplate("/test.Raw/Echo"), undefined, false);
    stream.write(grpcMessage(EMPTY));
    stream.end();
    assert.deepEqual([connection.hasCapacity, lost], isLast ? [false, 1] : [true, 0]);
  }
  await until(() => responses === 2 && ended === 1);
  assert.equal(endpoint.connection, undefined);
});

test("a connection fails after connectTimeoutMs if the server sends nothing", async (context) => {
  const silent = createServer();
  const port = await listen(context, silent);
  const sockets: { destroy(): void }[] = [];
  silent.on("connection", (socket) => sockets.push(socket));
  const client = startClient(context, port, { connectTimeoutMs: 60 });
  await assert.rejects(client.unary(Echo, EMPTY), { name: "RpcError", code: 14, mayHaveRun: false });
  for (const socket of sockets) socket.destroy();
});
