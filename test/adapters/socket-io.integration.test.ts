/** Socket.IO servers on an embedded engine and a remote client. socket-io.interop.test.ts compares the adapter with others. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createAdapter } from "d-engine/socket.io";
import { Server } from "socket.io";
import { openReplicas, TEST_TIMEOUT, waitUntil } from "./replicas.ts";
import { listen } from "./socket-io-scenarios.ts";

test("servers exchange large and binary messages, and survive those that they cannot handle", TEST_TIMEOUT, async (context) => {
  const { engine, clients } = await openReplicas(context);
  const errors: unknown[] = [];
  const servers = await Promise.all(
    clients.map((client) => listen(createAdapter(client, { onError: (error) => errors.push(error) }))),
  );
  const [one, other] = [servers[0]!.server, servers[1]!.server];
  context.after(() => Promise.all([one.close(), other.close()]));
  other.on("echo", (payload, reply) => reply(payload)).on("throw", () => assert.fail("a faulty listener"));
  await waitUntil(async () => (await one.sockets.adapter.serverCount()) === 2);

  const circular: Record<string, unknown> = {};
  circular["self"] = circular;
  one.serverSideEmit("echo", circular);
  one.serverSideEmit("throw");
  await engine.channel("socket.io").publish("*".repeat(20));
  const payload = {
    bytes: Buffer.alloc(3 << 20, 1),
    at: new Date(5),
    relayed: JSON.parse('{"__proto__":{"_placeholder":true,"num":0}}'),
  };
  assert.deepEqual(await one.serverSideEmitWithAck("echo", payload), [payload]);
  // The third message is reported by both servers.
  assert.equal(errors.length, 4);
  assert.throws(() => new Server({ adapter: createAdapter(engine), connectionStateRecovery: {} }), { code: "UNSUPPORTED" });
});

test("an event that a server fails to publish is a gap for the others", TEST_TIMEOUT, async (context) => {
  const { clients } = await openReplicas(context);
  const gaps = [0, 0];
  const servers = await Promise.all(
    clients.map((client, at) => listen(createAdapter(client, { onGap: () => gaps[at]!++, onError: () => {} }))),
  );
  const [one, other] = [servers[0]!.server, servers[1]!.server];
  context.after(() => Promise.all([one.close(), other.close()]));
  await waitUntil(async () => (await one.sockets.adapter.serverCount()) === 2);
  one.emit("oversized", Buffer.alloc(9 << 20));
  await waitUntil(() => {
    one.emit("next");
    return gaps[1]! > 0;
  });
  assert.equal(gaps[0], 0);
});

test("incomplete messages beyond 64 MiB are dropped, which is a gap", TEST_TIMEOUT, async (context) => {
  const { engine } = await openReplicas(context);
  let gaps = 0;
  const { server } = await listen(createAdapter(engine, { onGap: () => gaps++ }));
  context.after(() => server.close());
  const codec = { encode: (bytes: unknown) => bytes as Buffer, decode: () => undefined };
  const channel = engine.channel("socket.io", { codec });
  const part = Buffer.alloc(1_000_000, "*");
  for (let index = 0; index < 70; index++) {
    assert.ok(index > 64 || gaps === 0);
    part.writeUInt16LE(index, 32);
    await channel.publish(part);
    // The subscriber keeps up, so its backlog causes no gap.
    await waitUntil(async () => /^d_engine_channel_backlog_bytes 0$/m.test(await engine.metrics()));
  }
  await waitUntil(() => gaps > 0);
});
