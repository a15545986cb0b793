import assert from "node:assert/strict";
import { test } from "node:test";
import { commandEntry, memberIdOf, TestCluster } from "./test/cluster.ts";

test("a member that lacks what the leader has committed is not caught up", () => {
  const member = new TestCluster({ letters: "ABC" }).member("A");
  const envelope = { from: memberIdOf("B"), to: member.id, term: 2 };
  const heartbeat = { kind: "Heartbeat", ...envelope, commitIndex: 0, leaderCommitIndex: 500, round: 1, clockMs: 0 } as const;
  member.step(heartbeat);
  assert.equal(member.raft.hasCaughtUp, false);
  member.step({ kind: "AppendEntries", ...envelope, prevLogIndex: 0, prevLogTerm: 0, commitIndex: 500, entries: [] });
  member.step(heartbeat);
  assert.equal(member.raft.hasCaughtUp, false);
});

test("a member that was slow to catch up also needs what was committed in the meantime", () => {
  const member = new TestCluster({ letters: "ABC" }).member("A");
  const envelope = { from: memberIdOf("B"), to: member.id, term: 2 };
  /** The leader has committed up to `commitIndex`, and the member receives entries up to `length`. */
  const replicate = (length: number, commitIndex: number): boolean => {
    const entries = Array.from({ length }, (_, at) => commandEntry({ index: at + 1, term: 2 }));
    member.advance(100);
    member.step({ kind: "AppendEntries", ...envelope, prevLogIndex: 0, prevLogTerm: 0, commitIndex, entries });
    member.raft.onApplied(length);
    member.step({ kind: "Heartbeat", ...envelope, commitIndex: length, leaderCommitIndex: commitIndex, round: 1, clockMs: 0 });
    return member.raft.hasCaughtUp;
  };
  for (let committed = 10; committed < 50; committed++) replicate(0, committed);
  assert.deepEqual([replicate(10, 50), replicate(50, 51)], [false, true]);
});
