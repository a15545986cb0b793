/** The contents of evidence/results.json, in which a campaign accumulates over several runs. */
import type { Sample } from "../chaos/soak/soak-checks.ts";
import type { Incident } from "../chaos/soak/soak-incidents.ts";

export type Counts = Readonly<Record<string, number>>;

/** Consecutive units of a part, such as rounds or seeds, numbered from 0. */
export interface Span {
  readonly from: number;
  readonly count: number;
}

export interface Outcome {
  readonly counts: Counts;
  readonly faults: Counts;
  readonly failures: readonly string[];
  /** The reason for each skipped test. */
  readonly skipped: readonly string[];
  /** The soak's measurements. */
  readonly samples?: readonly Sample[];
  readonly incidents?: readonly Incident[];
}

export interface Row extends Span, Outcome {
  readonly commit: string;
  readonly date: string;
  /** The machine, and the versions of the software. */
  readonly environment: string;
  readonly seconds: number;
  /** Whether these units were run again. The row stays, so that a retry cannot hide a failure. */
  readonly isSuperseded?: boolean;
  /** The cause of the failures. This is the only field that is written by hand. */
  readonly diagnosis?: string;
}

export const SIZE_PROFILES = ["short", "full"] as const;
export type SizeProfile = (typeof SIZE_PROFILES)[number];

/** The results of one part, in one profile, on one state of its code. */
export interface Run {
  readonly profile: SizeProfile;
  readonly version: string;
  /** A hash of what the part runs. Other files, and so the commit, may change during a run. */
  readonly code: string;
  /** Whether that code had changed when the results were last written. */
  readonly isOlder: boolean;
  /** As they were planned at the time. */
  readonly size: number;
  readonly units: string;
  /** The seed of unit 0, drawn at random when the run starts. */
  readonly firstSeed: number;
  readonly rows: readonly Row[];
}

export interface Results {
  /** The code that the runs were last compared with. */
  readonly version: string;
  readonly commit: string;
  /** The runs of each part, newest first. */
  readonly parts: Readonly<Record<string, readonly Run[]>>;
}

export function sumCounts(all: readonly Counts[]): Counts {
  const sums: Record<string, number> = {};
  for (const [name, count] of all.flatMap((counts) => Object.entries(counts))) sums[name] = (sums[name] ?? 0) + count;
  return sums;
}

export const isClean = ({ failures, skipped }: Outcome): boolean => failures.length + skipped.length === 0;
const contains = ({ from, count }: Span, unit: number): boolean => unit >= from && unit < from + count;

/** Returns the batches that remain: those with skipped tests, optionally those that failed, and the units that never ran. */
export function pendingSpans(
  rows: readonly Row[],
  { size, batchSize, retries }: { readonly size: number; readonly batchSize: number; readonly retries: boolean },
): Span[] {
  const spans = rows
    .filter((row) => row.isSuperseded !== true && row.from < size && (row.failures.length > 0 ? retries : !isClean(row)))
    .map(({ from, count }) => ({ from, count }));
  let open: { from: number; count: number } | undefined;
  for (let unit = 0; unit < size; unit++) {
    if (rows.some((row) => contains(row, unit))) open = undefined;
    else if (open !== undefined && open.count < batchSize) open.count++;
    else spans.push((open = { from: unit, count: 1 }));
  }
  return spans;
}

/** Adds a batch. Adjacent clean rows of one commit and environment are merged, to keep the file small. */
export function addRow(rows: readonly Row[], added: Row): Row[] {
  const kept = rows.flatMap((row) => {
    if (!contains(added, row.from)) return [row];
    return row.failures.length > 0 ? [{ ...row, isSuperseded: true }] : [];
  });
  const merged: Row[] = [];
  for (const row of [...kept, added].toSorted((a, b) => a.from - b.from)) {
    const last = merged.at(-1);
    const isContinuation =
      last?.commit === row.commit && last.environment === row.environment && last.from + last.count === row.from;
    if (isContinuation && isClean(last) && isClean(row)) {
      merged[merged.length - 1] = {
        ...last,
        count: last.count + row.count,
        seconds: last.seconds + row.seconds,
        counts: sumCounts([last.counts, row.counts]),
        faults: sumCounts([last.faults, row.faults]),
      };
    } else merged.push(row);
  }
  return merged;
}

export const countDone = (rows: readonly Row[]): number =>
  rows.reduce((sum, { count, skipped, isSuperseded }) => sum + (skipped.length === 0 && isSuperseded !== true ? count : 0), 0);

/** Marks the runs whose code differs from the part's. If a change is reverted, they count again. */
export const compareRuns = (runs: readonly Run[], codes: Readonly<Record<SizeProfile, string>>): Run[] =>
  runs.map((run) => ({ ...run, isOlder: run.code !== codes[run.profile] }));

/** Adds or updates a run. Once it is complete, it replaces the older ones, except that a short run never replaces a full one. */
export function addRun(runs: readonly Run[], added: Run): Run[] {
  const isComplete = countDone(added.rows) >= added.size;
  const isReplaced = ({ profile, code, isOlder }: Run): boolean =>
    (profile === added.profile && code === added.code) ||
    (isComplete && isOlder && (profile === "short" || added.profile === "full"));
  return [added, ...runs.filter((run) => !isReplaced(run))];
}
