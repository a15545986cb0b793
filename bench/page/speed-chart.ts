/** Charts how many times as fast as an alternative d-engine is. */
import { barX, ruleX, text } from "@observablehq/plot";
import { COLORS, renderChart } from "../../test/support/chart.ts";

export interface Bar {
  readonly label: string;
  /** Each alternative gets a panel. */
  readonly alternative: string;
  /** Above 1 if d-engine is better. */
  readonly ratio: number;
}

export const formatRatio = (ratio: number): string =>
  ratio >= 10 ? ratio.toFixed(0) : ratio >= 1 ? ratio.toFixed(1) : ratio.toFixed(2);

/** The scale is logarithmic, so that half as fast looks as bad as twice as fast looks good. */
export function renderSpeedChart(description: string, bars: readonly Bar[]): string {
  const labels = [...new Set(bars.map(({ label }) => label))];
  const ratios = bars.map(({ ratio }) => ratio);
  const alternatives = [...new Set(bars.map(({ alternative }) => alternative))];
  const [low, high] = [Math.min(0.5, ...ratios), Math.max(2, ...ratios)];
  // Leaves space for the figure at the end of each bar.
  const padding = (high / low) ** (0.12 * alternatives.length + 0.03);
  const channels = { y: "label", fx: "alternative" } as const;
  const figures = (isBetter: boolean) =>
    text(
      bars.filter(({ ratio }) => ratio >= 1 === isBetter),
      {
        ...channels,
        x: "ratio",
        text: ({ ratio }: Bar) => `${formatRatio(ratio)}×`,
        textAnchor: isBetter ? "start" : "end",
        dx: isBetter ? 4 : -4,
      },
    );
  return renderChart(description, {
    height: 44 + 24 * labels.length,
    marginLeft: 16 + 7.2 * Math.max(...labels.map(({ length }) => length)),
    marginTop: 34,
    marginBottom: 10,
    x: { type: "log", axis: null, domain: [low / padding, high * padding] },
    y: { domain: labels, label: null, tickSize: 0, padding: 0.25 },
    fx: { domain: alternatives, label: null, axis: "top" },
    marks: [
      barX(bars, { ...channels, x1: 1, x2: "ratio", fill: ({ ratio }: Bar) => COLORS[ratio >= 1 ? 0 : 1] }),
      ruleX([1]),
      figures(true),
      figures(false),
    ],
  });
}
