/** @guarantee authorization */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator } from "./mutants/mutant-bundle.ts";
import { AUTH_MUTANTS } from "./mutants/auth-mutants.ts";

for (const { name, edits, profile, firstSeed = 1, maxSeeds } of AUTH_MUTANTS) {
  test(`the simulator detects the mutant: ${name}`, async (context) => {
    const simulator = await buildSimulator(edits);
    context.after(() => simulator.close());
    let seed = firstSeed;
    await assert.rejects(async () => {
      for (; seed < firstSeed + maxSeeds; seed++) await simulator.simulate({ seed, profile });
    }, /^CheckFailure: permissions: /);
    context.diagnostic(`seed ${seed}`);
  });
}
