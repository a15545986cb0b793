/**
 * Metrics of locks, tasks, queues and rate limiters. Most describe the whole cluster and come from the local state, so every member
 * reports them, whichever process runs the tasks and even without a quorum. The rest count this engine's own calls.
 */
import type { TaskRun, LockInfo, LockKind, ScheduleInfo } from "../client/inspection.ts";
import { readLockPage } from "./locks/client/lock-inspection.ts";
import { readQueues } from "./queues/client/queue-inspection.ts";
import { readRunLogs, type NamedRunLog } from "./tasks/client/run-logs.ts";
import { describeSchedules } from "./tasks/client/schedule-inspection.ts";
import { Lister, type ListRequest } from "../client/listings/lister.ts";
import type { RecipeHost, Scope } from "../client/scope/scope.ts";
import { localReadOptions } from "../engine/metrics/local-read-options.ts";
import { rateLimitMetrics } from "./rate-limits/metrics.ts";
import { webSessionMetrics } from "./web-sessions/metrics.ts";
import { escapeLabel, histogram, metric, type MetricSample, type MetricType } from "../engine/metrics/prometheus-format.ts";
import { QUEUE_METRICS_QUEUES_MAX } from "../client/limits.ts";

/** Maximum number of session stores in the metrics. Each adds three series. */
const WEB_SESSION_METRICS_STORES_MAX = 100;
/** Locks, and run logs of tasks, that one scrape reads. Further ones are not counted. */
const METRICS_LOCKS_MAX = 10_000;
const METRICS_TASKS_MAX = 1_000;
/** Tasks that have series of their own, which bounds the cardinality of the `name` label. */
const METRICS_NAMED_TASKS_MAX = 100;
const LOCK_KINDS: readonly LockKind[] = ["lock", "election", "semaphore", "singleton", "schedule"];

/** Never rejects. Omits the series that cannot be read. */
export async function coordinationMetrics(scope: Scope): Promise<string> {
  const lister = new Lister(scope, "");
  const listing = (limit: number): ListRequest => ({ prefix: "", limit, read: localReadOptions(scope.host) });
  const logs = readRunLogs(lister, listing(METRICS_TASKS_MAX)).then((page) => page.logs);
  const parts = await Promise.allSettled([
    logs.then(async (all) =>
      lockMetrics((await readLockPage(lister, listing(METRICS_LOCKS_MAX), { logs: all })).locks, scope.host),
    ),
    logs.then((all) => taskMetrics(lister, all)),
    queueMetrics(lister, listing(QUEUE_METRICS_QUEUES_MAX), scope.host.clock.wallNow()),
    rateLimitMetrics(scope),
    webSessionMetrics(lister, listing(WEB_SESSION_METRICS_STORES_MAX)),
  ]);
  return parts.map((part) => (part.status === "fulfilled" ? part.value : "")).join("") + localMetrics(scope.host);
}

function metricIfAny(type: MetricType, name: string, help: string, samples: readonly MetricSample[]): string {
  return samples.length === 0 ? "" : metric(type, `d_engine_${name}`, help, samples);
}

function lockMetrics(locks: readonly LockInfo[], { clock }: RecipeHost): string {
  const now = clock.wallNow();
  const byKind = (name: string, help: string, reduce: (total: number, lock: LockInfo) => number): string => {
    const samples = LOCK_KINDS.map((kind) => ({
      labels: { kind },
      value: locks.filter((lock) => lock.kind === kind).reduce(reduce, 0),
    }));
    return metricIfAny("gauge", name, help, samples);
  };
  const longest =
    (timesOf: (lock: LockInfo) => readonly (Date | undefined)[]) =>
    (seconds: number, lock: LockInfo): number =>
      Math.max(seconds, ...timesOf(lock).map((since) => Math.floor(now - (since?.getTime() ?? now)) / 1e3));
  const longestHold = longest(({ holders }) => holders.map(({ acquiredAt }) => acquiredAt));
  const longestWait = longest(({ waiters }) => waiters.map(({ queuedAt }) => queuedAt));
  return [
    byKind("locks_held", "The number of locks that have a holder.", (total, { holding }) => total + Math.min(1, holding)),
    byKind("lock_holders", "The number of holders of all locks.", (total, { holding }) => total + holding),
    byKind("lock_waiters", "The number of waiters for all locks.", (total, { waiting }) => total + waiting),
    byKind("lock_longest_hold_seconds", "The longest time for which a current holder has held its lock.", longestHold),
    byKind("lock_longest_wait_seconds", "The longest time for which a current waiter has waited.", longestWait),
  ].join("");
}

async function taskMetrics(lister: Lister, all: readonly NamedRunLog[]): Promise<string> {
  const isFailing = ({ log }: NamedRunLog): boolean => log.consecutiveFailures > 0;
  // If there are too many tasks to name, the failing ones matter most.
  const named = [...all.filter(isFailing), ...all.filter((task) => !isFailing(task))].slice(0, METRICS_NAMED_TASKS_MAX);
  const schedules = await describeSchedules(lister, named, localReadOptions(lister.scope.host));
  const singletons = named
    .filter(({ log }) => log.kind === "singleton")
    .map(({ name, log }) => ({ name, consecutiveFailures: log.consecutiveFailures, lastFailure: log.lastFailure }));
  const samplesOf = <Task extends { readonly name: string }>(
    kind: string,
    tasks: readonly Task[],
    read: (task: Task) => number | undefined,
  ): MetricSample[] =>
    tasks.flatMap((task) => {
      const value = read(task);
      return value === undefined ? [] : [{ labels: { name: escapeLabel(task.name), kind }, value }];
    });
  const perSchedule = (name: string, help: string, read: (schedule: ScheduleInfo) => number | undefined): string =>
    metricIfAny("gauge", name, help, samplesOf("schedule", schedules, read));
  const endOf = (
    run: { readonly startedAt: Date | number; readonly durationMs?: number | undefined } | undefined,
  ): number | undefined => run && (Number(run.startedAt) + (run.durationMs ?? 0)) / 1e3;
  const hasDuration = ({ durationMs }: TaskRun): boolean => durationMs !== undefined;
  const runs = schedules.flatMap(({ name, totals }) =>
    Object.entries(totals).map(([outcome, value]) => ({ labels: { name: escapeLabel(name), kind: "schedule", outcome }, value })),
  );
  const failing = (["schedule", "singleton"] as const).map((kind) => {
    return { labels: { kind }, value: all.filter((task) => task.log.kind === kind && isFailing(task)).length };
  });
  return [
    metricIfAny(
      "gauge",
      "tasks_failing",
      "The number of schedules whose last run failed, and of singletons that failed recently.",
      failing,
    ),
    metricIfAny("counter", "task_runs_total", "Total number of a schedule's runs in the cluster, by outcome.", runs),
    metricIfAny("gauge", "task_consecutive_failures", "The number of failed or lost runs since the last success.", [
      ...samplesOf("schedule", schedules, (task) => task.consecutiveFailures),
      ...samplesOf("singleton", singletons, (task) => task.consecutiveFailures),
    ]),
    metricIfAny("gauge", "task_last_failure_timestamp_seconds", "When a run last failed or was lost.", [
      ...samplesOf("schedule", schedules, (task) => endOf(task.lastFailure)),
      ...samplesOf("singleton", singletons, (task) => endOf(task.lastFailure)),
    ]),
    perSchedule("task_last_success_timestamp_seconds", "When a run last succeeded.", (task) => toSeconds(task.lastSuccessAt)),
    perSchedule("task_last_duration_seconds", "The duration of the last finished run.", (task) =>
      toSeconds(task.runs.find(hasDuration)?.durationMs),
    ),
    perSchedule("task_next_run_timestamp_seconds", "When the next run is due.", (task) => toSeconds(task.nextAt)),
    perSchedule("task_replicas", "The number of replicas that can run the schedule.", (task) => task.replicas),
    perSchedule("task_paused", "1 if the schedule is paused, otherwise 0.", (task) => Number(task.isPaused)),
  ].join("");
}

function toSeconds(ms: Date | number | undefined): number | undefined {
  return ms === undefined ? undefined : Number(ms) / 1e3;
}

async function queueMetrics(lister: Lister, listing: ListRequest, now: number): Promise<string> {
  const queues = (await readQueues(lister, listing)).queues.map((counts) => {
    const { name, namespace } = counts;
    return { counts, labels: { queue: escapeLabel(name), ...(namespace === "" ? {} : { prefix: escapeLabel(namespace) }) } };
  });
  const gaugeOf = (field: "workers" | "isPaused"): MetricSample[] =>
    queues.map(({ counts, labels }) => ({ labels, value: Number(counts[field]) }));
  const ages = queues.map(({ counts, labels }) => ({
    labels,
    value: Math.max(0, now - (counts.oldestWaitingAt?.getTime() ?? now)) / 1_000,
  }));
  const jobs = queues.flatMap(({ counts, labels }) =>
    (["waiting", "delayed", "active", "completed", "failed", "canceled"] as const).map((state) => ({
      labels: { ...labels, state },
      value: counts[state],
    })),
  );
  return [
    metricIfAny("gauge", "queue_jobs", "The number of jobs in each state.", jobs),
    metricIfAny("gauge", "queue_oldest_waiting_job_age_seconds", "How long the oldest waiting job has been due, or 0.", ages),
    metricIfAny("gauge", "queue_workers", "The number of workers in the cluster.", gaugeOf("workers")),
    metricIfAny("gauge", "queue_paused", "1 if the queue is paused, otherwise 0.", gaugeOf("isPaused")),
  ].join("");
}

function localMetrics({ queueStats = new Map<string, never>(), lockTimes }: RecipeHost): string {
  const totals = [...queueStats].map(([name, counters]) => ({ queue: escapeLabel(name), counters }));
  const runs = totals.flatMap(({ queue, counters }) =>
    (["completed", "retried", "failed", "canceled", "stalled"] as const).map((outcome) => ({
      labels: { queue, outcome },
      value: counters[outcome],
    })),
  );
  const totalOf = (name: "claims" | "wastedClaims"): MetricSample[] =>
    totals.map(({ queue, counters }) => ({ labels: { queue }, value: counters[name] }));
  const timesOf = (phase: "wait" | "hold", help: string): string => {
    const name = `lock_${phase}_seconds`;
    const samples = [...(lockTimes?.byKind ?? [])].flatMap(([kind, times]) =>
      histogram(`d_engine_${name}`, times[phase], { kind }),
    );
    return metricIfAny("histogram", name, help, samples);
  };
  return [
    metricIfAny("counter", "queue_runs_total", "Total number of runs whose outcome this engine's workers recorded.", runs),
    metricIfAny("counter", "queue_claims_total", "Total number of claims by this engine's workers.", totalOf("claims")),
    metricIfAny("counter", "queue_wasted_claims_total", "Total number of those claims that got no job.", totalOf("wastedClaims")),
    timesOf("wait", "How long this engine's callers took to acquire a lock."),
    timesOf("hold", "How long this engine's callers held a lock."),
  ].join("");
}
