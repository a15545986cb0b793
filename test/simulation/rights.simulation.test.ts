import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator } from "./mutants/canary-bundle.ts";
import { RIGHTS_CANARIES } from "./mutants/rights-canaries.ts";

for (const { name, edits, profile, firstSeed = 1, seedsMax } of RIGHTS_CANARIES) {
  test(`the simulator detects the mutant: ${name}`, async (context) => {
    const built = await buildSimulator(edits);
    context.after(() => built.close());
    let seed = firstSeed;
    await assert.rejects(async () => {
      // oxlint-disable-next-line no-await-in-loop -- seeds run one after the other
      for (; seed < firstSeed + seedsMax; seed++) await built.simulate({ seed, profile });
    }, /^CheckFailure: rights: /);
    context.diagnostic(`seed ${seed}`);
  });
}
