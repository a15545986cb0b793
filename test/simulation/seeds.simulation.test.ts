import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "./simulation.ts";
import { IS_SHORT, seeds } from "../support/depth.ts";

// `npm run sim -- --seeds N` runs more.
for (const seed of seeds(IS_SHORT ? [6] : [6, 1, 2])) {
  test(`seed ${seed} upholds every invariant, recovers, and has linearizable histories`, async () => {
    await simulate({ seed });
  });
}

test("a seed is deterministic", async () => {
  const first = await simulate({ seed: 3 });
  const second = await simulate({ seed: 3 });
  assert.equal(first.traceHash, second.traceHash);
  assert.deepEqual(first, second);
});
