/** Tests a follower whose disk has lost acknowledged entries, for example after a volume rollback. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { commandEntry, memberIdOf, TestCluster, entryText, TIMING } from "./test/cluster.ts";

for (const isIdle of [true, false]) {
  test(`a follower that has lost its tail catches up under the same ${isIdle ? "idle" : "busy"} leader`, () => {
    const cluster = new TestCluster({ letters: "ABC" });
    const leader = cluster.elect("A");
    for (const text of "uvwxyz") leader.propose(text);
    cluster.settle();
    const follower = cluster.member("B");
    follower.crash();
    follower.disk.entries.length -= 3;
    follower.restart();
    if (isIdle) leader.raft.onUnreachable(follower.id);
    else leader.propose("more");
    cluster.advance(TIMING.heartbeatMs);
    cluster.settle();
    assert.deepEqual(follower.disk.entries.map(entryText), leader.disk.entries.map(entryText));

    cluster.member("C").crash();
    const entry = leader.propose("needs B")!;
    cluster.settle();
    assert.equal(leader.raft.commitIndex, entry.index);
  });
}

test("a heartbeat does not commit entries that the lost tail had replaced", () => {
  const member = new TestCluster({ letters: "ABC" }).member("A");
  const old = [1, 2].map((index) => commandEntry({ index, term: 1 }, "replaced"));
  member.step({
    kind: "AppendEntries",
    from: memberIdOf("B"),
    to: member.id,
    term: 1,
    prevLogIndex: 0,
    prevLogTerm: 0,
    commitIndex: 0,
    entries: old,
  });
  member.step({
    kind: "Heartbeat",
    from: memberIdOf("C"),
    to: member.id,
    term: 2,
    commitIndex: 2,
    leaderCommitIndex: 2,
    round: 1,
    clockMs: 0,
  });
  assert.equal(member.raft.commitIndex, 0);
});
