/** Metrics of the cluster's queues, and of this engine's workers. */
import { escapeLabel, type MetricSample } from "../../engine/metrics/prometheus-format.ts";
import type { Lister } from "../../client/listings/lister.ts";
import { metricsOf } from "../../client/scope/scope.ts";
import { scrapeRequest, labelsOf, privateMetric, usageMetrics, type FeatureMetric } from "../../engine/metrics/scrape.ts";
import { createClientTotals } from "./client/run-counts.ts";
import { QUEUE_METRICS_QUEUES_MAX } from "./limits.ts";
import { readQueues, JOB_STATES } from "./client/queue-pages.ts";

export async function queueMetrics(lister: Lister): Promise<FeatureMetric[]> {
  const { clock } = lister.scope.host;
  const now = clock.wallNow();
  const page = await readQueues(lister, scrapeRequest(lister, QUEUE_METRICS_QUEUES_MAX));
  const queues = page.queues.map((counts) => ({ counts, labels: labelsOf("queue", counts) }));
  const gaugeOf = (field: "workers" | "isPaused"): MetricSample[] =>
    queues.map(({ counts, labels }) => ({ labels, value: Number(counts[field]) }));
  const ages = queues.map(({ counts, labels }) => ({
    labels,
    value: Math.max(0, now - (counts.oldestWaitingAt?.getTime() ?? now)) / 1_000,
  }));
  const jobs = queues.flatMap(({ counts, labels }) =>
    JOB_STATES.map((state) => ({ labels: { ...labels, state }, value: counts[state] })),
  );
  const skips = queues.flatMap(({ counts, labels }) => (counts.skips === undefined ? [] : { labels, value: counts.skips }));
  const evictions = queues.flatMap(({ counts, labels }) =>
    (["completed", "failed"] as const).map((state) => ({ labels: { ...labels, state }, value: counts.evictions?.[state] ?? 0 })),
  );
  return [
    privateMetric("gauge", "queue_jobs", "The number of jobs in each state.", jobs),
    privateMetric("gauge", "queue_oldest_waiting_job_age_seconds", "How long the oldest waiting job has been due, or 0.", ages),
    privateMetric("gauge", "queue_workers", "The number of workers in the cluster.", gaugeOf("workers")),
    privateMetric("gauge", "queue_paused", "1 if the queue is paused, otherwise 0.", gaugeOf("isPaused")),
    privateMetric(
      "counter",
      "queue_schedule_skips_total",
      "Total number of times that a schedule has skipped occurrences.",
      skips,
    ),
    privateMetric("counter", "queue_evicted_jobs_total", "Total number of finished jobs deleted for lack of space.", evictions),
  ];
}

export function localQueueMetrics(lister: Lister): FeatureMetric[] {
  const totals = [...(metricsOf(lister.scope.host, createClientTotals)?.queues ?? [])];
  // Prometheus reserves the label `job` for the scrape's job.
  const runs = totals.flatMap(([queue, { unnamed, named }]) =>
    [["", unnamed] as const, ...named].flatMap(([name, counts]) => {
      const labels = { queue: escapeLabel(queue), ...(name !== "" && { job_name: escapeLabel(name) }) };
      return Object.entries(counts).map(([outcome, value]) => ({ labels: { ...labels, outcome }, value }));
    }),
  );
  const totalOf = (name: "claims" | "wastedClaims"): MetricSample[] =>
    totals.map(([queue, counters]) => ({ labels: { queue: escapeLabel(queue) }, value: counters[name] }));
  return [
    privateMetric("counter", "queue_runs_total", "Total number of runs whose outcome this engine's workers recorded.", runs),
    privateMetric("counter", "queue_claims_total", "Total number of claims by this engine's workers.", totalOf("claims")),
    privateMetric(
      "counter",
      "queue_wasted_claims_total",
      "Total number of those claims that got no job.",
      totalOf("wastedClaims"),
    ),
    ...usageMetrics(lister, "outbox", [
      ["rows", "rows", "The number of committed rows that are not jobs yet."],
      ["heldRows", "held_rows", "The number of those rows that were rejected, or wait behind one that was."],
      ["lagSeconds", "lag_seconds", "The age of the oldest row, or 0."],
    ]),
  ];
}
