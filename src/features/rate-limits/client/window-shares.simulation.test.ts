import assert from "node:assert/strict";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { buildEdited, type Edit } from "../../../../test/simulation/mutants/mutant-bundle.ts";
import { createTestCluster } from "../../../testing/test-cluster.ts";
import { endsWithItsWindow, neverDeniesEarly, staysWithinTolerance } from "../test/tolerance-scenarios.ts";
import { IS_SHORT, unlessShort } from "../../../../test/support/depth.ts";

const SHARES = "features/rate-limits/client/window-shares.ts";
const RULES = "features/rate-limits/state/counter-rules.ts";

const MUTANTS: readonly (Edit & { readonly name: string; readonly scenario: typeof neverDeniesEarly })[] = [
  {
    name: "a window issues the same share again",
    file: RULES,
    find: "{ ...open, shares: open.shares + 1 }",
    replace: "{ ...open, shares: 1 }",
    scenario: staysWithinTolerance,
  },
  {
    name: "hits leave their share when they are sent",
    file: SHARES,
    find: "share.unsent = 0;",
    replace: "share.unsent = share.unconfirmed = 0;",
    scenario: staysWithinTolerance,
  },
  {
    name: "a late report counts in the next window",
    file: RULES,
    find: "open?.id !== command.windowId",
    replace: "open === undefined",
    scenario: neverDeniesEarly,
  },
  {
    name: "a share outlives its window",
    file: SHARES,
    find: "Math.floor(resetAfterMs * 0.99) - 1",
    replace: "2 * resetAfterMs",
    scenario: endsWithItsWindow,
  },
];

test("a limiter keeps the promises of its tolerance with more seeds", async () => {
  for (let seed = 2; seed <= (IS_SHORT ? 3 : 10); seed++)
    for (const scenario of [staysWithinTolerance, neverDeniesEarly, endsWithItsWindow]) await scenario(createTestCluster, seed);
});

for (const { name, scenario, ...edit } of unlessShort(MUTANTS)) {
  /** @guarantee rate-limits */
  test(`the scenarios detect the mutant: ${name}`, async (context) => {
    const { file, close } = await buildEdited([edit], "src/testing/test-cluster.ts");
    context.after(close);
    const built = (await import(pathToFileURL(file).href)) as { readonly createTestCluster: typeof createTestCluster };
    await assert.rejects(scenario(built.createTestCluster, 1), assert.AssertionError);
  });
}
