import { apply, begin } from "../test/apply-helpers.ts";
import { readSnapshot } from "../snapshots/snapshot-serializer.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { CommandBatch } from "../commands/command.ts";
import { PINS_MAX } from "../../limits.ts";
import { KvMachine } from "./machine.ts";
import { PointResultReader, ReadBatch, type PackedRangeResult, type ReadRejection } from "../reads/point-reads.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import { ResultReader, ResultWriter } from "../results/result.ts";
import { bytesOf, intervalOf, textOf } from "../test/model.ts";
import { createSimpleTable } from "../test/simple-table.ts";
import { EXPIRED_KEYS_MAX } from "./entry-applier.ts";
import { stateHash } from "../test/state-hash.ts";

function create(history?: { maxRevisions: number; maxBytes: number }): KvMachine {
  return new KvMachine({ table: createSimpleTable(), history });
}

function range(machine: KvMachine, request: Partial<RangeRequest>, options = {}): PackedRangeResult | ReadRejection {
  const defaults: RangeRequest = {
    interval: intervalOf("", undefined),
    limit: 0,
    order: "ascending",
    sortBy: "key",
    keysOnly: false,
    countOnly: false,
    revision: undefined,
  };
  const reader = machine.range({ ...defaults, ...request }, options);
  while (!reader.step(10));
  return reader.result();
}

const put =
  (key: string, value = "", options = {}) =>
  (batch: CommandBatch): void =>
    batch.put(bytesOf(key), bytesOf(value), options);

test("an empty store is at revision 1, and the first write creates revision 2", () => {
  const machine = create();
  assert.equal(machine.revision, 1);
  assert.equal(machine.compactRevision, 0);
  const results = apply(machine, put("a"));
  assert.equal(results.next(), true);
  assert.equal(results.revision, 2);
});

test("each command in a batch creates its own revision, unless it changes nothing", () => {
  const machine = create();
  const results = apply(machine, (batch) => {
    put("a")(batch);
    put("b")(batch);
    batch.deleteKey(bytesOf("missing"));
    batch.deleteRange(intervalOf("x", "z"));
    batch.compareAndSwap(bytesOf("a"), bytesOf("wrong"), bytesOf("new"));
    batch.deleteRange(intervalOf("", undefined));
  });
  const revisions = [];
  while (results.next()) revisions.push(results.revision);
  assert.deepEqual(revisions, [2, 3, 3, 3, 3, 4]);
  assert.equal(results.deleted, 2);
});

/**
 * @guarantee eventual-reads
 *
 * Eventual reads return a consistent, possibly stale state.
 *
 * With `consistency: "eventual"`, a read returns the state that the local member has applied. That state
 * contains only committed revisions, and never a partial revision. It is never older than a state that the same
 * member has already served, even across a restart. To ensure this, a restarted member first catches up with a
 * quorum. Until it has, eventual reads, watches, hashes, backups and etcd's `Status` wait or fail with
 * UNAVAILABLE; afterward, they do not require a leader. Health checks, metrics, the member list, `d-engine
 * status` and `d-engine recover` never wait.
 *
 * With `minRevision`, the member first waits until it has applied that revision. This provides read-your-writes
 * consistency, regardless of which member handled the write.
 *
 * With `maxStalenessMs`, the result reflects every write acknowledged at least that many milliseconds before the
 * call. The member derives this bound from quorum responses, never from message arrival times.
 *
 * Exceptions:
 *
 * - Without `maxStalenessMs`, staleness is unbounded. A partitioned member keeps serving its local state.
 * - Until a new cluster has bootstrapped, eventual reads wait like any other call.
 */
test("a sliced deletion is atomic to readers", () => {
  const machine = create();
  apply(machine, (batch) => {
    for (let i = 0; i < 20; i++) put(`k${String(i).padStart(2, "0")}`)(batch);
  });
  const before = machine.revision;
  begin(machine, (batch) => batch.deleteRange(intervalOf("k", "l")));
  let steps = 0;
  while (!machine.step(3)) {
    steps++;
    if (machine.revision > before) break;
    const result = range(machine, {});
    assert("kvs" in result);
    assert.equal(result.returned, 20);
    assert.equal(result.count, 20);
    assert.equal(range(machine, { countOnly: true }).revision, before);
  }
  assert(steps > 3);
  while (machine.applying) machine.step(3);
  const result = range(machine, {});
  assert("kvs" in result && result.count === 0);
  assert.equal(machine.revision, before + 1);
});

/** @guarantee expiry */
test("one entry expires leases up to a key limit, and the next entry expires the rest", () => {
  const machine = create();
  const keys = EXPIRED_KEYS_MAX + 500;
  // The first lease has many keys, and the next has only one.
  apply(machine, put("first", "", { ttlMs: 10 }), 0);
  const lease = "0000000000010000";
  for (let from = 0; from < keys; from += 250) {
    apply(machine, (batch) => {
      for (let i = from; i < from + 250; i++) put(`k${i}`, "", { lease })(batch);
    });
  }
  apply(machine, put("second", "", { ttlMs: 10 }));
  assert.equal(machine.data.leases.count, 2);
  assert.equal(machine.nextDue(), 10);
  const before = machine.revision;
  apply(machine, () => undefined, 10);
  assert.equal(machine.revision, before + 1, "all keys of a lease are deleted at one revision");
  assert.equal(machine.table.keys, 1);
  assert.equal(machine.nextDue(), 10, "the second key's lease is still due");
  apply(machine, () => undefined, 10);
  assert.equal(machine.table.keys, 0);
  assert.equal(machine.nextDue(), undefined);
});

/**
 * @guarantee expiry
 *
 * A TTL expires once, never early, and consistently for all clients.
 *
 * A key with `ttlMs` is not deleted until that much time has passed since its write was proposed, as measured by
 * the clocks of successive leaders. All clients see the deletion as a single event at the same revision, along
 * with its cause. Writing the key again clears its TTL. Expiry does not depend on wall clocks. A leader change
 * delays it by one message latency, and a deposed leader cannot expire keys.
 *
 * Time also counts while all members are down, regardless of how often they restart, provided that the next
 * leader runs on the same machine as the previous one and that the machine has not rebooted. In a single-member
 * cluster, the next leader is always the same member.
 *
 * At the start of each term, the leader records its machine's clock readings in the log. Elapsed time is taken
 * from the monotonic clock or the wall clock, whichever has advanced less. Setting the wall clock forward
 * therefore expires nothing, and setting it back delays expiry. On systems other than Linux, any change to the
 * wall clock delays expiry, because those systems have no other way to identify a boot.
 *
 * Exceptions:
 *
 * - A key may be deleted late. Nothing expires while there is no leader, although that time still counts toward
 *   the TTL. If a large number of keys expire at once, each log entry deletes about 1,000 of them.
 * - After all members have been down, the time since the last log entry may not count, because no clock can
 *   prove that it elapsed. This happens if the next leader runs on a different machine or its machine has
 *   rebooted.
 * - A key can be deleted early only if the data was moved between two clones of a running virtual machine whose
 *   wall clocks differ.
 * - A key with `ttlMs` is not a lock, because it can expire without your knowledge. A lease that you hold
 *   notifies you of its loss.
 *
 * **Leases** use the same clock. Renewals are log entries, like writes, so all clients see expiries, renewals,
 * revocations and writes in the same order. A lease does not expire until its TTL has passed since its last
 * renewal was proposed, and a renewal that arrives after expiry is rejected. All keys attached to a lease are
 * deleted in one revision, in byte order. Each leader change during a lease's lifetime delays its expiry by at
 * most 100 ms, plus the time spent without a leader.
 *
 * On Linux, setting the wall clock does not cause leases to be lost, because the time since boot shows that the
 * machine was not suspended. As a precaution, the leases are renewed immediately. On other systems, a forward
 * jump of the wall clock is treated as a suspension.
 *
 * Exceptions, for the holder:
 *
 * - If its machine was suspended and its wall clock was set back by the same amount in the meantime, Linux
 *   detects this within a second, but other systems do not detect it.
 *
 * An outage extends a granted lease by its length minus a tenth of the TTL, but neither a key's own TTL nor the
 * lease of a lock, task or worker.
 */
test("due leases expire before the same entry's commands run", () => {
  const machine = create();
  apply(machine, put("a", "old", { ttlMs: 10 }), 0);
  const results = apply(machine, (batch) => batch.compareAndSwap(bytesOf("a"), undefined, bytesOf("new")), 10);
  assert.equal(results.next() && results.succeeded, true);
  assert.equal(machine.revision, 4);
});

/** @guarantee expiry */
test("the lease clock is monotonic", () => {
  const machine = create();
  apply(machine, () => undefined, 100);
  apply(machine, put("a", "", { ttlMs: 10 }), 50);
  assert.equal(machine.clockMs, 100);
  assert.equal(machine.nextDue(), 110);
});

test("a put's lease ID is the put's position in the log", () => {
  const machine = create();
  const results = apply(machine, (batch) => {
    put("a")(batch);
    put("b", "", { ttlMs: 9 })(batch);
    put("b", "", { prevKv: true })(batch);
  });
  for (let i = 0; i < 3; i++) results.next();
  assert.equal(results.prevKv()?.lease, "0000000000010001");
  assert.equal(machine.data.leases.count, 0, "overwriting without a TTL clears it");
});

/** @guarantee identical-members */
test("a compacted revision can be read only by the holder of a pin", () => {
  const machine = create({ maxRevisions: 2, maxBytes: 1_000_000 });
  apply(machine, put("a", "1"));
  const pin = machine.pin();
  assert.equal(pin?.revision, 2);
  for (let i = 0; i < 5; i++) apply(machine, put("a", String(i)));
  assert.equal(machine.compactRevision, 5);
  while (!machine.maintain(1));
  assert.deepEqual(range(machine, { revision: 3 }), { rejected: "compacted", revision: 6 });
  assert.deepEqual(range(machine, { revision: 99 }), { rejected: "future", revision: 7 });
  assert.deepEqual(range(machine, { revision: 2 }), { rejected: "compacted", revision: 6 });
  const pinned = range(machine, { revision: 2 }, { pinned: true });
  assert("kvs" in pinned && pinned.returned === 1);
  pin?.release();
  pin?.release();
  assert.deepEqual(range(machine, { revision: 2 }, { pinned: true }), { rejected: "compacted", revision: 6 });
  while (!machine.maintain(1));
  assert.equal(machine.pin(2), undefined);
  assert.equal(machine.pin(5)?.revision, 5);
});

/** @guarantee bounded-memory */
test("history retains the last entry's changes, however large", () => {
  const machine = create({ maxRevisions: 1, maxBytes: 0 });
  apply(machine, put("a"));
  apply(machine, (batch) => {
    for (let i = 0; i < 10; i++) put("a")(batch);
  });
  assert.equal(machine.compactRevision, 2);
  apply(machine, () => undefined);
  assert.equal(machine.compactRevision, machine.revision - 1);
});

/** @guarantee bounded-memory */
test("pins are limited, and a range that cannot get one is rejected", () => {
  const machine = create();
  const pins = Array.from({ length: PINS_MAX }, () => machine.pin());
  assert(pins.every((pin) => pin !== undefined));
  assert.equal(machine.pin(), undefined);
  assert.deepEqual(range(machine, {}), { rejected: "pins", revision: 1 });
  stateHash(machine);
  for (const pin of pins) pin?.release();
  assert("kvs" in range(machine, {}));
});

/** @guarantee bounded-memory */
test("a range above the size limit is rejected, and a page stops at its limit", () => {
  const machine = create();
  apply(machine, (batch) => {
    for (let i = 0; i < 9; i++) put(`k${i}`, "x".repeat(60))(batch);
  });
  for (const sortBy of ["key", "value"] as const) {
    assert.deepEqual(range(machine, { sortBy }, { maxResponseBytes: 300 }), { rejected: "tooLarge", revision: 10 });
    const page = range(machine, { sortBy }, { maxBytes: 300 });
    assert("kvs" in page);
    assert.deepEqual([page.returned, page.more], [3, true]);
  }
  const limited = range(machine, { limit: 2 }, { maxResponseBytes: 300 });
  assert("kvs" in limited && limited.more && limited.count === 9);
  const firstPage = range(machine, {}, { maxBytes: 1 });
  assert("kvs" in firstPage && firstPage.returned === 1, "a page is never empty while keys remain");
});

test("a canceled range releases its pin", () => {
  const machine = create({ maxRevisions: 1, maxBytes: 1_000_000 });
  apply(machine, put("a"));
  const reader = machine.range({
    interval: intervalOf("", undefined),
    limit: 0,
    order: "ascending",
    sortBy: "key",
    keysOnly: false,
    countOnly: false,
    revision: 2,
  });
  for (let i = 0; i < 4; i++) apply(machine, put("a"));
  while (!machine.maintain(10));
  assert.equal(machine.freedRevision, 2);
  reader.cancel();
  while (!machine.maintain(10));
  assert.equal(machine.freedRevision, machine.compactRevision);
});

test("point reads are served in order at one revision, and malformed bytes also get a response", () => {
  const machine = create();
  apply(machine, put("a", "1"));
  const batch = new ReadBatch();
  for (const key of ["b", "a", ""]) batch.get(bytesOf(key));
  assert.equal(batch.count, 3);
  const results = new PointResultReader(machine.read(batch.finish(), 3));
  assert.equal(results.revision, 2);
  assert.equal(results.next(), undefined);
  const kv = results.next();
  assert(typeof kv === "object" && textOf(kv.value) === "1");
  assert.equal(results.next(), undefined);
  const malformed = new PointResultReader(machine.read(Uint8Array.of(255, 255, 255, 255, 1), 4_000_000_000));
  assert.equal(malformed.next(), undefined);
  const past = machine.readAt(batch.finish(), 0, 1);
  assert(past instanceof Uint8Array);
  assert.deepEqual(machine.readAt(batch.finish(), 0, 9), { rejected: "future", revision: 2 });
});

test("previous key-values beyond the result size limit are omitted, and the result says so", () => {
  const table = createSimpleTable();
  const ref = table.put(bytesOf("a"), new Uint8Array(100), 2);
  const writer = new ResultWriter(150);
  writer.beginDelete(3);
  writer.addKv(table, ref);
  writer.addKv(table, ref);
  writer.endDelete(5, 2);
  writer.done(4, 6, true);
  const reader = new ResultReader(writer.take());
  assert.equal(reader.next(), true);
  assert.deepEqual([reader.deleted, reader.truncated, reader.prevKvs().length, reader.revision], [2, true, 1, 5]);
  assert.equal(reader.next(), true);
  assert.deepEqual([reader.succeeded, reader.truncated, reader.revision], [true, false, 6]);
  assert.equal(reader.next(), false);
});

test("out-of-order entries and a mid-entry snapshot violate an invariant", () => {
  const machine = create();
  apply(machine, put("a"));
  assert.throws(
    () => machine.begin({ index: 1, term: 1, clockMs: 0, featureLevel: 1, commands: undefined, count: 0 }, false),
    /invariant violated/,
  );
  begin(machine, put("b"));
  assert.throws(() => readSnapshot(machine), /invariant violated/);
});

test("an empty state machine can start at a later log index", () => {
  const machine = new KvMachine({ table: createSimpleTable(), applied: { index: 7, term: 2, clockMs: 5 } });
  assert.deepEqual([machine.appliedIndex, machine.appliedTerm, machine.clockMs, machine.revision], [7, 2, 5, 1]);
});

test("a counting put reports the other live keys up to its key's last slash", () => {
  const machine = create();
  for (const key of ["a", "a.", "a/", "a/1", "a/b/1", "a/gone", "a0"]) apply(machine, put(key));
  apply(machine, (batch) => (batch.deleteKey(bytesOf("a/gone")), batch.grantLease("1", 60_000)));
  const counts = ["a/2", "a/2", "a/b/2", "b/1"].map((key) => {
    const results = apply(machine, (batch) => batch.countingPut(bytesOf(key), bytesOf(""), "1"));
    results.next();
    return results.counter;
  });
  assert.deepEqual(counts, [3, 3, 1, 0]);
});

test("a conditional deletion applies only to the key with its create revision and lease", () => {
  const machine = create();
  apply(machine, (batch) => (batch.grantLease("1", 60_000), batch.grantLease("2", 60_000)));
  apply(machine, put("a", "", { lease: "1" }));
  const { revision } = machine;
  const attempts = [
    [revision + 1, "1"],
    [revision, "2"],
    [revision, "1"],
    [revision, "1"],
  ] as const;
  const deleted = attempts.map(([createRevision, lease]) => {
    const results = apply(machine, (batch) => batch.deleteIfHeld(bytesOf("a"), createRevision, lease));
    results.next();
    return results.deleted;
  });
  assert.deepEqual(deleted, [0, 0, 1, 0]);
  assert.equal(machine.revision, revision + 1);
});
