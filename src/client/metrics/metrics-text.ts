/**
 * Writes metrics in the text format of Prometheus, version 0.0.4. Nothing is counted here. The
 * values are counted where they arise, and read when somebody asks for the text.
 */
import { CALL_TIME_BUCKETS_MS, type CallTimes } from "../../core/time-histogram.ts";

export const METRICS_CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8";

export type MetricType = "gauge" | "counter" | "histogram";

export interface MetricSample {
  /** The values are names and ids of this package, so none of them needs an escape. */
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
  /** The metric's name, if the sample has another one. */
  readonly metricName?: string;
}

/** Returns the lines of one metric. The texts of several metrics can be joined as they are. */
export function metric(type: MetricType, name: string, help: string, samples: readonly MetricSample[]): string {
  const lines = samples.map(({ metricName = name, labels, value }) => {
    const pairs = Object.entries(labels).map(([label, text]) => `${label}="${text}"`);
    return `${metricName}${pairs.length === 0 ? "" : `{${pairs.join(",")}}`} ${value}\n`;
  });
  return `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n${lines.join("")}`;
}

/** Returns a gauge without labels. It has no sample if the value is undefined. */
export function gauge(name: string, help: string, value: number | boolean | undefined): string {
  return metric("gauge", name, help, value === undefined ? [] : [{ labels: {}, value: Number(value) }]);
}

/** Returns a counter without labels. It has no sample if the value is undefined. */
export function counter(name: string, help: string, value: number | undefined): string {
  return metric("counter", name, help, value === undefined ? [] : [{ labels: {}, value }]);
}

/** Returns a gauge that is always 1, and tells something by its labels. */
export function labelled(name: string, help: string, labels: MetricSample["labels"]): string {
  return metric("gauge", name, help, [{ labels, value: 1 }]);
}

/** Returns the samples of a histogram whose calls were counted elsewhere. */
export function histogram(name: string, times: CallTimes, labels: Readonly<Record<string, string>>): readonly MetricSample[] {
  let below = 0;
  const buckets = times.buckets.map((count, bucket) => {
    below += count;
    const boundMs = CALL_TIME_BUCKETS_MS[bucket];
    return {
      metricName: `${name}_bucket`,
      labels: { ...labels, le: boundMs === undefined ? "+Inf" : String(boundMs / 1e3) },
      value: below,
    };
  });
  const sum = { metricName: `${name}_sum`, labels, value: times.sumMs / 1e3 };
  return [...buckets, sum, { metricName: `${name}_count`, labels, value: times.count }];
}
