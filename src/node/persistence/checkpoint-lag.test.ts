import assert from "node:assert/strict";
import { test } from "node:test";
import { CheckpointLag } from "./checkpoint-lag.ts";

test("the lag counts only what came after the copy being written", () => {
  const storage = { logBytes: 5_000 };
  const lag = new CheckpointLag({ storage, maxProposedBytes: 100, maxAppliedBytes: 300 });
  const flags = (): readonly boolean[] => [lag.blocksProposals, lag.blocksApply];
  lag.onApplied(5_000);
  assert.deepEqual(flags(), [false, false]);
  lag.begin();
  storage.logBytes += 100;
  lag.onApplied(300);
  assert.deepEqual(flags(), [false, false]);
  storage.logBytes += 1;
  assert.deepEqual(flags(), [true, false]);
  lag.onApplied(1);
  assert.deepEqual(flags(), [true, true]);
  lag.end();
  assert.deepEqual(flags(), [false, false]);
});
