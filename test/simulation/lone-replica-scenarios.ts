/** @guarantee automatic-recovery */
/**
 * Pairs whose replicas die one after the other, and the changes of the commit rule in between. No operator helps, and the
 * deployment's checks allow neither a lost write nor a second cluster.
 */
import assert from "node:assert/strict";
import { call, deploy, deployVoters, expectWrite, followerOf, isolate, split } from "./availability-scenarios.ts";
import type { DeploymentOptions, SimDeployment, SimReplica } from "./discovery-deployment.ts";
import { expectWaiting, withBucket } from "./discovery-scenarios.ts";
import { assertNoLoss, expectStart, holdHeartbeats, killAll, namesOf } from "./failed-start-scenarios.ts";
import type { Scenarios } from "./scenario-tests.ts";

/** The cluster is new for a moment only. */
export function withOldCluster(seed: number): DeploymentOptions {
  return { ...withBucket(seed), synchronousForMs: 1, maxRequestGapMs: 200 };
}

export function isPromised(deployment: SimDeployment): boolean {
  const newest = namesOf(deployment, new RegExp(`heartbeats/${deployment.claims.at(-1)!.clusterId}`))
    .toSorted()
    .at(-1)!;
  const { objects, epoch } = deployment.bucket;
  const text = new TextDecoder().decode(objects.get(newest));
  return text.includes('"synchronous"') && (epoch === undefined || text.includes(`"${epoch}"`));
}

export async function deployPair(options: DeploymentOptions): Promise<SimDeployment> {
  const deployment = await deployVoters(2, options);
  await deployment.until("the pair is independent of the store", () => !isPromised(deployment), 3_000);
  await deployment.scheduler.advance(300);
  return deployment;
}

export async function expectResumed(deployment: SimDeployment, withinMs = 10_000): Promise<void> {
  killAll(deployment);
  await expectStart(deployment, withinMs);
  await deployment.settle();
  assertNoLoss(deployment);
}

/** Whatever the replicas were doing, a successor either has all of their writes and outlasts their lease, or does not start. */
async function interrupt(deployment: SimDeployment, fault: "killed" | "paused" | "isolated"): Promise<void> {
  const { running: old, scheduler } = deployment;
  isolate(deployment, old);
  if (fault === "killed") killAll(deployment);
  if (fault === "paused") for (const { process } of old) process.pause();
  await scheduler.advance(100);
  if (!isPromised(deployment)) return;
  await expectStart(deployment, 10_000);
  if (fault === "paused") for (const { process } of old) process.resume();
  await scheduler.advance(1_000);
  for (const replica of old) deployment.crash(replica);
  await deployment.settle();
  assertNoLoss(deployment);
}

/** Interrupts a change of the rule after each of the requests that it takes. */
async function interruptEachStep(begin: () => Promise<SimDeployment>, endsPromised: boolean): Promise<void> {
  for (let step = 1, stepsAfter = 0; stepsAfter < 5; step++) {
    assert.ok(step < 200, "no progress: the rule does not change");
    const deployment = await begin();
    const { bucket, scheduler } = deployment;
    for (const end = bucket.requests.length + step; bucket.requests.length < end;) await scheduler.advance(1);
    if (isPromised(deployment) === endsPromised) stepsAfter++;
    await interrupt(deployment, (["killed", "paused", "isolated"] as const)[step % 3]!);
  }
}

export const SCENARIOS: Scenarios = {
  "replicas that die two seconds apart are replaced within ten seconds, again and again": async (seed) => {
    const deployment = await deployPair({ ...withOldCluster(seed), truncatesLog: seed % 2 === 0 });
    for (const isSilent of [false, true])
      for (const role of ["leader", "follower"]) {
        deployment.network.resetOnExitRate = isSilent ? 0 : 1;
        deployment.crash(role === "leader" ? deployment.leader : followerOf(deployment));
        await deployment.scheduler.advance(2_000);
        await expectResumed(deployment);
        await deployment.scaleTo(2);
        await deployment.scheduler.advance(deployment.random.between(0, 4_000));
      }
  },

  "a survivor that is paused or cut off stops before its successor starts": async (seed) => {
    for (const ifQuorumLost of [undefined, "recover"] as const)
      for (const fault of ["paused", "isolated"] as const) {
        const deployment = await deployPair({ ...withOldCluster(seed), ifQuorumLost, clockDrift: 0.04 });
        deployment.crash(followerOf(deployment));
        await deployment.until("the survivor has promised", () => isPromised(deployment), 2_000);
        await interrupt(deployment, fault);
      }
  },

  "a fault at each step of making the promise": (seed) =>
    interruptEachStep(async () => {
      const deployment = await deployPair(withOldCluster(seed));
      deployment.crash(seed % 2 === 0 ? followerOf(deployment) : deployment.leader);
      return deployment;
    }, true),

  "a fault at each step of withdrawing the promise": (seed) =>
    interruptEachStep(async () => {
      const deployment = await deploy(1, withOldCluster(seed));
      const joiner = deployment.start();
      await deployment.until("it is a member", () => joiner.raft()?.leader !== undefined);
      return deployment;
    }, false),

  "a survivor that cannot bring the backup up to date serves, warns, and promises only later": async (seed) => {
    const deployment = await deployPair({ ...withOldCluster(seed), ifQuorumLost: seed % 2 === 0 ? "recover" : undefined });
    const { bucket, scheduler, leader } = deployment;
    bucket.rejectedNames = /\/tail\/|\/log_/;
    deployment.crash(followerOf(deployment));
    await scheduler.advance(2_000);
    assert.ok(!isPromised(deployment), "a write was lost if it dies now");
    await expectWrite(deployment, leader, 3_000);
    await deployment.until("it warns", () => leader.complaints.join().includes("writes are on one disk"), 2_000);
    bucket.rejectedNames = undefined;
    await deployment.until("it has promised", () => isPromised(deployment), 15_000);
    await expectResumed(deployment);
  },

  "an outage of the store stops a lone replica, which says so even if it is idle, but not a pair": async (seed) => {
    const deployment = await deploy(1, withOldCluster(seed));
    const { bucket, scheduler, leader } = deployment;
    deployment.isIdle = true;
    await scheduler.advance(15_000);
    bucket.isDown = true;
    await deployment.until("it is not ready", () => !leader.engine!.health().ready, 5_000);
    const failWrite = (): Promise<string> =>
      call(deployment, leader, () => leader.engine!.put("held", "", { timeoutMs: 300 }).then(() => "", String));
    assert.match(await failWrite(), /waiting for the discovery store to renew its lease/);
    bucket.isDown = deployment.isIdle = false;
    await expectWrite(deployment, leader, 3_000);
    bucket.isDown = true;
    assert.match(await failWrite(), /waiting for the backup to store its latest writes/);
    bucket.isDown = false;
    await deployment.scaleTo(2);
    await scheduler.advance(2_000);
    bucket.isDown = true;
    await scheduler.advance(6_000);
    await expectWrite(deployment, leader, 1_000);
    // The replica that is left has promised nothing, so it goes on.
    deployment.stop(followerOf(deployment));
    await scheduler.advance(8_000);
    await expectWrite(deployment, leader, 1_000);
  },

  "a withdrawal that is confirmed late does not end the next promise": async (seed) => {
    const deployment = await deploy(1, withOldCluster(seed));
    const { bucket, scheduler, leader } = deployment;
    holdHeartbeats(deployment, /^(?!.*"synchronous")/);
    const peer = deployment.start();
    await deployment.until("the withdrawal is in flight", () => bucket.held.length > 0);
    bucket.release();
    while (isPromised(deployment)) await scheduler.advance(0.5);
    bucket.extraLatencyMs = 7_000;
    await scheduler.advance(45);
    bucket.extraLatencyMs = 0;
    await deployment.until("another has succeeded", () => leader.raft()!.backedUpIndex === undefined);
    deployment.crash(peer);
    for (const end = scheduler.now + 8_000; scheduler.now < end; await scheduler.advance(1)) assertKept(deployment, leader);
    await expectResumed(deployment, 45_000);
  },

  "a successor fences a lone replica as soon as its silence is long enough": async (seed) => {
    const deployment = await deploy(1, withOldCluster(seed));
    await deployment.scheduler.advance(10_000);
    await expectResumed(deployment, 7_000);
  },

  "a lone replica keeps its tail short, and its timeline outlives it": async (seed) => {
    const deployment = await deploy(1, withOldCluster(seed));
    await deployment.scheduler.advance(30_000);
    assert.ok(namesOf(deployment, /\/tail\//).length < 120, "the tail grows");
    // A restart does not make the cluster new again.
    const { disk } = deployment.leader;
    killAll(deployment);
    const restarted = deployment.start({ disk });
    await deployment.until("it is open", () => restarted.engine !== undefined);
    await expectResumed(deployment);
    assert.ok(namesOf(deployment, new RegExp(`^${deployment.clusters[0]}/.*base_`)).length > 0, "the past was deleted");
  },

  "an outdated copy of the backup is not resumed": async (seed) => {
    const deployment = await deploy(1, withOldCluster(seed));
    const copied = namesOf(deployment, /./);
    await deployment.scheduler.advance(3_000);
    killAll(deployment);
    await deployment.scheduler.advance(100);
    for (const name of namesOf(deployment, /^(?!discovery)/)) if (!copied.includes(name)) deployment.bucket.objects.delete(name);
    await expectWaiting(deployment, [deployment.start()], /lacks some of them/);
  },

  "a pair parts and reunites under faults of the store, and then both are killed": async (seed) => {
    const deployment = await deployPair({ ...withOldCluster(seed), ifQuorumLost: seed % 3 === 0 ? "recover" : undefined });
    const { scheduler, random, network, bucket } = deployment;
    Object.assign(bucket, { failureRate: 0.03, lateRate: 0.05, lateMs: [0, 6_000] });
    for (let change = 0; change < 12; change++) {
      if (change % 2 === 0) split(deployment);
      else network.heal();
      for (const end = scheduler.now + random.between(200, 4_000); scheduler.now < end; await scheduler.advance(25))
        for (const replica of deployment.running) assertKept(deployment, replica);
    }
    Object.assign(bucket, { failureRate: 0, lateRate: 0 });
    await scheduler.advance(12_000);
    split(deployment);
    await deployment.until("the winner has promised", () => isPromised(deployment), 3_000);
    await expectResumed(deployment);
  },
};

/** While the promise stands, the newest leader must not be able to commit without the backup. */
export function assertKept(deployment: SimDeployment, replica: SimReplica): void {
  const raft = replica.raft();
  if (raft?.ready !== true || deployment.running.some((other) => (other.raft()?.term ?? 0) > raft.term)) return;
  if (!isPromised(deployment)) return;
  assert.ok((raft.backedUpIndex ?? 0) >= raft.commitIndex, "a write was lost if the leader dies now");
}
