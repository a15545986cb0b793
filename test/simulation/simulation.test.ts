/** A few cheap seeds for the quick tier. The simulation tier has the others, and the mutants. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "./simulation.ts";

for (const seed of [6, 7]) {
  test(`seed ${seed} upholds every invariant, recovers, and has linearizable histories`, async () => {
    await simulate({ seed });
  });
}

test("a seed is deterministic", async () => {
  assert.deepEqual(await simulate({ seed: 7 }), await simulate({ seed: 7 }));
});
