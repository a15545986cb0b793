/** Metrics of the distributions that this engine's application is using. */
import type { Lister } from "../../client/listings/lister.ts";
import { usageMetrics, type FeatureMetric } from "../../engine/metrics/scrape.ts";

export function distributionMetrics(lister: Lister): FeatureMetric[] {
  return usageMetrics(lister, "distribution", [
    ["items", "items", "The number of items."],
    ["unowned", "unowned_items", "The number of items without an owner."],
    ["owned", "local_items", "The number of items that this engine owns."],
    ["starts", "acquisitions_total", "Total number of times that this engine took over an item."],
  ]);
}
