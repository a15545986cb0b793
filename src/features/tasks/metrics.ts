/** Metrics of the cluster's schedules and singletons, whichever process runs them. */
import { escapeLabel } from "../../engine/metrics/prometheus-format.ts";
import type { Lister } from "../../client/listings/lister.ts";
import { scrapeRequest, privateMetric, publicMetric, type FeatureMetric } from "../../engine/metrics/scrape.ts";
import type { TaskRun } from "../locks/api.ts";
import type { ScheduleInfo } from "./api.ts";
import { readRunLogs, describeSchedules, type RunLogPage, type NamedRunLog } from "./client/schedule-inspection.ts";

const METRICS_TASKS_MAX = 1_000;
/** Tasks that have series of their own, which bounds the cardinality of the `name` label. */
const METRICS_NAMED_TASKS_MAX = 100;

export function scrapeRunLogs(lister: Lister): Promise<RunLogPage> {
  return readRunLogs(lister, scrapeRequest(lister, METRICS_TASKS_MAX));
}

export async function taskMetrics(lister: Lister, { logs: all }: RunLogPage): Promise<FeatureMetric[]> {
  const isFailing = ({ log }: NamedRunLog): boolean => log.consecutiveFailures > 0;
  // If there are too many tasks to name, the failing ones matter most.
  const named = [...all.filter(isFailing), ...all.filter((task) => !isFailing(task))].slice(0, METRICS_NAMED_TASKS_MAX);
  const schedules = await describeSchedules(lister, named, scrapeRequest(lister, 0).read);
  const singletons = named.filter(({ log }) => log.kind === "singleton").map(({ name, log }) => ({ ...log, name }));
  const tasks = [...schedules.map((schedule) => ({ ...schedule, kind: "schedule" })), ...singletons];
  const gauge = (name: string, help: string, read: (task: (typeof tasks)[number]) => number | undefined): FeatureMetric => {
    const samples = tasks.flatMap((task) => {
      const value = read(task);
      return value === undefined ? [] : [{ labels: { name: escapeLabel(task.name), kind: task.kind }, value }];
    });
    return privateMetric("gauge", name, help, samples);
  };
  const perSchedule = (name: string, help: string, read: (schedule: ScheduleInfo) => number | undefined): FeatureMetric =>
    gauge(name, help, (task) => ("replicas" in task ? read(task) : undefined));
  const hasDuration = ({ durationMs }: TaskRun): boolean => durationMs !== undefined;
  const runs = tasks.flatMap(({ name, kind, totals }) =>
    Object.entries(totals).map(([outcome, value]) => ({ labels: { name: escapeLabel(name), kind, outcome }, value })),
  );
  const failing = (["schedule", "singleton"] as const).map((kind) => {
    return { labels: { kind }, value: all.filter((task) => task.log.kind === kind && isFailing(task)).length };
  });
  return [
    publicMetric(
      "gauge",
      "tasks_failing",
      "The number of schedules whose last run failed, and of singletons that failed recently.",
      failing,
    ),
    privateMetric(
      "counter",
      "task_runs_total",
      "Total number of a task's runs in the cluster, by outcome. A singleton counts only recent failures, and takeovers as lost.",
      runs,
    ),
    gauge(
      "task_consecutive_failures",
      "The number of failed or lost runs since the last success.",
      (task) => task.consecutiveFailures,
    ),
    gauge("task_last_failure_timestamp_seconds", "When a run last failed or was lost.", ({ lastFailure: run }) =>
      toSeconds(run && Number(run.startedAt) + (run.durationMs ?? 0)),
    ),
    perSchedule("task_last_success_timestamp_seconds", "When a run last succeeded.", (task) => toSeconds(task.lastSuccessAt)),
    perSchedule("task_last_duration_seconds", "The duration of the last finished run.", (task) =>
      toSeconds(task.runs.find(hasDuration)?.durationMs),
    ),
    perSchedule("task_next_run_timestamp_seconds", "When the next run is due.", (task) => toSeconds(task.nextAt)),
    perSchedule("task_replicas", "The number of replicas that can run the schedule.", (task) => task.replicas),
    perSchedule("task_paused", "1 if the schedule is paused, otherwise 0.", (task) => Number(task.isPaused)),
  ];
}

function toSeconds(ms: Date | number | undefined): number | undefined {
  return ms === undefined ? undefined : Number(ms) / 1e3;
}
