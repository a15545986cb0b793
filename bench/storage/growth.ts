/**
 * Measures how memory, a restart and the start of a new replica grow with the data, beside Redis with connect-redis's layout
 * and BullMQ. Needs Linux, and the peer "redis" of scripts/install-peers.sh.
 */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { Queue } from "bullmq";
import type { EngineOptions } from "d-engine";
import { Redis } from "ioredis";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { CLI } from "../../test/support/paths.ts";
import { NodeProcess } from "../../test/support/process-cluster.ts";
import { createJob, createSession, createSessionId, DAY_MS, repeatInBatches } from "./growth-data.ts";
import type { GrowthCommand } from "./growth-member.ts";
import type { BenchContext } from "../context.ts";
import { redisVersion, startRedis } from "../harness/redis.ts";
import { median, round, summarize, table } from "../report.ts";

interface Costs {
  /** Resident memory of the process that wrote the data. */
  readonly memoryMib: number;
  readonly restartMs: number;
  /** From the start of a new, empty replica until it is ready. */
  readonly joinMs: number;
  readonly joinPeakMib: number;
}

const DIST = path.resolve(CLI, "../..");
/** The pause between the last write and the measurement of memory. */
const SETTLE_MS = 5_000;
const COLUMNS = { memoryMib: "memory, MiB", restartMs: "restart, ms", joinMs: "new replica, ms", joinPeakMib: "its peak, MiB" };
/** At the largest size, relative to Redis. Memory is only reported. */
const REQUIRED = { restartMs: 1.3, joinMs: 1.1 };
/** Either side's times vary by a tenth between runs. */
const GOAL_TURNS = 5;

export async function measureGrowth({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  if (redisVersion() === undefined || process.platform !== "linux")
    return print("\ngrowth: skipped; needs Linux and scripts/install-peers.sh redis");
  const sizes = quick ? [10_000, 50_000] : [10_000, 100_000, 200_000];
  const columns = Object.keys(COLUMNS) as (keyof Costs)[];
  const atMost = (required: number) => ({ unit: "x", required, comparison: "atMost" }) as const;
  const rows: string[][] = [];
  let smallest: Costs | undefined;
  for (const count of sizes) {
    const hasGoals = count === sizes.at(-1) && !quick;
    const turns: { readonly ours: Costs; readonly redis: Costs }[] = [];
    while (turns.length < (hasGoals ? GOAL_TURNS : 1))
      turns.push({ ours: await measureEngine(directoryPrefix, DIST, count), redis: await measureRedis(directoryPrefix, count) });
    const ours = medianCosts(turns.map((turn) => turn.ours));
    const redis = medianCosts(turns.map((turn) => turn.redis));
    const addRow = (name: string, figure: (column: keyof Costs) => number): number =>
      rows.push([`${round(count)}: ${name}`, ...columns.map((column) => round(figure(column)))]);
    addRow("d-engine", (column) => ours[column]);
    addRow("Redis", (column) => redis[column]);
    addRow("ratio", (column) => ours[column] / redis[column]);
    if (smallest !== undefined)
      addRow("per further 10,000", (column) => (10_000 * (ours[column] - smallest![column])) / (count - sizes[0]!));
    smallest ??= ours;
    if (!hasGoals) continue;
    for (const [column, required] of Object.entries(REQUIRED) as [keyof Costs, number][]) {
      const ratios = turns.map((turn) => turn.ours[column] / turn.redis[column]);
      goals.push(summarize(`growth: ${COLUMNS[column]} vs. Redis`, ratios, atMost(required)));
    }
  }
  print(`\nN login sessions of 400 bytes and N delayed jobs of 200, beside Redis ${redisVersion()} with its append-only file`);
  print(table(["N", ...Object.values(COLUMNS)], rows));
}

function medianCosts(costs: readonly Costs[]): Costs {
  const of = (column: keyof Costs): number => median(costs.map((each) => each[column]));
  return { memoryMib: of("memoryMib"), restartMs: of("restartMs"), joinMs: of("joinMs"), joinPeakMib: of("joinPeakMib") };
}

/** Measures the latency of puts on the replica that serves a transfer. */
export async function measureTransferLatency({ directoryPrefix, quick, print }: BenchContext): Promise<void> {
  const p99Ms: number[] = [];
  for (let turn = 0; turn < (quick ? 1 : 3); turn++)
    await withReplicas(directoryPrefix, DIST, async (first, second) => {
      await first.start();
      await first.request({ kind: "write", count: quick ? 50_000 : 200_000 });
      await sleep(SETTLE_MS);
      await first.request({ kind: "startProbe" });
      await second.start();
      const latencies = (await first.request<number[]>({ kind: "stopProbe" })).toSorted((a, b) => a - b);
      p99Ms.push(latencies[Math.floor(latencies.length * 0.99)]!);
    });
  print(`\np99 of puts while a new replica starts: ${round(median(p99Ms))} ms`);
}

type Replica = NodeProcess<GrowthCommand>;

/** Provides two replicas of one deployment, which have not been started. */
async function withReplicas<T>(prefix: string, dist: string, use: (first: Replica, second: Replica) => Promise<T>): Promise<T> {
  const directory = mkdtempSync(prefix);
  const discovery = pathToFileURL(mkdtempSync(`${directory}/bucket-`)).href;
  const replicas = Object.entries(await freeAddresses(["first", "second"])).map(([name, listen]) => {
    const options: EngineOptions = {
      dataDir: path.join(directory, name),
      role: "voter",
      discovery,
      peer: { listen, joinKey: "0f".repeat(32) },
    };
    const program = new URL("growth-member.ts", import.meta.url);
    return new NodeProcess<GrowthCommand>(name, { program, args: [JSON.stringify(options), dist] });
  });
  try {
    return await use(replicas[0]!, replicas[1]!);
  } finally {
    await Promise.all(replicas.map((replica) => replica.kill()));
    rmSync(directory, { recursive: true, force: true });
  }
}

function measureEngine(directoryPrefix: string, dist: string, count: number): Promise<Costs> {
  const start = async (replica: Replica): Promise<void> => {
    await replica.start();
    const jobs = await replica.request<number>({ kind: "count" });
    if (jobs !== count) throw new Error(`${replica.name} has ${jobs} of ${count} jobs, so the measurement is invalid`);
  };
  return withReplicas(directoryPrefix, dist, async (first, second) => {
    await first.start();
    await first.request({ kind: "write", count });
    await sleep(SETTLE_MS);
    const memoryMib = residentMib(first.pid, "VmRSS");
    await first.close();
    const [restartMs] = await timed(() => start(first));
    const [joinMs] = await timed(() => start(second));
    return { memoryMib, restartMs, joinMs, joinPeakMib: residentMib(second.pid, "VmHWM") };
  });
}

async function measureRedis(directoryPrefix: string, count: number): Promise<Costs> {
  const settings = { dir: mkdtempSync(directoryPrefix), "repl-diskless-sync-delay": "0" };
  const writer = await startRedis(directoryPrefix, "everysec", {}, settings);
  const connection = { host: "127.0.0.1", port: writer.port };
  const client = new Redis(connection);
  const queue = new Queue("mail", { connection });
  await repeatInBatches(count, () =>
    Promise.all([
      client.set(`sess:${createSessionId()}`, JSON.stringify(createSession()), "PX", DAY_MS),
      queue.add("job", createJob(), { delay: DAY_MS }),
    ]),
  );
  await Promise.all([queue.close(), client.quit()]);
  await sleep(SETTLE_MS);
  const memoryMib = residentMib(writer.pid, "VmRSS");
  await writer.close();
  const [restartMs, primary] = await timed(() => startRedis(directoryPrefix, "everysec", {}, settings));
  const [joinMs, replica] = await timed(() =>
    startRedis(directoryPrefix, "everysec", {}, { replicaof: `127.0.0.1 ${primary.port}` }),
  );
  const joinPeakMib = residentMib(replica.pid, "VmHWM");
  await Promise.all([primary.close(), replica.close()]);
  return { memoryMib, restartMs, joinMs, joinPeakMib };
}

async function timed<T>(run: () => Promise<T>): Promise<[ms: number, result: T]> {
  const startedAt = performance.now();
  const result = await run();
  return [performance.now() - startedAt, result];
}

function residentMib(pid: number, field: "VmRSS" | "VmHWM"): number {
  return Number.parseInt(readFileSync(`/proc/${pid}/status`, "latin1").split(`${field}:`)[1]!, 10) / 1_024;
}
