/** d-engine/fastify-rate-limit: a store for @fastify/rate-limit. */
import type { FastifyRateLimitStore, FastifyRateLimitStoreCtor } from "@fastify/rate-limit";
import type { Client } from "../client/client.ts";
import type { RateLimitWindow } from "../client/rate-limit.ts";
import { HitCounter, type RateLimitStoreOptions } from "./hit-counter.ts";

export type { RateLimitStoreOptions } from "./hit-counter.ts";

/** The settings that the plugin passes to the store's constructor and to child(). The plugin's type declarations omit them. */
interface LimitSettings {
  readonly ban?: number;
  readonly continueExceeding?: boolean;
  readonly exponentialBackoff?: boolean;
  readonly groupId?: string;
  /** Absent for the global limit, and empty for a limit created by `createRateLimit()` or `rateLimit()`. */
  readonly routeInfo?: { readonly method?: string | readonly string[]; readonly url?: string };
}

type Callback = Parameters<FastifyRateLimitStore["incr"]>[1];

/**
 * Creates the class of a store that all replicas share.
 *
 * @example
 * await app.register(rateLimit, { max: 100, timeWindow: 60_000, store: createFastifyStore(app.engine) });
 */
export function createFastifyStore(client: Client, options?: RateLimitStoreOptions): FastifyRateLimitStoreCtor {
  const counter = new HitCounter(client, "fastify-rate-limit", options);
  return class extends RouteStore {
    constructor(settings: object) {
      super(counter, settings);
    }
  };
}

class RouteStore implements FastifyRateLimitStore {
  readonly #counter: HitCounter;
  readonly #settings: LimitSettings;

  constructor(counter: HitCounter, settings: LimitSettings) {
    this.#counter = counter;
    this.#settings = settings;
  }

  incr(key: string, callback: Callback, windowMs: number, max: number): void {
    respond(this.#hit(this.#scopedKey(key, windowMs, max), windowMs, max), callback);
  }

  read(key: string, callback: Callback, windowMs: number, max: number): void {
    respond(this.#counter.get(this.#scopedKey(key, windowMs, max)), callback);
  }

  decr(key: string, callback: Callback, windowMs: number, max: number): void {
    respond(this.#counter.refund(this.#scopedKey(key, windowMs, max)), callback);
  }

  child(settings: object): FastifyRateLimitStore {
    return new RouteStore(this.#counter, settings);
  }

  async #hit(key: string, windowMs: number, max: number): Promise<RateLimitWindow> {
    const { ban = -1, continueExceeding = false, exponentialBackoff = false } = this.#settings;
    const extendsWindow = continueExceeding || exponentialBackoff;
    // The plugin bans when the count exceeds max + ban.
    const maxHits = extendsWindow ? Number.POSITIVE_INFINITY : max + Math.max(0, ban);
    const window = await this.#counter.hit(key, { windowMs, maxHits });
    if (!extendsWindow || window.used <= max) return window;
    return this.#counter.set(key, window.used, continueExceeding ? windowMs : windowMs * 2 ** (window.used - max - 1));
  }

  /** A limit without a route has no identity that replicas could agree on, other than its parameters. */
  #scopedKey(key: string, windowMs: number, max: number): string {
    const { routeInfo, groupId } = this.#settings;
    if (routeInfo === undefined) return `global ${key}`;
    if (groupId !== undefined) return `group:${groupId} ${key}`;
    return routeInfo.url === undefined ? `${max}/${windowMs} ${key}` : `${String(routeInfo.method)}:${routeInfo.url} ${key}`;
  }
}

function respond(window: Promise<RateLimitWindow | undefined>, callback: Callback): void {
  window.then((found) => callback(null, { current: found?.used ?? 0, ttl: found?.resetAfterMs ?? 0 }), callback);
}
