import { apply, type Build } from "../test/apply-helpers.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { KvHasher } from "./kv-hasher.ts";
import { KvMachine } from "../machine/machine.ts";
import { createTable, type PackedTable } from "../table/packed-table.ts";
import { bytesOf } from "../test/model.ts";

function create(): { readonly machine: KvMachine; readonly table: PackedTable } {
  const table = createTable({ hashSeed: { low: 1, high: 2 } });
  return { table, machine: new KvMachine({ table }) };
}

function startHash(machine: KvMachine, revision?: number): KvHasher {
  const hasher = machine.hash(revision);
  assert.ok(hasher instanceof KvHasher);
  return hasher;
}

function computeHash(machine: KvMachine, revision?: number, slice = 1_000): number {
  const hasher = startHash(machine, revision);
  while (!hasher.step(slice));
  return hasher.hash;
}

const changes = fc.array(
  fc.oneof(
    fc.record({
      kind: fc.constant("put" as const),
      key: fc.integer({ min: 0, max: 9 }),
      value: fc.string({ maxLength: 5 }),
      ttl: fc.boolean(),
    }),
    fc.record({ kind: fc.constant("delete" as const), key: fc.integer({ min: 0, max: 9 }) }),
    fc.record({ kind: fc.constant("compact" as const), by: fc.integer({ min: 1, max: 5 }) }),
  ),
  { maxLength: 40 },
);

/** @guarantee identical-members */
test("members that applied the same entries have the same hash at each revision, despite slicing, compaction and later writes", async () => {
  await fc.assert(
    fc.property(changes, fc.integer({ min: 1, max: 7 }), (list, slice) => {
      const first = create().machine;
      const second = create().machine;
      const hashes = new Map<number, number>();
      const inFlight: { readonly revision: number; readonly hasher: KvHasher }[] = [];
      for (const change of list) {
        const build: Build = (batch) => {
          if (change.kind === "put")
            batch.put(bytesOf(`k${change.key}`), bytesOf(change.value), change.ttl ? { ttlMs: 1e6 } : {});
          else if (change.kind === "delete") batch.deleteKey(bytesOf(`k${change.key}`));
        };
        for (const machine of [first, second]) if (change.kind !== "compact") apply(machine, build);
        if (change.kind === "compact") {
          // Only one member compacts, because retained history is not part of the hash.
          apply(second, (batch) => batch.compact(Math.max(1, second.revision - change.by)));
          apply(first, () => undefined);
          while (!second.maintain(100));
        }
        hashes.set(first.revision, computeHash(first));
        if (inFlight.length < 3) inFlight.push({ revision: second.revision, hasher: startHash(second) });
        for (const { hasher } of inFlight) hasher.step(slice);
      }
      for (const { revision, hasher } of inFlight) {
        while (!hasher.step(slice));
        assert.equal(hasher.hash, hashes.get(revision));
      }
      for (const [revision, hash] of hashes) {
        assert.equal(computeHash(first, revision, slice), hash);
        if (revision >= second.readableFrom) assert.equal(computeHash(second, revision, slice), hash);
        else assert.deepEqual(second.hash(revision), { rejected: "compacted", revision: second.readableFrom });
      }
    }),
  );
});

test("the hash changes with keys, values, revisions, versions and leases", () => {
  const hashAfter = (...entries: readonly Build[]): number => {
    const { machine } = create();
    for (const build of entries) apply(machine, build);
    return computeHash(machine);
  };
  const put =
    (key: string, value: string, lease?: string): Build =>
    (batch) =>
      batch.put(bytesOf(key), bytesOf(value), { lease });
  const grant: Build = (batch) => {
    batch.grantLease("a", 1_000);
    batch.grantLease("b", 1_000);
  };
  const hashes = [
    hashAfter(),
    hashAfter(put("a", "1")),
    hashAfter(put("a", "2")),
    hashAfter(put("b", "1")),
    hashAfter(put("a", "1"), put("a", "1")),
    hashAfter(put("x", "1"), put("a", "1")),
    hashAfter(put("x", "1"), (batch) => batch.deleteKey(bytesOf("x")), put("a", "1")),
    hashAfter(grant, put("a", "1", "a")),
    hashAfter(grant, put("a", "1", "b")),
    hashAfter(put("a", ""), put("b", "")),
    hashAfter(put("ab", "")),
  ];
  assert.equal(new Set(hashes).size, hashes.length);
  assert.equal(hashAfter(grant, put("a", "1")), hashAfter(put("a", "1")), "leases without keys do not change the hash");
});

test("the hash changes if one bit of one value changes in memory", () => {
  const { machine, table } = create();
  for (let i = 0; i < 100; i++) apply(machine, (batch) => batch.put(bytesOf(`k${i}`), bytesOf(`value ${i}`)));
  const hash = computeHash(machine);
  table.value(table.find(bytesOf("k50")))[3]! ^= 1;
  assert.notEqual(computeHash(machine), hash);
});

test("a hash pins its revision until it is read or canceled", () => {
  const { machine } = create();
  for (let i = 0; i < 10; i++) apply(machine, (batch) => batch.put(bytesOf("k"), bytesOf(`${i}`)));
  const canceled = startHash(machine, 3);
  const completed = startHash(machine, 4);
  apply(machine, (batch) => batch.compact(machine.revision));
  while (!machine.maintain(100));
  assert.equal(machine.freedRevision, 3);
  canceled.cancel();
  while (!machine.maintain(100));
  assert.equal(machine.freedRevision, 4);
  while (!completed.step(1));
  while (!machine.maintain(100));
  assert.equal(machine.freedRevision, machine.compactRevision);
  assert.deepEqual(machine.hash(machine.revision + 1), { rejected: "future", revision: machine.revision });
});
