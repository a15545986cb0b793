/** @guarantee pairs */
/** A few rounds of `npm run chaos -- --pair`. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { runRound } from "./round.ts";
import { formatRound } from "./rounds.ts";
import { faultsOf } from "./schedule.ts";
import { seeds } from "../../support/depth.ts";

/** A twin, a restart of both, a regional bucket, a one-way fault, a late claim, and the loss of both disks. */
const SEEDS = [12, 41, 42, 86, 23, 66];

test("a pair loses nothing, and returns to service unless an exception applies", { concurrency: 2 }, async (context) => {
  const check = (seed: number): Promise<void> =>
    context.test(`seed ${seed}`, async (inner) => {
      const result = await runRound(seed);
      const { steps, violations, operations, holds, exceptions } = result;
      assert.ok(violations.length === 0, formatRound(result));
      assert.ok(operations > 0 && holds > 0);
      const faults: Record<string, number> = {};
      for (const { kind } of faultsOf(steps)) faults[kind] = (faults[kind] ?? 0) + 1;
      const counts = { operations, "lock holds": holds, "rounds that needed an operator": Number(exceptions.length > 0) };
      inner.diagnostic(JSON.stringify({ counts, faults }));
    });
  await Promise.all(seeds(SEEDS).map(check));
});
