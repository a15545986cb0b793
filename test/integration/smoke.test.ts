/** The quick tier's check of real processes, disks and sockets. The integration tier goes much further. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { withCluster } from "../support/node-commands.ts";
import { RecordedClients } from "../support/recorded-clients.ts";

const WRITES_PER_PHASE = 50;

test("three processes lose no acknowledged write when their leader is killed", { timeout: 280_000 }, async (context) => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const clients = new RecordedClients();
    const moreWrites = async (): Promise<void> => {
      const goal = clients.acknowledgedWrites + WRITES_PER_PHASE;
      while (clients.acknowledgedWrites < goal) await sleep(10, undefined, { signal: context.signal });
    };
    context.after(() => clients.stop());
    clients.start(cluster.nodes, 1);
    await moreWrites();
    const killed = await cluster.leader();
    await killed.kill();
    assert.notEqual(await cluster.leader(), killed);
    await moreWrites();
    await killed.start();
    await killed.request({ kind: "leader" });
    await moreWrites();
    await clients.stop();
    await clients.check(cluster.nodes);
  });
});
