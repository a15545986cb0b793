/**
 * Tests small commands that cause large growth or heavy work: their computed cost, which ones are
 * always rejected, and that none of them stalls an iteration.
 */
import { packBatch } from "../test/apply-helpers.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { KEPT_BYTES_MAX } from "../../limits.ts";
import { growthCost } from "./growth-cost.ts";
import { KvMachine } from "../machine/machine.ts";
import { ResultReader } from "../results/result.ts";
import { createTable } from "../table/packed-table.ts";
import { packTxn } from "./txn-codec.ts";
import type { TxnCommand, TxnCommandOp } from "./txn-command.ts";

const MIB = 1 << 20;
const text = (value: string): Uint8Array => new TextEncoder().encode(value);

function newMachine(): KvMachine {
  return new KvMachine({
    table: createTable({ hashSeed: { low: 1, high: 2 } }),
    history: { maxRevisions: 100_000, maxBytes: 64 * MIB },
  });
}

/** Returns each command's rejection (undefined if it was applied) and the number of slices. */
function apply(
  machine: KvMachine,
  { record, count }: { record: Uint8Array; count: number },
): { rejections: (string | undefined)[]; slices: number } {
  machine.begin(
    {
      index: machine.appliedIndex + 1,
      term: 1,
      clockMs: 0,
      featureLevel: 1,
      commands: record.subarray(BATCH_PREFIX_BYTES),
      count,
    },
    true,
  );
  let slices = 1;
  while (!machine.step(1_000)) slices++;
  const results = new ResultReader(machine.results());
  const rejections: (string | undefined)[] = [];
  while (results.next()) rejections.push(results.rejection?.code);
  return { rejections, slices };
}

function put(key: string, value: Uint8Array, ignoreValue = false): TxnCommandOp {
  return {
    kind: "put",
    key: text(key),
    value,
    lease: undefined,
    ttlMs: undefined,
    ignoreValue,
    ignoreLease: false,
    prevKv: false,
  };
}

const txn = (parts: Partial<TxnCommand>): Uint8Array => packTxn({ compare: [], success: [], failure: [], ...parts });

/** @guarantee bounded-memory */
test("a batch adds no more than its computed cost", () => {
  const machine = newMachine();
  apply(
    machine,
    packBatch((batch) => batch.put(text("large"), new Uint8Array(MIB))),
  );
  const batches = [
    packBatch((batch) => batch.put(text("a"), text("1"))),
    packBatch((batch) => {
      for (let i = 0; i < 5; i++) batch.put(text("large"), text(""), { ignoreValue: true });
    }),
    packBatch((batch) => batch.txn(txn({ success: Array.from({ length: 100 }, (_, i) => put(`k${i}`, text(""))) }))),
    packBatch((batch) =>
      batch.txn(
        txn({
          failure: [],
          success: [
            put("large", text(""), true),
            { kind: "txn", txn: { compare: [], success: [put("b", text("1"))], failure: [] } },
          ],
        }),
      ),
    ),
  ];
  for (const batch of batches) {
    const { usedBytes } = machine;
    const { keys } = machine.table;
    const cost = growthCost(batch.record, batch.count, machine);
    assert.ok(apply(machine, batch).rejections.every((rejection) => rejection === undefined));
    assert.ok(machine.usedBytes - usedBytes <= cost.bytes, `${machine.usedBytes - usedBytes} bytes of ${cost.bytes}`);
    assert.ok(machine.table.keys - keys <= cost.keys, `${machine.table.keys - keys} keys of ${cost.keys}`);
  }
});

test("a transaction is charged for its costlier branch, and comparisons are free", () => {
  const machine = newMachine();
  const branching = packBatch((batch) =>
    batch.txn(txn({ success: [put("a", text("1"))], failure: [put("b", text("1")), put("c", text("1"))] })),
  );
  assert.equal(growthCost(branching.record, branching.count, machine).keys, 2);
});

/** @guarantee bounded-memory */
test("the puts in one entry can retain only a bounded number of value bytes, however small they are", () => {
  const machine = newMachine();
  apply(
    machine,
    packBatch((batch) => batch.put(text("k"), new Uint8Array(MIB))),
  );
  const before = machine.usedBytes;
  const { rejections } = apply(
    machine,
    packBatch((batch) => {
      for (let i = 0; i < 100; i++) batch.put(text("k"), text(""), { ignoreValue: true });
    }),
  );
  assert.equal(rejections.filter((rejection) => rejection === undefined).length, KEPT_BYTES_MAX / MIB);
  assert.ok(rejections.every((rejection) => rejection === undefined || rejection === "keptBytes"));
  assert.ok(machine.usedBytes - before <= KEPT_BYTES_MAX + MIB);
  const transactions = apply(
    machine,
    packBatch((batch) => {
      for (let i = 0; i < 70; i++) batch.txn(txn({ success: [put("k", text(""), true)] }));
    }),
  );
  assert.equal(transactions.rejections.filter((rejection) => rejection === "keptBytes").length, 70 - KEPT_BYTES_MAX / MIB);
});

test("copying or comparing large values counts as many records of work", () => {
  const machine = newMachine();
  for (let i = 0; i < 40; i++)
    apply(
      machine,
      packBatch((batch) => batch.put(text(`k${i}`), new Uint8Array(MIB))),
    );
  const kept = apply(
    machine,
    packBatch((batch) => {
      for (let i = 0; i < 40; i++) batch.put(text(`k${i}`), text(""), { ignoreValue: true });
    }),
  );
  assert.ok(kept.slices >= 10, `${kept.slices} slices`);
  const where = { start: text(""), end: undefined };
  const compare = [
    { where, target: "value" as const, result: "equal" as const, number: 0, value: new Uint8Array(MIB), lease: undefined },
  ];
  const compared = apply(
    machine,
    packBatch((batch) => batch.txn(txn({ compare, success: [put("done", text(""))] }))),
  );
  assert.deepEqual(compared.rejections, [undefined]);
  assert.equal(machine.valueBytes(text("done")), 0);
  assert.ok(compared.slices >= 40, `${compared.slices} slices`);
});
