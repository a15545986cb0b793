/** Types for caches. See docs/cache.md. */
import type { CallOptions, Page, PageOptions } from "../../client/common-types.ts";

export interface CacheOptions {
  /** The TTL of entries that are written without one. By default they stay until they are evicted. */
  readonly ttlMs?: number | undefined;
}

export interface CacheWriteOptions extends CallOptions {
  /** From 1 ms to ten years, or Infinity. Defaults to the cache's. */
  readonly ttlMs?: number | undefined;
}

export interface CacheSetOptions extends CacheWriteOptions {
  /** Stores the value only if the key has none. This is no lock, because the entry can be evicted. */
  readonly ifAbsent?: boolean | undefined;
}

/** `signal` and `timeoutMs` end only this caller's wait, which has no default timeout. The load continues for the others. */
export interface CacheLoadOptions extends CacheWriteOptions {
  /** How long the loader may run before its callers get TIMEOUT, and another may start. Defaults to 30 seconds. */
  readonly maxLoadMs?: number | undefined;
}

/** Its signal aborts after `maxLoadMs`, or when the client closes. */
export type CacheLoader<T> = (context: { readonly signal: AbortSignal }) => T | PromiseLike<T>;

export interface CacheListOptions extends PageOptions {
  readonly prefix?: string | undefined;
}

export interface CacheEntry<T = unknown> {
  readonly key: string;
  readonly value: T;
  /** Infinity if it does not expire. */
  readonly remainingMs: number;
}

export interface CachePage<T = unknown> extends Page {
  readonly entries: readonly CacheEntry<T>[];
}

/**
 * A cache that all replicas share, and that an engine reads from its own memory. Once a write is acknowledged, no replica returns
 * the older value. Any entry may be evicted at any time, and a restore from a backup starts with none.
 *
 * A value is a string, a Uint8Array or JSON, and is returned as a copy of the same kind. A write rejects with INVALID_ARGUMENT if
 * JSON would change its value, such as a Map or NaN, if the value exceeds 8 MiB, or if the key exceeds 1,024 bytes. It
 * rejects with NO_SPACE, and evicts the older value, if the new one does not fit. Without a quorum, calls reject with
 * TIMEOUT or UNAVAILABLE. Writes require permission to read and write the cache's prefix.
 *
 * An attached process or a `connect()` client reads from copies, which it holds under a lease. It keeps up to 8 MiB of
 * them, of values below 1 MiB, from up to 64 caches and session stores, and frees them after about a minute without
 * reads. A member keeps track of about 100,000 copies. Beyond these limits, a read takes a round trip. Reads of copies
 * count toward the hit rate and the order of eviction, but not toward a user's rate limit or the audit log. Any change
 * to users or roles drops the copies of all `connect()` clients.
 *
 * @example
 * const prices = client.cache<number>("prices", { ttlMs: 60_000 });
 * console.log(await prices.getOrLoad("tea", () => 3));
 * await prices.delete("tea");
 */
export interface Cache<T = unknown> {
  readonly name: string;
  /** Resolves with undefined if there is no entry. It waits for this client's pending writes to the key, such as a clear(). */
  get(key: string, options?: CallOptions): Promise<T | undefined>;
  /** Like get() for each of up to 100,000 keys. The values need not be from the same moment. */
  getMany(keys: readonly string[], options?: CallOptions): Promise<(T | undefined)[]>;
  /**
   * Resolves with the cached value, or else with that of `load`, which runs on one replica at a time. If that replica dies or is
   * cut off for four seconds, another takes over. The result is stored unless it is undefined, or the key has been written or
   * deleted since the load began. Every caller gets it as stored, so a Date becomes a string. Rejects with what `load` throws,
   * and like set(): a result that JSON cannot encode is an INVALID_ARGUMENT for all callers that share it. A result that is too
   * large to cache is still returned, with a warning.
   *
   * A second loader can also start after the key was deleted or evicted. Only one result is stored.
   */
  getOrLoad<Loaded extends T | undefined>(key: string, load: CacheLoader<Loaded>): Promise<T | Loaded>;
  getOrLoad<Loaded extends T | undefined>(key: string, options: CacheLoadOptions, load: CacheLoader<Loaded>): Promise<T | Loaded>;
  /** Replaces the value and its TTL. Resolves with false if `ifAbsent` has prevented that. */
  set(key: string, value: T, options?: CacheSetOptions): Promise<boolean>;
  /** Resolves with whether there was an entry. */
  delete(key: string, options?: CallOptions): Promise<boolean>;
  /** Deletes an entry, and resolves with its value. Of concurrent callers, at most one gets it. */
  getAndDelete(key: string, options?: CallOptions): Promise<T | undefined>;
  /**
   * Adds an integer, by default 1, and resolves with the sum. A missing entry counts as 0, and only then does `ttlMs` apply.
   * Rejects with INVALID_VALUE unless the value and the sum are safe integers.
   */
  increment(key: string, by?: number, options?: CacheWriteOptions): Promise<number>;
  /** Resolves with the remaining milliseconds, Infinity if the entry does not expire, or undefined if there is none. */
  getTtl(key: string, options?: CallOptions): Promise<number | undefined>;
  /** Makes an entry expire in `ttlMs`, or never if that is Infinity. Resolves with whether there is one. */
  setTtl(key: string, ttlMs: number, options?: CallOptions): Promise<boolean>;
  /** Lists entries in the order of their keys' bytes. A page has at most `limit` of them, by default 100 and at most 1,000. */
  list(options?: CacheListOptions): Promise<CachePage<T>>;
  /** Deletes the entries whose keys start with `prefix`, in steps of 500 that share one timeout. Resolves with their number. */
  deletePrefix(prefix: string, options?: CallOptions): Promise<number>;
  /** Like deletePrefix(), for all entries. */
  clear(options?: CallOptions): Promise<number>;
}
