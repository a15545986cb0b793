/**
 * Measures the time from a commit to the start of its job's handler, beside graphile-worker and pg-boss, on one durable
 * PostgreSQL server. It needs the peers "postgres" and "outbox" of scripts/install-peers.sh, and Linux. With two replicas, the
 * one that is not elected adds and runs all jobs.
 */
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../src/host/test/until.ts";
import { findPeer, PostgresServer, WITHOUT_POSTGRES, postgresUrl } from "../test/support/postgres.ts";
import { ProcessCluster, type NodeProcess } from "../test/support/process-cluster.ts";
import type { BenchContext } from "./interruptions.ts";
import type { OutboxLoad, OutboxResult, OutboxSide } from "./outbox-member.ts";
import { median, rowsTable, summarize, type Row } from "./report.ts";

const OURS: readonly OutboxSide[] = ["d-engine, one replica", "d-engine, two replicas"];
const SIDES: readonly OutboxSide[] = [
  "no job",
  ...OURS,
  "graphile-worker",
  "graphile-worker, batching",
  "pg-boss, notify and batches",
];
const IDLE = { kind: "load", durationMs: 1_000, clients: 1, pauseMs: 25 } as const;
const BUSY = { kind: "load", durationMs: 2_500, clients: 16, pauseMs: 0 } as const;
/** For completions that follow the last handler. */
const SETTLE_MS = 100;
const CLOCK_TICK_US = 10_000;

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
  const start = async (side: OutboxSide): Promise<NodeProcess<OutboxLoad>> => {
    // In one database, both graphile-workers would be woken by each other's jobs.
    const url = postgresUrl(server.port, { database: side === "graphile-worker, batching" ? "copy" : "postgres" });
    const cluster = await ProcessCluster.create<OutboxLoad>({
      nodes: side === "d-engine, two replicas" ? 2 : 1,
      directoryPrefix,
      program: new URL("outbox-member.js", import.meta.url),
      env: { DATABASE_URL: url, OUTBOX_LIBRARIES: libraries, OUTBOX_SIDE: side },
    });
    clusters.push(cluster);
    await Promise.all(cluster.nodes.map((member) => member.start()));
    let relays: boolean[] = [];
    await until(async () =>
      (relays = await Promise.all(cluster.nodes.map((each) => each.request<boolean>({ kind: "isRelay" })))).includes(true),
    );
    const member = cluster.nodes[relays.indexOf(false)] ?? cluster.nodes[0]!;
    await member.request({ kind: "work" });
    return member;
  };
  const measure = async (name: string, member: NodeProcess<OutboxLoad>, load: typeof IDLE | typeof BUSY): Promise<Row> => {
    const cpuUs = databaseCpuUs(server.pid!);
    const { seconds, latenciesMs } = await member.request<OutboxResult>(load);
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
    const members = await Promise.all(SIDES.map(start));
    for (const member of members) await member.request({ ...BUSY, durationMs: quick ? 3_000 : 10_000 });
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
    for (const theirs of SIDES.slice(1 + OURS.length)) {
      const goal = { unit: "x", required: 1, comparison: "atLeast" } as const;
      goals.push(summarize(`outbox, ${ours}: throughput vs. ${theirs}`, ratios(busy, theirs, "perSecond"), goal));
    }
  }
}
