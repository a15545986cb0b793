/** Lets open resources, such as semaphores, report their state to the metrics of their client. */
import type { RecipeHost } from "./scope.ts";

export interface UsageSample {
  readonly kind: string;
  readonly name: string;
  readonly values: Readonly<Record<string, number>>;
}

const sourcesByHost = new WeakMap<RecipeHost, Set<() => UsageSample>>();

/** Returns the functions that a scrape calls. A resource adds its own, and deletes it when it closes. */
export function usageSourcesOf(host: RecipeHost): Set<() => UsageSample> {
  if (!sourcesByHost.has(host)) sourcesByHost.set(host, new Set());
  return sourcesByHost.get(host)!;
}
