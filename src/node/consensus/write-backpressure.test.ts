import assert from "node:assert/strict";
import { test } from "node:test";
import { WriteBackpressure } from "./write-backpressure.ts";

test("the window of wide writes grows while their results are small, and one large result closes it", () => {
  const writes = new WriteBackpressure();
  for (let sequence = 1; sequence <= 2_000; sequence++) writes.holdIfNeeded(sequence, sequence, true);
  const round = (resultBytes: number): number => {
    const admitted = writes.admit(() => false);
    assert.equal(admitted.filter((sequence) => writes.isGuaranteed(sequence, sequence)).length, 4);
    for (const sequence of admitted) {
      writes.onResult(sequence, resultBytes);
      writes.remove(sequence, sequence);
    }
    return admitted.length;
  };
  const rounds = [100, 100, 100, 100, 100, 100, 100, 5_000_000, 5_000_000, 100].map(round);
  assert.deepEqual(rounds, [4, 8, 16, 32, 64, 128, 256, 256, 4, 4]);
});
