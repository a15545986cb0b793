/** Members that the quorum does not need receive their entries slightly later, in batches. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createConfiguration, memberIdOf, letterOf, TestCluster, TIMING, type TestMember } from "./test/cluster.ts";

const BATCH_DELAY_MS = 4;

/**
 * Returns a leader that has just sent an entry to all members. `write` returns the recipients of
 * the next one.
 */
function startWriting(voters: string, learners = ""): { cluster: TestCluster; leader: TestMember; write: () => string } {
  const timing = { ...TIMING, batchDelayMs: BATCH_DELAY_MS };
  const cluster = new TestCluster({
    letters: voters + learners,
    configuration: createConfiguration({ voters, learners }),
    timing,
  });
  const leader = cluster.elect("A");
  cluster.advance(BATCH_DELAY_MS);
  const write = (): string => {
    leader.propose("x");
    const sent = cluster.messages.filter((message) => message.kind === "AppendEntries" && message.entries.length > 0);
    cluster.settle();
    return sent.map(({ to }) => letterOf(to)).join("");
  };
  assert.equal(write(), (voters + learners).slice(1), "the first write after an idle period is sent to all members");
  return { cluster, leader, write };
}

for (const [voters, learners, fastPeers] of [
  ["AB", "", "B"],
  ["ABC", "", "B"],
  ["ABCD", "", "BC"],
  ["ABCDE", "", "BC"],
  ["ABC", "D", "B"],
  ["A", "B", ""],
] as const) {
  test(`the voters ${voters} commit immediately, and the other voters and learners "${learners}" follow after the delay`, () => {
    const { cluster, leader, write } = startWriting(voters, learners);
    assert.deepEqual([write(), write()], [fastPeers, fastPeers]);
    assert.equal(leader.raft.commitIndex, leader.raft.lastIndex);
    assert.ok(leader.raft.nextDeadline() <= leader.now + BATCH_DELAY_MS);
    cluster.advance(BATCH_DELAY_MS);
    cluster.settle();
    for (const { raft } of cluster.members.values()) assert.equal(raft.commitIndex, leader.raft.lastIndex);
    assert.ok(leader.raft.nextDeadline() > leader.now);
  });
}

test("if the fast member fails, one write waits for the delay, and then the other member takes its place", () => {
  const { cluster, leader, write } = startWriting("ABC");
  cluster.member("B").crash();
  write();
  assert.equal(leader.raft.commitIndex, leader.raft.lastIndex - 1);
  cluster.advance(BATCH_DELAY_MS);
  cluster.settle();
  for (let i = 0; i < 3; i++) assert.match(write(), /C/);
  assert.equal(leader.raft.commitIndex, leader.raft.lastIndex);
});

test("a member gets all held entries immediately when it requests a read index or awaits a commit", () => {
  for (const trigger of ["read", "commit"]) {
    const { cluster, leader, write } = startWriting("ABC");
    write();
    const lagging = cluster.member("C");
    if (trigger === "read") lagging.raft.requestRead(1);
    else leader.raft.awaitCommit(memberIdOf("C"), leader.raft.lastIndex);
    for (const member of [lagging, leader]) member.endIteration();
    cluster.settle();
    assert.equal(lagging.raft.commitIndex, leader.raft.lastIndex);
    assert.match(write(), /C/);
  }
});

test("nothing is held back while the leader's own disk lags", () => {
  const { cluster, leader } = startWriting("ABC");
  const run = (): void => {
    while (cluster.deliverOne() !== undefined || cluster.member("B").persist() || cluster.member("C").persist());
  };
  leader.propose("waits for the lagging member");
  cluster.advance(BATCH_DELAY_MS);
  run();
  leader.propose("does not wait");
  run();
  assert.equal(leader.raft.commitIndex, leader.raft.lastIndex);
  assert.equal(leader.raft.persistedIndex, leader.raft.lastIndex - 2);
});

test("a leadership transfer does not wait for the delay", () => {
  const { cluster, leader, write } = startWriting("ABC");
  write();
  assert.equal(leader.raft.transferLeadership(memberIdOf("C")), undefined);
  leader.endIteration();
  cluster.settle();
  assert.equal(cluster.member("C").raft.role, "leader");
});

test("a leader awaits its disk only once a follower has acknowledged, and a follower only for committed entries", () => {
  const { cluster, leader } = startWriting("ABC");
  const [b, c] = [cluster.member("B"), cluster.member("C")];
  const deliver = (): void => {
    while (cluster.deliverOne() !== undefined);
  };
  cluster.advance(BATCH_DELAY_MS);
  cluster.settle();
  leader.propose("x");
  deliver();
  assert.deepEqual([leader.raft.awaitsDisk, b.raft.awaitsDisk], [false, false]);
  c.persist();
  deliver();
  assert.equal(leader.raft.awaitsDisk, true);
  leader.persist();
  assert.equal(leader.raft.awaitsDisk, false);
  leader.advance(BATCH_DELAY_MS);
  leader.propose("y");
  deliver();
  assert.equal(b.raft.awaitsDisk, true, "B has learned of the commit, and its store waits for its log");
});

test("followers learn immediately of the first commit after an idle period, but not of the next", () => {
  const { cluster, leader, write } = startWriting("ABC");
  const lags = (): number[] => ["B", "C"].map((letter) => leader.raft.commitIndex - cluster.member(letter).raft.commitIndex);
  cluster.advance(20);
  cluster.settle();
  write();
  assert.deepEqual(lags(), [0, 0]);
  write();
  assert.deepEqual(lags(), [1, 1]);
});

test("held-back entries never exceed their byte limit", () => {
  const { leader, write } = startWriting("ABC");
  const bytes = leader.raft.entries(leader.raft.lastIndex, leader.raft.lastIndex, 1)[0]!.record.byteLength;
  leader.raft.limitBatchBytes(2 * bytes);
  assert.deepEqual([write(), write(), write()], ["B", "B", "BC"]);
});

test("under a stream of writes, the fast follower learns of commits in batches, unless it has callers", () => {
  const { cluster, leader, write } = startWriting("ABC");
  const lagAfterWrite = (): number => {
    cluster.advance(1);
    cluster.settle();
    write();
    return leader.raft.commitIndex - cluster.member("B").raft.commitIndex;
  };
  assert.deepEqual(Array.from({ length: 2 * BATCH_DELAY_MS }, lagAfterWrite), [2, 3, 4, 1, 2, 3, 4, 1]);
  leader.raft.awaitCommit(memberIdOf("B"), leader.raft.lastIndex);
  assert.deepEqual(Array.from({ length: BATCH_DELAY_MS }, lagAfterWrite), [1, 1, 1, 1]);
});
