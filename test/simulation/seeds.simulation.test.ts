import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "./simulation.ts";

/** `npm run sim -- --seeds N` runs more. */
const SEEDS = 13;

for (let seed = 1; seed <= SEEDS; seed++) {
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
