/** Metrics of the cluster's stores of web sessions. */
import type { Lister } from "../../client/listings/lister.ts";
import { scrapeRequest, labelsOf, privateMetric, type FeatureMetric } from "../../engine/metrics/scrape.ts";
import { readWebSessionStores } from "./client/web-session-store.ts";
import type { WebSessionUsage } from "./state/web-session-machine.ts";

/** Maximum number of session stores in the metrics. Each adds four series. */
const WEB_SESSION_METRICS_STORES_MAX = 100;

export async function webSessionMetrics(lister: Lister): Promise<FeatureMetric[]> {
  const { stores } = await readWebSessionStores(lister, scrapeRequest(lister, WEB_SESSION_METRICS_STORES_MAX));
  const gauge = (name: string, help: string, field: keyof WebSessionUsage): FeatureMetric => {
    const samples = stores.map((store) => ({ labels: labelsOf("store", store), value: store[field] }));
    return privateMetric("gauge", name, help, samples);
  };
  return [
    gauge("web_sessions", "The number of sessions in a session store.", "sessions"),
    gauge("web_sessions_empty", "The number of those that have no data, and may be evicted.", "emptySessions"),
    gauge("web_session_bytes", "The size of a session store.", "bytes"),
    gauge("web_session_max_bytes", "The size up to which a session store accepts new sessions.", "maxBytes"),
  ];
}
