import assert from "node:assert/strict";
import { test } from "node:test";
import { createTestCluster } from "../../testing/test-cluster.ts";

/** @guarantee eventual-reads */
test("a partitioned member serves eventual reads only while its data is within the caller's staleness limit", async () => {
  const cluster = await createTestCluster({ seed: 5 });
  const leader = await cluster.leader();
  const follower = cluster.engines.find((engine) => engine !== leader)!;
  const others = cluster.engines.filter((engine) => engine !== follower).map(({ name }) => name);
  const { revision } = await leader.put("k", "before");
  const read = (maxStalenessMs: number | undefined, timeoutMs = 300): Promise<string | undefined> =>
    follower
      .get("k", { consistency: "eventual", timeoutMs, ...(maxStalenessMs === undefined ? {} : { maxStalenessMs }) })
      .then((kv) => kv?.text());
  await follower.get("k", { consistency: "eventual", minRevision: revision });
  // This read confirms with the leader, which keeps the data fresh enough for the next two seconds.
  assert.equal(await read(2_000), "before");
  cluster.partition([follower.name], others);
  await leader.put("k", "after");
  assert.equal(await read(2_000), "before", "the newer write is less than two seconds old");
  await assert.rejects(read(0), { code: "TIMEOUT", mayHaveApplied: false });
  await cluster.clock.advance(2_000);
  assert.equal(await read(undefined), "before", "without a limit, the result may be arbitrarily stale");
  await assert.rejects(read(2_000), { code: "TIMEOUT" });
  cluster.heal();
  assert.equal(await read(2_000, 20_000), "after");
  await cluster.close();
});

test("a leader and a follower serve many bounded-staleness reads", async () => {
  const cluster = await createTestCluster({ seed: 6 });
  const leader = await cluster.leader();
  const follower = cluster.engines.find((engine) => engine !== leader)!;
  const { revision } = await leader.put("k", "1");
  for (const engine of [leader, follower]) {
    for (let i = 0; i < 50; i++) {
      const options = { consistency: "eventual", maxStalenessMs: 1_000, minRevision: revision } as const;
      assert.equal((await engine.get("k", options))?.text(), "1");
      const read = await engine.range({ all: true }, options);
      assert.equal(read.count, 1);
    }
  }
  await cluster.close();
});
