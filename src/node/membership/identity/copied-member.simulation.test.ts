import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator } from "../../../../test/simulation/mutants/mutant-bundle.ts";
import { seeds } from "../../../../test/support/depth.ts";
import type { FaultyNode } from "../../../testing/test/faulty-cluster.ts";
import { CopyScenario, isReady, simulate } from "./test/copy-scenarios.ts";

const WAITING = /copied or restored, and may lack writes/;

/** @guarantee copied-disks */
test("a member that is restored from a copy does not make its cluster lose a write", async () => {
  for (const members of [3, 5])
    for (const seed of seeds(6))
      assert.deepEqual(await simulate(seed, members), new Array(members).fill("acknowledged"), `seed ${seed} of ${members}`);
});

test("the write is lost if a copy votes at once", async (context) => {
  const edit = { file: "core/raft/state.ts", find: "options.mayHaveForgotten === true", replace: "false" };
  const mutant = await buildSimulator<typeof simulate>([edit], "src/node/membership/identity/test/copy-scenarios.ts");
  context.after(mutant.close);
  assert.deepEqual(await mutant.simulate(1, 3), [undefined, undefined, undefined]);
});

test("a copy that cannot vote yet names the members that it waits for", async () => {
  const scenario = new CopyScenario(1, 3);
  const { restored, intact, lagging, restore } = await scenario.forgetWrite();
  scenario.crash(...intact);
  restore();
  for (const node of [restored, ...lagging]) scenario.cluster.start(node);
  await scenario.until(() => scenario.logs.some(({ message }) => WAITING.test(message)));
  assert.equal(scenario.logs.find(({ message }) => WAITING.test(message))!.fields["waitingFor"], intact[0]!.name);
  assert.ok(!scenario.cluster.nodes.some(isReady));
});

/** @guarantee copied-disks */
test("members that move to new disks, one or all at once and at every start, need no operator", async () => {
  for (const seed of seeds(4)) {
    const scenario = new CopyScenario(seed, seed % 2 === 0 ? 3 : 2);
    const { cluster, driver, logs } = scenario;
    const { nodes } = cluster;
    await scenario.start(...nodes);
    for (const [round, moved] of [nodes, ...nodes.map((node) => [node]), nodes].entries()) {
      const { revision } = await driver.wait(nodes[0]!.engine!.put("key", String(round)));
      assert.equal(revision, round + 2, "the history continues");
      scenario.crash(...moved);
      for (const { disk } of moved) disk.fileSystem.moveToNewDisk();
      await scenario.start(...moved);
      assert.equal(await scenario.read(moved[0]!), String(round));
    }
    assert.ok(!logs.some(({ message }) => WAITING.test(message)));
    // Each is an original again, so a majority is enough.
    await driver.sleep(1_000);
    scenario.crash(...nodes);
    await scenario.start(...nodes.slice(0, 2));
  }
});

test("a copy needs only a leader while another member is down", async () => {
  const scenario = new CopyScenario(1, 5);
  const [moved, down] = scenario.cluster.nodes;
  await scenario.start(...scenario.cluster.nodes);
  scenario.crash(moved!, down!);
  moved!.disk.fileSystem.moveToNewDisk();
  await scenario.start(moved!);
});

for (const ifWiped of ["fail", "replace"] as const)
  /** @guarantee copied-disks */
  test(`a member whose committed entries a leader contradicts stops serving, with ifWiped: "${ifWiped}"`, async () => {
    for (const seed of seeds(3)) {
      const scenario = new CopyScenario(seed, 3, ifWiped);
      const { cluster, driver } = scenario;
      const { restored, intact, lagging, restore } = await scenario.forgetWrite({ isBlockLevel: true });
      const witness = intact[0]!;
      witness.process!.pause();
      restore();
      await scenario.start(restored, ...lagging);
      // Their first term may be the one that they have forgotten.
      scenario.crash(restored, ...lagging);
      await scenario.start(restored, ...lagging);
      await driver.wait(restored.engine!.put("key", "later"));
      cluster.resume(witness);
      await driver.sleep(1_000);
      await assert.rejects(scenario.read(witness), { message: /the leader has another entry/ });
      cluster.kill(witness);
      cluster.start(witness);
      await scenario.until(() => witness.openError !== undefined || isReady(witness));
      if (ifWiped === "replace") assert.equal(await scenario.read(witness), "later");
      else assert.match(String(witness.openError), /the leader has another entry at index \d+.*ifWiped/);
    }
  });

/** Returns a stopped cluster that has grown from one member to three. Its first member is restored from an earlier copy. */
async function restoreBeforeGrowth({ hasLearner }: { readonly hasLearner: boolean }): Promise<CopyScenario> {
  const scenario = new CopyScenario(1, 3, "fail", 2);
  const { cluster, driver } = scenario;
  const [first, second, third] = cluster.nodes as [FaultyNode, FaultyNode, FaultyNode];
  await scenario.start(first);
  if (hasLearner) await scenario.start(second);
  const copy = first.disk.fileSystem.clone();
  await scenario.start(...(hasLearner ? [third] : [second, third]));
  await driver.sleep(15_000);
  assert.equal(cluster.inspect(first)!.raft!.configuration.incoming.length, 3);
  await driver.wait(first.engine!.put("key", "acknowledged"));
  await driver.sleep(1_000);
  scenario.crash(...cluster.nodes);
  scenario.restore(first, copy);
  return scenario;
}

/** @guarantee copied-disks */
test("the copy of a sole voter waits for its learner, which has become a voter", async () => {
  const scenario = await restoreBeforeGrowth({ hasLearner: true });
  const { cluster, driver } = scenario;
  const [first, ...others] = cluster.nodes;
  cluster.start(first!);
  await driver.sleep(10_000);
  assert.ok(!isReady(first!));
  await scenario.start(...others);
  await scenario.until(() => isReady(first!));
  for (const node of cluster.nodes) assert.equal(await scenario.read(node), "acknowledged");
});

/** @guarantee copied-disks */
test("the copy of a lone member stops once the cluster that has grown from it connects", async () => {
  const scenario = await restoreBeforeGrowth({ hasLearner: false });
  const [first, ...others] = scenario.cluster.nodes;
  await scenario.start(first!);
  await scenario.start(...others);
  await scenario.until(() => first!.engine!.state.kind === "failed");
  await assert.rejects(scenario.read(first!), { message: /still runs the cluster from which this directory was copied/ });
  assert.equal(await scenario.read(others[0]!), "acknowledged");
});
