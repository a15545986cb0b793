/**
 * Tests shutdown. Pending responses must be delivered, nothing may leak, and closing must complete
 * whatever the peer does and whenever it does it.
 */
import assert from "node:assert/strict";
import { createServer, type Socket } from "node:net";
import { test } from "node:test";
import { GrpcStatus } from "./grpc/status.ts";
import { CLIENT_PREFACE, FrameType } from "./http2/protocol.ts";
import { CERTIFICATE } from "./test/certificate.ts";
import { frame, grpcMessage, HeaderBlocks } from "./test/raw-peer.ts";
import { listen } from "./test/raw-server.ts";
import { SlowSocket } from "./test/slow-socket.ts";
import { Chat, Echo, Hang, startClient, startServer } from "./test/server.ts";
import { until } from "../host/test/until.ts";

const EMPTY = new Uint8Array(0);
const { data, headers, settings } = FrameType;

test("a slow client gets its whole response from a closing server within the grace period", async (context) => {
  const { server } = await startServer(context);
  const socket = new SlowSocket();
  server.accept(socket as unknown as Socket);
  const peer = new HeaderBlocks();
  socket.push(
    Buffer.concat([
      CLIENT_PREFACE,
      frame(settings, 0, 0),
      frame(settings, 1, 0),
      frame(headers, 4, 1, peer.request("/test.Raw/Echo")),
    ]),
  );
  socket.push(frame(data, 1, 1, grpcMessage(Buffer.alloc(10_000, 7))));
  await until(() => socket.writableLength > 10_000);
  context.mock.timers.enable({ apis: ["setTimeout"] });
  const closing = server.close({ graceMs: 20_000 });
  // The client acknowledges the ping that follows the first GOAWAY. After that, it only has to
  // read.
  socket.push(frame(FrameType.ping, 1, 0, new Uint8Array(8)));
  await until(() => socket.writableEnded);
  context.mock.timers.tick(19_000);
  assert.equal(socket.destroyed, false);
  while (!socket.writableFinished) {
    socket.acceptWrite();
    await new Promise((resolve) => setImmediate(resolve));
  }
  assert.ok(socket.received.includes(Buffer.alloc(10_000, 7)));
  socket.push(null);
  await closing;
  assert.equal(socket.destroyed, true);
});

test("a client that never finishes reading delays server shutdown only until the grace period ends", async (context) => {
  const { server } = await startServer(context);
  const socket = new SlowSocket();
  server.accept(socket as unknown as Socket);
  socket.push(Buffer.concat([CLIENT_PREFACE, frame(settings, 0, 0), frame(settings, 1, 0)]));
  await until(() => server.connections === 1);
  context.mock.timers.enable({ apis: ["setTimeout"] });
  const closing = server.close({ graceMs: 20_000 });
  socket.push(frame(FrameType.ping, 1, 0, new Uint8Array(8)));
  await until(() => socket.writableEnded);
  context.mock.timers.tick(19_999);
  assert.equal(socket.destroyed, false);
  context.mock.timers.tick(1);
  await closing;
  assert.equal(socket.destroyed, true);
});

for (const acksPing of [false, true]) {
  const behavior = acksPing ? "acknowledges the ping but never closes its side" : "never responds";
  test(`an idle client that ${behavior} delays server shutdown by at most a second`, async (context) => {
    const { server } = await startServer(context);
    const socket = new SlowSocket();
    server.accept(socket as unknown as Socket);
    const read = async (): Promise<void> => {
      do await new Promise((resolve) => setImmediate(resolve));
      while (socket.acceptWrite());
    };
    socket.push(Buffer.concat([CLIENT_PREFACE, frame(settings, 0, 0), frame(settings, 1, 0)]));
    await until(() => server.connections === 1);
    await read();
    context.mock.timers.enable({ apis: ["setTimeout"] });
    const closing = server.close({ graceMs: 20_000 });
    await read();
    if (acksPing) socket.push(frame(FrameType.ping, 1, 0, new Uint8Array(8)));
    await read();
    assert.equal(socket.writableEnded, acksPing);
    assert.equal(socket.destroyed, false);
    context.mock.timers.tick(500);
    await read();
    assert.equal(socket.destroyed, acksPing);
    context.mock.timers.tick(500);
    await closing;
    assert.equal(socket.destroyed, true);
  });
}

test("closing with an unlimited grace period waits for calls, and every close() resolves", async (context) => {
  const { server, port } = await startServer(context);
  const client = startClient(context, port);
  let finish = (_bytes: Uint8Array): void => {};
  const slow = { ...Echo, path: "/test.Raw/Slow" };
  server.add(slow, () => new Promise<Uint8Array>((resolve) => (finish = resolve)));
  const call = client.unary(slow, EMPTY);
  await until(() => server.runningCalls === 1);
  const closings = [1, 2].map(() => server.close({ graceMs: Number.POSITIVE_INFINITY }));
  let closed = 0;
  for (const closing of closings) void closing.then(() => closed++);
  for (let i = 0; i < 50; i++) await new Promise((resolve) => setImmediate(resolve));
  assert.equal(closed, 0);
  finish(Buffer.from("done"));
  assert.equal(Buffer.from(await call).toString(), "done");
  await Promise.all(closings);
});

test("a second close() with no grace period cuts the first one short", async (context) => {
  const { server, port } = await startServer(context);
  const client = startClient(context, port);
  const call = client.unary(Hang, EMPTY);
  call.catch(() => {});
  await until(() => server.runningCalls === 1);
  const gracefulClose = server.close({ graceMs: 60_000 });
  await server.close();
  await gracefulClose;
  await assert.rejects(call, { code: GrpcStatus.UNAVAILABLE });
});

test("canceling calls or closing clients while connecting leaks no socket", async (context) => {
  const silent = createServer();
  const port = await listen(context, silent);
  let openSockets = 0;
  silent.on("connection", (socket) => {
    openSockets++;
    socket.on("error", () => {});
    socket.on("close", () => openSockets--);
    socket.resume();
  });
  for (const tls of [undefined, { ca: CERTIFICATE }]) {
    const client = startClient(context, port, tls === undefined ? {} : { tls });
    const controller = new AbortController();
    const calls = [
      client.unary(Echo, EMPTY, { signal: controller.signal }),
      client.unary(Echo, EMPTY, { timeoutMs: 1 }),
      client.unary(Echo, EMPTY),
    ];
    const results = Promise.allSettled(calls);
    await until(() => openSockets === 1);
    controller.abort();
    await assert.rejects(calls[1]!, { code: GrpcStatus.DEADLINE_EXCEEDED, mayHaveRun: false });
    await client.close();
    assert.deepEqual(
      (await results).map((result) => (result as PromiseRejectedResult).reason.code),
      [GrpcStatus.CANCELLED, GrpcStatus.DEADLINE_EXCEEDED, GrpcStatus.CANCELLED],
    );
    await until(() => openSockets === 0);
  }
});

test("canceling all of a connection's calls at once is not treated as an attack", async (context) => {
  const { server, port } = await startServer(context);
  const client = startClient(context, port);
  const controller = new AbortController();
  await client.unary(Echo, EMPTY);
  const chat = client.stream(Chat);
  const calls = Array.from({ length: 999 }, () => client.unary(Hang, EMPTY, { signal: controller.signal }));
  const results = Promise.allSettled(calls);
  await until(() => server.runningCalls === 1000);
  controller.abort();
  await results;
  await until(() => server.runningCalls === 1);
  chat.send(Buffer.from("still there"));
  assert.equal((await chat[Symbol.asyncIterator]().next()).value?.length, 11);
});
