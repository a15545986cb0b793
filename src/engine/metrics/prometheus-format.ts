/**
 * Renders metrics in the Prometheus text format, version 0.0.4. It holds no state: values are
 * counted at their source and read at scrape time.
 */
import { LATENCY_BUCKETS_MS, type LatencyCounts } from "../../core/latency-histogram.ts";

export const METRICS_CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8";

export type MetricType = "gauge" | "counter" | "histogram";

export interface MetricSample {
  /** Values are not escaped here, because most are names and IDs from this package. */
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
  /** The sample's name, if it differs from the metric's. */
  readonly metricName?: string;
}

/** Renders one metric. The output of several metrics can be concatenated. */
export function metric(type: MetricType, name: string, help: string, samples: readonly MetricSample[]): string {
  const lines = samples.map(({ metricName = name, labels, value }) => {
    const pairs = Object.entries(labels).map(([label, text]) => `${label}="${text}"`);
    return `${metricName}${pairs.length === 0 ? "" : `{${pairs.join(",")}}`} ${value}\n`;
  });
  return `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n${lines.join("")}`;
}

/** Renders an unlabeled gauge, with no sample if the value is undefined. */
export function gauge(name: string, help: string, value: number | boolean | undefined): string {
  return metric("gauge", name, help, value === undefined ? [] : [{ labels: {}, value: Number(value) }]);
}

/** Renders an unlabeled counter, with no sample if the value is undefined. */
export function counter(name: string, help: string, value: number | undefined): string {
  return metric("counter", name, help, value === undefined ? [] : [{ labels: {}, value }]);
}

/** Renders an info-style gauge: always 1, with the information in its labels. */
export function infoGauge(name: string, help: string, labels: MetricSample["labels"]): string {
  return metric("gauge", name, help, [{ labels, value: 1 }]);
}

/** Converts precomputed call latencies to histogram samples. */
export function histogram(name: string, times: LatencyCounts, labels: Readonly<Record<string, string>>): readonly MetricSample[] {
  let cumulativeCount = 0;
  const buckets = times.buckets.map((count, bucket) => {
    cumulativeCount += count;
    const upperBoundMs = LATENCY_BUCKETS_MS[bucket];
    return {
      metricName: `${name}_bucket`,
      labels: { ...labels, le: upperBoundMs === undefined ? "+Inf" : String(upperBoundMs / 1e3) },
      value: cumulativeCount,
    };
  });
  const sum = { metricName: `${name}_sum`, labels, value: times.sumMs / 1e3 };
  return [...buckets, sum, { metricName: `${name}_count`, labels, value: times.count }];
}

export function escapeLabel(text: string): string {
  return text.replaceAll(/["\\]/g, String.raw`\$&`).replaceAll("\n", String.raw`\n`);
}
