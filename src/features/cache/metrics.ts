/** Metrics of the cluster's caches. */
import type { Lister } from "../../client/listings/lister.ts";
import { labelsOf, privateMetric, publicMetric, scrapeRequest, type FeatureMetric } from "../../engine/metrics/scrape.ts";
import { readCaches } from "./client/named-cache.ts";
import type { CacheUsage } from "./state/cache-machine.ts";

/** Maximum number of caches in the metrics. Each adds four series. */
const CACHE_METRICS_CACHES_MAX = 100;

export async function cacheMetrics(lister: Lister): Promise<FeatureMetric[]> {
  const { caches } = await readCaches(lister, scrapeRequest(lister, CACHE_METRICS_CACHES_MAX));
  const perCache = (field: keyof CacheUsage): FeatureMetric["samples"] =>
    caches.map((cache) => ({ labels: labelsOf("cache", cache), value: cache[field] }));
  const shared = (field: keyof CacheUsage): FeatureMetric["samples"] =>
    caches.slice(0, 1).map((cache) => ({ labels: {}, value: cache[field] }));
  return [
    privateMetric("gauge", "cache_entries", "The number of entries in a cache.", perCache("entries")),
    privateMetric("gauge", "cache_bytes", "The size of a cache's entries.", perCache("bytes")),
    privateMetric("counter", "cache_hits_total", "Total number of hits that all clients have reported.", perCache("hits")),
    privateMetric("counter", "cache_misses_total", "Total number of misses that all clients have reported.", perCache("misses")),
    publicMetric("gauge", "cache_used_bytes", "The size of all caches, with their bookkeeping.", shared("usedBytes")),
    publicMetric("gauge", "cache_max_bytes", "The size beyond which the caches evict.", shared("maxBytes")),
    publicMetric(
      "counter",
      "cache_evictions_total",
      "Total number of entries that this member has evicted.",
      shared("evictions"),
    ),
  ];
}
