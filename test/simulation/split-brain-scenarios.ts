/** Copied disks and buckets that converge late. Each scenario rejects if a guarantee is violated. */
import assert from "node:assert/strict";
import { DISK_DIRECTORY } from "../../src/testing/simulated/sim-disk.ts";
import { deploy, deployVoters, expectWrite, followerOf, split, startReady } from "./availability-scenarios.ts";
import { SimDeployment, type SimReplica } from "./discovery-deployment.ts";
import { expectRoles, expectWaiting, identityOf, withBucket } from "./discovery-scenarios.ts";
import type { Scenarios } from "./scenario-tests.ts";
import { garbleSimSector } from "../../src/testing/test/sim-files.ts";
import type { FaultyDisk } from "../../src/testing/test/faulty-disk.ts";

/** Starts a replica on the disk, and waits until it has set the member's files aside and joined as another. */
async function expectNewMember(deployment: SimDeployment, disk: FaultyDisk, { engine }: SimReplica): Promise<SimReplica> {
  const replica = deployment.start({ disk });
  await deployment.until(`${replica.name} is ready`, () => replica.engine !== undefined, 20_000);
  await deployment.scheduler.advance(1_000);
  await deployment.settle();
  assert.notEqual(replica.engine!.memberId, engine!.memberId, "a twin is running");
  assert.ok(disk.fileSystem.exists(`${DISK_DIRECTORY}/abandoned-${engine!.memberId}/identity`), "the files were not kept");
  return replica;
}

async function restartLosers(deployment: SimDeployment, losers: readonly SimReplica[]): Promise<void> {
  for (const loser of losers) deployment.stop(loser);
  await deployment.until("the losers have stopped", () => losers.every(({ process }) => !process.alive), 30_000);
  for (const loser of losers) await expectNewMember(deployment, loser.disk, loser);
}

/** Makes the next replica to start unable to reach these. */
function hideFromNext({ network, replicas }: SimDeployment, hidden: readonly SimReplica[]): void {
  for (const { name } of hidden) network.partition([name, `r${replicas.length + 1}`], []);
}

/** A copy that is made just after a heartbeat has everything that the bucket knows of. */
async function copyFresh(deployment: SimDeployment, original: SimReplica): Promise<FaultyDisk> {
  const list = (): string => [...deployment.bucket.objects.keys()].findLast((name) => name.includes("/heartbeats/"))!;
  const last = list();
  await deployment.until("there is a new heartbeat", () => list() !== last);
  return deployment.copyDisk(original);
}

const TWINS: Scenarios = {
  /** @guarantee copied-disks */
  "a copy of a running replica joins as a new member": async (seed) => {
    for (const [count, discovery] of [
      [1, "bucket"],
      [2, "bucket"],
      [3, "bucket"],
      [1, "dns"],
    ] as const) {
      const deployment = await deployVoters(count, { seed, discovery, hasBackup: discovery === "bucket" });
      for (const original of deployment.running) {
        await expectNewMember(deployment, deployment.copyDisk(original), original);
        await deployment.scheduler.advance(11_000);
        await expectWrite(deployment, original, 1_000);
      }
    }
  },

  "a copy of a stopped replica joins as a new member once the original has restarted elsewhere": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    const [stopped] = deployment.running;
    deployment.isIdle = true;
    deployment.crash(stopped!);
    const disk = deployment.copyDisk(stopped!);
    // No heartbeat shows that the original has gone on.
    deployment.bucket.maxObjectBytes = 50;
    await startReady(deployment, { disk: stopped!.disk });
    deployment.isIdle = false;
    await expectNewMember(deployment, disk, stopped!);
  },

  /** @guarantee copied-disks */
  "of several copies that start together, one continues the member": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    const [stopped] = deployment.running;
    deployment.crash(stopped!);
    deployment.bucket.failureRate = seed % 2 === 0 ? 0.1 : 0;
    for (let count = 0; count < 3; count++) deployment.start({ disk: deployment.copyDisk(stopped!) });
    await deployment.settle();
    assert.equal(deployment.running.filter(({ engine }) => engine!.memberId === stopped!.engine!.memberId).length, 1);
  },

  /** @guarantee copied-disks */
  "a copy that is older than a heartbeat waits, even if the original is unreachable or gone": async (seed) => {
    for (const count of [1, 2]) {
      const deployment = await deployVoters(count, withBucket(seed));
      const original = deployment.running.at(-1)!;
      const disk = deployment.copyDisk(original);
      await deployment.scheduler.advance(11_000);
      const running = deployment.running;
      for (const replica of running) deployment.crash(replica);
      const copy = deployment.start({ disk });
      await expectWaiting(deployment, [copy], /is a copy of member .* whose log has reached entry .* abandonCluster/);
      assert.match(copy.warnings.join(), /waiting for a cluster: .* abandonCluster/);
      assert.equal(identityOf(copy)!.memberId, original.engine!.memberId, "the only data that is left was set aside");
      for (const replica of running) deployment.start({ disk: replica.disk, name: replica.name });
      await deployment.settle();
    }
  },

  "a fresh copy that cannot reach the only replica takes its place, and that one stops": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    const [original] = deployment.running;
    deployment.competeForLock(original!, { ttlMs: 60_000, holdMs: 600_000 });
    const disk = await copyFresh(deployment, original!);
    deployment.allowSplit();
    hideFromNext(deployment, [original!]);
    await startReady(deployment, { disk });
    const losers = await deployment.endSplit();
    await deployment.scheduler.advance(2_000);
    assert.deepEqual(losers, [original], "two clusters");
    deployment.network.heal();
    await restartLosers(deployment, losers);
    // The backup must follow the side that has continued.
    for (const count of [0, 1]) await deployment.scaleTo(count);
  },

  /** @guarantee copied-disks */
  "a fresh copy that cannot reach its original takes nothing from a pair": async (seed) => {
    for (const reachesPeer of [true, false]) {
      for (const isLeader of [true, false]) {
        const deployment = await deployVoters(2, { ...withBucket(seed), maxRequestGapMs: 200 });
        const [original, peer] = isLeader
          ? [deployment.leader, followerOf(deployment)]
          : [followerOf(deployment), deployment.leader];
        const disk = await copyFresh(deployment, original);
        // The original has just read the bucket, so it notices as late as possible.
        await deployment.scheduler.advance(1_000);
        hideFromNext(deployment, reachesPeer ? [original] : [original, peer]);
        deployment.start({ disk });
        await deployment.scheduler.advance(25_000);
        await expectWrite(deployment, peer, 1_000);
        // If the peer has not rejected the copy, that has taken the original's place.
        assert.equal(original.engine!.health().live, reachesPeer, "a twin is running");
        deployment.network.heal();
        await (reachesPeer ? deployment.settle() : restartLosers(deployment, [original]));
      }
    }
  },

  /** @guarantee copied-disks */
  "an old copy of a member that has left never leads": async (seed) => {
    for (const count of [1, 2]) {
      const deployment = await deployVoters(count, withBucket(seed));
      const original = count === 1 ? deployment.leader : followerOf(deployment);
      // The next regular heartbeat is later than the start of the copy.
      const disk = await copyFresh(deployment, original);
      await startReady(deployment);
      deployment.stop(original);
      await deployment.until("the original has left", () => !original.process.alive);
      await deployment.scheduler.advance(500);
      hideFromNext(deployment, deployment.running);
      const copy = deployment.start({ disk });
      await deployment.scheduler.advance(20_000);
      assert.equal(copy.engine, undefined, "a twin is running");
      deployment.network.heal();
      await deployment.settle();
    }
  },

  /** @guarantee copied-disks */
  "a new leader remembers how much a member has that is down": async (seed) => {
    const deployment = await deployVoters(3, withBucket(seed));
    const [leader, original] = [deployment.leader, followerOf(deployment)];
    const disk = deployment.copyDisk(original);
    await deployment.scheduler.advance(11_000);
    for (const replica of [original, leader]) deployment.crash(replica);
    await startReady(deployment, { disk: leader.disk, name: leader.name });
    await deployment.scheduler.advance(1_000);
    await expectNewMember(deployment, disk, original);
  },

  /** @guarantee copied-disks */
  "a copy that the peers reject does not stop its original": async (seed) => {
    const deployment = await deployVoters(2, withBucket(seed));
    const originals = deployment.running;
    await copyFresh(deployment, originals[0]!);
    for (const [original, disk] of originals.map((each) => [each, deployment.copyDisk(each)] as const)) {
      hideFromNext(deployment, [original]);
      deployment.start({ disk });
    }
    await deployment.scheduler.advance(20_000);
    deployment.network.heal();
    for (const original of originals) await expectWrite(deployment, original, 5_000);
    await deployment.settle();
  },

  /** @guarantee copied-disks */
  "a replica that has replaced its damaged files notices its copy": async (seed) => {
    const deployment = await deployVoters(2, withBucket(seed));
    const damaged = followerOf(deployment);
    deployment.crash(damaged);
    const { fileSystem } = damaged.disk;
    for (const path of fileSystem.paths()) if (/\d{12}\.log$/.test(path)) garbleSimSector(fileSystem, path, 20);
    const original = await startReady(deployment, { disk: damaged.disk, name: damaged.name });
    await deployment.scheduler.advance(15_000);
    const disk = await copyFresh(deployment, original);
    hideFromNext(deployment, deployment.running);
    deployment.start({ disk });
    await deployment.scheduler.advance(15_000);
    assert.ok(!original.engine!.health().live, "a twin is running");
  },

  /** @guarantee copied-disks */
  "of two leaders that no other check has noticed, one stops within a minute": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    const [original] = deployment.running;
    const disk = await copyFresh(deployment, original!);
    // It cannot record its run.
    disk.fileSystem.limit(0);
    deployment.allowSplit();
    hideFromNext(deployment, [original!]);
    await startReady(deployment, { disk });
    disk.fileSystem.limit(undefined);
    await deployment.scheduler.advance(45_000);
    assert.equal((await deployment.endSplit()).length, 1, "two clusters");
    await deployment.scheduler.advance(2_000);
  },

  "without a bucket, the peers reject a copy that cannot reach its original": async (seed) => {
    const deployment = await deployVoters(3, { seed, discovery: "dns", hasBackup: false });
    for (const original of deployment.running) {
      hideFromNext(deployment, [original]);
      const copy = deployment.start({ disk: deployment.copyDisk(original) });
      await deployment.scheduler.advance(8_000);
      assert.notEqual(identityOf(copy)!.memberId, original.engine!.memberId, "a twin is running");
      deployment.network.heal();
      await deployment.settle();
    }
  },

  /** @guarantee copied-disks */
  "a restart that crashes at any request is not taken for a copy": async (seed) => {
    const deployment = await deploy(1, withBucket(seed, false));
    let [replica] = deployment.running as [SimReplica];
    const { memberId } = replica.engine!;
    Object.assign(deployment.bucket, { lateRate: 0.2, lateMs: [0, 3_000] });
    for (let requests = 1; requests < 40; requests++) {
      deployment.crash(replica);
      replica = deployment.start({ disk: replica.disk });
      replica.requestsLeft = requests % 14;
      await deployment.scheduler.advance(1_000);
    }
    deployment.crash(replica);
    replica = deployment.start({ disk: replica.disk });
    await deployment.settle();
    await deployment.scheduler.advance(15_000);
    await expectWrite(deployment, replica, 1_000);
    assert.equal(replica.engine!.memberId, memberId);
  },
};

/** Partitions a pair whose replicas are in two regions, until both have won. */
async function winTwice(deployment: SimDeployment, remote: readonly SimReplica[]): Promise<void> {
  const names = deployment.running.map(({ name }) => name);
  const inside = remote.map(({ name }) => name);
  deployment.allowSplit();
  deployment.bucket.diverge((process) => inside.includes(process.machine.name));
  deployment.network.partition(names, [inside, names.filter((name) => !inside.includes(name))]);
  await deployment.scheduler.advance(5_000);
  for (const replica of deployment.running) await expectWrite(deployment, replica, 2_000);
}

const REGIONS: Scenarios = {
  /** @guarantee discovery */
  "of two clusters that a regional bucket has admitted, one stops and joins the other": async (seed) => {
    const deployment = new SimDeployment(withBucket(seed));
    deployment.allowSplit();
    deployment.bucket.diverge(({ machine }) => machine.name === "r2");
    for (let count = 0; count < 2; count++) deployment.start();
    await deployment.scheduler.advance(deployment.random.between(2_000, 30_000));
    assert.equal(deployment.clusters.length, 2);
    deployment.bucket.converge();
    await restartLosers(deployment, await deployment.endSplit());
    await expectRoles(deployment, 2, 0);
    for (const count of [0, 1]) await deployment.scaleTo(count);
  },

  /** @guarantee discovery */
  "of two winners that a regional bucket has named, one stops, whenever the partition ends": async (seed) => {
    for (const keeps of ["first", "last"] as const) {
      for (const connectedMs of [undefined, 0, 20_000]) {
        const deployment = await deployVoters(2, { ...withBucket(seed), maxRequestGapMs: 300 });
        await winTwice(deployment, [followerOf(deployment)]);
        if (connectedMs !== undefined) deployment.network.heal();
        await deployment.scheduler.advance(connectedMs ?? 0);
        deployment.bucket.converge(keeps);
        const losers = await deployment.endSplit();
        await deployment.scheduler.advance(2_000);
        assert.equal(losers.length, 1, "two clusters");
        deployment.network.heal();
        await restartLosers(deployment, losers);
        for (const count of [0, 1]) await deployment.scaleTo(count);
      }
    }
  },

  /** @guarantee discovery */
  "the bucket decides between two winners that meet, and not their terms": async (seed) => {
    for (const keeps of ["first", "last"] as const) {
      const deployment = await deployVoters(2, { ...withBucket(seed), maxRequestGapMs: 300 });
      const follower = followerOf(deployment);
      await winTwice(deployment, [follower]);
      // A restart raises its term.
      deployment.isIdle = true;
      await deployment.scheduler.advance(1_000);
      deployment.crash(follower);
      await startReady(deployment, { disk: follower.disk, name: follower.name });
      deployment.network.heal();
      await deployment.scheduler.advance(3_000);
      deployment.bucket.converge(keeps);
      const losers = await deployment.endSplit();
      assert.equal(losers.length, 1, "not exactly one replica has stopped");
      await restartLosers(deployment, losers);
    }
  },

  /** @guarantee discovery */
  "a replica that has followed a false winner stops too, also without that winner and after a restart": async (seed) => {
    for (const restarts of [false, true]) {
      const deployment = await deployVoters(2, { ...withBucket(seed, false), maxRequestGapMs: 300 });
      const [winner, loser] = [deployment.leader, followerOf(deployment)];
      deployment.isIdle = true;
      await deployment.scheduler.advance(500);
      deployment.allowSplit();
      deployment.bucket.diverge((process) => process !== winner.process);
      deployment.bucket.cutOff.add(winner.process);
      deployment.network.partition([winner.name, loser.name, "r3"], [[loser.name, "r3"]]);
      await deployment.scheduler.advance(3_000);
      deployment.bucket.cutOff.clear();
      await deployment.scheduler.advance(3_000);
      let follower = await startReady(deployment);
      deployment.crash(loser);
      await deployment.scheduler.advance(1_000);
      assert.ok(follower.engine!.isLeader() && winner.engine!.isLeader());
      if (restarts) deployment.crash(follower);
      deployment.bucket.converge("last");
      if (restarts) follower = deployment.start({ disk: follower.disk, name: follower.name });
      const losers = await deployment.endSplit();
      assert.ok(restarts ? follower.engine === undefined : losers.includes(follower), "two clusters");
      deployment.isIdle = false;
      deployment.network.heal();
      await restartLosers(deployment, losers);
      await deployment.settle();
    }
  },

  /** @guarantee discovery */
  "a cluster whose emptied bucket was claimed again stops, and gives up nothing without an operator": async (seed) => {
    const deployment = await deploy(1, withBucket(seed, false));
    const [original] = deployment.running;
    deployment.isIdle = true;
    await deployment.scheduler.advance(601_000);
    deployment.allowSplit();
    deployment.bucket.objects.clear();
    await startReady(deployment, {});
    await deployment.until("the old cluster has stopped", () => !original!.engine!.health().live, 15_000);
    deployment.crash(original!);
    await expectWaiting(deployment, [deployment.start({ disk: original!.disk })], /has no record of it/);
  },

  /** @guarantee discovery */
  "a replica with another copy of the bucket does not take over": async (seed) => {
    const deployment = await deployVoters(2, withBucket(seed, false));
    const moved = followerOf(deployment);
    deployment.crash(moved);
    const [leader] = deployment.running;
    deployment.bucket.diverge((process) => process !== leader!.process);
    const replica = await startReady(deployment, { disk: moved.disk, name: moved.name });
    await deployment.scheduler.advance(45_000);
    assert.match(replica.logs.join("\n"), /heartbeats do not appear/);
    split(deployment);
    await deployment.scheduler.advance(10_000);
    await expectWrite(deployment, leader!, 1_000);
  },

  "a win is forgotten once its loser votes again": async (seed) => {
    const deployment = await deployVoters(2, withBucket(seed, false));
    split(deployment);
    await deployment.scheduler.advance(5_000);
    assert.equal(deployment.leader.raft()!.wins.length, 1);
    deployment.network.heal();
    await deployment.settle();
    for (const { raft } of deployment.running) assert.deepEqual(raft()!.wins, []);
  },
};

export const SCENARIOS: Scenarios = { ...TWINS, ...REGIONS };
