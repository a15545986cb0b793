/** Tests when a leader saves a follower work: commit notices that nobody waits for, and the replay of a long log. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { commandRecord, TestCluster, TIMING, type TestMember } from "./test/cluster.ts";

function proposeUnobserved(leader: TestMember): void {
  leader.beginIteration();
  leader.raft.propose(commandRecord("hit"), "command", false);
  leader.endIteration();
  leader.cluster.settle();
}

test("a follower learns an unobserved entry's commit when it asks, with an observed entry, or from the next heartbeat", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const leader = cluster.elect("A");
  const follower = cluster.member("B");
  const triggers = [
    () => leader.raft.awaitCommit(follower.id, leader.raft.lastIndex),
    () => leader.propose("put"),
    () => cluster.advance(TIMING.heartbeatMs),
  ];
  for (const trigger of triggers) {
    cluster.advance(TIMING.heartbeatMs);
    cluster.settle();
    proposeUnobserved(leader);
    const hit = leader.raft.lastIndex;
    cluster.advance(TIMING.heartbeatMs / 2);
    cluster.settle();
    assert.deepEqual([leader.raft.commitIndex, follower.raft.commitIndex], [hit, hit - 1]);
    trigger();
    leader.endIteration();
    cluster.settle();
    assert.ok(follower.raft.commitIndex >= hit);
  }
});

test("a restarted follower learns the commit index as soon as it connects", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const leader = cluster.elect("A");
  leader.propose("x");
  cluster.settle();
  const follower = cluster.member("B");
  follower.crash();
  follower.restart();
  leader.beginIteration();
  leader.raft.onConnected(follower.id);
  leader.endIteration();
  cluster.settle();
  assert.deepEqual([follower.raft.leader, follower.raft.commitIndex], [leader.id, leader.raft.commitIndex]);
});

for (const entries of [5, 20]) {
  const isLong = entries > 10;
  test(`a member with an empty log ${isLong ? "gets a snapshot instead of a long log" : "replays a short log"}`, () => {
    const cluster = new TestCluster({ letters: "ABC", limits: { maxReplayEntries: 10 } });
    const newcomer = cluster.member("C");
    newcomer.crash();
    const leader = cluster.elect("A");
    for (let i = 0; i < entries; i++) leader.propose("x");
    cluster.settle();
    leader.apply();
    // The log is kept, so that either way is possible.
    leader.snapshot(leader.appliedIndex, 0);
    newcomer.restart();
    for (let i = 0; i < 3; i++) {
      cluster.advance(TIMING.heartbeatMs);
      cluster.settle();
    }
    assert.equal(newcomer.raft.commitIndex, leader.raft.lastIndex);
    assert.equal(newcomer.disk.base.lastIncludedIndex > 1, isLong);
  });
}

test("under a stream of reads, no follower is left out for longer than staggered campaigns allow", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const leader = cluster.elect("A");
  const unasked = cluster.member("C");
  const read = (requestId: number): void => {
    leader.beginIteration();
    leader.raft.requestRead(requestId);
    leader.endIteration();
    cluster.settle();
  };
  cluster.advance(TIMING.heartbeatMs);
  cluster.settle();
  let asked = "";
  for (let tenth = 1; tenth <= 10; tenth++) {
    const { round } = leader.raft;
    read(tenth);
    asked += leader.raft.hasRespondedAfter(unasked.id, round) ? "x" : "-";
    cluster.advance(TIMING.heartbeatMs / 10);
    cluster.settle();
  }
  assert.equal(asked, "---x--x--x");
});
