/** Tests a member that has the log long before it has applied it, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { EngineError } from "../../src/errors.ts";
import { ObservedCluster } from "./observed-cluster.ts";

/** Returns a cluster whose members apply one record per iteration, and a function that makes n3's iterations take 2 ms. */
async function startWithSlowApply(priorities: readonly number[]) {
  const cluster = new ObservedCluster({ seed: 3, nodes: 3, priorities, node: { maxIterationRecords: 1 } });
  for (const node of cluster.nodes) cluster.start(node);
  await cluster.scheduler.advance(40_000);
  const [n1, n3] = [cluster.node("n1"), cluster.node("n3")];
  return {
    cluster,
    n3,
    slowDown(): void {
      const process = n3.process!;
      process.clock.defer = (run) => void process.deliverAfter(2, run);
    },
    async putKeys(count: number): Promise<void> {
      n1.process!.deliver(() => {
        for (let key = 0; key < count; key++) void n1.engine!.put(`k${key}`, "");
      });
      await cluster.scheduler.advance(500);
    },
    /** Returns the number of committed entries that n3 has yet to apply. */
    lag(): number {
      const { raft, appliedIndex } = cluster.inspect(n3)!;
      return raft!.commitIndex - appliedIndex;
    },
  };
}

test("a returning member's priority counts only once it has applied what it has missed", async () => {
  const { cluster, n3, slowDown, putKeys, lag } = await startWithSlowApply([0, 0, 5]);
  cluster.crash(n3);
  await cluster.scheduler.advance(10_000);
  await putKeys(8_000);
  cluster.start(n3);
  slowDown();
  await cluster.scheduler.advance(14_000);
  assert.ok(lag() > 0);
  assert.equal(cluster.inspect(n3)!.raft!.role, "follower");
  await cluster.scheduler.advance(30_000);
  assert.ok(n3.engine!.isLeader());
});

test("a new leader is ready only once it has applied the entries of earlier terms", async () => {
  const { cluster, n3, slowDown, putKeys, lag } = await startWithSlowApply([5, 0, 0]);
  slowDown();
  await putKeys(2_000);
  n3.process!.deliver(() => void n3.engine!.cluster.moveLeader(n3.memberId));
  await cluster.scheduler.advance(500);
  assert.ok(lag() > 0);
  assert.deepEqual([cluster.inspect(n3)!.raft!.role, n3.engine!.state.kind], ["leader", "starting"]);
  await cluster.scheduler.advance(5_000);
  assert.equal(n3.engine!.state.kind, "ready");
});

for (const role of ["follower", "leader"]) {
  test(`a write that times out behind the entries that a ${role} has yet to apply does not blame the quorum`, async () => {
    const { cluster, n3, slowDown, putKeys } = await startWithSlowApply(role === "leader" ? [0, 0, 5] : [5, 0, 0]);
    slowDown();
    await putKeys(4_000);
    let error: unknown;
    n3.process!.deliver(() => void n3.engine!.put("late", "", { timeoutMs: 1_000 }).catch((caught) => (error = caught)));
    await cluster.scheduler.advance(1_500);
    assert.equal(cluster.inspect(n3)!.raft!.role, role);
    assert.ok(EngineError.is(error, "TIMEOUT"));
    assert.deepEqual([error.details.waitedFor, error.mayHaveApplied], ["queue", true]);
    assert.match(error.message, /this node did not apply the committed entries within 1000 ms/);
  });
}
