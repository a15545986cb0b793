import { apply } from "../test/apply-helpers.ts";
import { readSnapshot } from "./snapshot-serializer.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { KvMachine } from "../machine/machine.ts";
import { SnapshotFault, SnapshotRestorer } from "./snapshot-restorer.ts";
import { bytesOf } from "../test/model.ts";
import { createSimpleTable } from "../test/simple-table.ts";
import { stateHash } from "../test/state-hash.ts";

/** Creates a state machine with base records, every kind of event, and leases. */
function createFilled(): KvMachine {
  const machine = new KvMachine({ table: createSimpleTable(), history: { maxRevisions: 6, maxBytes: 1_000_000 } });
  for (let i = 0; i < 5; i++) {
    apply(
      machine,
      (batch) => {
        batch.put(bytesOf(`k${i}`), bytesOf(`value ${i}`));
        batch.put(bytesOf("short"), bytesOf("lived"), { ttlMs: 3 });
        batch.put(bytesOf(`long${i}`), bytesOf("lived"), { ttlMs: 1_000 + i });
      },
      i * 5,
    );
  }
  apply(machine, (batch) => batch.deleteRange({ start: bytesOf("k1"), end: bytesOf("k3") }), 25);
  return machine;
}

function snapshotStream(machine: KvMachine, maxBytes = 1_000): Uint8Array {
  const parts: number[] = [];
  const serializer = readSnapshot(machine);
  for (let slice = serializer.read(maxBytes); slice !== undefined; slice = serializer.read(maxBytes)) parts.push(...slice);
  return Uint8Array.from(parts);
}

function restore(stream: Uint8Array, sliceBytes = stream.length): KvMachine | SnapshotFault {
  const restorer = new SnapshotRestorer({ table: createSimpleTable() });
  for (let at = 0; at < stream.length; at += sliceBytes) restorer.write(stream.subarray(at, at + sliceBytes));
  return restorer.finish({ index: 9, term: 2 });
}

/** @guarantee identical-members */
test("a stream restores to an identical state regardless of slicing", () => {
  const machine = createFilled();
  const stream = snapshotStream(machine);
  assert.deepEqual(snapshotStream(machine, 1), stream);
  for (const sliceBytes of [1, 7, 64, stream.length]) {
    const restored = restore(stream, sliceBytes);
    assert(restored instanceof KvMachine);
    assert.equal(stateHash(restored), stateHash(machine));
    assert.deepEqual(
      [restored.revision, restored.compactRevision, restored.clockMs],
      [machine.revision, machine.compactRevision, machine.clockMs],
    );
    assert.deepEqual(
      [restored.appliedIndex, restored.appliedTerm, restored.data.leases.count],
      [9, 2, machine.data.leases.count],
    );
    assert.deepEqual(restored.history, machine.history);
    assert.equal(restored.historyBytes, machine.historyBytes);
    assert.equal(restored.nextDue(), machine.nextDue());
  }
});

test("an empty state can be written and restored", () => {
  const machine = new KvMachine({ table: createSimpleTable() });
  const restored = restore(snapshotStream(machine));
  assert(restored instanceof KvMachine);
  assert.equal(restored.revision, 1);
  assert.equal(stateHash(restored), stateHash(machine));
});

test("a stream truncated at any point is rejected", () => {
  const stream = snapshotStream(createFilled());
  for (let length = 0; length < stream.length; length++) {
    const fault = restore(stream.subarray(0, length), 13);
    assert(fault instanceof SnapshotFault, `truncated at ${length}`);
  }
});

/** @guarantee corruption-detection */
test("a stream with any single byte changed is rejected", () => {
  const stream = snapshotStream(createFilled());
  for (let at = 0; at < stream.length; at++) {
    for (const flip of [1, 128]) {
      const corrupt = stream.slice();
      corrupt[at]! ^= flip;
      assert(restore(corrupt, 100) instanceof SnapshotFault, `byte ${at}`);
    }
  }
});

test("trailing bytes, a bad magic number and a later version each have their own reason", () => {
  const stream = snapshotStream(createFilled());
  const faultReason = (bytes: Uint8Array): string => {
    const fault = restore(bytes);
    assert(fault instanceof SnapshotFault);
    return fault.reason;
  };
  assert.equal(faultReason(Uint8Array.from([...stream, ...stream.subarray(-24)])), "trailing");
  assert.equal(faultReason(Uint8Array.from([0, ...stream.subarray(1)])), "magic");
  const laterVersion = stream.slice();
  laterVersion[4] = 2;
  assert.equal(faultReason(laterVersion), "version");
  assert.equal(faultReason(stream.subarray(0, -1)), "truncated");
});

/** @guarantee hostile-input */
test("random bytes are rejected safely", async () => {
  const stream = snapshotStream(createFilled());
  await fc.assert(
    fc.property(
      fc.uint8Array({ maxLength: 300 }),
      fc.integer({ min: 0, max: 200 }),
      fc.integer({ min: 1, max: 50 }),
      (noise, keep, slice) => {
        const bytes = Uint8Array.from([...stream.subarray(0, keep), ...noise]);
        assert(restore(bytes, slice) instanceof SnapshotFault);
      },
    ),
  );
});

test("a canceled snapshot releases history", () => {
  const machine = createFilled();
  const serializer = readSnapshot(machine);
  const { compactRevision } = machine;
  apply(machine, (batch) => {
    for (let i = 0; i < 20; i++) batch.put(bytesOf("k"), bytesOf("v"));
  });
  apply(machine, () => undefined);
  while (!machine.maintain(10));
  assert.equal(machine.freedRevision, compactRevision);
  serializer.cancel();
  while (!machine.maintain(10));
  assert(machine.freedRevision > compactRevision);
  assert.equal(serializer.read(100), undefined);
});
