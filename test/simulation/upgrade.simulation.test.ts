/**
 * Tests finishing an upgrade while members crash, join and lose their connections. The simulator
 * runs the next version, which has a new command. Its clusters start at this version's level and
 * raise it automatically after one second with all members present.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { JOINS } from "./profiles.ts";
import { buildSimulator, type Edit } from "./mutants/mutant-bundle.ts";
import { NEXT_EDITS, NEXT_PUT } from "./mutants/next-version.ts";

const SEEDS = 5;

const NEXT: readonly Edit[] = [
  ...NEXT_EDITS,
  {
    file: "node/membership/formation/bootstrap.ts",
    find: "const commonLevel = Math.min(FEATURE_LEVEL, ...requests.map(({ featureLevel }) => featureLevel));",
    replace: "const commonLevel = FEATURE_LEVEL - 1;",
  },
  {
    file: "options/limits.ts",
    find: "const FINISH_UPGRADE_AFTER_MS_DEFAULT = 86_400_000;",
    replace: "const FINISH_UPGRADE_AFTER_MS_DEFAULT = 1_000;",
  },
  {
    file: "core/kv/machine/key-commands.ts",
    find: "const isPut = commands.op",
    replace: "globalThis.putsByOperation[commands.op]++; const isPut = commands.op",
  },
];

/** @guarantee upgrades */
test("the feature level rises while members crash and join, and all members hold the same data", async (t) => {
  const { simulate, close } = await buildSimulator(NEXT);
  let upgrades = 0;
  try {
    for (let seed = 1; seed <= SEEDS; seed++) {
      const putsByOperation = new Array<number>(NEXT_PUT + 1).fill(0);
      Object.assign(globalThis, { putsByOperation });
      await simulate({ seed, profile: JOINS });
      const [before, after] = [putsByOperation[1]!, putsByOperation[NEXT_PUT]!];
      t.diagnostic(`seed ${seed}: the members applied ${before} old-version puts and ${after} new-version puts`);
      if (before > 0 && after > 0) upgrades++;
    }
    // Some runs end before all members are connected.
    assert.ok(upgrades > SEEDS / 2, `${upgrades} clusters were upgraded while clients wrote`);
  } finally {
    await close();
  }
});
