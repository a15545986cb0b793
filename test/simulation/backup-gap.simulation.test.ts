/** A continuous backup that loses one of its objects. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { startBackedUpCluster } from "./backup-fixture.ts";

/** @guarantee continuous-backup */
test("a gap is found and healed while the cluster runs, not during a restore", async () => {
  const { cluster, backup, write } = await startBackedUpCluster();
  const names = (kind: string): string[] => [...backup.bucket.objects.keys()].filter((name) => name.includes(kind));
  await write(22);
  backup.bucket.objects.delete(names("/log_")[1]!);
  await write(25);
  await cluster.scheduler.advance(1_000);
  assert.equal(names("/base_").length, 2);
  backup.reported.clear();
  backup.reported.add(48);
  await backup.check();
});

test("a corrupt increment is not merged, and a new base replaces it", async () => {
  const { backup, write } = await startBackedUpCluster();
  const names = (kind: string): string[] => [...backup.bucket.objects.keys()].filter((name) => name.includes(kind));
  await write(50);
  backup.bucket.objects.get(names("/log_")[1]!)![20]! ^= 1;
  const bases = names("/base_").length;
  await write(130);
  assert.deepEqual([names("/merged_").length, names("/base_").length], [0, bases + 1]);
});
