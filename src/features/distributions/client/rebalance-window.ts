/**
 * Debounces the number of replicas. The number of shares is clamped between the lowest and the highest
 * replica count seen during the last rebalance delay. A restart therefore leaves it unchanged, whether the old
 * replica leaves before or after the new one joins.
 */
export class RebalanceWindow {
  readonly #rebalanceDelayMs: number;
  /** When each earlier count was last current. */
  readonly #endedAt = new Map<number, number>();
  #count: number | undefined;

  constructor(rebalanceDelayMs: number) {
    this.#rebalanceDelayMs = rebalanceDelayMs;
  }

  /** Records the current replica count. Returns the number of shares to use, and how long until that number may change. */
  observe(count: number, shares: number, now: number): { readonly shares: number; readonly waitMs: number } {
    // What happened before the first observation is unknown, so assume that nothing had changed.
    if (count !== this.#count) this.#endedAt.set(this.#count ?? shares, now);
    this.#count = count;
    for (const [earlier, endedAt] of this.#endedAt) if (endedAt + this.#rebalanceDelayMs <= now) this.#endedAt.delete(earlier);
    const counts = [count, ...this.#endedAt.keys()];
    return {
      shares: Math.min(Math.max(shares, Math.min(...counts)), Math.max(...counts)),
      waitMs: Math.min(...this.#endedAt.values()) + this.#rebalanceDelayMs - now,
    };
  }
}
