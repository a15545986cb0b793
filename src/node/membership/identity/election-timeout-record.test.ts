import assert from "node:assert/strict";
import { test } from "node:test";
import { FaultyCluster } from "../../../testing/test/faulty-cluster.ts";

/** @guarantee lease-reads */
test("members restarted with a lower election timeout keep their earlier promises, and then record the new timeout", async () => {
  const electionTimeoutsMs = [4_000, 4_000, 4_000];
  const cluster = new FaultyCluster({ seed: 1, nodes: 3, engine: { heartbeatMs: 30 }, electionTimeoutsMs });
  const { nodes, scheduler } = cluster;
  const hasLeader = (): boolean => nodes.some((node) => cluster.inspect(node)?.raft?.role === "leader");
  const recorded = (): readonly unknown[] => nodes.map((node) => cluster.identity(node)?.electionTimeoutMs);
  const restart = (electionTimeoutMs: number): void => {
    electionTimeoutsMs.fill(electionTimeoutMs);
    for (const node of nodes) cluster.crash(node);
    for (const node of nodes) cluster.start(node);
  };
  restart(4_000);
  await scheduler.advance(10_000);
  assert.deepEqual([hasLeader(), recorded()], [true, [4_000, 4_000, 4_000]]);
  // A second restart must not shorten the wait either.
  for (let i = 0; i < 2; i++) {
    restart(100);
    await scheduler.advance(950);
    assert.equal(hasLeader(), false, "a quarter of the earlier timeout was promised");
  }
  await scheduler.advance(3_500);
  assert.deepEqual([hasLeader(), recorded()], [true, [100, 100, 100]]);
  restart(2_000);
  await scheduler.advance(100);
  assert.deepEqual(recorded(), [2_000, 2_000, 2_000]);
});

test("a member that cannot record a higher election timeout does not start Raft", async () => {
  const electionTimeoutsMs = [500, 500];
  const cluster = new FaultyCluster({ seed: 1, nodes: 2, engine: { heartbeatMs: 30 }, electionTimeoutsMs });
  const node = cluster.node("n1");
  for (const each of cluster.nodes) cluster.start(each);
  await cluster.scheduler.advance(3_000);
  cluster.crash(node);
  electionTimeoutsMs.fill(4_000);
  node.disk.fileSystem.fail({ operation: "write", errno: "EIO", pathPart: "identity" });
  cluster.start(node);
  await cluster.scheduler.advance(1_000);
  assert.match(String(node.openError), /identity/);
  assert.ok(cluster.inspect(node)?.raft === undefined);
  assert.equal(cluster.identity(node)?.electionTimeoutMs, 500);
});
