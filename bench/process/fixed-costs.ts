/**
 * Measures the fixed costs of a small deployment: time and memory at startup, memory for idle schedules,
 * and disk space. Each figure comes from a fresh process. With other checkouts, the builds are
 * interleaved, and the goals are relative to the first of them.
 */
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { createCheckoutHome } from "../harness/compare-builds.ts";
import { HOME } from "../harness/engine.ts";
import type { BenchContext } from "../context.ts";
import { median, round, summarize } from "../report.ts";

type Run = (name: string) => readonly number[];

interface FixedCost {
  readonly title: string;
  readonly unit: string;
  /** The goal, relative to the version that bench/goals.md names. */
  readonly maxRatio?: number;
  readonly rounds: { readonly quick: number; readonly full: number };
  measure(run: Run): { readonly value: number; readonly note?: string };
}

const FIXED_COSTS: Readonly<Record<string, FixedCost>> = {
  startup: {
    title: "CPU time to import, open, put, get and close, less an empty process",
    unit: "ms",
    maxRatio: 0.5,
    rounds: { quick: 7, full: 21 },
    measure: (run) => ({ value: run("startup")[0]! - run("empty")[0]! }),
  },
  open: {
    title: "time until the first put, less an empty process",
    unit: "ms",
    maxRatio: 0.85,
    rounds: { quick: 7, full: 21 },
    measure: (run) => ({ value: run("firstPut")[0]! - run("elapsed")[0]! }),
  },
  cpu: {
    title: "CPU time until the first put, less an empty process",
    unit: "ms",
    maxRatio: 0.85,
    rounds: { quick: 7, full: 21 },
    measure: (run) => ({ value: run("firstPut")[1]! - run("elapsed")[1]! }),
  },
  footprint: {
    title: "private memory 2 s after the first put, less an empty process",
    unit: "MiB",
    rounds: { quick: 1, full: 5 },
    measure: (run) => ({ value: run("idleMemory")[0]! - run("privateMemory")[0]! }),
  },
  schedules: {
    title: "resident memory for 10,000 cron schedules",
    unit: "MB",
    rounds: { quick: 1, full: 3 },
    measure: (run) => ({ value: run("schedules")[0]! }),
  },
  waiters: {
    title: "CPU time for 5,000 callers to queue for one lock",
    unit: "ms",
    maxRatio: 0.2,
    rounds: { quick: 1, full: 3 },
    measure: (run) => ({ value: run("waiters")[0]! }),
  },
  disk: {
    title: "disk use after 100,000 writes on 3 MB of data",
    unit: "MB",
    maxRatio: 0.25,
    rounds: { quick: 1, full: 3 },
    measure: (run) => {
      const [empty = 0, ...sizes] = run("disk");
      const peaks = [0, 25, 50, 75].map((from) => round(Math.max(...sizes.slice(from, from + 25))));
      return { value: sizes.at(-1)!, note: `; empty ${round(empty)}, peak of each quarter ${peaks.join(", ")}` };
    },
  },
};

/** Returns the benchmarks, keyed by name. */
export function fixedCosts(context: BenchContext, checkouts: readonly string[]): Readonly<Record<string, () => Promise<void>>> {
  const costs = Object.entries(FIXED_COSTS).filter(([name]) => name !== "footprint" || process.platform === "linux");
  return Object.fromEntries(costs.map(([name, cost]) => [name, () => Promise.resolve(compare(context, checkouts, cost))]));
}

function compare(context: BenchContext, checkouts: readonly string[], cost: FixedCost): void {
  const { directoryPrefix, quick, print, goals, series } = context;
  const homes = [HOME, ...checkouts.map((checkout) => createCheckoutHome(checkout, directoryPrefix))];
  const rounds = Array.from({ length: quick ? cost.rounds.quick : cost.rounds.full }, () =>
    homes.map((home) => cost.measure(createRun(home, directoryPrefix))),
  );
  series[cost.title] = { [cost.unit]: rounds.map(([own]) => own!.value) };
  print(`\n${cost.title} (median of ${rounds.length})`);
  for (const [index, build] of ["this build", ...checkouts].entries()) {
    const value = median(rounds.map((results) => results[index]!.value));
    print(`  ${build}: ${round(value)} ${cost.unit}${rounds.at(-1)![index]!.note ?? ""}`);
  }
  if (checkouts.length === 0 || cost.maxRatio === undefined) return;
  const ratios = rounds.map(([own, other]) => own!.value / other!.value);
  goals.push(
    summarize(`${cost.title}, vs. the other build`, ratios, { unit: "x", required: cost.maxRatio, comparison: "atMost" }),
  );
}

function createRun(home: string, directoryPrefix: string): Run {
  const program = fileURLToPath(new URL("process/fixed-cost-process.ts", home));
  return (name) => {
    const directory = mkdtempSync(directoryPrefix);
    try {
      // Variables such as NODE_OPTIONS and NODE_EXTRA_CA_CERTS would add work to every start.
      const output = execFileSync(process.execPath, [program, name, directory], { encoding: "utf8", env: {} });
      return JSON.parse(output) as readonly number[];
    } finally {
      rmSync(directory, { recursive: true, force: true });
    }
  };
}
