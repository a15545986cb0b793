/** Accumulates the members' reports, and combines their samples into series for the whole cluster. */
import type { MemberReport as Report } from "../../../client/diagnostics.ts";
import { CHART_HISTORY_MS, LOG_ROWS_MAX } from "../limits.ts";
import type { Json } from "../state/api.ts";

export type MemberReport = Json<Report>;

/** Returns when an entry was recorded, or `fallback` if there is none. */
export const timeOf = (entry: { recordedAt: string } | undefined, fallback = Infinity) =>
  entry === undefined ? fallback : Date.parse(entry.recordedAt);

/** Appends what is new in `next`. Consecutive polls overlap, and a member that restarts forgets its past. */
export function mergeReports(previous: MemberReport | undefined, next: MemberReport): MemberReport {
  const merge = <T extends { recordedAt: string }>(old: readonly T[] = [], added: readonly T[]) => [
    ...old.filter((entry) => timeOf(entry) < timeOf(added[0])),
    ...added,
  ];
  return {
    ...next,
    samples: merge(previous?.samples, next.samples).filter(
      (entry) => timeOf(entry) > Date.parse(next.reportedAt) - CHART_HISTORY_MS,
    ),
    events: merge(previous?.events, next.events).slice(-LOG_ROWS_MAX),
    slowRequests: merge(previous?.slowRequests, next.slowRequests).slice(-LOG_ROWS_MAX),
  };
}

/** Rates are summed. Percentiles cannot be, so latency is that of the slowest member. */
export function toSeries(reports: readonly MemberReport[]) {
  const allSamples = reports.flatMap(({ samples }) => samples);
  const intervals = Map.groupBy(allSamples, timeOf);
  const timesMs = [...intervals.keys()].toSorted((a, b) => a - b);
  const rate = (field: "writes" | "reads") =>
    timesMs.map((atMs) => intervals.get(atMs)!.reduce((sum, sample) => sum + (1_000 * sample[field]) / sample.intervalMs, 0));
  const highest = (field: "p50Ms" | "p99Ms" | "dataBytes") =>
    timesMs.map((atMs) => {
      const values = intervals.get(atMs)!.flatMap((sample) => sample[field] ?? []);
      return values.length === 0 ? null : Math.max(...values);
    });
  const latency = { p50: highest("p50Ms"), p99: highest("p99Ms") };
  return { timesMs, writes: rate("writes"), reads: rate("reads"), ...latency, bytes: highest("dataBytes") };
}
