/** The uploader's requests and its behavior during an outage, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { BackupChecker } from "./checkers/backup-checker.ts";
import { ObservedCluster } from "./observed-cluster.ts";

async function start(retentionMs = Number.POSITIVE_INFINITY) {
  const node = { snapshotLogBytesMin: 32 << 10, historyRevisionsMax: 20, historyRevisionsMin: 5 };
  const cluster = new ObservedCluster({ seed: 7, nodes: 3, segmentBytes: 8 << 10, node });
  const backup = new BackupChecker(cluster, { intervalMs: 500, baseIntervalMs: retentionMs, retentionMs });
  cluster.onOpened = (opened) => backup.attach(opened);
  for (const each of cluster.nodes) cluster.start(each);
  await cluster.scheduler.advance(6_000);
  const leader = () => cluster.nodes.find(({ engine }) => engine?.isLeader())!;
  const write = async (count: number, value = "v"): Promise<void> => {
    for (let i = 0; i < count; i++) {
      const { process, engine } = leader();
      process!.deliver(() => void engine!.put("k", value));
      await cluster.scheduler.advance(50);
    }
  };
  const followerStatus = async () => {
    const status = cluster.nodes.find((each) => each !== leader() && each.engine !== undefined)!.engine!.maintenance.status();
    await cluster.scheduler.advance(100);
    return status;
  };
  return { cluster, backup, leader, write, followerStatus };
}

test("the steady state sends no LIST, and an idle cluster that holds a lock sends no request", async () => {
  const { cluster, backup, leader, write } = await start();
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
});

test("a full bucket neither blocks writes nor grows the log without bound, and a new base heals the gap", async () => {
  const { cluster, backup, leader, write, followerStatus } = await start();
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

test("a gap is found and healed while the cluster runs, not during a restore", async () => {
  const { cluster, backup, write } = await start();
  const names = (kind: string): string[] => [...backup.bucket.objects.keys()].filter((name) => name.includes(kind));
  await write(40);
  backup.bucket.objects.delete(names("/log_")[1]!);
  await write(80);
  await cluster.scheduler.advance(2_000);
  assert.equal(names("/base_").length, 2);
  backup.reported.clear();
  backup.reported.add(121);
  await backup.check();
});

test("retention is keyed by cluster ID: a new leader prunes its predecessor's objects, and not another cluster's", async () => {
  const { cluster, backup, leader, write } = await start(1_000);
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
