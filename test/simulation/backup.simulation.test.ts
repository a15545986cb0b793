/** Continuous backup under the simulator's faults, and the mutants that its checker must detect. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator } from "./mutants/mutant-bundle.ts";
import { BACKUPS, PRUNED_BACKUPS } from "./profiles.ts";
import { simulate } from "./simulation.ts";

const SEEDS = [1, 2, 3, 4, 5, 6];

test("uploads that overlap because an old and a new leader both wrote them restore to the cluster's state", async () => {
  for (const seed of SEEDS) await simulate({ seed, profile: BACKUPS });
});

test("after any pruning, every revision in the retention period can be restored", async () => {
  for (const seed of SEEDS) await simulate({ seed, profile: PRUNED_BACKUPS });
});

for (const [name, profile, file, find, replace] of [
  [
    "a failed upload counts as stored",
    BACKUPS,
    "backup/upload/upload-term.ts",
    "() => this.#create(name, object)",
    "() => this.#create(name, object).catch(() => {})",
  ],
  [
    "a restore runs past its revision to the end of the increment",
    BACKUPS,
    "backup/restore/replay.ts",
    "this.#isAtTarget = kv.revision === toRevision;",
    "",
  ],
  ["pruning keeps only the newest base", PRUNED_BACKUPS, "backup/timeline.ts", "timeMs <= horizonMs", "true"],
] as const) {
  test(`the backup checker detects the mutant: ${name}`, async (context) => {
    const mutant = await buildSimulator([{ file, find, replace }]);
    context.after(() => mutant.close());
    await assert.rejects(async () => {
      for (const seed of SEEDS) await mutant.simulate({ seed, profile });
    }, /backup/);
  });
}
