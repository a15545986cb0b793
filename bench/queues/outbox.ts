/**
 * Measures the time from a commit to the start of its job's handler, beside graphile-worker and pg-boss, on one durable
 * PostgreSQL server. It needs the peers "postgres" and "outbox" of scripts/install-peers.sh, and Linux. With two replicas, the
 * one that is not elected adds all jobs, and runs them unless the row says otherwise. It also measures addBulk().
 */
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine } from "d-engine";
import { openOutbox, type OutboxTransaction } from "d-engine/postgres";
import { until } from "../../src/host/test/until.ts";
import { findPeer, PostgresServer, WITHOUT_POSTGRES, postgresUrl } from "../../test/support/postgres.ts";
import { PostgresProxy } from "../../test/support/postgres-proxy.ts";
import { ProcessCluster, type NodeProcess } from "../../test/support/process-cluster.ts";
import type { BenchContext } from "../context.ts";
import type { OutboxLoad, OutboxResult, OutboxSide } from "./outbox-member.ts";
import { median, rowsTable, summarize, type Row } from "../report.ts";

const OURS: readonly OutboxSide[] = ["d-engine, one replica", "d-engine, two replicas"];
const APART: OutboxSide = "d-engine, worker on the other replica";
const THEIRS: readonly OutboxSide[] = ["graphile-worker", "graphile-worker, batching", "pg-boss, notify and batches"];
const SIDES: readonly OutboxSide[] = ["no job", ...OURS, APART, ...THEIRS];
const IDLE = { kind: "load", durationMs: 1_000, clients: 1, pauseMs: 25 } as const;
const BUSY = { kind: "load", durationMs: 2_500, clients: 16, pauseMs: 0 } as const;
/** Prisma ends a transaction after five seconds by default. */
const BULK = { jobs: 1_500, roundTripMs: 2, runs: 5, requiredMs: 5_000 };
/** For completions that follow the last handler. */
const SETTLE_MS = 100;
const CLOCK_TICK_US = 10_000;

interface Side {
  readonly producer: NodeProcess<OutboxLoad>;
  readonly worker: NodeProcess<OutboxLoad>;
}

async function runLoad({ producer, worker }: Side, load: OutboxLoad): Promise<{ seconds: number; latenciesMs: number[] }> {
  const { startedAt, committedAt } = await producer.request<OutboxResult>(load);
  const starts = await worker.request<number[]>({ kind: "starts", count: committedAt.length });
  const endedAt = starts.reduce((last, at) => Math.max(last, at), committedAt.at(-1)!);
  return { seconds: (endedAt - startedAt) / 1_000, latenciesMs: starts.map((at, order) => at - committedAt[order]!) };
}

/** Includes the backends that have exited. */
function databaseCpuUs(pid: number): number {
  const ticksOf = (each: number | string): number => {
    try {
      const fields = readFileSync(`/proc/${each}/stat`, "utf8").split(") ")[1]!.split(" ");
      return fields.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks), 0);
    } catch {
      return 0; // It has just exited.
    }
  };
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").trim().split(" ");
  return CLOCK_TICK_US * [pid, ...children].reduce<number>((sum, each) => sum + ticksOf(each), 0);
}

export async function measureOutbox({ directoryPrefix, quick, print, goals }: BenchContext): Promise<void> {
  const libraries = findPeer("OUTBOX_LIBRARIES", "outbox");
  if (WITHOUT_POSTGRES || libraries === undefined)
    return print("\noutbox: skipped; run scripts/install-peers.sh postgres outbox");
  const server = await PostgresServer.start({ fsync: "on", max_connections: "300" });
  const clusters: ProcessCluster<OutboxLoad>[] = [];
  const start = async (side: OutboxSide): Promise<Side> => {
    // In one database, both graphile-workers would be woken by each other's jobs.
    const url = postgresUrl(server.port, { database: side === "graphile-worker, batching" ? "copy" : "postgres" });
    const cluster = await ProcessCluster.create<OutboxLoad>({
      isPlaintext: true,
      nodes: side === "d-engine, two replicas" || side === APART ? 2 : 1,
      directoryPrefix,
      program: new URL("outbox-member.ts", import.meta.url),
      env: { DATABASE_URL: url, OUTBOX_LIBRARIES: libraries, OUTBOX_SIDE: side },
    });
    clusters.push(cluster);
    await Promise.all(cluster.nodes.map((member) => member.start()));
    let relays: boolean[] = [];
    await until(async () =>
      (relays = await Promise.all(cluster.nodes.map((each) => each.request<boolean>({ kind: "isRelay" })))).includes(true),
    );
    const producer = cluster.nodes[relays.indexOf(false)] ?? cluster.nodes[0]!;
    const worker = side === APART ? cluster.nodes[relays.indexOf(true)]! : producer;
    await worker.request({ kind: "work" });
    return { producer, worker };
  };
  const measure = async (name: string, side: Side, load: typeof IDLE | typeof BUSY): Promise<Row> => {
    const cpuUs = databaseCpuUs(server.pid!);
    const { seconds, latenciesMs } = await runLoad(side, load);
    await sleep(SETTLE_MS);
    const jobs = latenciesMs.length;
    const sortedUs = latenciesMs.map((ms) => 1_000 * ms).toSorted((a, b) => a - b);
    const [p50Us, p99Us] = [median(sortedUs), sortedUs[Math.floor(0.99 * jobs)]!];
    const cpuPerOperationUs = (databaseCpuUs(server.pid!) - cpuUs) / jobs;
    return { name, perSecond: jobs / seconds, p50Us, p99Us, cpuPerOperationUs, failures: 0 };
  };
  const [idle, busy]: [Row[], Row[]] = [[], []];
  try {
    await server.query("CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY)");
    await server.query("CREATE DATABASE copy TEMPLATE postgres");
    const bulkGoal = { unit: "ms", required: BULK.requiredMs, comparison: "atMost" } as const;
    const bulkName = `outbox: addBulk of ${BULK.jobs} jobs with Prisma, ${BULK.roundTripMs} ms away`;
    goals.push(summarize(bulkName, await measureBulk(server, libraries), bulkGoal));
    const members = await Promise.all(SIDES.map(start));
    for (const member of members) await runLoad(member, { ...BUSY, durationMs: quick ? 3_000 : 10_000 });
    for (let turn = 0; turn < (quick ? 2 : 5); turn++) {
      for (const [at, side] of SIDES.entries()) {
        if (side !== "no job") idle.push(await measure(side, members[at]!, IDLE));
        busy.push(await measure(side, members[at]!, BUSY));
      }
    }
  } finally {
    await Promise.all(clusters.map((cluster) => cluster.close()));
    await server.close();
  }

  const valuesOf = (rows: readonly Row[], side: string, field: Exclude<keyof Row, "name">): number[] =>
    rows.filter(({ name }) => name === side).map((row) => row[field]);
  for (const [title, rows] of [
    ["one transaction at a time", idle],
    [`${BUSY.clients} clients`, busy],
  ] as const) {
    const medians = [...new Set(rows.map(({ name }) => name))].map((name) => {
      const of = (field: Exclude<keyof Row, "name">): number => median(valuesOf(rows, name, field));
      return {
        name,
        perSecond: of("perSecond"),
        p50Us: of("p50Us"),
        p99Us: of("p99Us"),
        cpuPerOperationUs: of("cpuPerOperationUs"),
        failures: 0,
      };
    });
    print(
      `\nFrom COMMIT to the handler, ${title}; ` +
        `the CPU time is the database's, with the transaction's own insert\n${rowsTable(medians)}`,
    );
  }
  for (const ours of OURS) {
    const ratios = (rows: readonly Row[], theirs: OutboxSide, field: "p50Us" | "perSecond"): number[] =>
      valuesOf(rows, ours, field).map((value, turn) => value / valuesOf(rows, theirs, field)[turn]!);
    const latencies = ratios(idle, "graphile-worker", "p50Us");
    goals.push(
      summarize(`outbox, ${ours}: idle p50 vs. graphile-worker`, latencies, { unit: "x", required: 3, comparison: "atMost" }),
    );
    for (const theirs of THEIRS) {
      const goal = { unit: "x", required: 1, comparison: "atLeast" } as const;
      goals.push(summarize(`outbox, ${ours}: throughput vs. ${theirs}`, ratios(busy, theirs, "perSecond"), goal));
    }
  }
}

/** Measures one transaction of Prisma that adds a bulk of jobs, through a proxy that delays each request. */
async function measureBulk(server: PostgresServer, libraries: string): Promise<number[]> {
  type Prisma = { $transaction(work: (tx: OutboxTransaction) => unknown): Promise<unknown>; $disconnect(): Promise<void> };
  const load = createRequire(`${libraries}/`) as (
    name: string,
  ) => Record<"PrismaClient" | "PrismaPg", new (options: object) => Prisma>;
  const proxy = await PostgresProxy.start(server);
  proxy.onRequest = () => sleep(BULK.roundTripMs);
  const adapter = new (load("@prisma/adapter-pg").PrismaPg)({ connectionString: proxy.url });
  const prisma = new (load("@prisma/client").PrismaClient)({ adapter });
  try {
    await using engine = await Engine.open({ dataDir: "memory:" });
    const outbox = await openOutbox(engine, { database: proxy.url, name: "bulk" });
    const jobs = Array.from({ length: BULK.jobs }, (_, order) => ({ data: { order } }));
    const durationsMs = [];
    for (let run = 0; run < BULK.runs; run++) {
      const startedAt = performance.now();
      await prisma.$transaction((tx) => outbox.addBulk(tx, engine.queue("jobs"), jobs));
      durationsMs.push(performance.now() - startedAt);
      await until(async () => (await outbox.getBacklog()).rows === 0);
    }
    return durationsMs;
  } finally {
    await prisma.$disconnect();
    proxy.close();
  }
}
