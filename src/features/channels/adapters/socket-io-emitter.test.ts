import assert from "node:assert/strict";
import { test } from "node:test";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import { createEmitter } from "./socket-io.ts";

const codec = { encode: (bytes: unknown) => bytes as Uint8Array, decode: (bytes: Uint8Array) => bytes };

test("the first event of an emitter on a member that has just started arrives", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const leader = await cluster.leader();
  const [server, script] = cluster.engines.filter((engine) => engine !== leader).map(({ name }) => name) as [string, string];
  const channel = cluster.engine(server).channel("socket.io", { codec });
  const subscription = channel.subscribe();
  await subscription.ready();
  await cluster.crash(script);
  await cluster.clock.advance(5_000);
  cluster.link(server, script, { delayMs: 100 });
  await cluster.restart(script);
  await Promise.all([createEmitter(cluster.engine(script)).emit("report ready"), cluster.clock.advance(4_000)]);
  await channel.publish(Uint8Array.of(0));
  for await (const event of subscription) if (event.kind === "message") return assert.ok((event.data as Uint8Array).length > 1);
});
