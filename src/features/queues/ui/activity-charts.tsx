/** A queue's backlog, throughput, waiting time and failures. */
import { Chart, WINDOWS_MS } from "../../../dashboard/ui/cluster/chart.tsx";
import { Loaded } from "../../../dashboard/ui/components/layout.tsx";
import { formatCompact, formatDuration } from "../../../dashboard/ui/formats/units.ts";
import { CHART_HISTORY_MS, POLL_MS } from "../../../dashboard/ui/limits.ts";
import { useCall } from "../../../dashboard/ui/state/query.ts";
import { serverNowMs } from "../../../dashboard/ui/state/session.ts";
import type { QueueName } from "../dashboard/protocol.ts";
import { DAY_MS } from "../../../host/time/time-units.ts";

/** A queue's intervals are merged into at most this many points, which smooths the longer ranges. */
const QUEUE_CHART_POINTS_MAX = 60;
/** Distances between ticks that are round durations, unlike the default ones such as 100,000 ms. */
const DURATION_STEPS_MS = [
  ...[0.5, 1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 30_000],
  ...[1, 2, 5, 10, 30, 60, 120, 360, 720].map((minutes) => minutes * 60_000),
  ...[1, 2, 5, 10, 20, 50, 100, 500].map((days) => days * DAY_MS),
];

export function ActivityCharts({ queue, last }: { queue: QueueName; last: string }) {
  const windowMs = WINDOWS_MS.get(last) ?? CHART_HISTORY_MS;
  return (
    <Loaded query={useCall("activity", queue, POLL_MS)}>
      {({ intervalMs, intervals, backlog }) => {
        const stepMs = intervalMs * Math.ceil(windowMs / QUEUE_CHART_POINTS_MAX / intervalMs);
        // The current interval is incomplete, and nothing is known of the time before the first.
        const endMs = Math.floor(serverNowMs() / intervalMs) * intervalMs;
        const starts = [intervals[0]?.startedAt, backlog[0]?.sampledAt].flatMap((time) => (time ? Date.parse(time) : []));
        const knownMs = endMs - Math.min(endMs - intervalMs, ...starts);
        const length = Math.max(0, Math.ceil(Math.min(windowMs, knownMs) / stepMs));
        const timesMs = Array.from({ length }, (_, at) => endMs - (length - 1 - at) * stepMs);
        const sum = (field: "started" | "completed" | "failed" | "waitedMs") => {
          const sums = timesMs.map(() => 0);
          for (const interval of intervals) {
            const at = length - Math.ceil((endMs - Date.parse(interval.startedAt)) / stepMs);
            if (at >= 0 && at < length) sums[at]! += interval[field];
          }
          return sums;
        };
        const toRates = (counts: number[]) =>
          counts.map((count, at) => (60_000 * count) / Math.min(stepMs, knownMs - (length - 1 - at) * stepMs));
        const started = sum("started");
        const waits = sum("waitedMs").map((ms, at) => (started[at] ? ms / started[at] : null));
        const rates = { timesMs, windowMs, format: formatCompact };
        // The backlog is also known now. A sample holds until the next, while its oldest job keeps aging.
        const sampled = { timesMs: [...timesMs, Math.max(endMs + 1, serverNowMs())], windowMs };
        const samples = timesMs.map((atMs) => backlog.findLast((each) => Date.parse(each.sampledAt) <= atMs));
        samples.push(backlog.at(-1));
        const sizeOf = (state: "waiting" | "delayed") => samples.map((sample) => sample?.[state] ?? null);
        const sizes = { Waiting: sizeOf("waiting"), Delayed: sizeOf("delayed") };
        const ages = samples.map((sample, at) => {
          if (sample?.oldestWaitingAt === undefined) return sample ? 0 : null;
          return Math.max(0, sampled.timesMs[at]! - Date.parse(sample.oldestWaitingAt));
        });
        const times = { "Oldest job": ages, "Mean at start": [...waits, waits.at(-1) ?? null] };
        return (
          <div class="charts activity">
            <Chart {...sampled} title="Backlog" series={sizes} format={formatCompact} />
            <Chart {...sampled} title="Waiting time" series={times} format={formatDuration} steps={DURATION_STEPS_MS} />
            <Chart
              {...rates}
              title="Throughput"
              series={{ "Completed/min": toRates(sum("completed")), "Started/min": toRates(started) }}
            />
            <Chart {...rates} title="Failures" series={{ "Failed attempts/min": toRates(sum("failed")) }} colors={["#e5584d"]} />
          </div>
        );
      }}
    </Loaded>
  );
}
