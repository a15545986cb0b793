import assert from "node:assert/strict";
import { test } from "node:test";
import { memberIdOf, TestCluster } from "./test/cluster.ts";

test("followers that lose their connection to the leader stagger their campaigns after the election timeout", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  cluster.elect("A");
  const [b, c] = [cluster.member("B"), cluster.member("C")];
  const initialDeadline = b.raft.nextDeadline();
  b.raft.onConnectionLost(c.id);
  assert.equal(b.raft.nextDeadline(), initialDeadline, "a broken connection to another follower has no effect");
  for (const { raft } of [b, c]) raft.onConnectionLost(memberIdOf("A"));
  assert.deepEqual([b.raft.nextDeadline() - b.now, c.raft.nextDeadline() - c.now], [1_025, 1_125]);
  cluster.advance(1_025);
  cluster.settle(({ from, to }) => from === memberIdOf("A") || to === memberIdOf("A"));
  assert.equal(b.raft.role, "leader");
});

test("a broken connection causes no election while the leader's messages still arrive", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const {
    id,
    raft: { term },
  } = cluster.elect("A");
  for (let beat = 0; beat < 30; beat++) {
    for (const letter of "BC") cluster.member(letter).raft.onConnectionLost(id);
    cluster.advance(100);
    cluster.settle();
  }
  assert.deepEqual([cluster.member("B").raft.leader, cluster.member("B").raft.term], [id, term]);
});
