/** Many runs of the properties of queues, and the mutants that they must detect. D_ENGINE_QUEUE_RUNS sets the number. */
import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "fast-check";
import { queueActions } from "../test/queue-actions.ts";
import { fuzzCases, QueueFuzzer } from "../test/queue-fuzzer.ts";
import { QueueHarness } from "../test/queue-harness.ts";
import { FUZZ_MUTANTS, MODEL_MUTANTS, type QueueMutant } from "../test/queue-mutants.ts";

const numRuns = Number(process.env["D_ENGINE_QUEUE_RUNS"] ?? 500);

function agreesWithModel(mutate?: QueueMutant["mutate"]) {
  return fc.property(queueActions, (actions) => new QueueHarness(mutate).run(actions));
}

function survivesCorruption(target: "commands" | "records", mutate?: QueueMutant["mutate"]) {
  return fc.property(fuzzCases, (input) => new QueueFuzzer(input, mutate).run(target));
}

test("queues agree with the reference model in many runs", () => fc.assert(agreesWithModel(), { numRuns }));

for (const target of ["commands", "records"] as const)
  test(`queues survive many corrupt ${target}`, () => fc.assert(survivesCorruption(target), { numRuns }));

const MUTANT_PARAMETERS = { numRuns: 1_000, seed: 1, endOnFailure: true };

function assertDetected<T>({ failed, numRuns: runs, errorInstance }: fc.RunDetails<T>): string {
  assert.ok(failed, "the property did not detect the mutant");
  return `run ${runs}: ${String(errorInstance).split("\n", 1)[0]}`;
}

for (const { name, mutate } of MODEL_MUTANTS) {
  test(`the comparison with the model detects that ${name}`, (context) =>
    context.diagnostic(assertDetected(fc.check(agreesWithModel(mutate), MUTANT_PARAMETERS))));
}

for (const { name, mutate } of FUZZ_MUTANTS) {
  test(`the fuzzer detects that ${name}`, (context) =>
    context.diagnostic(assertDetected(fc.check(survivesCorruption("commands", mutate), MUTANT_PARAMETERS))));
}
