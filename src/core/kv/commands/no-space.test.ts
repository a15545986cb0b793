import { apply, packBatch, newMachine } from "../test/apply-helpers.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { classifyGrowth, readNoSpace, rejectGrowth } from "./no-space.ts";
import { packTxn } from "./txn-codec.ts";
import type { TxnCommand } from "./txn-command.ts";
import { COMMAND_HEADER_BYTES, OP_NO_SPACE } from "./command-header.ts";

const REJECTION = { of: "quota", used: 5_000_000_001, max: 5_000_000_000 } as const;
const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

test("puts and compare-and-swaps grow the data, but deletes and compaction do not", () => {
  const puts = packBatch((batch) => {
    batch.put(bytes("a"), bytes("1"));
    batch.compareAndSwap(bytes("a"), undefined, bytes("1"));
  });
  const deletions = packBatch((batch) => {
    batch.deleteKey(bytes("a"));
    batch.deleteRange({ start: bytes(""), end: undefined });
    batch.compact(1);
  });
  const both = packBatch((batch) => {
    batch.deleteKey(bytes("a"));
    batch.put(bytes("a"), bytes("1"));
  });
  assert.equal(classifyGrowth(puts.record, puts.count), "all");
  assert.equal(classifyGrowth(deletions.record, deletions.count), "none");
  assert.equal(classifyGrowth(both.record, both.count), "some");
});

test("a transaction grows the data if any branch, including nested ones, could put", () => {
  const put = {
    kind: "put",
    key: bytes("a"),
    value: bytes("1"),
    lease: undefined,
    ttlMs: undefined,
    ignoreValue: false,
    ignoreLease: false,
    prevKv: false,
  } as const;
  const remove = { kind: "delete", where: bytes("b"), prevKv: false } as const;
  const growthOf = (txn: TxnCommand): string => {
    const { record, count } = packBatch((batch) => batch.txn(packTxn(txn)));
    return classifyGrowth(record, count);
  };
  assert.equal(growthOf({ compare: [], success: [remove], failure: [] }), "none");
  assert.equal(growthOf({ compare: [], success: [remove], failure: [put] }), "all");
  const nested = { kind: "txn", txn: { compare: [], success: [put], failure: [] } } as const;
  assert.equal(growthOf({ compare: [], success: [nested], failure: [remove] }), "all");
});

/** @guarantee bounded-memory */
test("an over-quota command keeps its position in the batch and is rejected, while the others are applied", () => {
  const machine = newMachine();
  const first = packBatch((batch) => {
    batch.put(bytes("a"), bytes("1"));
    batch.put(bytes("b"), bytes("1"));
  });
  apply(machine, first);
  const { record, count } = packBatch((batch) => {
    batch.put(bytes("c"), new Uint8Array(10_000));
    batch.deleteKey(bytes("a"));
    batch.compareAndSwap(bytes("b"), bytes("1"), bytes("2"));
    batch.deleteKey(bytes("b"));
  });
  const admitted = rejectGrowth(record, count, REJECTION);
  assert.deepEqual(admitted.subarray(0, BATCH_PREFIX_BYTES), record.subarray(0, BATCH_PREFIX_BYTES));
  assert.equal(classifyGrowth(admitted, count), "none", "another leader would reject none of the commands");
  assert.ok(admitted.byteLength < 300);
  const results = apply(machine, { record: admitted, count });
  for (const isRejected of [true, false, true, false]) {
    assert.ok(results.next());
    if (isRejected)
      assert.deepEqual(results.rejection, { code: "quotaFull", max: REJECTION.max, lease: undefined, used: REJECTION.used });
    else assert.equal(results.deleted, 1);
  }
  assert.ok(!results.next());
  assert.equal(machine.table.keys, 0);
});

test("batches with arbitrary bytes and counts are checked and rewritten without throwing", () => {
  const { record, count } = packBatch((batch) => {
    batch.put(bytes("key"), bytes("value"));
    batch.deleteKey(bytes("key"));
    batch.compareAndSwap(bytes("key"), bytes("value"), bytes("other"));
  });
  for (let offset = BATCH_PREFIX_BYTES; offset < record.byteLength; offset++) {
    for (const value of [0, 1, 5, 11, 127, 255]) {
      const changed = record.slice();
      changed[offset] = value;
      classifyGrowth(changed, count);
      const admitted = rejectGrowth(changed, 0xffff_ffff, REJECTION);
      assert.notEqual(classifyGrowth(admitted, 0xffff_ffff), "all");
      apply(newMachine(), { record: admitted, count });
    }
  }
  assert.equal(classifyGrowth(new Uint8Array(0), 5), "none");
  assert.equal(rejectGrowth(new Uint8Array(BATCH_PREFIX_BYTES), 5, REJECTION).byteLength, BATCH_PREFIX_BYTES);
});

test("a stub with an unknown code is rejected as malformed", () => {
  const { record, count } = packBatch((batch) => batch.put(bytes("a"), bytes("1")));
  const stub = rejectGrowth(record, count, REJECTION);
  const value = stub.subarray(BATCH_PREFIX_BYTES + COMMAND_HEADER_BYTES);
  assert.equal(stub[BATCH_PREFIX_BYTES + 4], OP_NO_SPACE);
  assert.deepEqual(readNoSpace(value), { code: "quotaFull", used: REJECTION.used, max: REJECTION.max });
  for (const code of [0, 4, 1.5, Number.NaN, -1]) {
    new DataView(value.buffer, value.byteOffset).setFloat64(0, code, true);
    const results = apply(newMachine(), { record: stub, count });
    assert.ok(results.next());
    assert.equal(results.rejection?.code, "malformed");
  }
});

test("quota usage rises with puts and falls with compaction, and the tracker reports how far to compact", () => {
  const machine = newMachine();
  assert.equal(machine.usedBytes, 0);
  assert.equal(machine.data.history.revisionToFree(1), 0);
  const put = packBatch((batch) => batch.put(bytes("key"), bytes("value")));
  apply(machine, put);
  const record = 64 + 3 + 5;
  assert.equal(machine.usedBytes, record + 16, "the record and its event in history are counted");
  apply(machine, put);
  assert.equal(machine.usedBytes, 2 * (record + 16));
  // The first put's event is charged to revision 2. The second put's event and the record that it
  // superseded are charged to revision 3.
  assert.equal(machine.data.history.revisionToFree(16), 2);
  assert.equal(machine.data.history.revisionToFree(17), 3);
  assert.equal(machine.data.history.revisionToFree(1_000_000), 3);
});
