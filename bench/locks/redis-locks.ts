/** Compares withLock() with the locks of Redis and Postgres. All callers run in this process, and each server in its own. */
import { mkdtempSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine, type Client } from "d-engine";
import { connect } from "d-engine/client";
import { Redis } from "ioredis";
import { Mutex } from "redis-semaphore";
import { Servers } from "../../src/server/test/servers.ts";
import type { BenchContext } from "../context.ts";
import { runLoad, type LoadResult } from "../harness/load.ts";
import { hasLibraries, loadLibrary, startPostgres } from "../harness/postgres.ts";
import { redisVersion, startRedis } from "../harness/redis.ts";
import { median, round, summarize } from "../report.ts";

const CALLERS = 100;
const NAMES = Array.from({ length: CALLERS }, (_, caller) => `locks/${caller}`);
const VALUE = "v".repeat(200);
/** A server needs several thousand sequential calls until V8 has compiled their path. */
const WARMUP_SECONDS = 6;
/** How long a contended lock is held when waits are compared. */
const HOLD_MS = 1;

type Cycle = (caller: number) => Promise<unknown>;

interface Peers {
  readonly embedded: Client;
  readonly remote: Client;
  readonly always: Redis;
  readonly everysec: Redis;
}

const lockOn =
  (client: Client): Cycle =>
  (caller) =>
    client.withLock(NAMES[caller]!, async () => {});

const mutexOn =
  (redis: Redis): Cycle =>
  async (caller) => {
    const mutex = new Mutex(redis, NAMES[caller]!);
    await mutex.acquire();
    await mutex.release();
  };

async function withPeers({ directoryPrefix, print }: BenchContext, measure: (peers: Peers) => Promise<void>): Promise<void> {
  if (redisVersion() === undefined) return print("\nRedis is not installed; skipping the comparison of locks");
  const cleanups: (() => unknown)[] = [];
  const closeLater = <T extends { close(): unknown }>(resource: T): T => (cleanups.unshift(() => resource.close()), resource);
  const openRedis = async (appendfsync: "always" | "everysec"): Promise<Redis> => {
    const redis = new Redis(closeLater(await startRedis(directoryPrefix, appendfsync)).port, "127.0.0.1");
    cleanups.unshift(() => redis.disconnect());
    return redis;
  };
  try {
    const { addresses } = await Servers.start({ after: (cleanup) => cleanups.unshift(cleanup) }, "ours", 1, { directoryPrefix });
    await measure({
      embedded: closeLater(await Engine.open({ dataDir: mkdtempSync(directoryPrefix) })),
      remote: closeLater(await connect({ endpoints: addresses })),
      always: await openRedis("always"),
      everysec: await openRedis("everysec"),
    });
  } finally {
    for (const cleanup of cleanups) await cleanup();
  }
}

export function measureLocksAgainstRedis(context: BenchContext): Promise<void> {
  const { print, goals, series, quick } = context;
  /** Prints each side's throughput, and its ratio to others. Those with a required value become goals. */
  const compare = async <Side extends string>(
    title: string,
    sides: Readonly<Record<Side, readonly [clients: number, cycle: Cycle]>>,
    ratios: readonly (readonly [NoInfer<Side>, NoInfer<Side>, required?: number])[],
  ): Promise<void> => {
    const rounds = await takeTurns(sides, quick);
    series[title] = rounds;
    const columns = Object.entries<number[]>(rounds).map(([side, rates]) => `${side} ${round(median(rates))}`);
    print(`  ${title}: ${columns.join("; ")}`);
    for (const [side, other, required] of ratios) {
      const values = rounds[side].map((rate, turn) => rate / rounds[other][turn]!);
      print(`    ${side} / ${other}: ${round(median(values))}`);
      if (required !== undefined)
        goals.push(summarize(`${title}, ${side} vs. ${other}`, values, { unit: "x", required, comparison: "atLeast" }));
    }
  };
  return withPeers(context, async ({ embedded, remote, always, everysec }) => {
    print(`\nOperations per second on one node, compared with Redis ${redisVersion()} (appendfsync always, everysec)`);
    const ownLocks = (clients: number) =>
      ({
        embedded: [clients, lockOn(embedded)],
        "connect()": [clients, lockOn(remote)],
        always: [clients, mutexOn(always)],
        everysec: [clients, mutexOn(everysec)],
      }) as const;
    await compare("100 callers with a lock each", ownLocks(CALLERS), [
      ["embedded", "always", 0.95],
      ["connect()", "always", 0.65],
      ["embedded", "everysec"],
      ["connect()", "everysec"],
    ]);
    await compare("one caller with a lock", ownLocks(1), [
      ["embedded", "always"],
      ["connect()", "always"],
      ["embedded", "everysec"],
      ["connect()", "everysec"],
    ]);
    const sequential = {
      handovers: [CALLERS, () => embedded.withLock("contended", async () => {})],
      "embedded puts": [1, () => embedded.put("key", VALUE)],
      "connect() puts": [1, () => remote.put("key", VALUE)],
      SET: [1, () => always.set("key", VALUE)],
    } as const;
    await compare("one at a time", sequential, [
      ["handovers", "embedded puts", 0.5],
      ["connect() puts", "SET"],
    ]);
  });
}

/** The floor is a function that creates and aborts an AbortController of its own, which is the least that a signal costs. */
export async function measureLockSignals({ directoryPrefix, quick, print, goals, series }: BenchContext): Promise<void> {
  await using engine = await Engine.open({ dataDir: mkdtempSync(directoryPrefix) });
  const reason = new Error("released");
  const useOwnSignal = async (): Promise<void> => {
    const controller = new AbortController();
    controller.signal.throwIfAborted();
    controller.abort(reason);
  };
  const sides = {
    without: [CALLERS, lockOn(engine)],
    signal: [CALLERS, (caller) => engine.withLock(NAMES[caller]!, async ({ signal }) => signal.throwIfAborted())],
    floor: [CALLERS, (caller) => engine.withLock(NAMES[caller]!, useOwnSignal)],
  } satisfies Record<string, [number, Cycle]>;
  const rounds = await takeTurns(sides, quick);
  series["locks with a signal"] = rounds;
  const ratios = (side: keyof typeof sides): number[] => rounds[side].map((rate, turn) => rate / rounds.without[turn]!);
  print(`\n${CALLERS} callers with a lock each, embedded: ${round(median(rounds.without))} per second without a signal`);
  print(`  relative to that: with the signal ${round(median(ratios("signal")))}; the floor ${round(median(ratios("floor")))}`);
  goals.push(
    summarize("withLock with its signal vs. without", ratios("signal"), { unit: "x", required: 0.75, comparison: "atLeast" }),
  );
}

/** Returns each side's throughput per round, after a warm-up. */
async function takeTurns<Side extends string>(
  sides: Readonly<Record<Side, readonly [clients: number, cycle: Cycle]>>,
  quick: boolean,
): Promise<Record<Side, number[]>> {
  const rounds = Object.fromEntries(Object.keys(sides).map((side) => [side, [] as number[]])) as Record<Side, number[]>;
  for (let turn = 0; turn <= (quick ? 5 : 11); turn++) {
    // A side inherits the garbage and the cold caches that the previous one has left.
    const order = Object.keys(sides) as Side[];
    for (const side of turn % 2 === 0 ? order : order.toReversed()) {
      const [clients, cycle] = sides[side];
      const result = await runLoad({ clients, seconds: (turn === 0 ? WARMUP_SECONDS : 0.8) * (quick ? 0.5 : 1) }, cycle);
      if (result.failures > 0) throw new Error(`${result.failures} calls failed on ${side}, so the measurement is invalid`);
      if (turn > 0) rounds[side].push(result.operations / result.seconds);
    }
  }
  return rounds;
}

interface Redlock {
  acquire(names: readonly string[], ms: number): Promise<{ release(): Promise<unknown> }>;
}

/** The libraries retry at their default intervals, but never give up, so that their longest waits can be measured. */
export function measureLockWaits(context: BenchContext): Promise<void> {
  const { print, series, quick } = context;
  return withPeers(context, async ({ embedded, remote, always }) => {
    if (!hasLibraries) return print("\nredlock and Postgres are not installed; skipping the comparison of waits");
    const library = loadLibrary("redlock") as { default: new (clients: readonly Redis[], settings: object) => Redlock };
    const redlock = new library.default([always], { retryCount: -1 });
    const postgres = await startPostgres();
    try {
      const sessions = await Promise.all(NAMES.map(() => postgres.connect()));
      const sides: Record<string, (hold: () => Promise<void>, caller: number) => Promise<unknown>> = {
        embedded: (hold) => embedded.withLock("contended", hold),
        "connect()": (hold) => remote.withLock("contended", hold),
        "redis-semaphore": async (hold) => {
          const mutex = new Mutex(always, "contended", { acquireTimeout: Number.POSITIVE_INFINITY });
          await mutex.acquire();
          await hold();
          await mutex.release();
        },
        redlock: async (hold) => {
          const lock = await redlock.acquire(["contended"], 10_000);
          await hold();
          await lock.release();
        },
        Postgres: async (hold, caller) => {
          await sessions[caller]!.query("SELECT pg_advisory_lock(1)");
          await hold();
          await sessions[caller]!.query("SELECT pg_advisory_unlock(1)");
        },
      };
      print(`\n${CALLERS} callers hold one lock for ${HOLD_MS} ms each: milliseconds from the request until the release`);
      for (const [side, withLock] of Object.entries(sides)) {
        const run = (seconds: number): Promise<LoadResult> =>
          runLoad({ clients: CALLERS, seconds }, (caller) => withLock(() => sleep(HOLD_MS), caller));
        await run(1);
        const { operations, seconds, p50Us, p99Us, maxUs, failures } = await run(quick ? 3 : 10);
        if (failures > 0) throw new Error(`${failures} locks failed on ${side}, so the measurement is invalid`);
        series[`lock waits, ${side}`] = { p50Us: [p50Us], p99Us: [p99Us], maxUs: [maxUs], perSecond: [operations / seconds] };
        const [p50, p99, max] = [p50Us, p99Us, maxUs].map((us) => round(us / 1_000));
        print(`  ${side}: p50 ${p50}, p99 ${p99}, longest ${max}; ${round(operations / seconds)} holds per second`);
      }
    } finally {
      await postgres.close();
    }
  });
}
