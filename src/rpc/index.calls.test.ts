/** Tests calls between our client and server: what each side observes, and when. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect as connectHttp2, constants, createServer, type ServerHttp2Stream } from "node:http2";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import type { CallContext, DuplexStream } from "./grpc/handler.ts";
import { RpcError, GrpcStatus } from "./grpc/status.ts";
import { rawMethod } from "./test/methods.ts";
import { onlyResponse } from "./test/streams.ts";
import { Chat, Count, Echo, Flood, Hang, Ignore, startClient, startServer } from "./test/server.ts";
import { until } from "../host/test/until.ts";

const EMPTY = new Uint8Array(0);

test("a handler can respond synchronously or asynchronously, and its errors reach the client", async (context) => {
  const { server, port, seen } = await startServer(context);
  server.add({ ...Echo, path: "/test.Raw/Throws" }, () => {
    throw new RpcError(GrpcStatus.NOT_FOUND, "gone: ünïcode");
  });
  server.add({ ...Echo, path: "/test.Raw/Rejects" }, () => Promise.reject(new RpcError(GrpcStatus.ABORTED, "later")));
  server.add({ ...Echo, path: "/test.Raw/Breaks" }, () => {
    throw new TypeError("a secret");
  });
  server.add({ ...Echo, path: "/test.Raw/Ok" }, () => {
    throw new RpcError(0, "an OK is no error");
  });
  const client = startClient(context, port);
  const call = (name: string): Promise<Uint8Array> => client.unary(rawMethod(name, "unary"), EMPTY);
  await assert.rejects(call("Throws"), { name: "RpcError", code: GrpcStatus.NOT_FOUND, message: "gone: ünïcode" });
  await assert.rejects(call("Rejects"), { code: GrpcStatus.ABORTED, message: "later" });
  await assert.rejects(call("Breaks"), { code: GrpcStatus.UNKNOWN, message: "internal error in handler" });
  await assert.rejects(call("Ok"), { code: GrpcStatus.UNKNOWN });
  assert.equal(seen.failures.length, 1);
  assert.equal(server.runningCalls, 0);
});

test("a deadline ends the call on both sides", async (context) => {
  const { server, port, seen } = await startServer(context);
  const client = startClient(context, port);
  // Connecting must not use up the deadline.
  await client.unary(Echo, EMPTY);
  await assert.rejects(client.unary(Hang, EMPTY, { timeoutMs: 300 }), { code: GrpcStatus.DEADLINE_EXCEEDED });
  await until(() => seen.cancelled === 1 && server.runningCalls === 0);
  // A call whose deadline has already passed is not sent.
  await assert.rejects(client.unary(Hang, EMPTY, { timeoutMs: 0 }), { code: GrpcStatus.DEADLINE_EXCEEDED });
  assert.equal(client.calls, 0);
});

test("a reset that arrives after the deadline, but before its timer, is DEADLINE_EXCEEDED", async (context) => {
  const timeoutMs = 300;
  const server = createServer().listen(0, "127.0.0.1");
  context.after(() => server.close());
  server.on("stream", (stream: ServerHttp2Stream) => {
    stream.on("error", () => {});
    stream.respond({ "content-type": "application/grpc" }, { waitForTrailers: true });
    stream.on("wantTrailers", () => stream.close(constants.NGHTTP2_CANCEL));
    stream.end(new Uint8Array(5));
  });
  await once(server, "listening");
  const client = startClient(context, (server.address() as AddressInfo).port);
  // The deadline passes while the message that precedes the reset is decoded.
  const decodeResponse = (bytes: Uint8Array): Uint8Array => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, timeoutMs);
    return bytes;
  };
  await assert.rejects(client.unary({ ...Echo, decodeResponse }, EMPTY, { timeoutMs }), { code: GrpcStatus.DEADLINE_EXCEEDED });
});

test("aborting a signal cancels the call on both sides, with the signal's reason as the cause", async (context) => {
  const { server, port, seen } = await startServer(context);
  const client = startClient(context, port);
  const controller = new AbortController();
  const call = client.unary(Hang, EMPTY, { signal: controller.signal });
  await until(() => server.runningCalls === 1);
  const reason = new Error("no longer wanted");
  controller.abort(reason);
  await assert.rejects(call, { code: GrpcStatus.CANCELLED, cause: reason, mayHaveRun: true });
  await until(() => seen.cancelled === 1 && server.runningCalls === 0);
  await assert.rejects(client.unary(Echo, EMPTY, { signal: controller.signal }), {
    code: GrpcStatus.CANCELLED,
    mayHaveRun: false,
  });
  assert.equal(client.calls, 0);
});

test("a handler is notified of a cancellation once, by callback and flag", async (context) => {
  const { server, port } = await startServer(context);
  const notifications: string[] = [];
  let serverCall: CallContext | undefined;
  server.add({ ...Ignore, path: "/test.Raw/Watch" }, (call) => {
    serverCall = call;
    call.onCancel((reason) => notifications.push(`callback ${reason.code}`));
    call.onCancel(() => {
      throw new Error("a callback that fails harms nobody");
    });
    call.onCancel(() => notifications.push("last"));
  });
  const client = startClient(context, port);
  const call = client.stream(rawMethod("Watch", "bidi"));
  await until(() => serverCall !== undefined);
  assert.equal(serverCall!.isCancelled, false);
  call.cancel();
  call.cancel();
  await until(() => notifications.length > 0);
  assert.deepEqual(notifications, ["callback 1", "last"]);
  assert.equal(serverCall!.isCancelled, true);
  serverCall!.onCancel(() => notifications.push("at once"));
  assert.equal(notifications.at(-1), "at once");
  assert.equal(server.runningCalls, 0);
});

test("a stalled reader applies backpressure to the sender, and no message is lost", async (context) => {
  const { server, port } = await startServer(context);
  let sent = 0;
  server.add({ ...Flood, path: "/test.Raw/Numbers" }, async (_request, call) => {
    for (; sent < 5000; sent++) {
      const message = Buffer.alloc(1000);
      message.writeUInt32BE(sent);
      if (!call.send(message)) await call.writable();
    }
  });
  const client = startClient(context, port);
  const call = client.serverStream(rawMethod("Numbers", "serverStream"), EMPTY);
  const iterator = call[Symbol.asyncIterator]();
  await iterator.next();
  // The rest is held back. What was sent is bounded by the stream window, the server's queue and
  // the socket buffers.
  let before = -1;
  while (before !== sent) {
    before = sent;
    for (let i = 0; i < 20; i++) await new Promise((resolve) => setImmediate(resolve));
  }
  assert.ok(sent < 2000, String(sent));
  for (let i = 1; i < 5000; i++) {
    const result = await iterator.next();
    assert.equal(Buffer.from(result.value!).readUInt32BE(0), i);
  }
  assert.equal((await iterator.next()).done, true);
});

test("a blocked sender resumes when there is capacity, in both directions at once", async (context) => {
  const { port } = await startServer(context);
  const client = startClient(context, port, { limits: { streamWindowBytes: 65_536 } });
  const call = client.stream(Chat);
  const total = 3000;
  for (let i = 0; i < total; i++) call.send(Buffer.alloc(2000, i & 0xff));
  call.end();
  let received = 0;
  for await (const message of call) {
    assert.equal(message.length, 2000);
    assert.equal(message[1999], received & 0xff);
    received++;
  }
  assert.equal(received, total);
});

test("leaving a response stream early cancels the call", async (context) => {
  const { server, port } = await startServer(context);
  const client = startClient(context, port);
  const request = Buffer.alloc(1000);
  request.writeUInt32BE(1_000_000);
  let received = 0;
  for await (const message of client.serverStream(Flood, request)) {
    assert.equal(message.length, 1000);
    if (++received === 10) break;
  }
  await until(() => server.runningCalls === 0 && client.calls === 0);
});

test("a handler that responds before the request ends stops the sender", async (context) => {
  const { server, port } = await startServer(context);
  server.add({ ...Count, path: "/test.Raw/First" }, async (call) => {
    for await (const message of call) {
      call.send(message);
      return;
    }
  });
  const client = startClient(context, port);
  const call = client.stream(rawMethod("First", "bidi"));
  call.send(Buffer.from("one"));
  assert.equal(Buffer.from(await onlyResponse(call)).toString(), "one");
  assert.equal(call.isSettled, true);
  call.send(Buffer.from("two"));
});

test("a handler gets an error, not a normal end, if its request stream is interrupted", async (context) => {
  const { server, port } = await startServer(context);
  const outcomes: string[] = [];
  server.add({ ...Count, path: "/test.Raw/Sum" }, async (call) => {
    try {
      for await (const _message of call);
      outcomes.push("end");
    } catch (error) {
      outcomes.push(`error ${(error as RpcError).code}`);
    }
  });
  const client = startClient(context, port);
  const broken = client.stream(rawMethod("Sum", "bidi"));
  broken.send(EMPTY);
  await until(() => server.runningCalls === 1);
  broken.cancel();
  await until(() => outcomes.length === 1);
  assert.deepEqual(outcomes, ["error 1"]);
});

test("a handler that returns no promise keeps its call open until it ends it", async (context) => {
  const { server, port } = await startServer(context);
  let call: DuplexStream<Uint8Array, Uint8Array> | undefined;
  const received: string[] = [];
  server.add({ ...Chat, path: "/test.Raw/Push" }, (serverCall) => {
    call = serverCall;
    serverCall.listen({
      onMessage: (message) => received.push(Buffer.from(message).toString()),
      onEnd: (error) => received.push(String(error)),
    });
  });
  const client = startClient(context, port);
  const stream = client.stream(rawMethod("Push", "bidi"));
  stream.send(Buffer.from("a"));
  await until(() => received.length === 1);
  assert.equal(call!.send(Buffer.from("b")), true);
  const iterator = stream[Symbol.asyncIterator]();
  assert.equal(Buffer.from((await iterator.next()).value!).toString(), "b");
  stream.end();
  await until(() => received.length === 2);
  assert.deepEqual(received, ["a", "undefined"]);
  assert.equal(server.runningCalls, 1);
  call!.end();
  call!.end();
  assert.equal(call!.send(EMPTY), false);
  assert.equal((await iterator.next()).done, true);
  await until(() => server.runningCalls === 0);
});

test("a response stream ends after its last message or with its call's error", async (context) => {
  const { port } = await startServer(context);
  const client = startClient(context, port);
  const request = Buffer.alloc(10);
  request.writeUInt32BE(5);
  let messages = 0;
  for await (const _ of client.serverStream(Flood, request)) messages++;
  assert.equal(messages, 5);
  await assert.rejects(onlyResponse(client.serverStream(rawMethod("Nothing", "serverStream"), EMPTY)), {
    code: GrpcStatus.UNIMPLEMENTED,
  });
});

test("a codec that throws fails its call, on either side and in either direction", async (context) => {
  const { server, port, seen } = await startServer(context);
  const fail = (): never => {
    throw new Error("cannot");
  };
  server.add({ ...Echo, path: "/test.Raw/BadRequest", decodeRequest: fail }, (request) => request);
  server.add({ ...Echo, path: "/test.Raw/BadResponse", encodeResponse: fail }, (request) => request);
  const client = startClient(context, port);
  await assert.rejects(client.unary(rawMethod("BadRequest", "unary"), EMPTY), { code: GrpcStatus.INTERNAL });
  await assert.rejects(client.unary(rawMethod("BadResponse", "unary"), EMPTY), { code: GrpcStatus.INTERNAL });
  await assert.rejects(client.unary({ ...Echo, encodeRequest: fail }, EMPTY), { code: GrpcStatus.INTERNAL, mayHaveRun: false });
  await assert.rejects(client.unary({ ...Echo, decodeResponse: fail }, EMPTY), { code: GrpcStatus.INTERNAL });
  assert.deepEqual([server.runningCalls, client.calls, seen.failures.length], [0, 0, 0]);
});

test("a callback that throws fails only its call", async (context) => {
  const { server, port, seen } = await startServer(context, {
    onHttpRequest: () => {
      throw new Error("cannot");
    },
  });
  const fail = (): never => {
    throw new Error("cannot");
  };
  server.add({ ...Chat, path: "/test.Raw/BadMessage" }, (call) => call.listen({ onMessage: fail, onEnd() {} }));
  server.add({ ...Chat, path: "/test.Raw/BadEnd" }, (call) => {
    call.listen({ onMessage() {}, onEnd: fail });
    call.send(EMPTY);
  });
  const client = startClient(context, port);
  const badMessage = client.stream(rawMethod("BadMessage", "bidi"));
  badMessage.send(EMPTY);
  await assert.rejects(badMessage[Symbol.asyncIterator]().next(), { code: GrpcStatus.UNKNOWN });
  const badEnd = client.stream(rawMethod("BadEnd", "bidi"));
  const iterator = badEnd[Symbol.asyncIterator]();
  await iterator.next();
  badEnd.end();
  await until(() => seen.failures.length === 2);
  badEnd.cancel();
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  context.after(() => session.destroy());
  const status = await new Promise((resolve) =>
    session.request({ ":path": "/" }).on("response", (headers) => resolve(headers[":status"])),
  );
  assert.deepEqual([status, seen.failures.length], [500, 3]);
  assert.equal((await client.unary(Echo, EMPTY)).length, 0);
  await until(() => server.runningCalls === 0);
});

test("a response above the client's size limit fails its call", async (context) => {
  const { port } = await startServer(context);
  const client = startClient(context, port, { maxMessageBytes: 1000 });
  await assert.rejects(client.unary(Echo, new Uint8Array(1001)), { code: GrpcStatus.RESOURCE_EXHAUSTED });
  assert.equal((await client.unary(Echo, new Uint8Array(1000))).length, 1000);
});

test("a method can be added only once, and its path must have two segments", async (context) => {
  const { server } = await startServer(context);
  assert.throws(() => server.add(Echo, (request) => request), TypeError);
  for (const path of ["", "x", "/x", "/x/", "//y", "/x/y/z"])
    assert.throws(() => server.add({ ...Echo, path }, (request) => request), TypeError, path);
});

test("closing a server gives calls a grace period, then ends them, and always completes", async (context) => {
  const { server, port } = await startServer(context);
  const client = startClient(context, port);
  const hanging = client.unary(Hang, EMPTY);
  hanging.catch(() => {});
  await until(() => server.runningCalls === 1);
  await server.close({ graceMs: 50 });
  await assert.rejects(hanging, (error) => RpcError.is(error) && error.mayHaveRun);
  assert.equal(server.runningCalls, 0);
  await server.close();
});

test("closing a client fails its calls", async (context) => {
  const { server, port } = await startServer(context);
  const client = startClient(context, port);
  const hanging = client.unary(Hang, EMPTY);
  hanging.catch(() => {});
  await until(() => server.runningCalls === 1);
  await client.close();
  await assert.rejects(hanging, { name: "RpcError" });
  await assert.rejects(client.unary(Echo, EMPTY), { code: GrpcStatus.CANCELLED, mayHaveRun: false });
  await until(() => server.connections === 0);
});

test("request headers that exceed one frame reach node:http2 intact", async (context) => {
  const token = "~".repeat(20_000);
  let received: unknown;
  const server = createServer().on("stream", (stream: ServerHttp2Stream, headers) => {
    received = headers["token"];
    stream.on("error", () => {});
    stream.respond({ "content-type": "application/grpc", "grpc-status": GrpcStatus.NOT_FOUND }, { endStream: true });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => void server.close());
  const client = startClient(context, (server.address() as AddressInfo).port);
  await assert.rejects(client.unary(Echo, EMPTY, { headers: ["token", token] }), { code: GrpcStatus.NOT_FOUND });
  assert.equal(received, token);
});
