import assert from "node:assert/strict";
import { test } from "node:test";
import { LimitWarning } from "./limit-warning.ts";

test("the warning fires once, and again only after the count has dropped", () => {
  const warning = new LimitWarning(10);
  const dueAt = (counts: readonly number[]): number[] => counts.filter((count) => warning.shouldWarn(count));
  assert.deepEqual(dueAt([1, 7, 8, 9, 10, 7, 8, 6, 9]), [8]);
  assert.deepEqual(dueAt([5, 7, 8, 9]), [8]);
});
