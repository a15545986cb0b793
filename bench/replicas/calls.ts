/**
 * Compares one caller on a follower of three replicas with one caller of a Redis that syncs once a second, over the links and
 * disks of a cloud. Both sides get the same delays (delays.c).
 */
import { ProcessCluster } from "../../test/support/process-cluster.ts";
import type { BenchContext } from "../context.ts";
import { redisVersion, startRedis } from "../harness/redis.ts";
import { median, round, summarize } from "../report.ts";
import type { CallKind, CallsCommand, CallSide } from "./calls-member.ts";
import { buildDelays, ZONE_DELAYS } from "./delays.ts";

interface Setting {
  readonly name: string;
  readonly roundTripMs: number;
  readonly syncMs: number;
  /** The lowest ratios to Redis that are acceptable. */
  readonly required: Partial<Record<CallKind, number>>;
}

/** "slow" makes CPU time negligible, so it only counts round trips and syncs. */
const SETTINGS: readonly Setting[] = [
  { name: "cloud", ...ZONE_DELAYS, required: { get: 0.45, put: 0.22, lock: 0.22, session: 2 } },
  { name: "slow", roundTripMs: 40, syncMs: 80, required: { get: 0.8, put: 0.27, lock: 0.27 } },
];
const SIDES: readonly CallSide[] = ["d-engine", "Redis"];

export async function measureReplicaCalls({ directoryPrefix, quick, print, goals, series }: BenchContext): Promise<void> {
  const delays = buildDelays(directoryPrefix);
  if (delays === undefined || redisVersion() === undefined)
    return print("\nThe benchmark of a follower's calls needs Linux, Redis and a C compiler; skipping it");
  const { env } = delays;
  const redis = await startRedis(directoryPrefix, "everysec", env);
  const cluster = await ProcessCluster.create<CallsCommand>({
    isPlaintext: true,
    program: new URL("calls-member.ts", import.meta.url),
    nodes: 3,
    directoryPrefix,
    env: { ...env, REDIS_PORT: String(redis.port) },
  });
  try {
    await cluster.start();
    const leader = await cluster.leader();
    const follower = cluster.nodes.find((node) => node !== leader)!;
    for (const kind of ["get", "put", "lock", "session"] as const)
      for (const side of SIDES) await follower.request({ kind, side, maxMs: 20_000, maxCalls: quick ? 1_000 : 4_000 });
    print("\nOne caller on a follower of three replicas, beside Redis with everysec");
    for (const { name, roundTripMs, syncMs, required } of SETTINGS) {
      delays.set({ roundTripMs, syncMs });
      for (const kind of Object.keys(required) as CallKind[]) {
        const rates = { "d-engine": [] as number[], Redis: [] as number[] };
        for (let turn = -1; turn < (quick || name === "slow" ? 3 : 7); turn++)
          for (const side of SIDES) {
            const rate = await follower.request<number>({ kind, side, maxMs: 700, maxCalls: Number.POSITIVE_INFINITY });
            if (turn >= 0) rates[side].push(rate);
          }
        series[`follower's ${kind}, ${name}`] = rates;
        print(`  ${name}, ${kind}: ${SIDES.map((side) => `${side} ${round(median(rates[side]))}/s`).join("; ")}`);
        const ratios = rates["d-engine"].map((rate, turn) => rate / rates.Redis[turn]!);
        const goal = { unit: "x", required: required[kind]!, comparison: "atLeast" } as const;
        goals.push(summarize(`${name}: a follower's ${kind} vs. Redis`, ratios, goal));
      }
    }
    if ((await cluster.leader()) !== leader) throw new Error("the leader has changed, so the measurement is invalid");
  } finally {
    await cluster.close();
    await redis.close();
  }
}
