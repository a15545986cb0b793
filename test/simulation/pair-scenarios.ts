/** Single faults after which a pair must go on without an operator. Each scenario rejects if a guarantee is violated. */
import assert from "node:assert/strict";
import { call, deployVoters, expectWrite, followerOf, split, startReady } from "./availability-scenarios.ts";
import type { SimDeployment, SimReplica } from "./discovery-deployment.ts";
import { expectRoles, withBucket } from "./discovery-scenarios.ts";
import type { Scenarios } from "./scenario-tests.ts";

/** Runs `scenario` twice, with a pair's leader and then its follower as the subject. */
async function forEitherVoter(
  seed: number,
  scenario: (deployment: SimDeployment, subject: SimReplica, other: SimReplica) => Promise<void>,
): Promise<void> {
  for (const isLeader of [true, false]) {
    const deployment = await deployVoters(2, { ...withBucket(seed), maxRequestGapMs: 300 });
    const [leader, follower] = [deployment.leader, followerOf(deployment)];
    await (isLeader ? scenario(deployment, leader, follower) : scenario(deployment, follower, leader));
  }
}

function isReady({ engine }: SimReplica): boolean {
  return engine?.health().ready === true;
}

/** Returns at the very event that makes the last of them ready. */
async function untilJustReady({ scheduler }: SimDeployment, replicas: readonly SimReplica[]): Promise<void> {
  const deadline = scheduler.now + 20_000;
  await scheduler.run(() => replicas.every(isReady) || scheduler.now > deadline);
  assert.ok(replicas.every(isReady), "no progress: the replicas did not become ready");
}

/** Leaves the subject with a claim that takes effect 15 seconds later, and returns when it has given up on that. */
async function delayClaim(deployment: SimDeployment, other: SimReplica): Promise<void> {
  const { bucket, scheduler } = deployment;
  bucket.cutOff.add(other.process);
  Object.assign(bucket, { lateRate: 1, lateMs: [15_000, 15_000] });
  split(deployment);
  await scheduler.advance(1_500);
  bucket.lateRate = 0;
  bucket.isDown = true;
}

async function untilClaimLands({ bucket, scheduler }: SimDeployment): Promise<void> {
  const hasLanded = (): boolean => [...bucket.objects.keys()].some((name) => name.includes("/tiebreakers/"));
  Object.assign(bucket, { isDown: false }).cutOff.clear();
  assert.ok(!hasLanded());
  await scheduler.run(hasLanded);
}

export const SCENARIOS: Scenarios = {
  /** @guarantee pairs */
  "a claim that takes effect late does not lock out the other replica": (seed) =>
    forEitherVoter(seed, async (deployment, claimant, other) => {
      // The other replica's claims never take effect.
      const { bucket } = deployment;
      bucket.stall = (_, process) => (process === other.process ? "before" : undefined);
      await delayClaim(deployment, other);
      deployment.network.heal();
      await untilJustReady(deployment, [claimant, other]);
      await deployment.scheduler.advance(3_000);
      bucket.stall = undefined;
      await untilClaimLands(deployment);
      deployment.crash(claimant);
      await expectWrite(deployment, other, 2_000);
      await deployment.settle();
    }),

  "a late claim is harmless if only the follower has noticed the fault": async (seed) => {
    const deployment = await deployVoters(2, withBucket(seed));
    const { bucket, network, scheduler, leader } = deployment;
    const follower = followerOf(deployment);
    Object.assign(bucket, { lateRate: 1, lateMs: [15_000, 15_000] });
    network.setLinkFaults(follower.name, leader.name, { ...network.linkFaults(follower.name, leader.name), cut: true });
    network.reset(follower.name, leader.name);
    await scheduler.advance(250);
    bucket.lateRate = 0;
    network.heal();
    await untilClaimLands(deployment);
    deployment.crash(follower);
    await expectWrite(deployment, leader, 2_000);
  },

  "a late claim is harmless if its claimant has restarted": (seed) =>
    forEitherVoter(seed, async (deployment, claimant, other) => {
      const { bucket, network, scheduler } = deployment;
      await delayClaim(deployment, other);
      for (const replica of [claimant, other]) deployment.crash(replica);
      await scheduler.advance(100);
      network.heal();
      bucket.isDown = false;
      const [first, second] = [claimant, other].map(({ disk, name }) => deployment.start({ disk, name }));
      await untilJustReady(deployment, [first!, second!]);
      await scheduler.run(() => [...bucket.objects.keys()].some((name) => name.includes("/tiebreakers/")));
      deployment.crash(first!);
      await expectWrite(deployment, second!, 2_000);
    }),

  /** @guarantee pairs */
  "after a restart of both, either may be killed as soon as both are ready": async (seed) => {
    for (const gapMs of [0, 60, 75, 90, 105, 120, 400]) {
      await forEitherVoter(seed, async (deployment, victim, survivor) => {
        // The second to stop has the time to spend the tiebreaker, but perhaps not to use it.
        for (const replica of [survivor, victim]) {
          deployment.crash(replica);
          await deployment.scheduler.advance(gapMs);
        }
        const restarted = [victim, survivor].map(({ disk, name }) => deployment.start({ disk, name }));
        await untilJustReady(deployment, restarted);
        deployment.crash(restarted[0]!);
        await expectWrite(deployment, restarted[1]!, 2_000);
      });
    }
  },

  "after a partition, either may be killed as soon as both are ready": (seed) =>
    forEitherVoter(seed, async (deployment, winner, loser) => {
      deployment.bucket.cutOff.add(loser.process);
      split(deployment);
      await deployment.scheduler.advance(5_000);
      deployment.bucket.cutOff.clear();
      deployment.network.heal();
      await untilJustReady(deployment, [winner, loser]);
      deployment.crash(winner);
      await expectWrite(deployment, loser, 2_000);
    }),

  /** @guarantee pairs */
  "a replica that loses its network as it stops leaves the tiebreaker to the other, however slow that is": (seed) =>
    forEitherVoter(seed, async (deployment, leaving, survivor) => {
      deployment.bucket.cutOff.add(survivor.process);
      split(deployment);
      if (seed % 2 === 0) deployment.network.reset(leaving.name, survivor.name);
      deployment.stop(leaving);
      await deployment.until("it has stopped", () => !leaving.process.alive);
      deployment.bucket.cutOff.clear();
      await expectWrite(deployment, survivor, 5_000);
      assert.equal(survivor.engine!.clusterId, deployment.clusters[0], "its cluster was sealed under it");
    }),

  "a closing replica seals the cluster if its peer has exited": (seed) =>
    forEitherVoter(seed, async (deployment, leaving, other) => {
      deployment.crash(other);
      deployment.stop(leaving);
      await deployment.settle();
      await deployment.scaleTo(1);
    }),

  /** @guarantee pairs */
  "a replica that accepts no connections leaves the tiebreaker to the other": (seed) =>
    forEitherVoter(seed, async (deployment, deaf, healthy) => {
      deployment.deafen(deaf);
      await deployment.scheduler.advance(50);
      // Without the deaf replica's report, the other would wait for a second election timeout.
      await expectWrite(deployment, healthy, 1_700);
      await deployment.scheduler.advance(8_000);
      assert.ok(!isReady(deaf));
      deployment.crash(deaf);
      await expectWrite(deployment, healthy, 1_000);
    }),

  "a replica that hears nothing goes on alone if the other does not": (seed) =>
    forEitherVoter(seed, async (deployment, deaf, other) => {
      deployment.deafen(deaf);
      deployment.bucket.cutOff.add(other.process);
      await deployment.scheduler.advance(50);
      await expectWrite(deployment, deaf, 8_000);
      await deployment.scheduler.advance(15_000);
      assert.ok(!isReady(other));
    }),

  /** @guarantee pairs */
  "a follower that hears its leader but cannot reach it is not ready": async (seed) => {
    const deployment = await deployVoters(3, withBucket(seed));
    const { network, leader, scheduler } = deployment;
    for (const cutOff of [followerOf(deployment), await startReady(deployment, { role: "learner" })]) {
      network.setLinkFaults(cutOff.name, leader.name, { ...network.linkFaults(cutOff.name, leader.name), cut: true });
      await scheduler.advance(15_000);
      network.heal();
      await expectWrite(deployment, cutOff, 5_000);
      await deployment.until("it is ready again", () => isReady(cutOff), 1_000);
    }
  },

  /** @guarantee pairs */
  "a replica whose disk hangs is not ready while its calls time out": async (seed) => {
    for (const count of [1, 3]) {
      const deployment = await deployVoters(count, withBucket(seed));
      for (const hung of [deployment.leader, deployment.running.at(-1)!]) {
        hung.disk.hang();
        await deployment.scheduler.advance(25_000);
        hung.disk.release();
        await deployment.settle();
      }
    }
  },

  "the survivor of a crash stays ready": (seed) =>
    forEitherVoter(seed, async (deployment, crashed, survivor) => {
      const { scheduler } = deployment;
      const deadline = scheduler.now + 3_000;
      deployment.crash(crashed);
      await scheduler.run(() => !isReady(survivor) || scheduler.now > deadline);
      assert.ok(isReady(survivor), `no replica is ready: ${survivor.engine!.health().reasons.join()}`);
    }),

  "a short pause costs no vote": (seed) =>
    forEitherVoter(seed, async (deployment, paused, other) => {
      for (const pauseMs of [500, 600, 700, 800]) {
        paused.process.pause();
        await deployment.scheduler.advance(pauseMs);
        paused.process.resume();
        await call(deployment, other, () => other.engine!.put("k", ""));
      }
      await expectRoles(deployment, 2, 0);
      assert.ok(
        ![...deployment.bucket.objects.keys()].some((name) => name.includes("/tiebreakers/")),
        "the tiebreaker was claimed",
      );
    }),
};
