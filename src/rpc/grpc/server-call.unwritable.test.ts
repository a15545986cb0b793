/**
 * Tests responses that cannot be written, for example for lack of memory. The call fails, but the
 * process and other calls continue.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { DeferredResponse } from "./deferred-response.ts";
import { Echo, startClient, startServer } from "../test/server.ts";
import { rawMethod } from "../test/methods.ts";
import type { RpcServer } from "./server.ts";
import { GrpcStatus } from "./status.ts";
import { until } from "../../host/test/until.ts";

/** Returns bytes that throw when written. */
function unwritable(): Uint8Array {
  return Object.defineProperty(new Uint8Array(3), "length", {
    get: () => {
      throw new RangeError("Array buffer allocation failed");
    },
  });
}

class DeferredUnwritable extends DeferredResponse<Uint8Array> {
  constructor() {
    super();
    setImmediate(() => this.succeed(unwritable()));
  }
}

const Unary = rawMethod("Unary", "unary");
const Stream = rawMethod("Stream", "serverStream");
const EMPTY = new Uint8Array(0);

const HANDLERS: Readonly<Record<string, (server: RpcServer) => void>> = {
  "a value": (server) => server.add(Unary, unwritable),
  "a promise": (server) => server.add(Unary, () => Promise.resolve(unwritable())),
  "a deferred response": (server) => server.add(Unary, () => new DeferredUnwritable()),
  "a message sent by a timer": (server) =>
    server.add(Stream, (_request, call) => void setImmediate(() => call.send(unwritable()))),
  "parts sent by a timer": (server) =>
    server.add(Stream, (_request, call) => void setImmediate(() => call.sendParts(EMPTY, EMPTY, unwritable()))),
};

for (const [name, add] of Object.entries(HANDLERS)) {
  test(`an unwritable response fails only its own call: ${name}`, async (context) => {
    const { server, port, seen } = await startServer(context);
    add(server);
    const client = startClient(context, port);
    if (name.includes("sent")) {
      const call = client.serverStream(Stream, EMPTY, { timeoutMs: 10_000 });
      await assert.rejects(async () => {
        for await (const message of call) assert.fail(String(message));
      }, /reset|INTERNAL|internal/i);
    } else {
      await assert.rejects(client.unary(Unary, EMPTY, { timeoutMs: 10_000 }), /reset|INTERNAL|internal/i);
    }
    assert.equal(String(seen.failures[0]), "RangeError: Array buffer allocation failed");
    await until(() => server.runningCalls === 0 && server.memoryBytes === 0);
    assert.deepEqual(await client.unary(Echo, Uint8Array.of(1)), Uint8Array.of(1));
  });
}

/** @guarantee bounded-memory */
test("a call whose response cannot be allocated gets an error that says so", async (context) => {
  const { server, port } = await startServer(context);
  const fail = (): never => {
    throw new RangeError("Array buffer allocation failed");
  };
  server.add(Unary, fail);
  const Unencodable = { ...rawMethod("Unencoded", "unary"), encodeResponse: fail };
  server.add(Unencodable, () => EMPTY);
  const client = startClient(context, port);
  for (const method of [Unary, Unencodable])
    await assert.rejects(client.unary(method, EMPTY, { timeoutMs: 10_000 }), { code: GrpcStatus.RESOURCE_EXHAUSTED });
});
