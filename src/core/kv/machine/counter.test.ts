import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { growthCost } from "../commands/growth-cost.ts";
import { classifyGrowth } from "../commands/no-space.ts";
import { ResultReader } from "../results/result.ts";
import { apply, packBatch, newMachine, type Build } from "../test/apply-helpers.ts";
import type { ModelOp } from "../test/model-txn.ts";
import { bytesOf } from "../test/model.ts";
import { appendTxn } from "../test/txn-arbitraries.ts";

const increment =
  (by: number): Build =>
  (batch) =>
    batch.increment(bytesOf("n"), by);
const txn =
  (...success: readonly ModelOp[]): Build =>
  (batch) =>
    appendTxn(batch, { compare: [], success, failure: [] });

function refusalOf(build: Build): string | undefined {
  const machine = newMachine();
  const commands = packBatch(build).record.subarray(BATCH_PREFIX_BYTES);
  machine.begin({ index: 1, term: 1, clockMs: 0, featureLevel: 1, commands, count: 1 }, true);
  while (!machine.step(100));
  const results = new ResultReader(machine.results());
  results.next();
  return results.rejection?.code;
}

test("members reject an amount that is not a safe integer", () => {
  for (const by of [0.5, Number.NaN, Number.POSITIVE_INFINITY, 2 ** 53]) assert.equal(refusalOf(increment(by)), "malformed");
});

test("an increment counts as growth and adds no more than the leader estimates", () => {
  for (const build of [increment(Number.MIN_SAFE_INTEGER), txn({ op: "increment", key: "n", by: Number.MIN_SAFE_INTEGER })]) {
    const machine = newMachine();
    const { record } = packBatch(build);
    const cost = growthCost(record, 1, machine);
    apply(machine, build);
    assert.deepEqual([classifyGrowth(record, 1), cost.keys, cost.bytes >= machine.usedBytes], ["all", 1, true]);
  }
});
