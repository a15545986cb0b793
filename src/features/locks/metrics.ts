/** Metrics of the cluster's locks, and of this engine's callers. */
import { histogram } from "../../engine/metrics/prometheus-format.ts";
import type { Lister } from "../../client/listings/lister.ts";
import { metricsOf } from "../../client/scope/scope.ts";
import { scrapeRequest, publicMetric, usageMetrics, type FeatureMetric } from "../../engine/metrics/scrape.ts";
import type { LockKind, LockInfo } from "./api.ts";
import { readLockPage, type TaskPage } from "./client/lock-inspection.ts";
import { createLockTimes } from "./client/lock-times.ts";

/** Locks, and run logs of tasks, that one scrape reads. Further ones are not counted. */
const METRICS_LOCKS_MAX = 10_000;
const LOCK_KINDS: readonly LockKind[] = ["lock", "election", "semaphore", "singleton", "schedule"];

export async function lockMetrics(lister: Lister, tasks: TaskPage): Promise<FeatureMetric[]> {
  const { locks } = await readLockPage(lister, scrapeRequest(lister, METRICS_LOCKS_MAX), { tasks: tasks.tasks });
  const { clock } = lister.scope.host;
  const now = clock.wallNow();
  const byKind = (name: string, help: string, reduce: (total: number, lock: LockInfo) => number): FeatureMetric => {
    const samples = LOCK_KINDS.map((kind) => ({
      labels: { kind },
      value: locks.filter((lock) => lock.kind === kind).reduce(reduce, 0),
    }));
    return publicMetric("gauge", name, help, samples);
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
  ];
}

export function localLockMetrics(lister: Lister): FeatureMetric[] {
  const byKind = [...(metricsOf(lister.scope.host, createLockTimes) ?? [])];
  const timesOf = (phase: "wait" | "hold", help: string): FeatureMetric => {
    const name = `lock_${phase}_seconds`;
    const samples = byKind.flatMap(([kind, times]) => histogram(`d_engine_${name}`, times[phase], { kind }));
    return publicMetric("histogram", name, help, samples);
  };
  return [
    timesOf("wait", "How long this engine's callers took to acquire a lock."),
    timesOf("hold", "How long this engine's callers held a lock."),
    ...usageMetrics(lister, "semaphore", [
      ["held", "local_permits", "The number of permits that this engine holds."],
      ["waiting", "local_waiters", "The number of this engine's callers that are waiting for a permit."],
    ]),
  ];
}
