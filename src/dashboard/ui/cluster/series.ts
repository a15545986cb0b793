/** Accumulates the members' reports, and combines their samples into series for the whole cluster. */
import type { MemberReport, MemberSample } from "../../../client/diagnostics.ts";
import { CHART_HISTORY_MS, LOG_ROWS_MAX } from "../limits.ts";

/** Appends what is new in `next`. Consecutive polls overlap, and a member that restarts forgets its past. */
export function mergeReports(previous: MemberReport | undefined, next: MemberReport): MemberReport {
  const merge = <T extends { atMs: number }>(old: readonly T[] = [], added: readonly T[]) => [
    ...old.filter(({ atMs }) => atMs < (added[0]?.atMs ?? Infinity)),
    ...added,
  ];
  return {
    ...next,
    samples: merge(previous?.samples, next.samples).filter(({ atMs }) => atMs > next.nowMs - CHART_HISTORY_MS),
    events: merge(previous?.events, next.events).slice(-LOG_ROWS_MAX),
    slowRequests: merge(previous?.slowRequests, next.slowRequests).slice(-LOG_ROWS_MAX),
  };
}

/** Rates are summed. Percentiles cannot be, so latency is that of the slowest member. */
export function toSeries(reports: readonly MemberReport[]) {
  const intervals = new Map<number, MemberSample[]>();
  for (const sample of reports.flatMap(({ samples }) => samples))
    intervals.set(sample.atMs, [...(intervals.get(sample.atMs) ?? []), sample]);
  const timesMs = [...intervals.keys()].toSorted((a, b) => a - b);
  const rate = (field: "writes" | "reads") =>
    timesMs.map((atMs) => intervals.get(atMs)!.reduce((sum, sample) => sum + (1_000 * sample[field]) / sample.intervalMs, 0));
  const highest = (field: keyof MemberSample) =>
    timesMs.map((atMs) => {
      const values = intervals.get(atMs)!.flatMap((sample) => sample[field] ?? []);
      return values.length === 0 ? null : Math.max(...values);
    });
  return {
    timesMs,
    writes: rate("writes"),
    reads: rate("reads"),
    p50: highest("p50Ms"),
    p99: highest("p99Ms"),
    bytes: highest("dataBytes"),
  };
}
