import { apply, newMachine } from "../test/apply-helpers.ts";
import { readSnapshot } from "../snapshots/snapshot-serializer.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { KvMachine } from "./machine.ts";
import { PointResultReader, ReadBatch } from "../reads/point-reads.ts";
import { SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import { createTable } from "../table/packed-table.ts";
import { stateHash } from "../test/state-hash.ts";
import { retainedBytesOf } from "../test/simple-table.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

/** Creates a state machine with three 1 KB keys, then deletes them in one command. */
function createEmptiedMachine(): KvMachine {
  const machine = newMachine();
  for (const key of ["a", "b", "c"]) apply(machine, (batch) => batch.put(bytes(key), new Uint8Array(1_000)));
  apply(machine, (batch) => batch.deleteRange({ start: bytes(""), end: undefined }));
  return machine;
}

test("the current revision's history can be freed while it stays readable and writes continue", () => {
  const machine = createEmptiedMachine();
  assert.equal(machine.revision, 5);
  assert.ok(machine.usedBytes > 3_000);
  apply(machine, (batch) => batch.freeHistory(5));
  assert.deepEqual([machine.revision, machine.usedBytes, machine.compactRevision, machine.readableFrom], [5, 0, 5, 5]);
  const reads = new ReadBatch();
  reads.get(bytes("a"));
  const packed = reads.finish();
  assert.equal(new PointResultReader(machine.read(packed, 1)).next(), undefined);
  assert.ok(machine.readAt(packed, 1, 5) instanceof Uint8Array);
  assert.deepEqual(machine.readAt(packed, 1, 4), { rejected: "compacted", revision: 5 });
  const pin = machine.pin();
  assert.ok(pin !== undefined);
  pin.release();
  apply(machine, (batch) => batch.put(bytes("d"), bytes("1")));
  assert.deepEqual([machine.revision, machine.readableFrom], [6, 6]);
});

test("freeing history beyond the current revision frees all of it, and is idempotent", () => {
  const machine = createEmptiedMachine();
  apply(machine, (batch) => batch.freeHistory(3));
  assert.deepEqual([machine.revision, machine.compactRevision], [5, 3]);
  apply(machine, (batch) => batch.freeHistory(2));
  assert.equal(machine.compactRevision, 3);
  apply(machine, (batch) => batch.freeHistory(1_000_000));
  assert.deepEqual([machine.revision, machine.compactRevision], [5, 5]);
});

test("a state without history restores identically, and its memory is freed", () => {
  const machine = createEmptiedMachine();
  apply(machine, (batch) => batch.freeHistory(5));
  while (!machine.maintain(100));
  assert.equal(retainedBytesOf(machine.table), 0);
  const reader = readSnapshot(machine);
  const restorer = new SnapshotRestorer({ table: createTable({ hashSeed: { low: 3, high: 4 } }) });
  for (let slice = reader.read(1_000); slice !== undefined; slice = reader.read(1_000)) restorer.write(slice);
  const restored = restorer.finish({ index: machine.appliedIndex, term: machine.appliedTerm });
  assert.ok(restored instanceof KvMachine);
  assert.equal(restored.revision, 5);
  apply(restored, (batch) => batch.put(bytes("d"), bytes("1")));
  apply(machine, (batch) => batch.put(bytes("d"), bytes("1")));
  assert.equal(stateHash(restored), stateHash(machine));
});
