/** d-engine/nestjs-throttler: storage for @nestjs/throttler. */
import type { ThrottlerStorage } from "@nestjs/throttler";
import type { Client } from "../../../client/client.ts";
import { HitCounters, type HitCounter } from "./hit-counter.ts";
import type { RateLimitStoreOptions } from "./rate-limit-store-options.ts";

export type { RateLimitStoreOptions } from "./rate-limit-store-options.ts";

/**
 * Creates storage that all replicas share.
 *
 * It counts in fixed windows of `ttl` milliseconds. The first request over the limit blocks its key for
 * `blockDuration`, after which the count restarts.
 *
 * @example
 * ThrottlerModule.forRootAsync({
 *   inject: [D_ENGINE],
 *   useFactory: (client: Client) => ({ throttlers: [{ limit: 100, ttl: 60_000 }], storage: createThrottlerStorage(client) }),
 * });
 */
export function createThrottlerStorage(client: Client | PromiseLike<Client>, options?: RateLimitStoreOptions): ThrottlerStorage {
  const counters = new HitCounters(client, "nestjs-throttler", options);
  // Bounded by the application's configuration. The guard hashes the route into the key, so routes cannot be separated.
  const throttlers = new Map<string, HitCounter>();
  return {
    async increment(key, windowMs, max, blockMs, throttler) {
      if (!throttlers.has(throttler)) throttlers.set(throttler, counters.shared(throttler));
      const hit = { windowMs, max, penalty: blockMs > 0 ? "block" : "none", blockMs } as const;
      const { used, resetAfterMs, blockedMs } = await throttlers.get(throttler)!.hit(key, hit);
      const isBlocked = blockedMs > 0 || used > max;
      return {
        totalHits: used,
        timeToExpire: Math.ceil(resetAfterMs / 1_000),
        isBlocked,
        timeToBlockExpire: isBlocked ? Math.ceil((blockedMs || resetAfterMs) / 1_000) : 0,
      };
    },
  };
}
