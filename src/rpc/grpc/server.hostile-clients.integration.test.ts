/**
 * Tests hostile clients. Each limit must close their connection, while memory stays bounded and
 * other clients are served.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { Http2ErrorCode, FrameType, Http2Setting, CLIENT_PREFACE, errorCodeName } from "../http2/protocol.ts";
import type { RpcServerOptions } from "./server.ts";
import { frame, grpcMessage, number32, RawPeer, settingsPayload } from "../test/raw-peer.ts";
import { Echo, startClient, startServer } from "../test/server.ts";
import { until } from "../../host/test/until.ts";

const { data, headers, priority, rstStream, settings, ping, windowUpdate, continuation } = FrameType;
const END_STREAM = 1;
const END_HEADERS = 4;
const EMPTY = new Uint8Array(0);
const LARGE = new Uint8Array(16_000);

/** Repeatedly sends bytes until the connection closes, at most `times` times. Returns the GOAWAY code. */
async function flood(peer: RawPeer, times: number, createChunk: (i: number) => Uint8Array): Promise<number | "closed"> {
  for (let i = 0; i < times && !peer.isClosed; i++) {
    const canWriteMore = peer.socket.write(createChunk(i));
    if (!canWriteMore)
      await new Promise<void>((resolve) => (peer.socket.once("drain", resolve), peer.socket.once("close", resolve)));
  }
  return peer.goawayCode();
}

const FLOODS: readonly (readonly [string, (peer: RawPeer, i: number) => Uint8Array])[] = [
  ["PINGs", () => frame(ping, 0, 0, new Uint8Array(8))],
  ["acknowledgements of PINGs that were never sent", () => frame(ping, 1, 0, new Uint8Array(8))],
  ["SETTINGS", () => frame(settings, 0, 0, settingsPayload(Http2Setting.initialWindowSize, 1000))],
  ["empty SETTINGS", () => frame(settings, 0, 0)],
  ["acknowledgements of SETTINGS", () => frame(settings, 1, 0)],
  ["PRIORITY", () => frame(priority, 0, 1, new Uint8Array(5))],
  ["frames of an unknown type", () => frame(0x99, 0, 0)],
  ["WINDOW_UPDATEs", () => frame(windowUpdate, 0, 0, number32(1))],
  ["empty DATA", (peer, i) => (i === 0 ? openStream(peer, "Count") : frame(data, 0, 1))],
  [
    "DATA that is all padding",
    (peer, i) => (i === 0 ? openStream(peer, "Count") : frame(data, 8, 1, Buffer.alloc(256, 255).fill(255, 0, 1))),
  ],
  [
    "DATA for a stream that was reset",
    (peer, i) =>
      // The first frame is free because the stream's window allowed it before the reset.
      i === 0
        ? Buffer.concat([openStream(peer, "Count"), frame(headers, END_HEADERS, 1, peer.block("a", "b"))])
        : frame(data, 0, 1, LARGE),
  ],
  [
    "RST_STREAM for a closed stream",
    (peer, i) => (i === 0 ? Buffer.concat([openStream(peer, "Nothing")]) : frame(rstStream, 0, 1, number32(8))),
  ],
];

function openStream(peer: RawPeer, method: string, id = 1): Buffer {
  return frame(headers, END_HEADERS, id, peer.request(`/test.Raw/${method}`));
}

for (const [name, createChunk] of FLOODS) {
  test(`a flood of ${name} ends with ENHANCE_YOUR_CALM after controlFramesBurst`, async (context) => {
    const { port, server } = await startServer(context, { limits: { controlFramesBurst: 100, controlFramesPerSecond: 0 } });
    const peer = await RawPeer.connect(port);
    assert.equal(await flood(peer, 300, (i) => createChunk(peer, i)), Http2ErrorCode.ENHANCE_YOUR_CALM);
    await until(() => server.connections === 0 && server.runningCalls === 0);
  });
}

test("useful work earns control frame budget, so a peer can acknowledge every message indefinitely", async (context) => {
  const { port } = await startServer(context, { limits: { controlFramesBurst: 20, controlFramesPerSecond: 0 } });
  const peer = await RawPeer.connect(port);
  const message = grpcMessage(Buffer.alloc(100));
  for (let id = 1; id < 400; id += 2) {
    peer.send(openStream(peer, "Echo", id), frame(data, END_STREAM, id, message));
    assert.ok((await peer.next((candidate) => candidate.type === data)) !== undefined);
    peer.send(frame(windowUpdate, 0, 0, number32(105)), frame(ping, 0, 0, new Uint8Array(8)));
  }
  peer.destroy();
});

test("rapid reset ends with ENHANCE_YOUR_CALM after resetsBurst, and running handlers stay bounded", async (context) => {
  const { port, server } = await startServer(context, {
    limits: { resetsBurst: 200, resetsPerSecond: 0, maxConcurrentStreams: 10 },
  });
  let maxRunning = 0;
  server.add({ ...Echo, path: "/test.Raw/Stubborn" }, () => {
    maxRunning = Math.max(maxRunning, server.runningCalls);
    return new Promise(() => {});
  });
  const peer = await RawPeer.connect(port);
  const code = await flood(peer, 1000, (i) => {
    const id = i * 2 + 1;
    return Buffer.concat([
      openStream(peer, "Stubborn", id),
      frame(data, END_STREAM, id, grpcMessage(EMPTY)),
      frame(rstStream, 0, id, number32(8)),
    ]);
  });
  assert.equal(code, Http2ErrorCode.ENHANCE_YOUR_CALM);
  assert.equal(maxRunning, 20);
});

test("canceling a call that has a response is free, and a dropped connection is reported", async (context) => {
  const dropped: string[] = [];
  const { port } = await startServer(context, {
    limits: { resetsBurst: 5, resetsPerSecond: 0 },
    onConnectionDropped: (address, reason) => dropped.push(`${address} ${reason}`),
  });
  const peer = await RawPeer.connect(port);
  const cancel = (id: number): Uint8Array => frame(rstStream, 0, id, number32(Http2ErrorCode.CANCEL));
  for (let id = 1; id < 100; id += 2) {
    peer.send(openStream(peer, "Chat", id), frame(data, 0, id, grpcMessage(EMPTY)));
    assert.ok(await peer.next(({ type, streamId }) => type === data && streamId === id), `stream ${id} has no response`);
    peer.send(cancel(id));
  }
  assert.deepEqual(dropped, []);
  await flood(peer, 10, (i) => Buffer.concat([openStream(peer, "Chat", 101 + 2 * i), cancel(101 + 2 * i)]));
  assert.deepEqual(dropped, ["127.0.0.1 ENHANCE_YOUR_CALM: too many stream resets"]);
});

test("resets that the peer provokes count like its own", async (context) => {
  const { port } = await startServer(context, { limits: { resetsBurst: 100, resetsPerSecond: 0 } });
  const peer = await RawPeer.connect(port);
  const code = await flood(peer, 1000, (i) => frame(headers, END_HEADERS | END_STREAM, i * 2 + 1, peer.block(":method", "GET")));
  assert.equal(code, Http2ErrorCode.ENHANCE_YOUR_CALM);
});

test("a CONTINUATION flood ends with ENHANCE_YOUR_CALM after maxContinuationFrames", async (context) => {
  const { port } = await startServer(context, { limits: { maxContinuationFrames: 5, frameTimeoutMs: 600_000 } });
  const peer = await RawPeer.connect(port);
  assert.equal(await flood(peer, 100, (i) => frame(i === 0 ? headers : continuation, 0, 1)), Http2ErrorCode.ENHANCE_YOUR_CALM);
});

test("a header block above maxHeaderBlockBytes ends with ENHANCE_YOUR_CALM before it is decoded", async (context) => {
  const { port } = await startServer(context, { limits: { maxHeaderBlockBytes: 20_000, frameTimeoutMs: 600_000 } });
  const peer = await RawPeer.connect(port);
  const code = await flood(peer, 100, (i) => frame(i === 0 ? headers : continuation, 0, 1, Buffer.alloc(10_000, 0x82)));
  assert.equal(code, Http2ErrorCode.ENHANCE_YOUR_CALM);
});

test("an HPACK bomb fails its call and uses no more memory than the header list limit", async (context) => {
  const { port, server } = await startServer(context);
  const peer = await RawPeer.connect(port);
  const entry = Buffer.concat([Buffer.from([0x40, 1, 0x61, 0x7f, 0x81, 0x1e]), Buffer.alloc(4000, 0x62)]);
  const bomb = Buffer.concat([peer.request("/test.Raw/Echo"), entry, Buffer.alloc(12_000, 0xbe)]);
  const heapBefore = process.memoryUsage().heapUsed;
  peer.send(frame(headers, END_HEADERS, 1, bomb.subarray(0, 16_384)));
  const block = await peer.headers(1);
  assert.equal(block?.get("grpc-status"), "8");
  assert.ok(process.memoryUsage().heapUsed - heapBefore < 30_000_000);
  assert.equal(await peer.sync(), true);
  assert.equal(server.runningCalls, 0);
  peer.destroy();
});

test("headers above maxHeaderListBytes fail their call, and the connection stays open", async (context) => {
  const { port } = await startServer(context, { limits: { maxHeaderListBytes: 1000 } });
  const peer = await RawPeer.connect(port);
  peer.send(frame(headers, END_HEADERS, 1, peer.request("/test.Raw/Echo", "x-long", "y".repeat(2000))));
  assert.equal((await peer.headers(1))?.get("grpc-status"), "8");
  // Here, truncation leaves no request to respond to.
  peer.send(frame(headers, END_HEADERS, 3, peer.block("x-long", "y".repeat(2000), ":path", "/")));
  assert.equal(await peer.resetCode(3), Http2ErrorCode.ENHANCE_YOUR_CALM);
  assert.equal(await peer.sync(), true);
  peer.destroy();
});

const STALLED_PEERS: readonly (readonly [
  string,
  number | "closed",
  RpcServerOptions["limits"],
  (peer: RawPeer) => Uint8Array[],
  boolean,
])[] = [
  ["sends nothing (handshakeTimeoutMs)", "closed", { handshakeTimeoutMs: 60 }, () => [], false],
  [
    "sends half a preface (handshakeTimeoutMs)",
    "closed",
    { handshakeTimeoutMs: 60 },
    () => [CLIENT_PREFACE.subarray(0, 10)],
    false,
  ],
  [
    "sends no SETTINGS (handshakeTimeoutMs)",
    Http2ErrorCode.SETTINGS_TIMEOUT,
    { handshakeTimeoutMs: 60 },
    () => [CLIENT_PREFACE],
    false,
  ],
  [
    "never acknowledges our SETTINGS (handshakeTimeoutMs)",
    Http2ErrorCode.SETTINGS_TIMEOUT,
    { handshakeTimeoutMs: 60 },
    () => [CLIENT_PREFACE, frame(settings, 0, 0)],
    false,
  ],
  [
    "sends half a frame (frameTimeoutMs)",
    Http2ErrorCode.ENHANCE_YOUR_CALM,
    { frameTimeoutMs: 60 },
    (peer) => [openStream(peer, "Count"), frame(data, 0, 1, Buffer.alloc(50)).subarray(0, 20)],
    true,
  ],
  [
    "sends half a frame header (frameTimeoutMs)",
    Http2ErrorCode.ENHANCE_YOUR_CALM,
    { frameTimeoutMs: 60 },
    () => [Buffer.alloc(4)],
    true,
  ],
  [
    "never ends a header block (frameTimeoutMs)",
    Http2ErrorCode.ENHANCE_YOUR_CALM,
    { frameTimeoutMs: 60 },
    () => [frame(headers, 0, 1, [0x82])],
    true,
  ],
  [
    "never acknowledges a ping (keepaliveTimeMs, keepAliveTimeoutMs)",
    "closed",
    { keepaliveTimeMs: 60, keepAliveTimeoutMs: 60 },
    () => [],
    true,
  ],
];

for (const [name, code, limits, chunks, sendsPreface] of STALLED_PEERS) {
  test(`a peer that ${name} ends with ${typeof code === "number" ? errorCodeName(code) : "a closed connection"}`, async (context) => {
    const { port, server } = await startServer(context, { limits: limits! });
    const peer = await RawPeer.connect(port, sendsPreface);
    for (const chunk of chunks(peer)) peer.send(chunk);
    assert.equal(await peer.goawayCode(), code);
    peer.destroy();
    await until(() => server.connections === 0 && server.runningCalls === 0);
  });
}

test("a half-open connection is detected even if it has open calls", async (context) => {
  const { port, server, seen } = await startServer(context, { limits: { keepaliveTimeMs: 50, keepAliveTimeoutMs: 50 } });
  const peer = await RawPeer.connect(port);
  peer.send(openStream(peer, "Hang"), frame(data, END_STREAM, 1, grpcMessage(EMPTY)));
  await until(() => server.runningCalls === 1);
  await until(() => seen.cancelled === 1 && server.connections === 0);
  peer.destroy();
});

test("a peer that acknowledges pings stays connected even if it sends nothing else", async (context) => {
  const { port, server } = await startServer(context, { limits: { keepaliveTimeMs: 30, keepAliveTimeoutMs: 5000 } });
  const peer = await RawPeer.connect(port);
  for (let i = 0; i < 4; i++) {
    const pingFrame = await peer.next((candidate) => candidate.type === ping);
    peer.send(frame(ping, 1, 0, pingFrame!.payload));
  }
  assert.equal(server.connections, 1);
  peer.destroy();
});

test("a trickling request fails after requestTimeoutMs, whatever else its connection does", async (context) => {
  const { port, server } = await startServer(context, { requestTimeoutMs: 80 });
  const peer = await RawPeer.connect(port);
  peer.send(openStream(peer, "Echo"), frame(data, 0, 1, grpcMessage(new Uint8Array(1000)).subarray(0, 10)));
  peer.send(openStream(peer, "Count", 3), frame(data, 0, 3, grpcMessage(new Uint8Array(1000)).subarray(0, 10)));
  // A request stream may pause between messages.
  peer.send(openStream(peer, "Count", 5), frame(data, 0, 5, grpcMessage(new Uint8Array(10))));
  let isDone = false;
  const trickle = (): void => {
    if (isDone) return;
    peer.socket.write(Buffer.concat([frame(data, 0, 1, [1]), frame(data, 0, 3, [1])]));
    setTimeout(trickle, 10);
  };
  trickle();
  // No response headers were sent for either call, so each gets only a status.
  const firstStatus = await peer.headers(1);
  isDone = true;
  assert.equal(firstStatus?.get("grpc-status"), "4");
  await until(() => server.runningCalls === 1);
  peer.destroy();
});

test("a slow reader stalls only its own streams and is then disconnected (writeTimeoutMs)", async (context) => {
  const { port, server } = await startServer(context, { limits: { writeTimeoutMs: 200 } });
  let sentBytes = 0;
  server.add({ ...Echo, path: "/test.Raw/Endless", kind: "serverStream" }, async (_request, call) => {
    for (;;) {
      sentBytes += 10_000;
      if (!call.send(new Uint8Array(10_000))) await call.writable();
    }
  });
  const peer = await RawPeer.connect(port);
  peer.socket.pause();
  peer.send(
    frame(settings, 0, 0, settingsPayload(Http2Setting.initialWindowSize, 0x7fff_ffff)),
    frame(windowUpdate, 0, 0, number32(0x7fff_0000)),
  );
  peer.send(openStream(peer, "Endless"), frame(data, END_STREAM, 1, grpcMessage(EMPTY)));
  await until(() => sentBytes > 0);
  const client = startClient(context, port);
  assert.equal((await client.unary(Echo, Buffer.from("hi"))).length, 2);
  await until(() => server.runningCalls === 0);
  // Slightly more than the OS buffers. The windows would have allowed two gigabytes.
  assert.ok(sentBytes < 30_000_000, String(sentBytes));
  assert.equal(server.connections, 1);
  peer.destroy();
});

test("a peer that grants no window loses its stream after windowTimeoutMs, but not its connection", async (context) => {
  const { port } = await startServer(context, { limits: { windowTimeoutMs: 80 } });
  const peer = await RawPeer.connect(port);
  peer.send(frame(settings, 0, 0, settingsPayload(Http2Setting.initialWindowSize, 0)));
  peer.send(openStream(peer, "Echo"), frame(data, END_STREAM, 1, grpcMessage(Buffer.alloc(100))));
  assert.equal(await peer.resetCode(1), Http2ErrorCode.CANCEL);
  assert.equal(await peer.sync(), true);
  peer.destroy();
});

test("a peer cannot earn budget from the frames that its one-byte windows cause", async (context) => {
  const { port } = await startServer(context, { limits: { controlFramesBurst: 100, controlFramesPerSecond: 0 } });
  const peer = await RawPeer.connect(port);
  peer.send(frame(settings, 0, 0, settingsPayload(Http2Setting.initialWindowSize, 0)));
  peer.send(openStream(peer, "Echo"), frame(data, END_STREAM, 1, grpcMessage(Buffer.alloc(3000))));
  assert.equal(await flood(peer, 1000, () => frame(windowUpdate, 0, 1, number32(1))), Http2ErrorCode.ENHANCE_YOUR_CALM);
});

test("the server stops reading from a peer that triggers many responses without reading them (maxOutputBytes)", async (context) => {
  const limits = { controlFramesBurst: 100_000_000, maxOutputBytes: 100_000, outputBytesHigh: 50_000, writeTimeoutMs: 300 };
  const { port, server } = await startServer(context, { limits });
  const peer = await RawPeer.connect(port);
  peer.socket.pause();
  const pings = Buffer.concat(Array.from({ length: 1000 }, () => frame(ping, 0, 0, new Uint8Array(8))));
  // Write until both sides' buffers are full. The server then stops reading because it cannot write
  // its responses.
  let isStuck = false;
  while (!isStuck && !peer.isClosed) {
    isStuck = !peer.socket.write(pings) && peer.socket.writableLength > 5_000_000;
    if (!isStuck) await new Promise((resolve) => setImmediate(resolve));
  }
  assert.equal(isStuck, true);
  await until(() => server.connections === 0);
  peer.destroy();
});

test("calls beyond maxCalls fail with RESOURCE_EXHAUSTED", async (context) => {
  const { port, server } = await startServer(context, { maxCalls: 2 });
  const peer = await RawPeer.connect(port);
  for (const id of [1, 3]) peer.send(openStream(peer, "Hang", id), frame(data, END_STREAM, id, grpcMessage(EMPTY)));
  await until(() => server.runningCalls === 2);
  peer.send(openStream(peer, "Hang", 5), frame(data, END_STREAM, 5, grpcMessage(EMPTY)));
  assert.equal((await peer.headers(5))?.get("grpc-status"), "8");
  peer.destroy();
});

test("a peer that vanishes at any point leaks no memory", async (context) => {
  const { port, server } = await startServer(context);
  const traffic = (peer: RawPeer): Buffer =>
    Buffer.concat([
      openStream(peer, "Count"),
      frame(data, 0, 1, grpcMessage(Buffer.alloc(100))),
      openStream(peer, "Hang", 3),
      frame(data, END_STREAM, 3, grpcMessage(EMPTY)),
    ]);
  const peers: RawPeer[] = [];
  const length = traffic(await RawPeer.connect(port)).length;
  for (let cut = 1; cut < length; cut += 7) {
    const peer = await RawPeer.connect(port);
    peer.send(traffic(peer).subarray(0, cut));
    peers.push(peer);
  }
  for (const peer of peers) peer.socket.resetAndDestroy();
  await until(() => server.runningCalls === 0 && server.memoryBytes === 0 && server.connections <= 1);
});

test("a call counts as a reset if the client violates the gRPC protocol while its handler runs", async (context) => {
  const { port, server } = await startServer(context, { limits: { resetsBurst: 50, resetsPerSecond: 0 } });
  let maxRunning = 0;
  server.add({ ...Echo, path: "/test.Raw/StubbornStream", kind: "bidi" }, () => {
    maxRunning = Math.max(maxRunning, server.runningCalls);
    return new Promise(() => {});
  });
  const peer = await RawPeer.connect(port);
  const code = await flood(peer, 1000, (i) =>
    Buffer.concat([openStream(peer, "StubbornStream", i * 2 + 1), frame(data, END_STREAM, i * 2 + 1, [9, 0, 0, 0, 0])]),
  );
  assert.equal(code, Http2ErrorCode.ENHANCE_YOUR_CALM);
  assert.ok(maxRunning <= 51, String(maxRunning));
});

test("messages with an extreme compression ratio end with ENHANCE_YOUR_CALM, but merely high ratios do not", async (context) => {
  const { port, server } = await startServer(context, { limits: { controlFramesBurst: 40, controlFramesPerSecond: 0 } });
  for (const [bytes, times] of [
    [271_828, 100],
    [4_000_000, 4],
    // These messages exceed the limit. Each fails its call and is also charged.
    [6_000_000, 4],
  ] as const) {
    const peer = await RawPeer.connect(port);
    const message = grpcMessage(gzipSync(Buffer.alloc(bytes)), 1);
    for (let i = 0; i < times; i++) {
      const id = bytes === 6_000_000 ? i * 2 + 1 : 1;
      if (i === 0 || id > 1) peer.send(frame(headers, END_HEADERS, id, peer.request("/test.Raw/Count", "grpc-encoding", "gzip")));
      peer.send(frame(data, 0, id, message));
    }
    if (times === 4) {
      assert.equal(await peer.goawayCode(), Http2ErrorCode.ENHANCE_YOUR_CALM);
    } else {
      peer.send(frame(data, END_STREAM, 1));
      assert.equal((await peer.headers(1))?.get(":status"), "200");
      assert.equal((await peer.headers(1))?.get("grpc-status"), "0");
    }
    peer.destroy();
  }
  await until(() => server.connections === 0 && server.memoryBytes === 0);
});
