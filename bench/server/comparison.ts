/** The results table of `npm run bench -- etcd`, and the interleaving of its measurements. */
import { readFileSync } from "node:fs";
import type { Side } from "./bench-cluster.ts";

/** Per-round results for each side that was measured. */
export type Rounds = Partial<Record<Side["name"], number[]>>;

/** The name of a table row and its performance goal. */
export interface RowHeading {
  readonly name: string;
  /**
   * The baseline by which this build's result is divided. If absent, the goal applies to the
   * absolute result.
   */
  readonly against?: "etcd" | "before";
  readonly max?: number;
  readonly min?: number;
}

/** Context passed to every part of the benchmark. */
export interface Comparison {
  readonly sides: readonly Side[];
  readonly directory: string;
  readonly quick: boolean;
  /** Returns whether the row with this short name was requested. */
  isSelected(row: string): boolean;
  report(heading: RowHeading, rounds: Rounds): void;
}

/** Measures every side in each round, rotating which side goes first. */
export async function measureInterleaved<Target extends { readonly side: Side }>(
  targets: readonly Target[],
  count: number,
  measure: (target: Target) => Promise<number>,
): Promise<Rounds> {
  const rounds: Rounds = {};
  for (let round = 0; round < count; round += 1) {
    for (let step = 0; step < targets.length; step += 1) {
      const target = targets[(round + step) % targets.length]!;
      const value = await measure(target);
      (rounds[target.side.name] ??= []).push(value);
    }
  }
  return rounds;
}

export const median = (values: readonly number[]): number => values.toSorted((a, b) => a - b)[values.length >> 1] ?? Number.NaN;

export function formatFigure(value: number): string {
  if (Number.isNaN(value)) return "";
  return value >= 100 ? Math.round(value).toLocaleString("en-US") : value.toPrecision(3);
}

/**
 * Returns a function that reports the fraction of CPU time stolen by the hypervisor since its last
 * call. Above a few percent, a thread wakeup takes milliseconds.
 */
export function createStealTimeMeter(): () => number {
  const read = (): readonly number[] => readFileSync("/proc/stat", "latin1").split(/\s+/, 9).slice(1).map(Number);
  let before = read();
  return () => {
    const now = read();
    const elapsed = now.map((ticks, index) => ticks - before[index]!);
    before = now;
    return elapsed[7]! / elapsed.reduce((sum, ticks) => sum + ticks, 1);
  };
}

export const TABLE_HEADER: string =
  "| | etcd | before | this | score: before | score: this (range) | goal | CPU steal |\n" +
  "| --- | --- | --- | --- | --- | --- | --- | --- |";

/** Formats a Markdown table row. A ratio is the median of the per-round ratios. */
export function formatResultRow({ name, against, max, min }: RowHeading, rounds: Rounds, stealShare: number): string {
  const scores = (side: Side["name"]): readonly number[] =>
    (rounds[side] ?? []).map((value, round) =>
      against === undefined ? value : value / (rounds[against]?.[round] ?? Number.NaN),
    );
  const ours = median(scores("this"));
  const isGoalMet = ours <= (max ?? Number.POSITIVE_INFINITY) && ours >= (min ?? 0);
  const threshold = max ?? min;
  const goal = `${max === undefined ? "at least" : "at most"} ${threshold}${against === undefined ? "" : ` of ${against}`}`;
  const verdict = Number.isNaN(ours) ? "needs --against" : isGoalMet ? "reached" : "missed";
  const cells = [
    name,
    ...(["etcd", "before", "this"] as const).map((side) => formatFigure(median(rounds[side] ?? []))),
    formatFigure(median(scores("before"))),
    Number.isNaN(ours)
      ? ""
      : `${formatFigure(ours)} (${formatFigure(Math.min(...scores("this")))} to ${formatFigure(Math.max(...scores("this")))})`,
    threshold === undefined ? "" : `${goal}, ${verdict}`,
    `${Math.round(stealShare * 100)} %`,
  ];
  return `| ${cells.join(" | ")} |`;
}

/** Returns the CPU time of this process's children that have exited. The kernel counts it in hundredths of a second. */
export function childrenCpuMs(): number {
  const fields = readFileSync("/proc/self/stat", "latin1").split(") ").at(-1)!.split(" ");
  return 10 * (Number(fields[13]) + Number(fields[14]));
}
