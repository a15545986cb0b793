/**
 * The records of a cache, which are evictable (MvccStore.evictable). Like a session store, it has expiring entries on the
 * cluster's wall clock (unversioned/expiring-entries.ts). By the tag in their key, they are:
 *
 *   o        the cache, without a body
 *   i NAME   an entry. Its list says what it is:
 *              a value      the bytes, whose format is in the flags
 *              a claim      f64 claim, while a loader runs
 *              internal     a taken value, or under STATS_NAME: f64 hits | f64 misses
 *   r NAME   no body: that entry's position in the order of eviction. A read moves it, and so need not copy the value.
 *            Its rank is the time of the last write or reported read.
 */
import { classifyRecord, entryListOf, type ExpiringKind } from "../../../core/kv/unversioned/expiring-entries.ts";
import * as format from "../../../core/kv/unversioned/record-format.ts";
import { CACHE_FORMATS, isCacheKey, type CacheFormat } from "../commands/cache-command.ts";
import { CACHE_KEY_BYTES_MAX, CACHE_VALUE_BYTES_MAX } from "../limits.ts";

export const CACHE_ENTRIES: ExpiringKind = {
  headTag: 0x6f,
  headType: 32,
  entryTag: 0x69,
  entryType: 33,
  timers: format.WALL_TIMERS,
  lists: 3,
};
export const TAG_RECENCY = 0x72;
export const TYPE_RECENCY = 34;

/** A cache's lists, relative to the first. */
export const VALUES = 0;
export const CLAIMS = 1;
export const INTERNAL = 2;
/** Its order of eviction, least recently used first. */
export const RECENCY = 3;

export const STATS_NAME: Uint8Array = Uint8Array.of(0xff);
/** The deadline of an entry without a TTL. Replicated. */
export const NO_DEADLINE = 8e15;

/** What a read finds. */
export interface CacheItem {
  readonly format: CacheFormat | "claim";
  /** On the cluster's clock. */
  readonly readAtMs: number;
  readonly remainingMs: number;
  readonly bytes: Uint8Array;
  /** Takes the place of `bytes`, if they have been decoded. */
  readonly text?: string;
}

/** Returns undefined if the entry has expired. */
export function readCacheItem(header: format.RecordHeader, body: Uint8Array, nowMs: number): CacheItem | undefined {
  const { list, flags, rank: deadline } = header;
  if (deadline <= nowMs) return undefined;
  return {
    format: entryListOf(list) === CLAIMS ? "claim" : CACHE_FORMATS[flags]!,
    readAtMs: nowMs,
    remainingMs: deadline === NO_DEADLINE ? Number.POSITIVE_INFINITY : deadline - nowMs,
    bytes: body,
  };
}

/** Returns whether a snapshot's record belongs to a cache, and is valid. */
export function isCacheRecord(record: format.SnapshotRecord): boolean {
  const { tag, name, header, valueBytes } = record;
  const { type, flags, extraBytes, list, rank } = header;
  const bodyBytes = valueBytes - format.HEADER_BYTES;
  if (name.length > CACHE_KEY_BYTES_MAX || bodyBytes > CACHE_VALUE_BYTES_MAX) return false;
  if (tag === TAG_RECENCY) {
    const isListed = list > format.LISTS_PER_PREFIX && entryListOf(list) === RECENCY;
    return type === TYPE_RECENCY && isListed && Number.isSafeInteger(rank) && extraBytes + bodyBytes === 0;
  }
  const role = classifyRecord(CACHE_ENTRIES, record);
  if (role !== "entry") return role === "head";
  return flags < CACHE_FORMATS.length && rank <= NO_DEADLINE && isCacheKey(name) === (entryListOf(list) !== INTERNAL);
}
