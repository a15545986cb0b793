/** Types for rate limiters. See docs/rate-limiting.md. */
import type { CallOptions } from "../../client/kv.ts";

export interface RateLimiterOptions {
  /** Defaults to "fixedWindow". See TokenBucketOptions for the alternative. */
  readonly algorithm?: "fixedWindow" | undefined;
  /** How much each key may consume per window. Any safe integer from 0. */
  readonly max: number;
  /** The length of a window, from 1 ms to ten years. A key's first request opens its window. */
  readonly windowMs: number;
  /** Maximum number of keys that are counted at a time. By default, only the limiter's share of the storage quota bounds them. */
  readonly maxKeys?: number | undefined;
  /**
   * What happens to a new key while the limiter is full: "deny", the default, denies it, and "allow" allows it without
   * counting it. Keys that are already counted are not affected.
   */
  readonly ifFull?: "deny" | "allow" | undefined;
  /**
   * The fraction of `max`, up to 0.5, by which a key may exceed it in a window. After a key's first hit in a window, each client
   * then allows hits without a round trip, and reports them in batches. No key is denied early, and neither a partition nor a
   * crash raises the excess. `used` and `remaining` lag by about two seconds at most, unless a replica is cut off. Defaults
   * to 0, which is exact, as is any limit for which `max * tolerance` is below 4.
   */
  readonly tolerance?: number | undefined;
}

export interface TokenBucketOptions extends Pick<RateLimiterOptions, "maxKeys" | "ifFull"> {
  readonly algorithm: "tokenBucket";
  /** How many tokens each key's bucket gains per `windowMs`, continuously. At least 1. */
  readonly max: number;
  /** From 1 ms to ten years. */
  readonly windowMs: number;
  /** How many tokens a bucket holds. Defaults to `max`. With 1, requests are evenly spaced. */
  readonly maxBurst?: number | undefined;
}

export interface ConsumeOptions extends CallOptions {
  /** A positive integer; defaults to 1. A cost above `max`, or above a bucket's `maxBurst`, is always denied. */
  readonly cost?: number | undefined;
  /** Overrides the limiter's `max`, for example according to the customer's plan. */
  readonly max?: number | undefined;
  /** Overrides the limiter's `windowMs`. For a fixed window, it applies only if this call opens the window. */
  readonly windowMs?: number | undefined;
}

/** The state of one key. */
export interface RateLimitWindow {
  /** How much has been consumed in the current window, or how many tokens are missing from the bucket or reserved. */
  readonly used: number;
  /** The time until the window ends or the bucket is full, by the cluster's clock. */
  readonly resetAfterMs: number;
}

export interface RateLimitResult extends RateLimitWindow {
  /** If false, nothing was consumed. */
  readonly allowed: boolean;
  /** How much can still be consumed now. */
  readonly remaining: number;
  /** 0 if the request was allowed, and otherwise the time until it may be. */
  readonly retryAfterMs: number;
  /** Whether the limiter had no capacity for this key, so that `ifFull` decided. */
  readonly overflowed: boolean;
}

/**
 * A fixed-window rate limiter that all replicas share. A key is any string. A key longer than 128 bytes is
 * stored as its SHA-256 hash.
 *
 * With auth, all limiters of one user together get three quarters of the limiters' space.
 *
 * @example
 * const logins = client.rateLimiter("logins", { max: 5, windowMs: 60_000 });
 * const { allowed, retryAfterMs } = await logins.consume(user);
 */
export interface RateLimiter {
  readonly name: string;
  /**
   * Consumes from the key's allowance if enough remains, in one round trip. Once this client has
   * seen that a key is exhausted, it denies that key with a read instead of a write.
   */
  consume(key: string, options?: ConsumeOptions): Promise<RateLimitResult>;
  /** Resolves with undefined if the key has no open window, or a full bucket. */
  get(key: string, options?: CallOptions): Promise<RateLimitWindow | undefined>;
  /** Refunds up to `amount` of what the key has consumed, and resolves like get(). */
  refund(key: string, amount?: number, options?: CallOptions): Promise<RateLimitWindow | undefined>;
  /**
   * Replaces the key's window. With a `used` of at least `max`, this blocks the key. Rejects with OVERLOADED if the limiter is
   * full.
   */
  set(key: string, window: RateLimitWindow, options?: CallOptions): Promise<void>;
  /** Restores the key's full allowance. Resolves with false if it was not being counted. */
  reset(key: string, options?: CallOptions): Promise<boolean>;
  /** Resets all keys, a thousand at a time, and resolves with their number. */
  resetAll(options?: CallOptions): Promise<number>;
}

/**
 * A rate limiter whose allowance returns continuously, so that callers can also wait for their turn.
 *
 * @example
 * const github = client.rateLimiter("github", { algorithm: "tokenBucket", max: 10, windowMs: 1_000, maxBurst: 1 });
 * await github.wait("api", { timeoutMs: 60_000 });
 */
export interface TokenBucketLimiter extends Omit<RateLimiter, "set"> {
  /**
   * Reserves tokens with one write, and resolves when they are due. Callers on all replicas get their turns in the order of
   * those writes. If the turn is more than `timeoutMs` away (by default, ten minutes), it rejects with TIMEOUT at once and
   * reserves nothing. If `signal` aborts or the client closes, the turn goes unused. Rejects with OVERLOADED if the limiter is
   * full and denies the key.
   */
  wait(key: string, options?: ConsumeOptions): Promise<void>;
}

export interface RateLimiterInfo {
  readonly name: string;
  /** The namespace that it lives in, or "". */
  readonly namespace: string;
  /** The number of keys that it is counting. An expired key is included for up to two seconds. */
  readonly keys: number;
}
