/** Crashes, bad rollouts and pairs, none of which may need an operator. Each scenario rejects if a guarantee is violated. */
import assert from "node:assert/strict";
import { MEMBERS_MAX } from "../../src/core/limits.ts";
import { DISK_DIRECTORY } from "../../src/testing/simulated/sim-disk.ts";
import type { DeploymentOptions, SimDeployment, SimReplica } from "./discovery-deployment.ts";
import { deploy as deployAnywhere, expectRoles, expectWaiting, withBucket } from "./discovery-scenarios.ts";
import type { Scenarios } from "./scenario-tests.ts";
import { STALLED_VOTER_BACKOFF_MS_MAX } from "../../src/node/limits.ts";

/** A crash kills only the process, so its address refuses connections. */
export async function deploy(count: number, options: DeploymentOptions): Promise<SimDeployment> {
  const deployment = await deployAnywhere(count, options);
  deployment.network.resetOnExitRate = 1;
  return deployment;
}

/** Waits until all of the replicas vote. */
export async function deployVoters(count: number, options: DeploymentOptions): Promise<SimDeployment> {
  const deployment = await deploy(count, options);
  await expectRoles(deployment, count, 0);
  await deployment.scheduler.advance(deployment.random.between(1_000, 3_000));
  return deployment;
}

function withRecovery(seed: number): DeploymentOptions {
  return { ...withBucket(seed), ifQuorumLost: "recover" };
}

export function followerOf(deployment: SimDeployment): SimReplica {
  return deployment.running.find((replica) => replica !== deployment.leader)!;
}

/** Resolves with the result of a call, in virtual time. */
export async function call<T>(deployment: SimDeployment, { process }: SimReplica, request: () => Promise<T>): Promise<T> {
  let result: Promise<T> | undefined;
  process.deliver(() => {
    const pending = request();
    void Promise.allSettled([pending]).then(() => (result = pending));
  });
  await deployment.until("the call returns", () => result !== undefined);
  return result!;
}

export async function warningsOf(deployment: SimDeployment, replica: SimReplica): Promise<string> {
  return (await call(deployment, replica, () => replica.engine!.maintenance.status())).warnings.join("\n");
}

export async function expectWrite(deployment: SimDeployment, replica: SimReplica, withinMs: number): Promise<void> {
  const { now } = deployment.scheduler;
  await deployment.until(`${replica.name} writes`, () => replica.wroteAt >= now, withinMs);
}

export async function startReady(
  deployment: SimDeployment,
  options?: Parameters<SimDeployment["start"]>[0],
): Promise<SimReplica> {
  const replica = deployment.start(options);
  await deployment.until(`${replica.name} is ready`, () => replica.engine !== undefined, 3_000);
  return replica;
}

/** Cuts the replicas off from all others, including later ones, and from the bucket. */
export function isolate(deployment: SimDeployment, replicas: readonly SimReplica[]): void {
  const all = Array.from({ length: deployment.replicas.length + 10 }, (_, at) => `r${at + 1}`);
  const names = replicas.map(({ name }) => name);
  deployment.network.partition(all, [names, all.filter((name) => !names.includes(name))]);
  for (const { process } of replicas) deployment.bucket.cutOff.add(process);
}

export function split(deployment: SimDeployment): void {
  const names = deployment.running.map(({ name }) => name);
  deployment.network.partition(names, []);
}

const QUORUM: Scenarios = {
  /** @guarantee pairs */
  "a new leader does not leave the quorum to voters that it has never heard from": async (seed) => {
    const deployment = await deployVoters(5, { ...withBucket(seed, false), maxRequestGapMs: 600 });
    for (const { process } of [deployment.leader, followerOf(deployment)]) process.pause();
    const others = deployment.running.filter(({ process }) => !process.isPaused);
    const findLeader = (): SimReplica | undefined => others.find(({ raft }) => raft()!.role === "leader" && raft()!.ready);
    await deployment.until("there is a new leader", () => findLeader() !== undefined);
    const leader = findLeader()!;
    const crashed = others.filter((replica) => replica !== leader);
    for (const replica of crashed) deployment.crash(replica);
    await deployment.scheduler.advance(2_000);
    for (const { disk, name } of crashed) deployment.start({ disk, name });
    await expectWrite(deployment, leader, 20_000);
  },

  "replicas that never close are replaced one at a time, each as soon as the last is ready": async (seed) => {
    for (const options of [withBucket(seed), { seed, discovery: "dns", hasBackup: false } as const]) {
      const deployment = await deployVoters(3, options);
      for (let old = 0; old < 6; old++) {
        await startReady(deployment);
        deployment.crash(deployment.replicas[old]!);
        await deployment.scheduler.advance(1_000);
      }
      await deployment.settle();
      assert.equal(deployment.clusters.length, 1);
    }
  },

  "a silent voter loses its vote within ten election timeouts, and does not take it back": async (seed) => {
    const deployment = await deployVoters(3, withBucket(seed));
    const learner = await startReady(deployment);
    const silent = deployment.random.shuffle(deployment.running.slice(0, 3))[0]!;
    silent.process.pause();
    await deployment.until(
      "the learner votes",
      () => learner.logs.some((line) => line.includes(`${learner.name} voter`)),
      10_000,
    );
    silent.process.resume();
    await deployment.scheduler.advance(15_000);
    assert.ok(!(await expectRoles(deployment, 3, 1)).includes(silent.name));
  },

  "a voter that returns after replaceAfterMs gets its vote back, and keeps it": async (seed) => {
    const deployment = await deployVoters(3, { ...withBucket(seed, false), maxRequestGapMs: 600 });
    const { leader } = deployment;
    const lost = followerOf(deployment);
    deployment.crash(lost);
    await deployment.scheduler.advance(deployment.random.between(7_000, 8_000));
    const loggedBefore = leader.logs.length;
    await startReady(deployment, { disk: lost.disk, name: lost.name });
    await deployment.scheduler.advance(2_000);
    assert.doesNotMatch(leader.logs.slice(loggedBefore).join("\n"), /demoting/, "it was demoted again");
    assert.equal(leader.raft()!.configuration.incoming.length, 3);
  },

  /** @guarantee pairs */
  "newcomers of a bad version do not take down the healthy replica": async (seed) => {
    // Within one release, only the probation protects the old replica.
    const deployment = await deploy(1, { ...withBucket(seed), ...(seed % 2 === 1 && { release: "only" }) });
    const [old] = deployment.running;
    for (let round = 0; round < 4; round++) {
      const bad = [await startReady(deployment), await startReady(deployment)];
      await deployment.scheduler.advance(deployment.random.between(500, 8_000));
      const warnings = await warningsOf(deployment, old!);
      for (const replica of bad) deployment.crash(replica);
      await expectWrite(deployment, old!, 1_000);
      assert.match(warnings, new RegExp(`learner ${bad[1]!.name} is on probation`));
    }
  },

  "newcomers in other zones do not take votes during their probation": async (seed) => {
    const deployment = await deploy(0, { ...withBucket(seed, false), maxRequestGapMs: 600 });
    const [old] = [1, 2].map(() => deployment.start({ zone: "a" }));
    await expectRoles(deployment, 2, 0);
    const bad = [await startReady(deployment, { zone: "b" }), await startReady(deployment, { zone: "c" })];
    await deployment.scheduler.advance(8_000);
    for (const replica of bad) deployment.crash(replica);
    await expectWrite(deployment, old!, 3_000);
  },

  "a learner in another zone takes no vote while its disk is full": async (seed) => {
    const deployment = await deploy(0, { ...withBucket(seed, false), maxRequestGapMs: 300, release: "only" });
    for (let count = 0; count < 3; count++) deployment.start({ zone: "a" });
    await expectRoles(deployment, 3, 0);
    const { leader } = deployment;
    const full = await startReady(deployment, { zone: "b" });
    const isVoter = (): boolean => deployment.leader.raft()!.configuration.incoming.includes(full.engine!.memberId);
    full.disk.fileSystem.limit(0);
    for (let count = 0; count < 30; count++)
      await call(deployment, leader, () => leader.engine!.put("large", "x".repeat(10_000)).catch(() => {}));
    await deployment.scheduler.advance(15_000);
    assert.ok(!isVoter(), "a learner with a full disk was promoted");
    full.disk.fileSystem.limit(undefined);
    await deployment.until("it votes once it has space", isVoter);
  },

  "a replacement skips probation, but a crash loop does so only once": async (seed) => {
    const deployment = await deployVoters(3, withBucket(seed));
    const survivor = deployment.leader;
    deployment.crash(followerOf(deployment));
    const promoted: boolean[] = [];
    for (let round = 0; round < 3; round++) {
      await deployment.scheduler.advance(2_000);
      const replica = await startReady(deployment);
      await deployment.scheduler.advance(1_000);
      promoted.push(replica.logs.some((line) => line.includes(`${replica.name} voter`)));
      deployment.crash(replica);
      await expectWrite(deployment, survivor, 1_000);
    }
    assert.deepEqual(promoted, [true, false, false], "the wrong replicas were promoted");
  },

  "a crash loop neither hides the leader nor fills the cluster": async (seed) => {
    const deployment = await deploy(1, { ...withBucket(seed, false), maxRequestGapMs: 2_000 });
    for (let round = 0; round < MEMBERS_MAX + 5; round++) {
      const replica = await startReady(deployment, { name: `a${round}` });
      await deployment.scheduler.advance(200);
      deployment.crash(replica);
    }
    await deployment.settle();
  },

  "replicas that share a name all join, also after a restart": async (seed) => {
    const deployment = await deploy(0, withBucket(seed));
    const replicas = [1, 2, 3].map(() => deployment.start({ memberName: "app" }));
    await deployment.settle();
    assert.equal(new Set(await expectRoles(deployment, 3, 0)).size, 3);
    const renamed = replicas.find(({ engine, raft }) =>
      raft()!.configuration.members.some(({ id, name }) => id === engine!.memberId && name !== "app"),
    )!;
    assert.match(renamed.engine!.name, /^app-/);
    deployment.crash(renamed);
    await startReady(deployment, { memberName: "app", disk: renamed.disk, name: renamed.name });
    await expectRoles(deployment, 3, 0);
  },

  "abandonCluster has no effect while the bucket shows a leader": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    const added = deployment.start({ abandonCluster: deployment.clusters[0] });
    split(deployment);
    await expectHealthyCluster(deployment, added);
  },

  "abandonCluster has no effect while a peer shows a leader": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    const [old] = deployment.running;
    deployment.bucket.cutOff.add(old!.process);
    // Its requests get responses, but it cannot join.
    deployment.dropsJoinRequests = true;
    await expectHealthyCluster(deployment, deployment.start({ abandonCluster: deployment.clusters[0] }));
  },

  "abandonCluster has no effect at the end of a bucket outage": async (seed) => {
    const deployment = await deploy(1, { ...withBucket(seed, false), maxRequestGapMs: 600 });
    const added = deployment.start({ abandonCluster: deployment.clusters[0] });
    split(deployment);
    await deployment.scheduler.advance(5_000);
    deployment.bucket.isDown = true;
    await deployment.scheduler.advance(40_000);
    // The leader gets through a little later than the other replica.
    deployment.bucket.isDown = false;
    deployment.bucket.cutOff.add(deployment.leader.process);
    await deployment.scheduler.advance(3_000);
    deployment.bucket.cutOff.clear();
    await expectWaiting(deployment, [added], /is running with a quorum/);
  },

  "a leaderless survivor does not block abandonCluster": async (seed) => {
    const deployment = await deployVoters(3, withBucket(seed));
    const [voter, ...others] = deployment.running;
    const survivors = [voter!, await startReady(deployment, { role: "learner" })];
    for (const replica of others) deployment.crash(replica);
    deployment.start({ abandonCluster: deployment.clusters[0] });
    await deployment.untilDismissed(survivors, deployment.clusters[0]!);
    await deployment.settle();
    assert.equal(deployment.clusters.length, 2);
  },
};

async function expectHealthyCluster(deployment: SimDeployment, waiting: SimReplica): Promise<void> {
  await deployment.scheduler.advance(60_000);
  await expectWaiting(deployment, [waiting], /is running with a quorum/);
  assert.doesNotMatch(waiting.logs.join("\n"), /abandonCluster/, "harmful advice");
  await expectWrite(deployment, deployment.running[0]!, 1_000);
}

const PAIRS: Scenarios = {
  "either of two replicas may be killed as soon as both are ready, in any order": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    let [survivor] = deployment.running as [SimReplica];
    let start: Parameters<SimDeployment["start"]>[0];
    // Killing a newcomer, and then the survivor after its return, must not count as a crash loop.
    for (const [round, victim] of ["old", "new", "old", "new", "new", "old", "old"].entries()) {
      const added = deployment.start(start);
      await deployment.scheduler.run(() => added.engine !== undefined);
      const lost = victim === "old" ? survivor : added;
      if (victim === "old") survivor = added;
      deployment.crash(lost);
      await expectWrite(deployment, survivor, 1_000);
      start = (seed + round) % 2 === 0 ? { disk: lost.disk } : undefined;
    }
    await deployment.settle();
    assert.equal(deployment.clusters.length, 1);
  },

  "a second replica that cannot get a vote serves as a learner": async (seed) => {
    const deployment = await deploy(1, withBucket(seed, false));
    deployment.bucket.cutOff.add(deployment.leader.process);
    await deployment.scheduler.advance(60_000);
    const added = deployment.start();
    await expectWrite(deployment, added, 5_000);
    await expectRoles(deployment, 1, 1);
  },

  "a replica logs neither the memberships that it replays nor its own departure as a problem": async (seed) => {
    const deployment = await deployVoters(2, withBucket(seed));
    const lost = followerOf(deployment);
    deployment.crash(lost);
    await deployment.scheduler.advance(2_000);
    const added = await startReady(deployment);
    assert.doesNotMatch(added.logs.join("\n"), new RegExp(`${lost.name} voter`));
    deployment.stop(added);
    await deployment.settle();
    assert.doesNotMatch(added.logs.join("\n"), /state removed/);
  },

  /** @guarantee pairs */
  "a pair survives the loss of either replica, with the survivor's lock and watch": async (seed) => {
    for (const role of ["leader", "follower"]) {
      const deployment = await deployVoters(2, withBucket(seed));
      const [lost, survivor] =
        role === "leader" ? [deployment.leader, followerOf(deployment)] : [followerOf(deployment), deployment.leader];
      const engine = survivor.engine!;
      const lock = await call(deployment, survivor, () => engine.lock("locks/held"));
      const watched = new Set<string>();
      const watch = async (): Promise<void> => {
        for await (const batch of engine.watch({ prefix: "k/" }, { fromRevision: 1 }))
          for (const event of batch.kind === "events" ? batch.events : []) if (event.kind === "put") watched.add(event.kv.key);
      };
      survivor.process.deliver(() => void watch());
      assert.doesNotMatch(await warningsOf(deployment, survivor), /no failure is tolerated/);
      deployment.crash(lost);
      const { now } = deployment.scheduler;
      await call(deployment, survivor, () => engine.put("pending", ""));
      assert.ok(deployment.scheduler.now - now < 500, `the failover took ${deployment.scheduler.now - now} ms`);
      await deployment.scheduler.advance(15_000);
      assert.match(await warningsOf(deployment, survivor), /writes are on one disk only/);
      assert.match(await call(deployment, survivor, () => engine.metrics()), /^d_engine_write_copies 1$/m);
      const acknowledged = [...deployment.acknowledged.keys()];
      await deployment.settle();
      assert.ok(!lock.signal.aborted && acknowledged.every((key) => watched.has(key)));
      // The loser returns with entries that the winner lacks, and then it is the winner's turn to fail.
      const returned = await startReady(deployment, { disk: lost.disk });
      await expectRoles(deployment, 2, 0);
      await deployment.scheduler.advance(100);
      deployment.crash(survivor);
      await expectWrite(deployment, returned, 1_000);
      await deployment.settle();
    }
  },

  "a pair survives the loss of the bucket, and a replica can leave without it": async (seed) => {
    const deployment = await deployVoters(2, withBucket(seed, false));
    const [first, second] = deployment.running;
    deployment.bucket.isDown = true;
    await deployment.scheduler.advance(60_000);
    assert.match(await warningsOf(deployment, first!), /no failure is tolerated[^]*the discovery bucket is failing/);
    deployment.stop(second!);
    await deployment.settle();
    await expectWrite(deployment, first!, 1_000);
  },

  /** @guarantee pairs */
  "only one side of a partitioned pair serves": async (seed) => {
    const deployment = await deployVoters(2, withBucket(seed));
    deployment.bucket.failureRate = seed % 2 === 0 ? 0.1 : 0;
    for (let round = 0; round < 3; round++) {
      split(deployment);
      await deployment.scheduler.advance(20_000);
      assert.equal(deployment.running.filter(({ wroteAt }) => wroteAt > deployment.scheduler.now - 2_000).length, 1);
      deployment.network.heal();
      await deployment.settle();
      await expectRoles(deployment, 2, 0);
    }
  },

  "a pair's winner honors the old leader's lease": async (seed) => {
    const deployment = await deployVoters(2, { ...withBucket(seed), maxRequestGapMs: 12 });
    const { leader } = deployment;
    deployment.bucket.maxLatencyMs = 2;
    deployment.bucket.cutOff.add(leader.process);
    split(deployment);
    // Both connections are refused at once, although the leader is running.
    for (const { name: from } of deployment.running)
      for (const { name: to } of deployment.running) deployment.network.reset(from, to);
    await expectWrite(deployment, followerOf(deployment), 2_000);
    await deployment.scheduler.advance(500);
  },

  "a request that fails after its retry has succeeded leaves no lasting problem": async (seed) => {
    const deployment = await deployVoters(2, { ...withBucket(seed, false), maxRequestGapMs: 600 });
    const { bucket, scheduler, leader } = deployment;
    Object.assign(bucket, { stall: () => "before", stallTimeoutMs: 10_000 });
    deployment.crash(followerOf(deployment));
    await scheduler.advance(500);
    bucket.stall = undefined;
    await scheduler.advance(30_000);
    assert.doesNotMatch(await warningsOf(deployment, leader), /bucket is failing/);
  },

  "a bucket that never responds does not accumulate requests": async (seed) => {
    const deployment = await deploy(1, { ...withBucket(seed, false), maxRequestGapMs: 5_000 });
    const { bucket, scheduler } = deployment;
    bucket.stall = () => "before";
    await scheduler.advance(60_000);
    assert.match(await warningsOf(deployment, deployment.leader), /bucket is failing/);
    bucket.requests.length = 0;
    await scheduler.advance(20_000);
    assert.ok(!bucket.requests.includes("list"));
  },

  "a replica that returns without its disk is not told that a pair has lost its quorum": async (seed) => {
    const deployment = await deployVoters(2, { ...withBucket(seed, false), maxRequestGapMs: 600 });
    const [lost, survivor] = [deployment.leader, followerOf(deployment)];
    deployment.bucket.cutOff.add(survivor.process);
    deployment.crash(lost);
    deployment.start({ name: lost.name });
    await deployment.scheduler.advance(4_000);
    deployment.bucket.cutOff.clear();
    await deployment.settle();
    assert.doesNotMatch(deployment.running.flatMap(({ logs }) => logs).join("\n"), /d-engine recover/, "harmful advice");
  },

  "a pair waits for its winner, because only that disk has the last writes": async (seed) => {
    const deployment = await deployVoters(2, withBucket(seed));
    const [loser, winner] = deployment.running;
    deployment.crash(loser!);
    await deployment.scheduler.advance(3_000);
    deployment.crash(winner!);
    await expectWaiting(deployment, [deployment.start({ disk: loser!.disk })], /has no reachable leader/);
    deployment.start({ disk: winner!.disk });
    await deployment.settle();
  },

  "an emptied bucket does not elect a second winner, even once the cluster is recorded again": async (seed) => {
    const deployment = await deployVoters(2, withBucket(seed, false));
    const [loser, winner] = deployment.running;
    isolate(deployment, [loser!]);
    await expectWrite(deployment, winner!, 5_000);
    deployment.bucket.objects.clear();
    deployment.bucket.cutOff.clear();
    await deployment.scheduler.advance(15_000);
    deployment.crash(winner!);
    await deployment.scheduler.advance(1_000);
    const restarted = deployment.start({ disk: winner!.disk, name: winner!.name, abandonCluster: deployment.clusters[0] });
    deployment.forgetAbandonment();
    await deployment.until("the winner is back", () => restarted.engine !== undefined);
    await deployment.scheduler.advance(25_000);
    deployment.network.heal();
    await deployment.settle();
  },

  "three voters of which one stays dead become a pair": async (seed) => {
    const deployment = await deployVoters(3, withBucket(seed));
    const [first, second, last] = deployment.random.shuffle(deployment.running);
    deployment.crash(first!);
    await deployment.scheduler.advance(1_000);
    deployment.crash(second!);
    await expectWrite(deployment, last!, 1_000);
    await deployment.settle();
  },

  /** @guarantee pairs */
  "a pair survives the loss of either replica at every moment of a membership change": async (seed) => {
    for (let delayMs = 0; delayMs < 8; delayMs++) {
      for (const role of ["leader", "follower"]) {
        const deployment = await deployVoters(2, { ...withBucket(seed * 100 + delayMs, false), maxRequestGapMs: 600 });
        const lost = role === "leader" ? deployment.leader : followerOf(deployment);
        const { leader } = deployment;
        await startReady(deployment);
        await deployment.scheduler.run(() => leader.raft()!.configuration.outgoing.length > 0);
        await deployment.scheduler.advance(delayMs);
        deployment.crash(lost);
        await deployment.settle();
      }
    }
  },

  "a partition during a membership change leaves one side serving": async (seed) => {
    const deployment = await deployVoters(2, { ...withBucket(seed, false), release: "only" });
    const [leader, follower] = [deployment.leader, followerOf(deployment)];
    const added = await startReady(deployment);
    // The follower acknowledges the joint configuration, and never learns that the others have left it.
    const isAcknowledged = (): boolean =>
      leader.raft()!.configuration.incoming.length === 3 && leader.raft()!.configuration.outgoing.length === 0;
    deployment.network.setLinkFaults(leader.name, follower.name, {
      ...deployment.network.linkFaults(leader.name, follower.name),
      delayMinMs: 5,
      delayMaxMs: 5,
    });
    await deployment.scheduler.run(isAcknowledged);
    deployment.network.partition([leader.name, follower.name, added.name], [[leader.name, added.name]]);
    await deployment.scheduler.advance(10_000);
    assert.ok(leader.wroteAt > follower.wroteAt + 5_000);
    deployment.network.heal();
    await deployment.settle();
  },

  "a pair goes on without a replica whose disk is full": async (seed) => {
    for (const role of ["leader", "follower"]) {
      const deployment = await deployVoters(2, { ...withBucket(seed, false), maxRequestGapMs: 300 });
      const [full, healthy] =
        role === "leader" ? [deployment.leader, followerOf(deployment)] : [followerOf(deployment), deployment.leader];
      full.disk.fileSystem.limit(0);
      for (let count = 0; count < 30; count++)
        await call(deployment, healthy, () => healthy.engine!.put("large", "x".repeat(10_000)).catch(() => {}));
      await deployment.scheduler.advance(10_000);
      for (let count = 0; count < 10; count++) {
        await deployment.scheduler.advance(1_000);
        await expectWrite(deployment, healthy, 2_000);
      }
      full.disk.fileSystem.limit(undefined);
      await expectRoles(deployment, 2, 0);
    }
  },

  "a pair goes on without a replica whose disk hangs": async (seed) => {
    for (const role of ["leader", "follower"]) {
      const deployment = await deployVoters(2, withBucket(seed));
      const [slow, healthy] =
        role === "leader" ? [deployment.leader, followerOf(deployment)] : [followerOf(deployment), deployment.leader];
      slow.disk.hang();
      await deployment.scheduler.advance(100);
      await expectWrite(deployment, healthy, 10_000);
      for (let second = 0; second < 30; second++) {
        await deployment.scheduler.advance(1_000);
        await expectWrite(deployment, healthy, 1_000);
      }
      slow.disk.release();
      await deployment.settle();
      await expectRoles(deployment, 2, 0);
    }
  },

  "a replica whose disk stays slow gets its vote back ever more rarely": async (seed) => {
    const deployment = await deployVoters(2, withBucket(seed));
    const [healthy, slow] = [deployment.leader, followerOf(deployment)];
    const { speed } = slow.disk;
    slow.disk.speed = { ...speed, syncMs: 7_000 };
    let stalledSeconds = 0;
    for (let second = 0; second < 240; second++) {
      await deployment.scheduler.advance(1_000);
      if (healthy.wroteAt < deployment.scheduler.now - 1_000) stalledSeconds++;
    }
    // Each demotion costs five seconds. The backoff allows three of them.
    assert.ok(stalledSeconds <= 17, `writes stalled for ${stalledSeconds} of 240 seconds`);
    slow.disk.speed = speed;
    await deployment.until(
      "it votes again",
      () => healthy.raft()!.configuration.incoming.length === 2,
      STALLED_VOTER_BACKOFF_MS_MAX,
    );
  },

  /** @guarantee pairs */
  "a replica that is cut off repeatedly gets its vote back soon each time": async (seed) => {
    const deployment = await deployVoters(2, withBucket(seed));
    const [healthy, unlucky] = [deployment.leader, followerOf(deployment)];
    const countVoters = (): number => healthy.raft()!.configuration.incoming.length;
    for (let round = 0; round < 4; round++) {
      isolate(deployment, [unlucky]);
      await deployment.until("the other goes on alone", () => countVoters() === 1);
      deployment.network.heal();
      deployment.bucket.cutOff.clear();
      await deployment.until("it votes again", () => countVoters() === 2, 15_000);
      await deployment.scheduler.advance(2_000);
    }
  },
};

const RECOVERY: Scenarios = {
  "the only replica is killed at any age, and its replacement recovers from the backup": async (seed) => {
    const deployment = await deploy(1, withRecovery(seed));
    for (const ageMs of [5_000, 0, 100]) {
      await deployment.scheduler.advance(ageMs);
      deployment.crash(deployment.running[0]!);
      const next = deployment.start();
      await deployment.until("the replacement serves", () => next.engine !== undefined, 70_000);
    }
    await deployment.settle();
    const [last] = deployment.running;
    assert.match(
      await warningsOf(deployment, last!),
      /replaced the vanished cluster \w+ .* from the backup; any write after revision \d+ \(/,
    );
    assert.match(await call(deployment, last!, () => last!.engine!.metrics()), /^d_engine_recovery_timestamp_seconds 17/m);
  },

  /** @guarantee automatic-recovery */
  "a survivor's copy is recovered, even if the survivor then loses its disk": async (seed) => {
    for (const isRunning of [true, false]) {
      const deployment = await deployVoters(3, withRecovery(seed));
      const survivor = deployment.leader;
      // Only heartbeats still fit.
      deployment.bucket.maxObjectBytes = 200;
      await deployment.scheduler.advance(5_000);
      for (const replica of deployment.running) if (replica !== survivor || !isRunning) deployment.crash(replica);
      await deployment.scheduler.advance(100);
      deployment.bucket.maxObjectBytes = Number.POSITIVE_INFINITY;
      const written = Math.max(...deployment.acknowledged.values());
      const archive = `${DISK_DIRECTORY}/abandoned-${survivor.engine!.memberId}/identity`;
      deployment.start();
      const holder = isRunning ? survivor : deployment.start({ disk: survivor.disk });
      await deployment.until("the survivor has kept its files", () => survivor.disk.fileSystem.exists(archive));
      deployment.crash(holder);
      await deployment.settle();
      const { recovery } = deployment.claims.at(-1)!;
      assert.ok(recovery?.source === "replica" && recovery.revision >= written, "a more recent copy was ignored");
    }
  },

  /**
   * @guarantee automatic-recovery
   *
   * Automatic recovery never runs two clusters.
   *
   * With `ifQuorumLost: "recover"`, a deployment that has lost its quorum resumes from the most recent copy that
   * reaches the bucket. The old cluster has stopped committing and serving linearizable and lease reads before the
   * new one starts, and no fencing token is issued twice. What may have been lost is reported.
   *
   * In its first minute, and while it has one voter, a cluster with a backup is replaced in the same way without
   * that option, within 45 seconds, and no acknowledged write is lost.
   *
   * Exceptions:
   *
   * - With the application's own pool or store, the leader's event loop renews the cluster lease. Blocking it for
   *   over 3.5 seconds stops service meanwhile, and a lock is lost if that outlasts its TTL.
   * - A store that is slow or fails over ends that minute early, and so does a backup that rejects uploads. If the
   *   database has failed over since the cluster last wrote to it, an operator is needed.
   * - While a deposed primary accepts writes, a new replica that reaches only that server can replace a cluster
   *   that left it in its first minute, or with one voter.
   * - With the option, a promotion of a standby stops the cluster until an operator abandons it.
   * - **Acknowledged writes may be lost.** A lock that was granted within them, with a TTL above 30 seconds, may
   *   overlap with the successor's.
   * - Surviving replicas rejoin without a restart, but lose their leases. The application's memory may still
   *   reflect lost writes.
   */
  "an isolated cluster stops, and its locks expire, before its successor starts": async (seed) => {
    for (const count of [1, 3]) {
      const deployment = await deployVoters(count, withRecovery(seed));
      const old = deployment.running;
      isolate(deployment, old);
      const next = deployment.start();
      // The backup never learns of this lock.
      deployment.competeForLock(old[0]!, { ttlMs: 30_000, holdMs: 600_000 });
      await deployment.until("the successor serves", () => next.engine !== undefined);
      deployment.competeForLock(next, { ttlMs: 30_000, holdMs: 600_000 });
      await deployment.scheduler.advance(5_000);
      deployment.network.heal();
      deployment.bucket.cutOff.clear();
      await deployment.until("the old replicas have rejoined", () =>
        old.every(({ engine }) => engine!.clusterId === next.engine!.clusterId),
      );
      await deployment.settle();
    }
  },

  /** @guarantee automatic-recovery */
  "survivors rejoin by themselves, lose their locks, and reset their watches": async (seed) => {
    const deployment = await deployVoters(5, { ...withRecovery(seed), maxRequestGapMs: 600 });
    const shuffled = deployment.random.shuffle(deployment.running);
    const [survivor, other] = shuffled as [SimReplica, SimReplica];
    const engine = survivor.engine!;
    const lock = await call(deployment, survivor, () => engine.lock("locks/held", { leaseTtlMs: 600_000 }));
    const seen: string[] = [];
    const watch = async (): Promise<void> => {
      for await (const batch of engine.watch("watched", { ifCompacted: "reset" }))
        seen.push(batch.kind === "reset" ? batch.reason : batch.kind);
    };
    survivor.process.deliver(() => void watch().catch((error: unknown) => seen.push(String(error))));
    for (const replica of shuffled.slice(2)) deployment.crash(replica);
    const lost = engine.clusterId;
    await deployment.until("the cluster has ended", () => survivor.logs.some((line) => line.includes("is being replaced")));
    await deployment.scheduler.advance(1_000);
    assert.ok(engine.health().live, "the survivor has closed");
    assert.ok(lock.signal.aborted, "a lock has outlived its cluster");
    await deployment.until("the survivor has rejoined", () => engine.clusterId !== lost, 60_000);
    await deployment.settle();
    await call(deployment, other, () => other.engine!.put("watched", ""));
    await deployment.scheduler.advance(1_000);
    assert.deepEqual(
      seen.filter((kind) => kind !== "progress"),
      ["restored", "events"],
      "the watch has missed the recovery",
    );
    // The rejoined replicas also leave and seal as usual.
    await deployment.scaleTo(0);
    await deployment.scaleTo(1);
    assert.deepEqual(
      deployment.claims.map(({ recovery }) => recovery !== undefined),
      [false, true, false],
    );
  },

  "a replica that only dials follows its cluster through a seal, without the option": async (seed) => {
    const deployment = await deploy(1, { ...withBucket(seed), maxRequestGapMs: 600 });
    const worker = await startReady(deployment, { onlyDials: true });
    for (let round = 0; round < 2; round++) {
      const web = deployment.leader;
      deployment.stop(web);
      await deployment.until("it has sealed", () => !web.process.alive);
      await deployment.scheduler.advance(round * 20_000);
      await startReady(deployment);
      await expectWrite(deployment, worker, 15_000);
    }
    await deployment.settle();
    assert.doesNotMatch(worker.logs.join("\n"), /restart/);
  },

  "a survivor can be stopped at any point of its rejoining": async (seed) => {
    const deployment = await deployVoters(3, { ...withRecovery(seed), maxRequestGapMs: 600 });
    const [survivor, ...others] = deployment.random.shuffle(deployment.running) as [SimReplica, ...SimReplica[]];
    for (const replica of others) deployment.crash(replica);
    await deployment.until("it begins to rejoin", () => survivor.logs.some((line) => line.includes("will rejoin")));
    await deployment.scheduler.advance(deployment.random.shuffle([0, 50, 5_000, 30_000])[0]!);
    deployment.stop(survivor);
    await deployment.until("it has stopped", () => !survivor.process.alive, 5_000);
    assert.equal(survivor.closeError, undefined);
    await deployment.scaleTo(2);
  },

  "a bucket outage stops a cluster that recovers automatically, and loses nothing": async (seed) => {
    const deployment = await deployVoters(2, withRecovery(seed));
    deployment.bucket.isDown = true;
    await deployment.scheduler.advance(15_000);
    await expectWrite(deployment, deployment.running[0]!, 1_000);
    deployment.start();
    await deployment.scheduler.advance(60_000);
    assert.ok(deployment.running.every(({ wroteAt }) => wroteAt < deployment.scheduler.now - 40_000));
    deployment.bucket.isDown = false;
    await deployment.settle();
    assert.equal(deployment.clusters.length, 1);
  },

  "a leader that cannot reach the bucket makes way for one that can": async (seed) => {
    const deployment = await deployVoters(3, withRecovery(seed));
    deployment.bucket.cutOff.add(deployment.leader.process);
    await deployment.scheduler.advance(90_000);
    await deployment.settle();
    assert.equal(deployment.claims.length, 1);
  },

  /** @guarantee automatic-recovery */
  "only a cluster that has enforced the lease is replaced, and a rollout turns that on and off": async (seed) => {
    for (const settings of [["wait"], ["wait", "recover"], ["recover", "wait"]] as const) {
      const deployment = await deploy(0, settings.at(-1) === "recover" ? withRecovery(seed) : withBucket(seed));
      for (const ifQuorumLost of settings) {
        const old = deployment.running;
        await startReady(deployment, { ifQuorumLost });
        for (const replica of old) deployment.stop(replica);
        await deployment.settle();
        await deployment.scheduler.advance(2_000);
      }
      const [old] = deployment.running;
      isolate(deployment, [old!]);
      const next = deployment.start({ ifQuorumLost: "recover" });
      await deployment.scheduler.advance(80_000);
      assert.equal(next.engine !== undefined, settings.at(-1) === "recover", `wrong outcome after ${settings.join(", ")}`);
      if (next.engine === undefined) await expectWrite(deployment, old!, 1_000);
    }
  },
};

export const SCENARIOS: Scenarios = { ...QUORUM, ...PAIRS, ...RECOVERY };
