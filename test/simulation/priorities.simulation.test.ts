/** Tests leader election with member priorities, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ObservedCluster } from "./observed-cluster.ts";
import type { FaultyCluster, FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import { slowTest } from "../support/depth.ts";

/** Starts a cluster with the given member priorities, and counts leader changes. */
async function start(
  priorities: readonly number[],
): Promise<{ readonly cluster: FaultyCluster; leader(): string; terms(): number }> {
  const cluster = new ObservedCluster({ seed: 3, nodes: priorities.length, priorities });
  for (const node of cluster.nodes) cluster.start(node);
  await cluster.scheduler.advance(40_000);
  return {
    cluster,
    leader: () => cluster.nodes.find(({ engine }) => engine?.isLeader() === true)?.name ?? "nobody",
    terms: () => Math.max(...cluster.nodes.map((node) => cluster.inspect(node)?.raft?.term ?? 0)),
  };
}

/** @guarantee availability */
test("the highest-priority voter leads, and regains leadership after an outage", async () => {
  const { cluster, leader, terms } = await start([1, 0, 5]);
  const n3 = cluster.node("n3");
  assert.equal(leader(), "n3");
  cluster.crash(n3);
  await cluster.scheduler.advance(60_000);
  assert.equal(leader(), "n1", "n1 has the highest priority of the available members");
  cluster.start(n3);
  await cluster.scheduler.advance(5_000);
  assert.equal(leader(), "n1", "n3 may fail again soon");
  await cluster.scheduler.advance(60_000);
  assert.equal(leader(), "n3");
  const before = terms();
  await cluster.scheduler.advance(600_000);
  assert.deepEqual([leader(), terms()], ["n3", before]);
});

/** @guarantee availability */
slowTest("leadership does not flap if the highest-priority voter cannot keep it", async () => {
  const { cluster, leader, terms } = await start([0, 0, 5]);
  assert.equal(leader(), "n3");
  const n3: FaultyNode = cluster.node("n3");
  // Each write takes longer than a leader may wait for its disk.
  n3.disk.speed = { minMs: 3_000, maxMs: 4_000 };
  const before = terms();
  for (let minute = 0; minute < 30; minute++) {
    for (let second = 0; second < 60; second++) {
      const node = cluster.node("n1");
      node.process!.deliver(() => void node.engine!.put("k", String(second)).catch(() => {}));
      await cluster.scheduler.advance(1_000);
    }
  }
  const changes = terms() - before;
  assert.ok(changes >= 1 && changes <= 10, `${changes} changes in half an hour`);
});
