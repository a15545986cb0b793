/**
 * Compares a whole application on d-engine and on Redis, as most teams run it: two replicas, default settings, 100 requests a
 * second, and no long warm-up. Nothing is batched at that rate, and V8 optimizes little.
 */
import { once } from "node:events";
import { Agent, get, type IncomingMessage } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { ProcessCluster } from "../../test/support/process-cluster.ts";
import type { BenchContext } from "../context.ts";
import { redisVersion, startRedis } from "../harness/redis.ts";
import { median, round, summarize } from "../report.ts";
import type { ApplicationCommand } from "./application-member.ts";
import { cpuTimeMs } from "./cpu-time.ts";

const REQUESTS_PER_SECOND = 100;
const USERS = 100;
const TURN_SECONDS = 4;
const METRICS = { p50Ms: "median latency", p99Ms: "p99 latency", cpuMs: "CPU time per request" } as const;
/** The highest ratios to Redis that are acceptable. */
const REQUIRED = { tolerance: { p50Ms: 0.95, cpuMs: 1.6 }, defaults: { p50Ms: 2.1, cpuMs: 2.1 } } as const;

type Turn = Readonly<Record<keyof typeof METRICS, number>>;

interface Side {
  readonly name: "Redis" | keyof typeof REQUIRED;
  readonly pids: readonly number[];
  readonly ports: readonly number[];
  /** By user. */
  readonly cookies: string[];
  readonly turns: Turn[];
}

export async function measureApplication({ directoryPrefix, quick, print, goals, series }: BenchContext): Promise<void> {
  if (process.platform !== "linux" || redisVersion() === undefined || process.env["REDIS_STORES"] === undefined)
    return print("\nThe application benchmark needs Linux and `scripts/install-peers.sh redis`; skipping it");
  const redis = await startRedis(directoryPrefix, "defaults");
  const agent = new Agent({ keepAlive: true });
  const clusters: ProcessCluster<ApplicationCommand>[] = [];
  const startSide = async (name: Side["name"], env: Record<string, string>): Promise<Side> => {
    const program = new URL("application-member.ts", import.meta.url);
    const cluster = await ProcessCluster.create<ApplicationCommand>({
      isPlaintext: true,
      program,
      nodes: 2,
      directoryPrefix,
      env,
    });
    clusters.push(cluster);
    await cluster.start();
    const ports = await Promise.all(cluster.nodes.map((node) => node.request<number>({ kind: "listen" })));
    const pids = [...cluster.nodes.map(({ pid }) => pid), ...(name === "Redis" ? [redis.pid] : [])];
    const side: Side = { name, pids, ports, cookies: [], turns: [] };
    for (let user = 0; user < USERS; user++) {
      const response = await request(agent, ports[user % 2]!, "/login", { "x-user": String(user) });
      side.cookies.push(response.resume().headers["set-cookie"]![0]!.split(";")[0]!);
    }
    return side;
  };
  try {
    const sides = [
      await startSide("Redis", { REDIS_PORT: String(redis.port) }),
      await startSide("tolerance", { TOLERANCE: "0.1" }),
      await startSide("defaults", { TOLERANCE: "0" }),
    ];
    const [warmUps, turns] = quick ? [1, 3] : [3, 9];
    for (let turn = -warmUps; turn < turns; turn++)
      for (const side of sides) {
        const result = await runTurn(agent, side);
        if (turn >= 0) side.turns.push(result);
      }
    print(
      `\nTwo Express replicas at ${REQUESTS_PER_SECOND} requests a second, with a rate limit, a session and a job on every tenth`,
    );
    for (const [metric, label] of Object.entries(METRICS) as [keyof Turn, string][]) {
      const valuesOf = (side: Side): number[] => side.turns.map((turn) => turn[metric]);
      series[`application, ${label}`] = Object.fromEntries(sides.map((side) => [side.name, valuesOf(side)]));
      print(`  ${label}: ${sides.map((side) => `${side.name} ${round(median(valuesOf(side)))} ms`).join("; ")}`);
      for (const side of sides) {
        if (side.name === "Redis" || metric === "p99Ms") continue;
        const ratios = valuesOf(side).map((value, turn) => value / valuesOf(sides[0]!)[turn]!);
        const goal = { unit: "x", required: REQUIRED[side.name][metric], comparison: "atMost" } as const;
        goals.push(summarize(`application with ${side.name}: ${label} vs. Redis`, ratios, goal));
      }
    }
    const idle = await measureIdle(sides, quick ? 5 : 10);
    series["application, idle CPU time"] = Object.fromEntries(sides.map(({ name }, at) => [name, [idle[at]!]]));
    print(`  CPU time when idle: ${sides.map(({ name }, at) => `${name} ${round(idle[at]!)} ms/s`).join("; ")}`);
  } finally {
    agent.destroy();
    for (const cluster of clusters) await cluster.close();
    await redis.close();
  }
}

/** Sends requests at a fixed rate, whether or not earlier ones have finished. Any user may reach either replica. */
async function runTurn(agent: Agent, { pids, ports, cookies }: Side): Promise<Turn> {
  const visit = async (path: string): Promise<number> => {
    const user = String(Math.floor(Math.random() * USERS));
    const sentAt = performance.now();
    const headers = { "x-user": user, cookie: cookies[Number(user)]! };
    const body = await text(await request(agent, ports[Math.floor(Math.random() * 2)]!, path, headers));
    if (body !== JSON.stringify({ user })) throw new Error(`user ${user} received ${body}`);
    return performance.now() - sentAt;
  };
  const [cpuBefore, startedAt] = [cpuTimeMs(pids), performance.now()];
  const visits: Promise<number>[] = [];
  for (let count = 0; count < TURN_SECONDS * REQUESTS_PER_SECOND; count++) {
    await sleep(Math.max(0, startedAt + (1_000 * count) / REQUESTS_PER_SECOND - performance.now()));
    visits.push(visit(count % 10 === 0 ? "/job" : "/page"));
  }
  const latencies = (await Promise.all(visits)).sort((a, b) => a - b);
  const cpuMs = (cpuTimeMs(pids) - cpuBefore) / latencies.length;
  return { p50Ms: median(latencies), p99Ms: latencies[Math.floor(latencies.length * 0.99)]!, cpuMs };
}

/** Returns each side's CPU time in milliseconds per second, starting shortly after its last request. */
async function measureIdle(sides: readonly Side[], seconds: number): Promise<number[]> {
  await sleep(3_000);
  const before = sides.map(({ pids }) => cpuTimeMs(pids));
  await sleep(1_000 * seconds);
  return sides.map(({ pids }, at) => (cpuTimeMs(pids) - before[at]!) / seconds);
}

async function request(agent: Agent, port: number, path: string, headers: Record<string, string>): Promise<IncomingMessage> {
  return ((await once(get({ host: "127.0.0.1", port, path, headers, agent }), "response")) as [IncomingMessage])[0];
}
