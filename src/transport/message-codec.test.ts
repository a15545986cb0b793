import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { ENTRY_HEADER_BYTES, sealEntry, type Entry, type EntryKind } from "../core/raft/entry.ts";
import type { AppendEntries, Message } from "../core/raft/message.ts";
import { decodeRaftMessage, encodeRaftMessage } from "./message-codec.ts";
import { FRAME_FORWARD } from "../node/frames/peer-frames.ts";

const endpoints = { from: "00000000000000aa", to: "00000000000000bb" };
const count = fc.oneof(fc.nat(1000), fc.maxSafeNat());
const envelope = { from: fc.constant(endpoints.from), to: fc.constant(endpoints.to), term: count };

function entry(fields: { index: number; term: number; clockMs: number; kind: EntryKind }, payload: Uint8Array): Entry {
  const record = new Uint8Array(ENTRY_HEADER_BYTES + payload.byteLength);
  record.set(payload, ENTRY_HEADER_BYTES);
  return sealEntry(record, { ...fields, featureLevel: 7 });
}

const appends: fc.Arbitrary<AppendEntries> = fc
  .record({
    prevLogIndex: fc.nat(1e9),
    prevLogTerm: fc.nat(50),
    commitIndex: count,
    extraTerm: fc.nat(5),
    steps: fc.array(
      fc.record({
        term: fc.nat(3),
        clock: fc.oneof(fc.nat(1000), fc.double({ min: 0, max: 1000, noNaN: true })),
        kind: fc.constantFrom<EntryKind>("command", "configuration", "empty"),
        payload: fc.uint8Array({ maxLength: 60 }),
      }),
      { maxLength: 10 },
    ),
  })
  .map(({ prevLogIndex, prevLogTerm, commitIndex, extraTerm, steps }) => {
    let term = Math.max(prevLogTerm, 1);
    let clockMs = 0;
    const entries = steps.map((step, i) => {
      term += step.term;
      clockMs += step.clock;
      return entry({ index: prevLogIndex + 1 + i, term, clockMs, kind: step.kind }, step.payload);
    });
    return { kind: "AppendEntries", ...endpoints, term: term + extraTerm, prevLogIndex, prevLogTerm, commitIndex, entries };
  });

const messages: fc.Arbitrary<Message> = fc.oneof(
  fc.record({
    kind: fc.constant("RequestVote" as const),
    ...envelope,
    preVote: fc.boolean(),
    lastLogIndex: count,
    lastLogTerm: count,
    transfer: fc.boolean(),
  }),
  fc.record({ kind: fc.constant("RequestVoteReply" as const), ...envelope, preVote: fc.boolean(), granted: fc.boolean() }),
  appends,
  fc.record({
    kind: fc.constant("AppendEntriesReply" as const),
    ...envelope,
    success: fc.boolean(),
    index: count,
    conflictIndex: count,
    conflictTerm: count,
  }),
  fc.record({
    kind: fc.constant("Heartbeat" as const),
    ...envelope,
    commitIndex: count,
    leaderCommitIndex: count,
    round: count,
    clockMs: count,
  }),
  fc.record({ kind: fc.constant("HeartbeatReply" as const), ...envelope, round: count }),
  fc.record({ kind: fc.constant("ReadIndex" as const), ...envelope, requestId: count }),
  fc.record({ kind: fc.constant("ReadIndex" as const), ...envelope, requestId: count, allowsLease: fc.constant(true as const) }),
  fc.record({ kind: fc.constant("ReadIndexReply" as const), ...envelope, requestId: count, index: count }),
  fc.record({ kind: fc.constant("DurableIndex" as const), ...envelope, index: count }),
  fc.record({ kind: fc.constant("TimeoutNow" as const), ...envelope }),
);

function body(message: Message): Uint8Array {
  return new Uint8Array(Buffer.concat(encodeRaftMessage(message)));
}

/** Objects from fast-check have no prototype, but decoded ones do. */
function plain(message: unknown): unknown {
  return structuredClone(message);
}

test("every message round-trips", async () => {
  await fc.assert(
    fc.property(messages, (message) => {
      const bytes = body(message);
      assert.ok((bytes[0] as number) >= 1 && (bytes[0] as number) < FRAME_FORWARD);
      assert.deepEqual(plain(decodeRaftMessage(bytes, endpoints)), plain(message));
    }),
    { numRuns: 1000 },
  );
});

test("the sender is the member that the connection identifies", () => {
  const bytes = body({ kind: "TimeoutNow", from: "1".repeat(16), to: "2".repeat(16), term: 3 });
  assert.deepEqual(decodeRaftMessage(bytes, endpoints), { kind: "TimeoutNow", ...endpoints, term: 3 });
});

test("records are sent without a copy and received as views", async () => {
  await fc.assert(
    fc.property(appends, (message) => {
      const parts = encodeRaftMessage(message);
      message.entries.forEach(({ record }, i) => assert.equal(parts[i + 1], record));
      const bytes = body(message);
      const decoded = decodeRaftMessage(bytes, endpoints);
      assert.ok(decoded?.kind === "AppendEntries");
      for (const { record } of decoded.entries) assert.equal(record.buffer, bytes.buffer);
    }),
    { numRuns: 50 },
  );
});

test("a body that is too short or too long is rejected", async () => {
  await fc.assert(
    fc.property(messages, fc.nat(), (message, seed) => {
      const bytes = body(message);
      const short = bytes.subarray(0, seed % bytes.byteLength);
      assert.equal(decodeRaftMessage(short, endpoints), undefined);
      assert.equal(decodeRaftMessage(new Uint8Array([...bytes, 0]), endpoints), undefined);
    }),
    { numRuns: 500 },
  );
});

test("arbitrary bytes yield a well-formed message or undefined, and never throw", async () => {
  const hostile = fc.oneof(
    fc.uint8Array({ maxLength: 200 }),
    fc
      .tuple(fc.integer({ min: 1, max: 11 }), fc.uint8Array({ maxLength: 120 }))
      .map(([type, rest]) => Uint8Array.of(type, 1, 0, 0, 0, 0, 0, 0, ...rest)),
    fc.tuple(messages, fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 4 })).map(([message, changes]) => {
      const bytes = body(message);
      for (const [offset, value] of changes) bytes[offset % bytes.byteLength] = value;
      return bytes;
    }),
  );
  await fc.assert(
    fc.property(hostile, (bytes) => {
      const message = decodeRaftMessage(bytes, endpoints);
      if (message === undefined) return;
      for (const value of Object.values(message)) {
        if (typeof value === "number") assert.ok(Number.isSafeInteger(value) && value >= 0);
      }
      if (message.kind === "AppendEntries") {
        let before = { index: message.prevLogIndex, term: message.prevLogTerm, clockMs: 0 };
        for (const next of message.entries) {
          assert.equal(next.index, before.index + 1);
          assert.ok(next.term >= before.term && next.term <= message.term && next.clockMs >= before.clockMs);
          before = next;
        }
      }
      // A message that decodes must round-trip.
      assert.deepEqual(decodeRaftMessage(body(message), endpoints), message);
    }),
    { numRuns: 3000 },
  );
});

test("entries with a gap, a decreasing term or clock, or a term ahead of the sender's are rejected", () => {
  const fields = { index: 8, term: 3, clockMs: 10, kind: "command" as const };
  const first = entry(fields, Uint8Array.of(1));
  const append = (...entries: readonly Entry[]): Message => ({
    kind: "AppendEntries",
    ...endpoints,
    term: 4,
    prevLogIndex: 7,
    prevLogTerm: 2,
    commitIndex: 7,
    entries,
  });
  const second = (change: Partial<typeof fields>): Entry => entry({ ...fields, index: 9, ...change }, Uint8Array.of(2));
  assert.notEqual(decodeRaftMessage(body(append(first, second({}))), endpoints), undefined);
  for (const change of [{ index: 10 }, { index: 8 }, { term: 2 }, { clockMs: 9 }, { term: 5 }]) {
    assert.equal(decodeRaftMessage(body(append(first, second(change))), endpoints), undefined, JSON.stringify(change));
  }
  assert.equal(decodeRaftMessage(body(append(entry({ ...fields, term: 1 }, Uint8Array.of()))), endpoints), undefined);
});

/** @guarantee hostile-input */
test("numbers that are not non-negative safe integers are rejected", () => {
  for (const bad of [-1, 0.5, Number.NaN, Number.POSITIVE_INFINITY, 2 ** 53]) {
    for (const field of ["term", "commitIndex", "round", "clockMs"]) {
      const message = {
        kind: "Heartbeat",
        ...endpoints,
        term: 1,
        commitIndex: 1,
        leaderCommitIndex: 1,
        round: 1,
        clockMs: 1,
        [field]: bad,
      } as Message;
      assert.equal(decodeRaftMessage(body(message), endpoints), undefined, `${field} ${bad}`);
    }
  }
});

test("an unknown type, version, flag or padding byte is rejected", () => {
  const bytes = body({ kind: "Heartbeat", ...endpoints, term: 1, commitIndex: 1, leaderCommitIndex: 1, round: 1, clockMs: 1 });
  const changed = (offset: number, value: number): Uint8Array => bytes.map((byte, i) => (i === offset ? value : byte));
  assert.notEqual(decodeRaftMessage(bytes, endpoints), undefined);
  for (const [offset, value] of [
    [0, 0],
    [0, 11],
    [0, 32],
    [0, 255],
    [1, 0],
    [1, 2],
    [2, 1],
    [2, 8],
    [3, 1],
    [7, 1],
  ] as const) {
    assert.equal(decodeRaftMessage(changed(offset, value), endpoints), undefined, `${offset} = ${value}`);
  }
});
