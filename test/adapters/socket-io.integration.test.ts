/** Socket.IO servers on an embedded engine and a remote client. socket-io.interop.test.ts compares the adapter with others. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createAdapter, createEmitter, type SocketIoAdapter } from "d-engine/socket.io";
import { io } from "socket.io-client";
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
  one.emit("oversized", Buffer.alloc(65 << 20));
  await waitUntil(() => {
    one.emit("next");
    return gaps[1]! > 0;
  });
  assert.equal(gaps[0], 0);
});

test("incomplete messages beyond 128 MiB are dropped, which is a gap", TEST_TIMEOUT, async (context) => {
  const { engine } = await openReplicas(context);
  let gaps = 0;
  const { server } = await listen(createAdapter(engine, { onGap: () => gaps++ }));
  context.after(() => server.close());
  const codec = { encode: (bytes: unknown) => bytes as Buffer, decode: () => undefined };
  const channel = engine.channel("socket.io", { codec });
  const part = Buffer.alloc(1_000_000, "*");
  for (let index = 0; index < 140; index++) {
    assert.ok(index > 128 || gaps === 0);
    part.writeUInt16LE(index, 32);
    await channel.publish(part);
    // The subscriber keeps up, so its backlog causes no gap.
    await waitUntil(async () => /^d_engine_channel_backlog_bytes 0$/m.test(await engine.metrics()));
  }
  await waitUntil(() => gaps > 0);
});

test(
  "requests are complete from the start of a server or dynamic namespace until after its end",
  TEST_TIMEOUT,
  async (context) => {
    const { clients } = await openReplicas(context);
    const servers = await Promise.all(
      clients.map((client) => listen(createAdapter(client), { cleanupEmptyChildNamespaces: true })),
    );
    context.after(() => Promise.all(servers.map(({ server }) => server.close())));
    const seen: unknown[] = [];
    for (const { server } of servers)
      server.of(/^\/document/).on("connection", async (socket) => {
        const { nsp } = socket;
        socket.on("disconnect", () =>
          nsp.fetchSockets().then(
            ({ length }) => seen.push(length),
            () => {},
          ),
        );
        const [sockets, acks, rooms] = await Promise.all([
          nsp.fetchSockets(),
          socket.broadcast.timeout(60_000).emitWithAck("ask"),
          (nsp.adapter as SocketIoAdapter).allRooms(),
        ]);
        seen.push([sockets.length, acks.length, rooms.size, (await nsp.local.timeout(60_000).emitWithAck("ask")).length]);
      });
    for (const [at, { port }] of servers.entries()) {
      const socket = io(`http://127.0.0.1:${port}/document`, { transports: ["websocket"], reconnection: false });
      context.after(() => socket.close());
      socket.on("ask", (reply) => reply());
      await waitUntil(() => seen.length > at);
      if (at === 1) socket.close();
    }
    await waitUntil(() => seen.length === 3);
    assert.deepEqual(seen, [[1, 0, 1, 1], [2, 1, 2, 1], 1]);
  },
);

test("a closing client sends what was emitted and leaves no server, and an emitter is none", TEST_TIMEOUT, async (context) => {
  const {
    engine,
    clients: [, remote],
  } = await openReplicas(context);
  const [{ server }, { server: leaving }] = [await listen(createAdapter(engine)), await listen(createAdapter(remote))];
  context.after(() => Promise.all([server.close(), leaving.close()]));
  const received: unknown[] = [];
  server.on("note", (from) => received.push(from));
  await waitUntil(async () => (await server.sockets.adapter.serverCount()) === 2);
  const errors: unknown[] = [];
  const emitter = createEmitter(remote, { onError: (error) => errors.push(error) });
  assert.throws(() => emitter.emit("disconnect"), { code: "INVALID_ARGUMENT" });
  assert.throws(() => emitter.emit("ask", () => {}), { code: "INVALID_ARGUMENT" });
  void emitter.serverSideEmit("note", "emitter");
  leaving.serverSideEmit("note", "server");
  await remote.close();
  await waitUntil(() => received.length === 2);
  assert.deepEqual(await server.fetchSockets(), []);
  assert.equal(await server.sockets.adapter.serverCount(), 1);

  await assert.rejects(leaving.fetchSockets(), { code: "CLOSED" });
  await assert.rejects(leaving.of("/late").fetchSockets(), { code: "CLOSED" });
  await assert.rejects(emitter.emit("late"), { code: "CLOSED" });
  assert.equal(errors.length, 1);
});

test("closing a server waits for the requests of its disconnect listeners", TEST_TIMEOUT, async (context) => {
  const { clients } = await openReplicas(context);
  const [closing, other] = await Promise.all(clients.map((client) => listen(createAdapter(client))));
  context.after(() => other!.server.close());
  let fetched: unknown;
  closing!.server.on("connection", (socket) =>
    socket.on("disconnect", async () => (fetched = await closing!.server.fetchSockets())),
  );
  const socket = io(`http://127.0.0.1:${closing!.port}`, { transports: ["websocket"], reconnection: false });
  context.after(() => socket.close());
  await waitUntil(() => socket.connected);
  await closing!.server.close();
  assert.deepEqual(fetched, []);
});
