/**
 * Decides which entry is evicted next. Each cache orders its own entries by LRU. The cache that loses one is the largest, of the
 * user who holds the most, among the writer's and a sample of the others. So a flood displaces nothing from a user who holds
 * less, nor from a smaller cache of the same user.
 */
import type { RecordContext } from "../../../core/kv/state/feature-machine.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { firstListOf } from "../../../core/kv/unversioned/expiring-entries.ts";
import * as format from "../../../core/kv/unversioned/record-format.ts";
import type { UnversionedStore } from "../../../core/kv/unversioned/unversioned-store.ts";
import { CACHE_ENTRIES, RECENCY, TAG_RECENCY, TYPE_RECENCY } from "./cache-records.ts";

/**
 * The number of caches that one eviction compares, which bounds its work. Among hundreds of small caches, a sample seldom has the
 * large one, which then gives way slowly. Replicated.
 */
const SAMPLED_CACHES = 8;
/** The same, for a write that would otherwise evict itself, and thus fail. Replicated. */
const WIDELY_SAMPLED_CACHES = 64;
/** A cache that has been unused for this long goes first, or an abandoned one would keep its share forever. Replicated. */
const IDLE_MS = 3_600_000;

/** The write that needs space. */
export interface CacheWrite {
  /** The first list of its cache. */
  readonly list: number;
  readonly userHash: number;
}

interface Candidate {
  readonly recency: RecordRef;
  readonly isIdle: boolean;
  readonly userBytes: number;
  readonly cacheBytes: number;
}

export class EvictionOrder {
  readonly #context: RecordContext;
  readonly #store: UnversionedStore;

  constructor(context: RecordContext) {
    this.#context = context;
    this.#store = context.data.evictable;
  }

  /** Returns the record of an entry's position, or 0. */
  find(prefix: Uint8Array, name: Uint8Array): RecordRef {
    return this.#store.find(format.recordKey(prefix, TAG_RECENCY, name));
  }

  /** Moves an entry to the end, even if the cluster's clock has been set back. `list` is the first of its cache. */
  onWritten(prefix: Uint8Array, name: Uint8Array, list: number, userHash: number): void {
    const store = this.#store;
    const rank = Math.max(this.#context.wallMs, this.#lastUseOf(list));
    store.put(format.recordKey(prefix, TAG_RECENCY, name), this.#encode(list + RECENCY, rank, userHash));
  }

  /**
   * Moves an entry to just before the time of its read. The time of the report would let it outlast an invalidation:
   *
   *   1. A reads a page.
   *   2. B invalidates the page by writing a new version of its tag.
   *   3. A reports its read. If the version were now evicted first, the page would be valid again.
   */
  onRead(prefix: Uint8Array, name: Uint8Array, readAtMs: number): void {
    const recency = this.find(prefix, name);
    if (recency === 0) return;
    const { list, rank, userHash } = this.#store.header(recency);
    const newRank = Math.min(readAtMs, this.#context.wallMs) - 1;
    if (newRank > rank) this.#store.replace(recency, this.#encode(list, newRank, userHash));
  }

  /** Returns the position of the entry to evict, or 0 if there is none. */
  next(write?: CacheWrite): RecordRef {
    const own = write && this.#candidateOf(write.list, write);
    const other = this.#sample(SAMPLED_CACHES, write);
    if (own === undefined || (other !== undefined && goesBefore(other, own))) return other?.recency ?? 0;
    if (this.#context.featureLevel < 2 || this.#store.countOf(write!.list + RECENCY) > 1) return own.recency;
    // The cache has only the new entry. That may displace any other, except those of a user who holds less.
    const substitute = this.#sample(WIDELY_SAMPLED_CACHES, write);
    const mayDisplace = substitute !== undefined && (substitute.isIdle || substitute.userBytes >= own.userBytes);
    return mayDisplace ? substitute.recency : own.recency;
  }

  /** Returns the first to be evicted among so many caches, other than the writer's. */
  #sample(count: number, write: CacheWrite | undefined): Candidate | undefined {
    const store = this.#store;
    const caches = store.countOf(CACHE_ENTRIES.timers);
    if (caches === 0) return undefined;
    let victim: Candidate | undefined;
    // Every cache has a timer. All members start at the same pseudorandom one.
    let head = store.seekOffset(CACHE_ENTRIES.timers, -Infinity, (Math.imul(store.sequence, 0x9e37_79b1) >>> 8) % caches);
    for (let left = Math.min(caches, count); left > 0; left--) {
      const { rank, tiebreak: id } = store.header(head);
      const candidate = firstListOf(id) === write?.list ? undefined : this.#candidateOf(firstListOf(id));
      if (candidate !== undefined && (victim === undefined || goesBefore(candidate, victim))) victim = candidate;
      head = store.seek(CACHE_ENTRIES.timers, rank, id + 1) || store.seek(CACHE_ENTRIES.timers);
    }
    return victim;
  }

  #candidateOf(list: number, write?: CacheWrite): Candidate | undefined {
    const store = this.#store;
    const recency = store.seek(list + RECENCY);
    if (recency === 0) return undefined;
    const userHash = write?.userHash ?? store.header(recency).userHash;
    const userBytes = store.bytesOfUser(userHash, CACHE_ENTRIES.entryType) + store.bytesOfUser(userHash, TYPE_RECENCY);
    const cacheBytes = store.bytesOf(list, list + RECENCY);
    return {
      recency,
      isIdle: this.#lastUseOf(list) < this.#context.wallMs - IDLE_MS,
      // Otherwise one old entry of another user would shield a large cache.
      userBytes: Math.max(userBytes, cacheBytes),
      cacheBytes,
    };
  }

  #lastUseOf(list: number): number {
    const last = this.#store.last(list + RECENCY);
    return last === 0 ? 0 : this.#store.header(last).rank;
  }

  #encode(list: number, rank: number, userHash: number): Uint8Array {
    const header = { type: TYPE_RECENCY, flags: 0, userHash, extraBytes: 0, list, rank, tiebreak: this.#store.sequence + 1 };
    return format.beginRecord(header).written();
  }
}

function goesBefore(a: Candidate, b: Candidate): boolean {
  return (Number(a.isIdle) - Number(b.isIdle) || a.userBytes - b.userBytes || a.cacheBytes - b.cacheBytes) > 0;
}
