/** Tests two features for high-throughput handlers: a DeferredResponse instead of a promise, and three-part messages. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { DeferredResponse } from "./deferred-response.ts";
import type { Method } from "./method.ts";
import { RpcError, GrpcStatus } from "./status.ts";
import { rawMethod } from "../test/methods.ts";
import { Echo, Flood, startClient, startServer } from "../test/server.ts";
import { until } from "../../host/test/until.ts";

class ManualResponse extends DeferredResponse<Uint8Array> {
  resolve(response: Uint8Array): void {
    this.succeed(response);
  }

  reject(error: unknown): void {
    this.fail(error);
  }
}

test("a Later completes or fails its call, whether it settles before or after being returned", async (context) => {
  const { server, port, seen } = await startServer(context);
  const waiting: ManualResponse[] = [];
  const observed: unknown[] = [];
  server.add({ ...Echo, path: "/test.Raw/Later" }, (request) => {
    const response = new ManualResponse();
    response.observe({ onResponse: () => observed.push("response"), onError: () => observed.push("error") });
    if (request[0] === 1) response.resolve(request);
    else if (request[0] === 2) response.reject(new RpcError(GrpcStatus.ABORTED, "no"));
    else waiting.push(response);
    // The second result has no effect.
    if (request[0]! <= 2) response.reject(new Error("again"));
    return response;
  });
  const client = startClient(context, port);
  const call = (byte: number, timeoutMs = 10_000): Promise<Uint8Array> =>
    client.unary(rawMethod("Later", "unary"), Uint8Array.of(byte), { timeoutMs });
  assert.deepEqual(await call(1), Uint8Array.of(1));
  await assert.rejects(call(2), { code: GrpcStatus.ABORTED });
  const calls = [call(3), call(4)];
  await until(() => waiting.length === 2);
  assert.equal(server.runningCalls, 2);
  waiting[1]!.reject(new TypeError("a secret"));
  waiting[0]!.resolve(Uint8Array.of(7));
  assert.deepEqual(await calls[0], Uint8Array.of(7));
  await assert.rejects(calls[1]!, { code: GrpcStatus.UNKNOWN, message: "internal error in handler" });
  assert.equal(seen.failures.length, 1);
  // If the call has already ended, the DeferredResponse only finishes the handler.
  await assert.rejects(call(5, 20), { code: GrpcStatus.DEADLINE_EXCEEDED });
  await until(() => waiting.length === 3);
  assert.equal(server.runningCalls, 1);
  waiting[2]!.resolve(Uint8Array.of(9));
  assert.equal(server.runningCalls, 0);
  assert.deepEqual(observed, ["response", "error", "error", "response", "response"]);
  const promised = new ManualResponse();
  promised.resolve(Uint8Array.of(1));
  assert.deepEqual(await promised.promise(), Uint8Array.of(1));
});

const SIZES = [0, 1, 100, 3_071, 3_072, 9_000, 16_300, 16_384, 16_400, 70_000];

test("a three-part message arrives as one, whatever the part sizes", async (context) => {
  const { server, port } = await startServer(context);
  let encodedBytes = 0;
  const method: Method<Uint8Array, Uint8Array, "serverStream"> = {
    ...Flood,
    path: "/test.Raw/Parts",
    onEncoded: (bytes) => {
      encodedBytes += bytes;
    },
  };
  const parts = (size: number): [Uint8Array, Uint8Array, Uint8Array] => [
    Uint8Array.of(1, 2, 3).subarray(0, size % 4),
    Buffer.alloc(size % 11, 7),
    Uint8Array.from({ length: size }, (_, i) => i % 251),
  ];
  let waits = 0;
  server.add(method, async (_request, call) => {
    for (let round = 0; round < 20; round++) {
      for (const size of SIZES) {
        if (call.sendParts(...parts(size))) continue;
        waits++;
        await call.drained();
      }
    }
  });
  const client = startClient(context, port, { limits: { streamWindowBytes: 65_536 } });
  const received: string[] = [];
  let receivedBytes = 0;
  for await (const message of client.serverStream(rawMethod("Parts", "serverStream"), Uint8Array.of(0))) {
    receivedBytes += message.length;
    received.push(Buffer.from(message).toString("base64"));
  }
  const expected = Array.from({ length: 20 }, () => SIZES.map((size) => Buffer.concat(parts(size)).toString("base64"))).flat();
  assert.deepEqual(received, expected);
  assert.equal(encodedBytes, receivedBytes);
  assert.ok(waits > 0);
});
