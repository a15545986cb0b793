/** Formats the result tables and the table of goals met or missed. */

export interface Row {
  readonly name: string;
  readonly perSecond: number;
  readonly p50Us: number;
  readonly p99Us: number;
  readonly cpuPerOperationUs: number;
  readonly failures: number;
}

export interface Goal {
  readonly name: string;
  /** Median, minimum and maximum over the pairs, in `unit`. */
  readonly median: number;
  readonly low: number;
  readonly high: number;
  readonly unit: string;
  readonly required: number;
  /** Whether the median must be at least or at most `required`. */
  readonly comparison: "atLeast" | "atMost";
}

/** For each workload, the result of each turn on each side. */
export type Series = Record<string, Readonly<Record<string, readonly number[]>>>;

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const middle = sorted.length >> 1;
  return sorted.length % 2 === 1
    ? (sorted[middle] ?? Number.NaN)
    : ((sorted[middle - 1] ?? Number.NaN) + (sorted[middle] ?? Number.NaN)) / 2;
}

export function summarize(name: string, values: readonly number[], goal: Pick<Goal, "unit" | "required" | "comparison">): Goal {
  return { name, median: median(values), low: Math.min(...values), high: Math.max(...values), ...goal };
}

export const isGoalMet = (goal: Goal): boolean =>
  goal.comparison === "atLeast" ? goal.median >= goal.required : goal.median <= goal.required;

/**
 * Rounds to three significant digits below 100 and to an integer otherwise. For example, 1234.5
 * becomes "1,235".
 */
export function round(value: number): string {
  if (!Number.isFinite(value)) return "-";
  const rounded = Math.abs(value) >= 100 ? Math.round(value) : Number(value.toPrecision(3));
  return rounded.toLocaleString("en-US", { maximumFractionDigits: 3 });
}

export function table(header: readonly string[], rows: readonly (readonly string[])[]): string {
  const widths = header.map((title, i) => Math.max(title.length, ...rows.map((row) => row[i]?.length ?? 0)));
  const line = (cells: readonly string[]): string =>
    cells.map((cell, i) => (i === 0 ? cell.padEnd(widths[i] ?? 0) : cell.padStart(widths[i] ?? 0))).join("  ");
  return [line(header), line(widths.map((width) => "-".repeat(width))), ...rows.map(line)]
    .map((text) => `  ${text.trimEnd()}\n`)
    .join("");
}

export function rowsTable(rows: readonly Row[]): string {
  return table(
    ["", "per second", "p50 us", "p99 us", "CPU us/op", "failed"],
    rows.map((row) => [
      row.name,
      round(row.perSecond),
      round(row.p50Us),
      round(row.p99Us),
      round(row.cpuPerOperationUs),
      String(row.failures),
    ]),
  );
}

export function goalsTable(goals: readonly Goal[]): string {
  return table(
    ["", "median", "range", "required", ""],
    goals.map((goal) => [
      goal.name,
      `${round(goal.median)} ${goal.unit}`,
      `${round(goal.low)} - ${round(goal.high)}`,
      `${goal.comparison === "atLeast" ? ">=" : "<="} ${round(goal.required)} ${goal.unit}`,
      isGoalMet(goal) ? "reached" : "MISSED",
    ]),
  );
}
