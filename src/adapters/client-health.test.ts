import assert from "node:assert/strict";
import { test } from "node:test";
import { openCluster, until } from "../recipes/test/queue-fixture.ts";
import { checkClientHealth } from "./client-health.ts";

test("embedded, namespaced and remote clients are ready only while their member has a quorum", async (context) => {
  const cluster = await openCluster(context, { nodes: 2 });
  const engine = cluster.engine("n1");
  const clients = [engine, engine.namespace("app/"), await cluster.connect()];
  for (const client of clients) assert.deepEqual(await checkClientHealth(client), { ready: true, reasons: [] });
  await cluster.crash("n2");
  await until(cluster, () => !engine.health().ready);
  for (const client of clients) {
    const { ready, reasons } = await checkClientHealth(client);
    assert.ok(!ready && reasons.length > 0);
  }
});
