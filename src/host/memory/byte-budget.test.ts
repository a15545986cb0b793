import assert from "node:assert/strict";
import { test } from "node:test";
import { InvariantError } from "../../core/assert.ts";
import { ByteBudget } from "./byte-budget.ts";

test("a budget never exceeds its own limit or its parent's", () => {
  const parent = new ByteBudget(100);
  const one = new ByteBudget(80, parent);
  const other = new ByteBudget(80, parent);
  assert.equal(one.reserve(80), true);
  assert.equal(one.reserve(1), false);
  assert.equal(other.reserve(30), false);
  assert.equal(other.bytes, 0);
  one.release(50);
  assert.equal(other.reserve(30), true);
  assert.equal(parent.bytes, 60);
});

test("a fair reservation leaves at least as much as it takes", () => {
  const budget = new ByteBudget(100);
  assert.deepEqual(
    [51, 50, 26, 25].map((bytes) => budget.reserveFairly(bytes)),
    [false, true, false, true],
  );
});

test("a forced reservation exceeds the limit, and no more than is reserved can be released", () => {
  const parent = new ByteBudget(100);
  const budget = new ByteBudget(10, parent);
  budget.forceReserve(30);
  assert.deepEqual([budget.freeBytes, parent.bytes, budget.reserve(1)], [-20, 30, false]);
  assert.throws(() => budget.release(31), InvariantError);
  budget.release(30);
  assert.equal(parent.bytes, 0);
});
