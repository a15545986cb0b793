/** d-engine/nestjs-throttler: storage for @nestjs/throttler. */
import type { ThrottlerStorage } from "@nestjs/throttler";
import type { Client } from "../client/client.ts";
import { HitCounter, type RateLimitStoreOptions } from "./hit-counter.ts";

export type { RateLimitStoreOptions } from "./hit-counter.ts";

/**
 * Creates storage that all replicas share.
 *
 * @example
 * ThrottlerModule.forRootAsync({
 *   inject: [D_ENGINE],
 *   useFactory: (client: Client) => ({ throttlers: [{ limit: 100, ttl: 60_000 }], storage: createThrottlerStorage(client) }),
 * });
 */
export function createThrottlerStorage(client: Client, options?: RateLimitStoreOptions): ThrottlerStorage {
  const counter = new HitCounter(client, "nestjs-throttler", options);
  return {
    async increment(tracked, windowMs, limit, blockMs, throttler) {
      const key = `${throttler} ${tracked}`;
      // The first hit over the limit is written, so that exactly one replica starts the block.
      const hit = await counter.hit(key, { windowMs, maxHits: blockMs > 0 ? limit + 1 : limit });
      const isBlocked = hit.used > limit;
      const { resetAfterMs } = isBlocked && hit.isWritten ? await counter.set(key, hit.used, blockMs) : hit;
      const seconds = Math.ceil(resetAfterMs / 1_000);
      return { totalHits: hit.used, timeToExpire: seconds, isBlocked, timeToBlockExpire: isBlocked ? seconds : 0 };
    },
  };
}
