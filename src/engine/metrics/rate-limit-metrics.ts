/** Metrics of the rate limiters outside namespaces, and of those that this engine has used. */
import type { Primitives } from "../../client/client.ts";
import { RATE_LIMIT_METRICS_LIMITERS_MAX } from "../../recipes/limits.ts";
import { readRecipeNames } from "../../recipes/recipe-names.ts";
import { limiterMemoryOf } from "../../recipes/rate-limits/limiter-memory.ts";
import { limiterPrefix, RATE_LIMITS_PREFIX } from "../../recipes/rate-limits/window-codec.ts";
import type { Scope } from "../../recipes/scope.ts";
import { escapeLabel, metric } from "./prometheus-format.ts";
import { localReadOptions } from "./local-read-options.ts";

/** Never rejects. Returns nothing if there are no limiters, and omits gauges that cannot be read. */
export async function rateLimitMetrics({ client, host }: Scope): Promise<string> {
  const read = localReadOptions(host);
  const { totals } = limiterMemoryOf(host);
  const clients = new Map<string, Primitives>(Array.from(totals, ([name, total]) => [name, total.client]));
  for (const name of await readRecipeNames(client, RATE_LIMITS_PREFIX, RATE_LIMIT_METRICS_LIMITERS_MAX, read).catch(() => []))
    clients.set(name, client);
  if (clients.size === 0) return "";
  const reads = Array.from(clients, async ([name, owner]) => ({
    labels: { limiter: escapeLabel(name) },
    value: await owner.count({ prefix: limiterPrefix(name) }, read),
  }));
  const keys = (await Promise.allSettled(reads)).flatMap((outcome) => (outcome.status === "fulfilled" ? [outcome.value] : []));
  const requests = [...totals].flatMap(([name, total]) =>
    (["allowed", "denied", "overloaded"] as const).map((outcome) => ({
      labels: { limiter: escapeLabel(name), outcome },
      value: total[outcome],
    })),
  );
  return (
    metric("gauge", "d_engine_rate_limit_keys", "The number of keys with an open window.", keys) +
    metric("counter", "d_engine_rate_limit_requests_total", "Total number of requests that this engine has decided.", requests)
  );
}
