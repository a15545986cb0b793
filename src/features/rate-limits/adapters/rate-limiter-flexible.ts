/** d-engine/rate-limiter-flexible: a limiter for rate-limiter-flexible. */
import { RateLimiterRes, type IRateLimiterStoreOptions, type RateLimiterStoreAbstract } from "rate-limiter-flexible";
// @ts-expect-error -- the index declares this class but does not export it, and its file has no types
import untypedStoreBase from "rate-limiter-flexible/lib/RateLimiterStoreAbstract.js";
import type { Client } from "../../../client/client.ts";
import type { RateLimitWindow } from "../api.ts";
import { describeLimit, HitCounters, toCost, type HitCounter } from "./hit-counter.ts";
import type { RateLimitStoreOptions } from "./rate-limit-store-options.ts";
import { RATE_LIMIT_WINDOW_MS_MAX } from "../limits.ts";

export type { RateLimitStoreOptions } from "./rate-limit-store-options.ts";

/** The library's options, with a d-engine client or its promise as `storeClient`. */
export type FlexibleLimiterSettings = Omit<IRateLimiterStoreOptions, "storeClient"> &
  RateLimitStoreOptions & { readonly storeClient: Client | PromiseLike<Client> };

const StoreBase: typeof RateLimiterStoreAbstract = untypedStoreBase as typeof RateLimiterStoreAbstract;

/**
 * A limiter that all replicas share. Limiters that are given the same `keyPrefix` share their counters.
 *
 * It rounds fractional points up, and treats a `duration` of 0 as ten years. After `block(key, 0)` a key stays
 * blocked, whereas in Redis its next request gives the block an expiry.
 *
 * @example
 * const limiter = new RateLimiterDEngine({ storeClient: engine, keyPrefix: "logins", points: 5, duration: 60 });
 */
export class RateLimiterDEngine extends StoreBase {
  readonly #counter: HitCounter;
  readonly #memoryBlockThreshold: number;

  constructor(settings: FlexibleLimiterSettings) {
    super(settings);
    const { storeClient, name, maxKeys, ifFull, tolerance, timeoutMs, keyPrefix, inMemoryBlockOnConsumed = 0 } = settings;
    const counters = new HitCounters(storeClient, "rate-limiter-flexible", { name, maxKeys, ifFull, tolerance, timeoutMs });
    const isAnonymous = name === undefined && keyPrefix === undefined;
    this.#counter = isAnonymous
      ? counters.separate(describeLimit(this.points, this.duration * 1_000))
      : counters.shared(keyPrefix || undefined);
    this.#memoryBlockThreshold = inMemoryBlockOnConsumed;
  }

  override penalty(key: string | number, points?: number, options?: object): Promise<RateLimiterRes> {
    return super.penalty(key, points, { ...options, isPenalty: true });
  }

  protected async _upsert(
    name: string | number,
    points: number,
    durationMs: number,
    replacesWindow: boolean,
    options?: { readonly isPenalty?: boolean },
  ): Promise<RateLimitWindow> {
    const key = String(name);
    // A duration of 0 means forever.
    const windowMs = durationMs > 0 ? durationMs : RATE_LIMIT_WINDOW_MS_MAX;
    if (replacesWindow) return this.#counter.set(key, points, windowMs);
    // The library acts when the count crosses a threshold, so the hit that crosses the highest threshold must still be written.
    // Early releases of version 11 have no `blockOnConsumed`.
    const { blockOnConsumed = 0 } = this as { readonly blockOnConsumed?: number };
    const threshold = Math.max(this.points + 1, blockOnConsumed, this.#memoryBlockThreshold);
    const batchesFrom = options?.isPenalty === true ? Number.POSITIVE_INFINITY : threshold;
    // A count that has just crossed a threshold would make the library store a block, for which a full limiter has no capacity.
    const deniedCount = threshold + Math.max(1, Math.ceil(points));
    return this.#counter.hit(key, { windowMs, max: this.points, cost: points, batchesFrom, deniedCount });
  }

  protected _get(key: string | number): Promise<RateLimitWindow | undefined> {
    return this.#counter.get(String(key));
  }

  protected _delete(key: string | number): Promise<boolean> {
    return this.#counter.reset(String(key));
  }

  protected _getRateLimiterRes(_key: string, points: number, { used, resetAfterMs }: RateLimitWindow): RateLimiterRes {
    const msBeforeNext = resetAfterMs > RATE_LIMIT_WINDOW_MS_MAX / 2 ? -1 : resetAfterMs;
    return new RateLimiterRes(Math.max(0, this.points - used), msBeforeNext, used, used === toCost(points ?? 0));
  }
}
