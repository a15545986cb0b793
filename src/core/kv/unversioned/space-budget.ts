/**
 * Divides the storage quota, so that no feature can take the space of keys, locks or other features (decision 139). Every
 * member computes the same budgets, from the leader's quota.
 */
import type { UnversionedStore } from "./unversioned-store.ts";
import { principalOf, type Caller } from "../auth/caller.ts";

/** Records grow the live data only up to this fraction of the quota, so the rest is always left to keys and locks. Replicated. */
export const RECORDS_QUOTA_SHARE: number = 7 / 8;
/** The part of the space available to a user that all of that user's prefixes may take together. Replicated. */
const USER_SHARE = 3 / 4;
/** Below this fraction of some space, what is left of it is rationed. Replicated. */
const SCARCE_FRACTION = 1 / 3;

/** Returns the number under which a caller's records are counted. Two users have the same one with a probability of 2^-16. */
export function userHashOf(caller: Caller | undefined): number {
  const principal = principalOf(caller);
  // FNV-1a.
  let hash = 0x811c_9dc5;
  for (let at = 0; at < principal.length; at++) hash = Math.imul(hash ^ principal.charCodeAt(at), 0x0100_0193);
  return principal === "" ? 0 : 1 + ((hash >>> 0) % 0xffff);
}

/** If each of n floods takes a fixed part of the result, they leave about 1/n of the space, instead of exponentially little. */
function ration(freeBytes: number, totalBytes: number): number {
  return freeBytes <= 0 ? freeBytes : Math.floor(freeBytes * Math.min(1, freeBytes / (totalBytes * SCARCE_FRACTION)));
}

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

  /** Returns the part of freeBytes() that one prefix may count on, if this user fills it (decision 157). */
  offeredBytes(fraction: number, types: readonly number[], userHash: number): number {
    const freeBytes = Math.min(ration(this.unusedBytes(fraction, types), this.share(fraction)), this.headroomBytes);
    if (userHash === 0) return freeBytes;
    const usedBytes = types.reduce((sum, type) => sum + this.#store.bytesOfUser(userHash, type), 0);
    const maxBytes = Math.floor((usedBytes + freeBytes) * USER_SHARE);
    return ration(maxBytes - usedBytes, maxBytes);
  }
}
