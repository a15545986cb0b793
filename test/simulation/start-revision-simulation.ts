/**
 * Runs one seed of a bootstrap whose members restored one backup at different times. Members lose power at random
 * disk operations, and until one is active, disks are replaced and restored again by machines with any clock.
 * All must end up with one state, which starts no lower than any of their disks did.
 */
import assert from "node:assert/strict";
import type { Engine } from "../../src/engine/engine.ts";
import { writeRestoredMember } from "../../src/node/membership/identity/restored-member.ts";
import { chooseRevisionBump } from "../../src/node/membership/identity/start-revision.ts";
import { createMachine } from "../../src/node/persistence/node-machine.ts";
import { openStorage } from "../../src/storage/thread/disk-client.ts";
import { stateHash } from "../../src/core/kv/test/state-hash.ts";
import { FaultyCluster, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import type { FaultyProcess } from "../../src/testing/test/faulty-process.ts";
import { FEATURE_LEVEL } from "../../src/core/feature-levels.ts";

class RestoredCluster extends FaultyCluster {
  /** The revision to which each member's current disk was restored. */
  readonly restoredTo = new Map<string, number>();

  protected override async openNode(node: FaultyNode, process: FaultyProcess): Promise<Engine> {
    if (!this.restoredTo.has(node.name)) {
      const random = this.random.split(`restore ${node.name} ${node.boot}`);
      const { kv } = createMachine(random);
      const description = { revision: kv.revision, index: kv.appliedIndex, clockMs: 0, featureLevel: FEATURE_LEVEL };
      const storage = await openStorage({ port: node.disk.open(process) });
      const revision = await writeRestoredMember({
        storage,
        random,
        backup: { kv, description, digest: "backup", isReserved: true },
        name: node.name,
        bootstrap: this.bootstrap,
        bumpRevision: chooseRevisionBump(kv, process.clock.wallNow() + random.below(60_000)).bumpRevision,
        pause: () => Promise.resolve(),
      });
      await storage.close();
      this.restoredTo.set(node.name, revision);
    }
    return super.openNode(node, process);
  }
}

export async function simulate({ seed }: { readonly seed: number }): Promise<void> {
  const cluster = new RestoredCluster({ seed, nodes: 3, engine: { electionTimeoutMs: 300, heartbeatMs: 30 } });
  const { scheduler, nodes, restoredTo } = cluster;
  const random = cluster.random.split("faults");
  const waitUntil = async (description: string, condition: () => boolean): Promise<void> => {
    for (const deadline = scheduler.now + 30_000; !condition(); await scheduler.advance(5)) {
      for (const { openError } of nodes) assert.ifError(openError);
      assert.ok(scheduler.now < deadline, `seed ${seed}: no progress until ${description}`);
    }
  };
  const [coordinator, ...others] = nodes as [FaultyNode, ...FaultyNode[]];
  for (let round = 0; round < 3; round++) {
    // The coordinator is the first to become active. Until then, any disk may be replaced.
    const isReplaceable = round > 0 && cluster.identity(coordinator)?.phase !== "active";
    const replaced = isReplaceable && random.chance(0.7) ? random.pick(others) : undefined;
    if (replaced !== undefined) {
      cluster.wipe(replaced);
      restoredTo.delete(replaced.name);
    }
    for (const node of others) cluster.start(node);
    await waitUntil("the others are open", () => others.every(({ engine }) => engine !== undefined));
    cluster.start(coordinator);
    await waitUntil("the coordinator is restored", () => restoredTo.has(coordinator.name));
    const victim = random.pick([coordinator, coordinator, ...others]);
    victim.disk.losePowerAfter(random.below(90), () => cluster.crash(victim));
    await scheduler.advance(1_000);
    for (const node of nodes) cluster.crash(node);
    victim.disk.fileSystem.clearFaults();
  }
  for (const node of nodes) cluster.start(node);
  await waitUntil("all members are ready", () => nodes.every(({ engine }) => engine?.state.kind === "ready"));
  await scheduler.advance(1_000);
  const machines = nodes.map((node) => cluster.inspect(node)!.machine!);
  assert.equal(new Set(machines.map(stateHash)).size, 1, `seed ${seed}: the states differ`);
  const { revision, unversioned } = machines[0]!;
  assert.ok(Math.min(revision, unversioned.sequence) >= Math.max(...restoredTo.values()), `seed ${seed}: starts too low`);
}
