/** The options of all rate-limit stores. */
export interface RateLimitStoreOptions {
  /**
   * The name of the underlying rate limiter, and the prefix of those of its routes, throttlers or key prefixes. Stores with
   * the same name share their counters. By default, a store is named after its library and its limit.
   */
  readonly name?: string | undefined;
  /** Maximum number of keys that each of its limiters counts at a time. See RateLimiterOptions. */
  readonly maxKeys?: number | undefined;
  /** What happens to a new key while its limiter is full. Defaults to "deny". See RateLimiterOptions. */
  readonly ifFull?: "deny" | "allow" | undefined;
  /**
   * The fraction by which a key may exceed its limit, so that replicas allow most hits without a round trip. Defaults to 0. A
   * limit that the store cannot see, such as one that express-rate-limit computes per request, stays exact. See
   * RateLimiterOptions.
   */
  readonly tolerance?: number | undefined;
  /** Timeout of each call. Defaults to the client's. */
  readonly timeoutMs?: number | undefined;
}
