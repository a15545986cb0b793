/**
 * Tests API misuse. The offending call must fail with an actionable error, while other calls and
 * the process continue.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { RpcClient } from "./grpc/client.ts";
import { GrpcStatus } from "./grpc/status.ts";
import { CERTIFICATE, KEY } from "./test/certificate.ts";
import { rawMethod } from "./test/methods.ts";
import { onlyResponse } from "./test/streams.ts";
import { Count, Echo, Flood, startClient, startServer } from "./test/server.ts";
import { until } from "../host/test/until.ts";

const EMPTY = new Uint8Array(0);

test("an encoder that returns no bytes fails its call", async (context) => {
  const { port, server } = await startServer(context);
  const encodeNothing = (): Uint8Array => undefined as unknown as Uint8Array;
  server.add({ ...Echo, path: "/test.Raw/Now", encodeResponse: encodeNothing }, () => EMPTY);
  server.add({ ...Echo, path: "/test.Raw/Later", encodeResponse: encodeNothing }, () => Promise.resolve(EMPTY));
  const client = startClient(context, port);
  for (const path of ["/test.Raw/Now", "/test.Raw/Later"]) {
    await assert.rejects(client.unary({ ...Echo, path }, EMPTY), {
      code: GrpcStatus.INTERNAL,
      message: "failed to encode response message",
    });
  }
  await assert.rejects(client.unary({ ...Echo, encodeRequest: encodeNothing }, EMPTY), {
    code: GrpcStatus.INTERNAL,
    mayHaveRun: false,
  });
  const call = client.stream({ ...Count, encodeRequest: encodeNothing });
  assert.throws(() => call.send(EMPTY), { name: "TypeError", message: "encoder must return a Uint8Array" });
  call.cancel();
  assert.equal((await client.unary(Echo, EMPTY)).length, 0);
});

test("an error from onHandlerFailure is thrown outside the connection", async (context) => {
  const { port, server } = await startServer(context, {
    onHandlerFailure: () => {
      throw new Error("of onHandlerFailure");
    },
  });
  const bad = { ...Echo, path: "/test.Raw/Bad" };
  server.add(bad, () => {
    throw new Error("of the handler");
  });
  const thrown: unknown[] = [];
  const client = startClient(context, port);
  const monitor = (error: unknown): void => void thrown.push((error as Error).message);
  // The test runner's own listeners would count this as a failure.
  const listeners = process.listeners("uncaughtException");
  process.removeAllListeners("uncaughtException").on("uncaughtException", monitor);
  context.after(() => {
    process.removeListener("uncaughtException", monitor);
    for (const listener of listeners) process.on("uncaughtException", listener);
  });
  const results = await Promise.allSettled([client.unary(bad, EMPTY), client.unary(Echo, EMPTY)]);
  assert.deepEqual(
    results.map(({ status }) => status),
    ["rejected", "fulfilled"],
  );
  assert.deepEqual(thrown, ["of onHandlerFailure"]);
});

test("a sender that continues after its call has ended does not block the event loop", async (context) => {
  const { port, server } = await startServer(context);
  let isDone = false;
  let iterations = 0;
  server.add({ ...Flood, path: "/test.Raw/AfterEnd" }, async (_request, call) => {
    call.end();
    while (!isDone) {
      if (!call.send(EMPTY)) await call.writable();
      iterations++;
    }
  });
  const client = startClient(context, port);
  for await (const _ of client.serverStream(rawMethod("AfterEnd", "serverStream"), EMPTY));
  await until(() => iterations > 10);
  isDone = true;
  await until(() => server.runningCalls === 0);
});

test("a handler learns of an encoding failure when it waits to send more", async (context) => {
  const { port, server } = await startServer(context);
  let sendError: unknown;
  const bad = {
    ...Flood,
    path: "/test.Raw/BadStream",
    encodeResponse: (): Uint8Array => {
      throw new Error("of the encoder");
    },
  };
  server.add(bad, async (_request, call) => {
    for (;;) {
      if (call.send(EMPTY)) continue;
      await call.writable().catch((error: unknown) => (sendError = error));
      return;
    }
  });
  const client = startClient(context, port);
  await assert.rejects(client.serverStream(bad, EMPTY)[Symbol.asyncIterator]().next(), { code: GrpcStatus.INTERNAL });
  await until(() => sendError !== undefined);
  assert.equal((sendError as { code: number }).code, GrpcStatus.INTERNAL);
});

test("invalid TLS options reject calls instead of leaving them pending", async (context) => {
  const client = new RpcClient({ endpoints: ["https://127.0.0.1:1"], tls: { cert: "none", key: "none" } });
  context.after(() => client.close());
  for (let i = 0; i < 2; i++)
    await assert.rejects(client.unary(Echo, EMPTY), { code: GrpcStatus.UNAVAILABLE, mayHaveRun: false });
  assert.deepEqual([client.calls, client.connections], [0, 0]);
});

test("a timeout of NaN throws, and an infinite or negative one is honored", async (context) => {
  const { port } = await startServer(context);
  const client = startClient(context, port);
  assert.throws(() => client.unary(Echo, EMPTY, { timeoutMs: Number.NaN }), RangeError);
  assert.equal((await client.unary(Echo, EMPTY, { timeoutMs: Number.POSITIVE_INFINITY })).length, 0);
  await assert.rejects(client.unary(Echo, EMPTY, { timeoutMs: -5 }), { code: GrpcStatus.DEADLINE_EXCEEDED });
  assert.equal(client.calls, 0);
});

test("requests waiting for a connection count toward maxSendMemoryBytes", async (context) => {
  const { port, server } = await startServer(context, { limits: { maxConcurrentStreams: 1 } });
  const hold = { ...Echo, path: "/test.Raw/Hold" };
  let release = (): void => {};
  server.add(hold, (request) => new Promise<Uint8Array>((resolve) => (release = (): void => resolve(request))));
  const client = startClient(context, port, { maxSendMemoryBytes: 1000 });
  const first = client.unary(hold, EMPTY);
  await until(() => server.runningCalls === 1);
  const second = client.unary(Echo, Buffer.alloc(600));
  await assert.rejects(client.unary(Echo, Buffer.alloc(600)), { code: GrpcStatus.RESOURCE_EXHAUSTED, mayHaveRun: false });
  const stream = client.stream(Count);
  stream.send(Buffer.alloc(600));
  await assert.rejects(onlyResponse(stream), { code: GrpcStatus.RESOURCE_EXHAUSTED });
  release();
  assert.equal((await second).length, 600);
  await first;
  for (let i = 0; i < 10; i++) assert.equal((await client.unary(Echo, Buffer.alloc(600))).length, 600);
});

test("a plain response rejects HTTP/1.1 connection headers and invalid statuses", async (context) => {
  const errors: unknown[] = [];
  let canWriteMore: boolean | undefined;
  const { port } = await startServer(context, {
    tls: { cert: CERTIFICATE, key: KEY },
    onHttpRequest: (exchange) => {
      for (const name of ["Connection", "transfer-encoding", ":status", "a b"]) {
        try {
          exchange.respond(200, { [name]: "x" }, EMPTY);
        } catch (error) {
          errors.push((error as Error).name);
        }
      }
      for (const status of [0, 101, 600, Number.NaN]) {
        try {
          exchange.respond(status, {}, EMPTY);
        } catch (error) {
          errors.push((error as Error).name);
        }
      }
      exchange.respond(204, {});
      exchange.end();
      canWriteMore = exchange.write(EMPTY);
    },
  });
  const client = startClient(context, 0, { endpoints: [`https://127.0.0.1:${port}`], tls: { ca: CERTIFICATE } });
  await assert.rejects(client.unary({ ...Echo, path: "/test.Raw/None" }, EMPTY), { code: GrpcStatus.UNIMPLEMENTED });
  const { connect } = await import("node:http2");
  const session = connect(`https://127.0.0.1:${port}`, { ca: CERTIFICATE });
  context.after(() => session.destroy());
  const status = await new Promise((resolve) =>
    session.request({ ":path": "/" }).on("response", (headers) => resolve(headers[":status"])),
  );
  assert.equal(status, 204);
  assert.deepEqual(errors, [...Array<string>(4).fill("TypeError"), ...Array<string>(4).fill("RangeError")]);
  assert.equal(canWriteMore, false);
});
