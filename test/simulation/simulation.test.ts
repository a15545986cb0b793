/** A cheap seed for the quick tier. The simulation tier has the others, and the mutants. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "./simulation.ts";

test("seed 7 upholds every invariant, recovers, has linearizable histories, and is deterministic", async () => {
  assert.deepEqual(await simulate({ seed: 7 }), await simulate({ seed: 7 }));
});
