import assert from "node:assert/strict";
import { test } from "node:test";
import { memberIdOf, TestCluster } from "./test/cluster.ts";

test("a leader does not transfer leadership to a member whose connection just broke", () => {
  for (const disconnected of [..."BCDE"].map(memberIdOf)) {
    const cluster = new TestCluster({ letters: "ABCDE" });
    const { raft } = cluster.elect("A");
    raft.onConnectionLost(disconnected);
    raft.transferLeadership(undefined);
    cluster.member("A").advance(0);
    cluster.settle(({ from, to }) => from === disconnected || to === disconnected);
    assert.ok(raft.leader !== undefined && raft.leader !== raft.id);
  }
});
