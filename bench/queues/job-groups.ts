/** Measures groups, beside groupmq on a real Redis, and the memory of stored schedules. */
import { execFileSync } from "node:child_process";
import { mkdtempSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine, type Queue } from "d-engine";
import { Queue as GroupQueue, Worker as GroupWorker } from "groupmq";
import { Redis } from "ioredis";
import type { BenchContext } from "../context.ts";
import { redisVersion, startRedis } from "../harness/redis.ts";
import { median, round, summarize } from "../report.ts";

const PAYLOAD = { text: "x".repeat(189) };
const GROUPS = 10_000;
const CONCURRENCY = 100;

let queueCount = 0;

export async function measureJobGroups(context: BenchContext): Promise<void> {
  const engine = await Engine.open({ dataDir: mkdtempSync(context.directoryPrefix) });
  try {
    await compareThroughput(context, engine);
    await compareWaits(context, engine);
  } finally {
    await engine.close();
  }
  compareScheduleMemory(context);
}

async function fill(queue: Queue, jobs: number, groupOf: (job: number) => string | undefined): Promise<void> {
  for (let added = 0; added < jobs; added += 1_000)
    await queue.addBulk(
      Array.from({ length: Math.min(1_000, jobs - added) }, (_, at) => ({ data: PAYLOAD, group: groupOf(added + at) })),
    );
}

/** Returns the jobs per second after the first tenth. `work` starts a worker, and returns a function that stops it. */
async function drain(jobs: number, work: (handler: () => void) => () => Promise<unknown>): Promise<number> {
  let stop!: () => Promise<unknown>;
  const elapsedMs = await new Promise<number>((resolve) => {
    let [runs, startedAt] = [0, 0];
    stop = work(() => {
      if (++runs === jobs / 10) startedAt = performance.now();
      if (runs === jobs) resolve(performance.now() - startedAt);
    });
  });
  await stop();
  return (900 * jobs) / elapsedMs;
}

async function onEngine(engine: Engine, jobs: number, groupConcurrency: number | undefined): Promise<number> {
  const queue = engine.queue(`groups-${queueCount++}`, { groupConcurrency });
  await fill(queue, jobs, (job) => (groupConcurrency === undefined ? undefined : `tenant-${job % GROUPS}`));
  const rate = await drain(jobs, (handler) => {
    const worker = queue.work({ concurrency: CONCURRENCY }, handler);
    return () => worker.close();
  });
  await queue.destroy();
  return rate;
}

async function onRedis(port: number, jobs: number): Promise<number> {
  const redis = new Redis(port, { maxRetriesPerRequest: null });
  const queue = new GroupQueue({ redis, namespace: `groups-${queueCount++}`, keepCompleted: 1_000 });
  for (let added = 0; added < jobs; added += 1_000)
    await Promise.all(
      Array.from({ length: 1_000 }, (_, at) => queue.add({ groupId: `tenant-${(added + at) % GROUPS}`, data: PAYLOAD })),
    );
  return await drain(jobs, (handler) => {
    const worker = new GroupWorker({ queue, concurrency: CONCURRENCY, handler: async () => handler() });
    void worker.run();
    return () => worker.close().then(() => queue.close());
  });
}

async function compareThroughput({ quick, print, goals, series, directoryPrefix }: BenchContext, engine: Engine): Promise<void> {
  const jobs = quick ? 20_000 : 40_000;
  const redis = redisVersion() === undefined ? undefined : await startRedis(directoryPrefix, "always");
  const rates = { none: [] as number[], unlimited: [] as number[], serial: [] as number[], groupmq: [] as number[] };
  try {
    // The first round warms up the JIT compiler and is discarded.
    for (let turn = 0; turn <= (quick ? 3 : 5); turn++) {
      rates.none.push(await onEngine(engine, jobs, undefined));
      rates.unlimited.push(await onEngine(engine, jobs, Number.POSITIVE_INFINITY));
      rates.serial.push(await onEngine(engine, jobs, 1));
      if (redis !== undefined) rates.groupmq.push(await onRedis(redis.port, 2 * GROUPS));
    }
  } finally {
    await redis?.close();
  }
  series["job groups"] = Object.fromEntries(Object.entries(rates).map(([side, values]) => [side, values.slice(1)]));
  const ratios = (ours: number[], theirs: number[]): number[] => theirs.map((rate, turn) => ours[turn]! / rate).slice(1);
  const rate = (side: keyof typeof rates): string => String(round(median(rates[side].slice(1))));
  print(
    `\nJobs per second without groups: ${rate("none")}; ` +
      `in 10,000 groups: ${rate("unlimited")}; at group concurrency 1: ${rate("serial")}`,
  );
  const goal = { unit: "x", comparison: "atLeast" } as const;
  goals.push(summarize("jobs in 10,000 groups vs. no groups", ratios(rates.unlimited, rates.none), { ...goal, required: 0.6 }));
  if (redis === undefined) return print("Redis is not installed; skipping the comparison with groupmq");
  print(`groupmq on Redis ${redisVersion()} with appendfsync always: ${rate("groupmq")}`);
  goals.push(
    summarize("jobs at group concurrency 1 vs. groupmq", ratios(rates.serial, rates.groupmq), { ...goal, required: 1.5 }),
  );
}

/** Returns the median time from an add to the start of its handler, while ten slots run the backlog's jobs for 2 ms each. */
async function waitBehind(queue: Queue, backlog: number): Promise<number> {
  await fill(queue, backlog - (await queue.getCounts()).waiting, () => "large");
  let onStarted = (): void => {};
  const worker = queue.work({ concurrency: 10 }, ({ group }) => (group === "large" ? sleep(2) : onStarted()));
  const waits: number[] = [];
  while (waits.length < 30) {
    const addedAt = performance.now();
    await Promise.all([
      new Promise<void>((resolve) => (onStarted = resolve)),
      queue.add(PAYLOAD, { group: `new-${waits.length}` }),
    ]);
    waits.push(performance.now() - addedAt);
  }
  await worker.close();
  return median(waits);
}

async function compareWaits({ quick, print, goals }: BenchContext, engine: Engine): Promise<void> {
  const backlog = quick ? 100_000 : 500_000;
  const pairs: (readonly [number, number])[] = [];
  while (pairs.length < 10)
    pairs.push([await waitBehind(engine.queue("short"), 1_000), await waitBehind(engine.queue("long"), backlog)]);
  const name = `behind ${backlog.toLocaleString("en")} jobs`;
  const waitMs = (side: 0 | 1): string => String(round(median(pairs.map((pair) => pair[side]))));
  print(`A new group's job waits ${waitMs(1)} ms ${name} of another group, and ${waitMs(0)} ms behind 1,000`);
  const ratios = pairs.slice(1).map(([short, long]) => long / short);
  goals.push(summarize(`wait of a new group ${name} vs. 1,000`, ratios, { unit: "x", required: 2, comparison: "atMost" }));
}

/** Returns the growth of a new process's resident memory, in MB, from 100 schedules to 10,000. */
function memoryOf(create: string, dataDir: string): number {
  const program = `
    import { setTimeout as sleep } from "node:timers/promises";
    import { Engine } from "d-engine";
    const engine = await Engine.open({ dataDir: process.argv[1] });
    const queue = engine.queue("reports");
    const create = (name, when) => ${create};
    const residentAfter = async (from, to) => {
      for (let at = from; at < to; at += 100) {
        await Promise.all(Array.from({ length: 100 }, (_, i) => create("customer-" + (at + i), (i % 60) + " 3 1 1 *")));
        await engine.put("pace", "");
      }
      await sleep(10_000);
      return process.memoryUsage.rss();
    };
    const before = await residentAfter(0, 100);
    console.log((await residentAfter(100, 10_000)) - before);
    process.exit();`;
  const options = { cwd: new URL("../..", import.meta.url), encoding: "utf8" } as const;
  return Number(execFileSync(process.execPath, ["--input-type=module", "-e", program, dataDir], options)) / 1e6;
}

function compareScheduleMemory({ directoryPrefix, quick, print }: BenchContext): void {
  // So small a growth varies by a factor of two, with what the allocator happens to retain.
  const samples = Array.from({ length: quick ? 1 : 5 }, () =>
    memoryOf("queue.upsertSchedule(name, when, { name })", mkdtempSync(directoryPrefix)),
  );
  const declared = memoryOf("engine.schedule(name, when, () => {})", mkdtempSync(directoryPrefix));
  print(`10,000 stored schedules take ${round(median(samples))} MB, and 10,000 schedule() calls ${round(declared)} MB`);
}
