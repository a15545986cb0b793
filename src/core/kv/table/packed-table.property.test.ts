import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { KeyInterval } from "../../bytes.ts";
import type { RecordRef, Table } from "./table.ts";
import { createSimpleTable, SimpleTable, retainedBytesOf } from "../test/simple-table.ts";
import { createTable, type PackedTable } from "./packed-table.ts";
import { edgeCaseKeys, filledBytes, checkTableConformance } from "./test/table-conformance.ts";

const ALL: KeyInterval = { start: new Uint8Array(0), end: undefined };
const seed = { low: 0x12345678, high: 0x9abcdef0 };

function create(): PackedTable {
  return createTable({ hashSeed: seed });
}

/** Returns an eight-byte key. Keys do not sort in the order of `i`. */
function testKey(i: number): Uint8Array {
  const key = new Uint8Array(8);
  const view = new DataView(key.buffer);
  view.setUint32(0, Math.imul(i, 0x9e3779b1) >>> 0);
  view.setUint32(4, i);
  return key;
}

const manyKeys = Array.from({ length: 400 }, (_, i) => testKey(i));

describe("the packed table matches the simple one", () => {
  test("on keys that are awkward to compare", async () => {
    await checkTableConformance({
      create,
      keys: edgeCaseKeys(),
      valueBytes: (value) => value % 40,
      steps: 250,
      runs: 70,
      seed: 1,
    });
  });

  test("on few keys with long chains", async () => {
    await checkTableConformance({
      create,
      keys: edgeCaseKeys().slice(0, 3),
      valueBytes: (value) => (value % 8) * 50,
      steps: 250,
      runs: 100,
      seed: 2,
    });
  });

  test("on enough keys for a tree of several nodes", async () => {
    await checkTableConformance({ create, keys: manyKeys, valueBytes: () => 1, steps: 1200, runs: 12, seed: 3 });
  });

  test("on values that are empty, larger than a slab's largest slot, or larger than a slab", async () => {
    const sizes = [0, 1, 262_000, 262_200, 2_097_152];
    await checkTableConformance({
      create,
      keys: edgeCaseKeys().slice(0, 4),
      valueBytes: (value) => sizes[value % 5]!,
      steps: 12,
      runs: 15,
      seed: 4,
    });
  });
});

test("replace() has the effect of put(), and only the newest record can be deleted", () => {
  const [byKey, byRef] = [create(), create()];
  const describeTable = (table: PackedTable, key: Uint8Array, revision: number): unknown => {
    const chain = [];
    for (let ref = table.find(key); ref !== 0; ref = table.previous(ref))
      chain.push([
        table.revision(ref),
        table.createRevision(ref),
        table.version(ref),
        table.value(ref),
        table.deletionCause(ref),
      ]);
    const event = table.event(table.seekEvent(revision));
    return [chain, table.key(event), table.keys, table.count(ALL), retainedBytesOf(table), table.historyBytes];
  };
  for (let revision = 2; revision < 2_000; revision++) {
    const key = testKey((revision * revision) % 37);
    const value = new Uint8Array((revision * 7) % 90).fill(revision);
    const ref = byRef.find(key);
    if (ref === 0 || byRef.version(ref) === 0) for (const table of [byKey, byRef]) table.put(key, value, revision);
    else if (revision % 5 === 0) {
      byKey.delete(byKey.find(key), revision, "expiry");
      byRef.delete(ref, revision, "expiry");
    } else {
      byKey.put(key, value, revision);
      const written = byRef.replace(ref, value, revision);
      const { buffer, byteOffset } = byRef.slabView(written);
      assert.deepEqual(new Uint8Array(buffer, byteOffset + byRef.valueOffset(written), value.length), value);
      assert.throws(() => byRef.delete(ref, revision, "request"), /newest record/);
    }
    assert.deepEqual(describeTable(byRef, key, revision), describeTable(byKey, key, revision));
    for (const table of revision % 50 === 0 ? [byKey, byRef] : []) {
      table.publish(revision);
      while (!table.compact(revision - 10, 100));
    }
  }
});

describe("mutants: the property rejects", () => {
  const assertRejected = async (mutant: new () => Table): Promise<void> => {
    const options = {
      create: () => new mutant(),
      keys: edgeCaseKeys(),
      valueBytes: (value: number) => value % 40,
      steps: 250,
      runs: 150,
      seed: 1,
      shrinks: false,
    };
    await assert.rejects(checkTableConformance(options), /Property failed/);
  };

  test("no correct table", async () => {
    await checkTableConformance({
      create: createSimpleTable,
      keys: edgeCaseKeys(),
      valueBytes: (value) => value % 40,
      steps: 60,
      runs: 20,
      seed: 1,
    });
  });

  test("a table that forgets a deletion", async () => {
    await assertRejected(
      class extends SimpleTable {
        override cursor(interval: KeyInterval, order: "ascending" | "descending", revision?: number) {
          const cursor = super.cursor(interval, order, revision);
          return {
            next: (): RecordRef => {
              let ref = cursor.next();
              while (ref !== 0 && this.deletionCause(ref) !== undefined) ref = cursor.next();
              return ref;
            },
          };
        }
      },
    );
  });

  test("a table that counts a deleted key", async () => {
    await assertRejected(
      class extends SimpleTable {
        override count(interval: KeyInterval): number {
          const cursor = this.cursor(interval, "ascending", 0);
          let count = 0;
          while (cursor.next() !== 0) count++;
          return count;
        }
      },
    );
  });

  test("a table whose version keeps counting after a deletion", async () => {
    await assertRejected(
      class extends SimpleTable {
        override version(ref: RecordRef): number {
          let version = 0;
          for (let at = ref; at !== 0; at = this.previous(at)) version++;
          return this.deletionCause(ref) === undefined ? version : 0;
        }
      },
    );
  });

  test("a table that keeps a tombstone below the put that followed it", async () => {
    await assertRejected(
      class extends SimpleTable {
        protected override drop(record: Parameters<SimpleTable["drop"]>[0]): void {
          const isHead = record !== undefined && this.find(record.key) === record.ref;
          if (record?.cause === undefined || isHead) super.drop(record);
        }
      },
    );
  });

  test("a table that compacts one event too many", async () => {
    await assertRejected(
      class extends SimpleTable {
        override compact(revision: number, maxRecords: number): boolean {
          return super.compact(revision, maxRecords + 1);
        }
      },
    );
  });
});

describe("the packed table", () => {
  test("holds 40,000 keys through growth, mass deletion and regrowth", () => {
    const table = create();
    const count = 40_000;
    let revision = 1;
    for (let round = 0; round < 2; round++) {
      for (let i = 0; i < count; i++) table.put(testKey(i), filledBytes(8, i), ++revision);
      assert.equal(table.keys, count);
      assert.equal(table.count({ start: Uint8Array.of(0x80), end: undefined }), countAbove(count));
      let seen = 0;
      let last = -1;
      const cursor = table.cursor(ALL, "ascending", 0);
      for (let ref = cursor.next(); ref !== 0; ref = cursor.next()) {
        const key = table.key(ref);
        const first = new DataView(key.buffer, key.byteOffset).getUint32(0);
        assert.ok(first > last);
        last = first;
        seen++;
      }
      assert.equal(seen, count);
      for (let i = 0; i < count; i += 7) assert.equal(table.value(table.find(testKey(i)))[0], i & 0xff);
      for (let i = 0; i < count; i++) table.delete(table.find(testKey(i)), ++revision, "request");
      assert.equal(table.keys, 0);
      assert.equal(table.count(ALL), 0);
      table.publish(revision);
      while (!table.compact(revision, 1000));
      assert.equal(retainedBytesOf(table), 0);
      assert.equal(table.historyBytes, 0);
      assert.equal(table.cursor(ALL, "descending", 0).next(), 0);
    }
    table.trimMemory();
    table.trimMemory();
    // An eighth of the slabs, or eight of them, stay pooled. Each of the two size classes keeps one
    // open slab.
    assert.ok(table.memoryBytes < 24 * 1_048_576, `${table.memoryBytes} bytes are retained by an empty table`);
  });

  test("reuses the memory that a large compaction frees, and releases it once it stays unused", () => {
    const table = create();
    const value = filledBytes(300_000, 1);
    let revision = 0;
    const overwriteAndCompact = (): void => {
      for (let i = 0; i < 100; i++) table.put(testKey(1), value, ++revision);
      table.publish(revision);
      while (!table.compact(revision, 1000));
      table.trimMemory();
    };
    overwriteAndCompact();
    overwriteAndCompact();
    const peakBytes = table.memoryBytes;
    let changes = 0;
    table.onSharedGrowth(() => changes++);
    for (let round = 0; round < 3; round++) overwriteAndCompact();
    assert.equal(changes, 0, "other threads would keep the freed buffers until their next collection");
    table.trimMemory();
    assert.ok(table.memoryBytes < peakBytes / 4, `${table.memoryBytes} of ${peakBytes} bytes are retained`);
  });

  /** @guarantee bounded-memory */
  test("uses constant memory for a key that is repeatedly overwritten and compacted", () => {
    const table = create();
    const value = filledBytes(1000, 1);
    let bytes = 0;
    for (let revision = 1; revision <= 50_000; revision++) {
      table.put(testKey(1), value, revision);
      table.publish(revision);
      table.compact(revision - 1000, 10);
      if (revision === 5000) bytes = table.memoryBytes;
    }
    // The event queue may differ by one chunk.
    assert.ok(table.memoryBytes <= bytes + 65_536);
    assert.equal(table.version(table.find(testKey(1))), 50_000);
  });

  test("takes little memory for a few values of many sizes", () => {
    const table = create();
    for (let revision = 1; revision <= 100; revision++)
      table.put(testKey(revision), filledBytes(revision * 10, revision), revision);
    assert.ok(table.memoryBytes < 4 * 1_048_576, `${table.memoryBytes} bytes`);
  });

  test("reuses the memory of large values, even for slightly larger ones", () => {
    const table = create();
    let buffers = 0;
    table.onSharedGrowth(({ buffer }) => (buffers += buffer === undefined ? 0 : 1));
    for (let revision = 1; revision <= 500; revision++) {
      table.put(testKey(1), filledBytes(1_000_000 + revision * 50, revision), revision);
      table.publish(revision);
      table.compact(revision - 3, 10);
    }
    assert.equal(table.value(table.find(testKey(1))).length, 1_025_000);
    assert.ok(buffers < 20, `${buffers} buffers`);
    assert.ok(table.memoryBytes < 20 * 1_048_576, `${table.memoryBytes} bytes`);
  });

  test("supports revisions and versions beyond 32 bits", () => {
    const table = create();
    const high = 2 ** 53 - 10;
    const ref = table.restore({
      key: testKey(1),
      value: filledBytes(3, 3),
      revision: high,
      createRevision: high - 1,
      version: high - 2,
      lease: "00000000ffffffff",
    });
    assert.deepEqual(
      [table.revision(ref), table.createRevision(ref), table.version(ref), table.lease(ref)],
      [high, high - 1, high - 2, "00000000ffffffff"],
    );
    const next = table.put(testKey(1), filledBytes(0, 0), high + 1, "ffffffff00000001");
    assert.deepEqual([table.revision(next), table.createRevision(next), table.version(next)], [high + 1, high - 1, high - 1]);
    assert.equal(table.lease(next), "ffffffff00000001");
  });

  test("reports address space exhaustion before a put", () => {
    const table = createTable({ hashSeed: seed, maxSlabs: 6 });
    let revision = 1;
    while (table.fits(300_000)) table.put(testKey(revision), filledBytes(300_000, 1), ++revision);
    assert.ok(table.keys >= 2 && table.keys < 6);
    for (let i = 1; i <= table.keys; i++) assert.equal(table.value(table.find(testKey(i))).length, 300_000);
    assert.equal(create().fits(2 ** 29), false);
  });

  test("separates data from events: a restored key has no event, but its deletion does", () => {
    const table = create();
    table.restore({ key: testKey(1), value: filledBytes(1, 1), revision: 5, createRevision: 2, version: 3, lease: undefined });
    assert.equal(table.endEvent, 0);
    assert.equal(table.historyBytes, 0);
    table.delete(table.find(testKey(1)), 6, "expiry");
    assert.equal(table.endEvent, 1);
    table.publish(6);
    assert.equal(table.compact(5, 10), true);
    assert.equal(table.previous(table.find(testKey(1))) === 0, false);
    assert.equal(table.compact(6, 10), true);
    assert.equal(table.find(testKey(1)), 0);
    assert.equal(retainedBytesOf(table), 0);
  });

  test("fails an invariant when misused", () => {
    const table = create();
    const invariantError = /invariant violated/;
    assert.throws(() => table.put(filledBytes(0, 0), filledBytes(1, 1), 2), invariantError);
    assert.throws(() => table.delete(table.find(testKey(1)), 2, "request"), invariantError);
    table.put(testKey(1), filledBytes(1, 1), 3);
    assert.throws(() => table.put(testKey(1), filledBytes(1, 1), 2), invariantError);
    assert.throws(() => table.put(testKey(1), filledBytes(1, 1), 3, "xyz"), invariantError);
    const record = { key: testKey(1), value: filledBytes(1, 1), revision: 3, createRevision: 3, version: 1, lease: undefined };
    assert.equal(table.restore(record), 0, "a key that has a record is not restored");
    assert.throws(() => table.restore({ ...record, key: testKey(2), createRevision: 4 }), invariantError);
    assert.throws(() => table.beginBulkLoad(), invariantError);
    assert.throws(() => table.compact(3, 1), invariantError, "revision 3 is not published");
    assert.throws(() => table.event(7), invariantError);
    table.publish(3);
    assert.throws(() => table.publish(2), invariantError);
  });
});

function countAbove(count: number): number {
  let above = 0;
  for (let i = 0; i < count; i++) above += testKey(i)[0]! >= 0x80 ? 1 : 0;
  return above;
}
