/**
 * Divides the storage quota, so that no feature can take the space of keys, locks or other features (decision 139). Every
 * member computes the same budgets, from the leader's quota.
 */
import type { UnversionedStore } from "./unversioned-store.ts";

/** Records grow the live data only up to this fraction of the quota, so the rest is always left to keys and locks. Replicated. */
export const RECORDS_QUOTA_SHARE: number = 7 / 8;

export class SpaceBudget {
  readonly #store: UnversionedStore;
  readonly #keys: { readonly liveBytes: number };

  constructor(store: UnversionedStore, keys: { readonly liveBytes: number }) {
    this.#store = store;
    this.#keys = keys;
  }

  /** The bytes that the store may still grow by before only keys may grow it. Negative if it is crowded. */
  get headroomBytes(): number {
    return this.share(RECORDS_QUOTA_SHARE) - this.#keys.liveBytes - this.#store.bytes;
  }

  /** Returns this fraction of the quota, in bytes. */
  share(fraction: number): number {
    return Math.floor(this.#store.quotaBytes * fraction);
  }

  /** Returns what the records of these types leave of their share. It is negative if they exceed it. */
  unusedBytes(fraction: number, types: readonly number[]): number {
    let bytes = this.share(fraction);
    for (const type of types) bytes -= this.#store.bytesOfType(type);
    return bytes;
  }

  /** Like unusedBytes(), but at most the headroom. */
  freeBytes(fraction: number, types: readonly number[]): number {
    return Math.min(this.unusedBytes(fraction, types), this.headroomBytes);
  }
}
