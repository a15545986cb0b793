/**
 * Job queue metrics. They cover all queues outside namespaces, plus any for which this engine has
 * started a worker. The gauges come from the local state, so they are available without a quorum.
 */
import type { Primitives } from "../../client/client.ts";
import type { ReadOptions } from "../../client/kv.ts";
import { QUEUE_METRICS_QUEUES_MAX } from "../../recipes/limits.ts";
import { countedRanges, readQueueNames } from "../../recipes/queues/queue-counts.ts";
import { QueueKeys } from "../../recipes/queues/queue-keys.ts";
import type { RecipeHost, Scope } from "../../recipes/scope.ts";
import { METRICS_INSPECT_TIMEOUT_MS } from "../limits.ts";
import { metric, type MetricSample } from "./prometheus-format.ts";

/** Never rejects. Returns nothing if there are no queues, and omits gauges that cannot be read. */
export async function queueMetrics({ client, host }: Scope): Promise<string> {
  const { queueStats = new Map<string, never>() } = host;
  const read = localReadOptions(host);
  const clients = new Map<string, Primitives>();
  for (const [name, stats] of queueStats) clients.set(name, stats.client);
  for (const name of await readQueueNames(client, QUEUE_METRICS_QUEUES_MAX, read).catch(() => [])) clients.set(name, client);
  if (clients.size === 0) return "";
  const reads = [...clients].flatMap(([name, owner]) =>
    Object.entries(countedRanges(new QueueKeys(name))).map(async ([field, range]) => {
      return { queue: escapeLabel(name), field, value: await owner.count(range, read) };
    }),
  );
  const counts = (await Promise.allSettled(reads)).flatMap((outcome) => (outcome.status === "fulfilled" ? [outcome.value] : []));
  const gaugeOf = (name: string): MetricSample[] =>
    counts.filter(({ field }) => field === name).map(({ queue, value }) => ({ labels: { queue }, value }));
  const jobs = counts
    .filter(({ field }) => field !== "workers" && field !== "isPaused")
    .map(({ queue, field, value }) => ({ labels: { queue, state: field }, value }));
  const totals = [...queueStats].map(([name, { counters }]) => ({ queue: escapeLabel(name), counters }));
  const runs = totals.flatMap(({ queue, counters }) =>
    (["completed", "retried", "failed", "stalled"] as const).map((outcome) => ({
      labels: { queue, outcome },
      value: counters[outcome],
    })),
  );
  const totalOf = (name: "claims" | "wastedClaims"): MetricSample[] =>
    totals.map(({ queue, counters }) => ({ labels: { queue }, value: counters[name] }));
  return [
    metric("gauge", "d_engine_queue_jobs", "The number of jobs in each state.", jobs),
    metric("gauge", "d_engine_queue_workers", "The number of workers in the cluster.", gaugeOf("workers")),
    metric("gauge", "d_engine_queue_paused", "1 if the queue is paused, otherwise 0.", gaugeOf("isPaused")),
    metric("counter", "d_engine_queue_runs_total", "Total number of runs whose outcome this engine's workers recorded.", runs),
    metric("counter", "d_engine_queue_claims_total", "Total number of claims by this engine's workers.", totalOf("claims")),
    metric(
      "counter",
      "d_engine_queue_wasted_claims_total",
      "Total number of those claims that got no job.",
      totalOf("wastedClaims"),
    ),
  ].join("");
}

export function localReadOptions({ cheapestConsistency: consistency }: RecipeHost): ReadOptions {
  return { consistency, stalenessMsMax: consistency && Number.POSITIVE_INFINITY, timeoutMs: METRICS_INSPECT_TIMEOUT_MS };
}

export function escapeLabel(text: string): string {
  return text.replaceAll(/["\\]/g, String.raw`\$&`).replaceAll("\n", String.raw`\n`);
}
