/** Metrics of the cluster's queues, and of this engine's workers. */
import { escapeLabel, type MetricSample } from "../../engine/metrics/prometheus-format.ts";
import type { Lister } from "../../client/listings/lister.ts";
import { metricsOf } from "../../client/scope/scope.ts";
import { scrapeRequest, labelsOf, metricIfAny, usageMetrics } from "../../engine/metrics/scrape.ts";
import { createQueueTotals } from "./client/worker.ts";
import { QUEUE_METRICS_QUEUES_MAX } from "./limits.ts";
import { readQueues, JOB_STATES } from "./client/queue-pages.ts";

export async function queueMetrics(lister: Lister): Promise<string> {
  const now = lister.scope.host.clock.wallNow();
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
  return [
    metricIfAny("gauge", "queue_jobs", "The number of jobs in each state.", jobs),
    metricIfAny("gauge", "queue_oldest_waiting_job_age_seconds", "How long the oldest waiting job has been due, or 0.", ages),
    metricIfAny("gauge", "queue_workers", "The number of workers in the cluster.", gaugeOf("workers")),
    metricIfAny("gauge", "queue_paused", "1 if the queue is paused, otherwise 0.", gaugeOf("isPaused")),
    metricIfAny("counter", "queue_schedule_skips_total", "Total number of times that a schedule has skipped occurrences.", skips),
  ].join("");
}

export function localQueueMetrics(lister: Lister): string {
  const totals = [...(metricsOf(lister.scope.host, createQueueTotals) ?? [])];
  const runs = totals.flatMap(([name, counters]) =>
    (["completed", "retried", "failed", "canceled", "stalled"] as const).map((outcome) => ({
      labels: { queue: escapeLabel(name), outcome },
      value: counters[outcome],
    })),
  );
  const totalOf = (name: "claims" | "wastedClaims"): MetricSample[] =>
    totals.map(([queue, counters]) => ({ labels: { queue: escapeLabel(queue) }, value: counters[name] }));
  return [
    metricIfAny("counter", "queue_runs_total", "Total number of runs whose outcome this engine's workers recorded.", runs),
    metricIfAny("counter", "queue_claims_total", "Total number of claims by this engine's workers.", totalOf("claims")),
    metricIfAny("counter", "queue_wasted_claims_total", "Total number of those claims that got no job.", totalOf("wastedClaims")),
    usageMetrics(lister, "outbox", [
      ["rows", "rows", "The number of committed rows that are not jobs yet."],
      ["heldRows", "held_rows", "The number of those rows that were rejected, or wait behind one that was."],
      ["lagSeconds", "lag_seconds", "The age of the oldest row, or 0."],
    ]),
  ].join("");
}
