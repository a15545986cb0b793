/** What timers, effects, fences, watched queries and callers without a copy cost on one member. */
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { promisify } from "node:util";
import { repoPath } from "../../test/support/paths.ts";
import type { BenchContext } from "../context.ts";
import { round, summarize, table } from "../report.ts";

const LABELS = {
  commandMs: "a command (ms)",
  fencedMs: "a fenced command (ms)",
  remoteCommandMs: "a command without a copy (ms)",
  remoteReadMs: "a read without a copy (ms)",
  httpCommandCpuMs: "CPU time of a command over HTTP, with 200 callers and their client (ms)",
  watchedCommandCpuMs: "CPU time of a command beside 5,000 watched queries (ms)",
  timersPerSecond: "timers that are set and fire (1/s)",
  effectsPerSecond: "effects that are emitted and handled (1/s)",
  emptyIdleMs: "idle CPU time without timers (ms/s)",
  idleMs: "idle CPU time with the pending timers (ms/s)",
  lateMs: "from a timer's time until its command is seen, beside them (ms)",
};

export async function measureMachineActions(context: BenchContext): Promise<void> {
  const timers = context.quick ? 100_000 : 1_000_000;
  const directory = mkdtempSync(context.directoryPrefix);
  try {
    const parameters = [repoPath("bench/machines/actions-member.ts"), directory, String(timers)];
    const figures = JSON.parse((await promisify(execFile)(process.execPath, parameters)).stdout) as Record<string, number>;
    const rows = Object.entries(LABELS).map(([figure, label]) => [label, round(figures[figure]!)]);
    context.print(`\nA state machine with ${round(timers)} pending timers\n${table(["", "result"], rows)}`);
    const goal = { unit: "ms", required: 50, comparison: "atMost" } as const;
    context.goals.push(summarize("machine: how late a timer fires", [figures["lateMs"]!], goal));
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}
