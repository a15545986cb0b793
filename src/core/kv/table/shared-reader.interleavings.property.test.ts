import { test } from "node:test";
import { SCENARIO_NAMES, simulate } from "./test/reader-interleavings.ts";

const RACES_MAX = 6;

for (const scenario of SCENARIO_NAMES)
  test(`with an index of the real size, a read is linearizable in every interleaving while ${scenario}`, (context) => {
    context.diagnostic(JSON.stringify({ counts: { interleavings: simulate(scenario, RACES_MAX) } }));
  });
