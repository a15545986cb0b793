/** Which real builds share a cluster, before and after its upgrade is finished. release-upgrade.interop.test.ts adds kills. */
import assert from "node:assert/strict";
import { cpSync, renameSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import type { FeatureLevelState } from "d-engine";
import { FEATURE_LEVEL } from "../../src/core/feature-levels.ts";
import { until } from "../../src/host/test/until.ts";
import { IS_SHORT, slowTest } from "../support/depth.ts";
import { CURRENT, PREVIOUS, RC4, WITHOUT_RELEASES } from "../support/releases.ts";
import { variablesOf, WritingCluster, type Node } from "./writing-cluster.ts";

const OPTIONS = { timeout: 180_000, skip: WITHOUT_RELEASES };
const PREVIOUS_LEVEL = FEATURE_LEVEL - 1;
const STOP_ALL =
  "runs d-engine 1.0.0-rc.4, which cannot share a cluster with a later version: stop all members, and then upgrade";

const featureLevels = (node: Node): Promise<FeatureLevelState> => node.request({ kind: "featureLevels" });
const lock = (node: Node): Promise<number> => node.request({ kind: "lock" });

async function lead(node: Node): Promise<void> {
  // A member that has just started may not be eligible yet.
  await until(
    () =>
      node.request({ kind: "lead" }).then(
        () => true,
        () => false,
      ),
    60_000,
  );
}

/** @guarantee upgrades */
test("members of 1.0.0-rc.4 and of this build never serve together, and the error names the step", OPTIONS, async (context) => {
  const writing = await WritingCluster.start(context, [RC4, RC4, RC4], { isIdle: true });
  const [n1, n2, n3] = writing.nodes;
  const first = await lock(n1);

  await n1.close();
  await n1.start(variablesOf(CURRENT));
  await writing.waitForLog(new RegExp(`n2 ${STOP_ALL}`));
  await writing.waitForLog(new RegExp(`n3 ${STOP_ALL}`));
  await assert.rejects(n1.request({ kind: "put", timeoutMs: 1_000 }), { message: new RegExp(STOP_ALL) });
  const second = await lock(n2);

  // The last member of 1.0.0-rc.4 stops. It must not apply the lease of this lock, which it cannot read.
  await n2.close();
  await n2.start(variablesOf(CURRENT));
  const third = await lock(n1);
  await writing.waitForLog(new RegExp(`a majority of members rejected this member: n3 ${STOP_ALL}`));
  await n3.kill();
  await n3.start(variablesOf(CURRENT));
  const fourth = await lock(n3);
  assert.ok(first < second && second < third && third < fourth);
  const hashes = writing.nodes.map(async (node) => (await lock(node), node.request({ kind: "hash", revision: fourth })));
  assert.equal(new Set((await Promise.all(hashes)).map((result) => (result as { hash: number }).hash)).size, 1);
});

slowTest(
  "under a leader that joined later, a node of the previous release joins, and one of 1.0.0-rc.4 does not",
  OPTIONS,
  async (context) => {
    const writing = await WritingCluster.start(context, [PREVIOUS, PREVIOUS, PREVIOUS], { isIdle: true });
    for (const node of writing.nodes.slice(1)) {
      await node.close();
      await node.start(variablesOf(CURRENT));
      await lock(node);
    }
    assert.deepEqual(await featureLevels(writing.nodes[1]), {
      cluster: PREVIOUS_LEVEL,
      newest: FEATURE_LEVEL,
      heldBackBy: ["n1"],
    });
    const leader = await writing.createJoiner("n4");
    await leader.start(variablesOf(CURRENT));
    // Learners are promoted in pairs.
    await (await writing.createJoiner("n5")).start(variablesOf(CURRENT));
    await lead(leader);

    const [previous, older] = [await writing.createJoiner("n6"), await writing.createJoiner("n7")];
    await previous.start(variablesOf(PREVIOUS));
    await lock(previous);
    await older.start(variablesOf(RC4));
    await writing.waitForLog(new RegExp(`n7 ${STOP_ALL}`));
    await assert.rejects(older.request({ kind: "put", timeoutMs: 1_000 }));
  },
);

/**
 * @guarantee upgrades
 *
 * Members of two versions interoperate and hold the same data. No call fails because of the mixed versions. Once the upgrade is
 * finalized, an older version is rejected. It reports the required version and leaves its disk unmodified.
 *
 * Exception: a member that is rolled back at the same moment that the upgrade is finalized is rejected.
 */
test("a finished upgrade rejects the previous release", OPTIONS, async (context) => {
  const writing = await WritingCluster.start(context, [PREVIOUS, PREVIOUS, PREVIOUS]);
  const [n1, n2, n3] = writing.nodes;
  const directory = path.join(writing.cluster.directory, "n3");
  // With the user key, the previous release could not even connect, and would not learn why.
  const variables = { D_ENGINE_PEER_INSECURE: "true" };
  await writing.roll(CURRENT, {
    variables,
    onDown: (node) => {
      if (node === n3) cpSync(directory, `${directory}-before`, { recursive: true, filter: (file) => !file.endsWith(".sock") });
    },
    onUp: async (node) => {
      if (node === n3) return;
      const older = node === n1 ? ["n2", "n3"] : ["n3"];
      assert.deepEqual(await featureLevels(node), { cluster: PREVIOUS_LEVEL, newest: FEATURE_LEVEL, heldBackBy: older });
      const message = new RegExp(`still running on ${older.join(", ")}$`);
      await assert.rejects(n1.request({ kind: "finishUpgrade" }), { code: "REJECTED", message });
    },
  });
  assert.deepEqual(await featureLevels(n2), { cluster: PREVIOUS_LEVEL, newest: FEATURE_LEVEL, heldBackBy: [] });
  assert.equal(await n2.request({ kind: "finishUpgrade" }), FEATURE_LEVEL);
  assert.equal(await n1.request({ kind: "finishUpgrade" }), FEATURE_LEVEL);
  await writing.check();

  await n3.close();
  await assert.rejects(n3.start(variablesOf(PREVIOUS)), new RegExp(`requires feature level ${FEATURE_LEVEL}[^]*INCOMPATIBLE`));
  await n3.start({ ...variablesOf(CURRENT), ...variables });
  assert.deepEqual(await n3.request({ kind: "values" }), await n1.request({ kind: "values" }));
  await n3.close();
  // Its directory from before the upgrade does not know about the new level, but the other members do.
  renameSync(directory, `${directory}-after`);
  renameSync(`${directory}-before`, directory);
  await n3.start(variablesOf(PREVIOUS));
  await writing.waitForLog(
    /a majority of members rejected this member: the cluster is at feature level \d+, which requires d-engine/,
  );
  await n3.kill();

  await (await writing.createJoiner("n4")).start(variablesOf(PREVIOUS));
  await writing.waitForLog(/has not joined its cluster yet .*requires d-engine \S+ or later/);
});

/** @guarantee copied-disks */
test("a member that moves during an upgrade waits for a leader of the previous release", OPTIONS, async (context) => {
  const writing = await WritingCluster.start(context, [PREVIOUS, PREVIOUS, PREVIOUS], { isIdle: true });
  const [n1, n2, n3] = writing.nodes;
  const directory = path.join(writing.cluster.directory, "n1");
  await n1.close();
  await n1.start(variablesOf(CURRENT));
  const before = await lock(n1);
  await n1.close();
  await n3.close();
  renameSync(directory, `${directory}-old`);
  cpSync(`${directory}-old`, directory, { recursive: true, filter: (file) => !file.endsWith(".sock") });
  await n1.start(variablesOf(CURRENT));
  await writing.waitForLog(/copied or restored, and may lack writes.* n2, n3|copied or restored, and may lack writes.* n3, n2/);
  await assert.rejects(n2.request({ kind: "put", timeoutMs: 500 }));
  await n3.start(variablesOf(PREVIOUS));
  assert.ok((await lock(n1)) > before);
});

if (!IS_SHORT)
  test("an upgrade finishes automatically once all members have run the newer version long enough", OPTIONS, async (context) => {
    const writing = await WritingCluster.start(context, [PREVIOUS, PREVIOUS, PREVIOUS], { finishUpgradeAfterMs: 1_000 });
    await writing.roll(CURRENT, {
      onUp: async (node) => {
        if (node.name !== "n3") assert.equal((await featureLevels(node)).cluster, PREVIOUS_LEVEL);
      },
    });
    await writing.waitForLog(/raised cluster feature level/);
    await writing.check();
  });
