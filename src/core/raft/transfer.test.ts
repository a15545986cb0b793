import assert from "node:assert/strict";
import { test } from "node:test";
import { idOf, TestCluster } from "./test/cluster.ts";

test("a leader does not transfer leadership to a member whose connection just broke", () => {
  for (const gone of [..."BCDE"].map(idOf)) {
    const cluster = new TestCluster({ letters: "ABCDE" });
    const { raft } = cluster.elect("A");
    raft.onLinkBroken(gone);
    raft.transferLeadership(undefined);
    cluster.member("A").advance(0);
    cluster.settle(({ from, to }) => from === gone || to === gone);
    assert.ok(raft.leader !== undefined && raft.leader !== raft.id);
  }
});
