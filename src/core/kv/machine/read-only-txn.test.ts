import { apply, newMachine } from "../test/apply-helpers.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import type { RangeRequest } from "../commands/range-request.ts";
import { ResultReader } from "../results/result.ts";
import { packTxn } from "../commands/txn-codec.ts";
import { PINS_MAX } from "../../limits.ts";

const text = (value: string): Uint8Array => new TextEncoder().encode(value);

function fullRange(revision: number): RangeRequest {
  return {
    interval: { start: text(""), end: undefined },
    limit: 0,
    order: "ascending",
    sortBy: "key",
    keysOnly: false,
    countOnly: false,
    revision,
  };
}

/** @guarantee linearizability */
test("a read-only transaction finishes reading past revisions that are compacted concurrently", () => {
  const machine = newMachine();
  for (const value of ["first", "second"])
    for (let i = 0; i < 20; i++) apply(machine, (batch) => batch.put(text(`key ${i}`), text(value)));
  const ranges = [30, 21].map((revision) => ({ kind: "range" as const, request: fullRange(revision) }));
  const txnReader = machine.readTxn(packTxn({ compare: [], success: ranges, failure: [] }).slice());
  assert.ok(typeof txnReader !== "string");
  txnReader.step(3);
  apply(machine, (batch) => batch.compact(machine.revision));
  while (!machine.maintain(1_000));
  while (!txnReader.step(3));
  const result = txnReader.result();
  assert.ok(result instanceof Uint8Array);
  const reader = new ResultReader(result);
  assert.ok(reader.next());
  const opResults = reader.opResults();
  for (const revision of [30, 21]) {
    opResults.next();
    const kvs = opResults.kvs();
    assert.equal(opResults.number, 20);
    assert.equal(kvs.length, 20);
    assert.ok(kvs.every(({ modRevision }) => modRevision <= revision));
  }
  while (!machine.maintain(1_000));
  assert.equal(machine.freedRevision, machine.compactRevision, "history is freed after the read completes");
});

test("a read-only transaction is rejected while every pin is taken", () => {
  const machine = newMachine();
  for (let i = 0; i < PINS_MAX; i++) machine.pin(machine.revision);
  const txnReader = machine.readTxn(
    packTxn({ compare: [], success: [{ kind: "range", request: fullRange(1) }], failure: [] }).slice(),
  );
  assert.ok(typeof txnReader !== "string" && txnReader.step(1));
  assert.deepEqual(txnReader.result(), { rejected: "pins", revision: machine.revision });
});
