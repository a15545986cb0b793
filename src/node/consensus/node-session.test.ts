import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_HEADER_BYTES, readBatchHeader, type BatchSession } from "../../core/batch.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { KvMachine } from "../../core/kv/machine/machine.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { createTable } from "../../core/kv/table/packed-table.ts";
import { entryPayload } from "../../core/raft/entry.ts";
import { Raft } from "../../core/raft/raft.ts";
import type { EngineError } from "../../errors.ts";
import { createInitialBase } from "../membership/identity/initial-base.ts";
import { NODE_SESSION_TTL_MS, NODE_SESSION_WINDOW, NodeSession } from "./node-session.ts";
import { Proposals } from "./proposals.ts";
import type { InternalWrite } from "../../protocol/internal-write.ts";

const MEMBER = "00000000000000aa";

/** A single member with its proposals and data. It applies committed entries when the test calls apply(). */
class Member {
  now = 0;
  kv: KvMachine = new KvMachine({
    table: createTable({ hashSeed: { low: 1, high: 2 } }),
    applied: { index: 1, term: 1, clockMs: 0 },
  });
  readonly responses: Map<number, ResultReader> = new Map();
  readonly failures: EngineError[] = [];
  /** The session numbers of each proposed batch. */
  readonly sessions: (BatchSession | undefined)[] = [];
  readonly proposals: Proposals;
  readonly raft: Raft;
  /** The write with call ID -1 comes first. */
  readonly #internalWrites: InternalWrite[] = [];
  #lastSeenIndex: number;

  constructor({ withSession = true } = {}) {
    const base = createInitialBase([
      { id: MEMBER, name: "a", peerAddress: "", clientAddresses: [], incarnation: "1", promotable: false },
    ]);
    this.raft = new Raft({
      id: MEMBER,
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
      random: () => 7,
      now: 0,
    });
    this.raft.advance(0, 0);
    this.persist();
    assert.equal(this.raft.role, "leader");
    this.#lastSeenIndex = this.raft.lastIndex;
    const session = new NodeSession({
      now: () => this.now,
      write: (write) => this.proposals.add({ ...write, call: -this.#internalWrites.push(write) }, this.now),
      exists: ({ high, low }) => this.kv.data.sessions.principalOf(high, low) !== undefined,
    });
    this.proposals = new Proposals({
      memberId: () => MEMBER,
      bootId: 1,
      resendMs: 500,
      isHeld: () => false,
      hasLeader: () => true,
      session: withSession ? session : undefined,
      send: () => true,
      fail: (call, error) => {
        if (call < 0) this.#internalWrites[-call - 1]!.failed(error);
        else this.failures.push(error);
      },
    });
  }

  persist(): void {
    while (this.raft.hasReady()) {
      const { vote, entries } = this.raft.takeReady();
      if (vote !== undefined) this.raft.onVotePersisted(vote);
      const last = entries.at(-1);
      if (last !== undefined) this.raft.onPersisted({ index: last.index, term: last.term });
    }
  }

  put(call: number, puts = 1): void {
    const batch = new CommandBatch();
    for (let at = 0; at < puts; at++) batch.put(Buffer.from(`k${call}`), Buffer.from("1"), { prevKv: true });
    this.proposals.add({ call, record: batch.finish(), commands: puts, timeoutMs: 1_000_000 }, this.now);
  }

  /** Appends the pending batches to the log. */
  propose(): void {
    this.now += 2;
    this.proposals.poll(this.raft, this.now);
    this.persist();
    this.now += 2;
    this.proposals.poll(this.raft, this.now);
    this.persist();
    for (const entry of this.raft.entries(this.#lastSeenIndex + 1, this.raft.lastIndex, 1 << 30)) {
      this.#lastSeenIndex = entry.index;
      if (entry.kind === "command") this.sessions.push(readBatchHeader(entryPayload(entry))!.session);
    }
  }

  /**
   * If `deliversResults` is false, entries are applied as if they had arrived in a snapshot, so the
   * proposals do not see their results.
   */
  apply({ deliversResults = true, clockMs = this.now } = {}): void {
    for (const entry of this.raft.entries(this.kv.appliedIndex + 1, this.raft.commitIndex, 1 << 30)) {
      const payload = entryPayload(entry);
      const header = entry.kind === "command" ? readBatchHeader(payload) : undefined;
      const { index, term } = entry;
      const commands = header === undefined ? undefined : payload.subarray(BATCH_HEADER_BYTES);
      this.kv.begin(
        { index, term, clockMs, featureLevel: 1, commands, count: header?.commands ?? 0, session: header?.session },
        true,
      );
      while (!this.kv.step(100));
      const results = this.kv.results();
      const call = header === undefined || !deliversResults ? undefined : this.proposals.findCall(header)?.call;
      if (call === undefined || this.proposals.onApplied(header!, results)) continue;
      if (call < 0) this.#internalWrites[-call - 1]!.done(results);
      else this.responses.set(call, new ResultReader(results));
    }
    if (!deliversResults) this.proposals.onStateReplaced();
  }

  proposeAndApply(): void {
    this.propose();
    this.apply();
  }

  revisionsOf(call: number): number[] {
    const reader = this.responses.get(call)!;
    const revisions: number[] = [];
    while (reader.next()) revisions.push(reader.rejection === undefined ? reader.revision : -1);
    return revisions;
  }
}

test("the first write has no session, and writes after the session opens are numbered consecutively", () => {
  const member = new Member();
  member.put(1);
  member.proposeAndApply();
  member.put(2, 3);
  member.put(3, 2);
  member.proposeAndApply();
  member.put(4);
  member.proposeAndApply();
  const [, , second, third, fourth] = member.sessions;
  assert.deepEqual(member.sessions.slice(0, 2), [undefined, undefined]);
  assert.deepEqual([second?.sequence, second?.acked, third?.sequence, third?.acked], [1, 0, 4, 0]);
  assert.deepEqual([fourth?.sequence, fourth?.acked], [6, 5], "completed writes are acknowledged");
});

for (const isInSnapshot of [true, false]) {
  test(`a batch that a snapshot ${isInSnapshot ? "holds" : "does not hold"} gets the same response as without the snapshot`, () => {
    const member = new Member();
    member.put(1);
    member.proposeAndApply();
    member.put(2, 2);
    member.propose();
    if (isInSnapshot) member.apply({ deliversResults: false });
    else member.proposals.onStateReplaced();
    member.put(3);
    member.proposeAndApply();
    assert.deepEqual(member.failures, []);
    assert.deepEqual([member.revisionsOf(2), member.revisionsOf(3)], [[3, 4], [5]]);
    assert.deepEqual(member.sessions[2], member.sessions[3], "the retried batch has the same sequence numbers");
    assert.equal(member.kv.revision, 5);
  });
}

/** @guarantee at-most-once-writes */
test("a sessionless batch overtaken by a snapshot reports that it may have been applied", () => {
  const member = new Member({ withSession: false });
  member.put(1);
  member.propose();
  member.apply({ deliversResults: false });
  assert.deepEqual(
    member.failures.map(({ code, mayHaveApplied }) => [code, mayHaveApplied]),
    [["UNAVAILABLE", true]],
  );
});

test("a batch whose session has expired is reproposed without a session", () => {
  const member = new Member();
  member.put(1);
  member.proposeAndApply();
  member.put(2);
  member.propose();
  member.apply({ clockMs: NODE_SESSION_TTL_MS * 2 });
  assert.equal(member.responses.has(2), false);
  member.proposeAndApply();
  assert.deepEqual(member.revisionsOf(2), [3]);
  member.put(3);
  member.proposeAndApply();
  member.put(4);
  member.proposeAndApply();
  assert.notEqual(member.sessions.at(-1), undefined, "a new session is opened later");
});

/** @guarantee at-most-once-writes */
test("a batch that may have been applied before its session expired is not applied again", () => {
  const member = new Member();
  member.put(1);
  member.proposeAndApply();
  member.put(2);
  member.propose();
  member.apply({ deliversResults: false });
  member.propose();
  member.apply({ clockMs: NODE_SESSION_TTL_MS * 2 });
  const reader = member.responses.get(2)!;
  assert(reader.next());
  assert.equal(reader.rejection?.code, "sessionNotFound");
  assert.equal(member.kv.revision, 3);
});

test("the timeout of a retried batch reports that it may have been applied", () => {
  const member = new Member();
  member.put(1);
  member.proposeAndApply();
  member.put(2);
  member.propose();
  member.apply({ deliversResults: false });
  member.proposals.expire(2_000_000);
  assert.deepEqual(
    member.failures.map(({ code, mayHaveApplied }) => [code, mayHaveApplied]),
    [["TIMEOUT", true]],
  );
});

test("a batch has no session if the session was idle for half its lifetime or the batch exceeds its window", () => {
  const member = new Member();
  member.put(1);
  member.proposeAndApply();
  member.now += NODE_SESSION_TTL_MS;
  member.put(2);
  member.proposeAndApply();
  assert.equal(member.sessions[2], undefined);
  member.put(3, NODE_SESSION_WINDOW);
  member.put(4);
  member.proposeAndApply();
  const [third, fourth] = member.sessions.slice(-2);
  assert.equal(third?.sequence, 1);
  assert.equal(fourth, undefined);
  assert.equal(member.revisionsOf(4).length, 1);
});

test("a batch that starts by closing an unknown session is applied once, and the node keeps its own session", () => {
  const member = new Member();
  member.put(1);
  member.proposeAndApply();
  const batch = new CommandBatch();
  batch.closeSession({ high: 0, low: 1 });
  batch.put(Buffer.from("k"), Buffer.from("1"));
  member.proposals.add({ call: 2, record: batch.finish(), commands: 2, timeoutMs: 1_000 }, member.now);
  member.proposeAndApply();
  assert.deepEqual(member.revisionsOf(2), [-1, member.kv.revision]);
  member.put(3);
  member.proposeAndApply();
  assert.equal(member.sessions.at(-1)?.sequence, 3);
});
