import { apply as applyBatch, type Build } from "../test/apply-helpers.ts";
import { readSnapshot } from "../snapshots/snapshot-serializer.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { CommandBatch } from "../commands/command.ts";
import { CommandError } from "../rejections.ts";
import { TTL_MS_MAX, RENEWED_LEASES_MAX } from "../../limits.ts";
import { unpackLeaseKeys, type LeaseReadResult } from "../reads/lease-reads.ts";
import { KvMachine } from "./machine.ts";
import { ResultReader } from "../results/result.ts";
import { SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import { bytesOf, intervalOf, textOf } from "../test/model.ts";
import { createSimpleTable } from "../test/simple-table.ts";
import { EXPIRED_KEYS_MAX } from "./entry-applier.ts";
import { stateHash } from "../test/state-hash.ts";

const LEASE = "00000000000000ab";
const OTHER = "8000000000000001";

function create(): KvMachine {
  return new KvMachine({ table: createSimpleTable() });
}

function apply(machine: KvMachine, build: Build, clockMs = machine.clockMs, slice = 3): ResultReader {
  return applyBatch(machine, build, clockMs, slice);
}

const rejection = (reader: ResultReader): string | undefined => (reader.next() ? reader.rejection?.code : "no result");

const attach =
  (lease: string, ...keys: readonly string[]) =>
  (batch: CommandBatch): void => {
    for (const key of keys) batch.put(bytesOf(key), bytesOf("x"), { lease });
  };

function read(machine: KvMachine, lease: string): LeaseReadResult {
  const leaseReader = machine.lease(lease, true);
  assert(leaseReader !== undefined);
  while (!leaseReader.step(2));
  const result = leaseReader.result();
  assert(result !== "tooLarge");
  return result;
}

const attachedKeys = (machine: KvMachine, lease: string): string[] => {
  const { keys, count } = read(machine, lease);
  return unpackLeaseKeys(keys, count).map(textOf);
};

test("a granted lease outlives its last key, and a duplicate grant is rejected", () => {
  const machine = create();
  assert.equal(rejection(apply(machine, (batch) => batch.grantLease("ab", 100))), undefined);
  assert.equal(machine.revision, 1, "a grant adds no revision");
  assert.equal(rejection(apply(machine, (batch) => batch.grantLease(LEASE, 5))), "leaseExists");
  apply(machine, attach(LEASE, "b", "a"));
  assert.deepEqual(attachedKeys(machine, LEASE), ["a", "b"]);
  apply(machine, (batch) => batch.deleteRange(intervalOf("", undefined)));
  assert.deepEqual(attachedKeys(machine, LEASE), []);
  assert.equal(machine.data.leases.count, 1);
  apply(machine, () => undefined, 99);
  assert.equal(machine.data.leases.count, 1);
  apply(machine, () => undefined, 100);
  assert.equal(machine.data.leases.count, 0);
});

test("a second put with the same lease does not attach the key twice, and a put without a lease detaches it", () => {
  const machine = create();
  apply(machine, (batch) => batch.grantLease(LEASE, 100));
  apply(machine, attach(LEASE, "a", "a"));
  assert.deepEqual(attachedKeys(machine, LEASE), ["a"]);
  apply(machine, (batch) => batch.put(bytesOf("a"), bytesOf("y")));
  assert.deepEqual(attachedKeys(machine, LEASE), []);
  const revision = machine.revision;
  apply(machine, (batch) => batch.revokeLease(LEASE));
  assert.equal(machine.revision, revision, "the key was no longer attached to the lease");
});

/** @guarantee expiry */
test("a revocation deletes all keys in byte order at one revision, regardless of slicing", () => {
  const keys = ["c", "\xff", "a", "b\0", "b", "aa"];
  for (const slice of [1, 2, 5, 100]) {
    const machine = create();
    apply(machine, (batch) => batch.grantLease(LEASE, 100));
    apply(machine, attach(LEASE, ...keys));
    apply(machine, (batch) => batch.put(bytesOf("other"), bytesOf("stays")));
    const before = machine.revision;
    const results = apply(machine, (batch) => batch.revokeLease(LEASE), 5, slice);
    assert.equal(rejection(results), undefined);
    assert.equal(results.revision, before + 1);
    const { table } = machine;
    const events: string[] = [];
    for (let at = table.seekEvent(before + 1); at < table.endEvent; at++) {
      const ref = table.event(at);
      assert.equal(table.revision(ref), before + 1);
      assert.equal(table.deletionCause(ref), "revocation");
      events.push(textOf(table.key(ref)));
    }
    assert.deepEqual(events, ["a", "aa", "b", "b\0", "c", "\xff"]);
    assert.equal(table.keys, 1);
    assert.equal(rejection(apply(machine, (batch) => batch.revokeLease(LEASE))), "leaseNotFound");
  }
});

test("revoking a lease without keys creates no revision", () => {
  const machine = create();
  apply(machine, (batch) => batch.grantLease(LEASE, 100));
  const results = apply(machine, (batch) => batch.revokeLease(LEASE));
  assert.equal(rejection(results), undefined);
  assert.equal(results.revision, 1);
});

test("one renewal renews many leases and reports the result for each", () => {
  const machine = create();
  apply(machine, (batch) => {
    batch.grantLease(LEASE, 100);
    batch.grantLease(OTHER, 20);
  });
  const results = apply(machine, (batch) => batch.renewLeases([OTHER, "77", LEASE]), 10, 1);
  assert.equal(rejection(results), undefined);
  assert.equal(results.renewals, 3);
  assert.deepEqual(
    [0, 1, 2, 3].map((position) => results.renewedTtlMs(position)),
    [20, 0, 100, 0],
  );
  assert.equal(machine.nextDue(), 30);
  assert.equal(machine.revision, 1);
  assert.deepEqual([read(machine, LEASE).dueMs, read(machine, LEASE).ttlMs], [110, 100]);
});

/** @guarantee expiry */
test("a renewal is too late if its entry's clock expires the lease", () => {
  const machine = create();
  apply(machine, (batch) => batch.grantLease(LEASE, 10), 0);
  const results = apply(machine, (batch) => batch.renewLeases([LEASE]), 10);
  assert.equal(rejection(results), undefined);
  assert.equal(results.renewedTtlMs(0), 0);
  assert.equal(machine.data.leases.count, 0);
});

test("an expired lease that still has keys can be revoked, but not renewed, used or read", () => {
  const machine = create();
  apply(machine, (batch) => batch.grantLease("1", 10), 0);
  for (let from = 0; from < EXPIRED_KEYS_MAX; from += 100)
    apply(machine, attach("1", ...Array.from({ length: 100 }, (_, at) => `first/${from + at}`)));
  apply(machine, (batch) => batch.grantLease(LEASE, 10), 0);
  apply(machine, attach(LEASE, "second"));
  const results = apply(
    machine,
    (batch) => {
      batch.renewLeases([LEASE]);
      attach(LEASE, "third")(batch);
      batch.grantLease(LEASE, 10);
    },
    10,
  );
  assert.equal(results.next(), true);
  assert.equal(results.renewedTtlMs(0), 0);
  assert.equal(rejection(results), "leaseNotFound");
  assert.equal(rejection(results), "leaseExists");
  assert.equal(machine.data.leases.count, 1, "the other entry's share of keys was used up");
  assert.equal(machine.lease(LEASE, false), undefined);
  assert.equal(machine.nextDue(), 10);
});

test("a put skips a lease ID that a client already chose", () => {
  const machine = create();
  apply(machine, (batch) => batch.grantLease("20001", 100));
  const results = apply(machine, (batch) => {
    batch.put(bytesOf("a"), bytesOf("1"));
    batch.put(bytesOf("b"), bytesOf("2"), { ttlMs: 50 });
  });
  assert.equal(rejection(results), undefined);
  assert.equal(rejection(results), undefined);
  assert.deepEqual([machine.table.keys, machine.data.leases.count], [2, 2]);
});

test("both the builder and the state machine reject a malformed lease command", () => {
  const rejectionCode = (build: (batch: CommandBatch) => void): string | undefined => {
    try {
      build(new CommandBatch());
      return undefined;
    } catch (error) {
      assert(error instanceof CommandError);
      return error.rejection.code;
    }
  };
  for (const id of ["", "0", "AB", "12345678123456781"]) {
    assert.equal(
      rejectionCode((batch) => batch.grantLease(id, 5)),
      "leaseId",
    );
    assert.equal(
      rejectionCode((batch) => batch.revokeLease(id)),
      "leaseId",
    );
    assert.equal(
      rejectionCode((batch) => batch.renewLeases([LEASE, id])),
      "leaseId",
    );
  }
  for (const ttlMs of [0, -1, 1.5, Number.NaN, TTL_MS_MAX + 1])
    assert.equal(
      rejectionCode((batch) => batch.grantLease(LEASE, ttlMs)),
      "ttlMs",
    );
  assert.equal(
    rejectionCode((batch) => batch.renewLeases([])),
    "malformed",
  );
  assert.equal(
    rejectionCode((batch) => batch.renewLeases(Array.from({ length: RENEWED_LEASES_MAX + 1 }, () => LEASE))),
    "malformed",
  );
  const batch = new CommandBatch();
  batch.grantLease(LEASE, 5);
  const commands = batch.finish().subarray(BATCH_PREFIX_BYTES).slice();
  commands[5] = 0;
  const machine = create();
  machine.begin({ index: 1, term: 1, clockMs: 0, featureLevel: 1, commands, count: 1 }, true);
  while (!machine.step(1));
  assert.equal(rejection(new ResultReader(machine.results())), "malformed");
});

/** @guarantee expiry */
test("a snapshot includes all leases, even empty ones and those with a reused ID", () => {
  // The put is command 1 of entry 3, so its lease gets ID 30000, which an earlier, revoked lease
  // also had.
  const original = create();
  apply(original, (batch) => batch.grantLease("30000", 1_000));
  apply(original, (batch) => {
    attach("30000", "old", "older")(batch);
    batch.revokeLease("30000");
  });
  apply(original, (batch) => batch.put(bytesOf("new"), bytesOf("x"), { ttlMs: 500 }));
  assert.deepEqual(attachedKeys(original, "0000000000030000"), ["new"]);
  apply(original, (batch) => batch.grantLease(LEASE, 77), 5);
  const snapshotReader = readSnapshot(original);
  const restorer = new SnapshotRestorer({ table: createSimpleTable() });
  for (let slice = snapshotReader.read(50); slice !== undefined; slice = snapshotReader.read(50))
    assert.equal(restorer.write(slice), undefined);
  const restored = restorer.finish({ index: original.appliedIndex, term: 1 });
  assert(restored instanceof KvMachine);
  assert.equal(stateHash(restored), stateHash(original));
  assert.deepEqual([read(restored, LEASE).ttlMs, read(restored, LEASE).dueMs], [77, 82]);
  assert.deepEqual(attachedKeys(restored, "0000000000030000"), ["new"]);
  for (const member of [original, restored]) apply(member, (batch) => batch.deleteKey(bytesOf("new")));
  assert.equal(restored.data.leases.count, 1, "the put's implicit lease was deleted with its key");
  assert.equal(stateHash(restored), stateHash(original));
});

test("a lease's keys are listed as of the request, and rejected above a limit", () => {
  const machine = create();
  apply(machine, (batch) => batch.grantLease(LEASE, 100));
  apply(machine, attach(LEASE, "c", "a", "b"));
  const leaseReader = machine.lease(LEASE, true);
  assert(leaseReader !== undefined);
  assert.equal(leaseReader.step(1), false);
  apply(machine, (batch) => batch.revokeLease(LEASE));
  for (let i = 0; i < 5; i++) apply(machine, (batch) => batch.put(bytesOf("a"), bytesOf(String(i))));
  while (!machine.maintain(10));
  while (!leaseReader.step(1));
  const result = leaseReader.result();
  assert(result !== "tooLarge");
  assert.deepEqual(unpackLeaseKeys(result.keys, result.count).map(textOf), ["a", "b", "c"]);

  const other = create();
  apply(other, (batch) => batch.grantLease(LEASE, 100));
  apply(other, attach(LEASE, "key/1", "key/2"));
  const limited = other.lease(LEASE, true, 12)!;
  while (!limited.step(10));
  assert.equal(limited.result(), "tooLarge");
});
