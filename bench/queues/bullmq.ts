/**
 * Runs one BullMQ program on d-engine, on Redis with `appendfsync everysec`, and on BullMQ's PostgreSQL backend, in turns. Only
 * Redis acknowledges before it syncs. It needs the peers "redis" and "postgres" of scripts/install-peers.sh.
 */
import { PostgresServer, WITHOUT_POSTGRES } from "../../test/support/postgres.ts";
import { ProcessCluster, type NodeProcess } from "../../test/support/process-cluster.ts";
import type { BullMqBackend, BullMqLoad } from "./bullmq-member.ts";
import type { BenchContext } from "../context.ts";
import { redisVersion, startRedis } from "../harness/redis.ts";
import { median, round, summarize, table } from "../report.ts";

interface Workload {
  readonly name: string;
  readonly load: BullMqLoad;
  /** Throughput of one replica, relative to Redis. */
  readonly required: number;
  readonly target: number;
}

/** Throughput of one replica in every workload, relative to the PostgreSQL backend. */
const REQUIRED_OVER_POSTGRES = 3;

type Side = "Redis" | "PostgreSQL" | "one replica" | "two replicas, leader" | "two replicas, follower";

function createWorkloads(quick: boolean): readonly Workload[] {
  const [durationMs, jobs] = quick ? [300, 200] : [1_500, 1_000];
  return [
    { name: "add, 100 callers", load: { kind: "add", callers: 100, durationMs }, required: 1.6, target: 2.5 },
    { name: "jobs, concurrency 100", load: { kind: "process", concurrency: 100, jobs: 5 * jobs }, required: 1.6, target: 3 },
    { name: "jobs, concurrency 1", load: { kind: "process", concurrency: 1, jobs }, required: 0.4, target: 0.8 },
    { name: "from add to start, one at a time", load: { kind: "start", durationMs }, required: 0.5, target: 1 },
  ];
}

export async function measureBullMq({ directoryPrefix, quick, print, goals, series }: BenchContext): Promise<void> {
  if (WITHOUT_POSTGRES || redisVersion() === undefined)
    return print("\nbullmq: skipped; run scripts/install-peers.sh redis postgres");
  const redis = await startRedis(directoryPrefix, "everysec");
  const postgres = await PostgresServer.start({ fsync: "on" });
  const clusters: ProcessCluster<BullMqLoad>[] = [];
  const start = async (backend: BullMqBackend, nodes: 1 | 2, connection = {}): Promise<ProcessCluster<BullMqLoad>> => {
    const env = { BULLMQ_BACKEND: backend, BULLMQ_CONNECTION: JSON.stringify(connection) };
    const program = new URL("bullmq-member.ts", import.meta.url);
    const cluster = await ProcessCluster.create<BullMqLoad>({ isPlaintext: true, nodes, directoryPrefix, program, env });
    clusters.push(cluster);
    await Promise.all(cluster.nodes.map((member) => member.start()));
    return cluster;
  };
  const rows: string[][] = [];
  try {
    const pair = await start("d-engine", 2);
    const members: Record<Side, NodeProcess<BullMqLoad>> = {
      Redis: (await start("redis", 1, { host: "127.0.0.1", port: redis.port })).nodes[0]!,
      PostgreSQL: (await start("postgres", 1, { connectionString: postgres.url, migrate: true })).nodes[0]!,
      "one replica": await (await start("d-engine", 1)).leader(),
      "two replicas, leader": await pair.leader(),
      "two replicas, follower": (await pair.followers())[0]!,
    };
    for (const { name, load, required, target } of createWorkloads(quick)) {
      const rates = await measureInTurns(members, load, quick ? 2 : 5);
      series[`bullmq: ${name}`] = rates;
      const ratios = (side: Side, baseline: Side): number[] => rates[side].map((rate, turn) => rate / rates[baseline][turn]!);
      for (const side of Object.keys(members) as Side[]) {
        const figures = [rates[side], ratios(side, "Redis"), ratios(side, "PostgreSQL")].map((values) => round(median(values)));
        rows.push([`${name}: ${side}`, ...figures, side === "one replica" ? round(target) : ""]);
      }
      const goal = { unit: "x", comparison: "atLeast" } as const;
      goals.push(
        summarize(`bullmq, ${name}: throughput vs. Redis`, ratios("one replica", "Redis"), { ...goal, required }),
        summarize(`bullmq, ${name}: throughput vs. PostgreSQL`, ratios("one replica", "PostgreSQL"), {
          ...goal,
          required: REQUIRED_OVER_POSTGRES,
        }),
      );
    }
  } finally {
    await Promise.all(clusters.map((cluster) => cluster.close()));
    await Promise.all([redis.close(), postgres.close()]);
  }
  print(`\nBullMQ, with its producer and worker in one process; Redis ${redisVersion()} with appendfsync everysec`);
  print(table(["", "per second", "vs. Redis", "vs. PostgreSQL", "target vs. Redis"], rows));
}

/** Returns each side's throughput in each turn, after a turn that warms it up. */
async function measureInTurns(
  members: Record<Side, NodeProcess<BullMqLoad>>,
  load: BullMqLoad,
  turns: number,
): Promise<Record<Side, number[]>> {
  const rates = Object.fromEntries(Object.keys(members).map((side) => [side, [] as number[]])) as Record<Side, number[]>;
  for (let turn = 0; turn <= turns; turn++) {
    for (const [side, member] of Object.entries(members)) {
      const rate = await member.request<number>(load);
      if (turn > 0) rates[side as Side].push(rate);
    }
  }
  return rates;
}
