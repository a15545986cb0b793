/** Metrics of the cluster's rate limiters, and of the requests that this engine has made to them. */
import { Lister } from "../../client/listings/lister.ts";
import { limiterMemoryOf } from "./client/limiter-memory.ts";
import { scrapeRequest, labelsOf, privateMetric, type FeatureMetric } from "../../engine/metrics/scrape.ts";
import { RATE_LIMIT_METRICS_LIMITERS_MAX } from "./limits.ts";
import { readRateLimiters } from "./client/limiter-inspection.ts";

/** Never rejects. Omits the gauge if it cannot be read. */
export async function rateLimitMetrics(lister: Lister): Promise<FeatureMetric[]> {
  const page = await readRateLimiters(lister, scrapeRequest(lister, RATE_LIMIT_METRICS_LIMITERS_MAX)).catch(() => undefined);
  const keys = (page?.limiters ?? []).map((limiter) => ({ labels: labelsOf("limiter", limiter), value: limiter.keys }));
  const requests = [...limiterMemoryOf(lister.scope.host).totals.values()].flatMap((totals) =>
    (["allowed", "denied", "full"] as const).map((outcome) => ({
      labels: { ...labelsOf("limiter", totals), outcome },
      value: totals[outcome],
    })),
  );
  return [
    privateMetric("gauge", "rate_limit_keys", "The number of keys that a limiter is counting.", keys),
    privateMetric("counter", "rate_limit_requests_total", "Total number of requests that this engine has decided.", requests),
  ];
}
