/** A few rounds of `npm run chaos -- --pair --postgres`. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { WITHOUT_POSTGRES } from "../../support/postgres.ts";
import { runRound } from "./round.ts";
import { formatRound } from "./rounds.ts";
import { firstIfShort, seeds } from "../../support/depth.ts";

/** A promotion in each situation. The short form has two of them. */
const SEEDS = [12, 1, 6, 7];

/** @guarantee pairs */
test("a pair loses nothing while its database fails over", { concurrency: 2, skip: WITHOUT_POSTGRES }, async (context) => {
  const check = (seed: number): Promise<void> =>
    context.test(`seed ${seed}`, async () => {
      const result = await runRound(seed, { store: "postgres" });
      assert.ok(result.violations.length === 0, formatRound(result));
      assert.ok(result.operations > 0 && result.holds > 0);
    });
  await Promise.all(seeds(firstIfShort(SEEDS)).map(check));
});
