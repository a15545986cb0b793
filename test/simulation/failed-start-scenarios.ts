/** @guarantee automatic-recovery */
/**
 * Clusters that die in their first minute, while their backup is synchronous. No operator helps, and the deployment's checks
 * allow no lost write. Each scenario rejects if a guarantee is violated.
 */
import assert from "node:assert/strict";
import { call, deploy, expectWrite, followerOf, isolate } from "./availability-scenarios.ts";
import { SimDeployment, type DeploymentOptions, type SimReplica } from "./discovery-deployment.ts";
import { crashAtEveryStep, expectWaiting, withBucket } from "./discovery-scenarios.ts";
import type { Scenarios } from "./scenario-tests.ts";

const MINUTE_MS = 60_000;

export function withDefaults(seed: number): DeploymentOptions {
  return { ...withBucket(seed), synchronousForMs: MINUTE_MS };
}

export function killAll(deployment: SimDeployment): void {
  for (const replica of deployment.running) deployment.crash(replica);
}

/** Starts a replica with an empty disk. */
export async function expectStart(deployment: SimDeployment, withinMs: number): Promise<SimReplica> {
  const replica = deployment.start();
  await deployment.until(`${replica.name} is open`, () => replica.engine !== undefined, withinMs);
  return replica;
}

export function namesOf({ bucket }: SimDeployment, pattern: RegExp): readonly string[] {
  return [...bucket.objects.keys()].filter((name) => pattern.test(name));
}

/** Holds back the newest cluster's own heartbeats whose text matches, while its backup keeps working. */
export function holdHeartbeats({ bucket, claims }: SimDeployment, pattern: RegExp): void {
  const { clusterId } = claims.at(-1)!;
  bucket.holds = (_, name, bytes) => {
    const text = new TextDecoder().decode(bytes);
    return name.includes(`heartbeats/${clusterId}`) && text.includes('"author"') && pattern.test(text);
  };
}

export function assertNoLoss({ claims }: SimDeployment): void {
  assert.ok(
    claims.every(({ recovery, revision }) => recovery === undefined && revision < claims[0]!.revision + 1e6),
    "a start was treated as a loss",
  );
}

export const SCENARIOS: Scenarios = {
  "all replicas are killed at any age, and the next one continues within ten seconds": async (seed) => {
    for (const count of [1, 2, 3]) {
      const deployment = await deploy(count, withDefaults(seed));
      for (const maxAgeMs of [300, 3_000, count === 1 ? 55_000 : 12_000]) {
        await deployment.scheduler.advance(deployment.random.between(maxAgeMs / 2, maxAgeMs));
        killAll(deployment);
        await expectStart(deployment, 10_000);
        await deployment.scaleTo(count);
      }
      assertNoLoss(deployment);
    }
  },

  "a failed start after a scale from zero keeps the history, and so does a crash at every step of the next": (seed) =>
    crashAtEveryStep(async (arm, disarm) => {
      const deployment = await deploy(1, { ...withDefaults(seed), maxRequestGapMs: 400 });
      await deployment.scaleTo(0);
      await deployment.scaleTo(1);
      killAll(deployment);
      const armed = deployment.start();
      // Its polls of the silent cluster are all alike.
      await deployment.until("it fences the cluster", () => armed.logs.some((line) => line.startsWith("fenced")));
      arm(deployment, armed);
      await deployment.until("it is open or has crashed", () => armed.engine !== undefined || !armed.process.alive);
      disarm();
      killAll(deployment);
      await expectStart(deployment, 10_000);
      await deployment.settle();
      assertNoLoss(deployment);
    }),

  "a crash loop loses nothing, and stores no copy of the data for each start": async (seed) => {
    const deployment = await deploy(1, withDefaults(seed));
    deployment.bucket.failureRate = seed % 2 === 0 ? 0.03 : 0;
    for (let start = 0; start < 12; start++) {
      killAll(deployment);
      if (start % 3 === 0) deployment.start();
      await expectStart(deployment, 45_000);
      await deployment.scheduler.advance(deployment.random.between(0, 500));
    }
    await deployment.settle();
    assertNoLoss(deployment);
    if (deployment.bucket.failureRate === 0) assert.ok(namesOf(deployment, /\/base_/).length <= 2, "the bases accumulate");
  },

  "a crash loop on one disk renews the period, so its rollback continues on another": async (seed) => {
    const deployment = await deploy(1, { ...withDefaults(seed), maxRequestGapMs: 600 });
    const [{ disk }] = deployment.running as [SimReplica];
    for (let start = 0; start < 4; start++) {
      killAll(deployment);
      const replica = deployment.start({ disk });
      await deployment.until("it has restarted", () => replica.engine !== undefined);
      await deployment.scheduler.advance(20_000);
    }
    killAll(deployment);
    await expectStart(deployment, 10_000);
    await deployment.settle();
    assertNoLoss(deployment);
  },

  "a first base that takes longer than the period does not use it up": async (seed) => {
    const deployment = new SimDeployment({ ...withDefaults(seed), synchronousForMs: 5_000 });
    deployment.bucket.rejectedNames = /\/base_/;
    const replica = deployment.start();
    await deployment.scheduler.advance(10_000);
    assert.equal(replica.engine, undefined);
    deployment.bucket.rejectedNames = undefined;
    await deployment.until("it is open", () => replica.engine !== undefined);
    await deployment.scheduler.advance(2_000);
    killAll(deployment);
    await expectStart(deployment, 10_000);
    await deployment.settle();
  },

  "replicas that are slow to load the data do not fence each other forever": async (seed) => {
    for (const loadMs of [8_000, 40_000]) {
      const deployment = await deploy(1, withDefaults(seed));
      killAll(deployment);
      deployment.loadMs = loadMs;
      const replicas = [deployment.start(), deployment.start()];
      await deployment.until("both are open", () => replicas.every(({ engine }) => engine !== undefined), 10 * loadMs);
      assert.ok(deployment.claims.length <= 4, "a replica's cluster was fenced twice");
      assert.doesNotMatch(replicas.flatMap(({ logs }) => logs).join("\n"), /restart it/);
      await deployment.settle();
      assertNoLoss(deployment);
    }
  },

  "a replica that was joining as the only voter died continues as soon as a new one would": async (seed) => {
    const deployment = await deploy(1, withDefaults(seed));
    const [leader] = deployment.running as [SimReplica];
    const joiner = deployment.start();
    await deployment.scheduler.advance(0);
    while (joiner.raft()?.leader === undefined) await deployment.scheduler.advance(1);
    deployment.crash(leader);
    await deployment.until("it has resumed the cluster", () => deployment.claims.length === 2 || !joiner.process.alive, 15_000);
  },

  "a timeline that is being deleted is not taken for one without writes": async (seed) => {
    for (let deletions = 1; deletions <= 3; deletions++) {
      const deployment = await deploy(1, withDefaults(seed));
      const { bucket, scheduler } = deployment;
      await scheduler.advance(2_000);
      deployment.isIdle = true;
      killAll(deployment);
      const first = deployment.claims[0]!.clusterId;
      let remaining = deletions;
      bucket.holds = (operation, name) => operation === "delete" && name.startsWith(first) && remaining-- <= 0;
      await expectStart(deployment, 10_000);
      killAll(deployment);
      // This is what a replica sees that has listed the second timeline just before its base was stored.
      for (const name of namesOf(deployment, /\/base_/)) if (!name.startsWith(first)) bucket.objects.delete(name);
      // As long as its base is there, the timeline is complete.
      if (namesOf(deployment, /\/base_/).length > 0) await deployment.scaleTo(1);
      else await expectWaiting(deployment, [deployment.start()], /lacks some of them/);
    }
  },

  "a delayed heartbeat does not lengthen the lease": async (seed) => {
    const deployment = await deploy(1, withDefaults(seed));
    const { bucket, scheduler } = deployment;
    const [replica] = deployment.running as [SimReplica];
    deployment.isIdle = true;
    // Slow reads ask for a long silence, but those heartbeats arrive only after their numbers were used and deleted.
    bucket.extraLatencyMs = 700;
    holdHeartbeats(deployment, /"silenceMs":(?!5000\b)/);
    while (bucket.held.length === 0) await scheduler.advance(10);
    bucket.extraLatencyMs = 0;
    const listNumbers = (): readonly number[] => namesOf(deployment, /heartbeats/).map((name) => Number(name.slice(-12)));
    const heldNumber = Math.max(...listNumbers()) + 1;
    await deployment.until("its number is free again", () => Math.min(...listNumbers()) > heldNumber);
    bucket.release();
    await scheduler.advance(200);
    isolate(deployment, [replica]);
    await scheduler.advance(4_600);
    assert.ok(!replica.raft()!.ready, "two clusters may serve: the lease outlasts the newest heartbeat's silence");
  },

  "no replica accepts a write before a slow first base is stored": async (seed) => {
    const deployment = new SimDeployment(withDefaults(seed));
    const { bucket, scheduler } = deployment;
    bucket.rejectedNames = /\/base_/;
    for (let count = 0; count < 2; count++) deployment.start();
    await scheduler.advance(8_000);
    killAll(deployment);
    bucket.rejectedNames = undefined;
    await expectStart(deployment, 10_000);
    await deployment.settle();
  },

  "a cluster that is cut off or paused stops before its successor starts, and its lock has no second holder": async (seed) => {
    for (const fault of ["isolated", "isolated except from its backup", "paused"]) {
      const deployment = await deploy(2, { ...withDefaults(seed), maxRequestGapMs: 400, clockDrift: 0.04 });
      const { scheduler, random, network, bucket } = deployment;
      const old = deployment.running;
      deployment.onOpened = (replica) => deployment.competeForLock(replica, { ttlMs: 40_000, holdMs: 100_000 });
      deployment.onOpened(old[0]!, old[0]!.engine!);
      await scheduler.advance(random.between(500, 3_000));
      isolate(deployment, old);
      if (fault.endsWith("backup")) {
        bucket.cutOff.clear();
        // A heartbeat, and the check for a successor, each begin with one of these.
        bucket.stall = (operation, process) =>
          /list|has/.test(operation) && old.some((replica) => replica.process === process) ? "before" : undefined;
      }
      if (fault === "paused") for (const { process } of old) process.pause();
      const successor = await expectStart(deployment, 10_000);
      await expectWrite(deployment, successor, 1_000);
      for (const { process } of old) process.resume();
      await scheduler.advance(random.between(0, 5_000));
      bucket.cutOff.clear();
      bucket.stall = undefined;
      network.heal();
      await deployment.untilDismissed(old, deployment.clusters[0]!);
      await scheduler.advance(5_000);
      await deployment.settle();
      assertNoLoss(deployment);
    }
  },

  "a replica that cannot reach a healthy cluster does not replace it": async (seed) => {
    const deployment = await deploy(1, withDefaults(seed));
    deployment.requestProblem = { code: "other", message: "connection timed out" };
    await expectWaiting(deployment, [deployment.start()], /is running with a quorum/);
    assert.equal(deployment.claims.length, 1);
  },

  "leaders are deposed under faults of the network and the bucket, and then all replicas are killed": async (seed) => {
    const deployment = await deploy(2, { ...withDefaults(seed), synchronousForMs: 10 * MINUTE_MS, maxRequestGapMs: 60 });
    const { scheduler, random, network, bucket } = deployment;
    for (let round = 0; round < 3; round++) {
      Object.assign(bucket, { failureRate: 0.03, lateRate: 0.03, lateMs: [0, 4_000] });
      for (let fault = 0; fault < 3; fault++) {
        // A deposed leader keeps uploading entries that nobody else has.
        const names = deployment.running.map(({ name }) => name);
        const leader = deployment.leader?.name ?? names[0]!;
        network.partition(names, [[leader], names.filter((name) => name !== leader)]);
        await scheduler.advance(random.between(500, 4_000));
        network.heal();
        await scheduler.advance(random.between(0, 2_000));
      }
      killAll(deployment);
      Object.assign(bucket, { failureRate: 0, lateRate: 0 });
      await expectStart(deployment, 45_000);
      await deployment.scaleTo(2);
    }
    assertNoLoss(deployment);
  },

  "a slow bucket lengthens the lease, and the next start still takes less than 45 seconds": async (seed) => {
    const deployment = await deploy(1, withDefaults(seed));
    const [replica] = deployment.running as [SimReplica];
    deployment.bucket.extraLatencyMs = 600;
    await deployment.scheduler.advance(10_000);
    for (let sample = 0; sample < 100; sample++) {
      await deployment.scheduler.advance(100);
      assert.ok(replica.raft()!.ready, "no progress: the lease has lapsed");
    }
    killAll(deployment);
    await expectStart(deployment, 45_000);
    await deployment.settle();
  },

  "a bucket that is too slow for writes ends the period early, with a warning": async (seed) => {
    const deployment = new SimDeployment({ ...withDefaults(seed), maxRequestGapMs: 600 });
    deployment.bucket.extraLatencyMs = 3_000;
    const replica = await expectStart(deployment, 2 * MINUTE_MS);
    await expectWrite(deployment, replica, 5_000);
    assert.match(replica.logs.join("\n"), /too slow for a synchronous backup/);

    // The voters of a pair do not pass the leadership back and forth while each waits for its lease.
    const pair = await deploy(2, { ...withDefaults(seed), synchronousForMs: 10 * MINUTE_MS, maxRequestGapMs: 600 });
    pair.isIdle = true;
    pair.bucket.extraLatencyMs = 3_000;
    await pair.until(
      "the period ends",
      () => pair.leader?.raft()!.configuration.needsClusterLease === undefined && !!pair.leader,
      MINUTE_MS,
    );
    pair.isIdle = false;
    await expectWrite(pair, pair.leader, 5_000);
  },

  "a cluster starts although a renewal takes longer than the lease lasts": async (seed) => {
    const deployment = new SimDeployment({ ...withDefaults(seed), maxRequestGapMs: 600 });
    deployment.bucket.extraLatencyMs = 8_000;
    await expectWrite(deployment, await expectStart(deployment, 10 * MINUTE_MS), 5_000);
  },

  "after a minute a cluster does not depend on the bucket, and its loss needs an operator": async (seed) => {
    const deployment = await deploy(2, { ...withDefaults(seed), maxRequestGapMs: 600 });
    const { scheduler, bucket } = deployment;
    // A new leader continues the period, and does not start it again.
    await scheduler.advance(30_000);
    await call(deployment, deployment.leader, () =>
      deployment.leader.engine!.cluster.moveLeader(followerOf(deployment).engine!.memberId),
    );
    await scheduler.advance(45_000);
    bucket.isDown = true;
    await scheduler.advance(30_000);
    await expectWrite(deployment, deployment.leader, 5_000);
    bucket.isDown = false;
    assert.deepEqual(namesOf(deployment, /\/tail\//), []);
    killAll(deployment);
    await expectWaiting(deployment, [deployment.start()], /ABANDON_CLUSTER/);
  },

  "a cluster that fails to record the end of its period stays synchronous": async (seed) => {
    const deployment = await deploy(2, { ...withDefaults(seed), synchronousForMs: 5_000 });
    holdHeartbeats(deployment, /^(?!.*"synchronous")/);
    while (deployment.bucket.held.length === 0) await deployment.scheduler.advance(10);
    deployment.bucket.rejectedNames = /\/log_/;
    await deployment.scheduler.advance(1_000);
    killAll(deployment);
    deployment.bucket.rejectedNames = undefined;
    await expectStart(deployment, 10_000);
    await deployment.settle();
  },

  "a cluster that is killed or cut off as its period ends is resumed without loss, or not at all": async (seed) => {
    for (let offsetMs = 0; offsetMs < 3_000; offsetMs += 250) {
      const deployment = await deploy(2, { ...withDefaults(seed), synchronousForMs: 3_500 });
      await deployment.scheduler.advance(offsetMs);
      isolate(deployment, deployment.running);
      await deployment.scheduler.advance(3_000);
      killAll(deployment);
      const next = deployment.start();
      await deployment.scheduler.advance(10_000);
      if (next.engine !== undefined) await deployment.settle();
      else assert.ok(offsetMs > 1_000, "no progress");
    }
  },

  "a replica does not resume from a backup that lacks a part of the tail, or belongs elsewhere": async (seed) => {
    for (const fault of ["missing", "damaged", "emptied"]) {
      const deployment = await deploy(1, withDefaults(seed));
      const { bucket, scheduler } = deployment;
      bucket.rejectedNames = /\/log_/;
      await scheduler.advance(3_000);
      killAll(deployment);
      const lost = fault === "emptied" ? namesOf(deployment, /^(?!discovery)/) : namesOf(deployment, /\/tail\/\d/).slice(-4, -3);
      for (const name of lost)
        if (fault === "damaged") bucket.objects.set(name, bucket.objects.get(name)!.subarray(0, -1));
        else bucket.objects.delete(name);
      await expectWaiting(deployment, [deployment.start()], /lacks some of them/);
    }
  },

  "replicas start, stop and crash at random, with old and new disks": async (seed) => {
    const deployment = await deploy(2, { ...withDefaults(seed), synchronousForMs: 10 * MINUTE_MS, maxRequestGapMs: 300 });
    const { random, scheduler, replicas } = deployment;
    for (let step = 0; step < 40; step++) {
      const free = replicas.filter(({ disk }) => deployment.running.every((other) => other.disk !== disk));
      const live = deployment.running.filter(({ isStopping }) => !isStopping);
      const victims = random.shuffle(live).slice(0, 1 + random.below(2));
      if (random.chance(0.8 - live.length / 5))
        deployment.start({ disk: random.chance(0.3) ? random.shuffle(free)[0]?.disk : undefined });
      else if (random.chance(0.5)) for (const replica of victims) deployment.stop(replica);
      else for (const replica of victims) deployment.crash(replica);
      await scheduler.advance(random.chance(0.5) ? random.between(0, 300) : random.between(0, 8_000));
    }
    await expectStart(deployment, 45_000);
    await scheduler.advance(15_000);
    await deployment.settle();
  },
};
