/**
 * What the features' metrics share. Most describe the whole cluster and come from the local state, so every member reports them,
 * even without a quorum. The rest count this engine's own calls.
 */
import type { Lister, ListRequest } from "../../client/listings/lister.ts";
import { METRICS_INSPECT_TIMEOUT_MS } from "../limits.ts";
import { escapeLabel, type MetricType, type MetricSample } from "./prometheus-format.ts";
import { usageSourcesOf } from "../../client/scope/scope.ts";

/** Maximum number of names of one kind in the metrics of open resources. It bounds their cardinality. */
const USAGE_METRICS_NAMES_MAX = 100;

/** Returns the request for a listing of up to `limit` items. */
export function scrapeRequest({ scope }: Lister, limit: number): ListRequest {
  const consistency = scope.host.cheapestConsistency;
  const read = { consistency, maxStalenessMs: consistency && Number.POSITIVE_INFINITY, timeoutMs: METRICS_INSPECT_TIMEOUT_MS };
  return { prefix: "", limit, read };
}

/** One metric of a feature. It is omitted if it has no samples. */
export interface FeatureMetric {
  readonly type: MetricType;
  /** Without the prefix `d_engine_`. */
  readonly name: string;
  readonly help: string;
  /**
   * A metric is private if a label contains the application's data, such as the name of a queue. While auth is enabled,
   * a scrape without credentials does not get it.
   */
  readonly visibility: "public" | "private";
  readonly samples: readonly MetricSample[];
}

export function publicMetric(type: MetricType, name: string, help: string, samples: readonly MetricSample[]): FeatureMetric {
  return { type, name, help, visibility: "public", samples };
}

export function privateMetric(type: MetricType, name: string, help: string, samples: readonly MetricSample[]): FeatureMetric {
  return { type, name, help, visibility: "private", samples };
}

/** Returns the labels of something that has a name and may be in a namespace. */
export function labelsOf(
  label: string,
  { name, namespace }: Readonly<Record<"name" | "namespace", string>>,
): Record<string, string> {
  return { [label]: escapeLabel(name), ...(namespace === "" ? {} : { prefix: escapeLabel(namespace) }) };
}

/**
 * Returns the metrics of the open resources of one kind, which are private because they name each resource. It adds up
 * those with the same name, such as those of different namespaces.
 */
export function usageMetrics(
  { scope }: Lister,
  kind: string,
  metrics: readonly (readonly [field: string, name: string, help: string])[],
): FeatureMetric[] {
  const samples = Array.from(usageSourcesOf(scope.host), (sample) => sample()).filter((sample) => sample.kind === kind);
  const render = ([field, suffix, help]: (typeof metrics)[number]): FeatureMetric => {
    const totals = new Map<string, number>();
    for (const { name, values } of samples) {
      const value = values[field];
      if (value !== undefined && (totals.has(name) || totals.size < USAGE_METRICS_NAMES_MAX))
        totals.set(name, (totals.get(name) ?? 0) + value);
    }
    const series = Array.from(totals, ([name, value]) => ({ labels: { [kind]: escapeLabel(name) }, value }));
    return privateMetric(suffix.endsWith("_total") ? "counter" : "gauge", `${kind}_${suffix}`, help, series);
  };
  return metrics.map(render);
}
