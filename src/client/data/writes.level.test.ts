import assert from "node:assert/strict";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import { internalsOf } from "../../engine/engine-internals.ts";
import { Engine } from "../../index.ts";
import type { createTestCluster } from "../../testing/test-cluster.ts";
import { buildEdited, type Edit } from "../../../test/simulation/mutants/mutant-bundle.ts";
import { NEXT_EDITS, NEXT_LEVEL } from "../../../test/simulation/mutants/next-version.ts";

/** A next version whose clusters start at this version's level, and in which an increment requires the new level. */
const NEXT: readonly Edit[] = [
  ...NEXT_EDITS,
  {
    file: "node/membership/formation/bootstrap.ts",
    find: "const commonLevel = Math.min(FEATURE_LEVEL,",
    replace: "const commonLevel = Math.min(FEATURE_LEVEL - 1,",
  },
  {
    file: "client/data/writes.ts",
    find: 'checkNumber(by, "by", { min: Number.MIN_SAFE_INTEGER });',
    replace: `if (this.#context.calls.featureLevel < ${NEXT_LEVEL})
      return this.#context.withFeatureLevel(${NEXT_LEVEL}, { timeoutMs: 10_000 }, () => this.increment(key, by, options));`,
  },
];

const { file, close } = await buildEdited(NEXT, "src/testing/test-cluster.ts");
after(close);
const built = (await import(pathToFileURL(file).href)) as { readonly createTestCluster: typeof createTestCluster };

/** @guarantee upgrades */
test("a call that requires a higher feature level does not reach the log until the upgrade is finalized", async (context) => {
  const cluster = await built.createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  const engine = await cluster.leader();
  await engine.put("key", "");
  await cluster.clock.advance(2_000);
  const { commitIndex } = await engine.maintenance.status();
  await assert.rejects(engine.increment("n"), { code: "UNSUPPORTED", mayHaveApplied: false });
  assert.equal((await engine.maintenance.status()).commitIndex, commitIndex);

  // This member will start with a log that lacks the new level.
  const { name } = cluster.engines.find((candidate) => candidate !== engine)!;
  cluster.link(engine.name, name, "cut");
  await engine.cluster.finishUpgrade();
  await engine.increment("n");
  const increment = (await cluster.restart(name)).increment("n");
  cluster.heal();
  assert.equal(await increment, 2);
});

test("a client keeps writing when its cluster reports a level that it does not know", async (context) => {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  context.after(() => engine.close());
  internalsOf(engine)!.context.calls.featureLevel = NEXT_LEVEL;
  assert.equal(await engine.increment("n"), 1);
});
