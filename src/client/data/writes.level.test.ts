import assert from "node:assert/strict";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import type { createTestCluster } from "../../testing/test-cluster.ts";
import { buildEdited } from "../../../test/simulation/mutants/canary-bundle.ts";

const FOUNDED_AT_LEVEL_1 = {
  file: "node/members/founding.ts",
  find: "const commonLevel = Math.min(FEATURE_LEVEL,",
  replace: "const commonLevel = Math.min(1,",
};

test("until the upgrade to feature level 2 finishes, no increment or user write reaches the log", async (context) => {
  const { file, close } = await buildEdited([FOUNDED_AT_LEVEL_1], "src/testing/test-cluster.ts");
  context.after(close);
  const built = (await import(pathToFileURL(file).href)) as { readonly createTestCluster: typeof createTestCluster };
  const cluster = await built.createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  const engine = await cluster.leader();
  const fleeting = ["a", "b"].map((put) => ({ put, value: "", ttlMs: 60_000 }));
  const calls = [
    () => engine.increment("n"),
    () => engine.txn({ success: [{ increment: "n" }] }),
    () => engine.txn({ success: fleeting }),
  ];
  await engine.txn({ success: fleeting.slice(1) });
  await cluster.clock.advance(2_000);
  const { commitIndex } = await engine.maintenance.status();
  for (const call of calls) await assert.rejects(call, { code: "UNSUPPORTED", mayHaveApplied: false });
  assert.equal((await engine.maintenance.status()).commitIndex, commitIndex);
  // At level 1, nothing would authorize this write.
  await assert.rejects(engine.as("nobody").put("key", ""), { code: "UNSUPPORTED", mayHaveApplied: false });
  assert.equal(await engine.get("key"), undefined);

  // This member will start with a log that lacks the new level.
  const { name } = cluster.engines.find((each) => each !== engine)!;
  cluster.link(engine.name, name, "cut");
  await engine.cluster.finishUpgrade();
  for (const call of calls) await call();
  await assert.rejects(engine.as("nobody").put("key", ""), { code: "PERMISSION_DENIED" });
  const increment = (await cluster.restart(name)).increment("n");
  cluster.heal();
  assert.equal(await increment, 3);
});
