/** d-engine/express-rate-limit: a store for express-rate-limit. */
import type { ClientRateLimitInfo, Options, Store } from "express-rate-limit";
import type { Client } from "../../../client/client.ts";
import type { RateLimitWindow } from "../api.ts";
import { describeLimit, HitCounters, type Hit } from "./hit-counter.ts";
import type { RateLimitStoreOptions } from "./rate-limit-store-options.ts";
import { UNKNOWN_LIMIT_EXACT_HITS } from "../limits.ts";

export type { RateLimitStoreOptions } from "./rate-limit-store-options.ts";

/**
 * Creates a store that all replicas share. Each middleware of express-rate-limit or express-slow-down needs its own.
 *
 * If `limit` is a function, or with `delayAfter`, a limit above 1,000 can be exceeded by about 3% per replica. A
 * denied request costs no write, unless `limit` is a function or `skipFailedRequests` or `skipSuccessfulRequests` is
 * set. While the limiter is full, express-slow-down does not delay new clients.
 *
 * @example
 * app.use(rateLimit({ limit: 100, windowMs: 60_000, store: createExpressRateLimitStore(engine, { name: "api" }) }));
 */
export function createExpressRateLimitStore(client: Client | PromiseLike<Client>, options?: RateLimitStoreOptions): Store {
  const counters = new HitCounters(client, "express-rate-limit", options);
  let counter = counters.shared();
  let hit = describeHit({ windowMs: 60_000, limit: () => 0, requestPropertyName: "rateLimit" });
  return {
    get prefix() {
      return `${counter.name}/`;
    },
    init(settings) {
      if (options?.name === undefined) counter = counters.separate(describeLimit(settings.limit, settings.windowMs));
      hit = describeHit(settings);
    },
    increment: async (key) => toInfo(await counter.hit(toKey(key), hit)),
    async get(key) {
      const window = await counter.get(toKey(key));
      return window && toInfo(window);
    },
    decrement: async (key) => void (await counter.refund(toKey(key))),
    resetKey: async (key) => void (await counter.reset(toKey(key))),
    resetAll: async () => void (await counter.resetAll()),
  };
}

function describeHit({ windowMs, limit, requestPropertyName }: Pick<Options, "windowMs" | "limit" | "requestPropertyName">): Hit {
  // express-slow-down sets a limit of 0, and serves each request after a delay that grows with the count.
  const isSlowDown = limit === 0 && requestPropertyName !== "rateLimit";
  if (typeof limit === "number" && !isSlowDown) return { windowMs, max: limit };
  const unknown = { windowMs, max: Number.POSITIVE_INFINITY, batchesFrom: UNKNOWN_LIMIT_EXACT_HITS };
  // It cannot deny, and would delay a request with the highest count for weeks.
  return isSlowDown ? { ...unknown, deniedCount: 1 } : unknown;
}

/** The middleware passes on whatever `keyGenerator` returns, such as a numeric user ID. */
function toKey(key: unknown): string {
  return String(key);
}

function toInfo({ used, resetAfterMs }: RateLimitWindow): ClientRateLimitInfo {
  // oxlint-disable-next-line no-restricted-globals -- the middleware compares this with the real time
  return { totalHits: used, resetTime: new Date(Date.now() + resetAfterMs) };
}
