/** One test for each claim in §5 to §8 of the Raft paper. The thesis is cited where the paper is silent. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Configuration } from "./configuration.ts";
import type { AppendEntries, AppendEntriesReply, Message, RequestVoteReply, SnapshotMeta } from "./message.ts";
import {
  commandEntry,
  createConfiguration,
  memberIdOf,
  letterOf,
  TestCluster,
  type TestMember,
  entryText,
} from "./test/cluster.ts";
import { Invariants } from "./test/invariants.ts";
import * as stories from "./test/scripted-scenarios.ts";
import { changeTo, diskWithTerms } from "./test/scripted-scenarios.ts";
import { COMMIT_DELAY_MS } from "./replication.ts";

const T = 1_000;

function threeVoters(): TestCluster {
  const cluster = new TestCluster({ letters: "ABC" });
  new Invariants(cluster);
  return cluster;
}

/** Creates a member without its peers. Its messages stay in the cluster's queue for the test to inspect. */
function isolatedMember(
  terms: readonly number[] = [],
  vote: { readonly term: number; readonly votedFor?: string } = { term: terms.at(-1) ?? 0 },
): TestMember {
  const cluster = new TestCluster({ letters: "" });
  const member = cluster.add("A", createConfiguration({ voters: "ABC" }), diskWithTerms(terms, vote));
  member.advance(T);
  return member;
}

function drainSent(member: TestMember): readonly Message[] {
  while (member.disk.queue.length > 0) member.persist();
  return member.cluster.messages.splice(0);
}

function requestVote(
  from: string,
  term: number,
  last: { readonly index: number; readonly term: number },
  flags: { preVote?: boolean; transfer?: boolean } = {},
): Message {
  const { preVote = false, transfer = false } = flags;
  return {
    kind: "RequestVote",
    from: memberIdOf(from),
    to: memberIdOf("A"),
    term,
    preVote,
    transfer,
    lastLogIndex: last.index,
    lastLogTerm: last.term,
  };
}

function appendEntries(
  from: string,
  term: number,
  prev: { readonly index: number; readonly term: number },
  terms: readonly number[],
  commitIndex = 0,
): AppendEntries {
  const entries = terms.map((entryTerm, i) =>
    commandEntry({ index: prev.index + 1 + i, term: entryTerm }, `${from}${prev.index + 1 + i}/${entryTerm}`),
  );
  return {
    kind: "AppendEntries",
    from: memberIdOf(from),
    to: memberIdOf("A"),
    term,
    prevLogIndex: prev.index,
    prevLogTerm: prev.term,
    commitIndex,
    entries,
  };
}

function replyTo(member: TestMember, message: Message): Message | undefined {
  drainSent(member);
  member.step(message);
  return drainSent(member)[0];
}

function logTerms(member: TestMember): readonly number[] {
  return member.disk.entries.map(({ term }) => term);
}

function commandTexts(member: TestMember): readonly string[] {
  return member.disk.entries.filter(({ kind }) => kind === "command").map(entryText);
}

const involving = (letter: string) => (message: Message) =>
  message.from === memberIdOf(letter) || message.to === memberIdOf(letter);

test("5.1: a member that sees a later term adopts it and becomes a follower", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  a.step({ kind: "HeartbeatReply", from: memberIdOf("B"), to: a.id, term: 9, round: 0 });
  assert.equal(a.raft.role, "follower");
  assert.equal(a.raft.term, 9);
});

test("5.1: a request with a stale term is rejected, and the reply carries the current term", () => {
  const member = isolatedMember([1], { term: 5 });
  for (const message of [
    appendEntries("B", 4, { index: 1, term: 1 }, [4]),
    requestVote("B", 4, { index: 9, term: 4 }),
    {
      kind: "Heartbeat",
      from: memberIdOf("B"),
      to: memberIdOf("A"),
      term: 4,
      commitIndex: 1,
      leaderCommitIndex: 1,
      round: 1,
      clockMs: 0,
    } as const,
  ]) {
    const reply = replyTo(member, message);
    assert.equal(reply?.term, 5);
    assert.ok(!("granted" in reply) || !reply.granted);
    assert.ok(!("success" in reply) || !reply.success);
  }
  assert.equal(member.raft.lastIndex, 1);
});

test("5.2: members start as followers and remain so while they hear from a leader", () => {
  const cluster = threeVoters();
  for (const { raft } of cluster.members.values()) assert.equal(raft.role, "follower");
  const a = cluster.elect("A");
  for (let i = 0; i < 50; i++) {
    cluster.advance(100);
    cluster.settle();
  }
  assert.equal(a.raft.term, 1);
  assert.equal(cluster.member("B").raft.leader, a.id);
});

test("5.2: a follower that hears nothing campaigns after a random timeout between T and 2T", () => {
  for (const [draw, timeout] of [
    [0, T],
    [2 ** 31, 1.5 * T],
    [2 ** 32 - 1, 2 * T],
  ] as const) {
    const cluster = new TestCluster({ letters: "ABC", random: () => () => draw });
    const a = cluster.member("A");
    a.advance(timeout - 1);
    assert.equal(a.raft.role, "follower");
    a.advance(1);
    assert.equal(a.raft.role, "preCandidate");
  }
});

test("5.2: a candidate increments its term, votes for itself and requests votes in parallel", () => {
  const cluster = threeVoters();
  for (const member of cluster.members.values()) member.now += T;
  const a = cluster.member("A");
  a.advance(T);
  cluster.settle((message) => message.kind === "RequestVote" && !message.preVote);
  assert.equal(a.raft.role, "candidate");
  assert.deepEqual(a.disk.vote, { term: 1, votedFor: a.id });
});

test("5.2: a candidate wins only with a majority of the voters", () => {
  const cluster = new TestCluster({ letters: "ABCDE" });
  for (const member of cluster.members.values()) member.now += T;
  const a = cluster.member("A");
  a.advance(T);
  cluster.settle((message) => message.kind === "RequestVoteReply" && !message.preVote);
  const vote = (letter: string): Message => {
    return { kind: "RequestVoteReply", from: memberIdOf(letter), to: a.id, term: 1, preVote: false, granted: true };
  };
  a.step(vote("B"));
  a.step(vote("B"));
  assert.equal(a.raft.role, "candidate", "A has two of five votes: its own and B's, which was duplicated");
  a.step(vote("C"));
  assert.equal(a.raft.role, "leader");
});

test("5.2: a member votes for at most one candidate per term, first come, first served", () => {
  const member = isolatedMember();
  assert.equal((replyTo(member, requestVote("B", 1, { index: 0, term: 0 })) as RequestVoteReply).granted, true);
  assert.equal((replyTo(member, requestVote("C", 1, { index: 0, term: 0 })) as RequestVoteReply).granted, false);
  assert.equal(
    (replyTo(member, requestVote("B", 1, { index: 0, term: 0 })) as RequestVoteReply).granted,
    true,
    "a repeated request from the same candidate is granted again",
  );
});

/** @guarantee durable-writes */
test("5.2: a granted vote survives a crash", () => stories.voteSurvivesCrash());

test("5.2: a candidate that hears from a leader of its term follows it", () => {
  const cluster = threeVoters();
  for (const member of cluster.members.values()) member.now += T;
  const a = cluster.member("A");
  a.advance(T);
  cluster.settle((message) => message.kind === "RequestVote" && !message.preVote);
  assert.equal(a.raft.role, "candidate");
  a.step(appendEntries("B", 1, { index: 0, term: 0 }, []));
  assert.equal(a.raft.role, "follower");
  assert.equal(a.raft.leader, memberIdOf("B"));
});

test("5.2: a candidate that hears from a leader of an earlier term remains a candidate", () => {
  const member = isolatedMember([1], { term: 1 });
  member.advance(2 * T);
  member.step({ kind: "RequestVoteReply", from: memberIdOf("B"), to: member.id, term: 2, preVote: true, granted: true });
  drainSent(member);
  assert.equal(member.raft.role, "candidate");
  member.step(appendEntries("B", 1, { index: 1, term: 1 }, []));
  assert.equal(member.raft.role, "candidate");
});

/** @guarantee availability */
test("5.2: a split vote ends with a new election in a new term", () => {
  const cluster = new TestCluster({ letters: "ABCD" });
  new Invariants(cluster);
  for (const member of cluster.members.values()) member.now += T;
  const [a, b] = [cluster.member("A"), cluster.member("B")];
  a.advance(T);
  b.advance(1.2 * T);
  // Only two vote requests arrive: A's at C and B's at D.
  const isDropped = (message: Message): boolean => {
    if (message.kind !== "RequestVote" || message.preVote) return false;
    const route = letterOf(message.from) + letterOf(message.to);
    return route !== "AC" && route !== "BD";
  };
  cluster.settle(isDropped);
  assert.deepEqual([a.raft.role, b.raft.role, a.raft.term, b.raft.term], ["candidate", "candidate", 1, 1]);
  a.advance(T);
  cluster.settle();
  assert.equal(a.raft.role, "leader");
  assert.equal(a.raft.term, 2);
});

test("5.2: a new leader announces itself immediately", () => {
  const cluster = threeVoters();
  cluster.elect("A");
  assert.equal(cluster.member("B").raft.leader, memberIdOf("A"));
  assert.equal(cluster.member("C").raft.leader, memberIdOf("A"));
});

test("5.2: a sole voter campaigns immediately and becomes leader once its vote is on disk", () => stories.ownVoteOnDisk());

test("5.3: an entry is committed once a majority has it on disk, and the followers learn of it", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  const before = a.raft.commitIndex;
  const entry = a.propose("x");
  assert.ok(entry !== undefined);
  assert.equal(a.raft.commitIndex, before);
  cluster.settle();
  assert.equal(a.raft.commitIndex, entry.index);
  // No later append carries the commit index, so the leader sends it after a short delay.
  cluster.advance(COMMIT_DELAY_MS);
  cluster.settle();
  for (const { raft } of cluster.members.values()) assert.equal(raft.commitIndex, entry.index);
});

test("5.3: a follower that awaits a commit learns of it immediately", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  const b = cluster.member("B");
  const entry = a.propose("x");
  a.raft.awaitCommit(b.id, entry!.index);
  cluster.settle();
  assert.equal(b.raft.commitIndex, entry!.index);
  assert.ok(cluster.member("C").raft.commitIndex < entry!.index);
});

/** @guarantee slow-or-full-disks */
test("5.3: a majority need not include the leader's own disk", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  const entry = a.propose("x");
  for (let i = 0; i < 20; i++) {
    cluster.deliverOne();
    cluster.member("B").persist();
    cluster.member("C").persist();
  }
  assert.equal(a.raft.persistedIndex, (entry?.index ?? 0) - 1);
  assert.equal(a.raft.commitIndex, entry?.index);
});

/** @guarantee durable-writes */
test("5.3: a sole voter commits only entries that are on its own disk", () => {
  const cluster = new TestCluster({ letters: "A" });
  cluster.settle();
  const a = cluster.member("A");
  const entry = a.propose("x");
  assert.equal(a.raft.commitIndex, (entry?.index ?? 0) - 1);
  a.persist();
  assert.equal(a.raft.commitIndex, entry?.index);
});

/** @guarantee availability */
test("5.3: the leader retries indefinitely to reach a follower that is slow or down", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  cluster.member("C").crash();
  for (let i = 0; i < 30; i++) {
    a.propose(`x${i}`);
    cluster.advance(100);
    cluster.settle();
  }
  cluster.member("C").restart();
  cluster.advance(100);
  cluster.settle();
  assert.deepEqual(commandTexts(cluster.member("C")), commandTexts(a));
});

test("5.3: a follower rejects entries whose predecessor it lacks", () => {
  const member = isolatedMember([1, 1], { term: 2 });
  const gap = replyTo(member, appendEntries("B", 2, { index: 5, term: 2 }, [2])) as AppendEntriesReply;
  assert.deepEqual([gap.success, gap.index, gap.conflictIndex, gap.conflictTerm], [false, 5, 2, 1]);
  const termMismatch = replyTo(member, appendEntries("B", 2, { index: 2, term: 2 }, [2])) as AppendEntriesReply;
  assert.equal(termMismatch.success, false);
  assert.deepEqual(logTerms(member), [1, 1]);
});

test("5.3: a conflicting entry and all that follow it are replaced", () => {
  const member = isolatedMember([1, 2, 2, 2], { term: 2 });
  const reply = replyTo(member, appendEntries("B", 3, { index: 1, term: 1 }, [3])) as AppendEntriesReply;
  assert.deepEqual([reply.success, reply.index], [true, 2]);
  assert.deepEqual(logTerms(member), [1, 3]);
});

test("5.3: a duplicate or delayed append removes nothing", () => stories.acksOnlyCoveredEntries());

test("5.3: no append can change a committed entry", () => {
  const member = isolatedMember([1, 1, 1], { term: 1 });
  drainSent(member);
  member.step(appendEntries("B", 1, { index: 3, term: 1 }, [], 3));
  assert.equal(member.raft.commitIndex, 3);
  const reply = replyTo(member, appendEntries("B", 1, { index: 0, term: 0 }, [1, 1])) as AppendEntriesReply;
  assert.deepEqual([reply.success, reply.index], [true, 3]);
});

/** @guarantee durable-writes */
test("5.3: an acknowledgment is sent only once the entries are on disk", () => {
  const member = isolatedMember();
  drainSent(member);
  member.step(appendEntries("B", 1, { index: 0, term: 0 }, [1, 1]));
  assert.deepEqual(member.cluster.messages, []);
  member.persist();
  assert.equal(member.cluster.messages.length, 1);
});

/** @guarantee durable-writes */
test("5.3: a completed write counts only for entries that the log still holds", () => stories.lateCompletion());

test("5.3: a follower applies up to the leader's commit index, and never beyond what the append covers", () => {
  const member = isolatedMember([1, 1, 1], { term: 1 });
  drainSent(member);
  member.step(appendEntries("B", 1, { index: 1, term: 1 }, [], 3));
  assert.equal(member.raft.commitIndex, 1);
});

const FIGURE_7: readonly (readonly [string, readonly number[]])[] = [
  ["B", [1, 1, 1, 4, 4, 5, 5, 6, 6]],
  ["C", [1, 1, 1, 4]],
  ["D", [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6]],
  ["E", [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7]],
  ["F", [1, 1, 1, 4, 4, 4, 4]],
  ["G", [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3]],
];

for (const [letter, terms] of FIGURE_7) {
  test(`5.3, figure 7: the leader of term 8 makes the log of ${"abcdef"[letter.charCodeAt(0) - 66]} match its own`, () => {
    const cluster = new TestCluster({ letters: "" });
    new Invariants(cluster);
    const configuration = createConfiguration({ voters: "ABCDEFG" });
    const leader = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6];
    cluster.add("A", configuration, diskWithTerms(leader, { term: 7 }));
    const follower = cluster.add(letter, configuration, diskWithTerms(terms, { term: 7 }));
    // The other members have the leader's log, so it wins even without this follower's vote.
    for (const other of "BCDEFG") if (other !== letter) cluster.add(other, configuration, diskWithTerms(leader, { term: 7 }));
    cluster.elect("A");
    let appends = 0;
    cluster.onSend = (message) => {
      if (message.kind === "AppendEntries" && message.to === follower.id) appends++;
    };
    cluster.advance(100);
    cluster.settle();
    assert.deepEqual(logTerms(follower), [...leader, 8]);
    assert.ok(appends <= 6);
  });
}

test("5.3: log backtracking skips whole conflicting terms", () => {
  const cluster = new TestCluster({ letters: "" });
  const configuration = createConfiguration({ voters: "ABC" });
  cluster.add("A", configuration, diskWithTerms([1, ...Array.from({ length: 300 }, () => 5)], { term: 5 }));
  cluster.add(
    "B",
    configuration,
    diskWithTerms([1, ...Array.from({ length: 100 }, () => 2), ...Array.from({ length: 300 }, () => 3)], { term: 5 }),
  );
  cluster.add("C", configuration, diskWithTerms([1], { term: 5 }));
  let rejections = 0;
  cluster.onSend = (message) => {
    if (message.kind === "AppendEntriesReply" && !message.success && message.from === memberIdOf("B")) rejections++;
  };
  const a = cluster.elect("A");
  cluster.settle();
  assert.deepEqual(logTerms(cluster.member("B")), logTerms(a));
  assert.ok(rejections <= 3, `${rejections} rejections`);
});

test("5.4.1: a vote is granted only to a candidate whose log is at least as up to date", () => {
  const cases: readonly (readonly [index: number, term: number, granted: boolean])[] = [
    [3, 2, true],
    [4, 2, true],
    [1, 3, true],
    [2, 2, false],
    [9, 1, false],
  ];
  for (const [index, term, granted] of cases) {
    const reply = replyTo(isolatedMember([1, 2, 2], { term: 2 }), requestVote("B", 5, { index, term })) as RequestVoteReply;
    assert.equal(reply.granted, granted, `a log that ends with ${index}/${term}`);
  }
});

test("5.4.2, figure 8: an entry from an earlier term is not committed by counting replicas", () => stories.figure8());

test("5.4.2: an entry from an earlier term is committed along with one from the current term", () => {
  const cluster = new TestCluster({ letters: "" });
  new Invariants(cluster);
  const configuration = createConfiguration({ voters: "ABC" });
  for (const letter of "ABC") cluster.add(letter, configuration, diskWithTerms([1, 2], { term: 2 }));
  const a = cluster.elect("A");
  assert.equal(a.raft.commitIndex, 3);
});

test("5.5: a request left unanswered by a crash is retried harmlessly", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  a.propose("x");
  cluster.settle((message) => message.kind === "AppendEntriesReply");
  for (let i = 0; i < 3; i++) {
    cluster.advance(100);
    cluster.settle();
  }
  assert.equal(cluster.member("B").raft.lastIndex, a.raft.lastIndex);
  assert.equal(a.raft.commitIndex, a.raft.lastIndex);
});

test("6: a voter change passes through a joint configuration, which is left automatically", () => {
  const cluster = new TestCluster({ letters: "ABCD", configuration: createConfiguration({ voters: "ABC" }) });
  new Invariants(cluster);
  const a = cluster.elect("A");
  assert.equal(a.raft.proposeConfiguration(changeTo("ABD")), undefined);
  assert.deepEqual(a.raft.configuration.incoming.map(letterOf), ["A", "B", "D"]);
  assert.deepEqual(a.raft.configuration.outgoing.map(letterOf), ["A", "B", "C"]);
  a.endIteration();
  cluster.settle();
  assert.deepEqual(a.raft.configuration, createConfiguration({ voters: "ABD" }));
  assert.equal(a.raft.commitIndex, a.raft.lastIndex);
  assert.deepEqual(cluster.member("D").raft.configuration, a.raft.configuration);
});

test("6: in a joint configuration, an entry needs a majority of each half", () => {
  const cluster = new TestCluster({ letters: "ABCDE", configuration: createConfiguration({ voters: "ABC" }) });
  new Invariants(cluster);
  const a = cluster.elect("A");
  a.raft.proposeConfiguration(changeTo("ADE"));
  a.endIteration();
  cluster.settle((message) => "DE".includes(letterOf(message.to)));
  assert.equal(a.raft.configurationIndex, a.raft.commitIndex + 1, "a majority of C_old is not enough");
  cluster.advance(100);
  cluster.settle();
  assert.deepEqual(a.raft.configuration, createConfiguration({ voters: "ADE" }));
});

test("6: in a joint configuration, neither half can elect a leader alone", () => stories.jointElection());

test("6: a configuration takes effect when appended and is rolled back when truncated", () => stories.configurationRollsBack());

test("6: one change at a time, and none before an entry of the current term is committed", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  assert.equal(a.raft.proposeConfiguration(changeTo("ABC", "D")), undefined);
  assert.match(a.raft.proposeConfiguration(changeTo("ABC")) ?? "", /membership change is already in progress/);
  const fresh = threeVoters();
  for (const member of fresh.members.values()) member.now += T;
  fresh.member("A").advance(T);
  fresh.settle((message) => message.kind === "AppendEntriesReply");
  assert.equal(fresh.member("A").raft.role, "leader");
  assert.match(fresh.member("A").raft.proposeConfiguration(changeTo("AB")) ?? "", /entry in its term/);
});

test("6: a learner receives the log but does not count toward a quorum", () => {
  const configuration = createConfiguration({ voters: "ABC", learners: "D" });
  const cluster = new TestCluster({ letters: "ABCD", configuration });
  new Invariants(cluster);
  const a = cluster.elect("A");
  const before = a.raft.commitIndex;
  a.propose("x");
  // The leader and the learner are not a majority of the three voters.
  cluster.settle((message) => "BC".includes(letterOf(message.from)) && message.kind === "AppendEntriesReply");
  assert.equal(cluster.member("D").raft.lastIndex, a.raft.lastIndex);
  assert.equal(a.raft.commitIndex, before);
  cluster.member("D").advance(10 * T);
  assert.equal(cluster.member("D").raft.role, "follower", "a learner never campaigns");
});

test("6: a leader excluded from C_new leads without counting itself, then steps down and transfers leadership once C_new commits", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  a.raft.proposeConfiguration(changeTo("BC"));
  a.endIteration();
  cluster.settle();
  assert.notEqual(a.raft.role, "leader");
  const [leader] = cluster.leaders();
  assert.ok(leader !== undefined && leader.letter !== "A");
  cluster.advance(100);
  cluster.settle();
  assert.deepEqual(leader.raft.configuration, createConfiguration({ voters: "BC" }));
  assert.equal(leader.raft.ready, true);
});

test("6: a demoted voter remains a voter until the joint configuration ends", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  a.raft.proposeConfiguration(changeTo("AB", "C"));
  assert.deepEqual(a.raft.configuration.outgoing.map(letterOf), ["A", "B", "C"]);
  assert.deepEqual(a.raft.configuration.learnersNext.map(letterOf), ["C"]);
  assert.deepEqual(a.raft.configuration.learners, []);
  a.endIteration();
  cluster.settle();
  assert.deepEqual(a.raft.configuration, createConfiguration({ voters: "AB", learners: "C" }));
});

test("6: a new leader leaves the joint configuration that it inherits", () => {
  const cluster = new TestCluster({ letters: "ABCD", configuration: createConfiguration({ voters: "ABC" }) });
  new Invariants(cluster);
  const a = cluster.elect("A");
  a.raft.proposeConfiguration(changeTo("BCD"));
  a.endIteration();
  // Every member has C_old,new, and once A is gone none has C_new.
  cluster.settle((message) => message.kind === "AppendEntriesReply");
  a.crash();
  const b = cluster.elect("B");
  cluster.advance(100);
  cluster.settle();
  assert.deepEqual(b.raft.configuration, createConfiguration({ voters: "BCD" }));
});

test("6: a member that hears from a leader neither votes for a candidate nor adopts its term", () => {
  const cluster = threeVoters();
  cluster.elect("A");
  const b = cluster.member("B");
  b.step({ ...requestVote("C", 7, { index: 99, term: 6 }), to: b.id });
  assert.equal(b.raft.term, 1);
  b.step({ ...requestVote("C", 7, { index: 99, term: 6 }, { transfer: true }), to: b.id });
  assert.equal(b.raft.term, 7, "an election started by a leadership transfer is not ignored");
});

test("6, thesis 4.2.3: a newly started member rejects votes for one election timeout", () => {
  const cluster = threeVoters();
  const b = cluster.member("B");
  b.advance(T - 1);
  b.step({ ...requestVote("C", 7, { index: 99, term: 6 }), to: b.id });
  assert.deepEqual([b.raft.term, b.raft.votedFor], [0, undefined]);
  b.advance(1);
  b.step({ ...requestVote("C", 7, { index: 99, term: 6 }), to: b.id });
  assert.deepEqual([b.raft.term, b.raft.votedFor], [7, memberIdOf("C")]);
});

test("6, thesis 6.2: a leader steps down if no quorum responds within an election timeout", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  for (let i = 0; i < 9; i++) {
    cluster.advance(100);
    cluster.drop();
    assert.equal(a.raft.role, "leader");
  }
  cluster.advance(101);
  assert.equal(a.raft.role, "follower");
  assert.equal(a.raft.leader, undefined);
});

/** @guarantee availability */
test("7: a follower that needs discarded entries gets a snapshot, then the log after it", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  cluster.member("C").crash();
  for (let i = 0; i < 10; i++) a.propose(`x${i}`);
  cluster.settle();
  a.apply();
  a.snapshot(8, 8);
  a.propose("after");
  cluster.member("C").restart();
  cluster.advance(100);
  cluster.settle();
  const { raft, disk } = cluster.member("C");
  assert.equal(disk.base.lastIncludedIndex, 8);
  assert.equal(raft.firstIndex, 9);
  assert.equal(raft.lastIndex, a.raft.lastIndex);
  assert.equal(raft.commitIndex, a.raft.commitIndex);
});

test("7: a stale snapshot is acknowledged and changes nothing", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  const b = cluster.member("B");
  cluster.advance(COMMIT_DELAY_MS);
  cluster.settle();
  const meta = { lastIncludedIndex: 1, lastIncludedTerm: 1, clockMs: 0, configuration: b.raft.configuration };
  b.step({ kind: "InstallSnapshot", from: a.id, to: b.id, term: 1, snapshot: meta });
  assert.equal(b.raft.pendingSnapshot, undefined);
  assert.equal(b.raft.beginSnapshotInstall(meta), undefined);
});

test("7: a log that contains the snapshot's last entry keeps the entries after it", () => {
  const member = isolatedMember([1, 1, 2, 2], { term: 2 });
  const configuration: Configuration = createConfiguration({ voters: "ABC" });
  const meta = { lastIncludedIndex: 3, lastIncludedTerm: 2, clockMs: 0, configuration };
  member.step({ kind: "InstallSnapshot", from: memberIdOf("B"), to: member.id, term: 2, snapshot: meta });
  assert.deepEqual(member.raft.pendingSnapshot, meta);
  assert.deepEqual(member.raft.beginSnapshotInstall(meta), { resetLog: false });
  member.raft.onSnapshotInstalled(meta, false);
  assert.deepEqual([member.raft.lastIndex, member.raft.commitIndex], [4, 3]);
});

test("7: a member whose state machine has diverged accepts a snapshot that its log does not need, and keeps the log", () => {
  const member = isolatedMember([1, 1, 2, 2], { term: 2 });
  const configuration: Configuration = createConfiguration({ voters: "ABC" });
  const metaAt = (index: number): SnapshotMeta => ({ lastIncludedIndex: index, lastIncludedTerm: 2, clockMs: 0, configuration });
  const offer = (meta: SnapshotMeta): void =>
    member.step({ kind: "InstallSnapshot", from: memberIdOf("B"), to: member.id, term: 2, snapshot: meta });
  member.step({
    kind: "Heartbeat",
    from: memberIdOf("B"),
    to: member.id,
    term: 2,
    commitIndex: 4,
    leaderCommitIndex: 4,
    round: 1,
    clockMs: 0,
  });
  member.raft.onApplied(3);
  offer(metaAt(3));
  assert.equal(member.raft.pendingSnapshot, undefined);
  member.raft.needsSnapshot = true;
  offer(metaAt(2));
  assert.equal(member.raft.pendingSnapshot, undefined, "the snapshot is behind the applied index");
  offer(metaAt(3));
  assert.deepEqual(member.raft.beginSnapshotInstall(metaAt(3)), { resetLog: false });
  member.raft.onSnapshotInstalled(metaAt(3), false);
  assert.deepEqual([member.raft.lastIndex, member.raft.commitIndex, member.raft.needsSnapshot], [4, 4, false]);
});

test("7: nothing is appended while a snapshot is replacing the log", () => {
  const member = isolatedMember([1, 1], { term: 2 });
  const configuration: Configuration = createConfiguration({ voters: "ABC" });
  const meta = { lastIncludedIndex: 9, lastIncludedTerm: 2, clockMs: 7, configuration };
  member.step({ kind: "InstallSnapshot", from: memberIdOf("B"), to: member.id, term: 2, snapshot: meta });
  assert.deepEqual(member.raft.beginSnapshotInstall(meta), { resetLog: true });
  member.step(appendEntries("B", 2, { index: 2, term: 1 }, [2]));
  assert.equal(member.raft.lastIndex, 2);
  member.disk.reset(meta);
  member.raft.onSnapshotInstalled(meta, true);
  member.endIteration();
  assert.deepEqual(
    [member.raft.firstIndex, member.raft.lastIndex, member.raft.commitIndex, member.raft.termAt(9)],
    [10, 9, 9, 2],
  );
  const reply = drainSent(member).find(({ kind }) => kind === "AppendEntriesReply") as AppendEntriesReply;
  assert.deepEqual([reply.success, reply.index], [true, 9]);
});

test("7, thesis 4.1: a snapshot carries the configuration as of its index, not the latest", () =>
  stories.snapshotConfiguration());

/** @guarantee linearizability */
test("8: a new leader serves no reads until it commits an empty entry in its own term", () => {
  const cluster = threeVoters();
  for (const member of cluster.members.values()) member.now += T;
  const a = cluster.member("A");
  a.advance(T);
  cluster.settle((message) => message.kind === "AppendEntriesReply");
  assert.equal(a.raft.role, "leader");
  a.raft.requestRead(1);
  a.endIteration();
  cluster.settle((message) => message.kind === "AppendEntriesReply");
  assert.deepEqual([a.raft.ready, a.raft.leaseUntil(), a.reads], [false, 0, []]);
  cluster.advance(100);
  cluster.settle();
  assert.deepEqual(a.reads, [{ requestId: 1, index: 1 }]);
});

/** @guarantee linearizability */
test("8, thesis 6.4: a read is served after a round sent after its arrival, and the reads of one iteration share a round", () =>
  stories.readNeedsItsOwnRound());

test("8, thesis 6.4: a follower sends the leader one ReadIndex for all reads of an iteration", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  a.propose("x");
  cluster.settle();
  const b = cluster.member("B");
  let requests = 0;
  cluster.onSend = ({ kind }) => {
    if (kind === "ReadIndex") requests++;
  };
  b.raft.requestRead(7);
  b.raft.requestRead(8);
  b.endIteration();
  cluster.settle();
  assert.deepEqual(
    b.reads,
    [7, 8].map((requestId) => ({ requestId, index: a.raft.commitIndex })),
  );
  assert.equal(requests, 1);
});

test("8: a read that cannot be served fails within an election timeout", () => {
  const cluster = threeVoters();
  const a = cluster.member("A");
  a.raft.requestRead(1);
  a.endIteration();
  a.advance(a.raft.nextDeadline() - a.now);
  assert.deepEqual(a.reads, [{ requestId: 1, index: undefined }]);
  assert.equal(a.now, T);
});

/** @guarantee linearizability */
test("8: a deposed leader serves no read based on a quorum that it has lost", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  a.raft.requestRead(1);
  a.endIteration();
  cluster.messages = [];
  for (const member of cluster.members.values()) member.now += 2 * T;
  cluster.member("B").advance(T);
  cluster.settle(involving("A"));
  a.step({
    kind: "Heartbeat",
    from: memberIdOf("B"),
    to: a.id,
    term: 2,
    commitIndex: 0,
    leaderCommitIndex: 0,
    round: 1,
    clockMs: 0,
  });
  assert.deepEqual(a.reads, [{ requestId: 1, index: undefined }]);
});

/** @guarantee availability */
test("thesis 3.10: leadership is transferred to a member with the whole log, and proposals wait meanwhile", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  a.propose("x");
  assert.equal(a.raft.transferLeadership(memberIdOf("C")), undefined);
  a.endIteration();
  assert.equal(a.raft.proposalRejection(), "transferring");
  assert.equal(a.propose("y"), undefined);
  cluster.settle();
  assert.equal(cluster.member("C").raft.role, "leader");
  assert.equal(a.raft.leader, memberIdOf("C"));
});

test("thesis 3.10: an unsuccessful transfer is aborted after an election timeout", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  a.raft.transferLeadership(memberIdOf("C"));
  a.endIteration();
  const isTimeoutNow = ({ kind }: Message): boolean => kind === "TimeoutNow";
  for (let i = 0; i < 11; i++) {
    cluster.advance(100);
    cluster.settle(isTimeoutNow);
  }
  assert.equal(a.raft.role, "leader");
  assert.equal(a.raft.proposalRejection(), undefined);
  assert.equal(a.raft.leaseUntil(), 0, "the target may still campaign, so A has no lease");
});

test("thesis 3.10: leadership can be transferred only to another voter", () => {
  const cluster = new TestCluster({ letters: "ABD", configuration: createConfiguration({ voters: "AB", learners: "D" }) });
  const a = cluster.elect("A");
  assert.match(a.raft.transferLeadership(memberIdOf("D")) ?? "", /not a voter/);
  assert.match(a.raft.transferLeadership(memberIdOf("Z")) ?? "", /member \w+ not found/);
  assert.match(a.raft.transferLeadership(a.id) ?? "", /already/);
  assert.match(cluster.member("B").raft.transferLeadership(undefined) ?? "", /not the leader/);
});

test("thesis 4.2.2: a member excluded from C_new campaigns while C_new may be uncommitted", () =>
  stories.excludedMemberCampaigns());

/**
 * @guarantee lease-reads
 *
 * Lease reads are linearizable under bounded clock drift.
 *
 * With `consistency: "lease"`, a leader that holds a valid leader lease serves reads without contacting other
 * members. A follower requests the leader's read index, which the leader returns without a heartbeat round.
 * Without a valid lease, the read is handled as `linearizable`.
 *
 * After hearing from the leader, a follower promises not to vote for a quarter of its election timeout or 250
 * ms, whichever is greater, but never for longer than the timeout itself. The promise survives a connection
 * reset, a membership change and a restart, even a restart with a lower timeout. The leader lease lasts as long
 * as the shortest promise, minus the drift margin described below.
 *
 * This requires an additional assumption: over one election timeout, the monotonic clocks of any two members
 * must drift apart by less than a tenth of that timeout or 50 ms, whichever is greater. If members have
 * different election timeouts, the shortest applies.
 *
 * While a machine is suspended, its monotonic clock stops but its wall clock does not. If the two diverge by
 * more than 50 ms, the leader lease is invalidated. Setting the wall clock has the same effect. The next
 * successful quorum round restores the lease.
 *
 * Exceptions: lease reads are not linearizable if clock drift exceeds this bound. Use `linearizable` in that
 * case.
 */
test("thesis 6.4.1: the leader lease counts from when the confirmed round was sent", () => stories.leaseFromSendTime());
/** @guarantee lease-reads */
test("thesis 6.4.1: a suspend ends the leader lease", () => stories.suspensionEndsLease());
/** @guarantee lease-reads */
test("thesis 6.4.1: a restarted follower keeps the promise that a leader lease relies on", () => stories.restartKeepsPromise());
/** @guarantee lease-reads */
test("thesis 6.4.1: a heartbeat from before the leader's restart confirms no round", () => stories.staleRoundConfirmsNothing());

test("thesis 6.4.1: an acknowledged leader holds a lease, shortened by the drift allowance", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  cluster.advance(100);
  const sentAt = a.now;
  cluster.settle();
  assert.equal(a.raft.leaseUntil(), sentAt + T / 4 - T / 10);
  assert.equal(cluster.member("B").raft.leaseUntil(), 0);
});

test("thesis 9.6: a pre-vote does not change the recipient's state", () => {
  const member = isolatedMember([1], { term: 1 });
  const reply = replyTo(member, requestVote("B", 2, { index: 1, term: 1 }, { preVote: true })) as RequestVoteReply;
  assert.deepEqual([reply.granted, reply.term], [true, 2]);
  assert.deepEqual([member.raft.term, member.raft.votedFor], [1, undefined]);
});

/** @guarantee availability */
test("thesis 9.6: a partitioned member does not disrupt the cluster when it rejoins", () => {
  const cluster = threeVoters();
  const a = cluster.elect("A");
  for (let i = 0; i < 100; i++) {
    cluster.advance(100);
    cluster.settle(involving("C"));
  }
  assert.equal(cluster.member("C").raft.term, 1);
  cluster.advance(100);
  cluster.settle();
  assert.deepEqual([a.raft.role, a.raft.term], ["leader", 1]);
  assert.equal(cluster.member("C").raft.leader, a.id);
});

test("thesis 9.6: a pre-candidate that sees a later term adopts it", () => {
  const member = isolatedMember([1], { term: 1 });
  member.advance(2 * T);
  assert.equal(member.raft.role, "preCandidate");
  member.step({ kind: "RequestVoteReply", from: memberIdOf("B"), to: member.id, term: 5, preVote: true, granted: false });
  assert.deepEqual([member.raft.role, member.raft.term], ["follower", 5]);
});

/** @guarantee lease-reads */
test("thesis 6.4.1: followers keep their promise when the leader appears to be down", () => stories.resetKeepsPromise());

/** @guarantee lease-reads */
test("thesis 6.4.1: followers keep their promise across a membership change", () => stories.reconfigurationKeepsPromise());

test("thesis 6.4.1: followers keep their promise when restarted with a lower election timeout", () =>
  stories.lowerTimeoutKeepsPromise());
