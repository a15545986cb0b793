import { readBootstrapSnapshot, readSnapshot } from "../snapshots/snapshot-serializer.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { BATCH_PREFIX_BYTES, type BatchSession } from "../../batch.ts";
import { CACHED_RESULT_BYTES_MAX } from "../../limits.ts";
import type { RejectionCode } from "../rejections.ts";
import { CommandBatch } from "../commands/command.ts";
import { rejectGrowth } from "../commands/no-space.ts";
import { KvMachine } from "./machine.ts";
import { PointResultReader, ReadBatch } from "../reads/point-reads.ts";
import { ResultReader } from "../results/result.ts";
import { SnapshotFault, SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import { bytesOf, textOf } from "../test/model.ts";
import { createTable } from "../table/packed-table.ts";
import { createSimpleTable } from "../test/simple-table.ts";
import { packTxn } from "../commands/txn-codec.ts";
import { OP_DELETE_KEY, OP_PUT } from "../commands/command-header.ts";
import { stateHash } from "../test/state-hash.ts";
import { propertyRuns } from "../../../../test/support/depth.ts";

interface Id {
  readonly high: number;
  readonly low: number;
}

/** Two members that apply the same entries. Callers wait for results on only one of them. */
class Pair {
  responder: KvMachine = new KvMachine({ table: createSimpleTable() });
  silent: KvMachine = new KvMachine({ table: createSimpleTable() });

  apply({ record, count, session }: SequencedBatch, clockMs = 0): ResultReader {
    const commands = record.subarray(BATCH_PREFIX_BYTES);
    const entry = {
      index: this.responder.appliedIndex + 1,
      term: 1,
      clockMs,
      featureLevel: 1,
      commands,
      count,
      session,
    };
    for (const machine of [this.responder, this.silent]) {
      machine.begin(entry, machine === this.responder);
      while (!machine.step(1));
    }
    const results = new ResultReader(this.responder.results());
    assert.equal(stateHash(this.responder), stateHash(this.silent), "both members hold the same state");
    return results;
  }

  run(fill: (batch: CommandBatch) => void, clockMs = 0): ResultReader {
    const batch = new CommandBatch();
    fill(batch);
    const { count } = batch;
    const results = this.apply({ record: batch.finish(), count }, clockMs);
    assert(results.next());
    return results;
  }

  open(window = 16, lifeMs = 10_000): Id {
    const { session } = this.run((batch) => batch.openSession({ window, lifeMs }));
    assert(session !== undefined);
    return session;
  }

  /** Applies one command with the given session sequence numbers. */
  once(id: Id, sequence: number, fill: (batch: CommandBatch) => void, { acked = 0, clockMs = 0 } = {}): ResultReader {
    const results = this.apply(sequencedBatch(id, sequence, fill, acked), clockMs);
    assert(results.next());
    return results;
  }

  /** Replaces the silent member with one restored from the other's snapshot. */
  restore(): void {
    this.silent = restore(snapshotStream(this.responder), this.responder.appliedIndex) as KvMachine;
    assert(this.silent instanceof KvMachine);
    assert.equal(stateHash(this.silent), stateHash(this.responder));
  }

  swap(): void {
    [this.responder, this.silent] = [this.silent, this.responder];
  }

  value(key: string): string | undefined {
    const batch = new ReadBatch();
    batch.get(bytesOf(key));
    const result = new PointResultReader(this.responder.read(batch.finish(), 1)).next();
    assert(result !== "omitted");
    return result === undefined ? undefined : textOf(result.value);
  }
}

/** A batch and the session sequence numbers of its commands. */
interface SequencedBatch {
  readonly record: Uint8Array;
  readonly count: number;
  readonly session?: BatchSession | undefined;
}

function sequencedBatch(id: Id, sequence: number, fill: (batch: CommandBatch) => void, acked = 0): SequencedBatch {
  const batch = new CommandBatch();
  fill(batch);
  const { count } = batch;
  return { record: batch.finish(), count, session: { ...id, sequence, acked } };
}

function snapshotStream(machine: KvMachine): Uint8Array {
  const parts: Uint8Array[] = [];
  const reading = readSnapshot(machine);
  for (let slice = reading.read(1_000); slice !== undefined; slice = reading.read(1_000)) parts.push(slice);
  return new Uint8Array(Buffer.concat(parts));
}

function restore(stream: Uint8Array, index: number): KvMachine | SnapshotFault {
  const restorer = new SnapshotRestorer({ table: createTable({ hashSeed: { low: 3, high: 0 } }) });
  restorer.write(stream);
  return restorer.finish({ index, term: 1 });
}

const put = (batch: CommandBatch): void => batch.put(bytesOf("a"), bytesOf("1"));
const prefix = { start: bytesOf("a"), end: bytesOf("b") };

function increment(batch: CommandBatch, by: string): void {
  batch.put(bytesOf("a"), bytesOf(by), { prevKv: true });
}

test("a retried put returns its original revision and changes nothing", () => {
  const pair = new Pair();
  const id = pair.open();
  assert.equal(pair.once(id, 1, put).revision, 2);
  assert.equal(pair.once(id, 2, (batch) => batch.put(bytesOf("a"), bytesOf("2"))).revision, 3);
  const retried = pair.once(id, 1, put);
  assert.deepEqual([retried.op, retried.rejection, retried.revision], [OP_PUT, undefined, 2]);
  assert.equal(pair.value("a"), "2");
  assert.equal(pair.responder.revision, 3);
});

/** @guarantee at-most-once-writes */
test("every kind of retried command gets its original response, on every member and after a snapshot", () => {
  const txn = packTxn({
    compare: [],
    success: [
      {
        kind: "put",
        key: bytesOf("t"),
        value: bytesOf("1"),
        lease: undefined,
        ttlMs: undefined,
        ignoreValue: false,
        ignoreLease: false,
        prevKv: true,
      },
    ],
    failure: [],
  }).slice();
  const commands: ((batch: CommandBatch) => void)[] = [
    put,
    (batch) => increment(batch, "2"),
    (batch) => batch.compareAndSwap(bytesOf("a"), bytesOf("2"), bytesOf("3")),
    (batch) => batch.compareAndSwap(bytesOf("a"), bytesOf("2"), bytesOf("4")),
    (batch) => batch.put(bytesOf("b"), bytesOf("1"), { ttlMs: 50_000 }),
    (batch) => batch.put(bytesOf("b"), bytesOf("1"), { lease: "77" }),
    (batch) => batch.grantLease("7", 50_000),
    (batch) => batch.renewLeases(["7", "8"]),
    (batch) => batch.put(bytesOf("c"), bytesOf("1"), { lease: "7" }),
    (batch) => batch.revokeLease("7"),
    (batch) => batch.revokeLease("7"),
    (batch) => batch.deleteKey(bytesOf("a"), { prevKv: true }),
    (batch) => batch.txn(txn),
    (batch) => batch.deleteRange({ start: bytesOf(""), end: undefined }, { prevKv: true }),
    (batch) => batch.compact(3),
    (batch) => batch.compact(3),
    (batch) => batch.put(bytesOf("a"), bytesOf(""), { ignoreValue: true }),
  ];
  const pair = new Pair();
  const id = pair.open(64);
  const first = commands.map((fill, at) => resultFields(pair.once(id, at + 1, fill)));
  const { revision } = pair.responder;
  for (const scenario of ["the same members", "restored from a snapshot"]) {
    for (const [at, fill] of commands.entries())
      assert.deepEqual(resultFields(pair.once(id, at + 1, fill)), first[at], `${scenario}, command ${at + 1}`);
    assert.equal(pair.responder.revision, revision);
    pair.restore();
    pair.swap();
  }
});

/** Returns all fields of a result. */
function resultFields(reader: ResultReader): unknown {
  const { op, rejection, revision, succeeded, deleted, truncated, renewals } = reader;
  const renewed = Array.from({ length: renewals }, (_, at) => reader.renewedTtlMs(at));
  const kvs = reader.prevKvs().map(({ key, value, modRevision }) => [textOf(key), textOf(value), modRevision]);
  return { op, refusal: rejection, revision, succeeded, deleted, cut: truncated, renewed, kvs };
}

test("a batch's commands can be retried individually, in any order and alongside new ones", () => {
  const pair = new Pair();
  const id = pair.open();
  const fill = (batch: CommandBatch): void => {
    for (let i = 0; i < 4; i++) batch.put(bytesOf(`k${i}`), bytesOf("1"));
  };
  pair.apply(sequencedBatch(id, 3, fill));
  assert.equal(pair.responder.revision, 5);
  const results = pair.apply(sequencedBatch(id, 1, fill));
  const revisions = Array.from({ length: 4 }, () => (results.next(), results.revision));
  assert.deepEqual(revisions, [6, 7, 2, 3], "1 and 2 are new, 3 and 4 are duplicates");
});

function rejectionCode(reader: ResultReader): RejectionCode | undefined {
  return reader.rejection?.code;
}

/** @guarantee at-most-once-writes */
test("a command outside the window is rejected and never applied", () => {
  const pair = new Pair();
  const id = pair.open(4);
  assert.equal(rejectionCode(pair.once(id, 5, put)), "sessionWindow");
  assert.equal(rejectionCode(pair.once(id, 4, put)), undefined);
  assert.equal(rejectionCode(pair.once(id, 5, put, { acked: 4 })), undefined);
  assert.equal(rejectionCode(pair.once(id, 4, put)), "sessionWindow");
  assert.equal(rejectionCode(pair.once(id, 6, put, { acked: 6 })), "malformed");
  assert.equal(pair.responder.revision, 3);
});

/** @guarantee at-most-once-writes */
test("an ended session never comes back, even after a snapshot", () => {
  const pair = new Pair();
  const id = pair.open(4, 1_000);
  assert.equal(rejectionCode(pair.once(id, 1, put, { clockMs: 999 })), undefined);
  assert.equal(rejectionCode(pair.once(id, 2, put, { clockMs: 1_998 })), undefined, "each command renews the session");
  pair.restore();
  assert.equal(rejectionCode(pair.once(id, 2, put, { clockMs: 2_998 })), "sessionNotFound");
  assert.equal(rejectionCode(pair.once(id, 3, put, { clockMs: 2_998 })), "sessionNotFound");
  pair.restore();
  assert.equal(rejectionCode(pair.once(id, 3, put, { clockMs: 2_998 })), "sessionNotFound");
  const next = pair.open(4, 1_000);
  assert.notDeepEqual(next, id);
  assert.equal(pair.responder.revision, 3);
  assert.equal(pair.run((batch) => batch.closeSession(next), 2_998).rejection, undefined);
  assert.equal(rejectionCode(pair.once(next, 1, put, { clockMs: 2_998 })), "sessionNotFound");
  assert.equal(rejectionCode(pair.run((batch) => batch.closeSession(next), 2_998)), "sessionNotFound");
});

/** @guarantee at-most-once-writes */
test("a new cluster's bootstrap state has no sessions", () => {
  const pair = new Pair();
  const id = pair.open();
  pair.once(id, 1, put);
  const reading = readBootstrapSnapshot(pair.responder, 0);
  const parts: number[] = [];
  for (let slice = reading.read(1_000); slice !== undefined; slice = reading.read(1_000)) parts.push(...slice);
  pair.responder = restore(Uint8Array.from(parts), pair.responder.appliedIndex) as KvMachine;
  pair.silent = restore(Uint8Array.from(parts), pair.silent.appliedIndex) as KvMachine;
  assert.equal(rejectionCode(pair.once(id, 2, put)), "sessionNotFound");
});

test("a batch's session applies to all its commands except session commands", () => {
  const pair = new Pair();
  const id = pair.open();
  const fill = (batch: CommandBatch): void => {
    put(batch);
    batch.openSession({ window: 1, lifeMs: 1_000 });
    put(batch);
  };
  const batch = new CommandBatch();
  fill(batch);
  const record = batch.finish();
  const entry = {
    term: 1,
    clockMs: 0,
    featureLevel: 1,
    commands: record.subarray(BATCH_PREFIX_BYTES),
    count: 3,
    session: { ...id, sequence: 4, acked: 2 },
  };
  for (const attempt of ["first", "second"]) {
    pair.responder.begin({ index: pair.responder.appliedIndex + 1, ...entry }, true);
    while (!pair.responder.step(1));
    const results = new ResultReader(pair.responder.results());
    assert.deepEqual([results.next(), results.revision], [true, 2], attempt);
    assert.deepEqual([results.next(), results.session !== undefined], [true, true], "the session is opened each time");
    assert.deepEqual([results.next(), results.revision], [true, 3], attempt);
    assert.equal(pair.responder.revision, 3);
  }
});

test("a long value is repeated from history, and only the outcome once that is compacted", () => {
  const pair = new Pair();
  const id = pair.open();
  const longest = "x".repeat(4_096);
  pair.once(id, 1, (batch) => batch.put(bytesOf("a"), bytesOf(longest)));
  assert.equal(textOf(pair.once(id, 2, (batch) => increment(batch, "2")).prevKv()!.value), longest);
  const retried = pair.once(id, 2, (batch) => increment(batch, "2"));
  assert.deepEqual([retried.revision, textOf(retried.prevKv()!.value), retried.prevKv()!.version], [3, longest, 1]);
  pair.restore();
  pair.swap();
  assert.equal(textOf(pair.once(id, 2, (batch) => increment(batch, "2")).prevKv()!.value), longest);
  pair.run((batch) => batch.freeHistory(3));
  while (!pair.responder.maintain(1_000));
  const late = pair.once(id, 2, (batch) => increment(batch, "2"));
  assert.deepEqual([late.revision, late.truncated, late.prevKv()], [3, true, undefined]);
});

test("a session caches the same responses on a member whose result budget is exhausted", () => {
  const pair = new Pair();
  const id = pair.open(1_024);
  const keys = Array.from({ length: 300 }, (_, at) => bytesOf(`key ${at}`));
  pair.run((batch) => keys.forEach((key) => batch.put(key, key)));
  pair.run((batch) => batch.put(bytesOf("small"), new Uint8Array(2_000)));
  const deleteAll = (batch: CommandBatch): void =>
    batch.deleteRange({ start: bytesOf("k"), end: bytesOf("l") }, { prevKv: true });
  pair.responder.setMaxResultBytes(0);
  const results = pair.apply(
    sequencedBatch(id, 1, (batch) => {
      deleteAll(batch);
      batch.put(bytesOf("small"), bytesOf("1"), { prevKv: true });
    }),
  );
  assert(results.next() && results.truncated, "the first result exceeds the budget");
  assert(results.next() && results.prevKv()!.value.length === 2_000);
  assert.equal(rejectionCode(pair.once(id, 1, deleteAll)), "resultNotCached");
  assert.equal(pair.once(id, 2, (batch) => increment(batch, "2")).prevKv()!.value.length, 2_000);
});

/** Returns a pair with so many keys under each prefix that deleting them has a result of about this size. */
function withLongKeys(resultBytes: Readonly<Record<string, number>>): Pair {
  const pair = new Pair();
  // The simple table takes quadratic time.
  pair.responder = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 0 } }) });
  pair.silent = new KvMachine({ table: createTable({ hashSeed: { low: 2, high: 0 } }) });
  for (const [first, bytes] of Object.entries(resultBytes)) {
    const keys = Array.from({ length: bytes / 16_384 }, (_, at) => bytesOf(`${first}${at}`.padEnd(16_300)));
    pair.run((batch) => keys.forEach((key) => batch.put(key, bytesOf("value"))));
  }
  return pair;
}

const deletePrefix = (batch: CommandBatch, first: string): void =>
  batch.deleteRange({ start: bytesOf(first), end: bytesOf(`${first}~`) }, { prevKv: true });

test("the large results of an entry are remembered up to a shared limit, and small ones beyond it", () => {
  const pair = withLongKeys({ a: CACHED_RESULT_BYTES_MAX - 16_384, b: 65_536 });
  const id = pair.open();
  pair.run((batch) => batch.put(bytesOf("c".padEnd(5_000)), bytesOf("value")));
  const deletions = sequencedBatch(id, 1, (batch) => ["a", "b", "c"].forEach((first) => deletePrefix(batch, first)));
  const summarize = (results: ResultReader): unknown[] =>
    [1, 2, 3].map(() => results.next() && (rejectionCode(results) ?? results.prevKvs().length));
  assert.deepEqual(summarize(pair.apply(deletions)), [255, 4, 1]);
  pair.restore();
  pair.swap();
  assert.deepEqual(summarize(pair.apply(deletions)), [255, "resultNotCached", 1]);
});

test("a large result is remembered even if it exceeds its caller's limit, which still applies", () => {
  const pair = withLongKeys({ a: 65_536 });
  const id = pair.open();
  const attempt = (): ResultReader => pair.once(id, 1, (batch) => deletePrefix(batch, "a"));
  pair.responder.setMaxResultBytes(0);
  const first = attempt();
  assert.deepEqual([first.truncated, first.deleted, first.prevKvs()], [true, 4, []]);
  assert.equal(rejectionCode(attempt()), "resultNotCached");
  pair.swap();
  assert.equal(attempt().prevKvs().length, 4);
});

test("a command rejected for lack of space is rejected again on retry", () => {
  const pair = new Pair();
  const id = pair.open();
  const written = sequencedBatch(id, 1, (batch) => {
    put(batch);
    batch.deleteKey(bytesOf("a"));
  });
  const rejected = rejectGrowth(written.record, written.count, { of: "quota", used: 5, max: 4 });
  const first = pair.apply({ ...written, record: rejected });
  assert(first.next());
  assert.deepEqual(first.rejection, { code: "quotaFull", max: 4, lease: undefined, used: 5 });
  assert(first.next());
  assert.equal(first.op, OP_DELETE_KEY);
  const retried = pair.apply(written);
  assert(retried.next());
  assert.deepEqual(retried.rejection, { code: "quotaFull", max: 4, lease: undefined, used: 5 });
  assert.equal(pair.responder.revision, 1);
});

test("arbitrary bytes in a session's command get a response that members agree on", async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.tuple(fc.nat(200), fc.nat(255)), { maxLength: 6 }),
      fc.array(fc.tuple(fc.double(), fc.double()), { maxLength: 4 }),
      (changes, numbers) => {
        const pair = new Pair();
        const id = pair.open(4);
        for (const [sequence, acked] of numbers) {
          assert(pair.apply(sequencedBatch(id, sequence, put, acked)).next());
        }
        const { record, session } = sequencedBatch(id, 1, (batch) => {
          put(batch);
          batch.deleteRange(prefix);
          batch.put(bytesOf("b"), bytesOf("1"), { ttlMs: 5 });
        });
        for (const [at, byte] of changes) record[BATCH_PREFIX_BYTES + (at % (record.length - BATCH_PREFIX_BYTES))] = byte;
        pair.apply({ record, count: 3, session });
        pair.restore();
      },
    ),
    propertyRuns(250),
  );
});

test("a stream with corrupt or missing sessions is rejected", () => {
  const pair = new Pair();
  const id = pair.open(16);
  for (let sequence = 1; sequence < 6; sequence++) pair.once(id, sequence, (batch) => increment(batch, `${sequence}`));
  const stream = snapshotStream(pair.responder);
  for (let cut = 0; cut < stream.length; cut += 3) assert(restore(stream.subarray(0, cut), 9) instanceof SnapshotFault);
  for (let at = 64; at < stream.length; at++) {
    const corrupt = stream.slice();
    corrupt[at]! ^= 0x41;
    assert(restore(corrupt, 9) instanceof SnapshotFault, `byte ${at}`);
  }
});

test("sessions without a valid checksum are either rejected or yield a usable state", async () => {
  const pair = new Pair();
  const id = pair.open(16);
  pair.open(4);
  for (let sequence = 1; sequence < 6; sequence++) pair.once(id, sequence, (batch) => increment(batch, `${sequence}`));
  const reading = readSnapshot(pair.responder).onlyPreamble();
  const parts: number[] = [];
  for (let slice = reading.read(1_000); slice !== undefined; slice = reading.read(1_000)) parts.push(...slice);
  reading.cancel();
  // The stream has no records, so it must specify a revision that has none.
  const preamble = Uint8Array.from(parts);
  new DataView(preamble.buffer).setFloat64(8, 1, true);
  new DataView(preamble.buffer).setFloat64(16, 0, true);
  const change = fc.tuple(fc.nat(preamble.length - 65), fc.oneof(fc.nat(255), fc.constantFrom(0, 255, 0x7f, 0x40)));
  let restoredCount = 0;
  await fc.assert(
    fc.property(fc.array(change, { maxLength: 3 }), (changes) => {
      const corrupt = preamble.slice();
      for (const [at, byte] of changes) corrupt[64 + at] = byte;
      const restorer = new SnapshotRestorer({ table: createSimpleTable(), isStored: true });
      restorer.write(corrupt);
      const machine = restorer.finish({ index: 9, term: 1 });
      if (machine instanceof SnapshotFault) return;
      restoredCount++;
      stateHash(machine);
      const { record, count, session } = sequencedBatch(id, 3, put);
      machine.begin(
        { index: 10, term: 1, clockMs: 0, featureLevel: 1, commands: record.subarray(BATCH_PREFIX_BYTES), count, session },
        true,
      );
      while (!machine.step(1));
      assert.equal(new ResultReader(machine.results()).next(), true);
    }),
    propertyRuns(1_000),
  );
  assert(restoredCount > 0);
});

test("clients cannot exhaust the sessions reserved for members", () => {
  for (const window of [1, 2_048]) {
    const machine = new KvMachine({ table: createSimpleTable() });
    const tryOpen = (owner: "client" | "member"): boolean => {
      const batch = new CommandBatch(256);
      if (owner === "client") batch.closeSession({ high: 0, low: 1 });
      batch.openSession({ window: owner === "client" ? window : 16_384, lifeMs: 10_000 });
      const { count } = batch;
      const commands = batch.finish().subarray(BATCH_PREFIX_BYTES);
      machine.begin({ index: machine.appliedIndex + 1, term: 1, clockMs: 0, featureLevel: 1, commands, count }, true);
      while (!machine.step(1));
      const results = new ResultReader(machine.results());
      for (let at = 0; at < count; at++) assert(results.next());
      return results.session !== undefined;
    };
    let clients = 0;
    while (tryOpen("client")) clients++;
    assert.ok(clients > 1_000);
    for (let members = 0; members < 64; members++) assert.ok(tryOpen("member"));
  }
});
