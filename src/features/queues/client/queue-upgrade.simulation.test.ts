import assert from "node:assert/strict";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { buildEdited } from "../../../../test/simulation/mutants/mutant-bundle.ts";
import type { createTestCluster } from "../../../testing/test-cluster.ts";
import { untilAborted, untilCount } from "../test/queue-fixture.ts";

const START_AT_LEVEL_1 = {
  file: "node/membership/formation/bootstrap.ts",
  find: "const commonLevel = Math.min(FEATURE_LEVEL,",
  replace: "const commonLevel = Math.min(1,",
};

test("at feature level 1, queues work as before and reject only pausing and running a schedule", async (context) => {
  const { file, close } = await buildEdited([START_AT_LEVEL_1], "src/testing/test-cluster.ts");
  context.after(close);
  const built = (await import(pathToFileURL(file).href)) as { readonly createTestCluster: typeof createTestCluster };
  const cluster = await built.createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  const engine = await cluster.leader();
  const queue = (await cluster.connect()).queue("q");
  await queue.declareSchedules([{ name: "s", when: "@yearly", data: null }]);
  for (const method of ["pauseSchedule", "resumeSchedule", "runSchedule"] as const)
    await assert.rejects(queue[method]("s"), { code: "UNSUPPORTED", mayHaveApplied: false });
  await queue.addBulk(["a", "b", "c"].map((id) => ({ id, data: id, group: "g" })));
  await queue.cancel("c");
  assert.equal((await queue.add(null, { id: "c" })).added, false);
  queue.work({ concurrency: 3 }, ({ group }, { signal }) => group && untilAborted(signal));
  await untilCount(cluster, queue, "active", 2);

  await engine.cluster.finishUpgrade();
  await Promise.all([queue.add(null), queue.pauseSchedule("s")]);
  await queue.waitForResult((await queue.runSchedule("s")).id);
  await Promise.all(["a", "b"].map((id) => queue.cancel(id)));
  for (const id of ["a", "c"]) assert.equal((await queue.add(null, { id })).added, true);
  await untilCount(cluster, queue, "completed", 4);
  assert.deepEqual((await queue.listGroups()).groups, []);
});
