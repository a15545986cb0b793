import assert from "node:assert/strict";
import { test } from "node:test";
import { createTestCluster } from "../testing/test-cluster.ts";

test("a full rate limiter and a skipped occurrence warn without a logger", async (context) => {
  const warnings: string[] = [];
  const onWarning = (warning: Error): void => void warnings.push(String(warning));
  process.on("warning", onWarning);
  context.after(() => process.off("warning", onWarning));
  await using cluster = await createTestCluster({ nodes: 1, seed: 1 });
  const client = await cluster.connect();
  const limiter = client.rateLimiter("logins", { max: 1, windowMs: 60_000, maxKeys: 1 });
  for (const key of ["ann", "bob"]) await limiter.consume(key);
  const schedule = client.schedule("report", { everyMs: 1_000 }, () => cluster.clock.sleep(1_500));
  await cluster.clock.sleep(4_000);
  await schedule.close();
  assert.match(warnings.join("\n"), /^DEngineWarning: .*logins.* new keys/m);
  assert.match(warnings.join("\n"), /^DEngineWarning: schedule report skipped an occurrence \(overlap\)/m);
});
