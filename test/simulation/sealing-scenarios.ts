/** What a backup must survive around a seal and a wake from zero. Each scenario rejects if a guarantee is violated. */
import assert from "node:assert/strict";
import { NO_KEY_ID, ObjectCodec } from "../../src/backup/object-codec.ts";
import { BackupReader } from "../../src/backup/restore/backup-reader.ts";
import { planCheckedRestore } from "../../src/backup/restore/later-writes.ts";
import { replayPlan } from "../../src/backup/restore/replay.ts";
import { readTimelines } from "../../src/backup/timeline.ts";
import { ChainChecker } from "../../src/backup/upload/chain-checker.ts";
import type { BackupTarget } from "../../src/client/backup-access.ts";
import type { EmbeddedEngine } from "../../src/engine/embedded-engine.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { EngineError } from "../../src/errors.ts";
import type { ScheduleOptions } from "../../src/index.ts";
import { WALL_EPOCH_MS } from "../../src/testing/simulated/sim-process.ts";
import { startBackedUpCluster } from "./backup-fixture.ts";
import { IMMEDIATE_CLOCK } from "./checkers/backup-checker.ts";
import { SimDeployment, type ReplicaStart, type SimReplica } from "./discovery-deployment.ts";
import type { SimBucket } from "./sim-bucket.ts";

type Damage = (bucket: SimBucket) => void;

const DAY_MS = 86_400_000;
const FIRST_DAY = Math.floor(WALL_EPOCH_MS / DAY_MS);

export function namesOf({ objects }: SimBucket, kind: "base" | "log"): readonly string[] {
  return [...objects.keys()].filter((name) => name.includes(`/${kind}_`));
}

function rewrite({ objects }: SimBucket, name: string, change: (object: Uint8Array) => Uint8Array): void {
  objects.set(name, change(objects.get(name)!));
}

const deleteBases: Damage = (bucket) => namesOf(bucket, "base").forEach((name) => bucket.objects.delete(name));
const deleteIncrement: Damage = (bucket) => bucket.objects.delete(namesOf(bucket, "log")[1]!);
/** The damage that a listing reveals. */
const DAMAGES: readonly Damage[] = [
  deleteBases,
  deleteIncrement,
  (bucket) => bucket.objects.delete(namesOf(bucket, "log").at(-1)!),
  (bucket) => [...namesOf(bucket, "base"), ...namesOf(bucket, "log")].forEach((name) => bucket.objects.delete(name)),
  (bucket) => rewrite(bucket, namesOf(bucket, "base")[0]!, (object) => object.subarray(0, -1)),
];
const corruptBase: Damage = (bucket) => rewrite(bucket, namesOf(bucket, "base")[0]!, (object) => object.map((byte) => ~byte));

function createDeployment(seed: number): SimDeployment {
  return new SimDeployment({ seed, discovery: "bucket", hasBackup: true });
}

/** Returns a deployment under load whose backup has a base and a few increments. */
async function deploy(seed: number, count = 1): Promise<SimDeployment> {
  const deployment = createDeployment(seed);
  await deployment.scaleTo(count);
  await deployment.scheduler.advance(7_000);
  return deployment;
}

/** Returns in the very event in which Engine.open resolves. */
export async function wake(
  deployment: SimDeployment,
  options: ReplicaStart & { wallOffsetMs?: number } = {},
): Promise<SimReplica> {
  const { wallOffsetMs = 0, ...start } = options;
  const replica = deployment.start(start);
  replica.process.machine.wallOffsetMs = wallOffsetMs;
  const deadline = deployment.scheduler.now + 60_000;
  await deployment.scheduler.run(() => replica.engine !== undefined || deployment.scheduler.now > deadline);
  assert.ok(replica.engine !== undefined, `no progress: ${replica.logs.join("\n")}`);
  return replica;
}

export async function call<T>(
  deployment: SimDeployment,
  replica: SimReplica,
  use: (engine: EmbeddedEngine) => Promise<T>,
): Promise<T> {
  let result: Promise<T> | undefined;
  let isSettled = false;
  const onSettled = (): void => void (isSettled = true);
  replica.process.deliver(() => void (result = use(replica.engine!)).then(onSettled, onSettled));
  await deployment.until("a call returns", () => isSettled);
  return result!;
}

/** Stops every replica, expects a seal within `limitMs`, and continues on a new disk. */
async function expectSeal(deployment: SimDeployment, limitMs: number): Promise<void> {
  const stopping = deployment.running;
  for (const replica of stopping) deployment.stop(replica);
  await deployment.until("the replicas have stopped", () => deployment.running.length === 0, limitMs);
  for (const { closeError } of stopping) assert.ok(closeError === undefined, `the seal failed: ${closeError?.message}`);
  deployment.bucket.stall = undefined;
  await deployment.scaleTo(1);
}

/** Returns the revision that a restore yields, or undefined if it is rejected. */
async function restore({ bucket, random }: SimDeployment, target: BackupTarget): Promise<number | undefined> {
  const codec = new ObjectCodec(undefined);
  const reader = new BackupReader({ bucket: bucket.open(), codec, clock: IMMEDIATE_CLOCK, random });
  try {
    const plan = await planCheckedRestore(reader, await reader.list(), target);
    return (await replayPlan(reader, plan, target)).kv.revision;
  } catch (error) {
    if (EngineError.is(error, "NOT_FOUND")) return undefined;
    throw error;
  }
}

interface Write {
  readonly revision: number;
  /** When it was acknowledged, plus the millisecond by which rounding can advance a timestamp. */
  readonly toTimeMs: number;
}

function write(deployment: SimDeployment, replica: SimReplica): Promise<Write> {
  return call(deployment, replica, async (engine) => {
    const { revision } = await engine.put("written", "");
    return { revision, toTimeMs: replica.process.machine.wallNow() + 1 };
  });
}

/** Returns an idle deployment that was sealed just after it had stored a key with each of these TTLs. */
async function sealWithKeys(seed: number, ttlsMs: readonly number[], usesHostClocks = false): Promise<SimDeployment> {
  const deployment = createDeployment(seed);
  deployment.isIdle = true;
  deployment.bucket.usesHostClocks = usesHostClocks;
  await call(deployment, await wake(deployment), (engine) =>
    Promise.all(ttlsMs.map((ttlMs) => engine.put(`ttl/${ttlMs}`, "", { ttlMs }))),
  );
  await deployment.scaleTo(0);
  return deployment;
}

function hasKey(deployment: SimDeployment, replica: SimReplica, ttlMs: number): Promise<boolean> {
  return call(deployment, replica, async (engine) => (await engine.get(`ttl/${ttlMs}`)) !== undefined);
}

/** Runs a daily task on the replica for a while. Returns what became of each occurrence, by its day since the Unix epoch. */
async function runDailyTask(
  deployment: SimDeployment,
  replica: SimReplica,
  ifMissed: ScheduleOptions["ifMissed"],
): Promise<readonly (readonly [day: number, outcome: string])[]> {
  const outcomes: [number, string][] = [];
  const record = (scheduledAt: Date, outcome: string): number => outcomes.push([scheduledAt.getTime() / DAY_MS, outcome]);
  const options: ScheduleOptions = { ifMissed, onSkipped: ({ scheduledAt, reason }) => record(scheduledAt, reason) };
  await call(deployment, replica, async (engine) =>
    engine.schedule("tasks/daily", { everyMs: DAY_MS }, options, ({ scheduledAt }) => record(scheduledAt, "ran")),
  );
  await deployment.scheduler.advance(3_000);
  return outcomes;
}

/** Returns an idle deployment that was sealed with a daily task. */
async function sealWithTask(seed: number): Promise<SimDeployment> {
  const deployment = createDeployment(seed);
  deployment.isIdle = true;
  await runDailyTask(deployment, await wake(deployment), "all");
  await deployment.scaleTo(0);
  return deployment;
}

export const SCENARIOS: Readonly<Record<string, (seed: number) => Promise<void>>> = {
  /** @guarantee tasks */
  "a task that fell due at zero follows its ifMissed, also on a replica that joins a later cluster": async (seed) => {
    for (const [ifMissed, expected] of [
      ["all", ["ran", "ran"]],
      ["latest", ["missed", "ran"]],
      ["skip", ["missed", "missed"]],
    ] as const) {
      const deployment = await sealWithTask(seed);
      for (const count of [1, 0, 1]) await deployment.scaleTo(count);
      const replica = await wake(deployment, { wallOffsetMs: 2 * DAY_MS });
      const outcomes = await runDailyTask(deployment, replica, ifMissed);
      assert.deepEqual(
        outcomes,
        expected.map((outcome, i) => [FIRST_DAY + 1 + i, outcome]),
        "the task did not catch up",
      );
    }
  },

  /** @guarantee tasks */
  "a run that an abandoned cluster may have started is not repeated, even after a later seal": async (seed) => {
    const deployment = await sealWithTask(seed);
    const lost = await wake(deployment, { wallOffsetMs: DAY_MS });
    deployment.bucket.maxObjectBytes = 0;
    assert.deepEqual(await runDailyTask(deployment, lost, "all"), [[FIRST_DAY + 1, "ran"]]);
    deployment.crash(lost);
    await deployment.scheduler.advance(100);
    deployment.bucket.maxObjectBytes = Number.POSITIVE_INFINITY;
    deployment.start({ abandonCluster: deployment.clusters.at(-1) });
    await deployment.settle();
    await deployment.scaleTo(0);
    const outcomes = await runDailyTask(deployment, await wake(deployment, { wallOffsetMs: DAY_MS }), "all");
    assert.deepEqual(outcomes, [[FIRST_DAY + 1, "unconfirmed"]], "the task ran twice");
  },

  /** @guarantee discovery */
  "the last replica replaces what the backup has lost before it seals": async (seed) => {
    for (const damage of DAMAGES) {
      const deployment = await deploy(seed);
      deployment.isIdle = true;
      await deployment.scheduler.advance(3_000);
      damage(deployment.bucket);
      await expectSeal(deployment, 3_000);
    }
  },

  "a damaged backup that cannot be replaced is not reported as complete": async (seed) => {
    const deployment = await deploy(seed);
    const [last] = deployment.running;
    deployment.isIdle = true;
    await deployment.scheduler.advance(3_000);
    deleteBases(deployment.bucket);
    // The last increment fits, but a base does not.
    deployment.bucket.maxObjectBytes = 500;
    await deployment.scaleTo(0);
    assert.doesNotMatch(last!.logs.join("\n"), /backup is complete|sealed the backup/, "a false claim");
    assert.ok(EngineError.is(last!.closeError, "UNAVAILABLE"));
  },

  /** @guarantee continuous-backup */
  "an idle cluster notices a lost object, and claims nothing until it has replaced it": async () => {
    for (const damage of [deleteBases, deleteIncrement]) {
      const { cluster, backup, leader, write: put, followerStatus } = await startBackedUpCluster();
      // So many writes lead to a second base, and with it an older one to fall back on.
      await put(damage === deleteBases ? 290 : 40);
      await cluster.scheduler.advance(2_000);
      damage(backup.bucket);
      backup.bucket.isFull = true;
      await cluster.scheduler.advance(62_000);
      assert.ok((await followerStatus()).backup?.restorableRevision === undefined, "a false claim");
      const { reply } = internalsOf(leader().engine!)!.context.calls.inspect(1_000);
      await cluster.scheduler.advance(100);
      assert.ok(((await reply).inspection.backupLagMs ?? 0) > 60_000, "a false claim");
      backup.bucket.isFull = false;
      await cluster.scheduler.advance(12_000);
      const { revision, backup: status } = await followerStatus();
      assert.equal(status?.restorableRevision, revision);
      backup.reported.clear();
      backup.reported.add(revision);
      await backup.check();
    }
  },

  "a periodic check of a long chain always covers its base": async (seed) => {
    const deployment = await deploy(seed);
    await deployment.scheduler.advance(25_000);
    const bucket = deployment.bucket.open();
    const [timeline] = readTimelines([...deployment.bucket.objects].map(([name, { length }]) => ({ name, bytes: length })));
    const chain = timeline!.chains(NO_KEY_ID)[0]!;
    const checker = new ChainChecker(bucket, timeline!, chain);
    await checker.checkNext();
    deleteBases(deployment.bucket);
    assert.ok((await checker.checkSome())?.upload === chain[0], "the base was not checked");
  },

  /** @guarantee continuous-backup */
  "an idle cluster renews its base ahead of a lifecycle rule, and keeps few of the old ones": async (seed) => {
    const deployment = await deploy(seed);
    const { bucket, scheduler } = deployment;
    deployment.isIdle = true;
    const { revision, toTimeMs } = await write(deployment, deployment.leader);
    await scheduler.advance(600_000);
    assert.ok(namesOf(bucket, "base").length <= 5, "bases pile up");
    assert.ok((await restore(deployment, { toTimeMs }))! >= revision, "the idle cluster lost its history");
    const oldestMs = deployment.leader.process.machine.wallNow() - 130_000;
    for (const name of [...bucket.objects.keys()]) if (Number(/_t(\d+)_/.exec(name)?.[1]) < oldestMs) bucket.objects.delete(name);
    assert.ok((await restore(deployment, {}))! >= revision, "the base has expired");
  },

  /** @guarantee discovery */
  "the disk that sealed a cluster repairs its backup": async (seed) => {
    // A step of discovery starts over if any of its requests fails, so with failures the time has a long tail.
    for (const [failureRate, timeoutMs] of [
      [0, 10_000],
      [0.1, 300_000],
    ] as const) {
      for (const damage of [...DAMAGES, corruptBase]) {
        const deployment = await deploy(seed);
        await deployment.scaleTo(0);
        damage(deployment.bucket);
        const waiting = deployment.start();
        await deployment.scheduler.advance(3_000);
        assert.ok(waiting.engine === undefined, "a replica started from a damaged backup");
        deployment.bucket.failureRate = failureRate;
        deployment.start({ disk: deployment.replicas[0]!.disk });
        await deployment.until("the repair is done", () => waiting.engine !== undefined, timeoutMs);
        await deployment.settle();
        assert.equal(deployment.clusters.length, 2);
      }
    }
  },

  "a repair survives crashes, and the other old disks wait for it": async (seed) => {
    const deployment = await deploy(seed, 3);
    const old = deployment.running;
    const crashed = old.find((replica) => replica !== deployment.leader)!;
    deployment.crash(crashed);
    await deployment.scaleTo(0);
    deleteBases(deployment.bucket);
    const { disk } = old.find(({ logs }) => logs.some((line) => line.startsWith("sealed the backup")))!;
    const others = old.filter((replica) => replica.disk !== disk).map((replica) => deployment.start({ disk: replica.disk }));
    await deployment.scheduler.advance(5_000);
    for (const { logs } of others) assert.match(logs.join("\n"), /lacks its last writes.*data directory of its last member/);
    for (let requests = 1; namesOf(deployment.bucket, "base").length === 0; requests++) {
      assert.ok(requests < 30, "no progress");
      const replica = deployment.start({ disk });
      replica.requestsLeft = requests;
      await deployment.until("it crashes", () => !replica.process.alive);
      await deployment.scheduler.advance(100);
    }
    await deployment.settle();
  },

  "repairs that do not help are rare, and keep the disk": async (seed) => {
    const deployment = await deploy(seed);
    const { bucket, scheduler } = deployment;
    await deployment.scaleTo(0);
    const corrupted = new Set<string>();
    // No request stalls, but each finds every base corrupt.
    bucket.stall = () => {
      for (const name of namesOf(bucket, "base"))
        if (!corrupted.has(name)) rewrite(bucket, name, (object) => object.toReversed());
      for (const name of namesOf(bucket, "base")) corrupted.add(name);
      return undefined;
    };
    deployment.start({ disk: deployment.replicas[0]!.disk });
    await scheduler.advance(30_000);
    assert.ok(corrupted.size <= 3, "bases pile up");
    bucket.stall = undefined;
    await deployment.settle();
  },

  "a stalled request at any step delays the seal by about a second": async (seed) => {
    for (const when of ["before", "after"] as const) {
      for (let step = 0, hasStalled = true; hasStalled; step++) {
        const deployment = await deploy(seed);
        let requests = 0;
        deployment.bucket.stall = () => (requests++ === step ? when : undefined);
        await expectSeal(deployment, 3_000);
        hasStalled = requests > step;
        assert.ok(hasStalled || step > 3);
      }
    }
  },

  "requests that stalled before the stop do not delay the seal": async (seed) => {
    const deployment = await deploy(seed, 3);
    deployment.bucket.stall = () => "before";
    await deployment.scheduler.advance(5_000);
    deployment.bucket.stall = undefined;
    await expectSeal(deployment, 8_000);
  },

  "a seal does not wait for a slow listing": async (seed) => {
    const deployment = await deploy(seed);
    deployment.bucket.stall = (operation) => (operation === "list" ? "before" : undefined);
    await expectSeal(deployment, 4_000);
  },

  /** @guarantee discovery */
  "a seal outlasts an outage of most of the grace period": async (seed) => {
    for (const stalls of [false, true]) {
      const deployment = await deploy(seed);
      const { bucket, scheduler } = deployment;
      if (stalls) bucket.stall = () => "before";
      else bucket.failureRate = 1;
      scheduler.after(25_000, () => Object.assign(bucket, { stall: undefined, failureRate: 0 }));
      await expectSeal(deployment, 30_000);
    }
  },

  /** @guarantee host-isolation */
  "five seconds are enough to seal, despite a job that ignores its signal and a learner that stays": async (seed) => {
    for (const [voters, learners] of [
      [1, 0],
      [1, 1],
      [2, 0],
      [3, 0],
    ] as const) {
      const deployment = createDeployment(seed);
      const stopping = Array.from({ length: voters }, () => deployment.start({ closeTimeoutMs: 4_500 }));
      await deployment.settle();
      if (learners > 0) deployment.start({ role: "learner" });
      await deployment.scheduler.advance(15_000);
      for (const replica of stopping) {
        await call(deployment, replica, async (engine) => {
          await engine.queue(replica.name).add(null);
          await new Promise<void>((started) => engine.queue(replica.name).work(() => new Promise(() => started())));
        });
      }
      for (const replica of stopping) deployment.stop(replica);
      await deployment.until("the replicas have stopped", () => stopping.every(({ process }) => !process.alive), 4_600);
      const isSealed = [...deployment.bucket.objects.keys()].some((name) => name.endsWith("_seal"));
      assert.ok(isSealed, `the seal failed with ${voters} voters and ${learners} learners`);
    }
  },

  /** @guarantee discovery */
  "close() rejects within the grace period if the seal fails, and the disk finishes it later": async (seed) => {
    const deployment = await deploy(seed);
    const [last] = deployment.running;
    let hasRunHook = false;
    internalsOf(last!.engine!)!.onClosed = () => void (hasRunHook = true);
    deployment.bucket.cutOff.add(last!.process);
    deployment.stop(last!);
    await deployment.until("it has stopped", () => !last!.process.alive, 29_000);
    const error = last!.closeError;
    assert.ok(EngineError.is(error, "UNAVAILABLE"), "close() hid the failure");
    assert.match(error.message, /failed to seal the backup; keep this data directory.*create failed/);
    assert.deepEqual(
      [error.details.reason, error.isRetryable, last!.engine!.state.kind, hasRunHook],
      ["unsealed", false, "closed", true],
    );
    deployment.start({ disk: last!.disk });
    await deployment.settle();
  },

  /** @guarantee continuous-backup */
  "a restore to the time of the first write after a wake has that write": async (seed) => {
    const deployment = createDeployment(seed);
    deployment.isIdle = true;
    await deployment.scaleTo(1);
    const writes: Write[] = [];
    for (let round = 0; round < 3; round++) {
      await deployment.scaleTo(0);
      writes.push(await write(deployment, await wake(deployment)));
    }
    await deployment.scaleTo(0);
    for (const { revision, toTimeMs } of writes)
      assert.ok((await restore(deployment, { toTimeMs })) === revision, "the first write cannot be restored");
  },

  /** @guarantee continuous-backup */
  "a restore to a time before a late first base is exact or rejected": async (seed) => {
    for (const isAbandoned of [false, true]) {
      const deployment = createDeployment(seed);
      const { bucket, scheduler } = deployment;
      deployment.isIdle = true;
      const first = await wake(deployment);
      const before = await write(deployment, first);
      await scheduler.advance(3_000);
      if (isAbandoned) deployment.crash(first);
      await deployment.scaleTo(0);
      await scheduler.advance(10_000);
      const restoreWhileDown = (): Promise<number | undefined> => restore(deployment, { toTimeMs: before.toTimeMs + 8_000 });
      // The successor's uploader cannot list its timeline, so it takes no base.
      // Unlike a node that tries to join, it opens with a cluster ID.
      const isOpen = (): boolean => deployment.replicas[1]!.logs.some((line) => /^opened \S+ \w{16} \w{16}/.test(line));
      bucket.stall = (operation) => (operation === "list" && isOpen() ? "before" : undefined);
      const next = await wake(deployment, isAbandoned ? { abandonCluster: first.engine!.clusterId } : {});
      const { toTimeMs } = await write(deployment, next);
      bucket.stall = undefined;
      await call(deployment, next, () => next.member!.node!.backup!.flush());
      const after = await write(deployment, next);
      await deployment.scaleTo(0);
      assert.ok((await restore(deployment, { toTimeMs })) === undefined, "older data was restored");
      assert.equal(await restore(deployment, { toTimeMs, timeline: first.engine!.clusterId }), before.revision);
      assert.ok((await restoreWhileDown()) === before.revision, "a time without a cluster was rejected");
      assert.equal(await restore(deployment, { toTimeMs: after.toTimeMs }), after.revision);
      bucket.objects.delete(namesOf(bucket, "base").at(-1)!);
      assert.ok((await restore(deployment, { toTimeMs: after.toTimeMs })) === undefined, "older data was restored");
    }
  },

  "a TTL runs out over bursts that are each shorter": async (seed) => {
    const deployment = await sealWithKeys(seed, [12_000]);
    const found: boolean[] = [];
    for (let burst = 0; burst < 4; burst++) {
      found.push(await hasKey(deployment, await wake(deployment), 12_000));
      await deployment.scheduler.advance(4_500);
      await deployment.scaleTo(0);
    }
    assert.deepEqual(found, [true, true, true, false], "wrong expiry");
  },

  /** @guarantee discovery */
  "time spent sealed counts by the bucket's clock, whatever the host's says": async (seed) => {
    for (const wallOffsetMs of [0, DAY_MS, -DAY_MS]) {
      const deployment = await sealWithKeys(seed, [50_000, 65_000]);
      await deployment.scheduler.advance(60_000);
      const replica = await wake(deployment, { wallOffsetMs });
      const found = [await hasKey(deployment, replica, 50_000), await hasKey(deployment, replica, 65_000)];
      await deployment.scheduler.advance(12_000);
      assert.deepEqual([...found, await hasKey(deployment, replica, 65_000)], [false, true, false], "wrong expiry");
    }
  },

  "a lease outlives its holder's deadline, even if the bucket's servers disagree by seconds": async (seed) => {
    const deployment = createDeployment(seed);
    const { bucket, scheduler } = deployment;
    deployment.isIdle = true;
    const first = await wake(deployment);
    const lease = await call(deployment, first, (engine) => engine.lease({ ttlMs: 30_000, keepAlive: false }));
    // An outage extends a lease, so only a key's own TTL shows a small error in its length.
    await call(deployment, first, (engine) => engine.put("ttl/50000", "", { ttlMs: 50_000 }));
    await scheduler.advance(20_000);
    // A renewal has no revision, so only the seal uploads it.
    const deadline = scheduler.now + 30_000;
    await call(deployment, first, (engine) => engine.leases.renew(lease.id));
    await deployment.scaleTo(0);
    await scheduler.advance(20_000);
    bucket.clockOffsetMs = 3_000;
    const next = await wake(deployment);
    await scheduler.advance(deadline - scheduler.now - 100);
    assert.ok(await hasKey(deployment, next, 50_000), "wrong expiry");
    await assert.doesNotReject(
      call(deployment, next, (engine) => engine.put("held", "", { lease: lease.id })),
      "wrong expiry",
    );
  },

  "a leader that leaves right after its successor has joined with a snapshot leaves no gap": async (seed) => {
    const deployment = await deploy(seed, 2);
    await deployment.until("the log is too long to replay", () => deployment.leader.raft()!.lastIndex > 600);
    for (let round = 0; round < 4; round++) {
      const { leader } = deployment;
      deployment.stop(deployment.running.find((replica) => replica !== leader)!);
      await deployment.until("the follower has stopped", () => deployment.running.length === 1);
      await deployment.scheduler.advance(deployment.random.between(3_000, 5_000));
      await wake(deployment);
      deployment.stop(leader);
      await deployment.settle();
      await deployment.scaleTo(2);
    }
    await deployment.scheduler.advance(5_000);
    const objects = [...deployment.bucket.objects].map(([name, { byteLength }]) => ({ name, bytes: byteLength }));
    const [timeline] = readTimelines(objects);
    assert.equal(timeline!.chains(NO_KEY_ID).length, 1, "the backup has a gap");
  },

  "the timestamps of a directory count only if one clock made them": async (seed) => {
    for (const [name, wallOffsetMs, expected] of [
      ["r1", 0, [false, true]],
      ["r1", DAY_MS, [true, true]],
      ["r2", DAY_MS, [true, true]],
    ] as const) {
      const deployment = await sealWithKeys(seed, [50_000, 70_000], true);
      await deployment.scheduler.advance(60_000);
      const replica = await wake(deployment, { name, wallOffsetMs });
      const found = [await hasKey(deployment, replica, 50_000), await hasKey(deployment, replica, 70_000)];
      assert.deepEqual(found, expected, "wrong expiry");
    }
  },
};
