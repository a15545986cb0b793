/** Types for rate limiters. See docs/guides/rate-limiting.md. */
import type { CallOptions } from "./kv.ts";

export interface RateLimiterOptions {
  /** How much each key may consume per window, from 0 to 800,000,000. */
  readonly max: number;
  /** The length of a window, from 1 ms to ten years. A key's first request opens its window. */
  readonly windowMs: number;
  /**
   * Maximum number of keys with an open window. All limiters of a namespace together have at most
   * 200,000, or one per 4 KiB of the storage quota if that is fewer. Defaults to half of that.
   */
  readonly maxKeys?: number | undefined;
}

export interface ConsumeOptions extends CallOptions {
  /** A positive integer; defaults to 1. A cost above `max` is always denied. */
  readonly cost?: number | undefined;
  /** Overrides the limiter's `max`, for example according to the customer's plan. */
  readonly max?: number | undefined;
  /** Overrides the limiter's `windowMs`. It applies only if this call opens the window. */
  readonly windowMs?: number | undefined;
}

/** The state of one key. */
export interface RateLimitWindow {
  /** How much has been consumed in the current window. */
  readonly used: number;
  /** The time until the window ends. It is an estimate, which is off by the skew between the replicas' wall clocks. */
  readonly resetAfterMs: number;
}

export interface RateLimitResult extends RateLimitWindow {
  /** If false, nothing was consumed. */
  readonly allowed: boolean;
  /** How much can still be consumed in the current window. */
  readonly remaining: number;
  /** 0 if the request was allowed, and otherwise `resetAfterMs`. */
  readonly retryAfterMs: number;
}

/**
 * A fixed-window rate limiter that all replicas share. A key is any string. A key longer than 128 bytes is
 * stored as its SHA-256 hash.
 *
 * @example
 * const logins = client.rateLimiter("logins", { max: 5, windowMs: 60_000 });
 * const { allowed, retryAfterMs } = await logins.consume(user);
 */
export interface RateLimiter {
  readonly name: string;
  /**
   * Consumes from the key's allowance if enough remains, in one round trip. Once this client has
   * seen that a key is exhausted, it denies that key with a read instead of a write. Rejects with
   * OVERLOADED if the key has no open window and `maxKeys` other keys already have one.
   */
  consume(key: string, options?: ConsumeOptions): Promise<RateLimitResult>;
  /** Resolves with undefined if the key has no open window. */
  get(key: string, options?: CallOptions): Promise<RateLimitWindow | undefined>;
  /** Refunds up to `amount` of what was consumed in the key's current window, and resolves with that window. */
  refund(key: string, amount?: number, options?: CallOptions): Promise<RateLimitWindow | undefined>;
  /** Replaces the key's window. With a `used` of at least `max`, this blocks the key. Rejects with OVERLOADED like consume(). */
  set(key: string, window: RateLimitWindow, options?: CallOptions): Promise<void>;
  /** Ends the key's window. Resolves with false if it had none. */
  reset(key: string, options?: CallOptions): Promise<boolean>;
  /** Ends all windows, and resolves with their number. */
  resetAll(options?: CallOptions): Promise<number>;
}
