/** Metrics of the cluster's stores of web sessions. */
import type { Lister, ListRequest } from "../../client/listings/lister.ts";
import { readWebSessionStores } from "./client/web-session-store.ts";
import { escapeLabel, metric } from "../../engine/metrics/prometheus-format.ts";

export async function webSessionMetrics(lister: Lister, request: ListRequest): Promise<string> {
  const { stores } = await readWebSessionStores(lister, request);
  const gauge = (name: string, help: string, field: "sessions" | "bytes" | "maxBytes"): string => {
    const samples = stores.map((store) => ({
      labels: { store: escapeLabel(store.name), ...(store.namespace === "" ? {} : { prefix: escapeLabel(store.namespace) }) },
      value: store[field],
    }));
    return samples.length === 0 ? "" : metric("gauge", name, help, samples);
  };
  return (
    gauge("d_engine_web_sessions", "The number of sessions in a session store.", "sessions") +
    gauge("d_engine_web_session_bytes", "The size of a session store.", "bytes") +
    gauge("d_engine_web_session_max_bytes", "The size up to which a session store accepts new sessions.", "maxBytes")
  );
}
