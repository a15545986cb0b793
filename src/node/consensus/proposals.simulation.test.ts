import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES, readBatchHeader, writeBatchHeader } from "../../core/batch.ts";
import { entryPayload } from "../../core/raft/entry.ts";
import { Raft } from "../../core/raft/raft.ts";
import type { EngineError } from "../../errors.ts";
import { createInitialBase } from "../membership/identity/initial-base.ts";
import { decodeForward, decodeForwardAck, encodeForward, encodeForwardAck } from "../frames/peer-frames.ts";
import { Proposals } from "./proposals.ts";

const LEADER = "00000000000000aa";
const FOLLOWER = "00000000000000bb";

const member = (id: string): Parameters<typeof createInitialBase>[0][number] => ({
  id,
  name: id,
  peerAddress: "",
  clientAddresses: [],
  incarnation: "1",
  promotable: false,
});

/** Returns a sole-voter leader to which another member forwards batches. */
function createLeader(maxUncommittedBytes?: number): Raft {
  const raft = createRaft([LEADER], maxUncommittedBytes);
  raft.advance(0, 0);
  persist(raft);
  assert.equal(raft.role, "leader");
  return raft;
}

/** Returns a follower of the other member. */
function createFollower(): Raft {
  const raft = createRaft([LEADER, FOLLOWER]);
  raft.step({
    kind: "Heartbeat",
    from: FOLLOWER,
    to: LEADER,
    term: 2,
    commitIndex: 1,
    leaderCommitIndex: 1,
    round: 1,
    clockMs: 1,
  });
  assert.equal(raft.leader, FOLLOWER);
  return raft;
}

function createRaft(ids: readonly string[], maxUncommittedBytes?: number): Raft {
  const base = createInitialBase(ids.map(member));
  return new Raft({
    id: LEADER,
    recovered: {
      vote: { term: 1, votedFor: undefined },
      base,
      firstIndex: 2,
      lastIndex: 1,
      terms: [{ index: 1, term: 1 }],
      configurationEntries: [],
      tail: [],
    },
    timing: { electionTimeoutMs: 1_000, heartbeatMs: 100 },
    limits: maxUncommittedBytes === undefined ? {} : { maxUncommittedBytes },
    random: () => 7,
    now: 0,
  });
}

function persist(raft: Raft): void {
  while (raft.hasReady()) {
    const { vote, entries } = raft.takeReady();
    if (vote !== undefined) raft.onVotePersisted(vote);
    const last = entries.at(-1);
    if (last !== undefined) raft.onPersisted({ index: last.index, term: last.term });
  }
}

interface Recorded {
  /** The ordinals of the forwarded batches. */
  readonly forwards: number[];
  readonly acks: { readonly bootId: number; readonly next: number }[];
  /** The acknowledgments and probes. */
  readonly frames: Uint8Array[];
  readonly failures: EngineError[];
}

function create(isCopyBehind?: () => boolean): { readonly proposals: Proposals; readonly recorded: Recorded } {
  const recorded: Recorded = { forwards: [], acks: [], frames: [], failures: [] };
  const proposals = new Proposals({
    memberId: () => LEADER,
    bootId: 1,
    resendMs: 500,
    isHeld: () => false,
    hasLeader: () => true,
    isCheckpointLagging: isCopyBehind ?? (() => false),
    send: (_to, _lane, [frame, record]) => {
      const forwarded = record === undefined ? undefined : decodeForward(Buffer.concat([frame!, record]));
      if (forwarded !== undefined) recorded.forwards.push(forwarded.ordinal);
      if (record === undefined) recorded.frames.push(frame!);
      const ack = decodeForwardAck(frame!);
      if (ack !== undefined) recorded.acks.push({ bootId: ack.bootId, next: ack.nextOrdinal });
      return true;
    },
    fail: (_call, error) => recorded.failures.push(error),
  });
  return { proposals, recorded };
}

function forward(term: number, ordinal: number, bootId: number, bytes = 100, isUrgent = false): Uint8Array {
  const record = new Uint8Array(BATCH_PREFIX_BYTES + bytes);
  writeBatchHeader(record, { origin: FOLLOWER, bootId, sequence: ordinal, commands: 1 });
  return Buffer.concat(encodeForward({ term, ordinal, record, isUrgent }));
}

test("a leader does not re-accept a batch from an earlier boot after one from a later boot", () => {
  const raft = createLeader();
  const { proposals, recorded } = create();
  const { term } = raft;
  // 1. The first boot forwards a batch. Its caller learns that it was applied, and the process
  //    exits.
  proposals.forwarded.receive(FOLLOWER, forward(term, 1, 100), raft);
  proposals.poll(raft, 0);
  persist(raft);
  const applied = raft.commitIndex;
  // 2. The member reopens and forwards a batch.
  // 3. The leader belatedly reads the old connection and finds a retransmission of the first batch.
  proposals.forwarded.receive(FOLLOWER, forward(term, 1, 200), raft);
  proposals.forwarded.receive(FOLLOWER, forward(term, 1, 100), raft);
  proposals.forwarded.receive(FOLLOWER, forward(term, 1, 200), raft);
  proposals.forwarded.receive(FOLLOWER, forward(term, 2, 200), raft);
  proposals.poll(raft, 0);
  assert.equal(raft.lastIndex, applied + 2, "each batch of the later boot is in the log once");
  assert.deepEqual(recorded.acks, [
    { bootId: 100, next: 2 },
    { bootId: 200, next: 3 },
  ]);
});

test("a leader accepts forwarded batches only in order and only for its own term", () => {
  const raft = createLeader();
  const { proposals } = create();
  const { term, lastIndex } = raft;
  proposals.forwarded.receive(FOLLOWER, forward(term, 2, 100), raft);
  proposals.forwarded.receive(FOLLOWER, forward(term - 1, 1, 100), raft);
  proposals.forwarded.receive(FOLLOWER, forward(term + 1, 1, 100), raft);
  proposals.poll(raft, 0);
  assert.equal(raft.lastIndex, lastIndex);
  proposals.forwarded.receive(FOLLOWER, forward(term, 1, 100), raft);
  proposals.forwarded.receive(FOLLOWER, forward(term, 2, 100), raft);
  proposals.poll(raft, 0);
  assert.equal(raft.lastIndex, lastIndex + 2);
});

test("a leader accepts the largest batch that any member may send, even if its own callers have a lower limit", () => {
  const raft = createLeader();
  const { proposals } = create();
  const { lastIndex } = raft;
  proposals.forwarded.receive(FOLLOWER, forward(raft.term, 1, 100, 17 << 20), raft);
  proposals.poll(raft, 0);
  assert.equal(raft.lastIndex, lastIndex + 1, "a rejected batch would block everything that this member forwards later");
});

test("lost proposals are reproposed in order, however many there are", () => {
  const raft = createLeader();
  const { proposals } = create();
  const count = 200_000;
  for (let call = 1; call <= count; call++)
    proposals.add({ call, record: new Uint8Array(BATCH_PREFIX_BYTES), commands: 1, timeoutMs: 1_000 }, 0);
  proposals.poll(raft, 0);
  persist(raft);
  proposals.onTermApplied(raft.term + 1);
  assert.equal(proposals.pending, count);
});

test("the result of a batch forwarded twice does not imply that the leader received the batches in between", () => {
  const raft = createFollower();
  const { proposals, recorded } = create();
  const add = (call: number): void =>
    proposals.add({ call, record: new Uint8Array(BATCH_PREFIX_BYTES), commands: 1, timeoutMs: 10_000, inSessions: true }, 0);
  add(1);
  add(2);
  proposals.poll(raft, 0);
  // The state is replaced. The leader has received batch 1, but batch 2 and, so far, everything
  // after it are lost.
  proposals.onStateReplaced();
  proposals.poll(raft, 0);
  assert.deepEqual(recorded.forwards, [1, 2, 3, 4]);
  proposals.onApplied({ sequence: 1 }, new Uint8Array(0));
  recorded.forwards.length = 0;
  proposals.onForwardAck(encodeForwardAck({ term: raft.term, bootId: 1, isUrgent: false, nextOrdinal: 2, attempt: 1 })[0]!);
  // The leader accepts batches only in order, so without batch 2 it would accept no later ones in
  // this term.
  assert.ok(recorded.forwards.includes(2), `resent: ${recorded.forwards.join(", ")}`);
});

test("a timed-out write is known not to be applied only if it was never proposed", () => {
  const raft = createLeader();
  const { proposals, recorded } = create();
  proposals.add({ call: 1, record: new Uint8Array(BATCH_PREFIX_BYTES), commands: 1, timeoutMs: 10 }, 0);
  proposals.expire(10);
  proposals.add({ call: 2, record: new Uint8Array(BATCH_PREFIX_BYTES), commands: 1, timeoutMs: 10 }, 20);
  proposals.poll(raft, 20);
  proposals.expire(30);
  assert.deepEqual(
    recorded.failures.map(({ code, mayHaveApplied }) => `${code} ${mayHaveApplied}`),
    ["TIMEOUT false", "TIMEOUT true"],
  );
});

/** Returns the origin of each batch after the given log index: "own 1" or "forwarded 1". */
function proposedBatches(raft: Raft, after: number): string[] {
  return raft.entries(after + 1, raft.lastIndex, 1e9).map((entry) => {
    const { origin, sequence } = readBatchHeader(entryPayload(entry))!;
    return `${origin === LEADER ? "own" : "forwarded"} ${sequence}`;
  });
}

const localWrite = (call: number, bytes = 100, isUrgent = false): Parameters<Proposals["add"]>[0] => ({
  call,
  record: new Uint8Array(BATCH_PREFIX_BYTES + bytes),
  commands: 1,
  timeoutMs: 10_000,
  isUrgent,
});

test("under backpressure, a leader alternates between its own callers and other members", () => {
  const raft = createLeader(1);
  const { proposals } = create();
  const { lastIndex } = raft;
  for (let i = 1; i <= 3; i++) {
    proposals.add(localWrite(i), 0);
    proposals.forwarded.receive(FOLLOWER, forward(raft.term, i, 100), raft);
  }
  // Raft accepts one entry at a time.
  for (let now = 0; now < 6; now++) {
    proposals.poll(raft, now);
    assert.equal(raft.lastIndex, lastIndex + 1 + now);
    persist(raft);
  }
  assert.deepEqual(proposedBatches(raft, lastIndex), ["own 1", "forwarded 1", "own 2", "forwarded 2", "own 3", "forwarded 3"]);
});

test("urgent writes are proposed first and do not wait for the record store", () => {
  const raft = createLeader();
  let isBehind = true;
  const { proposals } = create(() => isBehind);
  const { lastIndex } = raft;
  proposals.add(localWrite(1), 0);
  proposals.forwarded.receive(FOLLOWER, forward(raft.term, 1, 100), raft);
  proposals.forwarded.receive(FOLLOWER, forward(raft.term, 1, 100, 100, true), raft);
  proposals.add(localWrite(2, 100, true), 0);
  proposals.poll(raft, 0);
  assert.deepEqual(proposedBatches(raft, lastIndex), ["own 2", "forwarded 1"]);
  persist(raft);
  isBehind = false;
  proposals.poll(raft, 1);
  assert.deepEqual(proposedBatches(raft, lastIndex + 2).toSorted(), ["forwarded 1", "own 1"]);
});

test("a member limits its unapplied forwarded bytes, but always forwards urgent writes", () => {
  const raft = createFollower();
  const { proposals, recorded } = create();
  for (let call = 1; call <= 10; call++) proposals.add(localWrite(call, 3 << 20), 0);
  proposals.poll(raft, 0);
  assert.deepEqual(recorded.forwards, [1, 2, 3]);
  proposals.onForwardAck(encodeForwardAck({ term: raft.term, bootId: 1, isUrgent: false, nextOrdinal: 4, attempt: 0 })[0]!);
  proposals.poll(raft, 1);
  assert.equal(recorded.forwards.length, 3, "batches that the leader has received may still be queued there");
  proposals.add(localWrite(11, 100, true), 1);
  proposals.poll(raft, 2);
  assert.equal(recorded.forwards.length, 4);
  proposals.onApplied({ sequence: 1 }, new Uint8Array(0));
  proposals.poll(raft, 3);
  assert.equal(recorded.forwards.length, 5);
});

test("a leader with no capacity for another member's large writes still accepts its urgent ones", () => {
  const raft = createLeader();
  const { proposals, recorded } = create(() => true);
  const { lastIndex } = raft;
  // The other member's callers time out and write again, while the leader still holds the abandoned
  // batches.
  for (let ordinal = 1; ordinal <= 4; ordinal++)
    proposals.forwarded.receive(FOLLOWER, forward(raft.term, ordinal, 100, 3 << 20), raft);
  proposals.forwarded.receive(FOLLOWER, forward(raft.term, 1, 100, 100, true), raft);
  proposals.poll(raft, 0);
  assert.deepEqual(proposedBatches(raft, lastIndex), ["forwarded 1"]);
  persist(raft);
  proposals.poll(raft, 1_000);
  assert.deepEqual(
    recorded.acks.map(({ next }) => next),
    [4, 2],
    "the fourth large batch must be resent, and the urgent one was received",
  );
});

test("batches are resent once the leader reports them lost, and not while they are merely late", () => {
  const raft = createFollower();
  const { proposals, recorded } = create();
  for (const call of [1, 2, 3]) proposals.add(localWrite(call), 0);
  for (const now of [0, 500, 1_000, 1_500]) proposals.poll(raft, now);
  assert.deepEqual(recorded.forwards.splice(0), [1, 2, 3]);
  // The leader has only the first batch, and says so in response to each of the three probes.
  const leader = createLeader();
  const other = create();
  other.proposals.forwarded.receive(FOLLOWER, forward(leader.term, 1, 1), leader);
  for (const probe of recorded.frames) other.proposals.forwarded.onProbe(FOLLOWER, probe, leader);
  assert.equal(other.recorded.frames.length, 3);
  for (const ack of other.recorded.frames) proposals.onForwardAck(ack);
  assert.deepEqual(recorded.forwards, [2, 3]);
});
