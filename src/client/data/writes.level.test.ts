import assert from "node:assert/strict";
import { buffer } from "node:stream/consumers";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import { isStreamFormat } from "../../storage/backup/format.ts";
import type { createTestCluster } from "../../testing/test-cluster.ts";
import { buildEdited, type Edit } from "../../../test/simulation/mutants/mutant-bundle.ts";
import { NEXT_EDITS, NEXT_LEVEL } from "../../../test/simulation/mutants/next-version.ts";

/** A next version whose clusters start at level 1, and in which an increment requires the new level. */
const NEXT: readonly Edit[] = [
  ...NEXT_EDITS,
  {
    file: "node/membership/bootstrap.ts",
    find: "const commonLevel = Math.min(FEATURE_LEVEL,",
    replace: "const commonLevel = Math.min(1,",
  },
  {
    file: "client/data/writes.ts",
    find: 'checkOptions(options, KNOWN_INCREMENT, "options");',
    replace: `if (this.#context.calls.featureLevel < ${NEXT_LEVEL})
      return this.#context.withFeatureLevel(${NEXT_LEVEL}, { timeoutMs: 10_000 }, () => this.increment(key, by, options));`,
  },
];

const { file, close } = await buildEdited(NEXT, "src/testing/test-cluster.ts");
after(close);
const built = (await import(pathToFileURL(file).href)) as { readonly createTestCluster: typeof createTestCluster };

test("a call that requires a higher feature level does not reach the log until the upgrade is finalized", async (context) => {
  const cluster = await built.createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  const engine = await cluster.leader();
  await engine.put("key", "");
  await cluster.clock.advance(2_000);
  const { commitIndex } = await engine.maintenance.status();
  await assert.rejects(engine.increment("n"), { code: "UNSUPPORTED", mayHaveApplied: false });
  const move = { success: [{ move: { prefix: "k" }, limit: 1, strip: 1, to: "m" }] };
  for (const txn of [move, { compare: [{ range: { prefix: "k" }, count: 1 }] }])
    await assert.rejects(engine.txn(txn), { code: "UNSUPPORTED", message: /finishUpgrade/, mayHaveApplied: false });
  assert.equal((await engine.maintenance.status()).commitIndex, commitIndex);

  // This member will start with a log that lacks the new level.
  const { name } = cluster.engines.find((candidate) => candidate !== engine)!;
  cluster.link(engine.name, name, "cut");
  await engine.cluster.finishUpgrade();
  await engine.increment("n");
  assert.ok((await engine.txn(move)).succeeded);
  const increment = (await cluster.restart(name)).increment("n");
  cluster.heal();
  assert.equal(await increment, 2);
});

test("revisions get timestamps only once the upgrade is finalized", async (context) => {
  const cluster = await built.createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  const engine = await cluster.leader();
  const before = await engine.put("key", "");
  assert.equal(await engine.timeOf(before.revision), undefined);
  await assert.rejects(engine.revisionAt("now"), { code: "UNSUPPORTED", message: /upgrade is finished/ });
  await cluster.clock.advance(2_000);

  await engine.cluster.finishUpgrade();
  await cluster.clock.advance(2_000);
  const { revision } = await engine.put("key", "");
  const time = await engine.timeOf(revision);
  assert.ok(Math.abs(Number(time) - Number(cluster.clock.now())) < 200);
  for (const member of cluster.engines) {
    assert.deepEqual([await member.timeOf(before.revision), await member.timeOf(revision)], [undefined, time]);
    assert.equal(await member.revisionAt("1 second ago"), before.revision);
    await assert.rejects(member.revisionAt("3 seconds ago"), { code: "COMPACTED" });
  }
});

test("backups keep the format that the older version reads until the upgrade is finalized", async (context) => {
  const cluster = await built.createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  const engine = await cluster.leader();
  await engine.put("key", "");
  assert.ok(isStreamFormat(await buffer(engine.maintenance.backup())));
  await cluster.clock.advance(2_000);
  await engine.cluster.finishUpgrade();
  assert.ok(!isStreamFormat(await buffer(engine.maintenance.backup())));
});
