/**
 * Stories: scripted interactions that a random schedule would take too long to find. Each throws if
 * the given implementation violates a guarantee. raft/raft.paper.test.ts runs them against the
 * shipped implementation, and raft/raft.mutants.property.test.ts against mutants.
 */
import assert from "node:assert/strict";
import type { MemberRecord } from "../configuration.ts";
import type { Message } from "../message.ts";
import type { Raft } from "../raft.ts";
import {
  commandEntry,
  createConfiguration,
  memberIdOf,
  letterOf,
  memberRecord,
  TestCluster,
  type TestDisk,
  type TestMember,
} from "./cluster.ts";
import { Invariants } from "./invariants.ts";

export type ScriptedScenario = (raft?: typeof Raft) => void;

/** Prepares a disk that holds entries with the given terms, starting at index 1. */
export function diskWithTerms(
  terms: readonly number[],
  vote: { readonly term: number; readonly votedFor?: string },
): (disk: TestDisk) => void {
  return (disk) => {
    disk.vote = { term: vote.term, votedFor: vote.votedFor === undefined ? undefined : memberIdOf(vote.votedFor) };
    disk.entries = terms.map((term, i) => commandEntry({ index: i + 1, term }, `${i + 1}/${term}`));
  };
}

export function changeTo(voters: string, learners = ""): { voters: string[]; learners: string[]; members: MemberRecord[] } {
  const ids = (letters: string): string[] => [...letters].map(memberIdOf);
  return {
    voters: ids(voters),
    learners: ids(learners),
    members: [...voters, ...learners].map((letter) => memberRecord(letter)),
  };
}

const between =
  (from: string, to: string) =>
  (message: Message): boolean =>
    message.from === memberIdOf(from) && message.to === memberIdOf(to);

export const involving =
  (...letters: string[]) =>
  (message: Message): boolean =>
    letters.includes(letterOf(message.from)) || letters.includes(letterOf(message.to));

export const notAmong =
  (letters: string) =>
  (message: Message): boolean =>
    !letters.includes(letterOf(message.from)) || !letters.includes(letterOf(message.to));

/** Runs the cluster until it is quiescent, without completing any disk write of the members in `stalled`. */
export function settleWithoutDisks(
  cluster: TestCluster,
  stalled: string,
  isDropped: (message: Message) => boolean = () => false,
): void {
  for (let steps = 0; steps < 5_000; steps++) {
    let madeProgress = false;
    for (const member of cluster.members.values()) {
      if (member.isUp && !stalled.includes(member.letter)) madeProgress = member.persist() || madeProgress;
    }
    cluster.drop(isDropped);
    madeProgress = cluster.deliverOne() !== undefined || madeProgress;
    if (!madeProgress) return;
  }
}

/**
 * Advances time enough that no member rejects votes because of a leader, but not enough for a timer
 * to expire.
 */
function expireLeaderLease(cluster: TestCluster): void {
  for (const member of cluster.members.values()) member.now += 1_000;
}

export function timeOut(member: TestMember): void {
  member.advance(Math.max(0, member.raft.nextDeadline() - member.now));
}

/** Raft 5.2: a member votes once per term, even across a crash. */
export const voteSurvivesCrash: ScriptedScenario = (raft) => {
  const cluster = new TestCluster({ letters: "ABC", raft });
  new Invariants(cluster);
  expireLeaderLease(cluster);
  // A campaigns, and only B receives its request. B crashes before its vote is on disk.
  timeOut(cluster.member("A"));
  settleWithoutDisks(cluster, "B", involving("C"));
  cluster.member("B").crash();
  cluster.settle(involving("C"));
  cluster.member("B").restart();
  cluster.member("B").now += 1_000;
  timeOut(cluster.member("C"));
  cluster.settle(involving("A"));
};

/** Raft figure 8: an entry from an earlier term can be overwritten even though a majority has it. */
export const figure8: ScriptedScenario = (raft) => {
  // (b) A, the paper's S1, led term 2 and replicated index 2 to B. E led term 3 and has a different
  // entry at that index.
  const cluster = new TestCluster({ letters: "", raft });
  const invariants = new Invariants(cluster);
  const configuration = createConfiguration({ voters: "ABCDE" });
  cluster.add("A", configuration, diskWithTerms([1, 2], { term: 3 }));
  cluster.add("B", configuration, diskWithTerms([1, 2], { term: 3 }));
  cluster.add("C", configuration, diskWithTerms([1], { term: 3 }));
  cluster.add("D", configuration, diskWithTerms([1], { term: 3 }));
  cluster.add("E", configuration, diskWithTerms([1, 3], { term: 3 }));
  expireLeaderLease(cluster);
  // (c) A leads term 4. It replicates entry 2/2 to C, but its own entry 3/4 to no follower.
  const involvesDOrE = involving("D", "E");
  timeOut(cluster.member("A"));
  for (let steps = 0; steps < 200; steps++) {
    for (const letter of "ABC") cluster.member(letter).persist();
    cluster.drop(involvesDOrE);
    const message = cluster.messages.shift();
    if (message === undefined) continue;
    if (message.kind === "AppendEntries" && message.entries.some(({ term }) => term === 4)) {
      // The followers first receive the old entry without the new one.
      cluster.deliver({ ...message, entries: message.entries.filter(({ term }) => term < 4) });
    } else {
      cluster.deliver(message);
    }
  }
  assert.equal(cluster.member("C").disk.termAt(2), 2, "2/2 is on a majority");
  assert.equal(cluster.member("A").raft.role, "leader");
  // (d) A crashes. E is elected because its last term is the latest among the remaining members.
  cluster.member("A").crash();
  cluster.messages = [];
  // E's current term is lower than the others', so its first campaign may only update its term.
  for (let i = 0; i < 5 && cluster.member("E").raft.role !== "leader"; i++) {
    expireLeaderLease(cluster);
    timeOut(cluster.member("E"));
    cluster.settle();
  }
  assert.equal(cluster.member("E").raft.role, "leader", "E is elected");
  cluster.settle();
  assert.equal(cluster.member("C").disk.termAt(2), 3, "2/2 was replaced on C");
  invariants.checkLogMatching();
};

/** Raft 6: in a joint configuration, neither half can elect a leader alone. */
export const jointElection: ScriptedScenario = (raft) => {
  const configuration = createConfiguration({ voters: "CDE", outgoing: "ABC" });
  const cluster = new TestCluster({ letters: "ABCDE", configuration, raft });
  new Invariants(cluster);
  expireLeaderLease(cluster);
  timeOut(cluster.member("D"));
  cluster.settle(notAmong("CDE"));
  assert.notEqual(cluster.member("D").raft.role, "leader", "a majority of C_new alone elects nobody");
  expireLeaderLease(cluster);
  timeOut(cluster.member("A"));
  cluster.settle(notAmong("ABC"));
  assert.notEqual(cluster.member("A").raft.role, "leader", "a majority of C_old alone elects nobody");
};

/** Thesis 6.4.1: a restarted follower keeps its earlier promise. */
export const restartKeepsPromise: ScriptedScenario = (raft) => {
  const cluster = new TestCluster({ letters: "ABC", raft });
  new Invariants(cluster);
  const a = cluster.elect("A");
  // C no longer receives anything, and its timer is about to expire. B still confirms A's rounds.
  const c = cluster.member("C");
  for (let i = 0; i < 11 || c.raft.nextDeadline() - c.now > 100; i++) {
    cluster.advance(100);
    cluster.settle(involving("C"));
  }
  assert.ok(a.raft.leaseUntil() > a.now);
  const b = cluster.member("B");
  b.crash();
  b.restart();
  timeOutWithin(cluster, "C", 100);
  cluster.settle(involving("A"));
  c.propose("x");
  cluster.settle(involving("A"));
  a.beginIteration();
  a.endIteration();
};

/** Returns a cluster in which A has just acquired a lease. */
function leasedCluster(raft: typeof Raft | undefined, electionTimeoutMs = 1_000): TestCluster {
  const configuration = createConfiguration({ voters: "ABC" });
  const cluster = new TestCluster({ letters: "ABC", raft, configuration, timing: { electionTimeoutMs, heartbeatMs: 100 } });
  const a = cluster.elect("A");
  cluster.advance(100);
  cluster.settle();
  assert.ok(a.raft.leaseUntil() > a.now);
  return cluster;
}

/** Cuts A off, and has the others conclude that it is down. They must replace it, but only after its lease. */
function assertLeaseOutlasted(cluster: TestCluster): void {
  const [a, ...others] = [...cluster.members.values()] as [TestMember, ...TestMember[]];
  for (const { raft } of others) raft.onRedialFailed(a.id);
  for (let elapsedMs = 0; !others.some(({ raft }) => raft.role === "leader"); elapsedMs += 5) {
    assert.ok(elapsedMs < 10_000, "a new leader is elected");
    cluster.advance(5);
    cluster.settle(involving("A"));
  }
  assert.ok(a.raft.leaseUntil() <= a.now, `A's lease lasts another ${a.raft.leaseUntil() - a.now} ms`);
}

/** Followers keep their promise although the leader appears to be down. */
export const resetKeepsPromise: ScriptedScenario = (raft) => assertLeaseOutlasted(leasedCluster(raft));

/** Followers keep their promise when the last thing that they receive is a membership change. */
export const reconfigurationKeepsPromise: ScriptedScenario = (raft) => {
  const cluster = leasedCluster(raft);
  const a = cluster.member("A");
  const { incoming: voters, members } = a.raft.configuration;
  const change = { voters, learners: [memberIdOf("D")], members: [...members, memberRecord("D")] };
  assert.equal(a.raft.proposeConfiguration(change), undefined);
  a.endIteration();
  cluster.settle(({ to }) => to === a.id);
  assertLeaseOutlasted(cluster);
};

/** Followers keep their promise when they are restarted with a much lower election timeout. */
export const lowerTimeoutKeepsPromise: ScriptedScenario = (raft) => {
  const cluster = leasedCluster(raft, 4_000);
  for (const letter of "BC") {
    cluster.member(letter).crash();
    cluster.member(letter).restart(200);
  }
  assertLeaseOutlasted(cluster);
};

/** Advances all clocks until this member's timer expires, but by at most `ms`. */
function timeOutWithin(cluster: TestCluster, letter: string, ms: number): void {
  const member = cluster.member(letter);
  const wait = Math.min(ms, Math.max(0, member.raft.nextDeadline() - member.now));
  for (const other of cluster.members.values()) other.now += wait;
  member.advance(0);
}

/**
 * Thesis 6.4.1: a suspended machine's clock stops, so a round confirmed before the suspend proves
 * nothing after it.
 */
export const suspensionEndsLease: ScriptedScenario = (raft) => {
  const cluster = new TestCluster({ letters: "ABC", raft });
  new Invariants(cluster);
  const a = cluster.elect("A");
  cluster.advance(100);
  cluster.settle();
  assert.ok(a.raft.leaseUntil() > a.now, "a confirmed leader has a lease");
  // While A is suspended, the others elect B and commit an entry.
  a.wallOffset += 5_000;
  for (const letter of "BC") cluster.member(letter).now += 1_000;
  timeOut(cluster.member("B"));
  cluster.settle(involving("A"));
  cluster.member("B").propose("x");
  cluster.settle(involving("A"));
  assert.equal(cluster.member("B").raft.role, "leader");
  // A resumes.
  a.beginIteration();
  a.endIteration();
};

/** Thesis 6.4.1: the lease starts when the round was sent, not when its last reply arrived. */
export const leaseFromSendTime: ScriptedScenario = (raft) => {
  const cluster = new TestCluster({ letters: "ABC", raft });
  new Invariants(cluster);
  const a = cluster.elect("A");
  cluster.settle();
  // B confirms a round, but its reply takes 900 ms to arrive.
  cluster.advance(100);
  const sentAt = a.now;
  cluster.drop(involving("C"));
  while (cluster.deliverOne(between("A", "B")) !== undefined);
  cluster.member("B").persist();
  const late = cluster.messages.filter(({ kind }) => kind === "HeartbeatReply");
  assert.equal(late.length, 1);
  cluster.messages = [];
  for (const member of cluster.members.values()) member.now += 850;
  cluster.deliver(late[0] as Message);
  assert.ok(a.raft.leaseUntil() <= sentAt + 900, `the lease lasts until ${a.raft.leaseUntil()} for a round sent at ${sentAt}`);
};

/** A leader that has restarted numbers its rounds from the start, so a heartbeat of its earlier term must confirm none. */
export const staleRoundConfirmsNothing: ScriptedScenario = (raft) => {
  const cluster = leasedCluster(raft);
  for (let rounds = 0; rounds < 3; rounds++) {
    cluster.settle();
    cluster.advance(100);
  }
  const delayed = cluster.messages.find(between("A", "B"));
  assert.ok(delayed?.kind === "Heartbeat");
  cluster.drop();
  cluster.member("A").crash();
  cluster.member("A").restart();
  const a = cluster.elect("A");
  cluster.deliver(delayed);
  cluster.member("B").persist();
  const reply = cluster.messages.find(between("B", "A"));
  assert.ok(reply?.kind === "HeartbeatReply" && a.raft.round < delayed.round);
  // From now on, nobody hears from A.
  while (a.raft.round < delayed.round) cluster.advance(100);
  cluster.drop();
  const leaseUntil = a.raft.leaseUntil();
  cluster.deliver(reply);
  assert.equal(a.raft.role, "leader");
  assert.equal(a.raft.leaseUntil(), leaseUntil, "a round that nobody has received extends no lease");
};

/** Raft 6: a configuration whose entry was truncated is no longer in effect. */
export const configurationRollsBack: ScriptedScenario = (raft) => {
  const cluster = new TestCluster({ letters: "ABC", raft });
  new Invariants(cluster);
  const a = cluster.elect("A");
  assert.equal(a.raft.proposeConfiguration(changeTo("ABC", "D")), undefined);
  a.endIteration();
  a.persist();
  cluster.messages = [];
  assert.deepEqual(a.raft.configuration.learners, [memberIdOf("D")]);
  expireLeaderLease(cluster);
  timeOut(cluster.member("B"));
  cluster.settle(involving("A"));
  const b = cluster.member("B");
  assert.equal(b.raft.role, "leader");
  b.propose("x");
  cluster.advance(100);
  cluster.settle();
  assert.equal(a.raft.role, "follower");
  assert.deepEqual(a.raft.configuration.learners, [], "truncating a configuration restores the one before it");
};

/** Raft 5.3: a member acknowledges an entry only if its disk holds that same entry. */
export const lateCompletion: ScriptedScenario = (raft) => {
  const cluster = new TestCluster({ letters: "ABC", raft });
  const a = cluster.member("A");
  const append = (from: string, term: number, prevLogIndex: number, prevLogTerm: number, terms: readonly number[]): void => {
    const entries = terms.map((entryTerm, i) =>
      commandEntry({ index: prevLogIndex + 1 + i, term: entryTerm }, `${from}${entryTerm}`),
    );
    a.step({ kind: "AppendEntries", from: memberIdOf(from), to: a.id, term, prevLogIndex, prevLogTerm, commitIndex: 0, entries });
  };
  append("B", 2, 0, 0, [1, 2]);
  append("C", 3, 1, 1, [3]);
  append("B", 4, 1, 1, [2]);
  // Three writes are in flight. The first and the last both end with an entry at index 2, term 2.
  assert.equal(a.disk.queue.length, 3);
  a.persist();
  assert.equal(a.raft.persistedIndex, 1, "the second write will remove the entry of the first");
  a.persist();
  assert.equal(a.raft.persistedIndex, 1, "the completion of a replaced write does not count");
  a.persist();
  assert.equal(a.raft.persistedIndex, 2);
};

/** Raft 5.2: a sole voter leads only once its own vote is on disk. */
export const ownVoteOnDisk: ScriptedScenario = (raft) => {
  const cluster = new TestCluster({ letters: "A", raft });
  const a = cluster.member("A");
  assert.equal(a.raft.role, "candidate");
  a.persist();
  assert.equal(a.raft.role, "leader");
  assert.equal(a.raft.ready, false, "its first entry is not on disk yet");
  a.persist();
  assert.equal(a.raft.ready, true);
};

/** Raft 5.3: a follower acknowledges only what the append covers, even if its log is longer. */
export const acksOnlyCoveredEntries: ScriptedScenario = (raft) => {
  const cluster = new TestCluster({ letters: "", raft });
  const a = cluster.add("A", createConfiguration({ voters: "ABC" }), diskWithTerms([1, 1, 1], { term: 1 }));
  const entries = [commandEntry({ index: 1, term: 1 }, "1/1")];
  a.step({
    kind: "AppendEntries",
    from: memberIdOf("B"),
    to: a.id,
    term: 1,
    prevLogIndex: 0,
    prevLogTerm: 0,
    commitIndex: 0,
    entries,
  });
  a.persist();
  const [reply] = cluster.messages;
  assert.ok(
    reply?.kind === "AppendEntriesReply" && reply.success && reply.index === 1,
    "only the entries in the message are acknowledged",
  );
  assert.equal(a.raft.lastIndex, 3, "a repeated or delayed append removes nothing");
};

/**
 * Thesis 6.4: only a round sent after a read arrives proves that the leader is still leader. All
 * reads of an iteration share one round.
 */
export const readNeedsItsOwnRound: ScriptedScenario = (raft) => {
  const cluster = new TestCluster({ letters: "ABC", raft });
  const a = cluster.elect("A");
  cluster.advance(100);
  const early: Message[] = [];
  for (let message = cluster.deliverOne(); message !== undefined; message = cluster.deliverOne()) {
    early.push(...cluster.messages.filter(({ kind }) => kind === "HeartbeatReply"));
    cluster.drop(({ kind }) => kind === "HeartbeatReply");
  }
  assert.equal(early.length, 2);
  let rounds = 0;
  cluster.onSend = ({ kind, to }) => {
    if (kind === "Heartbeat" && to === memberIdOf("B")) rounds++;
  };
  for (let id = 1; id <= 3; id++) a.raft.requestRead(id);
  a.endIteration();
  for (const reply of early) cluster.deliver(reply);
  assert.deepEqual(a.reads, [], "replies to the previous round do not confirm this one");
  cluster.settle();
  assert.deepEqual(
    a.reads.map(({ requestId }) => requestId),
    [1, 2, 3],
  );
  assert.equal(rounds, 1);
};

/** Thesis 4.2.2: a member excluded from C_new may be needed until C_new is committed. */
export const excludedMemberCampaigns: ScriptedScenario = (raft) => {
  const cluster = new TestCluster({ letters: "AB", configuration: createConfiguration({ voters: "A" }), raft });
  new Invariants(cluster);
  cluster.settle();
  const a = cluster.member("A");
  a.raft.proposeConfiguration(changeTo("B"));
  a.endIteration();
  // B receives C_old,new and nothing after it.
  cluster.settle((message) => message.kind === "AppendEntries" && message.entries.some(({ index }) => index > 2));
  assert.deepEqual(a.raft.configuration, createConfiguration({ voters: "B" }));
  a.crash();
  a.restart();
  for (let i = 0; i < 60; i++) {
    cluster.advance(100);
    cluster.settle();
  }
  const b = cluster.member("B");
  assert.equal(b.raft.role, "leader");
  assert.equal(b.raft.commitIndex, b.raft.lastIndex);
};

/**
 * Thesis 4.1: a snapshot carries the configuration as of its index, joint or not, and not the
 * latest one.
 */
export const snapshotConfiguration: ScriptedScenario = (raft) => {
  const cluster = new TestCluster({ letters: "ABCD", configuration: createConfiguration({ voters: "ABC" }), raft });
  const a = cluster.elect("A");
  a.propose("x");
  cluster.settle();
  const index = a.raft.commitIndex;
  a.raft.proposeConfiguration(changeTo("ABD"));
  a.endIteration();
  cluster.settle();
  assert.deepEqual(a.raft.configurationAt(index), createConfiguration({ voters: "ABC" }));
  assert.deepEqual(a.raft.configurationAt(index + 1), createConfiguration({ voters: "ABD", outgoing: "ABC" }));
  a.snapshot(index + 1, index + 1);
  assert.deepEqual(a.disk.base.configuration, createConfiguration({ voters: "ABD", outgoing: "ABC" }));
  assert.deepEqual(a.raft.configuration, createConfiguration({ voters: "ABD" }));
};
