/** Deployments that kill a whole release. Each scenario rejects if a guarantee is violated. */
import assert from "node:assert/strict";
import { deploy, expectWrite } from "./availability-scenarios.ts";
import type { SimDeployment, SimReplica } from "./discovery-deployment.ts";
import { expectRoles, withBucket } from "./discovery-scenarios.ts";
import type { Scenarios } from "./scenario-tests.ts";

const createDeployment = (seed: number): Promise<SimDeployment> =>
  deploy(0, { ...withBucket(seed, false), maxRequestGapMs: 500 });

/** Resolves in the instant in which the last replica is ready, or with `isFirstEnough`, the first. */
async function startRelease(
  deployment: SimDeployment,
  count: number,
  { release, zones = [], isFirstEnough = false }: { release?: string; zones?: readonly string[]; isFirstEnough?: boolean } = {},
): Promise<readonly SimReplica[]> {
  const replicas = Array.from({ length: count }, (_, at) => deployment.start({ release, zone: zones[at] }));
  await deployment.scheduler.run(() => replicas[isFirstEnough ? "some" : "every"](({ engine }) => engine !== undefined));
  return replicas;
}

/** Also checks that the survivors have every write. */
async function kill(deployment: SimDeployment, victims: readonly SimReplica[]): Promise<void> {
  for (const replica of victims) deployment.crash(replica);
  const survivor = deployment.running.find(({ engine }) => engine !== undefined)!;
  await expectWrite(deployment, survivor, 3_000);
  await deployment.settle();
  assert.equal(deployment.clusters.length, 1);
}

async function expectVoters(deployment: SimDeployment, count: number, withinMs: number): Promise<void> {
  await deployment.until(
    `there are ${count} voters`,
    () => deployment.leader?.raft()!.configuration.incoming.length === count,
    withinMs,
  );
}

export const SCENARIOS: Scenarios = {
  "a named release may be killed whole as soon as a replica of the next one is ready": async (seed) => {
    const deployment = await createDeployment(seed);
    let old = await startRelease(deployment, 2, { release: "first" });
    for (const [round, count] of [2, 3, 1, 2, 5, 2].entries()) {
      await deployment.scheduler.advance(deployment.random.shuffle([500, 12_000])[0]!);
      const next = await startRelease(deployment, count, { release: `v${round}`, isFirstEnough: true });
      await kill(deployment, old);
      old = next;
    }
  },

  "a release that has no name may be killed whole once the next one has passed its probation": async (seed) => {
    const deployment = await createDeployment(seed);
    let old = await startRelease(deployment, 2);
    for (const [count, ageMs, overlapMs] of [
      [2, 1_000, 15_000],
      [3, 120_000, 90_000],
      [3, 30_000, 12_000],
    ] as const) {
      await deployment.scheduler.advance(ageMs);
      const next = await startRelease(deployment, count);
      await deployment.scheduler.advance(overlapMs);
      await kill(deployment, old);
      old = next;
    }
  },

  "a failed rollout leaves the old release serving, and the next one replaces it": async (seed) => {
    for (const isNamed of [true, false]) {
      const deployment = await createDeployment(seed);
      const name = (release: string): { release?: string } => (isNamed ? { release } : {});
      const old = await startRelease(deployment, 3, name("good"));
      await expectRoles(deployment, 3, 0);
      for (const lifeMs of [0, 300, 5_000, 15_000]) {
        const bad = await startRelease(deployment, 3, name("bad"));
        await deployment.scheduler.advance(lifeMs);
        await kill(deployment, bad);
        await expectVoters(deployment, 3, 25_000);
      }
      await startRelease(deployment, 2, name("fixed"));
      await deployment.scheduler.advance(isNamed ? 0 : 12_000);
      await kill(deployment, old);
    }
  },

  "of three releases, the oldest and the newest vote": async (seed) => {
    const deployment = await createDeployment(seed);
    const old = await startRelease(deployment, 2, { release: "a" });
    const stuck = await startRelease(deployment, 2, { release: "b" });
    const newest = await startRelease(deployment, 2, { release: "c" });
    await kill(deployment, [...stuck, ...(seed % 2 === 0 ? old : newest)]);
  },

  "scaling up ends with three or five voters, at once within a named release": async (seed) => {
    for (const [options, withinMs] of [
      [{ release: "same" }, 12_000],
      [{}, 125_000],
    ] as const) {
      const deployment = await createDeployment(seed);
      await startRelease(deployment, 2, options);
      for (const [added, voters] of [
        [1, 3],
        [3, 5],
      ] as const) {
        await deployment.scheduler.advance(20_000);
        await startRelease(deployment, added, options);
        await deployment.scheduler.advance(10_500);
        await expectVoters(deployment, voters, withinMs - 10_500);
      }
    }
  },

  "neither a first start nor a series of replacements is taken for a deployment": async (seed) => {
    const deployment = await createDeployment(seed);
    const [founder] = await startRelease(deployment, 1);
    await startRelease(deployment, 2);
    for (let round = 0; round < 3; round++) {
      await deployment.scheduler.advance(15_000);
      assert.deepEqual(
        deployment.replicas.flatMap(({ logs }) => logs.filter((line) => line.startsWith("two releases overlap"))),
        [],
      );
      await expectVoters(deployment, 3, 0);
      if (round === 2) break;
      await kill(deployment, [deployment.running.find((replica) => replica !== founder)!]);
      await expectVoters(deployment, 2, 10_000);
      await startRelease(deployment, 1);
    }
  },

  "the pair of two releases spans two zones": async (seed) => {
    const deployment = await createDeployment(seed);
    const zones = ["a", "b", "c"];
    const replicas = [...(await startRelease(deployment, 3, { release: "old", zones }))];
    await expectRoles(deployment, 3, 0);
    const { leader } = deployment;
    const lostZone = zones[replicas.indexOf(leader)]!;
    replicas.push(...(await startRelease(deployment, 1, { release: "new", zones: [lostZone] })));
    await startRelease(deployment, 2, { release: "new", zones: zones.filter((zone) => zone !== lostZone) });
    await deployment.scheduler.advance(1_000);
    await kill(deployment, [leader, replicas.at(-1)!]);
  },

  "a leader makes way if it shares its zone with the only newcomer, or is of a release in the middle": async (seed) => {
    const canary = await createDeployment(seed);
    const zones = ["a", "b", "c"];
    const spread = await startRelease(canary, 3, { release: "old", zones });
    await expectRoles(canary, 3, 0);
    const { leader } = canary;
    const added = await startRelease(canary, 1, { release: "new", zones: [zones[spread.indexOf(leader)]!] });
    await kill(canary, [leader, ...added]);

    const deployment = await createDeployment(seed);
    await startRelease(deployment, 3, { release: "a" });
    const stuck = await startRelease(deployment, 1, { release: "b" });
    deployment.stop(deployment.leader);
    await deployment.scheduler.advance(3_000);
    assert.equal(deployment.leader, stuck[0]);
    const newest = await startRelease(deployment, 1, { release: "c" });
    await kill(deployment, [...stuck, ...newest]);
  },

  "a pair that loses a zone does not promote the learner that was lost with it": async (seed) => {
    const deployment = await createDeployment(seed);
    const [, learner] = await startRelease(deployment, 2, { release: "old", zones: ["a", "b"] });
    const [partner] = await startRelease(deployment, 1, { release: "new", zones: ["b"] });
    // The learner passes its probation.
    await deployment.scheduler.advance(12_000);
    assert.ok(deployment.leader.raft()!.configuration.learners.includes(learner!.engine!.memberId));
    // The leader learns of the partner's death first.
    learner!.process.pause();
    deployment.crash(partner!);
    await deployment.scheduler.advance(100);
    await kill(deployment, [learner!]);
  },

  "a learner that leaves gives neither release a second vote": async (seed) => {
    const deployment = await createDeployment(seed);
    const old = await startRelease(deployment, 2, { release: "old" });
    const next = await startRelease(deployment, 3, { release: "new" });
    const raft = deployment.leader.raft()!;
    const leaving = next.find(({ engine }) => !raft.configuration.incoming.includes(engine!.memberId))!;
    deployment.stop(leaving);
    await deployment.scheduler.run(() => !leaving.process.alive || raft.configuration.incoming.length > 2);
    assert.equal(raft.configuration.incoming.length, 2, "the pair has a third voter");
    await kill(deployment, old);
  },

  "a deployment in a cluster's first minute logs no problem, although the old release exits before its removal": async (seed) => {
    const deployment = await deploy(0, { ...withBucket(seed), synchronousForMs: 60_000, maxRequestGapMs: 500 });
    const isRemovedByLeader = (): boolean =>
      deployment.replicas.some(({ logs }) => logs.some((line) => line.startsWith("removing")));
    let old = await startRelease(deployment, 2, { release: "first" });
    for (let round = 1; !isRemovedByLeader(); round++) {
      assert.ok(round <= 8, "every member has waited for its removal");
      const next = await startRelease(deployment, 2, { release: `v${round}` });
      deployment.bucket.extraLatencyMs = 150;
      for (const replica of old) deployment.stop(replica);
      await expectRoles(deployment, 2, 0);
      deployment.bucket.extraLatencyMs = 0;
      await deployment.settle();
      old = next;
    }
    const complaints = deployment.replicas.flatMap((replica) => replica.complaints);
    assert.deepEqual(
      complaints.filter((line) => !/slow request|cannot connect to peer/.test(line)),
      [],
    );
  },

  "overlapping releases keep their pair for as long as both run, also under a new leader": async (seed) => {
    const deployment = await createDeployment(seed);
    const old = await startRelease(deployment, 3, { release: "old" });
    const next = await startRelease(deployment, 3, { release: "new" });
    deployment.stop(deployment.leader);
    await deployment.scheduler.advance(5_000);
    const { configurationIndex } = deployment.leader.raft()!;
    await deployment.scheduler.advance(130_000);
    assert.equal(deployment.leader.raft()!.configurationIndex, configurationIndex, "the voters keep changing");
    await kill(deployment, seed % 2 === 0 ? old : next);
  },
};
