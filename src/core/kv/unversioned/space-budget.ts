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
/** Free space is rationed once it is less than this fraction of the total. Replicated. */
const SCARCE_FRACTION = 1 / 3;

/** Returns the 16-bit hash under which a user's records are counted, or 0 for the application. Users may collide. */
export function userHashOf(caller: Caller | undefined): number {
  const principal = principalOf(caller);
  // FNV-1a.
  let hash = 0x811c_9dc5;
  for (let at = 0; at < principal.length; at++) hash = Math.imul(hash ^ principal.charCodeAt(at), 0x0100_0193);
  return principal === "" ? 0 : 1 + ((hash >>> 0) % 0xffff);
}

/**
 * Returns how much of the free space is available. Once less than SCARCE_FRACTION of the total is free, that shrinks with the
 * square of the free space. A flooded prefix takes a fixed fraction of what is available. Without this, n of them would leave
 * exponentially little space for the others. With it, they leave about 1/n.
 */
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

  /** How much the records may still grow before they reach the space that is reserved for keys. It can be negative. */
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

  /** Returns the part of freeBytes() that is available to one prefix of this user (decision 157). */
  availableBytes(fraction: number, types: readonly number[], userHash: number): number {
    const freeBytes = Math.min(ration(this.unusedBytes(fraction, types), this.share(fraction)), this.headroomBytes);
    if (userHash === 0) return freeBytes;
    const usedBytes = types.reduce((sum, type) => sum + this.#store.bytesOfUser(userHash, type), 0);
    const maxBytes = Math.floor((usedBytes + freeBytes) * USER_SHARE);
    return ration(maxBytes - usedBytes, maxBytes);
  }
}
