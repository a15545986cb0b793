/** Loads the features' metrics at the first scrape. */
import type { Scope } from "../client/scope/scope.ts";
import { loadInspector } from "../features/client.ts";

let loading: Promise<typeof import("../features/metrics.ts")> | undefined;

function load(): NonNullable<typeof loading> {
  return (loading ??= import("../features/metrics.ts"));
}

/** Never rejects. Omits the series that cannot be read. */
export async function featureMetrics(scope: Scope): Promise<string> {
  const parts = await Promise.allSettled((await load()).scrapeFeatures(scope).map(async (part) => await part));
  return parts.map((part) => (part.status === "fulfilled" ? part.value : "")).join("");
}

/** For test clusters, whose virtual time would pass while a module loads. */
export async function preloadInspection(): Promise<void> {
  await Promise.all([load(), loadInspector()]);
}
