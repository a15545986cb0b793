/**
 * Tests bootstrapping while members lose power, disks and connections. Exactly one bootstrap takes
 * effect: members that still have their disks serve, and a member that lost its part of the
 * bootstrap is rejected.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ObservedCluster } from "./observed-cluster.ts";
import { buildSimulator, type Edit } from "./mutants/mutant-bundle.ts";
import { simulate, type BootstrapSimulationOptions, type SimulateBootstrap } from "./bootstrap-simulation.ts";
import { FaultyCluster, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import { unlessShort } from "../support/depth.ts";

const SEEDS = 30;

/** @guarantee wiped-voters */
test("a cluster is bootstrapped only once, from the surviving disks, even if others are lost meanwhile", async (context) => {
  const totals = { wipes: 0, bootstrapsLost: 0, rejected: 0, retried: 0 };
  for (let seed = 1; seed <= SEEDS; seed++) {
    const { wipes, bootstrapsLost, rejected, rounds } = await simulate({ seed });
    totals.wipes += wipes;
    totals.bootstrapsLost += bootstrapsLost;
    totals.rejected += rejected;
    if (rounds > 1) totals.retried++;
  }
  context.diagnostic(JSON.stringify(totals));
  assert.ok(totals.wipes > SEEDS && totals.bootstrapsLost > 0 && totals.rejected > 0 && totals.retried > 0);
});

/** @guarantee wiped-voters */
test("a coordinator that loses power after starting its log bootstraps again with another member's new disk", async () => {
  let retried = 0;
  for (let seed = 1; seed <= 10; seed++) {
    const { rejected, rounds } = await simulate({ seed, crashesCoordinator: true });
    // The coordinator's disk may already have recorded its log as final. In that case there was
    // only one round, and the member with the new disk is rejected.
    assert.equal(rejected, rounds === 1 ? 1 : 0);
    if (rounds > 1) retried++;
  }
  assert.ok(retried > 0);
});

/** @guarantee wiped-voters */
test("a member that returns with a different disk while the coordinator starts its log is rejected and reports it", async () => {
  const cluster = new ObservedCluster({ seed: 1, nodes: 3, engine: { electionTimeoutMs: 300, heartbeatMs: 30 } });
  const [coordinator, wiped, other] = cluster.nodes as [FaultyNode, FaultyNode, FaultyNode];
  coordinator.disk.hangAt("bootstrap");
  for (const node of cluster.nodes) cluster.start(node);
  await cluster.scheduler.advance(1_000);
  assert.ok(coordinator.disk.isHung, "all members have accepted the bootstrap");
  cluster.crash(wiped);
  cluster.wipe(wiped);
  cluster.start(wiped);
  // The member is connected to both others, which have no record yet that would make them reject
  // it.
  await cluster.scheduler.advance(1_000);
  assert.deepEqual([wiped.engine?.state.kind], ["starting"]);
  coordinator.disk.release();
  await cluster.scheduler.advance(3_000);
  assert.deepEqual(
    [coordinator, other].map(({ engine }) => engine?.state.kind),
    ["ready", "ready"],
  );
  const state = wiped.engine?.state;
  assert.ok(state?.kind === "failed" && state.error.code === "INCOMPATIBLE");
});

/** @guarantee wiped-voters */
test("a list bootstraps no cluster alongside an old cluster's disk, but with all disks empty it bootstraps one that rejects the old disk", async () => {
  for (let seed = 1; seed <= 8; seed++) {
    // The runtime checks assume a single cluster.
    const cluster = new FaultyCluster({ seed, nodes: 3, engine: { electionTimeoutMs: 300, heartbeatMs: 30 } });
    const { nodes, scheduler } = cluster;
    const random = cluster.random.split("old disk");
    const stateOf = ({ engine }: FaultyNode): string | undefined => engine?.state.kind;
    /** Runs the members with occasional power failures. */
    const run = async (): Promise<void> => {
      for (let attempt = 0; attempt < 10; attempt++) {
        const node = random.pick(nodes);
        cluster.crash(node);
        scheduler.after(random.below(100), () => cluster.start(node));
        await scheduler.advance(random.below(600));
      }
      await scheduler.advance(10_000);
    };
    const clusterIds = (): readonly string[] => nodes.map((node) => cluster.identity(node)!.clusterId);
    const wipe = (node: FaultyNode): void => {
      cluster.crash(node);
      cluster.wipe(node);
    };
    for (const node of nodes) cluster.start(node);
    await run();
    assert.deepEqual(nodes.map(stateOf), ["ready", "ready", "ready"]);
    const [first] = clusterIds();
    const survivor = random.pick(nodes);
    const others = nodes.filter((node) => node !== survivor);
    const oldDisk = survivor.disk.fileSystem.durableCopy();
    for (const node of others) wipe(node);
    // The remaining member learns that it has no leader.
    await scheduler.advance(1_000);
    for (const node of others) cluster.start(node);
    await run();
    assert.deepEqual([stateOf(survivor), ...others.map(stateOf)], ["noQuorum", "starting", "starting"]);
    wipe(survivor);
    cluster.start(survivor);
    await run();
    assert.deepEqual(nodes.map(stateOf), ["ready", "ready", "ready"]);
    const ids = new Set(clusterIds());
    assert.ok(ids.size === 1 && !ids.has(first!), "it is a new cluster");
    cluster.crash(survivor);
    survivor.disk.fileSystem.restore(oldDisk);
    cluster.start(survivor);
    await run();
    assert.deepEqual([stateOf(survivor), ...others.map(stateOf)], ["noQuorum", "ready", "ready"]);
    assert.equal(cluster.identity(survivor)!.clusterId, first);
  }
});

/** @guarantee wiped-voters */
test("if all disks are lost in turn, the members bootstrap a new cluster even though some had started joining the old one", async () => {
  for (let seed = 1; seed <= 5; seed++) {
    const engine = { electionTimeoutMs: 300, heartbeatMs: 30, ifWiped: "replace" } as const;
    const cluster = new FaultyCluster({ seed, nodes: 3, engine });
    const { nodes, scheduler } = cluster;
    for (const node of nodes) cluster.start(node);
    await scheduler.advance(3_000);
    const before = cluster.identity(nodes[0]!)!.clusterId;
    const [first, ...others] = seed % 2 === 0 ? nodes : nodes.toReversed();
    cluster.crash(first!);
    cluster.wipe(first!);
    cluster.start(first!);
    // The first has learned that its disk was lost, but is not a member yet.
    await scheduler.advance(5);
    for (const node of others) cluster.crash(node);
    for (const node of others) cluster.wipe(node);
    await scheduler.advance(seed * 500);
    for (const node of others) cluster.start(node);
    await scheduler.advance(20_000);
    for (const node of nodes) {
      assert.equal(node.engine?.state.kind, "ready", `seed ${seed}: ${node.name}`);
      assert.notEqual(cluster.identity(node)!.clusterId, before);
    }
  }
});

const REJECTION = "the cluster knows you with another data directory";

/** @guarantee wiped-voters */
test("a member waiting for its cluster does not fail if impostors respond for one member and then another", async () => {
  const cluster = new ObservedCluster({ seed: 1, nodes: 3, engine: { electionTimeoutMs: 300, heartbeatMs: 30 } });
  const [first, second, waiting] = cluster.nodes as [FaultyNode, FaultyNode, FaultyNode];
  cluster.start(waiting);
  for (const absent of [first, second, first]) {
    cluster.setImpostor(absent, REJECTION);
    await cluster.scheduler.advance(6_000);
    cluster.setImpostor(absent, undefined);
    // Longer than a rejection stays valid.
    await cluster.scheduler.advance(7_000);
    assert.equal(waiting.engine?.state.kind, "starting");
  }
  cluster.start(first);
  cluster.start(second);
  await cluster.scheduler.advance(10_000);
  for (const { engine } of cluster.nodes) assert.equal(engine?.state.kind, "ready");
});

test("a member waiting for its cluster does not add an impostor's rejection to that of one that has just left", async () => {
  const cluster = new ObservedCluster({ seed: 1, nodes: 3, engine: { electionTimeoutMs: 300, heartbeatMs: 30 } });
  const [first, second, waiting] = cluster.nodes as [FaultyNode, FaultyNode, FaultyNode];
  cluster.start(waiting);
  for (let turn = 0; turn < 20; turn++) {
    const absent = turn % 2 === 0 ? first : second;
    cluster.setImpostor(absent, REJECTION);
    // The switch falls at varying points between two polls.
    await cluster.scheduler.advance(6_130);
    cluster.setImpostor(absent, undefined);
    assert.equal(waiting.engine?.state.kind, "starting");
  }
});

/** @guarantee wiped-voters */
test("a member with a log does not fail even if impostors respond for all other members", async () => {
  const cluster = new ObservedCluster({ seed: 1, nodes: 3, engine: { electionTimeoutMs: 300, heartbeatMs: 30 } });
  const [first, second, survivor] = cluster.nodes as [FaultyNode, FaultyNode, FaultyNode];
  for (const node of cluster.nodes) cluster.start(node);
  await cluster.scheduler.advance(3_000);
  for (const lost of [first, second]) {
    cluster.kill(lost);
    cluster.setImpostor(lost, REJECTION);
  }
  await cluster.scheduler.advance(20_000);
  assert.equal(survivor.engine?.state.kind, "noQuorum");
  for (const lost of [first, second]) {
    cluster.setImpostor(lost, undefined);
    cluster.start(lost);
  }
  await cluster.scheduler.advance(3_000);
  for (const { engine } of cluster.nodes) assert.equal(engine?.state.kind, "ready");
});

test("a seed is deterministic", async () => {
  assert.deepEqual(await simulate({ seed: 14 }), await simulate({ seed: 14 }));
});

const MUTANTS: readonly {
  readonly name: string;
  readonly edits: readonly Edit[];
  readonly options: Partial<BootstrapSimulationOptions>;
  readonly maxSeeds: number;
}[] = [
  {
    name: "a member keeps a log that it started before a crash, despite a later bootstrap",
    edits: [
      {
        file: "node/membership/identity/member-recovery.ts",
        find: "if (log !== undefined && isSameInitialBase(log.base, base)) return log;",
        replace: "if (log !== undefined && log.base.configuration.members.length > 0) return log;",
      },
    ],
    options: { crashesCoordinator: true },
    maxSeeds: 2,
  },
  {
    name: "the coordinator does not wait for the last disk",
    edits: [
      {
        file: "node/membership/formation/bootstrap.ts",
        find: "requests.every(({ holds }) => holds === clusterId)",
        replace: "requests.filter(({ holds }) => holds !== clusterId).length < 2",
      },
    ],
    options: {},
    maxSeeds: 5,
  },
  {
    name: "a coordinator with a new disk reuses the ID that an earlier one generated",
    edits: [
      {
        file: "node/membership/formation/bootstrap.ts",
        find: "clusterId: randomId(this.#options.random),",
        replace: "clusterId: requests.find(({ holds }) => holds !== undefined)?.holds ?? randomId(this.#options.random),",
      },
    ],
    options: {},
    maxSeeds: 5,
  },
];

for (const { name, edits, options, maxSeeds } of unlessShort(MUTANTS)) {
  test(`the bootstrap simulation detects the mutant: ${name}`, async (context) => {
    const { simulate: simulateMutant, close } = await buildSimulator<SimulateBootstrap>(
      edits,
      "test/simulation/bootstrap-simulation.ts",
    );
    try {
      for (let seed = 1; seed <= maxSeeds; seed++) {
        try {
          await simulateMutant({ seed, ...options });
        } catch (error) {
          context.diagnostic(`seed ${seed}: ${String(error).split("\n", 1)[0]}`);
          return;
        }
      }
      assert.fail(`not detected in ${maxSeeds} seeds`);
    } finally {
      await close();
    }
  });
}
