/** Benchmarks that each need fresh servers: startup, memory, and the Kubernetes storage workload. */
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { measureInterleaved, type Comparison, type Rounds } from "./comparison.ts";
import { getRequest, parseKeyVersion, PUT, putRequest, RANGE, VALUE } from "./etcd-messages.ts";
import { BenchCluster, type Side } from "./bench-cluster.ts";
import { runKubernetesWorkload } from "./kubernetes.ts";

/** Time for the first server to write its compiled-code cache. */
const CACHE_WRITE_WAIT_MS = 3_000;

const keyAt = (number: number): string => `key/${String(number).padStart(8, "0")}`;

/** Writes new keys with the given concurrency. */
function fill(
  cluster: BenchCluster,
  load: { readonly keys: number; readonly value: Uint8Array; readonly concurrency: number },
): Promise<unknown> {
  return cluster.withClient((client) => {
    let next = 0;
    const writer = async (): Promise<void> => {
      while (next < load.keys) await client.unary(PUT, putRequest(keyAt(next++), load.value));
    };
    return Promise.all(Array.from({ length: load.concurrency }, writer));
  });
}

/** Returns the CPU time up to the first linearizable read. Throws if the result is wrong. */
async function firstResponseCpuMs(cluster: BenchCluster, key: string, version: number): Promise<number> {
  const actual = await cluster.withClient(async (client) => parseKeyVersion(await client.unary(RANGE, getRequest(key, false))));
  if (actual !== version) throw new Error(`${cluster.side.name} returned unexpected version ${actual} of ${key}`);
  return cluster.cpuMs();
}

/** Starts this build once, as its first user would, so that later starts find a warm cache. */
export async function warmCache({ sides, directory }: Comparison): Promise<void> {
  for (const side of sides)
    if (side.name !== "etcd") await BenchCluster.with(side, { members: 1, directory }, () => sleep(CACHE_WRITE_WAIT_MS));
}

export async function measureFootprint({ sides, directory, quick, isSelected, report }: Comparison): Promise<void> {
  const targets = sides.map((side) => ({ side }));
  const measureFresh = (
    count: number,
    measure: (cluster: BenchCluster) => Promise<number>,
  ): ReturnType<typeof measureInterleaved> =>
    measureInterleaved(targets, count, ({ side }) => BenchCluster.with(side, { members: 1, directory }, measure));
  const count = quick ? 3 : 7;
  if (isSelected("start")) {
    const rounds = await measureFresh(count + 2, (cluster) => firstResponseCpuMs(cluster, keyAt(0), 0));
    report({ name: "CPU ms from startup on an empty directory to the first response", max: 300 }, rounds);
  }
  if (isSelected("restart")) {
    const savedDataDir = (side: Side): string => path.join(directory, `kept-${side.name}`);
    await measureFresh(1, async (cluster) => {
      await fill(cluster, { keys: 3_000, value: new Uint8Array(5_000).fill(120), concurrency: 50 });
      await cluster.killAndCopy(savedDataDir(cluster.side));
      return 0;
    });
    const rounds = await measureInterleaved(targets, count + 2, ({ side }) =>
      BenchCluster.with(side, { members: 1, directory, initialData: savedDataDir(side) }, (cluster) =>
        firstResponseCpuMs(cluster, keyAt(2_999), 1),
      ),
    );
    report({ name: "CPU ms to restart after kill -9, with 3,000 keys of 5,000 bytes", max: 500 }, rounds);
  }
  const measureResidentMb = (keys: number, concurrency: number) => async (cluster: BenchCluster) => {
    await fill(cluster, { keys, value: VALUE, concurrency });
    return cluster.residentMb();
  };
  if (isSelected("new")) {
    report(
      { name: "resident MB of a new server after 1,000 puts", max: 60 },
      await measureFresh(count, measureResidentMb(1_000, 1)),
    );
    const durations = await measureFresh(count, async (cluster) => {
      const startedAt = performance.now();
      await fill(cluster, { keys: 1_000, value: VALUE, concurrency: 1 });
      return performance.now() - startedAt;
    });
    report({ name: "ms for the first 1,000 puts of a new server, one at a time", against: "etcd" }, durations);
  }
  if (isSelected("memory")) {
    const rounds = await measureFresh(quick ? 1 : 3, measureResidentMb(1_000_000, 200));
    report({ name: "resident MB, 1,000,000 keys of 256 bytes", against: "etcd", max: 1 }, rounds);
  }
  if (isSelected("kubernetes")) {
    const runWorkload = async (cluster: BenchCluster): Promise<number> => {
      const before = cluster.cpuMs();
      await cluster.withClient((client) => runKubernetesWorkload(client, 6_000));
      return cluster.cpuMs() - before;
    };
    const secondRuns: Rounds = {};
    const rounds = await measureFresh(count, async (cluster) => {
      const first = await runWorkload(cluster);
      (secondRuns[cluster.side.name] ??= []).push(await runWorkload(cluster));
      return first;
    });
    report({ name: "CPU ms of a new server for the Kubernetes workload, 6,000 objects", against: "etcd", max: 0.8 }, rounds);
    report({ name: "CPU ms for a second run of the Kubernetes workload", against: "etcd" }, secondRuns);
  }
}
