/**
 * Sends random requests and random bytes to every method. Each call must end with its own status,
 * and the server must keep running.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { encodeProto } from "../../src/wire/codec/message-codec.ts";
import { messageArbitrary } from "../../src/wire/test/message-arbitraries.ts";
import type { MessageName } from "../../src/wire/schema/messages.ts";
import { methodRows } from "../../src/wire/schema/services.ts";
import { RpcError, type Method } from "../../src/rpc/index.ts";
import { bytes, startServed } from "../../src/server/test/wire.ts";

const identity = (message: Uint8Array): Uint8Array => message;

function rawMethod(path: string, kind: "unary" | "serverStream" | "bidi"): Method<Uint8Array, Uint8Array> {
  return {
    path,
    kind,
    encodeRequest: identity,
    decodeRequest: identity,
    encodeResponse: identity,
    decodeResponse: (payload) => Uint8Array.from(payload),
  };
}

const RUNS = 25;

void test("no random request to any method crashes a handler or the server", { timeout: 120_000 }, async (context) => {
  const { engine, client } = await startServed(context);
  await engine.put("k", "v");
  const failures: string[] = [];
  const recordFailure = (path: string, error: unknown): void => {
    if (!RpcError.is(error)) throw error;
    // The RPC layer responds with these messages when a handler throws an unexpected error.
    if (error.message.includes("internal error in handler") || error.message.includes("failed to encode"))
      failures.push(`${path}: ${error.message}`);
  };
  for (const [service, name, [kind, request]] of methodRows()) {
    const path = `/${service}/${name}`;
    const samples = await fc.sample(messageArbitrary(request), { numRuns: RUNS, seed: 7 });
    const messages = samples.map((message) => encodeProto(request as MessageName, message as never));
    const garbage = await fc.sample(fc.uint8Array({ maxLength: 50 }), { numRuns: RUNS, seed: 8 });
    const calls = [...messages, ...garbage].map(async (message) => {
      try {
        if (kind === "unary") {
          await client.rpc.unary(rawMethod(path, "unary") as Method<Uint8Array, Uint8Array, "unary">, message, {
            timeoutMs: 1_500,
          });
        } else if (kind === "serverStream") {
          const method = rawMethod(path, "serverStream") as Method<Uint8Array, Uint8Array, "serverStream">;
          for await (const _ of client.rpc.serverStream(method, message, { timeoutMs: 300 }));
        } else {
          const call = client.rpc.stream(rawMethod(path, "bidi") as Method<Uint8Array, Uint8Array, "bidi">, { timeoutMs: 300 });
          call.send(message);
          for (const extra of messages.slice(0, 5)) call.send(extra);
          for await (const _ of call);
        }
      } catch (error) {
        recordFailure(path, error);
      }
    });
    await Promise.all(calls);
  }
  assert.deepEqual(failures, []);
  await client.call("etcdserverpb.KV", "Put", { key: bytes("k"), value: bytes("after") });
  assert.equal((await engine.get("k"))?.text(), "after");
});

void test("no HTTP path, method or body crashes the server", { timeout: 60_000 }, async (context) => {
  const { engine, address } = await startServed(context);
  const paths = [
    "/kv/",
    "/kv/a",
    "/kv/%",
    "/kv/%ff?prefix",
    "/kv/a?watch&revision=x",
    "/kv/a?limit=-1&prefix",
    "/v3/kv/range",
    "/v3/watch",
    "/livez/",
    "/readyz/x/y",
    "//",
    "/%00",
    "/v3/lease/keepalive",
    "/metrics?x",
    "/health?exclude=NOSPACE",
  ];
  const methods = ["GET", "HEAD", "PUT", "POST", "DELETE", "OPTIONS", "PATCH"];
  const bodies = [
    undefined,
    "",
    "{",
    "[]",
    "null",
    "{}{}",
    '{"create_request":{}}',
    '{"create_request":{"key":"Lw=="}}',
    '"',
    "\0\uffff",
    '{"__proto__":{"key":"YQ=="}}',
    '{"constructor":1,"key":"YQ=="}',
  ];
  for (const path of paths) {
    const requests = methods.flatMap((method) =>
      bodies.map(async (body) => {
        if (body !== undefined && (method === "GET" || method === "HEAD")) return;
        const response = await fetch(`http://${address}${path}`, {
          method,
          ...(body === undefined ? {} : { body }),
          signal: AbortSignal.timeout(500),
        }).catch(() => undefined);
        assert.ok(
          response === undefined || response.status !== 500,
          `${method} ${path} ${String(body)}: ${String(response?.status)}`,
        );
        await response?.body?.cancel();
      }),
    );
    await Promise.all(requests);
  }
  assert.equal((await fetch(`http://${address}/readyz`)).status, 200);
  await engine.put("k", "v");
});
