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
  assert.deepEqual([b.raft.nextDeadline() - b.now, c.raft.nextDeadline() - c.now], [1_025, 1_050]);
  cluster.advance(1_025);
  cluster.settle(({ from, to }) => from === memberIdOf("A") || to === memberIdOf("A"));
  assert.equal(b.raft.role, "leader");
});

/** @guarantee availability */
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

/** Returns a cluster whose leader, A, has just sent a heartbeat and crashed. */
function crashLeader(beforeCrash?: (cluster: TestCluster) => void): TestCluster {
  const cluster = new TestCluster({ letters: "ABC" });
  cluster.elect("A");
  beforeCrash?.(cluster);
  cluster.member("A").crash();
  return cluster;
}

/** Returns the time until there is a leader, and its letter. */
function awaitLeader(cluster: TestCluster): readonly [elapsedMs: number, letter: string | undefined] {
  let elapsedMs = 0;
  for (; elapsedMs < 3_000 && cluster.leaders().length === 0; elapsedMs += 5) {
    cluster.advance(5);
    cluster.settle();
  }
  return [elapsedMs, cluster.leaders()[0]?.letter];
}

/** @guarantee availability */
test("followers that cannot reconnect to the leader campaign once their promise has expired, two round trips apart", () => {
  const cluster = crashLeader();
  const followers = [cluster.member("B"), cluster.member("C")];
  for (const { raft } of followers) raft.onRedialFailed(memberIdOf("A"), 150);
  assert.deepEqual(
    followers.map(({ raft, now }) => raft.nextDeadline() - now),
    [275, 600],
  );
  assert.deepEqual(awaitLeader(cluster), [275, "B"]);
});

test("if the first follower's log is behind, the next one wins in its turn", () => {
  const cluster = crashLeader((running) => {
    running.member("A").propose("x");
    running.settle(({ to }) => to === memberIdOf("B"));
  });
  for (const letter of "BC") cluster.member(letter).raft.onRedialFailed(memberIdOf("A"));
  assert.deepEqual(awaitLeader(cluster), [300, "C"]);
});

test("a follower that alone finds the leader down gets no vote before the election timeout, and keeps asking", () => {
  const cluster = crashLeader();
  cluster.member("B").raft.onRedialFailed(memberIdOf("A"));
  assert.deepEqual(awaitLeader(cluster), [1_025, "B"]);
});

test("contact with the leader restores the full election timeout", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const { id } = cluster.elect("A");
  const b = cluster.member("B");
  b.raft.onRedialFailed(id);
  cluster.advance(100);
  cluster.settle();
  assert.ok(b.raft.nextDeadline() - b.now >= 1_000);
});
