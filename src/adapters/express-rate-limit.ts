/** d-engine/express-rate-limit: a store for express-rate-limit. */
import type { ClientRateLimitInfo, Store } from "express-rate-limit";
import type { Client } from "../client/client.ts";
import type { RateLimitWindow } from "../client/rate-limit.ts";
import { HitCounter, type RateLimitStoreOptions } from "./hit-counter.ts";

export type { RateLimitStoreOptions } from "./hit-counter.ts";

/**
 * Creates a store that all replicas share. Each middleware needs its own store, with its own `name`.
 *
 * @example
 * app.use(rateLimit({ limit: 100, windowMs: 60_000, store: createExpressStore(engine, { name: "api" }) }));
 */
export function createExpressStore(client: Client, options?: RateLimitStoreOptions): Store {
  const counter = new HitCounter(client, "express-rate-limit", options);
  let hit = { windowMs: 60_000, maxHits: Number.POSITIVE_INFINITY };
  return {
    prefix: `${counter.name}/`,
    init({ windowMs, limit, skipFailedRequests, skipSuccessfulRequests }) {
      // With either option, the middleware may decrement the count for a denied request. The denied hit must therefore be
      // written, or the decrement would refund another request's hit. Every hit is also written if `limit` is a function, whose
      // value is unknown here.
      const countsEveryHit = skipFailedRequests || skipSuccessfulRequests || typeof limit !== "number";
      hit = { windowMs, maxHits: countsEveryHit ? Number.POSITIVE_INFINITY : limit };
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

/** The middleware passes on whatever `keyGenerator` returns, such as a numeric user ID. */
function toKey(key: unknown): string {
  return String(key);
}

function toInfo({ used, resetAfterMs }: RateLimitWindow): ClientRateLimitInfo {
  // oxlint-disable-next-line no-restricted-globals -- the middleware compares this with the real time
  return { totalHits: used, resetTime: new Date(Date.now() + resetAfterMs) };
}
