/** The hit counter behind all rate-limit stores. Their libraries expect a hit count and enforce the limit themselves. */
import type { Client } from "../client/client.ts";
import type { CallOptions } from "../client/kv.ts";
import type { RateLimiter, RateLimitWindow } from "../client/rate-limit.ts";
import { checkOptions, checkTimeout } from "../client/validation.ts";
import { RATE_LIMIT_AMOUNT_MAX, RATE_LIMIT_WINDOW_MS_MAX } from "../recipes/limits.ts";
import { checkClient } from "./client-argument.ts";

export interface RateLimitStoreOptions {
  /** The name of the underlying rate limiter. Stores with the same name share their counters. Defaults to the library's name. */
  readonly name?: string | undefined;
  /** Maximum number of keys with an open window. See RateLimiterOptions. */
  readonly maxKeys?: number | undefined;
  /** Timeout of each call. Defaults to the client's. */
  readonly timeoutMs?: number | undefined;
}

interface Hit {
  readonly windowMs: number;
  /** The highest count that the library needs to observe. Further hits are not written. */
  readonly maxHits: number;
  readonly cost?: number;
}

const STORE_OPTIONS: ReadonlySet<string> = new Set(["name", "maxKeys", "timeoutMs"]);

/** The libraries accept fractions and Infinity where a limiter takes integers. */
const toAmount = (amount: number): number => Math.min(Math.max(0, Math.floor(amount)), RATE_LIMIT_AMOUNT_MAX);
const toDuration = (ms: number): number => Math.min(Math.max(1, Math.ceil(ms)), RATE_LIMIT_WINDOW_MS_MAX);

export class HitCounter {
  readonly name: string;
  readonly #limiter: RateLimiter;
  readonly #call: CallOptions;

  constructor(client: Client, library: string, options: RateLimitStoreOptions = {}) {
    checkClient(client);
    checkOptions(options, STORE_OPTIONS, "options");
    const { name = library, maxKeys, timeoutMs } = options;
    checkTimeout(timeoutMs);
    this.name = name;
    // `max` and `windowMs` are placeholders, because each hit overrides them.
    this.#limiter = client.rateLimiter(name, { max: 0, windowMs: 1, maxKeys });
    this.#call = { timeoutMs };
  }

  /** `used` includes this hit, even if it was not written. */
  async hit(key: string, { windowMs, maxHits, cost = 1 }: Hit): Promise<RateLimitWindow & { readonly isWritten: boolean }> {
    const options = { ...this.#call, cost, max: toAmount(maxHits), windowMs: toDuration(windowMs) };
    const { allowed, used, resetAfterMs } = await this.#limiter.consume(key, options);
    return { used: allowed ? used : used + cost, resetAfterMs, isWritten: allowed };
  }

  get(key: string): Promise<RateLimitWindow | undefined> {
    return this.#limiter.get(key, this.#call);
  }

  refund(key: string, amount = 1): Promise<RateLimitWindow | undefined> {
    return this.#limiter.refund(key, amount, this.#call);
  }

  async set(key: string, used: number, durationMs: number): Promise<RateLimitWindow> {
    const window = { used: toAmount(used), resetAfterMs: toDuration(durationMs) };
    await this.#limiter.set(key, window, this.#call);
    return window;
  }

  reset(key: string): Promise<boolean> {
    return this.#limiter.reset(key, this.#call);
  }

  resetAll(): Promise<number> {
    return this.#limiter.resetAll(this.#call);
  }
}
