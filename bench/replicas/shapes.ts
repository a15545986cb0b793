/**
 * Runs BullMQ and Keyv as applications ship them, with a web process and a worker, beside Redis with `appendfsync everysec`. The
 * sides take turns, and a cost includes all processes of its side. It needs Linux, and the peers "redis" and "keyv".
 */
import { mkdtempSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import type { EngineOptions } from "d-engine";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { readSystemFile } from "../../src/host/time/node-clock.ts";
import { NodeProcess } from "../../test/support/process-cluster.ts";
import type { BenchContext } from "../context.ts";
import { redisVersion, startRedis } from "../harness/redis.ts";
import { cpuTimeMs } from "./cpu-time.ts";
import { median, round, summarize, table, type Goal } from "../report.ts";
import type { ShapeLoad, ShapeMember } from "./shape-member.ts";

type Member = NodeProcess<ShapeLoad>;
type Start = (role: ShapeMember["role"], engine?: EngineOptions) => Promise<Member>;

interface Side {
  readonly callers: readonly Member[];
  readonly others: readonly { readonly pid: number }[];
}

interface Row {
  readonly name: string;
  readonly measure: (side: Side, durationMs: number) => number | Promise<number>;
  /** For an attached web process, relative to Redis. */
  readonly goal?: Pick<Goal, "required" | "comparison">;
}

const REQUEST_INTERVAL_MS = 20;
const NEVER = Number.MAX_SAFE_INTEGER;

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
const pidsOf = ({ callers, others }: Side): number[] => [...callers, ...others].map(({ pid }) => pid);
const run = async ({ callers }: Side, load: ShapeLoad): Promise<number> =>
  sum(await Promise.all(callers.map((caller) => caller.request<number>(load))));
const requests = (side: Side, durationMs: number): Promise<number> =>
  run(side, { kind: "requests", intervalMs: REQUEST_INTERVAL_MS, durationMs });
const cacheCalls =
  (setEvery: number, keys = 1_000): Row["measure"] =>
  (side, durationMs) =>
    run(side, { kind: "cache", keys, setEvery, durationMs });
const jobs =
  (queue: 0 | 1, batch: number): Row["measure"] =>
  (side, durationMs) =>
    run(side, { kind: "jobs", queue, batch, durationMs });

function cpuTimePer(intervalMs: number, work: (side: Side, durationMs: number) => Promise<unknown>): Row["measure"] {
  return async (side, durationMs) => {
    const beforeMs = cpuTimeMs(pidsOf(side));
    await work(side, durationMs);
    return ((cpuTimeMs(pidsOf(side)) - beforeMs) * intervalMs) / durationMs;
  };
}

const privateMiB = (pid: number): number => Number(/RssAnon:\s+(\d+)/.exec(readSystemFile(`/proc/${pid}/status`))![1]) / 1_024;

const SHAPE_ROWS: readonly Row[] = [
  { name: "latency of a request, ms", measure: requests, goal: { required: 1.15, comparison: "atMost" } },
  {
    name: "CPU time of a request, ms",
    measure: cpuTimePer(REQUEST_INTERVAL_MS, requests),
    goal: { required: 1.6, comparison: "atMost" },
  },
  { name: "idle CPU time, ms/s", measure: cpuTimePer(1_000, (_, durationMs) => sleep(durationMs)) },
  { name: "private memory, MiB", measure: (side) => sum(pidsOf(side).map(privateMiB)) },
  { name: "gets/s", measure: cacheCalls(NEVER), goal: { required: 4, comparison: "atLeast" } },
  { name: "sets/s", measure: cacheCalls(1) },
  { name: "calls/s with 10% sets", measure: cacheCalls(10), goal: { required: 0.9, comparison: "atLeast" } },
  { name: "awaited jobs/s", measure: jobs(0, 1) },
  { name: "jobs/s at concurrency 1", measure: jobs(0, 200) },
  { name: "jobs/s at concurrency 10", measure: jobs(1, 200) },
];

const HOT_KEY_ROWS: readonly Row[] = [
  { name: "gets/s of hot keys", measure: cacheCalls(NEVER, 20) },
  { name: "calls/s on hot keys with 1% sets", measure: cacheCalls(100, 20) },
  { name: "calls/s on hot keys with 10% sets", measure: cacheCalls(10, 20) },
];

export function measureShapes(context: BenchContext): Promise<void> {
  const title =
    "A web process and a worker. Each of 50 requests a second has three gets, every fifth a set, and every tenth a job";
  return compare(context, title, SHAPE_ROWS, async (start, redis) => {
    const directory = (): EngineOptions => ({ dataDir: mkdtempSync(context.directoryPrefix) });
    const [owned, attached, inherited] = [directory(), directory(), directory()];
    const bootstrap = await freeAddresses(["web", "worker"]);
    const replica = (name: "web" | "worker"): Promise<Member> =>
      start(name, { ...directory(), name, bootstrap, peer: { listen: bootstrap[name]! } });
    const [web, worker] = await Promise.all([replica("web"), replica("worker")]);
    const [predecessor, successor] = [await start("reader", inherited), await start("web", inherited)];
    await predecessor.kill();
    await successor.request({ kind: "cache", keys: 1, setEvery: 1, durationMs: 1 });
    // The first process on a directory is its owner.
    return {
      Redis: { callers: [await start("web")], others: [await start("worker"), redis] },
      owner: { callers: [await start("web", owned)], others: [await start("worker", owned)] },
      attached: { others: [await start("worker", attached)], callers: [await start("web", attached)] },
      "after a takeover": { callers: [successor], others: [await start("worker", inherited)] },
      pair: { callers: [web], others: [worker] },
    };
  });
}

export function measureHotKeys(context: BenchContext): Promise<void> {
  return compare(context, "Eight processes that share 20 keys, with one caller each", HOT_KEY_ROWS, async (start) => {
    const open = async (engine?: EngineOptions): Promise<Side> => ({
      others: [await start("web", engine)],
      callers: await Promise.all(Array.from({ length: 8 }, () => start("reader", engine))),
    });
    return { Redis: await open(), attached: await open({ dataDir: mkdtempSync(context.directoryPrefix) }) };
  });
}

async function compare(
  { directoryPrefix, quick, print, goals, series }: BenchContext,
  title: string,
  rows: readonly Row[],
  openSides: (start: Start, redis: { readonly pid: number }) => Promise<Record<string, Side>>,
): Promise<void> {
  if (process.platform !== "linux" || redisVersion() === undefined || process.env["KEYV_LIBRARIES"] === undefined)
    return print("\nshapes: skipped; on Linux, run scripts/install-peers.sh redis keyv");
  const redis = await startRedis(directoryPrefix, "everysec");
  const members: Member[] = [];
  const start: Start = async (role, engine) => {
    const args = [JSON.stringify({ role, engine, redisPort: redis.port } satisfies ShapeMember)];
    const member: Member = new NodeProcess(role, { program: new URL("shape-member.ts", import.meta.url), args });
    members.push(member);
    await member.start();
    return member;
  };
  try {
    const sides = Object.entries(await openSides(start, redis));
    const lines: string[][] = [];
    for (const { name, measure, goal } of rows) {
      const figures = Object.fromEntries(sides.map(([label]) => [label, [] as number[]]));
      for (let turn = -1; turn < (quick ? 3 : 5); turn++)
        for (const [label, side] of sides) {
          const figure = await measure(side, quick ? 600 : 2_000);
          if (turn >= 0) figures[label]!.push(figure);
        }
      series[`shapes: ${name}`] = figures;
      const ratiosOf = (label: string): number[] => figures[label]!.map((figure, turn) => figure / figures["Redis"]![turn]!);
      lines.push([name, ...sides.map(([label]) => `${round(median(figures[label]!))} (${round(median(ratiosOf(label)))})`)]);
      if (goal !== undefined)
        goals.push(summarize(`attached web process, ${name} vs. Redis`, ratiosOf("attached"), { unit: "x", ...goal }));
    }
    print(`\n${title}. Ratios to Redis are in parentheses.`);
    print(table(["", ...sides.map(([label]) => label)], lines));
  } finally {
    await Promise.all(members.map((member) => member.kill()));
    await redis.close();
  }
}
