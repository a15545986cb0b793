/** How much the caches may hold. CacheMachine enforces it, on each write and as maintenance. */
import type { MvccStore } from "../../../core/kv/state/mvcc-store.ts";
import type { SpaceKind } from "../../../core/kv/unversioned/space-budget.ts";

/** It names no types, because a backup lacks the caches, so no other kind's space may depend on their size. */
export const CACHES: SpaceKind = { name: "caches", types: [], minShare: 1 / 64, isEvictable: true };

/**
 * Returns the logical bytes that all caches may hold now: what nothing else uses, or their minimum. Where that has not been
 * withheld from keys, they have it beyond the quota, because withholding it from the first entry on could make a write fail.
 */
export function cacheCapacityBytes({ budget, unversioned, usedBytes }: MvccStore): number {
  return Math.max(budget.share(CACHES.minShare), Math.min(budget.maxBytes(CACHES), unversioned.quotaBytes - usedBytes));
}

/** Memoizes cacheCapacityBytes(), which every write and every iteration needs, but which only other data can change. */
export class CacheCapacity {
  readonly #data: MvccStore;
  #last = { sequence: -1, quotaBytes: 0, usedBytes: 0, headroomBytes: 0, bytes: 0 };

  constructor(data: MvccStore) {
    this.#data = data;
  }

  get bytes(): number {
    const { budget, unversioned, usedBytes } = this.#data;
    const { sequence, quotaBytes } = unversioned;
    const { headroomBytes } = budget;
    const last = this.#last;
    const hasSameRecords = sequence === last.sequence && quotaBytes === last.quotaBytes;
    if (!hasSameRecords || usedBytes !== last.usedBytes || headroomBytes !== last.headroomBytes)
      this.#last = { sequence, quotaBytes, usedBytes, headroomBytes, bytes: cacheCapacityBytes(this.#data) };
    return this.#last.bytes;
  }
}
