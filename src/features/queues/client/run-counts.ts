/** What a client's workers have done, by queue and by job name, for its metrics. */
import { metricsOf, type FeatureHost } from "../../../client/scope/scope.ts";
import { QUEUE_METRICS_QUEUES_MAX } from "../limits.ts";

/** Maximum number of job names with series of their own, in one queue and in all. Further ones count as OTHER_JOB_NAMES. */
const QUEUE_METRICS_NAMES_MAX = { perQueue: 100, total: 1_000 };
const OTHER_JOB_NAMES = "(other)";

export type CountedOutcome = "completed" | "retried" | "failed" | "canceled" | "stalled";
type OutcomeCounts = Record<CountedOutcome, number>;

export interface QueueTotals {
  claims: number;
  wastedClaims: number;
  readonly unnamed: OutcomeCounts;
  readonly named: Map<string, OutcomeCounts>;
}

export const createClientTotals = (): { readonly queues: Map<string, QueueTotals>; names: number } => ({
  queues: new Map(),
  names: 0,
});

export function createOutcomeCounts(): OutcomeCounts {
  return { completed: 0, retried: 0, failed: 0, canceled: 0, stalled: 0 };
}

/** Starts the queue's series if necessary. Returns undefined if the client has no metrics, or too many queues. */
export function queueTotalsOf(host: FeatureHost, queueName: string): QueueTotals | undefined {
  const queues = metricsOf(host, createClientTotals)?.queues;
  const found = queues?.get(queueName);
  if (found !== undefined || queues === undefined || queues.size >= QUEUE_METRICS_QUEUES_MAX) return found;
  const totals = { claims: 0, wastedClaims: 0, unnamed: createOutcomeCounts(), named: new Map() };
  queues.set(queueName, totals);
  return totals;
}

export function countRun(host: FeatureHost, queueName: string, jobName: string | undefined, outcome: CountedOutcome): void {
  const totals = queueTotalsOf(host, queueName);
  if (totals === undefined) return;
  // Prometheus treats an empty label as an absent one.
  const counts = jobName ? (totals.named.get(jobName) ?? admitName(host, totals, jobName)) : totals.unnamed;
  counts[outcome]++;
}

function admitName(host: FeatureHost, { named }: QueueTotals, jobName: string): OutcomeCounts {
  const client = metricsOf(host, createClientTotals)!;
  const { perQueue, total } = QUEUE_METRICS_NAMES_MAX;
  // Names that differ only in a lone surrogate would be duplicate series in UTF-8.
  const isAdmitted = named.size < perQueue && client.names < total && jobName.isWellFormed();
  if (isAdmitted) client.names++;
  const label = isAdmitted ? jobName : OTHER_JOB_NAMES;
  const counts = named.get(label) ?? createOutcomeCounts();
  named.set(label, counts);
  return counts;
}
