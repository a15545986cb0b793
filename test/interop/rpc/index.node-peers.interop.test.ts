/**
 * Tests our client and server against other implementations, in both directions, using gRPC's
 * interoperability cases.
 */
import assert from "node:assert/strict";
import { connect as connectHttp2 } from "node:http2";
import { test } from "node:test";
import { RpcClient } from "../../../src/rpc/grpc/client.ts";
import { INTEROP_CASES } from "./cases.ts";
import { connectNode } from "./connect-node.ts";
import { grpcJs } from "./grpc-js.ts";
import { nodeHttp2 } from "./node-http2.ts";
import { ours } from "./ours.ts";
import type { Implementation } from "./peer.ts";
import { rawMethod } from "../../../src/rpc/test/methods.ts";

const PAIRS: readonly (readonly [client: Implementation, server: Implementation])[] = [
  [ours, ours],
  [ours, grpcJs],
  [ours, connectNode],
  [ours, nodeHttp2],
  [grpcJs, ours],
  [connectNode, ours],
  [nodeHttp2, ours],
];

for (const [clientImplementation, serverImplementation] of PAIRS) {
  for (const compress of clientImplementation === ours ? [false] : [false, true]) {
    void test(`${clientImplementation.name} calls ${serverImplementation.name}${compress ? ", compressed" : ""}`, async (context) => {
      const server = await serverImplementation.startServer!();
      context.after(() => server.close());
      const client = clientImplementation.startClient!(server.port, { compress });
      context.after(() => client.close());

      for (const { name, run } of INTEROP_CASES) await context.test(name, { timeout: 10_000 }, () => run(client));

      await context.test("GOAWAY under load loses no call", { timeout: 10_000 }, async () => {
        const calls = Array.from({ length: 100 }, (_, i) => client.unary("Slow", Buffer.from(String(i))));
        // The first response shows that the calls have arrived. The server starts closing while one
        // is still open.
        await calls[0];
        const lateCall = client.unary("Slow", new Uint8Array(5));
        await client.unary("Unary", new Uint8Array(0));
        const drained = server.drain();
        assert.equal((await lateCall).length, 5);
        assert.equal((await Promise.all(calls)).length, 100);
        await client.close();
        await drained;
      });
    });
  }
}

void test("a handler reads the metadata that other clients send", async (context) => {
  const server = await ours.startServer!();
  context.after(() => server.close());
  for (const implementation of [grpcJs, connectNode, nodeHttp2]) {
    const client = implementation.startClient!(server.port, { compress: false });
    context.after(() => client.close());
    const response = await client.unary("Header", new Uint8Array(0), { metadata: { "x-text": "test_value", "x-other": "none" } });
    assert.equal(Buffer.from(response).toString(), "test_value", implementation.name);
  }
});

void test("an unknown method or service is UNIMPLEMENTED, in both directions", async (context) => {
  for (const implementation of [ours, grpcJs, connectNode]) {
    const server = await implementation.startServer!();
    context.after(() => server.close());
    const client = new RpcClient({ endpoints: [`127.0.0.1:${server.port}`] });
    context.after(() => client.close());
    for (const path of ["/test.Interop/Nothing", "/test.Nothing/Unary"]) {
      await assert.rejects(
        client.unary({ ...rawMethod("x", "unary"), path }, new Uint8Array(0)),
        { code: 12 },
        `${implementation.name} ${path}`,
      );
    }
  }
});

void test("a non-gRPC request gets 415", async (context) => {
  const server = await ours.startServer!();
  context.after(() => server.close());
  const session = connectHttp2(`http://127.0.0.1:${server.port}`);
  context.after(() => session.destroy());
  for (const requestHeaders of [
    { ":method": "POST", "content-type": "application/json" },
    { ":method": "GET" },
    { ":method": "POST", "content-type": "application/grpc-web" },
  ]) {
    const stream = session.request({ ":path": "/test.Interop/Unary", ...requestHeaders });
    const status = await new Promise((resolve) =>
      stream.on("response", (responseHeaders) => resolve(responseHeaders[":status"])),
    );
    assert.equal(status, 415);
    stream.resume();
  }
});
