import assert from "node:assert/strict";
import { test } from "node:test";
import { idOf, TestCluster } from "./test/cluster.ts";

test("at feature level 1, whose heartbeats do not tell all that is committed, a member that lags has not caught up", () => {
  const member = new TestCluster({ letters: "ABC" }).member("A");
  const envelope = { from: idOf("B"), to: member.id, term: 2 };
  const heartbeat = { kind: "Heartbeat", ...envelope, commitIndex: 0, leaderCommitIndex: 0, round: 1, clockMs: 0 } as const;
  member.step(heartbeat);
  assert.equal(member.raft.hasCaughtUp, false);
  member.step({ kind: "AppendEntries", ...envelope, prevLogIndex: 0, prevLogTerm: 0, commitIndex: 500, entries: [] });
  member.step(heartbeat);
  assert.equal(member.raft.hasCaughtUp, false);
});
