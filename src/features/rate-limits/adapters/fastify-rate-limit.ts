/** d-engine/fastify-rate-limit: a store for @fastify/rate-limit. */
import type { FastifyRateLimitStore, FastifyRateLimitStoreCtor } from "@fastify/rate-limit";
import type { Client } from "../../../client/client.ts";
import type { RateLimitWindow } from "../api.ts";
import { describeLimit, HitCounters, type HitCounter } from "./hit-counter.ts";
import type { RateLimitStoreOptions } from "./rate-limit-store-options.ts";

export type { RateLimitStoreOptions } from "./rate-limit-store-options.ts";

/** The settings that the plugin passes to the store's constructor and to child(). The plugin's type declarations omit them. */
interface LimitSettings {
  readonly max?: unknown;
  readonly timeWindow?: unknown;
  readonly ban?: number;
  readonly continueExceeding?: boolean;
  readonly exponentialBackoff?: boolean;
  /** Absent for the global limit, and empty for a limit created by `createRateLimit()` or `rateLimit()`. */
  readonly routeInfo?: { readonly method?: string | readonly string[]; readonly url?: string };
}

type Callback = Parameters<FastifyRateLimitStore["incr"]>[1];

/**
 * Creates the class of a store that all replicas share.
 *
 * Limits that are created after the first request share their counters if their `max` and `timeWindow` are equal. With
 * `continueExceeding`, other replicas may admit a blocked client an eighth of the window early.
 *
 * @example
 * await app.register(rateLimit, { max: 100, timeWindow: 60_000, store: createFastifyRateLimitStore(app.engine) });
 */
export function createFastifyRateLimitStore(
  client: Client | PromiseLike<Client>,
  options?: RateLimitStoreOptions,
): FastifyRateLimitStoreCtor {
  const counters = new HitCounters(client, "fastify-rate-limit", options);
  // Each instance has a limiter of its own, as each of the plugin's stores has its own counters.
  return class RouteStore implements FastifyRateLimitStore {
    readonly #counter: HitCounter;
    readonly #settings: LimitSettings;

    constructor(settings: object) {
      this.#counter = counters.separate(describeScope(settings));
      this.#settings = settings;
    }

    incr(key: string, callback: Callback, windowMs: number, max: number): void {
      const { ban = -1, continueExceeding = false, exponentialBackoff = false } = this.#settings;
      const penalty = continueExceeding ? "extend" : exponentialBackoff ? "backoff" : "none";
      // The plugin bans when the count exceeds max + ban.
      const hit = { windowMs, max, batchesFrom: max + Math.max(0, ban), penalty, restartsIfUnused: true } as const;
      respond(this.#counter.hit(String(key), hit), callback);
    }

    read(key: string, callback: Callback): void {
      respond(this.#counter.get(String(key)), callback);
    }

    decr(key: string, callback: Callback): void {
      respond(this.#counter.refund(String(key)), callback);
    }

    child(settings: object): FastifyRateLimitStore {
      return new RouteStore(settings);
    }
  };
}

function describeScope({ routeInfo, max, timeWindow }: LimitSettings): string {
  if (routeInfo === undefined) return "global";
  return routeInfo.url === undefined ? describeLimit(max, timeWindow) : `${String(routeInfo.method)} ${routeInfo.url}`;
}

function respond(window: Promise<RateLimitWindow | undefined>, callback: Callback): void {
  window.then((found) => callback(null, { current: found?.used ?? 0, ttl: found?.resetAfterMs ?? 0 }), callback);
}
