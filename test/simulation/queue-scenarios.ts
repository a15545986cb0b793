/**
 * Jobs in a deployment whose revision never changes, through backups, seals and recoveries. Each scenario rejects on a violation.
 */
import assert from "node:assert/strict";
import { NO_KEY_ID, ObjectCodec } from "../../src/backup/object-codec.ts";
import { BackupReader } from "../../src/backup/restore/backup-reader.ts";
import { planCheckedRestore } from "../../src/backup/restore/later-writes.ts";
import { replayPlan } from "../../src/backup/restore/replay.ts";
import { verifyTimeline } from "../../src/backup/restore/verify.ts";
import { readTimelines } from "../../src/backup/timeline.ts";
import type { BackupTarget } from "../../src/client/backup-access.ts";
import { countJobs } from "../../src/features/queues/state/reads/queue-lookups.ts";
import type { KvMachine } from "../../src/core/kv/machine/machine.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { IMMEDIATE_CLOCK } from "./checkers/backup-checker.ts";
import { SimDeployment, type SimReplica } from "./discovery-deployment.ts";
import { call, namesOf, wake } from "./sealing-scenarios.ts";
import { QueueWorkload } from "./workloads/queue-workload.ts";

function createDeployment(seed: number): SimDeployment {
  const deployment = new SimDeployment({ seed, discovery: "bucket", hasBackup: true, ifQuorumLost: "recover" });
  deployment.isIdle = true;
  return deployment;
}

async function deployWorkload(seed: number, count: number): Promise<{ deployment: SimDeployment; workload: QueueWorkload }> {
  const deployment = createDeployment(seed);
  const workload = new QueueWorkload(
    deployment.random.split("queues"),
    () => deployment.leader?.process.machine.wallNow() ?? Number.POSITIVE_INFINITY,
  );
  deployment.onOpened = ({ process }, engine) => workload.attach(process, engine);
  await deployment.scaleTo(count);
  await deployment.scheduler.advance(5_000);
  return { deployment, workload };
}

/** Stops the producers, waits until every acknowledged job has run, checks the state, and resumes them. */
async function drain(deployment: SimDeployment, workload: QueueWorkload): Promise<void> {
  workload.isIdle = true;
  await deployment.scheduler.advance(1_000);
  await deployment.until(
    "no acknowledged job is lost",
    () => workload.pending.length === 0 && !deployment.leader.machine()!.applying,
    40_000,
  );
  workload.throwIfViolated();
  workload.check(deployment.leader.machine()!);
  workload.isIdle = false;
}

function readerOf({ bucket, random }: SimDeployment): BackupReader {
  return new BackupReader({ bucket: bucket.open(), codec: new ObjectCodec(undefined), clock: IMMEDIATE_CLOCK, random });
}

async function restore(deployment: SimDeployment, target: BackupTarget): Promise<KvMachine> {
  const reader = readerOf(deployment);
  const plan = await planCheckedRestore(reader, await reader.list(), target);
  return (await replayPlan(reader, plan, target)).kv;
}

/** Returns the number of waiting jobs in the queue of addJob(). */
async function restoreJobs(deployment: SimDeployment, target: BackupTarget): Promise<number> {
  const { store } = (await restore(deployment, target)).features.queues;
  const queue = store.findQueue(Buffer.from(QUEUE_PREFIX));
  return queue === undefined ? 0 : countJobs(store, queue).waiting;
}

const QUEUE_PREFIX = "__d-engine/queues/q/";

/** Returns a time just after the job was added. */
async function addJob(deployment: SimDeployment, replica: SimReplica = deployment.leader): Promise<number> {
  await call(deployment, replica, (engine) => engine.queue("q").add({}));
  return replica.process.machine.wallNow();
}

async function inspectBackup(deployment: SimDeployment): Promise<{ lagMs: number | undefined; restorableAtMs: number }> {
  return call(deployment, deployment.leader, async (engine) => {
    const { calls } = internalsOf(engine)!.context;
    const { inspection } = await calls.inspect(5_000).reply;
    return { lagMs: inspection.backupLagMs, restorableAtMs: inspection.backup!.restorableAtMs! };
  });
}

export const SCENARIOS: Readonly<Record<string, (seed: number) => Promise<void>>> = {
  "jobs survive scaling to zero, which advances neither the revision nor the sequence": async (seed) => {
    const { deployment, workload } = await deployWorkload(seed, 3);
    for (const count of [1, 2]) {
      await deployment.scaleTo(0);
      await deployment.scaleTo(count);
      await deployment.scheduler.advance(2_000);
    }
    await drain(deployment, workload);
    const { revision, unversioned } = deployment.leader.machine()!;
    assert.equal(deployment.clusters.length, 3);
    assert.ok(revision === 1 && unversioned.sequence < 1e6, `a wake skipped to ${revision} and ${unversioned.sequence}`);
  },

  /** @guarantee continuous-backup */
  "a recovery loses only the jobs after the restorable time, and repeats no token": async (seed) => {
    const { deployment, workload } = await deployWorkload(seed, 1);
    for (let round = 0; round < 2; round++) {
      const { restorableAtMs } = await inspectBackup(deployment);
      assert.ok(deployment.leader.process.machine.wallNow() - restorableAtMs < 4_000, "the backup is stale");
      // The lost cluster issues tokens that the backup never sees.
      deployment.bucket.isFull = true;
      await deployment.scheduler.advance(1_000);
      deployment.crash(deployment.leader);
      await deployment.scheduler.advance(100);
      deployment.bucket.isFull = false;
      workload.forgetAfter(restorableAtMs);
      await deployment.scaleTo(1);
      await drain(deployment, workload);
      await deployment.scheduler.advance(3_000);
    }
  },

  /** @guarantee continuous-backup */
  "a busy queue is backed up, verified and pruned, and idle workers upload nothing": async (seed) => {
    const { deployment, workload } = await deployWorkload(seed, 1);
    const [first] = namesOf(deployment.bucket, "base");
    for (let round = 0; round < 13; round++) {
      for (const [isIdle, durationMs] of [
        [true, 9_000],
        [false, 1_000],
      ] as const) {
        workload.isIdle = isIdle;
        await deployment.scheduler.advance(durationMs);
      }
    }
    assert.ok(!deployment.bucket.objects.has(first!), "nothing was pruned");
    assert.ok((await verifyTimeline(readerOf(deployment), undefined)).hashesCompared >= 2);
    await drain(deployment, workload);
    workload.isIdle = true;
    await deployment.scheduler.advance(5_000);
    workload.check(await restore(deployment, {}));
    const increments = new Set(namesOf(deployment.bucket, "log"));
    await deployment.scheduler.advance(100_000);
    assert.deepEqual(
      namesOf(deployment.bucket, "log").filter((name) => !increments.has(name)),
      [],
    );
    const { lagMs, restorableAtMs } = await inspectBackup(deployment);
    assert.ok(lagMs === 0 && deployment.leader.process.machine.wallNow() - restorableAtMs < 2_000, "an idle backup lags");
  },

  "the lag is the age of the oldest job that the backup lacks": async (seed) => {
    const deployment = createDeployment(seed);
    await deployment.scaleTo(1);
    await deployment.scheduler.advance(20_000);
    deployment.bucket.maxObjectBytes = 150;
    const addedAtMs = await addJob(deployment);
    await deployment.scheduler.advance(10_000);
    await addJob(deployment);
    const { lagMs, restorableAtMs } = await inspectBackup(deployment);
    assert.ok(lagMs! >= 10_000 && lagMs! < 12_000 && restorableAtMs < addedAtMs, `a false claim: a lag of ${lagMs} ms`);
  },

  /** @guarantee continuous-backup */
  "a time restores its jobs, a revision those of its first moment, and a gap is not skipped": async (seed) => {
    const deployment = createDeployment(seed);
    await deployment.scaleTo(1);
    await deployment.scheduler.advance(3_000);
    await addJob(deployment);
    const { revision } = await call(deployment, deployment.leader, (engine) => engine.put("key", ""));
    const times: number[] = [];
    // The last job follows a second base.
    for (const waitMs of [100, 100, 5_000, 70_000, 5_000, 5_000]) {
      times.push(await addJob(deployment));
      await deployment.scheduler.advance(waitMs);
    }
    assert.equal(namesOf(deployment.bucket, "base").length, 2);
    const tip = readTimelines(await readerOf(deployment).list())[0]!
      .chains(NO_KEY_ID)
      .at(-1)!
      .at(-1)!;
    assert.ok(Math.abs(tip.timeMs - times.at(-1)!) < 100, "an increment has a stale time");
    for (const [at, toTimeMs] of times.entries()) assert.equal(await restoreJobs(deployment, { toTimeMs }), at + 2, "wrong jobs");
    assert.equal(await restoreJobs(deployment, { toRevision: revision }), 1, "wrong jobs");
    deployment.bucket.objects.delete(namesOf(deployment.bucket, "log").at(-2)!);
    for (const target of [{}, { toTimeMs: times.at(-1)! }])
      await assert.rejects(restore(deployment, target), { code: "NOT_FOUND" }, "a gap was skipped");
  },

  "a time at which the next cluster had jobs but no base is not restored from the previous one": async (seed) => {
    const deployment = createDeployment(seed);
    await deployment.scaleTo(1);
    await addJob(deployment);
    await deployment.scaleTo(0);
    await deployment.scheduler.advance(5_000);
    deployment.bucket.maxObjectBytes = 250;
    const replica = await wake(deployment);
    const beforeMs = replica.process.machine.wallNow() - 3_000;
    const toTimeMs = await addJob(deployment, replica);
    await deployment.scheduler.advance(1_000);
    // The pending base was taken before the job. Losing it makes the leader take a later one.
    deployment.bucket.maxObjectBytes = Number.POSITIVE_INFINITY;
    await deployment.scheduler.advance(12_000);
    deployment.bucket.objects.delete(namesOf(deployment.bucket, "base").at(-1)!);
    await deployment.scaleTo(0);
    await assert.rejects(restore(deployment, { toTimeMs }), /may have had writes/, "a job was skipped");
    assert.equal(await restoreJobs(deployment, { toTimeMs: beforeMs }), 1);
  },

  "the time at zero counts toward a queue's rate limit, even without a lease": async (seed) => {
    const deployment = createDeployment(seed);
    await deployment.scaleTo(1);
    await addJob(deployment);
    await deployment.scaleTo(0);
    await deployment.scheduler.advance(60_000);
    await deployment.scaleTo(1);
    assert.ok(deployment.leader.machine()!.unversioned.windowOffsetMs > 50_000, "the window clock stood still");
  },
};
