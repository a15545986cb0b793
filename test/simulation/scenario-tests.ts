/** Turns the scenarios of simulated deployments, and their mutants, into tests. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { buildEdited } from "./mutants/mutant-bundle.ts";
import { IS_SHORT, seeds, unlessShort } from "../support/depth.ts";

export type Scenarios = Readonly<Record<string, (seed: number) => Promise<void>>>;

type Edit = readonly [file: string, find: string, replace: string];
/** `scenario` is the start of a scenario's name. */
type Mutant = readonly [name: string, scenario: string, violation: RegExp, ...edits: Edit[]];

const SEEDS = seeds(1);

/** The short form leaves out the `slow` scenarios, each of which is given by the start of its name. */
export function testScenarios(scenarios: Scenarios, { slow = [] }: { readonly slow?: readonly string[] } = {}): void {
  for (const start of slow) assert.equal(Object.keys(scenarios).filter((name) => name.startsWith(start)).length, 1, start);
  for (const [name, run] of Object.entries(scenarios)) {
    if (IS_SHORT && slow.some((start) => name.startsWith(start))) continue;
    test(name, async (context) => {
      for (const seed of SEEDS) {
        try {
          await run(seed);
        } catch (error) {
          throw new Error(`seed ${seed}: ${String(error)}`, { cause: error });
        }
      }
      context.diagnostic(JSON.stringify({ counts: { "scenario runs": SEEDS.length } }));
    });
  }
}

/** `source` is the file of the scenarios, which exports them as `SCENARIOS`. The short form has no mutants. */
export function testMutants(source: string, mutants: readonly Mutant[]): void {
  for (const [name, scenario, violation, ...edits] of unlessShort(mutants)) {
    test(`the scenarios detect the mutant: ${name}`, async (context) => {
      const mutant = await buildEdited(
        edits.map(([file, find, replace]) => ({ file, find, replace })),
        source,
      );
      context.after(() => mutant.close());
      const { SCENARIOS } = (await import(pathToFileURL(mutant.file).href)) as { readonly SCENARIOS: Scenarios };
      const [, run] = Object.entries(SCENARIOS).find(([each]) => each.startsWith(scenario))!;
      await assert.rejects(async () => {
        for (const seed of [1, 2, 3, 4, 5, 6]) await run(seed);
      }, violation);
    });
  }
}
