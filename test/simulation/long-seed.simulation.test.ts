/** A longer seed than that of the quick tier, for the runs that have no time for the simulation tier. */
import { test } from "node:test";
import { simulate } from "./simulation.ts";

test("seed 6 upholds every invariant, recovers, and has linearizable histories", async () => {
  await simulate({ seed: 6 });
});
