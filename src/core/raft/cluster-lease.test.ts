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

test("a leader with a synchronous backup commits only what it has stored in its own term", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const leader = cluster.elect("A");
  const { raft } = leader;
  raft.extendClusterLease(leader.now, 60_000);
  const next = (raft.backedUpIndex = raft.commitIndex) + 1;
  raft.proposeClusterLease(true);
  const [first, second] = [leader.propose("first")!, leader.propose("second")!];
  cluster.settle();
  raft.onBackedUp({ term: raft.term - 1, first: next, last: second.index });
  raft.onBackedUp({ term: raft.term, first: next + 1, last: second.index });
  assert.ok(raft.commitIndex < first.index);
  raft.onBackedUp({ term: raft.term, first: next, last: first.index });
  assert.equal(raft.commitIndex, first.index);

  raft.backedUpIndex = undefined;
  const third = leader.propose("third")!;
  cluster.settle();
  assert.equal(raft.commitIndex, third.index);
});

test("a leader that is elected again needs a new cluster lease", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const leader = cluster.elect("A");
  const { raft, now } = leader;
  raft.extendClusterLease(now, 600_000);
  raft.proposeClusterLease(true);
  leader.propose("first");
  cluster.settle();
  cluster.elect("B");
  cluster.elect("A");
  assert.deepEqual([raft.role, raft.lacksClusterLease], ["leader", true]);
});

test("a waiver of the cluster lease counts only in the term of its leader", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const leader = cluster.elect("A");
  const { raft } = leader;
  const { term } = raft;
  raft.proposeClusterLease(true);
  const { index } = leader.propose("first")!;
  cluster.settle();
  raft.waiveClusterLease(term - 1);
  assert.ok(raft.commitIndex < index);
  raft.waiveClusterLease(term);
  assert.equal(raft.commitIndex, index);

  cluster.elect("B");
  assert.deepEqual([raft.term, raft.lacksClusterLease], [term + 1, true]);
});

test("the only voter stays the leader while it waits for the cluster lease", () => {
  const cluster = new TestCluster({ letters: "A" });
  const { raft } = cluster.elect("A");
  const { term } = raft;
  raft.proposeClusterLease(true);
  cluster.advance(60_000);
  assert.deepEqual([raft.role, raft.term, raft.ready], ["leader", term, false]);
});
