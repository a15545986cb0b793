/** How much the caches may hold. CacheMachine enforces it, on each write and as maintenance. */
import type { RecordContext } from "../../../core/kv/state/feature-machine.ts";
import type { SpaceKind } from "../../../core/kv/unversioned/space-budget.ts";

/** It names no types, because a backup lacks the caches, so no other kind's space may depend on their size. */
export const CACHES: SpaceKind = { name: "caches", types: [], minShare: 1 / 64, isEvictable: true };

type CacheContext = Pick<RecordContext, "data" | "featureLevel">;

/**
 * Returns the logical bytes that all caches may hold now: what nothing else uses, or their minimum. Where that has not been
 * withheld from keys, they have it beyond the quota, because withholding it from the first entry on could make a write fail.
 * Like all records, they leave an eighth of the quota free, which absorbs a burst of other writes until eviction has caught up.
 */
export function cacheCapacityBytes({ data: { budget, unversioned, usedBytes }, featureLevel }: CacheContext): number {
  const allowedBytes = Math.max(budget.maxBytes(CACHES), featureLevel >= 2 ? budget.headroomBytes : 0);
  return Math.max(budget.share(CACHES.minShare), Math.min(allowedBytes, unversioned.quotaBytes - usedBytes));
}

/** Memoizes cacheCapacityBytes(), which every write and every iteration needs, but which only other data can change. */
export class CacheCapacity {
  readonly #context: CacheContext;
  #last = { sequence: -1, quotaBytes: 0, usedBytes: 0, headroomBytes: 0, featureLevel: 0, bytes: 0 };

  constructor(context: CacheContext) {
    this.#context = context;
  }

  get bytes(): number {
    const { data, featureLevel } = this.#context;
    const { budget, unversioned, usedBytes } = data;
    const { sequence, quotaBytes } = unversioned;
    const { headroomBytes } = budget;
    const last = this.#last;
    const hasSameRecords = sequence === last.sequence && quotaBytes === last.quotaBytes && featureLevel === last.featureLevel;
    if (!hasSameRecords || usedBytes !== last.usedBytes || headroomBytes !== last.headroomBytes)
      this.#last = { sequence, quotaBytes, usedBytes, headroomBytes, featureLevel, bytes: cacheCapacityBytes(this.#context) };
    return this.#last.bytes;
  }
}
