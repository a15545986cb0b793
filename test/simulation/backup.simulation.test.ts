/** Continuous backup under the simulator's faults, and the mutants that its checker must detect. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { readTimelines } from "../../src/backup/timeline.ts";
import { startBackedUpCluster } from "./backup-fixture.ts";
import type { SwarmProfile } from "./fault-plan.ts";
import { buildSimulator } from "./mutants/mutant-bundle.ts";
import { BACKUPS, CROWDED, PRUNED_BACKUPS } from "./profiles.ts";
import { simulate } from "./simulation.ts";
import { firstIfShort, slowTest, unlessShort } from "../support/depth.ts";

const SEEDS = firstIfShort([1, 2, 3, 4, 5, 6]);
/** Simulated clients' writes do not share log entries, but keys that expire together do. */
const EXPIRING: SwarmProfile = {
  ...BACKUPS,
  faultsMs: 1_500,
  workload: { ...CROWDED, clientsPerNode: 6, keys: 200, writeShare: 1, ttlShare: 1 },
};

test("a restore stops at a revision in the middle of a log entry", async () => {
  await simulate({ seed: 1, profile: EXPIRING });
});

/**
 * @guarantee continuous-backup
 *
 * A revision that the continuous backup reports as restorable can be restored.
 *
 * Within the retention period, a restore to such a revision yields the cluster's state at that revision,
 * whichever members uploaded it. A wrong key, a gap, or a missing or modified object fails the restore before it
 * writes anything. A restored cluster starts above every revision in the bucket and above every earlier restore.
 * A slow, full or unreachable bucket neither blocks writes nor fills a disk, and an idle cluster only checks a
 * few objects a minute and renews its base. "Backup is complete" is logged only after every object that it
 * depends on was seen in the bucket. A restore to a time never falls back to an earlier cluster's data.
 *
 * The same holds for jobs and rate-limit counters through the reported restorable time. A restore to a time
 * yields their state at that time, and a restore to a revision their state when it was written. No job of a
 * restored cluster gets a fencing token of an earlier one.
 *
 * Exceptions:
 *
 * - Writes after the newest restorable revision are lost with the disks. With default settings, a bucket that
 *   keeps up and some idle CPU time, these are at most the last five seconds. See the measurements
 *   (docs/performance.md#keys).
 * - If the bucket fails for longer than the members retain their log, the revisions in between cannot be
 *   restored.
 * - An object that someone else deletes is noticed at the next check: the newest base within a minute, and its
 *   increments in rotation. Older objects, and changes that keep an object's size, are checked only by `backup
 *   verify`.
 * - A restore with `bumpRevision: 0` may repeat revisions, and therefore fencing tokens.
 */
test("uploads that overlap because an old and a new leader both wrote them restore to the cluster's state", async () => {
  for (const seed of SEEDS) await simulate({ seed, profile: BACKUPS });
});

/** @guarantee continuous-backup */
slowTest("after any pruning, every revision in the retention period can be restored", async () => {
  for (const seed of SEEDS) await simulate({ seed, profile: PRUNED_BACKUPS });
});

/** @guarantee continuous-backup */
test("the steady state sends no LIST, and an idle cluster that holds a lock only checks its chain once a minute", async () => {
  const { cluster, backup, leader, write } = await startBackedUpCluster();
  const { requests } = backup.bucket;
  requests.length = 0;
  leader().process!.deliver(() => void leader().engine!.lock("held"));
  await write(60);
  await cluster.scheduler.advance(2_000);
  assert.deepEqual(new Set(requests.splice(0)), new Set(["create", "has"]));
  const { appliedIndex } = cluster.inspect(leader())!;
  await cluster.scheduler.advance(20_000);
  assert.ok(cluster.inspect(leader())!.appliedIndex > appliedIndex, "the lease was renewed");
  assert.deepEqual(requests, []);
  await cluster.scheduler.advance(300_000);
  assert.deepEqual(new Set(requests), new Set(["has"]));
  assert.ok(requests.length <= 5 * 11, `${requests.length} requests`);
});

test("a full bucket neither blocks writes nor grows the log without bound, and a new base heals the gap", async () => {
  const { cluster, backup, leader, write, followerStatus } = await startBackedUpCluster();
  backup.bucket.isFull = true;
  await write(200, "v".repeat(2_000));
  const { firstIndex, lastIndex } = cluster.inspect(leader())!.raft!;
  assert.ok(lastIndex - firstIndex < 80, `the log has ${lastIndex - firstIndex} entries`);
  const failing = await followerStatus();
  assert.deepEqual([failing.revision, failing.backup?.restorableRevision], [201, 1]);
  assert.match(failing.warnings.join(), /backup is failing: create failed/);
  backup.bucket.isFull = false;
  await cluster.scheduler.advance(12_000);
  const { backup: status } = await followerStatus();
  assert.deepEqual([status?.restorableRevision, status?.error], [201, undefined]);
  await backup.check();
});

test("retention is keyed by cluster ID: a new leader prunes its predecessor's objects, and not another cluster's", async () => {
  const { cluster, backup, leader, write } = await startBackedUpCluster(1_000);
  await write(10);
  const early = [...backup.bucket.objects.keys()];
  const foreign = early[0]!.replace(/^\w+/, "f".repeat(16));
  backup.bucket.objects.set(foreign, new Uint8Array(1));
  cluster.kill(leader());
  await cluster.scheduler.advance(5_000);
  await write(100);
  assert.deepEqual(
    [...early, foreign].filter((name) => backup.bucket.objects.has(name)),
    [foreign],
  );
});

/** @guarantee continuous-backup */
test("a follower that reaches the bucket takes over from a leader that does not, and keeps the leadership", async () => {
  const { cluster, backup, leader, write, followerStatus } = await startBackedUpCluster();
  const first = leader();
  backup.bucket.cutOff.add(first.process!);
  await write(5);
  await cluster.scheduler.advance(100_000);
  const { term, backup: status } = await followerStatus();
  assert.notEqual(leader(), first);
  assert.deepEqual([status?.restorableRevision, status?.error], [6, undefined]);
  backup.bucket.requests.length = 0;
  await cluster.scheduler.advance(200_000);
  const writes = backup.bucket.requests.filter((operation) => operation !== "has");
  assert.deepEqual([(await followerStatus()).term, writes], [term, []]);
  await backup.check();
});

test("a follower that may not delete still takes over if nothing is pruned", async () => {
  const { cluster, backup, leader, write, followerStatus } = await startBackedUpCluster();
  backup.bucket.deniesDeletes = true;
  backup.bucket.cutOff.add(leader().process!);
  await write(5);
  await cluster.scheduler.advance(100_000);
  const { backup: status } = await followerStatus();
  assert.deepEqual([status?.restorableRevision, status?.error], [6, undefined]);
});

/** @guarantee continuous-backup */
test("denied deletes are reported, but neither stop uploads nor move the leadership", async () => {
  const { cluster, backup, write, followerStatus } = await startBackedUpCluster(1_000);
  const { term } = await followerStatus();
  cluster.observer.model.now = () => cluster.scheduler.now;
  backup.bucket.deniesDeletes = true;
  await write(100);
  await cluster.scheduler.advance(200_000);
  const denied = await followerStatus();
  assert.deepEqual([denied.term, denied.backup?.restorableRevision, denied.backup?.error], [term, 101, "delete failed"]);
  backup.bucket.deniesDeletes = false;
  await cluster.scheduler.advance(15_000);
  assert.equal((await followerStatus()).backup?.error, undefined);
  await backup.check();
});

/** @guarantee continuous-backup */
test("an outage that affects every member does not move the leadership", async () => {
  const { cluster, backup, write, followerStatus } = await startBackedUpCluster();
  const { term } = await followerStatus();
  for (const outageMs of [29_000, 40_000, 70_000, 130_000]) {
    backup.bucket.failureRate = 1;
    await write(1);
    await cluster.scheduler.advance(outageMs);
    backup.bucket.failureRate = 0;
    await cluster.scheduler.advance(15_000);
  }
  const status = await followerStatus();
  assert.deepEqual([status.term, status.backup?.restorableRevision], [term, 5]);
});

test("takeovers that do not help become rare", async () => {
  const { cluster, backup, write, followerStatus } = await startBackedUpCluster();
  const { term } = await followerStatus();
  backup.bucket.maxObjectBytes = 1;
  await write(1);
  await cluster.scheduler.advance(1_800_000);
  // Without the backoff, there would be more than 20.
  const takeovers = (await followerStatus()).term - term;
  assert.ok(takeovers > 1 && takeovers <= 12, `${takeovers} takeovers`);
});

test("pruning also deletes the increments that the leader has forgotten", async () => {
  const { cluster, backup, write } = await startBackedUpCluster(40_000);
  backup.bucket.requests.length = 0;
  await write(2_000);
  await cluster.scheduler.advance(2_000);
  assert.ok(backup.bucket.requests.includes("list"), "the timeline outgrew the leader's memory");
  const [timeline] = readTimelines([...backup.bucket.objects.keys()].map((name) => ({ name, bytes: 0 })));
  const [oldest] = timeline!.bases(timeline!.uploads[0]!.keyId);
  assert.ok(oldest!.revision > 1_000);
  assert.deepEqual(timeline!.supersededBy(oldest!), []);
  // The retention period covers the last 800 writes.
  backup.reported.clear();
  backup.reported.add(1_210).add(2_001);
  await backup.check();
});

for (const [name, profile, file, find, replace] of unlessShort([
  [
    "a failed upload counts as stored",
    BACKUPS,
    "backup/upload/upload-term.ts",
    "() => this.#create(name, object)",
    "() => this.#create(name, object).catch(() => {})",
  ],
  [
    "a restore runs past its revision to the end of the increment",
    BACKUPS,
    "backup/restore/replay.ts",
    "this.#isAtTarget = kv.revision === toRevision;",
    "",
  ],
  [
    "a restore runs past its revision to the end of the log entry",
    EXPIRING,
    "backup/restore/replay.ts",
    "if (kv.revision === toRevision) kv.skipRestOfEntry();",
    "continue;",
  ],
  [
    "pruning keeps only the newest base",
    PRUNED_BACKUPS,
    "backup/upload/upload-term.ts",
    "wallNow()) - policy.retentionMs",
    "wallNow()) + Infinity",
  ],
] as const)) {
  test(`the backup checker detects the mutant: ${name}`, async (context) => {
    const mutant = await buildSimulator([{ file, find, replace }]);
    context.after(() => mutant.close());
    await assert.rejects(async () => {
      for (const seed of SEEDS) await mutant.simulate({ seed, profile });
    }, /backup/);
  });
}
