import assert from "node:assert/strict";
import { test } from "node:test";
import { isTailName, planTail, tailMarkerName, tailSegmentName } from "./log-tail.ts";

const CLUSTER = "0123456789abcdef";

type Segment = readonly [term: number, termStartIndex: number, first: number, last: number];

/** Returns the ranges as TERM:FIRST-LAST. */
function plan(afterIndex: number, ...segments: Segment[]): string | undefined {
  const names = segments.map(([term, termStartIndex, first, last]) =>
    tailSegmentName(CLUSTER, { term, termStartIndex, first, last }),
  );
  const ranges = planTail([tailMarkerName(CLUSTER), `${CLUSTER}/tail/other`, ...names.toReversed()], afterIndex);
  return ranges?.map(({ name, first, last }) => `${/tail\/(\d+)/.exec(name)![1]}:${first}-${last}`).join(" ");
}

test("a tail continues after the last increment, across segments that a retry has made overlap", () => {
  assert.equal(plan(4, [1, 2, 2, 3], [1, 2, 4, 6], [1, 2, 4, 9], [1, 2, 10, 10]), "1:4-9 1:10-10");
  assert.equal(plan(10, [1, 2, 2, 10]), "");
});

test("a later leader's log replaces what an earlier one has stored beyond it", () => {
  assert.equal(plan(1, [1, 2, 2, 6], [1, 2, 7, 9], [10, 6, 5, 6]), "1:2-4 10:5-6");
  assert.equal(plan(6, [1, 2, 2, 9], [2, 6, 5, 6]), "");
});

test("a leader that has not stored its log up to its own first entry replaces nothing", () => {
  assert.equal(plan(1, [1, 2, 2, 9], [2, 10, 4, 5]), "1:2-9");
});

test("a tail with a gap has no plan", () => {
  assert.equal(plan(1, [1, 2, 2, 3], [1, 2, 5, 6]), undefined);
  assert.equal(plan(1, [1, 2, 3, 4]), undefined);
});

test("only the names of a tail count as such", () => {
  assert.deepEqual([tailMarkerName(CLUSTER), `${CLUSTER}/tail/../start`].map(isTailName), [true, false]);
});
