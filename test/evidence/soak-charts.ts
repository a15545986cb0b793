/** Charts the samples of the soak. */
import { dot, line, ruleY, text, type PlotOptions } from "@observablehq/plot";
import type { CallKind } from "../chaos/soak/replica-load.ts";
import { callKindsOf, type Sample } from "../chaos/soak/soak-checks.ts";
import { COLORS, renderChart } from "../support/chart.ts";

export const SOAK_CHARTS = {
  memory: "Resident memory of each replica",
  disk: "Disk use of each replica",
  latency: "p99 latency of each minute",
} as const;

const CALL_LABELS: Readonly<Record<CallKind, string>> = {
  job: "adding a job",
  lock: "acquiring and releasing a lock",
  limit: "a rate-limit hit",
  broadcast: "delivering a broadcast",
  "BullMQ job": "adding a job with BullMQ",
  "cache write": "a write through Keyv",
  "cache read": "a read through Keyv",
  command: "a command of a state machine",
};

interface Point {
  readonly minute: number;
  readonly series: string;
  readonly value: number;
  readonly hasKill?: boolean;
}

/** Each series has a panel of its own, with its name in the corner. */
function renderPanels(name: keyof typeof SOAK_CHARTS, points: readonly Point[], y: NonNullable<PlotOptions["y"]>): string {
  const names = [...new Set(points.map(({ series }) => series))];
  const channels = { x: "minute", y: "value", fy: "series" } as const;
  const steady = points.filter(({ hasKill }) => hasKill !== true);
  const kills = points.filter(({ hasKill }) => hasKill === true);
  return renderChart(SOAK_CHARTS[name], {
    height: 70 + 125 * names.length,
    marginLeft: 64,
    marginTop: 48,
    marginBottom: 40,
    x: { label: "minutes", zero: true },
    y: { grid: true, ticks: 3, labelArrow: false, ...y },
    fy: { axis: null, domain: names, paddingInner: 0.25 },
    marks: [
      y.type === "log" ? undefined : ruleY([0]),
      line(steady, { ...channels, stroke: COLORS[0] }),
      dot(kills, { ...channels, fill: COLORS[1], r: 2 }),
      text(names, {
        fy: (series: string) => series,
        text: (series: string) => series,
        frameAnchor: "top-left",
        dy: -18,
        fontWeight: 600,
      }),
    ],
  });
}

export function renderSoakCharts(samples: readonly Sample[]): Readonly<Record<keyof typeof SOAK_CHARTS, string>> {
  const byReplica = (field: "memory" | "disk"): Point[] =>
    samples.flatMap(({ minute, [field]: values }) =>
      values.map((value, at) => ({ minute, value, series: `replica ${at + 1}${at === 0 ? ", never killed" : ""}` })),
    );
  const latencies = samples.flatMap(({ minute, p99Ms, kills }) =>
    callKindsOf(samples).map((call) => ({ minute, value: p99Ms[call]!, series: CALL_LABELS[call], hasKill: kills > 0 })),
  );
  return {
    memory: renderPanels("memory", byReplica("memory"), { label: "resident memory, MiB", domain: [0, 512] }),
    disk: renderPanels("disk", byReplica("disk"), { label: "disk use, MiB", nice: true }),
    latency: renderPanels("latency", latencies, {
      label: "p99 latency, ms; dots are minutes with a kill",
      type: "log",
      nice: true,
      tickFormat: ",",
    }),
  };
}
