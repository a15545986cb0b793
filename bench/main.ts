/**
 * Benchmark entry point: `npm run bench -- [--quick] [--only NAME[,NAME]] [--json
 * FILE]`. With `--against DIRECTORY`, compares this build with another one instead (harness/compare-builds.ts).
 *
 * The main three-node workloads are compared with a floor (keys/floor-member.ts). After a
 * warm-up, the engine and the floor run alternately. The first round of each is discarded, then
 * five pairs of rounds are measured (three with `--quick`). The result is the median of the
 * per-pair ratios. Most goals are ratios because absolute numbers depend on the machine and its
 * background load.
 */
import { closeSync, fdatasyncSync, mkdtempSync, openSync, rmSync, writeFileSync, writeSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { parseArgs } from "node:util";
import type { Leadership } from "../test/support/process-cluster.ts";
import type { BenchContext } from "./context.ts";
import { comparisons } from "./harness/compare-builds.ts";
import { measureAuth } from "./server/auth.ts";
import { measureApplication } from "./replicas/application.ts";
import { measureReplicaCalls } from "./replicas/calls.ts";
import { measureSessions } from "./web/sessions.ts";
import { measureSharing } from "./process/sharing.ts";
import { measureConnect } from "./server/connect.ts";
import { measureContinuousBackup, measureDisaster } from "./storage/continuous-backup.ts";
import { measureDiscovery } from "./availability/discovery.ts";
import { measureIncrements, measureViewReads } from "./keys/data.ts";
import { startEngine, type Mode } from "./harness/engine.ts";
import { startFloor, type Floor } from "./keys/floor.ts";
import { fixedCosts } from "./process/fixed-costs.ts";
import { scalingCosts } from "./process/scaling.ts";
import {
  measureSnapshotTransfer,
  measureJoin,
  measureRollingRestart,
  measureLeaderShutdown,
  measureFailover,
} from "./availability/interruptions.ts";
import type { LoadResult } from "./harness/load.ts";
import { measureTakeover } from "./availability/takeover.ts";
import { measureBackends } from "./storage/backends.ts";
import { measureMachineActions } from "./machines/actions.ts";
import { measureMachineEndurance, measureMachines } from "./machines/comparison.ts";
import { measureMachineHistory, measureMachineSizes } from "./machines/size.ts";
import { measureLocks } from "./locks/locks.ts";
import { measureChannels } from "./web/channels.ts";
import { measureJobGroups } from "./queues/job-groups.ts";
import { measureBacklog, measureQueues } from "./queues/queues.ts";
import { measureSustainedLoad } from "./queues/sustained-load.ts";
import { availability } from "./availability/availability.ts";
import { measureLocksAgainstRedis, measureLockSignals, measureLockWaits } from "./locks/redis-locks.ts";
import { measureAuthentication } from "./server/authentication.ts";
import { measure, type Measurement } from "./harness/measure.ts";
import { goalsTable, isGoalMet, median, round, rowsTable, summarize, type Goal, type Row, type Series } from "./report.ts";
import { compareDistantJoin, compareDistantMember, compareFailover, compareThinLinks } from "./server/network.ts";
import type { DeleteOutcome, Member, Members, Memory, Operation, Stalls, Watchers } from "./harness/protocol.ts";
import { measureOutbox } from "./queues/outbox.ts";
import { measureBullMq } from "./queues/bullmq.ts";
import { measureCache, measureCacheFlood } from "./web/cache.ts";
import { measureHotKeys, measureShapes } from "./replicas/shapes.ts";
import { measureGrowth, measureTransferLatency } from "./storage/growth.ts";

const { values: flags } = parseArgs({
  options: {
    quick: { type: "boolean", default: false },
    only: { type: "string" },
    against: { type: "string", multiple: true },
    json: { type: "string" },
    directory: { type: "string" },
  },
});

const quick = flags.quick;
const SECONDS = quick ? 0.7 : 2;
/**
 * Warm-up time, with 1,000 clients writing, for V8 to JIT-compile the node. The floor is small
 * enough not to need it.
 */
const WARMUP_SECONDS = quick ? 3 : 20;
const PAIRS = quick ? 3 : 5;
const KEYS = quick ? 20_000 : 100_000;

const print = (text: string): void => {
  process.stdout.write(`${text}\n`);
};

interface Load {
  readonly name: string;
  readonly operation: Operation;
  readonly clients: number;
  readonly keys?: number;
}

const writes: readonly Load[] = [
  { name: "write, 1 client", operation: "put", clients: 1 },
  { name: "write, 100 clients", operation: "put", clients: 100 },
  { name: "write, 1,000 clients", operation: "put", clients: 1000 },
];

const reads: readonly Load[] = [
  { name: "linearizable read, 100 clients", operation: "linearizable", clients: 100 },
  { name: "lease read, 100 clients", operation: "lease", clients: 100 },
  { name: "eventual read, 100 clients", operation: "eventual", clients: 100 },
  { name: "eventual read, 1 client", operation: "eventual", clients: 1 },
];

const hot: readonly Load[] = [
  { name: "write, 100 clients, ten hot keys", operation: "put", clients: 100, keys: 10 },
  { name: "linearizable read, 100 clients, ten hot keys", operation: "linearizable", clients: 100, keys: 10 },
];

/** Measures this disk's sync latency by overwriting 4 KiB and calling fdatasync from one thread. */
function measureSync(directory: string): { readonly p50Ms: number; readonly p99Ms: number } {
  const file = openSync(path.join(directory, "sync"), "w");
  const block = Buffer.alloc(4096, 1);
  writeSync(file, Buffer.alloc(1 << 20));
  fdatasyncSync(file);
  const times = Array.from({ length: 200 }, (_, i) => {
    const startedAt = performance.now();
    writeSync(file, block, 0, block.length, (i % 256) * 4096);
    fdatasyncSync(file);
    return performance.now() - startedAt;
  }).toSorted((a, b) => a - b);
  closeSync(file);
  return { p50Ms: times[100] ?? 0, p99Ms: times[198] ?? 0 };
}

const directory = mkdtempSync(path.join(flags.directory ?? os.tmpdir(), "d-engine-bench-"));
const directoryPrefix = path.join(directory, "cluster-");

const sync = measureSync(directory);
const machine =
  `Node ${process.version}, ${os.cpus().length} cores (${os.cpus()[0]?.model.trim() ?? "?"}), ` +
  `4 KiB sync latency ${sync.p50Ms.toFixed(2)} ms (p99 ${sync.p99Ms.toFixed(2)})`;

const goals: Goal[] = [];
const series: Series = {};
const context: BenchContext = { directoryPrefix, quick, print, goals, series };
const tables: { readonly title: string; readonly rows: readonly Row[] }[] = [];

const toRow = (name: string, result: Measurement): Row => ({ name, ...result });

function printTable(title: string, rows: readonly Row[]): void {
  tables.push({ title, rows });
  print(`\n${title}\n${machine}; 8-byte keys, 256-byte values`);
  print(rowsTable(rows));
}

/** Returns the row with the median throughput. */
const medianRow = (rows: readonly Row[]): Row => rows.toSorted((a, b) => a.perSecond - b.perSecond)[rows.length >> 1] as Row;

/** Measures workloads that have no floor, discarding the first round of each. */
async function measureAbsolute(
  title: string,
  setup: { readonly nodes: 1 | 3; readonly mode: Mode },
  loads: readonly Load[],
): Promise<void> {
  const cluster = await startEngine({ directoryPrefix, ...setup, keys: KEYS });
  const rows: Row[] = [];
  await measure(cluster.nodes, { keys: KEYS, operation: "put", clients: 1000, seconds: WARMUP_SECONDS / 4 });
  for (const load of loads) {
    await measure(cluster.nodes, { keys: KEYS, ...load, seconds: SECONDS });
    const result = await measure(cluster.nodes, { keys: KEYS, ...load, seconds: SECONDS });
    rows.push(toRow(load.name, result));
    series[`${title}: ${load.name}`] = { perSecond: [result.perSecond], p50Us: [result.p50Us] };
  }
  await cluster.close();
  printTable(title, rows);
}

/** Interleaves several measurements and returns the rows of each, discarding the first round. */
async function interleave<Measurements extends readonly (readonly [name: string, run: () => Promise<Measurement>])[]>(
  ...measurements: Measurements
): Promise<{ readonly [Index in keyof Measurements]: readonly Row[] }> {
  const rows: Row[][] = measurements.map(() => []);
  for (let round = 0; round <= PAIRS; round += 1) {
    for (const [index, [name, run]] of measurements.entries()) {
      const row = toRow(name, await run());
      if (round > 0) rows[index]!.push(row);
    }
  }
  return rows as { [Index in keyof Measurements]: Row[] };
}

/** Measures the engine and the floor alternately. */
async function measurePairs(
  cluster: Members,
  floor: Floor,
  load: Load,
): Promise<{ readonly engine: readonly Row[]; readonly floor: readonly Row[] }> {
  const options = { keys: KEYS, operation: load.operation, clients: load.clients, seconds: SECONDS };
  const [floorRows, engine] = await interleave(
    [`${load.name}: floor`, () => measure(floor.nodes, options)],
    [`${load.name}: engine`, () => measure(cluster.nodes, options)],
  );
  return { engine, floor: floorRows };
}

/** Returns the ratio of each pair. */
const ratios = (
  rows: readonly Row[],
  baseline: readonly Row[],
  metric: (row: Row) => number = (row) => row.perSecond,
): readonly number[] => rows.map((row, i) => metric(row) / metric(baseline[i]!));

async function compareWithFloor(): Promise<void> {
  const floorDirectory = mkdtempSync(path.join(directory, "floor-"));
  const floor = await startFloor(floorDirectory, KEYS);
  const cluster = await startEngine({ directoryPrefix, nodes: 3, mode: "durable", keys: KEYS });
  const rows: Row[] = [];
  for (const { nodes } of [floor, cluster])
    await measure(nodes, { keys: KEYS, operation: "put", clients: 1000, seconds: WARMUP_SECONDS });
  for (const load of writes) {
    const { engine, floor: floorRows } = await measurePairs(cluster, floor, load);
    rows.push(medianRow(floorRows), medianRow(engine));
    if (load.clients === 1) {
      goals.push(
        summarize(
          "write, 1 client: p50 vs. floor",
          ratios(engine, floorRows, (row) => row.p50Us),
          { unit: "x", required: 1.3, comparison: "atMost" },
        ),
      );
    } else {
      const required = load.clients === 100 ? 0.7 : 0.6;
      goals.push(
        summarize(`${load.name}: throughput vs. floor`, ratios(engine, floorRows), {
          unit: "x",
          required,
          comparison: "atLeast",
        }),
      );
    }
    if (load.clients === 1000) {
      goals.push(
        summarize(
          "write, 1,000 clients: CPU time, all processes (see table for floor)",
          engine.map((row) => row.cpuPerOperationUs),
          { unit: "us", required: 11, comparison: "atMost" },
        ),
      );
    }
  }
  for (const load of reads) {
    if (load.operation === "linearizable") {
      const { engine, floor: floorRows } = await measurePairs(cluster, floor, load);
      rows.push(medianRow(floorRows), medianRow(engine));
      goals.push(
        summarize(`${load.name}: throughput vs. read floor`, ratios(engine, floorRows), {
          unit: "x",
          required: 0.6,
          comparison: "atLeast",
        }),
      );
      continue;
    }
    const options = { keys: KEYS, ...load, seconds: SECONDS };
    const [results] = await interleave([`${load.name}: engine`, () => measure(cluster.nodes, options)]);
    rows.push(medianRow(results));
    if (load.clients === 1)
      goals.push(
        summarize(
          `${load.name}: p50`,
          results.map((row) => row.p50Us),
          { unit: "us", required: 5, comparison: "atMost" },
        ),
      );
    else
      goals.push(
        summarize(
          load.name,
          results.map((row) => row.perSecond),
          { unit: "/s", required: 400_000, comparison: "atLeast" },
        ),
      );
  }
  await cluster.close();
  await Promise.all(floor.nodes.map((member) => member.kill()));
  rmSync(floorDirectory, { recursive: true, force: true });
  printTable(`Three nodes, durable, compared with the floor (medians of ${PAIRS} rounds)`, rows);
}

interface Variant {
  readonly goal: string;
  readonly required: number;
  readonly clients: number;
  readonly keys: number;
  readonly with: { readonly name: string; readonly watchers?: Watchers; readonly operation?: Operation };
  readonly baseline: string;
}

/** Alternates plain writes with a variant workload on one cluster. */
async function compareWithPuts(title: string, loads: readonly Variant[]): Promise<void> {
  const cluster = await startEngine({ directoryPrefix, nodes: 3, mode: "durable", keys: KEYS });
  const rows: Row[] = [];
  for (const { goal, required, clients, keys, with: variant, baseline } of loads) {
    const load = { operation: "put", clients, keys, seconds: SECONDS } as const;
    const [plain, loaded] = await interleave(
      [baseline, () => measure(cluster.nodes, load)],
      [variant.name, () => measure(cluster.nodes, { ...load, ...variant })],
    );
    rows.push(medianRow(plain), medianRow(loaded));
    goals.push(summarize(goal, ratios(loaded, plain), { unit: "x", required, comparison: "atLeast" }));
  }
  await cluster.close();
  printTable(`${title} (medians of ${PAIRS} rounds)`, rows);
}

const txns: readonly Variant[] = [
  {
    goal: "transactions (compare one key, put one key), 100 clients, vs. plain puts",
    required: 0.7,
    clients: 100,
    keys: KEYS,
    with: { name: "transaction, 100 clients", operation: "txn" },
    baseline: "write, 100 clients",
  },
];

const watched: readonly Variant[] = [
  {
    goal: "writes with 10,000 watchers on other keys vs. no watchers",
    required: 0.9,
    clients: 100,
    keys: KEYS,
    with: { name: "write, 100 clients, 10,000 watchers on other keys", watchers: { count: 10_000, target: "other keys" } },
    baseline: "write, 100 clients",
  },
  {
    goal: "one writer with 1,000 watchers on its key vs. no watchers",
    required: 0.8,
    clients: 1,
    keys: 1,
    with: { name: "write, 1 client, 1,000 watchers of its key", watchers: { count: 1_000, target: "the key" } },
    baseline: "write, 1 client, one key",
  },
];

/**
 * Compares durable writes on two clusters, one with the default record store and one with the
 * in-memory store.
 */
async function compareStores(): Promise<void> {
  const start = (mode: Mode): Promise<Members> => startEngine({ directoryPrefix, nodes: 3, mode, keys: KEYS });
  const stored = await start("durable");
  const memory = await start("memory");
  const load = { operation: "put", clients: 100, keys: KEYS, seconds: SECONDS } as const;
  const [inMemory, onDisk] = await interleave(
    ["write, 100 clients, store in memory", () => measure(memory.nodes, load)],
    ["write, 100 clients, default store", () => measure(stored.nodes, load)],
  );
  await stored.close();
  await memory.close();
  printTable(`Three nodes, durable, record stores (medians of ${PAIRS} rounds)`, [medianRow(inMemory), medianRow(onDisk)]);
  const goal = { unit: "x", required: 0.8, comparison: "atLeast" } as const;
  goals.push(summarize("durable writes, 100 clients, default store vs. in-memory store", ratios(onDisk, inMemory), goal));
}

/**
 * Measures writes during backups of a single node with many keys. Each round is compared with the
 * backup-free rounds before and after it.
 */
async function measureBackups(): Promise<void> {
  const keys = quick ? 100_000 : 1_000_000;
  const cluster = await startEngine({ directoryPrefix, nodes: 1, mode: "durable", keys });
  const load = { operation: "put", clients: 100, keys, seconds: SECONDS } as const;
  const write = async (): Promise<Row> => toRow("write, 100 clients", await measure(cluster.nodes, load));
  const backedUp: Row[] = [];
  const slowdowns: number[] = [];
  await write();
  const plain = [await write()];
  for (let round = 0; round < PAIRS; round += 1) {
    const duringBackup = toRow("write, 100 clients, during backups", await measure(cluster.nodes, { ...load, backups: true }));
    const before = plain.at(-1) as Row;
    const after = await write();
    backedUp.push(duringBackup);
    plain.push(after);
    slowdowns.push(duringBackup.p99Us / ((before.p99Us + after.p99Us) / 2));
  }
  await cluster.close();
  const name = `${keys.toLocaleString("en")} keys of 256 bytes, one node`;
  printTable(`${name}, backups (medians of ${PAIRS} rounds)`, [medianRow(plain), medianRow(backedUp)]);
  goals.push(
    summarize(`${name}: write p99 during a backup vs. baseline`, slowdowns, { unit: "x", required: 2, comparison: "atMost" }),
  );
}

/** Returns the memory usage of a member process, in MB. */
async function getMemoryUsage(member: Member): Promise<{ readonly residentMb: number; readonly dataMb: number }> {
  const { rssBytes, dataBytes } = await member.request<Memory>({ kind: "memory" });
  return { residentMb: rssBytes / 1e6, dataMb: dataBytes / 1e6 };
}

/** Measures the memory footprint and reopen time of a single node with many keys. */
async function measureManyKeys(): Promise<void> {
  const keys = quick ? 100_000 : 1_000_000;
  const cluster = await startEngine({ directoryPrefix, nodes: 1, mode: "durable", keys });
  const member = cluster.nodes[0] as Member;
  const loaded = await getMemoryUsage(member);
  await member.close();
  const openTimes: number[] = [];
  const sizes: number[] = [];
  for (let attempt = 0; attempt < 3; attempt += 1) {
    await member.start();
    openTimes.push((await member.request<{ readonly firstReadMs: number }>({ kind: "firstRead" })).firstReadMs);
    sizes.push((await getMemoryUsage(member)).residentMb);
    await member.close();
  }
  await cluster.close();
  const name = `${keys.toLocaleString("en")} keys of 256 bytes, one node`;
  print(`\n${name}: ${round(loaded.residentMb)} MB resident after loading, ${round(median(sizes))} MB after reopening`);
  series["a million keys"] = { residentMb: sizes, openMs: openTimes };
  goals.push(
    summarize(`${name}: from open to the first linearizable read`, openTimes, {
      unit: "ms",
      required: 5_000,
      comparison: "atMost",
    }),
  );
}

/**
 * Overwrites many keys on one node at a fixed rate. Measures the longest stall of the node thread
 * and the memory used by history.
 */
async function measureSteadyWrites(): Promise<void> {
  const keys = quick ? 100_000 : 1_000_000;
  const cluster = await startEngine({ directoryPrefix, nodes: 1, mode: "timed", keys });
  const member = cluster.nodes[0] as Member;
  const before = await getMemoryUsage(member);
  await member.request<Stalls>({ kind: "stalls" });
  const load = { operation: "put", clients: 1, keys, seconds: quick ? 5 : 60, perSecond: 50_000 } as const;
  const result = toRow("write, target 50,000/s", await measure(cluster.nodes, load));
  const { longestMs, longestCpuMs, waitsMs } = await member.request<Stalls>({ kind: "stalls" });
  const after = await getMemoryUsage(member);
  await cluster.close();
  const name = `${keys.toLocaleString("en")} keys of 256 bytes, one node`;
  series["a million keys, overwritten"] = { residentMb: [after.residentMb] };
  printTable(`${name}, overwritten for ${load.seconds} s`, [result]);
  print(`  node thread: ${round(waitsMs)} ms total run-queue wait; longest iteration used ${round(longestCpuMs)} ms of CPU time`);
  print(
    `  resident ${round(before.residentMb)} MB before, ${round(after.residentMb)} after; ` +
      `logical size of data and history ${round(before.dataMb)} before, ${round(after.dataMb)} after`,
  );
  goals.push(
    summarize(`${name}, 50,000 writes/s: longest node thread stall, excluding run-queue wait`, [longestMs], {
      unit: "ms",
      required: 20,
      comparison: "atMost",
    }),
  );
}

/** Deletes many keys with one command while every member serves reads. */
async function measureBulkDelete(): Promise<void> {
  const keys = quick ? 100_000 : 1_000_000;
  const cluster = await startEngine({ directoryPrefix, nodes: 3, mode: "timed", keys });
  const { nodes } = cluster;
  const leader = await cluster.leader();
  const { term } = await leader.request<Leadership>({ kind: "leader" });
  const onEachMember = <T>(send: (member: Member) => Promise<T>): Promise<readonly T[]> => Promise.all(nodes.map(send));
  const load = { kind: "load", operation: "eventual", clients: 1, keys, perSecond: 2_000 } as const;
  await onEachMember((member) => member.request<LoadResult>({ ...load, seconds: 1 }));
  await onEachMember((member) => member.request<Stalls>({ kind: "stalls" }));
  const reading = onEachMember((member) => member.request<LoadResult>({ ...load, seconds: quick ? 3 : 10 }));
  const { deleted, ms } = await leader.request<DeleteOutcome>({ kind: "deleteAll" });
  const results = await reading;
  const stalls = await onEachMember((member) => member.request<Stalls>({ kind: "stalls" }));
  const now = await (await cluster.leader()).request<Leadership>({ kind: "leader" });
  await cluster.close();
  if (deleted !== keys) throw new Error(`${deleted} of ${keys} keys were deleted`);
  const name = `deleteRange of ${keys.toLocaleString("en")} keys, three nodes`;
  print(
    `\n${name}: ${round(ms)} ms; longest node thread stalls, excluding run-queue wait: ${stalls.map(({ longestMs }) => round(longestMs)).join(", ")} ms; CPU time ${stalls.map(({ longestCpuMs }) => round(longestCpuMs)).join(", ")}`,
  );
  goals.push(summarize(`${name}: elections`, [now.term - term], { unit: "", required: 0, comparison: "atMost" }));
  const p99Ms = Math.max(...results.map(({ p99Us }) => p99Us / 1000));
  goals.push(
    summarize(`${name}: p99 of eventual reads on the slowest member`, [p99Ms], {
      unit: "ms",
      required: 50,
      comparison: "atMost",
    }),
  );
}

const sections: Readonly<Record<string, () => Promise<void>>> = {
  application: () => measureApplication(context),
  follower: () => measureReplicaCalls(context),
  floor: compareWithFloor,
  one: () => measureAbsolute("One node, durable", { nodes: 1, mode: "durable" }, [...writes, ...reads, ...hot]),
  three: () => measureAbsolute("Three nodes, durable", { nodes: 3, mode: "durable" }, [...writes, ...reads, ...hot]),
  relaxed: () =>
    measureAbsolute(
      "Three nodes, relaxed: nothing is synced, power loss loses acknowledged writes (unsafeNoFsync)",
      { nodes: 3, mode: "relaxed" },
      writes,
    ),
  slow: () => measureAbsolute("Three nodes, durable, 2 ms added to each sync", { nodes: 3, mode: "slow" }, writes),
  txn: () => compareWithPuts("Three nodes, durable, transactions", txns),
  watch: () => compareWithPuts("Three nodes, durable, with watchers", watched),
  locks: () => measureLocks(context),
  redis: () => measureLocksAgainstRedis(context),
  signal: () => measureLockSignals(context),
  waits: () => measureLockWaits(context),
  queues: () => measureQueues(context),
  outbox: () => measureOutbox(context),
  bullmq: () => measureBullMq(context),
  channels: () => measureChannels(context),
  backlog: () => measureBacklog(context),
  groups: () => measureJobGroups(context),
  sustained: () => measureSustainedLoad(context),
  sessions: () => measureSessions(context),
  cache: () => measureCache(context),
  shapes: () => measureShapes(context),
  hotkeys: () => measureHotKeys(context),
  cacheflood: () => measureCacheFlood(context),
  growth: () => measureGrowth(context),
  transfer: () => measureTransferLatency(context),
  zones: () => measureMachines(context, "zones"),
  loopback: () => measureMachines(context, "loopback"),
  machinesize: () => measureMachineSizes(context),
  machineactions: () => measureMachineActions(context),
  machinehistory: () => measureMachineHistory(context),
  endurance: () => measureMachineEndurance(context),
  store: compareStores,
  backends: () => measureBackends(context),
  keys: measureManyKeys,
  increment: () => measureIncrements(context),
  view: () => measureViewReads(context),
  connect: () => measureConnect(context),
  sharing: () => measureSharing(context),
  auth: () => measureAuth(context),
  logins: () => measureAuthentication(context),
  steady: measureSteadyWrites,
  deletion: measureBulkDelete,
  backup: measureBackups,
  continuous: () => measureContinuousBackup(context),
  disaster: () => measureDisaster(context),
  discovery: () => measureDiscovery(context),
  kill: () => measureFailover(context),
  stop: () => measureLeaderShutdown(context),
  rolling: () => measureRollingRestart(context),
  join: () => measureJoin(context),
  snapshot: () => measureSnapshotTransfer(context),
  takeover: () => measureTakeover(context),
  failover: () => compareFailover(context),
  thin: () => compareThinLinks(context),
  distant: () => compareDistantMember(context),
  fetch: () => compareDistantJoin(context),
};

async function main(): Promise<number> {
  const parts = {
    ...(flags.against === undefined ? sections : comparisons(context, flags.against)),
    ...availability(context, flags.against?.[0]),
    ...fixedCosts(context, flags.against ?? []),
    ...scalingCosts(context, flags.against ?? []),
  };
  // The flood alone takes over half an hour.
  const names = flags.only?.split(",") ?? Object.keys(parts).filter((name) => name !== "cacheflood");
  const unknown = names.filter((name) => parts[name] === undefined);
  if (unknown.length > 0) {
    process.stderr.write(`unknown benchmark: ${unknown.join(", ")}; available: ${Object.keys(parts).join(", ")}\n`);
    return 2;
  }
  try {
    print(machine);
    if (quick) print("--quick: runs are too short for reliable results");
    for (const name of names) await parts[name]?.();
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
  if (goals.length > 0) {
    print("\nGoals");
    print(goalsTable(goals));
  }
  if (flags.json !== undefined) {
    writeFileSync(
      flags.json,
      `${JSON.stringify({ node: process.version, cores: os.cpus().length, sync, quick, tables, series, goals: goals.map((goal) => ({ ...goal, reached: isGoalMet(goal) })) }, undefined, 2)}\n`,
    );
  }
  // A benchmark is not a test: only a failure to measure is an error, a missed goal is not.
  return 0;
}

process.exitCode = await main();
