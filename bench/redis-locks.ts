/** Compares uncontended withLock() with redis-semaphore's Mutex on a real Redis. */
import { mkdtempSync } from "node:fs";
import { Engine, type Client } from "d-engine";
import { connect } from "d-engine/client";
import { Redis } from "ioredis";
import { Mutex } from "redis-semaphore";
import { Servers } from "../src/server/test/servers.ts";
import type { BenchContext } from "./interruptions.ts";
import { runLoad } from "./load.ts";
import { redisVersion, startRedis } from "./redis.ts";
import { median, round, summarize } from "./report.ts";

const NAMES = Array.from({ length: 100 }, (_, caller) => `locks/${caller}`);
/** Required throughput relative to Redis with `appendfsync always`, by number of callers. */
const GOALS = [
  { clients: 100, embedded: 1.25, "connect()": 1 },
  { clients: 1, embedded: 0.75, "connect()": 0.5 },
] as const;

type Cycle = (caller: number) => Promise<unknown>;

const onEngine =
  (client: Client): Cycle =>
  (caller) =>
    client.withLock(NAMES[caller]!, async () => {});

const onRedis =
  (redis: Redis): Cycle =>
  async (caller) => {
    const mutex = new Mutex(redis, NAMES[caller]!);
    await mutex.acquire();
    await mutex.release();
  };

/** All callers run in this process, and the four sides alternate. Each server runs in its own process. */
export async function measureLocksAgainstRedis({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  const version = redisVersion();
  if (version === undefined) return print("\nRedis is not installed; skipping the comparison of locks");
  const cleanups: (() => unknown)[] = [];
  const closeLater = <T extends { close(): unknown }>(resource: T): T => (cleanups.unshift(() => resource.close()), resource);
  const openRedis = async (appendfsync: "always" | "everysec"): Promise<Cycle> => {
    const redis = new Redis(closeLater(await startRedis(directoryPrefix, appendfsync)).port, "127.0.0.1");
    cleanups.unshift(() => redis.disconnect());
    return onRedis(redis);
  };
  try {
    const { addresses } = await Servers.start({ after: (cleanup) => cleanups.unshift(cleanup) }, "ours", 1, { directoryPrefix });
    const sides = {
      embedded: onEngine(closeLater(await Engine.open({ dataDir: mkdtempSync(directoryPrefix) }))),
      "connect()": onEngine(closeLater(await connect({ endpoints: addresses }))),
      always: await openRedis("always"),
      everysec: await openRedis("everysec"),
    };
    print(`\nUncontended locks per second, one node, compared with Redis ${version} (appendfsync always, everysec)`);
    for (const goal of GOALS) {
      const rounds = await takeTurns(sides, goal.clients, quick);
      const callers = goal.clients === 1 ? "one caller" : `${goal.clients} callers`;
      const columns = Object.entries(rounds).map(([side, rates]) => `${side} ${round(median(rates))}`);
      print(`  ${callers}: ${columns.join("; ")}`);
      for (const side of ["embedded", "connect()"] as const) {
        const ratios = (redis: readonly number[]): number[] => rounds[side].map((rate, turn) => rate / redis[turn]!);
        print(`    ${side}: ${round(median(ratios(rounds.always)))}; ${round(median(ratios(rounds.everysec)))} of everysec`);
        const required = { unit: "x", required: goal[side], comparison: "atLeast" } as const;
        goals.push(summarize(`withLock, ${callers}, ${side} vs. Redis`, ratios(rounds.always), required));
      }
    }
  } finally {
    for (const cleanup of cleanups) await cleanup();
  }
}

/** Returns each side's throughput per round. The first round warms up the JIT compiler and is discarded. */
async function takeTurns<Side extends string>(
  sides: Readonly<Record<Side, Cycle>>,
  clients: number,
  quick: boolean,
): Promise<Record<Side, number[]>> {
  const rounds = Object.fromEntries(Object.keys(sides).map((side) => [side, [] as number[]])) as Record<Side, number[]>;
  for (let turn = 0; turn <= (quick ? 3 : 7); turn++) {
    for (const side of Object.keys(sides) as Side[]) {
      const seconds = (turn === 0 ? 3 : 1) * (quick ? 0.5 : 1.5);
      const result = await runLoad({ clients, seconds }, sides[side]);
      if (result.failures > 0) throw new Error(`${result.failures} locks failed on ${side}, so the measurement is invalid`);
      if (turn > 0) rounds[side].push(result.operations / result.seconds);
    }
  }
  return rounds;
}
