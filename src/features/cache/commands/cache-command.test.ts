import assert from "node:assert/strict";
import { test } from "node:test";
import { growthCost } from "../../../core/kv/commands/growth-cost.ts";
import { classifyGrowth, rejectGrowth } from "../../../core/kv/commands/no-space.ts";
import { apply, newMachine, packBatch } from "../../../core/kv/test/apply-helpers.ts";
import { CACHE_COMMAND_SET } from "./cache-codecs.generated.ts";

test("a write to a cache counts toward no quota, and only a full disk rejects it, though never an invalidation", () => {
  const key = Uint8Array.of(1);
  const value = new Uint8Array(10_000);
  const { record, count } = packBatch((batch) => {
    batch.record(CACHE_COMMAND_SET, key, {
      kind: "set",
      key,
      holder: 0,
      claim: 0,
      ifAbsent: false,
      ttlMs: 0,
      format: "bytes",
      value,
    });
    batch.record(CACHE_COMMAND_SET, key, { kind: "delete", key, holder: 0, claim: 0 });
  });
  assert.ok(growthCost(record, count, newMachine()).bytes < 100);
  assert.deepEqual([classifyGrowth(record, count), classifyGrowth(record, count, "all")], ["none", "some"]);
  for (const [of, code] of [
    ["quota", undefined],
    ["disk", "diskFull"],
  ] as const) {
    const results = apply(newMachine(), { record: rejectGrowth(record, count, { of, used: 1, max: 1 }), count });
    const rejections = [];
    while (results.next()) rejections.push(results.rejection?.code);
    assert.deepEqual(rejections, [code, undefined]);
  }
});
