/** What can happen to a deployment of identical replicas. Each scenario rejects if a guarantee is violated. */
import assert from "node:assert/strict";
import type { Identity } from "../../src/node/context/node-context.ts";
import { decodeIdentity } from "../../src/node/membership/identity/identity.ts";
import { loadIdentity } from "../../src/storage/identity-file.ts";
import { DISK_DIRECTORY } from "../../src/testing/simulated/sim-disk.ts";
import { explainClosed } from "../../src/transport/socket-errors.ts";
import { RETENTION_MS, SimDeployment, type DeploymentOptions, type SimReplica } from "./discovery-deployment.ts";
import { formatTime } from "../../src/host/time/time-text.ts";

export async function deploy(count: number, options: DeploymentOptions): Promise<SimDeployment> {
  const deployment = new SimDeployment(options);
  for (let i = 0; i < count; i++) deployment.start();
  if (options.discovery === "dns") {
    await deployment.scheduler.advance(1_000);
    deployment.requestBootstrap(deployment.running[0]!);
  }
  await deployment.settle();
  return deployment;
}

export function withBucket(seed: number, hasBackup = true): DeploymentOptions {
  return { seed, discovery: "bucket", hasBackup };
}

/** Waits until the leader lists so many voters and learners. Returns the voters' names. */
export async function expectRoles(deployment: SimDeployment, voters: number, learners: number): Promise<readonly string[]> {
  let names: readonly string[] = [];
  let learnerCount = -1;
  await deployment.until(`there are ${voters} voters and ${learners} learners`, () => {
    void deployment.leader?.engine!.listMembers().then(
      ({ members }) => {
        names = members.filter(({ role }) => role === "voter").map(({ name }) => name);
        learnerCount = members.length - names.length;
      },
      () => {},
    );
    return names.length === voters && learnerCount === learners;
  });
  return names;
}

export async function expectWaiting(deployment: SimDeployment, replicas: readonly SimReplica[], reason: RegExp): Promise<void> {
  await deployment.scheduler.advance(40_000);
  for (const { engine, logs, name } of replicas) {
    assert.ok(engine === undefined, `${name} started although it had to wait`);
    assert.match(logs.join("\n"), reason);
  }
}

/** Stops before the next message arrives. */
async function untilJust({ scheduler }: SimDeployment, condition: () => boolean): Promise<void> {
  for (const deadline = scheduler.now + 20_000; !condition(); await scheduler.advance(0.1))
    assert.ok(scheduler.now < deadline, "no progress");
}

export function identityOf({ disk: { fileSystem } }: SimReplica): Identity | undefined {
  const bytes = loadIdentity(fileSystem, DISK_DIRECTORY);
  return bytes && decodeIdentity(bytes);
}

/** Runs `scenario` with a crash after 1, 2, 3... bucket requests and then disk operations, until it finishes without one. */
export async function crashAtEveryStep(
  scenario: (arm: (deployment: SimDeployment, replica: SimReplica) => void, disarm: () => boolean) => Promise<void>,
): Promise<void> {
  for (const kind of ["request", "operation"]) {
    let steps = 0;
    for (let hasCrashed = true; hasCrashed;) {
      steps++;
      let armed: SimReplica;
      let hasLostPower = false;
      await scenario(
        (deployment, replica) => {
          armed = replica;
          if (kind === "request") replica.requestsLeft = steps;
          else replica.disk.losePowerAfter(steps - 1, () => deployment.crash(replica));
          const crash = replica.disk.crash.bind(replica.disk);
          replica.disk.crash = () => {
            hasLostPower = true;
            crash();
          };
        },
        () => {
          armed.requestsLeft = Number.POSITIVE_INFINITY;
          armed.disk.fileSystem.clearFaults();
          return (hasCrashed = hasLostPower);
        },
      );
    }
    assert.ok(steps > 2, `no ${kind} was interrupted`);
  }
}

async function scale(options: DeploymentOptions): Promise<void> {
  const deployment = await deploy(1, options);
  deployment.bucket.failureRate = options.seed % 2 === 0 ? 0.03 : 0;
  await deployment.scaleTo(5);
  await expectRoles(deployment, 5, 0);
  await deployment.scaleTo(2);
  await expectRoles(deployment, 2, 0);
  for (const count of [0, 3, 0, 5, 0, 1]) await deployment.scaleTo(count);
  assert.equal(deployment.clusters.length, 4);
}

async function roll(options: DeploymentOptions): Promise<void> {
  for (const [count, surges] of [
    [1, true],
    [3, true],
    [3, false],
  ] as const) {
    const deployment = await deploy(count, options);
    for (const old of deployment.running) {
      if (surges) await deployment.scaleTo(count + 1);
      deployment.stop(old);
      if (!surges) deployment.start();
      await deployment.settle();
    }
    await expectRoles(deployment, count, 0);
    assert.equal(deployment.clusters.length, 1);
  }
}

export const SCENARIOS: Readonly<Record<string, (seed: number) => Promise<void>>> = {
  "replicas scale from 1 to 5, 2, 0 and 3 with a bucket": (seed) => scale(withBucket(seed)),
  "replicas scale from 1 to 5, 2, 0 and 3 with DNS and a backup": (seed) => scale({ seed, discovery: "dns", hasBackup: true }),
  "a rolling deployment with a bucket replaces every name, address and disk": (seed) => roll(withBucket(seed, false)),
  "a rolling deployment with DNS replaces every name, address and disk": (seed) =>
    roll({ seed, discovery: "dns", hasBackup: false }),

  "replicas that start together bootstrap once, even if they cannot reach each other": async (seed) => {
    const deployment = new SimDeployment(withBucket(seed));
    deployment.bucket.failureRate = 0.1;
    const names = Array.from({ length: 5 }, () => deployment.start().name);
    deployment.network.partition(names, []);
    await deployment.scheduler.advance(8_000);
    deployment.network.heal();
    await deployment.settle();
    assert.equal(deployment.clusters.length, 1);
  },

  /** @guarantee discovery */
  "replicas start and stop at random, with old and new disks": async (seed) => {
    const deployment = await deploy(2, withBucket(seed));
    const { random, scheduler, replicas } = deployment;
    for (let step = 0; step < 40; step++) {
      const free = replicas.filter(({ disk }) => deployment.running.every((other) => other.disk !== disk));
      const live = deployment.running.filter(({ isStopping }) => !isStopping);
      if (random.chance(0.8 - live.length / 5))
        deployment.start({ disk: random.chance(0.5) ? random.shuffle(free)[0]?.disk : undefined });
      else for (const replica of random.shuffle(live).slice(0, 1 + random.below(4))) deployment.stop(replica);
      await scheduler.advance(random.chance(0.5) ? random.between(0, 150) : random.between(0, 2_000));
    }
    deployment.start();
    await deployment.settle();
  },

  "replicas crash at random and come back with their disks": async (seed) => {
    const deployment = await deploy(3, withBucket(seed));
    const { random, scheduler } = deployment;
    deployment.bucket.failureRate = 0.05;
    const slots = [...deployment.running];
    const restart = (): void =>
      slots.forEach(({ process, disk, name }, slot) => {
        if (!process.alive) slots[slot] = deployment.start({ disk, name });
      });
    for (let step = 0; step < 40; step++) {
      const action = random.below(4);
      if (action === 0) restart();
      else if (action === 1) deployment.crash(random.shuffle(slots)[0]!);
      else for (const replica of slots) if (!replica.isStopping && random.chance(0.6)) deployment.stop(replica);
      await scheduler.advance(random.between(0, random.chance(0.5) ? 300 : 3_000));
    }
    await deployment.until("every disk is back", () => {
      restart();
      return slots.every(({ engine, isStopping }) => !isStopping && engine?.state.kind === "ready");
    });
    await deployment.settle();
  },

  /** @guarantee discovery */
  "all replicas crash and come back with their disks at new addresses": async (seed) => {
    for (const options of [withBucket(seed), { seed, discovery: "dns", hasBackup: false } as const]) {
      const deployment = await deploy(3, options);
      // They return together, then one at a time, and then at each other's addresses.
      for (const [delayMs, swaps] of [
        [0, false],
        [15_000, false],
        [0, true],
      ] as const) {
        await expectRoles(deployment, 3, 0);
        const crashed = deployment.running;
        for (const replica of crashed) deployment.crash(replica);
        await deployment.scheduler.advance(1_000);
        for (const [slot, { disk }] of crashed.entries()) {
          deployment.start({ disk, name: swaps ? crashed[(slot + 1) % 3]!.name : undefined });
          await deployment.scheduler.advance(delayMs);
        }
        await deployment.settle();
      }
      await deployment.scaleTo(4);
      assert.equal(deployment.clusters.length, 1);
    }
  },

  /** @guarantee discovery */
  "a replica whose join was confirmed by another newcomer keeps its disk after all have crashed": async (seed) => {
    const deployment = await deploy(1, { seed, discovery: "dns", hasBackup: false });
    const { leader, network, scheduler } = deployment;
    const late = deployment.start();
    // The leader admits it, but its next requests reach only the newcomer, which has no entries yet.
    deployment.resolve = (asker) => [
      asker === late && leader.raft()!.configuration.members.length > 1 ? "newcomer" : leader.name,
    ];
    await deployment.until("it is admitted", () => leader.raft()!.configuration.members.length > 1);
    const admittedIndex = leader.raft()!.configurationIndex;
    const newcomer = deployment.start({ name: "newcomer" });
    await untilJust(deployment, () => newcomer.raft() !== undefined);
    network.partition([leader.name, newcomer.name], []);
    await deployment.until("it has joined", () => late.raft() !== undefined);
    assert.ok(identityOf(late)!.joinedIndex! >= admittedIndex, "it recorded too early an admission");
    network.heal();
    deployment.resolve = () => [leader.name];
    await expectRoles(deployment, 3, 0);
    const { memberId } = late.engine!;
    for (const replica of deployment.running) deployment.crash(replica);
    deployment.start({ disk: leader.disk, name: leader.name });
    await scheduler.advance(500);
    const restarted = deployment.start({ disk: late.disk });
    await scheduler.advance(5_000);
    assert.equal(restarted.engine?.memberId, memberId, "a voter discarded its disk");
  },

  /** @guarantee discovery */
  "a replica that was admitted twice keeps its disk, although a peer saw only its removal": async (seed) => {
    const deployment = await deploy(1, { seed, discovery: "dns", hasBackup: false, maxRequestGapMs: 600 });
    const { leader, network, scheduler } = deployment;
    const connect = (...groups: (readonly string[])[]): void => network.partition(["r1", "early", "twice", "namesake"], groups);
    const isListed = (): boolean => leader.raft()!.configuration.members.some(({ id }) => id === identityOf(twice)?.memberId);
    deployment.resolve = () => ["r1"];
    deployment.start({ name: "early", role: "learner" });
    await deployment.settle();
    // Only "early" learns of the first admission, and only the namesake of the removal.
    const twice = deployment.start({ name: "twice", memberName: "app" });
    await untilJust(deployment, isListed);
    connect(["r1", "early"]);
    await scheduler.advance(500);
    connect(["r1", "namesake"]);
    await scheduler.advance(12_000);
    const namesake = deployment.start({ name: "namesake", memberName: "app" });
    await deployment.until("the namesake has replaced it", () => namesake.engine !== undefined && !isListed());
    connect(["r1", "twice"]);
    await untilJust(deployment, isListed);
    connect(["early", "twice"]);
    deployment.resolve = () => ["early"];
    await deployment.until("it has joined", () => twice.raft() !== undefined);
    connect(["r1", "early", "twice"]);
    deployment.resolve = () => ["r1"];
    const third = deployment.start();
    const { memberId } = identityOf(twice)!;
    await deployment.until("it votes", () => twice.raft()!.configuration.incoming.includes(memberId));
    await scheduler.advance(1_000);
    for (const replica of [leader, twice, third]) deployment.crash(replica);
    connect(["twice", "namesake"]);
    deployment.resolve = () => ["namesake"];
    deployment.start({ name: "twice", disk: twice.disk });
    await scheduler.advance(8_000);
    assert.equal(identityOf(twice)?.memberId, memberId, "a voter discarded its disk");
  },

  /** @guarantee discovery */
  "the last replica crashes at every step of sealing": (seed) =>
    crashAtEveryStep(async (arm, disarm) => {
      const deployment = await deploy(1, withBucket(seed));
      const [last] = deployment.running;
      deployment.stop(last!);
      arm(deployment, last!);
      await deployment.settle();
      disarm();
      deployment.start();
      await deployment.scheduler.advance(1_000);
      deployment.start({ disk: last!.disk });
      await deployment.settle();
    }),

  /** @guarantee discovery */
  "the claimant of a seal crashes at every step": (seed) =>
    crashAtEveryStep(async (arm, disarm) => {
      const deployment = await deploy(1, withBucket(seed));
      await deployment.scaleTo(0);
      const claimant = deployment.start({ disk: deployment.replicas[0]!.disk });
      arm(deployment, claimant);
      await deployment.until("it starts or crashes", () => claimant.engine !== undefined || !claimant.process.alive);
      const hasCrashed = disarm();
      // The rival is first in some runs, and the claimant's second attempt in others.
      if (deployment.scheduler.events % 2 === 0) deployment.start();
      await deployment.scheduler.advance(500);
      if (hasCrashed) deployment.start({ disk: claimant.disk });
      await deployment.settle();
      assert.equal(deployment.clusters.length, 2);
    }),

  "old disks come back after a seal, and wait while the bucket is unreachable": async (seed) => {
    const deployment = await deploy(3, withBucket(seed));
    const disks = deployment.running.map(({ disk }) => disk);
    await deployment.scaleTo(0);
    await deployment.scaleTo(1);
    const old = disks.map((disk) => deployment.start({ disk }));
    for (const { process } of old) deployment.bucket.cutOff.add(process);
    await expectWaiting(deployment, old, /waiting for a cluster list failed/);
    deployment.bucket.cutOff.clear();
    await deployment.settle();
    await expectRoles(deployment, 3, 1);
  },

  "a sealed cluster serves nothing, even while its last replica lingers": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    const [last] = deployment.running;
    deployment.stop(last!);
    // The seal reaches the bucket, but from then on no response reaches the replica.
    await deployment.scheduler.run(() => [...deployment.bucket.objects.keys()].some((name) => name.endsWith("_seal")));
    deployment.bucket.maxLatencyMs = 5;
    last!.process.pause();
    const next = deployment.start();
    await deployment.until("the successor serves", () => next.engine !== undefined);
    deployment.bucket.maxLatencyMs = 100_000;
    last!.process.resume();
    await deployment.settle();
  },

  "a seal waits for the upload": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    const [last] = deployment.running;
    // Only the ledger's small objects fit.
    deployment.bucket.maxObjectBytes = 60;
    await deployment.scheduler.advance(1_000);
    await deployment.scaleTo(0);
    deployment.bucket.maxObjectBytes = Number.POSITIVE_INFINITY;
    await expectWaiting(deployment, [deployment.start()], /waiting for a cluster/);
    deployment.start({ disk: last!.disk });
    await deployment.settle();
    assert.match(last!.logs.join("\n"), /failed to seal the backup/);
  },

  "the timelines of sealed clusters age out, except the one that reaches into the retention period": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    const { bucket, clusters, scheduler } = deployment;
    const expectTimelines = async (generations: readonly number[]): Promise<void> => {
      await scheduler.advance(15_000);
      const found = clusters.flatMap((id, at) =>
        [...bucket.objects.keys()].some((name) => name.startsWith(`${id}/1/`)) ? at + 1 : [],
      );
      assert.deepEqual(found, generations, "the wrong timelines were deleted");
    };
    // The first cluster is abandoned instead of sealed.
    await scheduler.advance(3_000);
    deployment.crash(deployment.running[0]!);
    deployment.start({ abandonCluster: clusters[0] });
    await deployment.settle();
    for (const count of [0, 1, 0, 1, 0, 1]) await deployment.scaleTo(count);
    await expectTimelines([1, 2, 3, 4, 5]);
    const foreign = `${clusters[1]}/notes.txt`;
    bucket.objects.set(foreign, new Uint8Array(1));
    await deployment.scaleTo(0);
    await scheduler.advance(RETENTION_MS);
    for (const count of [1, 0, 1]) await deployment.scaleTo(count);
    await expectTimelines([5, 6, 7]);
    assert.ok(bucket.objects.has(foreign), "an object that no backup wrote was deleted");
    await deployment.settle();
  },

  "the timelines of abandoned clusters age out too, except the last one that can be restored": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    const { bucket, clusters, scheduler } = deployment;
    // The third cluster uploads nothing.
    for (const maxObjectBytes of [Infinity, 400, Infinity, Infinity]) {
      await scheduler.advance(3_000);
      deployment.crash(deployment.running[0]!);
      await scheduler.advance(100);
      bucket.maxObjectBytes = maxObjectBytes;
      const successor = deployment.start({ abandonCluster: clusters.at(-1) });
      await deployment.settle();
      assert.match(successor.warnings[0]!, /is to be abandoned .* about 40$/);
      assert.doesNotMatch(successor.warnings.join(), /can reach each other/);
    }
    deployment.stop(deployment.running[0]!);
    await deployment.settle();
    await scheduler.advance(15_000);
    await deployment.scaleTo(1);
    await scheduler.advance(15_000);
    const kept = clusters.map((id) => [...bucket.objects.keys()].some((name) => name.startsWith(`${id}/1/`)));
    assert.deepEqual(kept, [false, true, false, true, true, true], "the wrong timelines were deleted");
  },

  /** @guarantee discovery */
  "replicas restore a time once, after their cluster has stopped or been abandoned": async (seed) => {
    for (const isKilled of [false, true]) {
      const deployment = await deploy(2, withBucket(seed));
      const { scheduler, acknowledged, clusters } = deployment;
      await scheduler.advance(3_000);
      deployment.isIdle = true;
      await scheduler.advance(1_000);
      const [old, before] = [deployment.running, new Set(acknowledged.keys())];
      const restoreTo = formatTime(old[0]!.process.clock.wallNow());
      await scheduler.advance(1_000);
      deployment.isIdle = false;
      const options = { restoreTo, abandonCluster: isKilled ? clusters[0] : undefined };
      const added = [deployment.start(options), deployment.start(options)];
      // The writes before the time must survive.
      deployment.forgetAbandonment();
      await expectWaiting(deployment, added, /RESTORE_TO. waits until cluster .* has stopped/);
      for (const replica of old) deployment[isKilled ? "crash" : "stop"](replica);
      await deployment.until("the old replicas are gone", () => deployment.running.length === 2);
      const undone = [...acknowledged.keys()].filter((key) => !before.has(key));
      for (const key of undone) acknowledged.delete(key);
      await deployment.settle();
      let found: unknown;
      added[0]!.process.deliver(() => void added[0]!.engine!.get(undone[0]!).then((kv) => (found = kv !== undefined)));
      await deployment.until("it has read", () => found !== undefined);
      assert.equal(found, false, "a later write survived the restore");
      // The option stays set, on old and new disks, and every later write is checked.
      for (const keepsDisks of [true, false]) {
        const disks = deployment.running.map(({ disk }) => (keepsDisks ? disk : undefined));
        await deployment.scaleTo(0);
        for (const disk of disks) deployment.start({ restoreTo, disk });
        await deployment.settle();
      }
    }
  },

  "a restore whose cluster vanishes before its first base is not undone": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    const { scheduler, bucket, claims } = deployment;
    await scheduler.advance(2_000);
    const restoreTo = formatTime(deployment.leader.process.clock.wallNow());
    await scheduler.advance(2_000);
    await deployment.scaleTo(0);
    deployment.markAbandoned(claims[0]!.clusterId);
    bucket.maxObjectBytes = 400;
    const restored = deployment.start({ restoreTo });
    await deployment.settle();
    deployment.crash(restored);
    await scheduler.advance(100);
    bucket.maxObjectBytes = Number.POSITIVE_INFINITY;
    deployment.start({ restoreTo, abandonCluster: deployment.clusters[1] });
    await deployment.settle();
    const [, first, second] = deployment.claims.map(({ recovery }) => recovery?.revision);
    assert.equal(second, first, "a later write survived the restore");
  },

  "a time that cannot be restored changes nothing": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    await deployment.scaleTo(0);
    const replica = deployment.start({ restoreTo: "2020-01-01T00:00:00Z" });
    await expectWaiting(deployment, [replica], /cannot restore 2020.* its restorable revisions are/);
    deployment.stop(replica);
    deployment.start();
    await deployment.settle();
  },

  "a running replica reports that it cannot reach its bucket": async (seed) => {
    const deployment = await deploy(1, withBucket(seed, false));
    const [only] = deployment.running;
    deployment.bucket.cutOff.add(only!.process);
    await deployment.scheduler.advance(45_000);
    assert.equal(only!.logs.filter((line) => line.startsWith("failed to check or update the discovery bucket")).length, 1);
    await deployment.settle();
  },

  "a sealed backup that lacks its last object is restored only on request": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    await deployment.scheduler.advance(3_000);
    await deployment.scaleTo(0);
    deployment.bucket.objects.delete([...deployment.bucket.objects.keys()].findLast((name) => name.includes("/log_"))!);
    await expectWaiting(deployment, [deployment.start()], /was sealed, but .* lacks its last writes/);
    deployment.start({ abandonCluster: deployment.clusters[0] });
    await deployment.settle();
  },

  /** @guarantee discovery */
  "replicas wait for a cluster that is only partitioned": async (seed) => {
    const deployment = await deploy(3, withBucket(seed));
    await deployment.scheduler.advance(3_000);
    const [old, added] = [deployment.running, [deployment.start(), deployment.start()]];
    const groups = [old, added].map((group) => group.map(({ name }) => name));
    deployment.network.partition(groups.flat(), groups);
    for (const { process } of old) deployment.bucket.cutOff.add(process);
    await expectWaiting(
      deployment,
      added,
      new RegExp(
        `abandonCluster: "${deployment.clusters[0]}" .D_ENGINE_ABANDON_CLUSTER.. That loses any write after revision \\d+`,
      ),
    );
    await deployment.scheduler.advance(10_000);
    deployment.network.heal();
    await deployment.settle();
  },

  /** @guarantee slow-or-full-disks */
  "a member of a pair opens on a full disk at any address, and catches up once there is space": async (seed) => {
    const deployment = await deploy(2, withBucket(seed));
    await expectRoles(deployment, 2, 0);
    let replica = deployment.running[seed % 2]!;
    const { disk } = replica;
    for (let restart = 0; restart < 6; restart++) {
      deployment.crash(replica);
      await deployment.scheduler.advance(3_000);
      disk.fileSystem.limit(0);
      replica = deployment.start({ disk, name: restart % 2 === 0 ? replica.name : undefined });
      await deployment.until("it opens", () => replica.engine !== undefined || replica.openError !== undefined, 20_000);
      assert.ifError(replica.openError);
      await deployment.scheduler.advance(8_000);
      assert.equal(replica.engine!.state.kind, "full");
    }
    disk.fileSystem.clearFaults();
    await deployment.settle();
    await expectRoles(deployment, 2, 0);
  },

  "abandoning a cluster issues no fencing token twice, and stops that cluster": async (seed) => {
    for (const hasBackup of [true, false]) {
      const deployment = await deploy(1, withBucket(seed, hasBackup));
      for (let round = 0; round < 2; round++) {
        const old = deployment.running;
        const { memberId, clusterId } = old[0]!.engine!;
        const added = [1, 2].map(() => deployment.start({ abandonCluster: deployment.clusters.at(-1) }));
        const groups = [old, added].map((group) => group.map(({ name }) => name));
        deployment.network.partition(groups.flat(), groups);
        for (const { process } of old) deployment.bucket.cutOff.add(process);
        await deployment.until("the successor serves", () => added.some(({ engine }) => engine !== undefined));
        deployment.bucket.cutOff.clear();
        await deployment.untilDismissed(old, clusterId);
        deployment.network.heal();
        await deployment.settle();
        assert.ok(old[0]!.disk.fileSystem.exists(`/data/abandoned-${memberId}/identity`));
      }
      assert.equal(deployment.clusters.length, 3);
    }
  },

  /** @guarantee snapshots */
  "a cluster that is abandoned twice, from copies of its bucket, has successors with different tokens": async (seed) => {
    for (const hasBackup of [true, false]) {
      const deployment = await deploy(1, withBucket(seed, hasBackup));
      const { objects } = deployment.bucket;
      const copy = new Map(objects);
      for (let round = 0; round < 2; round++) {
        for (const replica of deployment.running) deployment.crash(replica);
        await deployment.scheduler.advance(5_000);
        objects.clear();
        for (const [name, bytes] of copy) objects.set(name, bytes);
        const successor = deployment.start({ abandonCluster: deployment.clusters[0] });
        await deployment.until("the successor serves", () => successor.engine !== undefined);
        await deployment.scheduler.advance(2_000);
        deployment.markAbandoned(successor.engine!.clusterId);
      }
      assert.equal(deployment.clusters.length, 3);
    }
  },

  "abandoning a cluster that never uploaded keeps the data of its predecessor": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    await deployment.scaleTo(0);
    deployment.bucket.rejectedNames = /\/(?:base|log)_/;
    await deployment.scaleTo(1);
    deployment.crash(deployment.running[0]!);
    await deployment.scheduler.advance(100);
    deployment.bucket.rejectedNames = undefined;
    deployment.start({ abandonCluster: deployment.clusters[1] });
    await deployment.settle();
  },

  "a replica does not join a superseded cluster at a stale address": async (seed) => {
    const deployment = await deploy(1, { seed, discovery: "dns", hasBackup: true });
    const [old] = deployment.running;
    deployment.bucket.cutOff.add(old!.process);
    const successor = deployment.start({ abandonCluster: deployment.clusters[0] });
    deployment.network.partition([old!.name, successor.name], []);
    await deployment.until("the successor serves", () => successor.engine !== undefined);
    deployment.resolve = () => [old!.name];
    const added = deployment.start();
    deployment.network.partition([added.name, successor.name], []);
    await expectWaiting(deployment, [added], /this address belongs to cluster/);
    assert.doesNotMatch(old!.logs.join("\n"), /membership changed/, "the replica joined the wrong cluster");
  },

  "replicas do not start empty next to a backup whose ledger is gone": async (seed) => {
    const deployment = await deploy(1, withBucket(seed));
    await deployment.scheduler.advance(3_000);
    deployment.crash(deployment.running[0]!);
    const { objects } = deployment.bucket;
    for (const name of objects.keys()) if (name.startsWith("discovery/")) objects.delete(name);
    await expectWaiting(deployment, [deployment.start()], /was not sealed/);
  },

  /** @guarantee discovery */
  "used disks wait while their bucket is not mounted": async (seed) => {
    const deployment = await deploy(3, withBucket(seed));
    const disks = deployment.running.map(({ disk }) => disk);
    await deployment.scaleTo(0);
    const { objects } = deployment.bucket;
    const mounted = new Map(objects);
    objects.clear();
    const old = disks.map((disk) => deployment.start({ disk }));
    await expectWaiting(deployment, old, /has no record of it/);
    assert.equal(objects.size, 0);
    for (const [name, object] of mounted) objects.set(name, object);
    await deployment.settle();
    assert.equal(deployment.clusters.length, 2);
  },

  "a cluster whose bucket is lost continues on request": async (seed) => {
    const deployment = await deploy(3, withBucket(seed, false));
    await expectRoles(deployment, 3, 0);
    const [first, ...others] = deployment.running;
    for (const replica of deployment.running) deployment.crash(replica);
    await deployment.scheduler.advance(1_000);
    deployment.bucket.objects.clear();
    const waiting = others.map(({ disk, name }) => deployment.start({ disk, name }));
    await expectWaiting(deployment, waiting, new RegExp(`lost for good.* abandonCluster: "${deployment.clusters[0]}"`));
    const names = [first!, ...others].map(({ name }) => name);
    deployment.network.partition(names, []);
    const claimant = deployment.start({ disk: first!.disk, name: first!.name, abandonCluster: deployment.clusters[0] });
    await expectWaiting(deployment, [claimant], /has no reachable leader/);
    deployment.network.heal();
    await deployment.settle();
    assert.equal(deployment.clusters.length, 1);
  },

  "a replica whose handshake is rejected is not advised to start another cluster": async (seed) => {
    for (const options of [withBucket(seed), { seed, discovery: "dns", hasBackup: false } as const]) {
      const deployment = await deploy(1, options);
      const alert = Object.assign(new Error(), { code: "ERR_SSL_TLSV1_ALERT_UNKNOWN_CA" });
      deployment.requestProblem = explainClosed(alert.code, alert, { isTlsHandshake: true, hasJoinKey: false });
      const added = deployment.start();
      await expectWaiting(deployment, [added], /waiting for a cluster a peer is running.*UNKNOWN_CA/);
      assert.doesNotMatch(added.logs.join("\n"), /abandonCluster|d-engine bootstrap/, "harmful advice");
      deployment.requestProblem = undefined;
      await deployment.settle();
    }
  },

  "a bucket that ignores conditions starts no cluster": async (seed) => {
    const deployment = new SimDeployment(withBucket(seed));
    deployment.ignoresConditions = true;
    const replica = deployment.start();
    await deployment.scheduler.advance(2_000);
    assert.match(String(replica.openError), /ignores conditional writes/, "the replica started although it had to fail");
  },

  /** @guarantee discovery */
  "groups with disjoint DNS answers wait for the command, and then form one cluster": async (seed) => {
    for (const hasBackup of [true, false]) {
      const deployment = new SimDeployment({ seed, discovery: "dns", hasBackup });
      const { resolve } = deployment;
      const replicas = Array.from({ length: 4 }, () => deployment.start());
      deployment.resolve = (asker) => (replicas.indexOf(asker) < 2 ? ["r1", "r2"] : ["r3", "r4"]);
      await expectWaiting(deployment, replicas, /run this on exactly one replica: d-engine bootstrap --data-dir \/data/);
      deployment.requestBootstrap(replicas[0]!);
      // The ledger makes even a second command harmless.
      if (hasBackup) deployment.requestBootstrap(replicas[3]!);
      await deployment.scheduler.advance(10_000);
      deployment.resolve = resolve;
      await deployment.settle();
      assert.equal(deployment.clusters.length, 1);
    }
  },

  "a disk comes back after every member that it knew was replaced": async (seed) => {
    for (const isRemoved of [false, true]) {
      const deployment = await deploy(3, { seed, discovery: "dns", hasBackup: false });
      await expectRoles(deployment, 3, 0);
      const [crashed, ...others] = deployment.running;
      deployment.crash(crashed!);
      for (const old of others) {
        await deployment.scaleTo(3);
        deployment.stop(old);
        await deployment.settle();
      }
      deployment.isIdle = true;
      if (isRemoved) {
        await deployment.scaleTo(3);
        await deployment.scheduler.advance(600_000);
        await expectRoles(deployment, 3, 0);
      }
      const returned = deployment.start({ disk: crashed!.disk });
      await deployment.settle();
      assert.equal(returned.engine!.memberId !== crashed!.engine!.memberId, isRemoved);
      await expectRoles(deployment, 3, isRemoved ? 1 : 0);
    }
  },

  "a replica that dies just after giving up its vote is removed without delay": async (seed) => {
    const deployment = await deploy(3, withBucket(seed));
    await expectRoles(deployment, 3, 0);
    const leaver = deployment.running.find((replica) => replica !== deployment.leader)!;
    deployment.stop(leaver);
    leaver.logs.length = 0;
    await deployment.scheduler.run(() => leaver.logs.some((line) => line.includes(`${leaver.name} learner`)));
    deployment.crash(leaver);
    await expectRoles(deployment, 2, 0);
  },

  "the survivors of a crash scale to zero": async (seed) => {
    // Without a bucket, the dead replica keeps its vote.
    for (const options of [withBucket(seed), { seed, discovery: "dns", hasBackup: false } as const]) {
      const deployment = await deploy(3, options);
      await expectRoles(deployment, 3, 0);
      deployment.crash(deployment.random.shuffle(deployment.running)[0]!);
      await deployment.scaleTo(0);
      assert.doesNotMatch(
        deployment.replicas.flatMap(({ logs }) => logs).join("\n"),
        /failed to leave/,
        "a replica failed to leave",
      );
      if (options.hasBackup) await deployment.scaleTo(1);
    }
  },

  "without a backup, the last replica keeps the cluster on its disk": async (seed) => {
    const deployment = await deploy(3, withBucket(seed, false));
    await deployment.scaleTo(0);
    await expectWaiting(deployment, [deployment.start()], /That loses all data, because there is no backup/);
    for (const { disk } of deployment.replicas.slice(0, 3)) deployment.start({ disk });
    await deployment.settle();
    await expectRoles(deployment, 3, 1);
    assert.equal(deployment.clusters.length, 1);
  },

  "voters spread over zones, so that the cluster survives the loss of one": async (seed) => {
    const deployment = new SimDeployment({ ...withBucket(seed), release: "only" });
    const crowded = Array.from({ length: 5 }, () => deployment.start({ zone: "a" }));
    await deployment.settle();
    await expectRoles(deployment, 5, 0);
    for (const zone of ["b", "b", "c", "c"]) deployment.start({ zone });
    await deployment.settle();
    // The swaps begin after the probation.
    await deployment.scheduler.advance(15_000);
    const voters = await expectRoles(deployment, 5, 4);
    assert.equal(crowded.filter(({ name }) => voters.includes(name)).length, 2, "the voters are not spread over the zones");
    for (const replica of crowded) deployment.crash(replica);
    await deployment.settle();
  },
};
