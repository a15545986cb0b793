/** A few runs of the properties. queue-machine.simulation.test.ts has many more, and their mutants. */
import { test } from "node:test";
import fc from "fast-check";
import { queueActions } from "../test/queue-actions.ts";
import { fuzzCases, QueueFuzzer } from "../test/queue-fuzzer.ts";
import { QueueHarness } from "../test/queue-harness.ts";

const PARAMETERS = { numRuns: 12, seed: 1 };

test("queues agree with the reference model, through snapshots and restores", () => {
  fc.assert(
    fc.property(queueActions, (actions) => new QueueHarness().run(actions)),
    PARAMETERS,
  );
});

for (const target of ["commands", "records"] as const) {
  test(`corrupt ${target} of queues cause no exception, endless upkeep or divergence`, () => {
    fc.assert(
      fc.property(fuzzCases, (input) => new QueueFuzzer(input).run(target)),
      PARAMETERS,
    );
  });
}
