import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator } from "../mutants/mutant-bundle.ts";
import { SCENARIOS, simulate } from "./scenarios.ts";

for (const [index, { issue, name, mutant }] of SCENARIOS.entries()) {
  test(`etcd #${issue}: ${name}`, async (context) => {
    await simulate(index);
    const mutated = await buildSimulator<typeof simulate>(mutant, "test/simulation/etcd-bugs/scenarios.ts");
    context.after(() => mutated.close());
    const isDetection = (error: Error): boolean => {
      context.diagnostic(`with the mutant: ${String(error).replaceAll(/\s+/g, " ").slice(0, 200)}`);
      // Any other error means that the mutant itself is broken.
      return ["AssertionError", "EngineError"].includes(error.name);
    };
    await assert.rejects(mutated.simulate(index), isDetection, "the scenario does not detect its mutant");
  });
}
