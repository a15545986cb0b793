/**
 * Scripted scenarios for a follower that is a quorum with its leader: its request confirms its read, and it commits by
 * itself. follower-commit.test.ts runs them against the shipped code,
 * and raft.mutants.property.test.ts against mutants.
 */
import assert from "node:assert/strict";
import type { Message } from "../message.ts";
import type { Raft } from "../raft.ts";
import { commandEntry, createConfiguration, memberIdOf, TestCluster, type TestMember } from "./cluster.ts";
import { Invariants } from "./invariants.ts";
import {
  changeTo,
  diskWithTerms,
  involving,
  notAmong,
  settleWithoutDisks,
  timeOut,
  type ScriptedScenario,
} from "./scripted-scenarios.ts";

type Implementation = typeof Raft | undefined;

const TIEBREAKER = "00000000000000aa-1-1";

const ofKind =
  (...kinds: Message["kind"][]) =>
  ({ kind }: Message): boolean =>
    kinds.includes(kind);

/** Returns a cluster of A to E, in which A leads. Each start of a member draws other random numbers. */
function createCluster(raft: Implementation, voters: string, learners = ""): TestCluster {
  const configuration = createConfiguration({ voters, learners });
  let starts = 0;
  const cluster = new TestCluster({
    letters: "ABCDE",
    configuration: voters.length === 2 ? { ...configuration, tiebreaker: TIEBREAKER } : configuration,
    raft,
    random: (letter) => {
      const value = (letter.charCodeAt(0) - 65) * 2 ** 29 + starts++;
      return () => value;
    },
  });
  cluster.elect("A");
  cluster.advance(100);
  cluster.settle();
  return cluster;
}

/** Returns a cluster that is changing from ABC to ADE. Only A and `follower` know that. */
function createJointCluster(raft: Implementation, follower: string): TestCluster {
  const cluster = createCluster(raft, "ABC");
  const a = cluster.member("A");
  assert.equal(a.raft.proposeConfiguration(changeTo("ADE")), undefined);
  a.endIteration();
  cluster.settle(notAmong(`A${follower}`));
  assert.equal(cluster.member(follower).raft.lastIndex, a.raft.lastIndex);
  return cluster;
}

function requestRead(member: TestMember, allowsLease = false): void {
  member.beginIteration();
  member.raft.requestRead(member.reads.length + 1, allowsLease);
  member.endIteration();
}

const indexesOf = ({ reads }: TestMember): number[] => reads.flatMap(({ index }) => index ?? []);

/** Elects the first of these members among them. The clocks of the others stand still. */
function electAmong(cluster: TestCluster, letters: string, isDropped: (message: Message) => boolean = () => false): TestMember {
  for (const letter of letters) cluster.member(letter).now += 1_000;
  const candidate = cluster.member(letters[0]!);
  timeOut(candidate);
  cluster.settle((message) => notAmong(letters)(message) || isDropped(message));
  assert.equal(candidate.raft.role, "leader");
  return candidate;
}

/** A and `reader` are cut off while `others` commit a write, so the reader must get no index. */
function assertUnconfirmed(cluster: TestCluster, reader: string, others: string): void {
  if (others !== "") {
    const leader = electAmong(cluster, others);
    const { index } = leader.propose("x")!;
    cluster.settle(notAmong(others));
    assert.equal(leader.raft.commitIndex, index);
  }
  requestRead(cluster.member(reader));
  cluster.settle(notAmong(`A${reader}`));
  assert.equal(cluster.member("A").raft.role, "leader");
  assert.deepEqual(indexesOf(cluster.member(reader)), []);
}

/** A write of `origin` reaches only its own disk and A's. */
function assertUncommitted(cluster: TestCluster, origin: string): void {
  const { index } = cluster.member("A").propose("x", memberIdOf(origin))!;
  cluster.settle(notAmong(`A${origin}`));
  const { raft } = cluster.member(origin);
  assert.equal(raft.persistedIndex, index);
  assert.ok(raft.commitIndex < index);
}

/** Writes through B, whose acknowledgment is lost, and returns whether B has committed the write. */
function commitsAlone(cluster: TestCluster): boolean {
  const { index } = cluster.member("A").propose("x", memberIdOf("B"))!;
  cluster.settle(ofKind("AppendEntriesReply"));
  assert.ok(cluster.member("A").raft.commitIndex < index);
  return cluster.member("B").raft.commitIndex === index;
}

/** Returns whether B gets a read index although no round is confirmed. */
function readsWithoutRound(cluster: TestCluster): boolean {
  requestRead(cluster.member("B"));
  cluster.settle(ofKind("HeartbeatReply"));
  return indexesOf(cluster.member("B")).length === 1;
}

/** Returns a cluster whose cluster lease lasts another 300 ms. */
function createFencedCluster(raft: Implementation): TestCluster {
  const cluster = createCluster(raft, "ABC");
  const a = cluster.member("A");
  a.raft.extendClusterLease(a.now, 300);
  assert.equal(a.raft.proposeClusterLease(true), undefined);
  a.endIteration();
  cluster.settle();
  return cluster;
}

function assertWaitsForDisk(raft: Implementation, stalled: string): void {
  const cluster = createCluster(raft, "ABC");
  new Invariants(cluster);
  const b = cluster.member("B");
  const { index } = cluster.member("A").propose("x", b.id)!;
  settleWithoutDisks(cluster, stalled, involving("C"));
  assert.ok(b.raft.commitIndex < index);
  cluster.settle((message) => involving("C")(message) || message.kind === "AppendEntriesReply");
  assert.equal(b.raft.commitIndex, index);
}

/** The reader must wait until A has committed what B has committed by itself, and then get that index. */
function assertCovered(raft: Implementation, letter: string, allowsLease: boolean): void {
  const cluster = createCluster(raft, "ABC");
  const [a, reader] = [cluster.member("A"), cluster.member(letter)];
  assert.ok(commitsAlone(cluster) && a.raft.leaseUntil() > a.now);
  requestRead(reader, allowsLease);
  cluster.settle(ofKind("AppendEntriesReply"));
  assert.deepEqual(indexesOf(reader), []);
  cluster.advance(100);
  cluster.settle();
  assert.deepEqual(indexesOf(reader), [a.raft.lastIndex]);
}

export const FOLLOWER_SCENARIOS: Readonly<Record<string, ScriptedScenario>> = {
  "with two or three voters, a follower reads without a round and commits by itself": (raft) => {
    for (const voters of ["AB", "ABC"]) {
      assert.ok(readsWithoutRound(createCluster(raft, voters)));
      assert.ok(commitsAlone(createCluster(raft, voters)));
    }
  },

  /** @guarantee linearizability */
  "a request confirms nothing with five voters": (raft) => assertUnconfirmed(createCluster(raft, "ABCDE"), "B", "CDE"),

  "a learner's request confirms nothing with three voters": (raft) =>
    assertUnconfirmed(createCluster(raft, "ABC", "D"), "D", "BC"),

  /** @guarantee linearizability */
  "a learner's request confirms nothing to the loser of a tiebreak": (raft) => {
    const cluster = createCluster(raft, "AB", "C");
    for (const letter of "ABC") cluster.member(letter).raft.onTiebreak({ tiebreaker: TIEBREAKER, winner: memberIdOf("B") }, 0);
    assertUnconfirmed(cluster, "C", "B");
  },

  /** @guarantee linearizability */
  "a request confirms nothing in one half of a joint configuration": (raft) => {
    assertUnconfirmed(createJointCluster(raft, "D"), "D", "BC");
    assertUnconfirmed(createJointCluster(raft, "B"), "B", "");
  },

  "a request confirms nothing before the leader has committed in its term": (raft) => {
    const cluster = createCluster(raft, "ABC");
    const { index } = cluster.member("A").propose("x")!;
    cluster.settle(ofKind("Heartbeat"));
    assert.equal(cluster.member("A").raft.commitIndex, index);
    assert.ok(electAmong(cluster, "BC", ofKind("AppendEntries")).raft.commitIndex < index);
    requestRead(cluster.member("C"));
    cluster.settle((message) => involving("A")(message) || message.kind === "AppendEntries");
    assert.deepEqual(indexesOf(cluster.member("C")), []);
    assert.equal(cluster.member("C").raft.contradictedIndex, 0, "an index of an earlier term would make the follower stop");
  },

  "a request confirms nothing once the cluster lease has ended": (raft) => {
    const cluster = createFencedCluster(raft);
    assert.ok(readsWithoutRound(cluster));
    cluster.member("B").reads.length = 0;
    cluster.advance(300);
    assertUnconfirmed(cluster, "B", "");
  },

  "a reply from before a restart matches no request": (raft) => {
    const cluster = createCluster(raft, "ABC");
    const b = cluster.member("B");
    requestRead(b);
    cluster.deliverOne(ofKind("ReadIndex"));
    const [reply] = cluster.messages.splice(0).filter(ofKind("ReadIndexReply"));
    cluster.member("A").propose("x");
    b.crash();
    b.restart();
    cluster.settle();
    requestRead(b);
    cluster.deliver(reply!);
    assert.deepEqual(indexesOf(b), []);
  },

  "a confirmed read does not wait for a delayed commit notice": (raft) => {
    const cluster = createCluster(raft, "ABC");
    const [a, b] = [cluster.member("A"), cluster.member("B")];
    for (const value of "xy") {
      a.propose(value);
      cluster.settle();
    }
    assert.ok(b.raft.commitIndex < a.raft.commitIndex);
    assert.ok(readsWithoutRound(cluster));
    assert.deepEqual(indexesOf(b), [b.raft.commitIndex]);
  },

  /** @guarantee durable-writes */
  "a follower commits nothing that the leader has not synced": (raft) => assertWaitsForDisk(raft, "A"),

  /** @guarantee durable-writes */
  "a follower commits nothing that it has not synced": (raft) => assertWaitsForDisk(raft, "B"),

  /** @guarantee durable-writes */
  "a follower does not commit an entry of an earlier term by itself": (raft) => {
    // Figure 8: C may have 2/3, with which it can still be elected.
    const cluster = new TestCluster({ letters: "", raft });
    const b = cluster.add("B", createConfiguration({ voters: "ABC" }), diskWithTerms([1, 2], { term: 4 }));
    b.step({ kind: "DurableIndex", from: memberIdOf("A"), to: b.id, term: 4, index: 2 });
    assert.deepEqual([b.raft.persistedIndex, b.raft.commitIndex], [2, 0]);
  },

  "one of five voters does not commit by itself": (raft) => assertUncommitted(createCluster(raft, "ABCDE"), "B"),

  "a learner does not commit by itself": (raft) => {
    assertUncommitted(createCluster(raft, "ABC", "D"), "D");
    assertUncommitted(createCluster(raft, "AB", "C"), "C");
  },

  /** @guarantee durable-writes */
  "a follower does not commit in one half of a joint configuration": (raft) => {
    for (const origin of "DB") assertUncommitted(createJointCluster(raft, origin), origin);
  },

  "a follower forgets an announcement with its term": (raft) => {
    const b = new TestCluster({ letters: "ABC", raft }).member("B");
    b.step({ kind: "DurableIndex", from: memberIdOf("A"), to: b.id, term: 1, index: 1 });
    const append = { prevLogIndex: 0, prevLogTerm: 0, commitIndex: 0, entries: [commandEntry({ index: 1, term: 2 })] };
    b.step({ kind: "AppendEntries", from: memberIdOf("C"), to: b.id, term: 2, ...append });
    while (b.persist());
    assert.deepEqual([b.raft.persistedIndex, b.raft.commitIndex], [1, 0]);
  },

  "a follower does not commit by itself while the cluster needs its lease": (raft) =>
    assert.ok(!commitsAlone(createFencedCluster(raft))),

  /** @guarantee linearizability */
  "a round covers what a follower has committed by itself": (raft) => assertCovered(raft, "A", false),

  "a confirmed request covers what a follower has committed by itself": (raft) => assertCovered(raft, "C", false),

  /** @guarantee lease-reads */
  "a lease read covers what a follower has committed by itself": (raft) => {
    for (const letter of "AC") assertCovered(raft, letter, true);
  },

  "a leader's reads do not wait for announced entries that it has lost": (raft) => {
    const cluster = createCluster(raft, "ABC");
    const [a, b] = [cluster.member("A"), cluster.member("B")];
    for (const value of "wxyz") a.propose(value, b.id);
    cluster.settle(ofKind("AppendEntries"));
    const announcedIndex = a.raft.readIndex;
    electAmong(cluster, "BC").advance(100);
    cluster.settle();
    assert.equal(b.raft.transferLeadership(a.id), undefined);
    b.endIteration();
    cluster.settle();
    assert.ok(a.raft.ready && a.raft.lastIndex < announcedIndex);
    requestRead(a);
    cluster.settle();
    assert.deepEqual(indexesOf(a), [a.raft.lastIndex]);
  },
};

/** Returns the only scenario whose name contains this text. */
export function followerScenario(text: string): ScriptedScenario {
  const matches = Object.entries(FOLLOWER_SCENARIOS).filter(([name]) => name.includes(text));
  assert.equal(matches.length, 1, text);
  return matches[0]![1];
}
