import assert from "node:assert/strict";
import { test } from "node:test";
import { createConfiguration, TestCluster, TIMING, type ClusterOptions } from "../core/raft/test/cluster.ts";
import type { NodeContext } from "./context/node-context.ts";
import { Housekeeping } from "./housekeeping.ts";
import { FRAME_LINK_CHECK } from "./frames/member-frames.ts";
import { FRAME_FORWARD } from "./frames/peer-frames.ts";

/** Returns a leader's housekeeping of one component, which has just run, and an iteration that returns whether it ran again. */
function createLeader(options: Partial<ClusterOptions> = {}, deadline = Number.POSITIVE_INFINITY) {
  const cluster = new TestCluster({ letters: "abc", ...options });
  const leader = cluster.elect("a");
  leader.apply();
  const context = { phase: "open", options: TIMING, state: leader, raft: leader.raft } as unknown as NodeContext;
  let polledAt: number | undefined;
  const housekeeping = new Housekeeping(context, [
    { isIdle: () => false, poll: (_, now) => void (polledAt = now), deadline: () => deadline },
  ]);
  const iterate = (now: number): boolean => {
    housekeeping.poll(leader.raft, now);
    assert.equal(housekeeping.deadline(leader.raft, now), deadline);
    return polledAt === now;
  };
  assert.equal(iterate(0), true);
  return { cluster, leader, housekeeping, iterate };
}

test("writes and replication leave the housekeeping to the next heartbeat", () => {
  const { cluster, leader, housekeeping, iterate } = createLeader();
  leader.propose("x");
  cluster.settle();
  housekeeping.onCall("write");
  housekeeping.onFrame(FRAME_FORWARD);
  assert.deepEqual([1, 2, TIMING.heartbeatMs].map(iterate), [false, false, true]);
});

test("the housekeeping runs at its deadline", () => {
  assert.deepEqual([4, 5].map(createLeader({}, 5).iterate), [false, true]);
});

test("the housekeeping runs after any other call or frame", () => {
  const { housekeeping, iterate } = createLeader();
  housekeeping.onCall("ledgerReport");
  assert.deepEqual([1, 2].map(iterate), [true, false]);
  housekeeping.onFrame(FRAME_LINK_CHECK);
  assert.deepEqual([3, 4].map(iterate), [true, false]);
});

test("the housekeeping runs after a change of leader", () => {
  const { cluster, leader, iterate } = createLeader();
  leader.raft.transferLeadership(cluster.member("b").id);
  leader.endIteration();
  cluster.settle();
  assert.equal(iterate(1), true);
});

test("the housekeeping runs in every iteration while there is a learner", () => {
  const { iterate } = createLeader({ configuration: createConfiguration({ voters: "ab", learners: "c" }) });
  assert.deepEqual([1, 2].map(iterate), [true, true]);
});

test("an iteration is read-only while its input is only point reads and heartbeats, and nothing is due or has committed", () => {
  const { cluster, leader, housekeeping } = createLeader();
  const isReadOnlyAfter = (event: () => void, now = 1): boolean => {
    housekeeping.allowReadOnly(5);
    event();
    return housekeeping.isReadOnly(leader.raft, now);
  };
  const read = (): void => {
    housekeeping.onCall("read");
    housekeeping.onRaftMessage("HeartbeatReply");
  };
  assert.deepEqual([isReadOnlyAfter(read), isReadOnlyAfter(read, 5)], [true, false]);
  const others = [
    () => housekeeping.onCall("range"),
    () => housekeeping.onRaftMessage("AppendEntriesReply"),
    () => housekeeping.onFrame(FRAME_FORWARD),
    () => {
      leader.propose("x");
      cluster.settle();
    },
  ];
  for (const event of others) assert.equal(isReadOnlyAfter(event), false);
});
