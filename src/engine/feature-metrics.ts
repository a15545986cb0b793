/** Loads the features' metrics at the first scrape. */
import type { Scope } from "../client/scope/scope.ts";
import { loadInspector, loadMachines } from "../features/lazy-modules.ts";
import { loadFeatureMetrics } from "./lazy-imports.ts";
import { metric } from "./metrics/prometheus-format.ts";
import type { FeatureMetric } from "./metrics/scrape.ts";

/** Two parts of one scrape, in the Prometheus text format. */
export interface ScrapedMetrics {
  readonly publicText: string;
  /** The metrics whose labels contain the application's data, such as the name of a queue. */
  readonly privateText: string;
}

/** Never rejects. Omits the series that cannot be read. */
export async function featureMetrics(scope: Scope): Promise<ScrapedMetrics> {
  const parts = await Promise.allSettled((await loadFeatureMetrics()).scrapeFeatures(scope).map(async (part) => await part));
  const metrics = parts.flatMap((part) => (part.status === "fulfilled" ? part.value : []));
  const render = (wanted: FeatureMetric["visibility"]): string =>
    metrics
      .filter(({ visibility, samples }) => visibility === wanted && samples.length > 0)
      .map(({ type, name, help, samples }) => metric(type, `d_engine_${name}`, help, samples))
      .join("");
  return { publicText: render("public"), privateText: render("private") };
}

/** For test clusters, whose virtual time would pass while a module loads. */
export async function preloadInspection(): Promise<void> {
  await Promise.all([loadFeatureMetrics(), loadInspector(), loadMachines()]);
}
