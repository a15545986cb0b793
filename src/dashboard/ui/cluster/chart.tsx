/** A time-series chart. Its legend shows the latest values, or those under the pointer. */
import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { formatTime } from "../formats/units.ts";
import { CHART_HISTORY_MS } from "../limits.ts";

/** A canvas cannot use the style sheet's variables, so these suit both themes. */
const COLORS = ["#14a392", "#8b7cf0"];
const AXIS = { stroke: "#7a8694", font: "11px Inter, system-ui, sans-serif", ticks: { show: false } };
const HEIGHT = 150;

export const WINDOWS_MS = new Map([
  ["5m", 300_000],
  ["15m", 900_000],
  ["1h", CHART_HISTORY_MS],
]);

interface ChartProps {
  title: string;
  timesMs: readonly number[];
  series: Readonly<Record<string, readonly (number | null)[]>>;
  windowMs: number;
  format: (value: number) => string;
  /** The allowed distances between the ticks of the vertical axis. */
  steps?: number[];
  colors?: readonly string[];
}

export function Chart({ title, timesMs, series, windowMs, format, steps, colors = COLORS }: ChartProps) {
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const [hovered, setHovered] = useState<number>();
  const startMs = timesMs.at(-1)! - windowMs;
  const first = timesMs.findLastIndex((atMs) => atMs < startMs) + 1;
  const columns = [timesMs, ...Object.values(series)].map((values) => values.slice(first));

  useEffect(() => {
    const element = container.current!;
    const options: uPlot.Options = {
      width: element.clientWidth,
      height: HEIGHT,
      ms: 1,
      padding: [8, 30, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false }, sync: { key: "cluster" } },
      scales: {
        x: { range: (_, min, max) => (min === max ? [(max || Date.now()) - 60_000, max || Date.now()] : [min, max]) },
        y: { range: (_, _min, max) => [0, 1.15 * max || 1] },
      },
      axes: [
        {
          ...AXIS,
          size: 26,
          gap: 9,
          space: 70,
          grid: { show: false },
          values: (_, ticks, _axis, _space, stepMs) =>
            ticks.map((atMs) => new Date(atMs).toTimeString().slice(0, stepMs < 60_000 ? 8 : 5)),
        },
        {
          ...AXIS,
          size: 58,
          space: 28,
          grid: { stroke: "#7a869426", width: 1 },
          values: (_, ticks) => ticks.map(format),
          ...(steps && { incrs: steps }),
        },
      ],
      series: [
        {},
        ...Object.keys(series).map((_, at) => ({
          stroke: colors[at]!,
          fill: `${colors[at]}14`,
          width: 1.75,
          points: { show: false, size: 4, fill: colors[at]!, filter: findIsolatedPoints },
        })),
      ],
      hooks: { setCursor: [({ cursor }) => setHovered(cursor.idx ?? undefined)] },
    };
    const chart = new uPlot(options, columns as uPlot.AlignedData, element);
    plot.current = chart;
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, []);
  useEffect(
    () => plot.current!.setData(columns as uPlot.AlignedData),
    [columns[0]!.length, ...columns.map((values) => values.at(-1))],
  );

  return (
    <section class="card chart">
      <div class="row between">
        <h2>{title}</h2>
        <span class="muted">
          {timesMs.length === 0 ? "Waiting for the first sample" : hovered !== undefined && formatTime(timesMs[first + hovered])}
        </span>
      </div>
      <dl class="facts">
        {Object.keys(series).map((name, at) => {
          const value = columns[at + 1]!.at(hovered ?? -1);
          return (
            <div>
              <dt>
                <i class="swatch" style={{ background: colors[at] }} /> {name}
              </dt>
              <dd>{typeof value === "number" ? format(value) : "–"}</dd>
            </div>
          );
        })}
      </dl>
      <div ref={container} class="plot" role="img" aria-label={`${title} over time`} />
    </section>
  );
}

/** A value without neighbors draws no line. That is the usual case for the latency of a mostly idle cluster. */
function findIsolatedPoints({ data }: uPlot, series: number): number[] {
  const values = [...data[series]!];
  return values.flatMap((value, at) => (value !== null && typeof (values[at - 1] ?? values[at + 1]) !== "number" ? [at] : []));
}
