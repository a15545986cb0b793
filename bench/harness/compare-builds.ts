/**
 * Compares this build with built checkouts of other commits, using the same workloads and load
 * generators. The builds alternate in short slices so that drift in machine speed affects them
 * equally. Each cluster is started at least twice because even two processes of the same build differ by a
 * few percent.
 */
import { cpSync, mkdirSync, mkdtempSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { pathToFileURL } from "node:url";
import { HOME, startEngine, type Mode } from "./engine.ts";
import type { BenchContext } from "../context.ts";
import { measure, type Measurement } from "./measure.ts";
import { median } from "../report.ts";
import type { Members } from "./protocol.ts";
import { repoPath } from "../../test/support/paths.ts";

type Loads = Readonly<Record<string, Partial<Parameters<typeof measure>[1]>>>;

interface Comparison {
  readonly nodes: 1 | 3;
  readonly mode: Mode;
  readonly loads: Loads;
  readonly starts?: number;
}

const SLICE = { operation: "put", clients: 100, keys: 100_000, seconds: 0.2 } as const;
const SLICES = 9;
const STARTS = 2;
/** Time for V8 to JIT-compile three nodes on two cores. */
const WARMUP_SECONDS = 12;

const WRITES: Loads = { "write, 1 client": { clients: 1 }, "write, 100 clients": {}, "write, 1,000 clients": { clients: 1_000 } };
const READS_AND_HOT_KEYS: Loads = {
  "linearizable read, 100 clients": { operation: "linearizable" },
  "lease read, 100 clients": { operation: "lease" },
  "eventual read, 100 clients": { operation: "eventual" },
  "eventual read, 1 client": { operation: "eventual", clients: 1 },
  "write, ten hot keys": { keys: 10 },
  "linearizable read, ten hot keys": { operation: "linearizable", keys: 10 },
};
const WATCHED_WRITES: Loads = {
  "write, 10,000 watchers on other keys": { watchers: { count: 10_000, target: "other keys" } },
  "write, 1,000 watchers of its key": { clients: 1, keys: 1, watchers: { count: 1_000, target: "the key" } },
};

const COMPARISONS: Readonly<Record<string, Comparison>> = {
  writes: { nodes: 3, mode: "durable", loads: WRITES },
  three: {
    nodes: 3,
    mode: "durable",
    loads: { ...READS_AND_HOT_KEYS, "transaction, 100 clients": { operation: "txn" }, ...WATCHED_WRITES },
  },
  one: { nodes: 1, mode: "durable", loads: { ...WRITES, ...READS_AND_HOT_KEYS, "write, during backups": { backups: true } } },
  calls: {
    // Its goal is a difference of 2%, which two starts cannot resolve.
    starts: 8,
    nodes: 1,
    mode: "relaxed",
    loads: {
      "write, 100 clients": {},
      "write, 1 client": { clients: 1 },
      "linearizable read, 100 clients": { operation: "linearizable" },
      "eventual read, 1 client": { operation: "eventual", clients: 1 },
    },
  },
  relaxed: { nodes: 3, mode: "relaxed", loads: WRITES },
  slow: { nodes: 3, mode: "slow", loads: WRITES },
  store: { nodes: 3, mode: "memory", loads: { "write, 100 clients": {} } },
};

/** Returns the parts of the comparison, keyed by name. */
export function comparisons(setting: BenchContext, checkouts: readonly string[]): Readonly<Record<string, () => Promise<void>>> {
  return Object.fromEntries(
    Object.entries(COMPARISONS).map(([name, comparison]) => [name, () => compare(setting, checkouts, comparison)]),
  );
}

/** Copies the benchmark programs to a directory in which "d-engine" resolves to the checkout. */
export function createCheckoutHome(checkout: string, directoryPrefix: string): string {
  const home = mkdtempSync(directoryPrefix);
  cpSync(repoPath("bench"), path.join(home, "bench"), { recursive: true });
  // The programs' helpers come from this build.
  for (const name of ["src", "test"]) symlinkSync(repoPath(name), path.join(home, name));
  mkdirSync(path.join(home, "node_modules"));
  symlinkSync(path.resolve(checkout), path.join(home, "node_modules/d-engine"));
  writeFileSync(path.join(home, "package.json"), JSON.stringify({ type: "module" }));
  return `${pathToFileURL(home).href}/bench/`;
}

async function compare(
  { directoryPrefix, quick, print }: BenchContext,
  checkouts: readonly string[],
  comparison: Comparison,
): Promise<void> {
  const { nodes, mode, loads, starts = STARTS } = comparison;
  const homes = [HOME, ...checkouts.map((checkout) => createCheckoutHome(checkout, directoryPrefix))];
  const rows = Object.entries(loads).map(([name, load]) => ({ name, load, rounds: [] as (readonly Measurement[])[] }));
  for (let start = 0; start < (quick ? 1 : starts); start += 1) {
    const clusters: Members[] = [];
    for (let step = 0; step < homes.length; step += 1) {
      const index = (start + step) % homes.length;
      clusters[index] = await startEngine({ directoryPrefix, nodes, mode, keys: SLICE.keys, home: homes[index]! });
    }
    await measureRoundRobin(clusters, { seconds: (WARMUP_SECONDS * nodes) / 3 }, start);
    for (const { load, rounds } of rows) {
      await measureRoundRobin(clusters, { ...load, seconds: 5 * SLICE.seconds }, start);
      for (let slice = 0; slice < SLICES; slice += 1) rounds.push(await measureRoundRobin(clusters, load, slice));
    }
    await Promise.all(clusters.map((cluster) => cluster.close()));
  }
  print(
    `\n${nodes === 1 ? "One node" : "Three nodes"}, ${mode}: this build relative to ${checkouts.join(", and to ")} (medians)`,
  );
  for (const { name, rounds } of rows) {
    const ratio = (other: number, metric: "perSecond" | "cpuPerOperationUs"): string =>
      median(rounds.map((round) => round[0]![metric] / round[other + 1]![metric])).toFixed(2);
    const cells = checkouts.map(
      (_, other) => `throughput ${ratio(other, "perSecond")}, CPU ${ratio(other, "cpuPerOperationUs")}`,
    );
    print(`  ${name.padEnd(40)}${cells.join("      ")}`);
  }
}

/** Measures one slice on each cluster, rotating which cluster goes first in each round. */
async function measureRoundRobin(
  clusters: readonly Members[],
  load: Loads[string],
  round: number,
): Promise<readonly Measurement[]> {
  const results: Measurement[] = [];
  for (let step = 0; step < clusters.length; step += 1) {
    const index = (round + step) % clusters.length;
    results[index] = await measure(clusters[index]!.nodes, { ...SLICE, ...load });
  }
  return results;
}
