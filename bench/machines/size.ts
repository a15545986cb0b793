/**
 * What a state machine costs at a million entries of three fields each, and what its commands leave in the store's history.
 * All times are CPU times. Loops, and queries during an upgrade, are measured at 100,000 entries.
 */
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { promisify } from "node:util";
import { repoPath } from "../../test/support/paths.ts";
import type { BenchContext } from "../context.ts";
import { round, summarize, table } from "../report.ts";

type Figures = Readonly<Record<string, number>>;

const ROWS: readonly (readonly [figure: string, label: string, unit: string, required?: number])[] = [
  ["snapshotStallMs", "longest stall of a base snapshot", "ms", 100],
  ["snapshotMiB", "memory that it adds", "MiB", 100],
  ["snapshotMs", "its CPU time", "ms"],
  ["openStallMs", "longest stall of opening", "ms", 100],
  ["plainStallMs", "  of plain JavaScript, filling the same collection in slices", "ms"],
  ["openMs", "CPU time of opening", "ms"],
  ["closeMs", "close() after one command", "ms", 100],
  ["firstUpgradeQueryMs", "first query after a command, during an upgrade", "ms"],
  ["upgradeQueryMs", "further queries during an upgrade", "ms", 0.1],
  ["loopUs", "a loop in a command, per entry", "us", 0.5],
  ["plainLoopUs", "  the same loop in plain JavaScript", "us"],
  ["commandUs", "a small command, 100 callers", "us"],
  ["queryUs", "a small query, 100 callers", "us"],
];

async function runMember({ directoryPrefix }: BenchContext, shape: string, depth: string, size: number): Promise<Figures> {
  const directory = mkdtempSync(directoryPrefix);
  try {
    const parameters = ["--expose-gc", repoPath("bench/machines/size-member.ts"), directory, shape, depth, String(size)];
    return JSON.parse((await promisify(execFile)(process.execPath, parameters)).stdout) as Figures;
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

export async function measureMachineSizes(context: BenchContext): Promise<void> {
  const entries = context.quick ? 100_000 : 1_000_000;
  const columns = new Map<string, Figures>();
  for (const shape of ["map", "object", "array"])
    for (const depth of ["top", "nested"]) columns.set(`${shape}, ${depth}`, await runMember(context, shape, depth, entries));
  const valuesOf = (figure: string): number[] => [...columns.values()].map((figures) => figures[figure]!);
  const rows = ROWS.map(([figure, label, unit]) => [`${label} (${unit})`, ...valuesOf(figure).map(round)]);
  context.print(`\nA state machine with ${round(entries)} entries\n${table(["", ...columns.keys()], rows)}`);
  for (const [figure, label, unit, required] of ROWS) {
    if (required === undefined) continue;
    const worst = Math.max(...valuesOf(figure));
    context.goals.push(summarize(`machine, worst shape: ${label}`, [worst], { unit, required, comparison: "atMost" }));
  }
}

export async function measureMachineHistory(context: BenchContext): Promise<void> {
  const commands = context.quick ? 100_000 : 1_000_000;
  const { historyMiB } = await runMember(context, "history", "top", commands);
  const name = `machine: largest growth of a store with other keys, over ${round(commands)} single commands`;
  context.goals.push(summarize(name, [historyMiB!], { unit: "MiB", required: 32, comparison: "atMost" }));
}
