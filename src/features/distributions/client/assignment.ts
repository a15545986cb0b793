/**
 * Decides what each replica should own. Every replica evaluates this on its own copy of the state,
 * and the quotas stay the same while they act on it, so they agree without a coordinator. Safety
 * does not depend on that agreement: an item is claimed only if it has no owner.
 */
import type { LeaseId } from "../../../client/kv.ts";
import type { DistributionState } from "./distribution-state.ts";

export interface Assignment {
  /** How many items the replica should own. */
  readonly quota: number;
  /** The unowned items that it should claim. */
  readonly claims: readonly string[];
}

export function assign(state: DistributionState, lease: LeaseId): Assignment {
  const { items, shares } = state;
  const leases = new Set(state.replicas.map((replica) => replica.lease!));
  const seated = Array.from(leases, (id) => ({ id, count: state.countItems(id) })).slice(0, shares);
  const base = Math.floor(items.size / shares);
  const remainder = items.size % shares;
  // Each extra item of the remainder stays with a replica that already owns more than the base, so that it does not move. Any
  // others go to vacancies and then to the youngest replicas, so that a replacement inherits them.
  const keepers = seated.filter(({ count }) => count > base).slice(0, remainder);
  const spare = Math.max(0, remainder - keepers.length - (shares - seated.length));
  const takers = seated.filter(({ count }) => count <= base).toReversed();
  const larger = new Set([...keepers, ...takers.slice(0, spare)]);
  let offset = 0;
  for (const replica of seated) {
    const quota = base + Number(larger.has(replica));
    const deficit = Math.max(0, quota - replica.count);
    if (replica.id === lease) {
      const unowned = deficit === 0 ? [] : [...state.unowned].sort();
      return { quota, claims: unowned.slice(offset, offset + deficit) };
    }
    offset += deficit;
  }
  return { quota: 0, claims: [] };
}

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
