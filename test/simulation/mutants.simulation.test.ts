import assert from "node:assert/strict";
import { after, test } from "node:test";
import { simulate as simulateShipped } from "./simulation.ts";
import { SIMULATOR_MUTANTS, type SimulatorMutant } from "./mutants/mutants.ts";
import { replaceOnce, type Simulate } from "./mutants/mutant-bundle.ts";
import { buildSchemata } from "./mutants/mutant-schemata.ts";

const schemata = await buildSchemata(SIMULATOR_MUTANTS.map(({ edits }) => edits));
after(() => schemata.close());

/** Returns the first failing seed and its error, or undefined if none fails. */
async function findFailure(
  simulate: Simulate,
  { profile, maxSeeds, likelySeed = 1 }: SimulatorMutant,
): Promise<string | undefined> {
  for (const seed of new Set([likelySeed, ...Array.from({ length: maxSeeds }, (_, i) => i + 1)])) {
    try {
      await simulate({ seed, profile });
    } catch (error) {
      // These usually mean that the mutant refers to code that has since been renamed.
      if (error instanceof Error && /is not (?:defined|a function)|Cannot read properties/.test(error.message)) throw error;
      return `seed ${seed}: ${String(error).split("\n", 1)[0]}`;
    }
  }
  return undefined;
}

for (const mutant of SIMULATOR_MUTANTS) {
  test(`the simulator detects the mutant: ${mutant.name}`, async (context) => {
    const failure = await schemata.with(mutant.edits, (simulate) => findFailure(simulate, mutant));
    assert.ok(failure !== undefined, `not detected in ${mutant.maxSeeds} seeds`);
    context.diagnostic(failure);
  });
}

// A broken bundle, or state that a mutant has left behind, would make every mutant look detected.
test("after all mutants, the bundle without an active one runs exactly like the shipped code", async () => {
  assert.deepEqual(await schemata.with([], (simulate) => simulate({ seed: 6 })), await simulateShipped({ seed: 6 }));
});

test("a mutant whose target text is missing or duplicated fails the build", () => {
  assert.throws(() => replaceOnce("abc", { file: "f", find: "x", replace: "" }), /0 times/);
  assert.throws(() => replaceOnce("abab", { file: "f", find: "ab", replace: "" }), /2 times/);
});
