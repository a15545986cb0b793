import assert from "node:assert/strict";
import { test } from "node:test";
import { CopyLag } from "./copy-lag.ts";

test("the lag counts only what came after the copy being written", () => {
  const storage = { logBytes: 5_000 };
  const lag = new CopyLag({ storage, proposedBytesMax: 100, appliedBytesMax: 300 });
  const is = (): readonly boolean[] => [lag.isLong, lag.isTooLong];
  lag.onApplied(5_000);
  assert.deepEqual(is(), [false, false]);
  lag.begin();
  storage.logBytes += 100;
  lag.onApplied(300);
  assert.deepEqual(is(), [false, false]);
  storage.logBytes += 1;
  assert.deepEqual(is(), [true, false]);
  lag.onApplied(1);
  assert.deepEqual(is(), [true, true]);
  lag.end();
  assert.deepEqual(is(), [false, false]);
});
