/**
 * Divides the storage quota among the kinds of records. Every member computes the same, from the leader's quota.
 *
 * Records leave the last eighth of the quota free for keys. Each kind of record has a minimum, which neither keys nor other kinds
 * can take. Any kind may use what is left, the *pool*. Evictable kinds only borrow it, up to three quarters together, so
 * they shrink as the others grow. Failed jobs may borrow all of that, and the other two kinds share what they leave.
 * From feature level 2, caches may also fill whatever else is unused (features/cache/state/cache-space.ts).
 */
import type { UnversionedStore } from "./unversioned-store.ts";
import { BORROWED_POOL_SHARE } from "../../limits.ts";
import { principalOf, type Caller } from "../auth/caller.ts";

/** Records grow the live data only up to this fraction of the quota, so the rest is always left to keys and locks. Replicated. */
export const RECORDS_QUOTA_SHARE: number = 7 / 8;
/** The part of the pool that an evictable kind may borrow, unless it is evicted last. Replicated. */
const EVICTABLE_POOL_SHARE = 1 / 4;
/** The part of the space available to a user that all of that user's prefixes may take together. Replicated. */
const USER_SHARE = 3 / 4;
/**
 * Free space is rationed once it is less than this fraction of the total. The nth flooded prefix then gets about 1/n^2 of the
 * space instead of 1/2^n. Replicated.
 */
const SCARCE_FRACTION = 1 / 3;
/** A kind's total counts only up to this fraction of the quota there, or rationing would waste much of the pool. Replicated. */
const RATIONED_QUOTA_SHARE = 1 / 8;
/**
 * The indexes of keys take from the pool beyond this fraction of the quota, as they do from a default quota. Otherwise records
 * would see a pool where the leader has only the minimums left. Replicated.
 */
const FREE_INDEX_QUOTA_SHARE = 1 / 4;

interface KeyUsage {
  readonly liveBytes: number;
  readonly indexBytes: number;
}

/** A feature declares these in `FeatureMachine.spaceKinds`. Shares are fractions of the quota. Replicated. */
export interface SpaceKind {
  /** A plural, for the doctor. */
  readonly name: string;
  readonly types: readonly number[];
  readonly minShare: number;
  /** Set if its feature evicts whatever exceeds maxBytes(). */
  readonly isEvictable?: true;
  /** Set for the one kind that loses nothing until the two other evictable ones have shrunk to their minimums. */
  readonly isEvictedLast?: true;
  /** Set if a leader with less memory must not evict it by lowering the quota. */
  readonly survivesTakeover?: true;
}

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
  readonly kinds: SpaceKind[] = [];
  readonly #store: UnversionedStore;
  readonly #keys: KeyUsage;
  /** Set only during fits(). */
  #supposedQuotaBytes: number | undefined;

  constructor(store: UnversionedStore, keys: KeyUsage) {
    this.#store = store;
    this.#keys = keys;
  }

  /** The unused part of all minimums, which the leader withholds from keys. A store that never had a record withholds nothing. */
  get reservedBytes(): number {
    if (this.#store.sequence === 0) return 0;
    return this.#unusedMinimums();
  }

  /** What is left of the whole quota, not counting history. It can be negative. */
  get unusedQuotaBytes(): number {
    return this.#store.quotaBytes - this.#keys.liveBytes - this.#store.bytes;
  }

  /** What the indexes of keys take from the pool. */
  get poolIndexBytes(): number {
    return Math.max(0, this.#keys.indexBytes - this.share(FREE_INDEX_QUOTA_SHARE));
  }

  /** How much the records may still grow before they reach the space that is left to keys. It can be negative. */
  get headroomBytes(): number {
    return this.share(RECORDS_QUOTA_SHARE) - this.#keys.liveBytes - this.poolIndexBytes - this.#store.bytes;
  }

  /** Returns whether the evictable kinds would fit their space under another quota. Only a leader's proposals depend on it. */
  fits(quotaBytes: number, kinds: readonly SpaceKind[] = this.kinds): boolean {
    this.#supposedQuotaBytes = quotaBytes;
    const fits = kinds.every((kind) => !this.hasExcess(kind));
    this.#supposedQuotaBytes = undefined;
    return fits;
  }

  /** Returns whether an evictable kind exceeds maxBytes(). Most calls end at its minimum, which is much cheaper to compute. */
  hasExcess(kind: SpaceKind): boolean {
    const usedBytes = kind.isEvictable ? this.usedBytes(kind) : 0;
    return usedBytes > this.share(kind.minShare) && usedBytes > this.maxBytes(kind);
  }

  /** Returns this fraction of the quota, in bytes. */
  share(fraction: number): number {
    return Math.floor((this.#supposedQuotaBytes ?? this.#store.quotaBytes) * fraction);
  }

  usedBytes({ types }: SpaceKind): number {
    let bytes = 0;
    for (const type of types) bytes += this.#store.bytesOfType(type);
    return bytes;
  }

  /** Returns how much an evictable kind may hold now. */
  maxBytes(kind: SpaceKind): number {
    const poolBytes = Math.max(0, this.headroomBytes - this.#unusedMinimums() + this.#borrowedBytes());
    let bytes = poolBytes * BORROWED_POOL_SHARE;
    if (kind.isEvictedLast) return this.share(kind.minShare) + Math.floor(bytes);
    let rivalBytes = 0;
    for (const other of this.kinds) {
      if (other.isEvictedLast) bytes -= this.#borrowedBy(other);
      else if (other.isEvictable && other !== kind) rivalBytes += this.#borrowedBy(other);
    }
    // Each of the two is entitled to half, and may use what the other does not.
    bytes -= Math.min(rivalBytes, bytes / 2);
    return this.share(kind.minShare) + Math.floor(Math.max(0, Math.min(bytes, poolBytes * EVICTABLE_POOL_SHARE)));
  }

  /** Returns how much a kind can grow without any eviction. It can be negative. */
  spareBytes(kind: SpaceKind, unusedPoolBytes: number = this.headroomBytes - this.#unusedMinimums()): number {
    // Keys that are older than the first record, or a quota that has been lowered, may have taken the minimum.
    return Math.min(this.#unusedMinimum(kind) + Math.max(0, unusedPoolBytes), this.unusedQuotaBytes);
  }

  /** Returns how much a kind that is not evictable may grow. It can be negative. */
  freeBytes(kind: SpaceKind): number {
    // Eviction follows in later entries. A burst that outruns it has to wait, or it would take the others' minimums.
    const unusedPoolBytes = this.headroomBytes - this.#unusedMinimums();
    return this.spareBytes(kind, unusedPoolBytes) + (unusedPoolBytes > 0 ? this.#borrowedBytes() : 0);
  }

  /** Returns the part of freeBytes() that is available to one prefix of this user. */
  availableBytes(kind: SpaceKind, userHash: number): number {
    const freeBytes = this.#rationedBytes(kind);
    if (userHash === 0) return freeBytes;
    const usedBytes = kind.types.reduce((sum, type) => sum + this.#store.bytesOfUser(userHash, type), 0);
    const maxBytes = Math.floor((usedBytes + freeBytes) * USER_SHARE);
    return ration(maxBytes - usedBytes, Math.min(maxBytes, this.share(RATIONED_QUOTA_SHARE)));
  }

  #rationedBytes(kind: SpaceKind): number {
    const usedBytes = this.usedBytes(kind);
    const freeBytes = this.freeBytes(kind);
    return ration(freeBytes, Math.min(usedBytes + freeBytes, this.share(RATIONED_QUOTA_SHARE)));
  }

  #unusedMinimum(kind: SpaceKind): number {
    return Math.max(0, this.share(kind.minShare) - this.usedBytes(kind));
  }

  #unusedMinimums(): number {
    let bytes = 0;
    for (const kind of this.kinds) bytes += this.#unusedMinimum(kind);
    return bytes;
  }

  /** Returns what the evictable kinds hold beyond their minimums. */
  #borrowedBytes(): number {
    let bytes = 0;
    for (const kind of this.kinds) if (kind.isEvictable) bytes += this.#borrowedBy(kind);
    return bytes;
  }

  #borrowedBy(kind: SpaceKind): number {
    return Math.max(0, this.usedBytes(kind) - this.share(kind.minShare));
  }
}
