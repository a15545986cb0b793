/** Metrics of the distributions and semaphores that this engine's application is using. */
import type { RecipeHost } from "../../client/scope/scope.ts";
import { usageSourcesOf, type UsageSample } from "../../client/scope/usage.ts";
import { escapeLabel, metric } from "./prometheus-format.ts";

/** Maximum number of distributions, and of semaphores, in the metrics. It bounds their cardinality. */
const USAGE_METRICS_NAMES_MAX = 100;
const METRICS: readonly (readonly [kind: UsageSample["kind"], field: string, name: string, help: string])[] = [
  ["distribution", "items", "items", "The number of items."],
  ["distribution", "unowned", "unowned_items", "The number of items without an owner."],
  ["distribution", "owned", "local_items", "The number of items that this engine owns."],
  ["distribution", "starts", "acquisitions_total", "Total number of times that this engine took over an item."],
  ["semaphore", "held", "local_permits", "The number of permits that this engine holds."],
  ["semaphore", "waiting", "local_waiters", "The number of this engine's callers that are waiting for a permit."],
];

/** Adds up samples with the same name, such as those of different namespaces. */
export function usageMetrics(host: RecipeHost): string {
  const samples = Array.from(usageSourcesOf(host), (sample) => sample());
  return METRICS.map(([kind, field, suffix, help]) => {
    const totals = new Map<string, number>();
    for (const { kind: sampleKind, name, values } of samples) {
      const value = values[field];
      if (sampleKind === kind && value !== undefined && (totals.has(name) || totals.size < USAGE_METRICS_NAMES_MAX))
        totals.set(name, (totals.get(name) ?? 0) + value);
    }
    const series = Array.from(totals, ([name, value]) => ({ labels: { [kind]: escapeLabel(name) }, value }));
    return series.length === 0
      ? ""
      : metric(suffix.endsWith("_total") ? "counter" : "gauge", `d_engine_${kind}_${suffix}`, help, series);
  }).join("");
}
