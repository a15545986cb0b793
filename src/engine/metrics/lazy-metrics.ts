/** Loads the metrics that are built on `inspect` at the first scrape. */
import { loadInspector } from "../../features/lazy-inspection.ts";
import type { Scope } from "../../client/scope/scope.ts";
import type { coordinationMetrics } from "../../features/metrics.ts";

let loading: Promise<{ readonly coordinationMetrics: typeof coordinationMetrics }> | undefined;

function load(): NonNullable<typeof loading> {
  return (loading ??= import("../../features/metrics.ts"));
}

export async function lazyCoordinationMetrics(scope: Scope): Promise<string> {
  return await (await load()).coordinationMetrics(scope);
}

/** For test clusters, whose virtual time would pass while a module loads. */
export async function preloadInspection(): Promise<void> {
  await Promise.all([load(), loadInspector()]);
}
