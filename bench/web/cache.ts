/**
 * Runs one Keyv program on the cache and on Redis with `appendfsync everysec`, in turns, and measures what a flood of the cache
 * costs the rest. The comparison needs the peers "redis" and "keyv" of scripts/install-peers.sh.
 */
import { mkdtempSync, readdirSync, statSync } from "node:fs";
import path from "node:path";
import { pathToFileURL } from "node:url";
import { ProcessCluster, type NodeProcess } from "../../test/support/process-cluster.ts";
import type { CacheLoad, CacheSide, FloodResult } from "./cache-member.ts";
import type { BenchContext } from "../context.ts";
import { redisVersion, startRedis } from "../harness/redis.ts";
import { buildDelays } from "../replicas/delays.ts";
import { median, round, summarize, table } from "../report.ts";

interface Workload {
  readonly name: string;
  readonly callers: number;
  readonly setEvery: number;
  /** Throughput relative to Redis. */
  readonly required: number;
  readonly target: number;
}

const NEVER = Number.MAX_SAFE_INTEGER;
const ONE_REPLICA: readonly Workload[] = [
  { name: "get, one caller", callers: 1, setEvery: NEVER, required: 5, target: 8 },
  { name: "get, 100 callers", callers: 100, setEvery: NEVER, required: 1.5, target: 2.5 },
  { name: "set, 100 callers", callers: 100, setEvery: 1, required: 0.4, target: 0.8 },
  { name: "95% gets, one caller", callers: 1, setEvery: 20, required: 1.7, target: 3 },
];
const TWO_REPLICAS = { callers: 1, setEvery: 20, required: 2.5, target: 4 };
const SIDES: readonly CacheSide[] = ["d-engine", "Redis"];
const PROGRAM = new URL("cache-member.ts", import.meta.url);

const FLOOD_WRITES_PER_SECOND = 200;
/** A little more than the default in a container of 512 MiB. */
const FLOOD_QUOTA_BYTES = 128 << 20;
/** The locks' history takes about 1 MiB per minute. By default it grows for an hour, which would look like a leak. */
const FLOOD_HISTORY = { maxAgeMs: 60_000 };

export async function measureCache({ directoryPrefix, quick, print, goals, series }: BenchContext): Promise<void> {
  if (redisVersion() === undefined || process.env["KEYV_LIBRARIES"] === undefined)
    return print("\ncache: skipped; run scripts/install-peers.sh redis keyv");
  const rows: string[][] = [];
  const compare = async (
    member: NodeProcess<CacheLoad>,
    { name, callers, setEvery, required, target }: Workload,
  ): Promise<void> => {
    const rates = { "d-engine": [] as number[], Redis: [] as number[] };
    for (let turn = -1; turn < (quick ? 2 : 5); turn++)
      for (const side of SIDES) {
        const rate = await member.request<number>({ kind: "keyv", side, callers, setEvery, durationMs: quick ? 400 : 1_500 });
        if (turn >= 0) rates[side].push(rate);
      }
    series[`cache: ${name}`] = rates;
    const ratios = rates["d-engine"].map((rate, turn) => rate / rates.Redis[turn]!);
    rows.push([name, ...[rates["d-engine"], rates.Redis, ratios].map((values) => round(median(values))), round(target)]);
    goals.push(summarize(`Keyv, ${name}: throughput vs. Redis`, ratios, { unit: "x", required, comparison: "atLeast" }));
  };
  const withCluster = async (
    nodes: 1 | 2,
    env: Record<string, string>,
    use: (cluster: ProcessCluster<CacheLoad>) => Promise<void>,
  ) => {
    const redis = await startRedis(directoryPrefix, "everysec", env);
    const REDIS_URL = `redis://127.0.0.1:${redis.port}`;
    const cluster = await ProcessCluster.create<CacheLoad>({
      isPlaintext: true,
      program: PROGRAM,
      nodes,
      directoryPrefix,
      env: { ...env, REDIS_URL },
    });
    try {
      await cluster.start();
      await use(cluster);
    } finally {
      await cluster.close();
      await redis.close();
    }
  };
  await withCluster(1, {}, async (cluster) => {
    for (const workload of ONE_REPLICA) await compare(await cluster.leader(), workload);
  });
  const delays = buildDelays(directoryPrefix);
  if (delays === undefined) print("\nThe cache on two replicas needs Linux and a C compiler; skipping it");
  else
    await withCluster(2, delays.env, async (cluster) => {
      const members = { leader: await cluster.leader(), follower: (await cluster.followers())[0]! };
      // Both then hold a read lease, which each write must invalidate.
      for (const member of cluster.nodes)
        await member.request({ kind: "keyv", side: "d-engine", callers: 1, setEvery: 20, durationMs: quick ? 500 : 3_000 });
      delays.set({ roundTripMs: 1, syncMs: 2 });
      for (const [role, member] of Object.entries(members))
        await compare(member, { ...TWO_REPLICAS, name: `95% gets on the ${role} of two replicas` });
    });
  print(`\nKeyv 5 with 1 KB values, beside @keyv/redis on Redis ${redisVersion()} with appendfsync everysec`);
  print("Two replicas and their Redis have round trips of 1 ms and syncs of 2 ms.");
  print(table(["", "per second", "Redis", "vs. Redis", "target"], rows));
}

/** Two replicas with a continuous backup write 10 KB values under new keys, for half an hour. */
export async function measureCacheFlood({ directoryPrefix, quick, print, goals, series }: BenchContext): Promise<void> {
  const directory = mkdtempSync(directoryPrefix);
  const bucket = mkdtempSync(directoryPrefix);
  const backup = { url: pathToFileURL(bucket).href };
  const engine = { backup, history: FLOOD_HISTORY, limits: { maxDataBytes: FLOOD_QUOTA_BYTES } };
  const cluster = await ProcessCluster.create<CacheLoad>({
    isPlaintext: true,
    program: PROGRAM,
    nodes: 2,
    directoryPrefix: `${directory}/`,
    engine,
  });
  const run = (writesPerSecond: number, durationMs: number): Promise<FloodResult[]> =>
    Promise.all(
      cluster.nodes.map((node) => node.request<FloodResult>({ kind: "flood", writesPerSecond: writesPerSecond / 2, durationMs })),
    );
  const mib = (bytes: number): number => bytes / 2 ** 20;
  try {
    await cluster.start();
    await cluster.leader();
    // This fills the cache, so that every later write evicts.
    await run(FLOOD_WRITES_PER_SECOND, 70_000);
    const lockMs = { idle: [] as number[], flooded: [] as number[] };
    for (let turn = 0; turn < (quick ? 3 : 12); turn++) {
      lockMs.idle.push(...(await run(0, 5_000)).flatMap((result) => result.lockMs));
      lockMs.flooded.push(...(await run(FLOOD_WRITES_PER_SECOND, 5_000)).flatMap((result) => result.lockMs));
    }
    print(`\nTwo replicas, ${FLOOD_WRITES_PER_SECOND} writes of 10 KB per second into a full cache`);
    print(
      `  p99 of acquiring a lock: ${round(p99Of(lockMs.flooded))} ms, and ${round(p99Of(lockMs.idle))} ms without the writes`,
    );
    const atMost = (required: number) => ({ unit: "x", required, comparison: "atMost" }) as const;
    goals.push(
      summarize("p99 of a lock with a flooded cache vs. without", [p99Of(lockMs.flooded) / p99Of(lockMs.idle)], atMost(2)),
    );

    const samples = { memory: [] as number[], disk: [] as number[] };
    for (let at = 1; at <= (quick ? 6 : 90); at++) {
      const results = await run(FLOOD_WRITES_PER_SECOND, 20_000);
      const [memory, disk] = [mib(Math.max(...results.map(({ rssBytes }) => rssBytes))), mib(bytesUnder(directory) / 2)];
      samples.memory.push(memory);
      samples.disk.push(disk);
      const sizes = `memory ${round(memory)} MiB, disk ${round(disk)} MiB, backup ${round(mib(bytesUnder(bucket)))} MiB`;
      if (at % 3 === 0) print(`  minute ${at / 3}: ${sizes}`);
    }
    series["flooded cache, MiB"] = samples;
    for (const [resource, values] of Object.entries(samples)) {
      const third = (at: number): number[] => values.slice((at * values.length) / 3, ((at + 1) * values.length) / 3);
      // The peaks allow for a warm-up, which could hide a slow leak. The medians ignore that, and the sawtooth of compaction.
      const peaks = Math.max(...third(2)) / Math.max(...third(0));
      const medians = median(third(2)) / median(third(1));
      goals.push(
        summarize(`flooded cache: peak ${resource} in the last third vs. the first`, [peaks], atMost(1.15)),
        summarize(`flooded cache: median ${resource} in the last third vs. the second`, [medians], atMost(1.02)),
      );
    }
  } finally {
    await cluster.close();
  }
}

function p99Of(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[Math.floor(0.99 * values.length)]!;
}

/** A file may be deleted meanwhile. */
function bytesUnder(directory: string): number {
  return readdirSync(directory, { recursive: true, encoding: "utf8" }).reduce((sum, name) => {
    const file = statSync(path.join(directory, name), { throwIfNoEntry: false });
    return sum + (file?.isFile() === true ? file.size : 0);
  }, 0);
}
