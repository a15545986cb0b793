import assert from "node:assert/strict";
import { test } from "node:test";
import { createTestCluster } from "../testing/test-cluster.ts";

test("a returning member is ready only once it has caught up", async () => {
  const cluster = await createTestCluster({ seed: 5 });
  const leader = await cluster.leader();
  const { name } = cluster.engines.find((engine) => engine !== leader)!;
  await cluster.crash(name);
  for (let i = 0; i < 300; i++) await leader.put(`k${i}`, "v".repeat(50_000));
  const restarted = await cluster.restart(name);
  const states: string[] = [];
  const collecting = (async () => {
    for await (const state of restarted.watchState()) {
      states.push(state.kind === "starting" ? state.phase : state.kind);
      if (state.kind === "ready") break;
    }
  })();
  await restarted.waitReady({ timeoutMs: 30_000 });
  await collecting;
  assert.ok(states.includes("catchingUp"), states.join(", "));
  assert.notEqual(await restarted.get("k299", { consistency: "eventual" }), undefined);
  await cluster.close();
});
