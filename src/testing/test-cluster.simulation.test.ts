import assert from "node:assert/strict";
import { test } from "node:test";
import { createTestCluster } from "./test-cluster.ts";

test("a member that was paused for 60,000 heartbeats catches up", async () => {
  await using cluster = await createTestCluster({ seed: 1, engine: { heartbeatMs: 10 } });
  cluster.pause("n1");
  await cluster.clock.advance(600_000);
  await cluster.engine("n2").put("k", "v");
  cluster.resume("n1");
  await cluster.settle();
  assert.equal((await cluster.engine("n1").get("k"))?.text(), "v");
});
