/**
 * What the features' metrics share. Most describe the whole cluster and come from the local state, so every member reports them,
 * even without a quorum. The rest count this engine's own calls.
 */
import type { Lister, ListRequest } from "../../client/listings/lister.ts";
import { METRICS_INSPECT_TIMEOUT_MS } from "../limits.ts";
import { metric, escapeLabel, type MetricType, type MetricSample } from "./prometheus-format.ts";
import { usageSourcesOf } from "../../client/scope/scope.ts";

/** Maximum number of names of one kind in the metrics of open resources. It bounds their cardinality. */
const USAGE_METRICS_NAMES_MAX = 100;

/** Returns the request for a listing of up to `limit` items. */
export function scrapeRequest({ scope }: Lister, limit: number): ListRequest {
  const consistency = scope.host.cheapestConsistency;
  const read = { consistency, maxStalenessMs: consistency && Number.POSITIVE_INFINITY, timeoutMs: METRICS_INSPECT_TIMEOUT_MS };
  return { prefix: "", limit, read };
}

/** Renders `d_engine_NAME`, unless it has no samples. */
export function metricIfAny(type: MetricType, name: string, help: string, samples: readonly MetricSample[]): string {
  return samples.length === 0 ? "" : metric(type, `d_engine_${name}`, help, samples);
}

/** Returns the labels of something that has a name and may be in a namespace. */
export function labelsOf(
  label: string,
  { name, namespace }: Readonly<Record<"name" | "namespace", string>>,
): Record<string, string> {
  return { [label]: escapeLabel(name), ...(namespace === "" ? {} : { prefix: escapeLabel(namespace) }) };
}

/** Renders the open resources of one kind. It adds up those with the same name, such as those of different namespaces. */
export function usageMetrics(
  { scope }: Lister,
  kind: string,
  metrics: readonly (readonly [field: string, name: string, help: string])[],
): string {
  const samples = Array.from(usageSourcesOf(scope.host), (sample) => sample()).filter((sample) => sample.kind === kind);
  const render = ([field, suffix, help]: (typeof metrics)[number]): string => {
    const totals = new Map<string, number>();
    for (const { name, values } of samples) {
      const value = values[field];
      if (value !== undefined && (totals.has(name) || totals.size < USAGE_METRICS_NAMES_MAX))
        totals.set(name, (totals.get(name) ?? 0) + value);
    }
    const series = Array.from(totals, ([name, value]) => ({ labels: { [kind]: escapeLabel(name) }, value }));
    return metricIfAny(suffix.endsWith("_total") ? "counter" : "gauge", `${kind}_${suffix}`, help, series);
  };
  return metrics.map(render).join("");
}
