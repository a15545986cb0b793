/** @guarantee automatic-recovery */
/** A replica that is alone, while its store fails over, or a part of that store is slow or fails. */
import assert from "node:assert/strict";
import { tailMarkerName } from "../../src/backup/log-tail.ts";
import { call, deploy, expectWrite, followerOf, warningsOf } from "./availability-scenarios.ts";
import type { SimDeployment } from "./discovery-deployment.ts";
import { expectWaiting } from "./discovery-scenarios.ts";
import { killAll, namesOf } from "./failed-start-scenarios.ts";
import { assertKept, deployPair, expectResumed, isPromised, withOldCluster } from "./lone-replica-scenarios.ts";
import type { Scenarios } from "./scenario-tests.ts";

const TICK_MS = 20;

/** Returns one idle replica whose increments have all of its writes. */
async function deployOnDatabase(seed: number, loadMs = 3_000): Promise<SimDeployment> {
  const deployment = await deploy(1, { ...withOldCluster(seed), epoch: "first" });
  await deployment.scheduler.advance(loadMs);
  deployment.isIdle = true;
  await deployment.scheduler.advance(3_000);
  return deployment;
}

async function write(deployment: SimDeployment): Promise<void> {
  const { leader, acknowledged } = deployment;
  const key = `k/extra/${acknowledged.size}`;
  acknowledged.set(key, (await call(deployment, leader, () => leader.engine!.put(key, ""))).revision);
}

/** Returns for how much of that time writes had to wait for the backup. */
async function measureWaiting(deployment: SimDeployment, durationMs: number): Promise<number> {
  const { leader, scheduler } = deployment;
  let waitingMs = 0;
  for (const end = scheduler.now + durationMs; scheduler.now < end; await scheduler.advance(TICK_MS)) {
    assertKept(deployment, leader);
    if (leader.raft()!.backedUpIndex !== undefined) waitingMs += TICK_MS;
  }
  return waitingMs;
}

async function expectPromiseKept(deployment: SimDeployment, withinMs: number): Promise<void> {
  await deployment.until("it has promised", () => isPromised(deployment), withinMs);
  await expectResumed(deployment);
}

export const SCENARIOS: Scenarios = {
  "a promotion loses a part of the chain, which is replaced before the next promise": async (seed) => {
    for (const lost of [/\/log_|\/tail\/\d/, /\/base_|\/log_|\/tail\/\d/]) {
      const deployment = await deployOnDatabase(seed);
      deployment.bucket.failOver(namesOf(deployment, lost));
      await expectPromiseKept(deployment, 5_000);
    }
  },

  "a promotion loses a segment of the tail, which no longer counts as stored": async (seed) => {
    const deployment = await deployOnDatabase(seed);
    const { bucket, scheduler, leader } = deployment;
    bucket.holds = (_, name) => name.includes("/log_");
    await write(deployment);
    bucket.rejectedNames = new RegExp(`/tail/.*_${leader.raft()!.lastIndex}-`);
    bucket.failOver(namesOf(deployment, bucket.rejectedNames));
    await scheduler.advance(6_000);
    assert.ok(!isPromised(deployment), "a write was lost if it dies now");
    bucket.rejectedNames = undefined;
    bucket.release();
    await expectPromiseKept(deployment, 15_000);
  },

  "a promotion loses an increment whose response is still on its way": async (seed) => {
    const deployment = await deployOnDatabase(seed, 30_000);
    const { bucket, scheduler } = deployment;
    const listIncrements = (): readonly string[] => namesOf(deployment, /\/log_/);
    const { length: count } = listIncrements();
    bucket.delayOf = (operation, name) => (operation === "create" && name.includes("/log_") ? 7_000 : 0);
    await write(deployment);
    await deployment.until("it is stored", () => listIncrements().length > count);
    bucket.delayOf = undefined;
    bucket.failOver(listIncrements().slice(count));
    await scheduler.advance(8_000);
    await write(deployment);
    await scheduler.advance(10_000);
    await expectPromiseKept(deployment, 1_000);
  },

  "an old cluster whose backup has only the marker is not taken for one without writes": async (seed) => {
    const deployment = await deploy(1, withOldCluster(seed));
    const { bucket, scheduler, clusters } = deployment;
    await scheduler.advance(2_000);
    killAll(deployment);
    await scheduler.advance(100);
    for (const name of namesOf(deployment, /^(?!discovery)/)) bucket.objects.delete(name);
    bucket.objects.set(tailMarkerName(clusters[0]!), new Uint8Array());
    await expectWaiting(deployment, [deployment.start()], /lacks some of them/);
  },

  "a survivor waits only once for a backup that is known to fail": async (seed) => {
    const deployment = await deployPair(withOldCluster(seed));
    const { bucket, scheduler, leader } = deployment;
    bucket.rejectedNames = /^(?!discovery)/;
    await scheduler.advance(3_000);
    deployment.crash(followerOf(deployment));
    assert.ok((await measureWaiting(deployment, 20_000)) < 3_500, "writes wait in vain");
    assert.match(leader.complaints.join(), /writes are on one disk.*uploads are failing/);
    bucket.rejectedNames = undefined;
    await expectPromiseKept(deployment, 12_000);
  },

  "a survivor promises at once, although the increments still pause after an outage": async (seed) => {
    const deployment = await deployPair({ ...withOldCluster(seed), maxRequestGapMs: 1_000 });
    deployment.bucket.rejectedNames = /\/log_/;
    await deployment.scheduler.advance(20_000);
    deployment.bucket.rejectedNames = undefined;
    deployment.crash(followerOf(deployment));
    await expectPromiseKept(deployment, 2_000);
  },

  "a backup that has lost its base and rejects uploads does not stop writes": async (seed) => {
    const deployment = await deployOnDatabase(seed);
    const { bucket, scheduler, leader } = deployment;
    for (const name of namesOf(deployment, /\/base_|\/log_/)) bucket.objects.delete(name);
    bucket.rejectedNames = /^(?!discovery)/;
    await deployment.until("it has noticed", () => leader.complaints.join().includes("has disappeared"), 120_000);
    deployment.isIdle = false;
    await scheduler.advance(6_000);
    await expectWrite(deployment, leader, 1_000);
  },

  "attempts to catch up become rare, but a replica that has had a peer since tries at once": async (seed) => {
    const deployment = await deployPair({ ...withOldCluster(seed), maxRequestGapMs: 1_000 });
    deployment.bucket.rejectedNames = /\/tail\//;
    deployment.crash(followerOf(deployment));
    assert.ok((await measureWaiting(deployment, 60_000)) < 10_000, "writes wait in vain");
    deployment.bucket.rejectedNames = undefined;
    await deployment.scaleTo(2);
    deployment.crash(followerOf(deployment));
    await expectPromiseKept(deployment, 2_000);
  },

  "a backup that becomes slow or fails while the ledger works ends the promise": async (seed) => {
    for (const fault of ["slow", "failing"]) {
      const deployment = await deploy(1, withOldCluster(seed));
      const { bucket, leader } = deployment;
      if (fault === "slow") bucket.delayOf = (_, name) => (name.startsWith("discovery/") ? 0 : 8_000);
      else bucket.rejectedNames = /^(?!discovery)/;
      assert.ok((await measureWaiting(deployment, 20_000)) < 4_500, "writes wait in vain");
      await expectWrite(deployment, leader, 1_000);
      assert.match(leader.complaints.join(), /writes are on one disk/);
      bucket.delayOf = bucket.rejectedNames = undefined;
      await expectPromiseKept(deployment, 15_000);
    }
  },

  "an outage of the whole store does not end the promise": async (seed) => {
    const deployment = await deploy(1, withOldCluster(seed));
    const { bucket, scheduler } = deployment;
    for (const outageMs of [1_500, 2_200, 2_900, 3_600]) {
      bucket.isDown = true;
      await scheduler.advance(outageMs);
      bucket.isDown = false;
      assert.equal(await measureWaiting(deployment, 3_990), 4_000, "the promise has ended");
    }
  },

  "slow listings end the promise once, although writes to the store are fast": async (seed) => {
    const deployment = await deploy(1, withOldCluster(seed));
    deployment.isIdle = true;
    deployment.bucket.delayOf = (operation) => (operation === "list" ? 2_000 : 0);
    await deployment.until("it has withdrawn", () => deployment.leader.raft()!.backedUpIndex === undefined, 20_000);
    assert.equal(await measureWaiting(deployment, 40_000), 0, "the promise flaps");
    deployment.bucket.delayOf = undefined;
    await expectPromiseKept(deployment, 15_000);
  },

  "a pair whose store is too far away for two seconds says how long a survivor needs": async (seed) => {
    for (const latencyMs of [40, 120, 400]) {
      const deployment = await deployPair({ ...withOldCluster(seed), maxRequestGapMs: 2_000 });
      const { bucket, scheduler, network, leader } = deployment;
      bucket.extraLatencyMs = latencyMs;
      await scheduler.advance(62_000);
      const [, seconds = "2"] = /less than about (\d+) seconds apart/.exec(await warningsOf(deployment, leader)) ?? [];
      assert.equal(seconds !== "2", latencyMs > 80);
      assert.equal(leader.complaints.filter((line) => line.includes("seconds apart")).length, Number(latencyMs > 80));
      network.resetOnExitRate = 0;
      deployment.crash(seed % 2 === 0 ? followerOf(deployment) : leader);
      await deployment.until("it has promised", () => isPromised(deployment), 1_000 * Number(seconds));
    }
  },
};
