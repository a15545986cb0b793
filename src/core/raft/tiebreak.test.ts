import assert from "node:assert/strict";
import { test } from "node:test";
import { createConfiguration, memberIdOf, TestCluster, TIMING } from "./test/cluster.ts";

const STORE = "00000000000000aa";
const TIEBREAKER = `${STORE}-1-1`;
const [A, B] = [memberIdOf("A"), memberIdOf("B")];
const dropsAll = (): boolean => true;

/** Returns a pair whose leader is A. */
function createPair(storeId = STORE): TestCluster {
  const configuration = { ...createConfiguration({ voters: "AB" }), tiebreaker: TIEBREAKER };
  const cluster = new TestCluster({ letters: "AB", configuration });
  for (const { raft } of cluster.members.values()) raft.setTiebreakStore(storeId);
  cluster.elect("A");
  return cluster;
}

test("a pair's leader commits alone once it has won the tiebreak, and not before", () => {
  const cluster = createPair();
  const leader = cluster.member("A");
  const { index } = leader.propose("x")!;
  cluster.settle(dropsAll);
  assert.ok(leader.raft.commitIndex < index);
  assert.deepEqual(
    leader.raft.neededTiebreak((id) => id === A),
    { tiebreaker: TIEBREAKER, winner: A },
  );
  leader.raft.onTiebreak({ tiebreaker: `${STORE}-1-2`, winner: A }, 0);
  assert.ok(leader.raft.commitIndex < index, "the tiebreaker of another pair has no effect");
  leader.raft.onTiebreak({ tiebreaker: TIEBREAKER, winner: A }, 0);
  assert.equal(leader.raft.commitIndex, index);
});

test("the winner of a tiebreak is elected alone, and the loser commits nothing", () => {
  const cluster = createPair();
  const [loser, winner] = [cluster.member("A"), cluster.member("B")];
  const { index } = loser.propose("x")!;
  for (const { raft } of [loser, winner]) raft.onTiebreak({ tiebreaker: TIEBREAKER, winner: B }, 0);
  for (let ms = 0; ms < 3 * TIMING.electionTimeoutMs; ms += TIMING.heartbeatMs) {
    cluster.advance(TIMING.heartbeatMs);
    cluster.settle(dropsAll);
  }
  assert.deepEqual(cluster.leaders(), [winner]);
  assert.ok(loser.raft.commitIndex < index);
  assert.equal(
    loser.raft.neededTiebreak((id) => id === A),
    undefined,
  );
});

test("a tiebreaker is not claimed while both voters are alive, nor in another store", () => {
  assert.equal(
    createPair()
      .member("A")
      .raft.neededTiebreak(() => true),
    undefined,
  );
  const { raft } = createPair("00000000000000bb").member("A");
  assert.equal(
    raft.neededTiebreak((id) => id === A),
    undefined,
  );
  assert.equal(raft.openTiebreaker, undefined);
});

test("of two winners that a faulty store has named, neither acknowledges the other's history", () => {
  const cluster = createPair();
  const [first, second] = [cluster.member("A"), cluster.member("B")];
  const pass = (drops?: () => boolean): void => {
    for (let ms = 0; ms < 3 * TIMING.electionTimeoutMs; ms += TIMING.heartbeatMs) {
      cluster.advance(TIMING.heartbeatMs);
      cluster.settle(drops);
    }
  };
  const common = first.raft.commitIndex;
  first.raft.onTiebreak({ tiebreaker: TIEBREAKER, winner: A }, 7);
  second.raft.onTiebreak({ tiebreaker: TIEBREAKER, winner: B }, 7);
  for (const value of "xyz") first.propose(value);
  pass(dropsAll);
  for (const value of "123456") second.propose(value);
  pass();
  assert.deepEqual(cluster.leaders(), [second]);
  assert.ok(second.raft.progressOf(A)!.matchIndex <= common);
  assert.deepEqual(second.raft.wins, [{ tiebreaker: TIEBREAKER, winner: B, loser: A, revision: 7 }]);
});
