/** @guarantee automatic-recovery */
/** A few rounds of `npm run chaos -- --pair --young`. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { firstIfShort, seeds } from "../../support/depth.ts";
import { WITHOUT_POSTGRES } from "../../support/postgres.ts";
import { runRound } from "./round.ts";
import { formatRound } from "./rounds.ts";

test(
  "a new pair that is lost or paused is continued without loss",
  { concurrency: 2, skip: WITHOUT_POSTGRES },
  async (context) => {
    const check = (seed: number): Promise<void> =>
      context.test(`seed ${seed}`, async () => {
        const result = await runRound(seed, { store: seed % 2 === 0 ? "postgres" : "s3", age: "young" });
        assert.ok(result.violations.length === 0, formatRound(result));
        assert.ok(result.operations > 0 && result.holds > 0);
      });
    await Promise.all(seeds(firstIfShort([2, 3])).map(check));
  },
);
