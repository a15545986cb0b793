import assert from "node:assert/strict";
import { test } from "node:test";
import { LATENCY_BUCKETS_MS, LatencyHistogram } from "./latency-histogram.ts";

test("each call is counted in its latency bucket, and calls reported together use their mean", () => {
  const timer = new LatencyHistogram();
  timer.observeTotals(1, 0.5);
  timer.observeTotals(1, 0.5);
  timer.observeTotals(2, 2.5);
  timer.observeTotals(4, 2.5 + 2 * 3);
  timer.observeTotals(5, 8.5 + 100_000);
  assert.deepEqual([timer.count, timer.sumMs], [5, 100_008.5]);
  const filled = timer.buckets.map((count, bucket) => [LATENCY_BUCKETS_MS[bucket], count]).filter(([, count]) => count !== 0);
  assert.deepEqual(filled, [
    [1, 1],
    [2, 1],
    [4, 2],
    [undefined, 1],
  ]);
});
