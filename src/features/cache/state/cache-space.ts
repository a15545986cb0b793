/** How much the caches may hold. CacheMachine.evict() enforces it, on each write and as maintenance. */
import type { MvccStore } from "../../../core/kv/state/mvcc-store.ts";
import type { SpaceKind } from "../../../core/kv/unversioned/space-budget.ts";

/** It names no types, because a backup lacks the caches, so no other kind's space may depend on their size. */
export const CACHES: SpaceKind = { name: "caches", types: [], minShare: 1 / 64, isEvictable: true, fixedShare: 0 };

/** Returns the logical bytes that all caches may hold now. They get only what nothing else uses. */
export function cacheCapacityBytes(data: MvccStore): number {
  return Math.max(0, Math.min(data.budget.maxBytes(CACHES), data.unversioned.quotaBytes - data.usedBytes));
}
