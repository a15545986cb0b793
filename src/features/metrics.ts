/** The features' metrics. A part that rejects is omitted from the scrape. */
import { Lister } from "../client/listings/lister.ts";
import type { Scope } from "../client/scope/scope.ts";
import type { FeatureMetric } from "../engine/metrics/scrape.ts";
import { cacheMetrics } from "./cache/metrics.ts";
import { distributionMetrics } from "./distributions/metrics.ts";
import { lockMetrics, localLockMetrics } from "./locks/metrics.ts";
import { localMachineMetrics, machineMetrics } from "./machines/metrics.ts";
import { queueMetrics, localQueueMetrics } from "./queues/metrics.ts";
import { rateLimitMetrics } from "./rate-limits/metrics.ts";
import { scrapeRunLogs, taskMetrics } from "./tasks/metrics.ts";
import { webSessionMetrics } from "./web-sessions/metrics.ts";
import { summarizeTasks } from "./tasks/client/schedule-inspection.ts";

export function scrapeFeatures(scope: Scope): readonly (FeatureMetric[] | Promise<FeatureMetric[]>)[] {
  const lister = new Lister(scope, "");
  const runLogs = scrapeRunLogs(lister);
  return [
    runLogs.then((page) => lockMetrics(lister, summarizeTasks(page))),
    runLogs.then((page) => taskMetrics(lister, page)),
    queueMetrics(lister),
    rateLimitMetrics(lister),
    webSessionMetrics(lister),
    cacheMetrics(lister),
    localQueueMetrics(lister),
    localLockMetrics(lister),
    distributionMetrics(lister),
    machineMetrics(lister),
    localMachineMetrics(lister),
  ];
}
