/**
 * Compares queues with BullMQ, and rate limits with rate-limiter-flexible, on a real Redis.
 * Payloads are 200 bytes and handlers are empty.
 */
import { mkdtempSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue as BullQueue, Worker as BullWorker } from "bullmq";
import { Engine, type Client } from "d-engine";
import { connect } from "d-engine/client";
import { Redis } from "ioredis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import { Servers } from "../../src/server/test/servers.ts";
import type { BenchContext } from "../context.ts";
import { runLoad } from "../harness/load.ts";
import { redisVersion, startRedis } from "../harness/redis.ts";
import { median, round, summarize } from "../report.ts";

const PAYLOAD = { text: "x".repeat(189) };
const BULK_JOBS = 1_000;
/** The default retention of d-engine's queues, which BullMQ is given too. */
const KEEP_COMPLETED = 1_000;
const WARMUP_TURNS = 2;
const SETTLE_MS = 200;
const LIMITER_KEYS = 10_000;
const LIMITER_MAX = 100_000_000;

/** One fresh queue of either product. */
interface BenchQueue {
  add(): Promise<unknown>;
  addBulk(count: number): Promise<unknown>;
  /** Starts a worker and returns a function that stops it. */
  work(concurrency: number, handler: () => void): () => Promise<void>;
  destroy(): Promise<unknown>;
}

let queueCount = 0;

function onEngine(client: Client): BenchQueue {
  const queue = client.queue(`bench-${queueCount++}`);
  return {
    add: () => queue.add(PAYLOAD),
    addBulk: (count) => queue.addBulk(Array.from({ length: count }, () => ({ data: PAYLOAD }))),
    work: (concurrency, handler) => {
      const worker = queue.work({ concurrency }, handler);
      return () => worker.close();
    },
    destroy: () => queue.destroy(),
  };
}

function onRedis(port: number): BenchQueue {
  const connection = { host: "127.0.0.1", port };
  const queue = new BullQueue(`bench-${queueCount++}`, { connection });
  return {
    add: () => queue.add("job", PAYLOAD),
    addBulk: (count) => queue.addBulk(Array.from({ length: count }, () => ({ name: "job", data: PAYLOAD }))),
    work: (concurrency, handler) => {
      const options = { connection, concurrency, removeOnComplete: { count: KEEP_COMPLETED } };
      const worker = new BullWorker(queue.name, async () => handler(), options);
      return () => worker.close();
    },
    destroy: () => queue.obliterate({ force: true }).then(() => queue.close()),
  };
}

async function fill(queue: BenchQueue, jobs: number): Promise<void> {
  for (let added = 0; added < jobs; added += BULK_JOBS) await queue.addBulk(Math.min(BULK_JOBS, jobs - added));
}

/** Adds `jobs` jobs and returns how many per second the workers process. The first tenth covers their startup. */
async function processed(queue: BenchQueue, concurrency: number, jobs: number, workers = 1): Promise<number> {
  await fill(queue, jobs);
  const skipped = Math.ceil(jobs / 10);
  const stops: (() => Promise<void>)[] = [];
  const seconds = await new Promise<number>((resolve) => {
    let [runs, startedAt] = [0, 0];
    const handler = (): void => {
      if (++runs === skipped) startedAt = performance.now();
      if (runs === jobs) resolve((performance.now() - startedAt) / 1_000);
    };
    while (stops.length < workers) stops.push(queue.work(concurrency, handler));
  });
  await Promise.all(stops.map((stop) => stop()));
  return (jobs - skipped) / seconds;
}

async function added(queue: BenchQueue, seconds: number): Promise<number> {
  const result = await runLoad({ clients: 100, seconds }, () => queue.add());
  if (result.failures > 0) throw new Error(`${result.failures} adds failed, so the measurement is invalid`);
  return result.operations / result.seconds;
}

/** Rate-limit hits on 10,000 keys, of which none is denied. */
async function hits(consume: (key: string) => Promise<unknown>, seconds: number): Promise<number> {
  let count = 0;
  const result = await runLoad({ clients: 100, seconds }, () => consume(`user-${count++ % LIMITER_KEYS}`));
  if (result.failures > 0) throw new Error(`${result.failures} hits failed, so the measurement is invalid`);
  return result.operations / result.seconds;
}

/** One product in one configuration. */
interface Side {
  createQueue(): BenchQueue;
  createLimiter(): (key: string) => Promise<unknown>;
}

function engineSide(client: Client): Side {
  return {
    createQueue: () => onEngine(client),
    createLimiter: () => {
      const limiter = client.rateLimiter("bench", { max: LIMITER_MAX, windowMs: 60_000 });
      return (key) => limiter.consume(key);
    },
  };
}

function redisSide(port: number, storeClient: Redis): Side {
  return {
    createQueue: () => onRedis(port),
    createLimiter: () => {
      const limiter = new RateLimiterRedis({ storeClient, points: LIMITER_MAX, duration: 60 });
      return (key) => limiter.consume(key);
    },
  };
}

/** All callers and workers run in this process, and the sides take turns. Each server runs in its own process. */
export async function measureQueues(context: BenchContext): Promise<void> {
  const { directoryPrefix, print, quick } = context;
  const cleanups: (() => unknown)[] = [];
  const closeLater = <T extends { close(): unknown }>(resource: T): T => (cleanups.unshift(() => resource.close()), resource);
  const startServers = async (count: number): Promise<readonly string[]> =>
    (await Servers.start({ after: (cleanup) => cleanups.unshift(cleanup) }, "ours", count, { directoryPrefix })).addresses;
  const connectTo = async (endpoints: readonly string[]): Promise<Client> => closeLater(await connect({ endpoints }));
  const openRedis = async (appendfsync: "always" | "everysec"): Promise<Side> => {
    const { port } = closeLater(await startRedis(directoryPrefix, appendfsync));
    const client = new Redis(port);
    cleanups.unshift(() => client.disconnect());
    return redisSide(port, client);
  };
  try {
    const addresses = await startServers(1);
    if (redisVersion() === undefined) print("\nRedis is not installed; skipping the comparison with BullMQ");
    else {
      await compare(context, {
        embedded: engineSide(closeLater(await Engine.open({ dataDir: mkdtempSync(directoryPrefix) }))),
        "connect()": engineSide(await connectTo(addresses)),
        Redis: await openRedis("always"),
        ...(!quick && {
          "connect(), three nodes": engineSide(await connectTo(await startServers(3))),
          "Redis, everysec": await openRedis("everysec"),
        }),
      });
    }
    await measureWastedClaims(context, await Promise.all([1, 2, 3, 4].map(() => connectTo(addresses))));
  } finally {
    for (const cleanup of cleanups) await cleanup();
  }
}

async function compare({ quick, print, goals, series }: BenchContext, sides: Readonly<Record<string, Side>>): Promise<void> {
  const scale = quick ? 1 : 2;
  const onQueue = (run: (queue: BenchQueue) => Promise<number>) => async (side: Side) => {
    const queue = side.createQueue();
    const rate = await run(queue);
    await queue.destroy();
    return rate;
  };
  const kept = new Map<Side, BenchQueue>();
  const keptQueue = (side: Side): BenchQueue => kept.get(side) ?? kept.set(side, side.createQueue()).get(side)!;
  const workloads: readonly [name: string, embedded: number, remote: number, run: (side: Side) => Promise<number>][] = [
    ["jobs processed, concurrency 100", 3, 2, onQueue((queue) => processed(queue, 100, 10_000 * scale))],
    ["jobs processed, 32 workers of concurrency 4", 2.5, 2, onQueue((queue) => processed(queue, 4, 10_000 * scale, 32))],
    ["jobs processed, concurrency 1", 0.9, 0.5, onQueue((queue) => processed(queue, 1, 800 * scale))],
    ["rate-limit hits, 100 callers, 10,000 keys", 1, 0.7, (side) => hits(side.createLimiter(), 0.5 * scale)],
    // It runs last and keeps its jobs. Deleted ones would be freed during the next turn, which would then measure that too.
    ["jobs added, 100 callers", 2.2, 1.8, (side) => added(keptQueue(side), 0.5 * scale)],
  ];
  print(`\nPer second, beside BullMQ and rate-limiter-flexible on Redis ${redisVersion()} (appendfsync always, unless noted)`);
  for (const [name, embedded, remote, run] of workloads) {
    const rates = new Map(Object.keys(sides).map((side): [string, number[]] => [side, []]));
    // The first rounds warm up the JIT compiler and are discarded.
    for (let turn = -WARMUP_TURNS; turn < (quick ? 5 : 7); turn++) {
      for (const [side, values] of rates) {
        // The sides without a goal take fewer turns.
        if (side.includes(",") && turn >= 0 && turn % 3 > 0) continue;
        const rate = await run(sides[side]!);
        if (turn >= 0) values.push(rate);
        // Both products free a deleted queue in the background, which must not slow down the next side.
        await sleep(SETTLE_MS);
      }
    }
    series[name] = Object.fromEntries(rates);
    print(`  ${name}: ${Array.from(rates, ([side, values]) => `${side} ${round(median(values))}`).join("; ")}`);
    for (const [side, required] of Object.entries({ embedded, "connect()": remote })) {
      const ratios = rates.get(side)!.map((rate, turn) => rate / rates.get("Redis")![turn]!);
      goals.push(summarize(`${name}, ${side} vs. Redis`, ratios, { unit: "x", required, comparison: "atLeast" }));
    }
  }
  for (const queue of kept.values()) await queue.destroy();
}

/** 32 workers on four connections drain a backlog, and then compete for jobs that arrive one at a time. */
async function measureWastedClaims({ quick, print, goals }: BenchContext, clients: readonly Client[]): Promise<void> {
  for (const [arrival, jobs] of [
    ["a backlog", quick ? 3_000 : 20_000],
    ["single jobs", quick ? 300 : 2_000],
  ] as const) {
    const queue = clients[0]!.queue(`bench-${queueCount++}`);
    if (arrival === "a backlog") await queue.addBulk(Array.from({ length: jobs }, () => ({ data: PAYLOAD })));
    let runs = 0;
    let onDone!: () => void;
    const done = new Promise<void>((resolve) => (onDone = resolve));
    const workers = Array.from({ length: 32 }, (_, at) =>
      clients[at % clients.length]!.queue(queue.name).work(() => void (++runs === jobs && onDone())),
    );
    if (arrival === "single jobs") for (let job = 0; job < jobs; job++) await queue.add(PAYLOAD);
    await done;
    await Promise.all(workers.map((worker) => worker.close()));
    const [claims, wasted] = (["claims", "wastedClaims"] as const).map((name) =>
      workers.reduce((sum, { stats }) => sum + stats[name], 0),
    );
    print(`  32 workers, ${arrival}: ${wasted} of ${claims} claims wasted`);
    const goal = { unit: "%", required: 5, comparison: "atMost" } as const;
    goals.push(summarize(`wasted claims, 32 workers, ${arrival}`, [(100 * wasted!) / claims!], goal));
  }
}

/**
 * Alternates between two engines that have processed the same number of jobs.
 * Only one has the backlog, which could slow down a whole store.
 */
export async function measureBacklog(context: BenchContext): Promise<void> {
  const open = (): Promise<Engine> => Engine.open({ dataDir: mkdtempSync(context.directoryPrefix) });
  const engines = [await open(), await open()] as const;
  try {
    await compareBacklog(context, onEngine(engines[0]), onEngine(engines[1]));
  } finally {
    await Promise.all(engines.map((engine) => engine.close()));
  }
}

async function compareBacklog({ quick, print, goals }: BenchContext, empty: BenchQueue, backlogged: BenchQueue): Promise<void> {
  const [backlog, jobs] = quick ? [100_000, 10_000] : [500_000, 20_000];
  await fill(backlogged, backlog);
  const [baselines, rates]: [number[], number[]] = [[], []];
  // The first round warms up the JIT compiler and is discarded.
  for (let turn = 0; turn <= (quick ? 3 : 7); turn++) {
    const pair = [await processed(empty, 100, jobs), await processed(backlogged, 100, jobs)] as const;
    if (turn === 0) continue;
    baselines.push(pair[0]);
    rates.push(pair[1]);
  }
  const name = `backlog of ${backlog.toLocaleString("en")} jobs`;
  print(`\nJobs processed per second with a ${name}: ${round(median(rates))}; without: ${round(median(baselines))}`);
  const ratios = rates.map((rate, turn) => rate / baselines[turn]!);
  goals.push(summarize(`jobs processed with a ${name} vs. none`, ratios, { unit: "x", required: 0.8, comparison: "atLeast" }));
}
