/** test/simulation/stop-order-scenarios.ts explores the orders. These tests cover what happens while most voters are away. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createTestCluster, type TestCluster } from "../../../testing/test-cluster.ts";

const NOT_LEFT = { code: "UNAVAILABLE", details: { reason: "notLeft" }, isRetryable: false };

async function stopTwo(cluster: TestCluster): Promise<void> {
  await Promise.all(["n2", "n3"].map((name) => cluster.engine(name).close()));
  await Promise.all(["n2", "n3"].map((name) => cluster.wipe(name)));
}

test("writes and leases wait until most voters are back", async () => {
  await using cluster = await createTestCluster({ seed: 1, engine: { ifWiped: "replace" } });
  const n1 = cluster.engine("n1");
  const lease = await n1.lease({ ttlMs: 10_000, keepAlive: false });
  await n1.put("leased", "v", { lease });
  await stopTwo(cluster);
  await assert.rejects(n1.put("k", "v", { timeoutMs: 30_000 }), { code: "TIMEOUT" });
  assert.equal(n1.health().ready, false);

  await cluster.restart("n2");
  await n1.put("k", "v");
  assert.equal((await cluster.engine("n2").get("leased"))?.text(), "v");
});

test("the member that stayed goes on alone once an operator removes the others", async () => {
  await using cluster = await createTestCluster({ seed: 1, engine: { ifWiped: "replace" } });
  await stopTwo(cluster);
  for (const name of ["n2", "n3"]) await cluster.removeMember(name);
  await cluster.engine("n1").put("k", "v");
});

test("a member that cannot leave closes, and reports that to each call that asks it to leave", async () => {
  await using cluster = await createTestCluster({ seed: 1 });
  const [n1, n2] = [cluster.engine("n1"), cluster.engine("n2")];
  await n1.close();
  await assert.rejects(n1.close({ leave: true }), NOT_LEFT);
  await assert.rejects(n2.close({ leave: true }), NOT_LEFT);
  assert.equal(n2.state.kind, "closed");
  await assert.rejects(n2.close({ leave: true }), NOT_LEFT);
  await n2.close();
});
