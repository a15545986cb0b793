/** Turns the scenarios of simulated deployments, and their mutants, into tests. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator } from "./mutants/mutant-bundle.ts";

export type Scenarios = Readonly<Record<string, (seed: number) => Promise<void>>>;

type Edit = readonly [file: string, find: string, replace: string];
/** `scenario` is the start of a scenario's name. */
type Mutant = readonly [name: string, scenario: string, violation: RegExp, ...edits: Edit[]];

/** Set D_ENGINE_DISCOVERY_SEEDS for more. */
const SEEDS = Array.from({ length: Number(process.env["D_ENGINE_DISCOVERY_SEEDS"] ?? 2) }, (_, i) => i + 1);

export function testScenarios(scenarios: Scenarios): void {
  for (const [name, run] of Object.entries(scenarios)) {
    test(name, async (context) => {
      for (const seed of SEEDS) {
        context.diagnostic(`seed ${seed}`);
        await run(seed);
      }
    });
  }
}

/** `source` is the file of the scenarios, which exports `simulate(scenario, seed)`. */
export function testMutants(source: string, scenarios: Scenarios, mutants: readonly Mutant[]): void {
  for (const [name, scenario, violation, ...edits] of mutants) {
    test(`the discovery checks detect the mutant: ${name}`, async (context) => {
      const mutant = await buildSimulator<(scenario: string, seed: number) => Promise<void>>(
        edits.map(([file, find, replace]) => ({ file, find, replace })),
        source,
      );
      context.after(() => mutant.close());
      const fullName = Object.keys(scenarios).find((each) => each.startsWith(scenario))!;
      await assert.rejects(async () => {
        for (const seed of [1, 2, 3]) await mutant.simulate(fullName, seed);
      }, violation);
    });
  }
}
