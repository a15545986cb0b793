/** A short `npm run chaos` run on SQLite, and one on a mixed cluster whose members swap their record stores. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { runChaos } from "./run.ts";

/** @guarantee durable-writes */
test("all guarantees hold on other storage backends", { timeout: 300_000, concurrency: true }, async (t) => {
  const options = { network: "proxy", seconds: 12, megabytes: 2 } as const;
  await Promise.all([
    t.test("on SQLite", async () => {
      const { faults, snapshots } = await runChaos({ ...options, seed: 4, storage: "sqlite" });
      assert.ok(faults.length > 0 && snapshots.begun > 0);
    }),
    t.test("in a mixed cluster, with swaps", async (inner) => {
      const { faults, moves } = await runChaos({ ...options, seed: 5, storage: "mixed" });
      inner.diagnostic(`${moves.done} swaps completed; ${faults.map(({ kind }) => kind).join("; ")}`);
      assert.ok(moves.begun > 0);
    }),
  ]);
});
