/** Tests flow control in both directions (RFC 9113, sections 5.2 and 6.9). */
import assert from "node:assert/strict";
import { test } from "node:test";
import { frame, grpcMessage, number32, RawPeer, settingsPayload } from "../test/raw-peer.ts";
import { Chat, startServer } from "../test/server.ts";
import { Http2ErrorCode, FrameType, Http2Setting } from "./protocol.ts";

const { data, headers, rstStream, settings, windowUpdate } = FrameType;
const END_STREAM = 1;
const END_HEADERS = 4;

test("data waits for the stream and connection windows, and is split to fit them (5.2)", async (context) => {
  const { port } = await startServer(context);
  const peer = await RawPeer.connect(port);
  peer.send(frame(settings, 0, 0, settingsPayload(Http2Setting.initialWindowSize, 10)));
  const message = grpcMessage(Buffer.alloc(40, 7));
  peer.send(frame(headers, END_HEADERS, 1, peer.request("/test.Raw/Echo")), frame(data, END_STREAM, 1, message));
  const lengths: number[] = [];
  const first = await peer.next((candidate) => candidate.type === data);
  lengths.push(first!.payload.length);
  assert.equal(await peer.sync(), true);
  peer.send(frame(windowUpdate, 0, 1, number32(20)));
  lengths.push((await peer.next((candidate) => candidate.type === data))!.payload.length);
  // A change to the initial window size also applies to open streams, even if it shrinks their
  // windows.
  peer.send(frame(settings, 0, 0, settingsPayload(Http2Setting.initialWindowSize, 0)), frame(windowUpdate, 0, 1, number32(10)));
  assert.equal(await peer.sync(), true);
  peer.send(frame(windowUpdate, 0, 1, number32(1000)));
  const last = await peer.next((candidate) => candidate.type === data);
  lengths.push(last!.payload.length);
  assert.deepEqual(lengths, [10, 20, 15]);
  const trailers = await peer.headers(1);
  assert.equal(trailers?.get("grpc-status"), "0");
  peer.destroy();
});

test("small messages also respect the connection window, however large the stream windows are (5.2)", async (context) => {
  const { port } = await startServer(context);
  const peer = await RawPeer.connect(port);
  peer.send(frame(settings, 0, 0, settingsPayload(Http2Setting.initialWindowSize, 0x7fff_ffff)));
  const request = Buffer.alloc(64);
  request.writeUInt32BE(5000);
  for (const id of [1, 3])
    peer.send(
      frame(headers, END_HEADERS, id, peer.request("/test.Raw/Flood")),
      frame(data, END_STREAM, id, grpcMessage(request)),
    );
  const total = 2 * 5000 * 69;
  let window = 65_535;
  let received = 0;
  while (received < total) {
    const dataFrame = await peer.next((candidate) => candidate.type === data);
    assert.ok(dataFrame !== undefined);
    received += dataFrame.payload.length;
    window -= dataFrame.payload.length;
    assert.ok(window >= 0);
    if (window > 0 || received === total) continue;
    assert.equal(await peer.sync(), true);
    peer.send(frame(windowUpdate, 0, 0, number32(20_000)));
    window = 20_000;
  }
  peer.destroy();
});

test("messages sent alternately on two streams in one event-loop iteration do not mix", async (context) => {
  const { port, server } = await startServer(context);
  const openCalls: { send(message: Uint8Array): boolean; end(): void }[] = [];
  server.add({ ...Chat, path: "/test.Raw/Both" }, (call) => {
    openCalls.push(call);
    if (openCalls.length < 2) return;
    for (let i = 0; i < 2; i++) for (const stream of openCalls) stream.send(Buffer.alloc(10, i));
    // This is where messages could mix, because the headers have been sent and nothing separates
    // the messages.
    for (let i = 2; i < 50; i++)
      for (const [index, stream] of openCalls.entries())
        for (let j = 0; j <= index; j++) stream.send(Buffer.alloc(10 + i, index * 100 + i));
    for (const stream of openCalls) stream.end();
  });
  const peer = await RawPeer.connect(port);
  for (const id of [1, 3]) peer.send(frame(headers, END_HEADERS, id, peer.request("/test.Raw/Both")));
  const payloads = new Map<number, Buffer[]>([
    [1, []],
    [3, []],
  ]);
  for (let endedStreams = 0; endedStreams < 2;) {
    const nextFrame = await peer.next((candidate) => candidate.type === data || candidate.type === headers);
    assert.ok(nextFrame !== undefined);
    if (nextFrame.type === data) payloads.get(nextFrame.streamId)!.push(nextFrame.payload);
    else if ((nextFrame.flags & END_STREAM) !== 0) endedStreams++;
  }
  for (const [index, id] of [1, 3].entries()) {
    const expected = [grpcMessage(Buffer.alloc(10, 0)), grpcMessage(Buffer.alloc(10, 1))];
    for (let i = 2; i < 50; i++)
      for (let j = 0; j <= index; j++) expected.push(grpcMessage(Buffer.alloc(10 + i, index * 100 + i)));
    assert.deepEqual(Buffer.concat(payloads.get(id)!), Buffer.concat(expected));
  }
  peer.destroy();
});

test("exceeding the stream window resets the stream (6.9.1)", async (context) => {
  const { port } = await startServer(context, { limits: { streamWindowBytes: 70_000 } });
  const peer = await RawPeer.connect(port);
  const message = grpcMessage(new Uint8Array(15_995));
  peer.send(frame(headers, END_HEADERS, 1, peer.request("/test.Raw/Ignore")));
  for (let i = 0; i < 4; i++) peer.send(frame(data, 0, 1, message));
  assert.equal(await peer.sync(), true);
  peer.send(frame(data, 0, 1, message));
  assert.equal(await peer.resetCode(1), Http2ErrorCode.FLOW_CONTROL_ERROR);
  assert.equal(await peer.sync(), true);
  peer.destroy();
});

test("exceeding the connection window closes the connection (6.9.1)", async (context) => {
  const { port } = await startServer(context, {
    limits: { streamWindowBytes: 70_000, connectionWindowBytes: 100_000, maxUnreadBytes: 0 },
  });
  const peer = await RawPeer.connect(port);
  const message = grpcMessage(new Uint8Array(15_995));
  for (const id of [1, 3]) peer.send(frame(headers, END_HEADERS, id, peer.request("/test.Raw/Ignore")));
  for (let i = 0; i < 3; i++) for (const id of [1, 3]) peer.send(frame(data, 0, id, message));
  assert.equal(await peer.sync(), true);
  peer.send(frame(data, 0, 1, message));
  assert.equal(await peer.goawayCode(), Http2ErrorCode.FLOW_CONTROL_ERROR);
});

test("the window is replenished for bytes that a handler has read or will never read (5.2)", async (context) => {
  const { port } = await startServer(context, {
    limits: { streamWindowBytes: 70_000, connectionWindowBytes: 70_000, maxUnreadBytes: 0 },
  });
  const peer = await RawPeer.connect(port);
  const message = grpcMessage(new Uint8Array(15_995));
  for (let id = 1; id < 40; id += 2) {
    peer.send(frame(headers, END_HEADERS, id, peer.request(id % 4 === 1 ? "/test.Raw/Ignore" : "/test.Raw/Count")));
    // Up to half of the window may be consumed but not yet replenished, so send less than the other
    // half.
    for (let i = 0; i < 2; i++) peer.send(frame(data, 0, id, message));
    assert.equal(await peer.sync(), true);
    peer.send(frame(rstStream, 0, id, number32(Http2ErrorCode.CANCEL)));
    assert.equal(await peer.sync(), true);
  }
  peer.destroy();
});

test("unread streams do not block others on their connection, up to maxUnreadBytes", async (context) => {
  const { port } = await startServer(context, {
    limits: { streamWindowBytes: 70_000, connectionWindowBytes: 70_000, maxUnreadBytes: 200_000 },
  });
  const peer = await RawPeer.connect(port);
  const message = grpcMessage(new Uint8Array(15_995));
  let granted = 70_000;
  const send = async (id: number): Promise<void> => {
    for (let i = 0; i < 4; i++) {
      while (granted < message.length) {
        const update = await peer.next((candidate) => candidate.type === windowUpdate && candidate.streamId === 0);
        assert.ok(update !== undefined);
        granted += update.payload.readUInt32BE(0);
      }
      peer.send(frame(data, 0, id, message));
      granted -= message.length;
    }
  };
  for (const id of [1, 3, 5]) {
    peer.send(frame(headers, END_HEADERS, id, peer.request("/test.Raw/Ignore")));
    await send(id);
  }
  // Three streams hold the maximum of unread bytes. A fourth, which is being read, can continue
  // indefinitely.
  peer.send(frame(headers, END_HEADERS, 7, peer.request("/test.Raw/Count")));
  await send(7);
  peer.send(frame(data, END_STREAM, 7));
  assert.equal((await peer.headers(7))?.get(":status"), "200");
  peer.destroy();
});
