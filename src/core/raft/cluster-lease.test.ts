import assert from "node:assert/strict";
import { test } from "node:test";
import { TestCluster } from "./test/cluster.ts";

test("a leader that needs the cluster lease commits only while it holds one", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const leader = cluster.elect("A");
  const { raft } = leader;
  raft.extendClusterLease(leader.now, 300);
  assert.equal(raft.proposeClusterLease(true), undefined);
  const first = leader.propose("within the lease")!;
  cluster.settle();
  assert.equal(raft.commitIndex, first.index);

  cluster.advance(300);
  const second = leader.propose("after the lease")!;
  cluster.settle();
  assert.deepEqual([raft.commitIndex, raft.lacksClusterLease], [first.index, true]);

  // A lease counts from the start of its renewal, however late the response arrives.
  raft.extendClusterLease(leader.now - 300, 300);
  assert.equal(raft.commitIndex, first.index);
  raft.extendClusterLease(leader.now, 300);
  assert.equal(raft.commitIndex, second.index);
});
