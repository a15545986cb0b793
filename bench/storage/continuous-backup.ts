/**
 * Measures what continuous backup costs writers, and what a disaster loses. The backup has default settings and
 * a key, the values are incompressible, and the S3 server runs in this process.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { Engine } from "d-engine";
import { S3_ENVIRONMENT, startMemoryS3, type MemoryS3 } from "../../test/support/memory-s3.ts";
import { createMembers } from "../harness/engine.ts";
import type { BenchContext } from "../context.ts";
import type { LoadResult } from "../harness/load.ts";
import type { Members, Request } from "../harness/protocol.ts";
import { median, round, summarize } from "../report.ts";

const WRITES_PER_SECOND = 10_000;
/** Twice the default interval, so that every round includes uploads. */
const ROUND_SECONDS = 4;
const encryptionKey = "0123456789abcdef0123456789abcdef";

const keyCount = (quick: boolean): number => (quick ? 50_000 : 1_000_000);
const describe = (keys: number): string => `continuous backup, ${keys.toLocaleString("en")} keys, three nodes, 10,000 writes/s`;
const list = (values: readonly number[]): string => `${round(median(values))} us (${values.map(round).join("; ")})`;
const onLeader = async <T>(cluster: Members, request: Request): Promise<T> => (await cluster.leader()).request<T>(request);

function createBackedUp(directoryPrefix: string, { url }: MemoryS3): Promise<Members> {
  return createMembers({ directoryPrefix, nodes: 3, engine: { backup: { url, encryptionKey } }, env: S3_ENVIRONMENT });
}

/** Returns the p99 latency in microseconds. */
async function write(cluster: Members, keys: number, seconds: number): Promise<number> {
  const load = { operation: "put", clients: 1, keys, seconds, perSecond: WRITES_PER_SECOND, isRandom: true } as const;
  const { failures, p99Us } = await onLeader<LoadResult>(cluster, { kind: "load", ...load });
  if (failures > 0) throw new Error(`${failures} writes failed`);
  return p99Us;
}

/** Alternates between a cluster with a backup and one without. */
export async function measureContinuousBackup({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  const keys = keyCount(quick);
  const s3 = await startMemoryS3();
  const [plain, backedUp] = [await createMembers({ directoryPrefix, nodes: 3 }), await createBackedUp(directoryPrefix, s3)];
  try {
    for (const cluster of [backedUp, plain]) {
      await cluster.start();
      await onLeader(cluster, { kind: "fill", keys, isRandom: true });
    }
    const measure = async (cluster: Members): Promise<number> => {
      // The last increment of a round must not slow down the other cluster.
      await onLeader(backedUp, { kind: "backedUp" });
      // Without a lead-in, a round would lack a full increment at its start.
      await write(cluster, keys, 1);
      return write(cluster, keys, ROUND_SECONDS);
    };
    const [without, withBackup]: [number[], number[]] = [[], []];
    for (let pair = 0; pair < (quick ? 2 : 5); pair++) {
      without.push(await measure(plain));
      withBackup.push(await measure(backedUp));
    }
    print(`\n${describe(keys)}\n  p99 without backup ${list(without)}\n  p99 with backup ${list(withBackup)}`);
    const ratios = withBackup.map((p99Us, pair) => p99Us / without[pair]!);
    goals.push(summarize(`${describe(keys)}: p99 vs. no backup`, ratios, { unit: "x", required: 1.2, comparison: "atMost" }));
  } finally {
    await Promise.all([plain.close(), backedUp.close()]);
    s3.close();
  }
}

/** Returns the greatest age that the newest uploaded write reaches during `work`. */
async function measureExposureMs(s3: MemoryS3, work: () => Promise<unknown>): Promise<number> {
  let [coveredMs, exposureMs] = [Date.now(), 0];
  s3.onStored = (name) => {
    if (!/log_.*_end$/.test(name)) return;
    exposureMs = Math.max(exposureMs, Date.now() - coveredMs);
    coveredMs = Math.max(coveredMs, Number(/_t(\d+)_/.exec(name)![1]));
  };
  await work();
  return Math.max(exposureMs, Date.now() - coveredMs);
}

/** Kills all members under load, deletes their directories, and restores the backup. */
export async function measureDisaster({ directoryPrefix, quick, print, goals, series }: BenchContext): Promise<void> {
  const keys = keyCount(quick);
  const s3 = await startMemoryS3();
  const cluster = await createBackedUp(directoryPrefix, s3);
  try {
    await cluster.start();
    await onLeader(cluster, { kind: "backedUp" });
    const saturatedMs = await measureExposureMs(s3, () => onLeader(cluster, { kind: "fill", keys, isRandom: true }));
    print(
      `\n${describe(keys)}\n  while the keys were loaded at full speed, the backup was up to ${round(saturatedMs)} ms behind`,
    );
    await onLeader(cluster, { kind: "backedUp" });

    // Increments are slowest while a base competes with them. Emptying the bucket makes the leader upload one.
    s3.objects.clear();
    const duringBase: number[] = [];
    const exposureMs = await measureExposureMs(s3, async () => {
      do duringBase.push(await write(cluster, keys, ROUND_SECONDS));
      while (![...s3.objects.keys()].some((name) => /base_.*_0(?:_end)?$/.test(name) && hasLastPart(s3, name)));
    });
    print(`  p99 during a base ${list(duringBase)}`);

    // The worst moment is just before the next increment is stored.
    const interrupted = write(cluster, keys, 60).catch(() => {});
    await new Promise<void>((resolve) => (s3.onStored = () => resolve()));
    await sleep(1_800);
    const destroyedAtMs = Date.now();
    await Promise.all([cluster.close(), interrupted]);
    const from = { url: s3.url, encryptionKey, credentials: () => ({ accessKeyId: "id", secretAccessKey: "secret" }) };
    const restoringAtMs = Date.now();
    const restored = await Engine.restore({ from, dataDir: cluster.directory });
    if (restored.keys !== keys) throw new Error(`restored ${restored.keys} of ${keys} keys`);
    const restoreMs = Date.now() - restoringAtMs;
    print(`  the restore took ${round(restoreMs)} ms`);
    // A write gets its timestamp before it is acknowledged, so this overestimates the loss.
    const lostMs = destroyedAtMs - restored.source.writtenAt!.getTime();
    series["disaster"] = { lostMs: [lostMs], saturatedMs: [saturatedMs], restoreMs: [restoreMs] };
    const loss = { unit: "s", required: 5, comparison: "atMost" } as const;
    goals.push(
      summarize(`${describe(keys)}: writes lost with all disks`, [lostMs / 1e3], loss),
      summarize("the same: the most that could be lost during a base", [exposureMs / 1e3], loss),
    );
  } finally {
    await cluster.close();
    s3.close();
  }
}

function hasLastPart({ objects }: MemoryS3, firstPart: string): boolean {
  const upload = firstPart.replace(/0(?:_end)?$/, "");
  return [...objects.keys()].some((name) => name.startsWith(upload) && name.endsWith("_end"));
}
