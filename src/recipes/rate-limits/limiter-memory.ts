/**
 * State shared by the rate limiters of one client and its namespaces. It outlives the limiter objects, so a limiter can be
 * created per request.
 */
import type { Primitives } from "../../client/client.ts";
import type { RateLimitWindow } from "../../client/rate-limit.ts";
import { RATE_LIMIT_EXHAUSTED_KEYS_MAX, RATE_LIMIT_METRICS_LIMITERS_MAX, RATE_LIMIT_RECHECK_MS } from "../limits.ts";
import type { RecipeHost } from "../scope.ts";

export type LimiterOutcome = "allowed" | "denied" | "overloaded";

interface LimiterTotals extends Record<LimiterOutcome, number> {
  readonly client: Primitives;
}

const memories = new WeakMap<RecipeHost, LimiterMemory>();

export function limiterMemoryOf(host: RecipeHost): LimiterMemory {
  if (!memories.has(host)) memories.set(host, new LimiterMemory());
  return memories.get(host)!;
}

export class LimiterMemory {
  /** For the metrics, by limiter name. */
  readonly totals: Map<string, LimiterTotals> = new Map();
  /**
   * Until when each key is presumed to be exhausted. This only chooses between a read and a write,
   * so an entry that is stale, missing or from another namespace never changes a result.
   */
  readonly #exhaustedUntil = new Map<string, number>();

  count(client: Primitives, name: string, outcome: LimiterOutcome): void {
    if (!this.totals.has(name) && this.totals.size < RATE_LIMIT_METRICS_LIMITERS_MAX)
      this.totals.set(name, { client, allowed: 0, denied: 0, overloaded: 0 });
    const totals = this.totals.get(name);
    if (totals !== undefined) totals[outcome]++;
  }

  isExhausted(key: string, now: number): boolean {
    return now < (this.#exhaustedUntil.get(key) ?? now);
  }

  markExhausted(key: string, { resetAfterMs }: RateLimitWindow, now: number): void {
    if (this.#exhaustedUntil.size >= RATE_LIMIT_EXHAUSTED_KEYS_MAX) this.#exhaustedUntil.clear();
    this.#exhaustedUntil.set(key, now + (resetAfterMs > 1 ? resetAfterMs : RATE_LIMIT_RECHECK_MS));
  }

  /** Returns whether the limiter recently had no capacity for another key. Its name has no slash, so it cannot equal a key. */
  isFull(name: string, now: number): boolean {
    return this.isExhausted(name, now);
  }

  markFull(name: string, now: number): void {
    this.markExhausted(name, { used: 0, resetAfterMs: RATE_LIMIT_RECHECK_MS }, now);
  }

  forget(key: string): void {
    this.#exhaustedUntil.delete(key);
  }
}
