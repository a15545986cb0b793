/** Three simulated members that back up to a bucket without faults. */
import type { Engine } from "../../src/engine/engine.ts";
import { BackupChecker } from "./checkers/backup-checker.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import type { FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

export interface BackupFixture {
  readonly cluster: ObservedCluster;
  readonly backup: BackupChecker;
  readonly leader: () => FaultyNode;
  /** Writes every 50 ms. */
  readonly write: (count: number, value?: string) => Promise<void>;
  readonly followerStatus: () => ReturnType<Engine["maintenance"]["status"]>;
}

export async function startBackedUpCluster(retentionMs: number = Number.POSITIVE_INFINITY): Promise<BackupFixture> {
  const node = { minSnapshotLogBytes: 32 << 10, maxHistoryRevisions: 20, minHistoryRevisions: 5 };
  const cluster = new ObservedCluster({ seed: 7, nodes: 3, segmentBytes: 8 << 10, node });
  const backup = new BackupChecker(cluster, { intervalMs: 500, baseIntervalMs: retentionMs / 2, retentionMs });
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
