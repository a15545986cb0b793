import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { ENTRY_HEADER_BYTES, sealEntry } from "./entry.ts";
import { LeaseClock, decodeClockMark, readingSince, termStartRecord } from "./lease-clock.ts";
import type { AppendEntries, Message } from "./message.ts";
import { commandEntry, commandRecord, createConfiguration, memberIdOf, TestCluster } from "./test/cluster.ts";
import { Invariants } from "./test/invariants.ts";
import { RAFT_PENDING_READS_MAX } from "./read-index.ts";

const involving = (letter: string) => (message: Message) =>
  message.from === memberIdOf(letter) || message.to === memberIdOf(letter);

const number = fc.oneof(
  fc.nat({ max: 8 }),
  fc.constantFrom(-1, 0.5, 2 ** 53, Number.MAX_SAFE_INTEGER, Number.POSITIVE_INFINITY, 1e300),
  fc.integer(),
);
const letter = fc.constantFrom("A", "B", "C", "Z").map(memberIdOf);
const entry = fc
  .record({ index: number, term: number, clockMs: number, kind: fc.constantFrom("command", "configuration", "empty") })
  .map((fields) => {
    return { ...fields, record: new Uint8Array(ENTRY_HEADER_BYTES + 3) };
  });
const garbage = fc.record({
  kind: fc.constantFrom(
    "RequestVote",
    "RequestVoteReply",
    "AppendEntries",
    "AppendEntriesReply",
    "Heartbeat",
    "HeartbeatReply",
    "ReadIndex",
    "ReadIndexReply",
    "DurableIndex",
    "TimeoutNow",
    "InstallSnapshot",
  ),
  from: letter,
  to: fc.constant(memberIdOf("A")),
  term: number,
  preVote: fc.boolean(),
  transfer: fc.boolean(),
  granted: fc.boolean(),
  success: fc.boolean(),
  lastLogIndex: number,
  lastLogTerm: number,
  prevLogIndex: number,
  prevLogTerm: number,
  commitIndex: number,
  entries: fc.array(entry, { maxLength: 3 }),
  index: number,
  conflictIndex: number,
  conflictTerm: number,
  round: number,
  requestId: number,
  snapshot: fc.record({
    lastIncludedIndex: number,
    lastIncludedTerm: number,
    clockMs: number,
    configuration: fc.constantFrom(createConfiguration({ voters: "ABC" }), createConfiguration({ voters: "" })),
  }),
});

test("no message makes a member throw or corrupts its log", async () => {
  const property = fc.property(fc.array(garbage, { maxLength: 30 }), fc.boolean(), (messages, isLeader) => {
    const cluster = new TestCluster({ letters: "ABC" });
    const a = isLeader ? cluster.elect("A") : cluster.member("A");
    cluster.messages = [];
    for (const message of messages) {
      a.now += 300;
      a.step(message as Message);
      a.persist();
      cluster.messages = [];
      a.raft.requestRead(1);
      if (a.raft.role === "leader") a.propose("x");
      assert.ok(a.raft.commitIndex <= a.raft.lastIndex);
      assert.ok(Number.isFinite(a.raft.nextDeadline()));
    }
  });
  await fc.assert(property, { numRuns: 1_000 });
});

test("a message addressed to another member, or sent by this one, is ignored", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const a = cluster.member("A");
  a.step({
    kind: "Heartbeat",
    from: memberIdOf("B"),
    to: memberIdOf("C"),
    term: 7,
    commitIndex: 0,
    leaderCommitIndex: 0,
    round: 1,
    clockMs: 0,
  });
  a.step({
    kind: "Heartbeat",
    from: memberIdOf("A"),
    to: memberIdOf("A"),
    term: 7,
    commitIndex: 0,
    leaderCommitIndex: 0,
    round: 1,
    clockMs: 0,
  });
  assert.equal(a.raft.term, 0);
});

test("a malformed configuration is rejected along with all entries in its message", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const a = cluster.member("A");
  const malformed = { ...commandEntry({ index: 2, term: 1 }, "?"), kind: "configuration" as const };
  const entries = [commandEntry({ index: 1, term: 1 }), malformed];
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
  assert.equal(a.raft.lastIndex, 0);
});

test("the same calls produce the same results", () => {
  const run = (): string => {
    const cluster = new TestCluster({ letters: "ABC" });
    const trace: Message[] = [];
    cluster.onSend = (message) => trace.push(message);
    cluster.elect("B").propose("x");
    cluster.advance(100);
    cluster.settle();
    return JSON.stringify(trace);
  };
  assert.equal(run(), run());
});

test("in-flight appends are limited in count and bytes, and more are sent as they are acknowledged", () => {
  const limits = { maxInflightMessages: 3, maxInflightBytes: 10_000, maxAppendBytes: 100 };
  const cluster = new TestCluster({ letters: "AB", limits });
  new Invariants(cluster);
  const a = cluster.elect("A");
  for (let i = 0; i < 20; i++) a.propose("x".repeat(40));
  const appends = (): readonly AppendEntries[] => cluster.messages.filter((message) => message.kind === "AppendEntries");
  assert.equal(appends().length, 3);
  for (const { entries } of appends()) assert.equal(entries.length, 1);
  cluster.settle();
  assert.equal(cluster.member("B").raft.lastIndex, a.raft.lastIndex);

  const byteLimited = new TestCluster({ letters: "AB", limits: { ...limits, maxInflightMessages: 100, maxInflightBytes: 150 } });
  const leader = byteLimited.elect("A");
  for (let i = 0; i < 20; i++) leader.propose("x".repeat(40));
  assert.equal(byteLimited.messages.filter(({ kind }) => kind === "AppendEntries").length, 3);
});

test("the entries of one iteration are sent in one append", () => {
  const cluster = new TestCluster({ letters: "AB" });
  const a = cluster.elect("A");
  for (let i = 0; i < 5; i++) a.raft.propose(commandRecord(`${i}`), "command");
  a.endIteration();
  const appends = cluster.messages.filter((message) => message.kind === "AppendEntries");
  assert.deepEqual(
    appends.map(({ entries }) => entries.length),
    [5],
  );
});

test("proposals are rejected while too many bytes are uncommitted or not on the leader's disk", () => {
  const cluster = new TestCluster({ letters: "ABC", limits: { maxUncommittedBytes: 100 } });
  const a = cluster.elect("A");
  assert.ok(a.propose("x".repeat(40)) !== undefined);
  assert.ok(a.propose("x".repeat(40)) !== undefined);
  assert.equal(a.raft.proposalRejection(), "overloaded");
  assert.equal(a.propose("y"), undefined);
  // The followers have persisted the entries, but the leader has not. Without a limit, they would
  // exhaust its memory.
  for (let i = 0; i < 50; i++) {
    cluster.member("B").persist();
    cluster.member("C").persist();
    cluster.deliverOne();
  }
  assert.equal(a.raft.commitIndex, a.raft.lastIndex);
  assert.equal(a.raft.proposalRejection(), "overloaded");
  cluster.settle();
  assert.equal(a.raft.proposalRejection(), undefined);
  assert.equal(cluster.member("B").raft.proposalRejection(), "notLeader");
});

test("a follower that needs evicted entries is served from disk, one read at a time", () => {
  const cluster = new TestCluster({ letters: "ABC", limits: { maxEntriesInMemoryBytes: 0, maxAppendBytes: 200 } });
  new Invariants(cluster);
  const a = cluster.elect("A");
  for (let i = 0; i < 30; i++) a.propose(`x${i}`);
  cluster.settle(involving("C"));
  a.apply();
  assert.equal(a.raft.entriesInMemoryBytes, 0);
  a.advance(100);
  for (let i = 0; i < 100; i++) {
    cluster.deliverOne();
    cluster.member("C").persist();
    assert.ok(a.logReads.length <= 1);
  }
  assert.equal(a.logReads.length, 1);
  cluster.settle();
  assert.equal(cluster.member("C").raft.lastIndex, a.raft.lastIndex);
});

test("a leader caches the entries that a member lacks, and only a few that all members have", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const a = cluster.elect("A");
  const value = "x".repeat(100_000);
  const write = (writes: number, isDropped?: ReturnType<typeof involving>): void => {
    for (let i = 0; i < writes; i++) {
      a.propose(`${i}${value}`);
      cluster.settle(isDropped);
    }
    for (const letter of "ABC") cluster.member(letter).apply();
  };
  cluster.settle();
  write(60);
  for (const letter of "ABC") {
    const { raft } = cluster.member(letter);
    assert.ok(
      raft.commitIndex >= 60 && raft.entriesInMemoryBytes <= 512 << 10,
      `${raft.entriesInMemoryBytes} bytes of ${letter}`,
    );
  }
  write(60, involving("C"));
  assert.ok(a.raft.entriesInMemoryBytes > 6_000_000, `${a.raft.entriesInMemoryBytes} bytes`);
  assert.ok(cluster.member("B").raft.entriesInMemoryBytes <= 512 << 10);
});

test("a leader keeps up to 512 KiB of applied entries in memory, with or without followers", () => {
  const value = "x".repeat(100_000);
  for (const letters of ["A", "ABC"]) {
    const cluster = new TestCluster({ letters });
    const a = letters === "A" ? cluster.member("A") : cluster.elect("A");
    cluster.settle();
    for (let i = 0; i < 30; i++) {
      a.propose(`${i}${value}`);
      cluster.settle();
    }
    a.apply();
    assert.equal(a.raft.commitIndex, a.raft.lastIndex);
    const bytes = a.raft.entriesInMemoryBytes;
    assert.ok(bytes > 400_000 && bytes <= 512 << 10, `${bytes} bytes of ${letters}`);
  }
});

test("a follower whose entries cannot be read gets a snapshot, one at a time", () => {
  const cluster = new TestCluster({ letters: "ABC", limits: { maxEntriesInMemoryBytes: 0 } });
  const a = cluster.elect("A");
  for (let i = 0; i < 10; i++) a.propose(`x${i}`);
  cluster.settle(involving("C"));
  a.apply();
  a.advance(100);
  for (let i = 0; i < 20; i++) {
    cluster.deliverOne();
    cluster.member("C").persist();
  }
  const [read] = a.logReads.splice(0);
  assert.ok(read !== undefined);
  a.raft.onLogRead(read.to, read.from, []);
  a.endIteration();
  a.raft.onUnreachable(read.to);
  a.endIteration();
  assert.equal(cluster.snapshots.length, 1);
  assert.equal(a.raft.progress().find(({ id }) => id === read.to)?.state, "snapshot");
});

test("a long-silent member gets no entries or snapshot until it responds again", () => {
  const cluster = new TestCluster({ letters: "ABCD", configuration: createConfiguration({ voters: "ABC", learners: "D" }) });
  const a = cluster.elect("A");
  const writeFor = (ms: number): Message[] => {
    const sent: Message[] = [];
    for (let i = 0; i < ms / 50; i++) {
      a.propose(`x${i}`);
      cluster.advance(50);
      sent.push(...cluster.messages.filter(({ to }) => to === memberIdOf("D")));
      cluster.drop(({ to }) => to === memberIdOf("D"));
      cluster.settle();
    }
    a.apply();
    return sent;
  };
  writeFor(30_000);
  a.raft.onUnreachable(memberIdOf("D"));
  const sent = writeFor(1_000);
  assert.ok(sent.length > 0 && sent.length <= 25, `${sent.length} messages`);
  assert.ok(sent.every((message) => message.kind !== "AppendEntries" || message.entries.length === 0));

  // The log no longer has what the silent member needs.
  a.snapshot(a.raft.commitIndex, a.raft.commitIndex);
  a.raft.onUnreachable(memberIdOf("D"));
  writeFor(1_000);
  const { disk } = cluster.member("D");
  assert.equal(disk.base.lastIncludedIndex, 0, "no snapshot was sent");
  for (let i = 0; i < 5; i++) {
    cluster.advance(50);
    cluster.settle();
  }
  assert.ok(disk.base.lastIncludedIndex > 0);
  assert.equal(disk.lastIndex, a.raft.lastIndex);
});

test("after a connection drops, the leader probes from the last acknowledged entry", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const a = cluster.elect("A");
  a.propose("x");
  cluster.messages = [];
  a.raft.onUnreachable(memberIdOf("B"));
  const progress = a.raft.progress().find(({ id }) => id === memberIdOf("B"));
  assert.deepEqual([progress?.state, progress?.nextIndex], ["probe", a.raft.lastIndex]);
  a.endIteration();
  cluster.settle();
  assert.equal(cluster.member("B").raft.lastIndex, a.raft.lastIndex);
});

test("lost messages are resent even if reads start a new round in every iteration", () => {
  const cluster = new TestCluster({ letters: "AB" });
  const a = cluster.elect("A");
  a.propose("x");
  cluster.drop(({ kind }) => kind === "AppendEntries");
  for (let i = 0; i < 10; i++) {
    cluster.advance(30);
    a.raft.requestRead(i);
    a.endIteration();
    cluster.settle();
  }
  assert.equal(a.raft.commitIndex, a.raft.lastIndex);
});

test("reads beyond the limit are rejected immediately", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const a = cluster.member("A");
  for (let id = 0; id <= RAFT_PENDING_READS_MAX; id++) a.raft.requestRead(id);
  a.endIteration();
  assert.deepEqual(a.reads, [{ requestId: RAFT_PENDING_READS_MAX, index: undefined }]);
});

test("pending reads are served if a leader is elected in time", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const b = cluster.member("B");
  for (const member of cluster.members.values()) member.now += 1_000;
  b.advance(0);
  b.raft.requestRead(1);
  b.endIteration();
  cluster.member("A").advance(0);
  cluster.settle();
  assert.equal(cluster.member("A").raft.role, "leader");
  assert.deepEqual(b.reads, [{ requestId: 1, index: 1 }]);
});

test("a slow disk does not turn one campaign into many terms", () => {
  const cluster = new TestCluster({ letters: "A" });
  const a = cluster.member("A");
  for (let i = 0; i < 20; i++) a.advance(1_000);
  assert.equal(a.raft.term, 1);
  cluster.settle();
  assert.equal(a.raft.role, "leader");
});

test("a bootstrapped log starts in its base's term, with no vote cast", () => {
  const cluster = new TestCluster({ letters: "" });
  const a = cluster.add("A", createConfiguration({ voters: "AB" }), (disk) => {
    disk.reset({ ...disk.base, lastIncludedIndex: 1, lastIncludedTerm: 1 });
  });
  assert.deepEqual([a.raft.term, a.raft.votedFor, a.raft.lastIndex, a.raft.commitIndex], [1, undefined, 1, 1]);
});

test("the lease clock is monotonic, never outruns elapsed time, and loses no fractions", () => {
  const clock = new LeaseClock(500, 10);
  assert.equal(clock.now(10.9), 500);
  for (let now = 10; now <= 110; now += 0.1) clock.onProposed(clock.now(now));
  assert.equal(clock.now(110), 600);
  clock.onReceived(700, 200);
  assert.equal(clock.now(250), 750);
  assert.equal(clock.now(150), 700);
});

/** @guarantee expiry */
test("a restarted member learns the lease clock from heartbeats and continues it as leader", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const a = cluster.elect("A");
  a.propose("x");
  cluster.settle();
  // Nothing is written for a long time, so only heartbeats carry the clock.
  const runFor = (ms: number): void => {
    for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 50) {
      cluster.advance(50);
      cluster.settle();
    }
  };
  runFor(5_000);
  const b = cluster.member("B");
  assert.ok(Math.abs(b.raft.leaseClock() - a.raft.leaseClock()) <= 50);
  b.crash();
  b.restart();
  assert.ok(a.raft.leaseClock() - b.raft.leaseClock() > 4_000, "the log holds only the time of its last entry");
  runFor(200);
  assert.ok(Math.abs(b.raft.leaseClock() - a.raft.leaseClock()) <= 50);
  const before = a.raft.leaseClock();
  const entry = cluster.elect("B").propose("y");
  assert.ok(entry !== undefined && entry.clockMs >= before - 50);
});

test("a restarted member counts elapsed time on the same machine, but not on another", () => {
  const atTermStart = { now: 1_000.5, wallNow: 9_000_000, origin: "one start" };
  const termStart = sealEntry(termStartRecord(atTermStart, 0), {
    index: 7,
    term: 3,
    clockMs: 40_000,
    kind: "empty",
    featureLevel: 1,
  });
  const mark = decodeClockMark(termStart)!;
  assert.deepEqual(mark, { term: 3, clockMs: 40_000, ...atTermStart });
  const current = { now: 6_000.75, wallNow: 9_005_001, origin: "one start" };
  assert.equal(readingSince(mark, 3, current), 45_000.25);
  assert.equal(
    readingSince(mark, 3, { ...current, origin: "another" }),
    undefined,
    "the clock belongs to another machine, or to an earlier boot of this one",
  );
  assert.equal(readingSince(mark, 4, current), undefined, "another leader's clock may be behind");
  assert.equal(readingSince(mark, 3, { ...current, now: 900 }), undefined, "a clock that moved backward was restarted");
  assert.equal(
    readingSince({ ...mark, origin: "" }, 3, { ...current, origin: "" }),
    undefined,
    "clocks without an origin cannot be compared",
  );
  assert.equal(
    readingSince(mark, 3, { ...current, wallNow: 99_000_000 }),
    45_000.25,
    "setting the wall clock forward expires no lease",
  );
  assert.equal(
    readingSince(mark, 3, { ...current, now: 900_000 }),
    45_001,
    "the monotonic clock may belong to a cloned machine, so the wall clock limits the elapsed time",
  );
  assert.equal(
    readingSince(mark, 3, { ...current, wallNow: 8_000_000 }),
    undefined,
    "a wall clock that was set back cannot limit the elapsed time",
  );
  assert.equal(
    decodeClockMark(
      sealEntry(termStartRecord({ ...atTermStart, origin: "" }, 0), {
        index: 7,
        term: 3,
        clockMs: 40_000,
        kind: "empty",
        featureLevel: 1,
      }),
    ),
    undefined,
  );
  assert.equal(
    decodeClockMark(
      sealEntry(termStartRecord(atTermStart, 0), { index: 7, term: 3, clockMs: 40_000, kind: "command", featureLevel: 1 }),
    ),
    undefined,
  );
});

test("a delayed lease clock reading sets a member's clock back by at most its delay, and never below its log", () => {
  const clock = new LeaseClock(500, 0);
  clock.onLeaderReading(600, 50);
  assert.equal(clock.now(60), 610);
  assert.equal(clock.heartbeatReading(60.5), 610);
  clock.onLeaderReading(605, 70);
  assert.equal(clock.now(70), 605);
  clock.onReceived(700, 80);
  clock.onLeaderReading(650, 90);
  assert.equal(clock.now(90), 710);
});

test("a new leader continues the lease clock from the last reading in its log", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const a = cluster.elect("A");
  cluster.advance(500);
  const entry = a.propose("x");
  cluster.settle();
  const b = cluster.elect("B");
  const next = b.propose("y");
  assert.ok(entry !== undefined && next !== undefined);
  assert.ok(next.clockMs >= entry.clockMs);
  assert.ok(next.clockMs - entry.clockMs <= b.now - 500);
  assert.equal(b.raft.leaseClock(), next.clockMs);
});

test("a follower with a stalled disk still accepts entries past its commit index and learns that they are committed", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const a = cluster.member("A");
  const entries = [1, 2, 3, 4, 5].map((index) => commandEntry({ index, term: 1 }));
  const append = { kind: "AppendEntries", from: memberIdOf("B"), to: a.id, term: 1, prevLogIndex: 0, prevLogTerm: 0 } as const;
  a.step({ ...append, commitIndex: 2, entries: entries.slice(0, 2) });
  assert.deepEqual([a.raft.lastIndex, a.raft.commitIndex], [2, 2]);
  // The leader got no reply, so it resends from the same index.
  a.step({ ...append, commitIndex: 4, entries: entries.slice(0, 4) });
  assert.deepEqual([a.raft.lastIndex, a.raft.commitIndex], [4, 4]);
  a.step({ ...append, commitIndex: 4, entries: entries.slice(0, 3) });
  assert.deepEqual([a.raft.lastIndex, a.raft.commitIndex], [4, 4]);
  // No leader would send this, because the committed entry has a different term. The member ignores
  // it.
  a.step({ ...append, commitIndex: 5, entries: entries.slice(0, 3).concat([commandEntry({ index: 4, term: 0 }), entries[4]!]) });
  a.step({
    ...append,
    term: 2,
    commitIndex: 5,
    entries: entries.slice(0, 3).concat([4, 5].map((index) => commandEntry({ index, term: 2 }))),
  });
  assert.deepEqual([a.raft.lastIndex, a.raft.commitIndex], [4, 4]);
});

test("a follower requests a read index without waiting for its disk", () => {
  const cluster = new TestCluster({ letters: "ABC" });
  const a = cluster.member("A");
  a.step({
    kind: "Heartbeat",
    from: memberIdOf("B"),
    to: a.id,
    term: 7,
    commitIndex: 0,
    leaderCommitIndex: 0,
    round: 1,
    clockMs: 0,
  });
  a.raft.requestRead(1);
  a.endIteration();
  assert.ok(cluster.messages.some(({ kind, term }) => kind === "ReadIndex" && term === 7));
  // All other messages expose the term, so they wait until it is persisted.
  assert.deepEqual(
    cluster.messages.filter(({ kind }) => kind !== "ReadIndex"),
    [],
  );
});
