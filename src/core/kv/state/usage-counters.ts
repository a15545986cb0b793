/**
 * Tracks the number and size of the live keys and unversioned records under each key or byte limit. A prefix limit counts
 * the keys under the prefix, and a user limit counts the keys that the user may write. The counters
 * derive solely from the data and the auth store, so they are identical on all members and are not
 * stored in snapshots.
 */
import { mapKey, type KeyInterval } from "../../bytes.ts";
import { prefixInterval, type UsageLimit } from "../auth/usage-limits.ts";
import { ROOT, type AuthStore } from "../auth/auth-store.ts";
import { spanToInterval, mergeSpans } from "../auth/grants.ts";
import type { Span } from "../../key-spans.ts";
import { KeyRangeSet } from "../auth/key-range-set.ts";
import type { LimitExcess } from "../rejections.ts";
import { IntervalIndex } from "../table/interval-index.ts";
import type { RecordRef, Table, TableCursor } from "../table/table.ts";

/**
 * A user with more writable ranges than this is indexed by a single span that encloses them all,
 * which bounds the size of the interval index.
 */
const USAGE_COUNTER_SPANS_MAX = 16;
const ALL_KEYS: readonly KeyRangeSet[] = [new KeyRangeSet([["write", "\0", "\0"]], "write")];

/** A key count, and the total size of those keys and their values. */
export interface StorageUsage {
  keys: number;
  bytes: number;
}

export interface UsageCounter extends StorageUsage {
  limit: UsageLimit;
  /** False until the preexisting keys have been counted. */
  isCounted: boolean;
  readonly covers: readonly KeyRangeSet[];
  /** Disjoint spans. If `isExact` is false, they also include keys outside `covers`. */
  readonly spans: readonly Span[];
  readonly isExact: boolean;
}

/** Iterates over the live keys in a set of spans, visiting each key once. */
export class SpanIterator {
  readonly table: Table;
  readonly #spans: Span[];
  #cursor: TableCursor | undefined = undefined;

  constructor(table: Table, spans: readonly Span[]) {
    this.table = table;
    this.#spans = mergeSpans(spans);
  }

  get isDone(): boolean {
    return this.#cursor === undefined && this.#spans.length === 0;
  }

  /** Returns the next record, or 0 at the end of a span. */
  next(): RecordRef {
    this.#cursor ??= this.table.cursor(spanToInterval(this.#spans.pop()!), "ascending");
    const ref = this.#cursor.next();
    if (ref === 0) this.#cursor = undefined;
    return ref;
  }
}

/** One per state. After an auth store change, call sync(), then count() while `isCounting`. */
export class UsageCounters {
  /** While false, only sync() needs to be called. */
  isActive = false;
  readonly #authStore: AuthStore;
  readonly #getTables: () => readonly (Table | undefined)[];
  /** Keyed by the limit's slot. */
  readonly #counters = new Map<number, UsageCounter>();
  readonly #index = new IntervalIndex<Set<UsageCounter>>();
  /** One for each table that is still being counted. */
  #iterators: SpanIterator[] = [];

  constructor(authStore: AuthStore, getTables: () => readonly (Table | undefined)[]) {
    this.#authStore = authStore;
    this.#getTables = getTables;
  }

  get isCounting(): boolean {
    return this.#iterators.length > 0;
  }

  /** Returns undefined if the limit covers neither keys nor bytes, or if counting is still in progress. */
  usageOf({ slot }: UsageLimit): Readonly<StorageUsage> | undefined {
    const counter = this.#counters.get(slot);
    return counter?.isCounted === true ? counter : undefined;
  }

  /** Updates the counters after an auth store change. All counters whose key set changed share one scan. */
  sync(): void {
    const { limits } = this.#authStore;
    for (const counter of this.#counters.values()) {
      const limit = limits.get(counter.limit.of);
      if (limit !== undefined && limitsStorage(limit) && this.#hasSameKeys(counter)) counter.limit = limit;
      else this.#remove(counter);
    }
    const spans: Span[] = [];
    for (const limit of limits.all())
      if (limitsStorage(limit) && !this.#counters.has(limit.slot)) spans.push(...this.#add(limit));
    if (spans.length > 0) this.#iterators = this.#getTables().flatMap((table) => (table ? [new SpanIterator(table, spans)] : []));
    this.isActive = this.#counters.size > 0;
  }

  /** Counts up to `budget` keys and returns the remaining budget. */
  count(budget: number): number {
    const iterator = this.#iterators.at(-1)!;
    const { table } = iterator;
    let remaining = budget;
    for (; remaining > 0 && !iterator.isDone; remaining--) {
      const ref = iterator.next();
      if (ref === 0) continue;
      const matches = this.forKey(table.key(ref));
      for (const counter of matches) if (!counter.isCounted) addUsage(counter, 1, table.keyBytes(ref) + table.valueBytes(ref));
      remaining -= matches.length >>> 3;
    }
    if (!iterator.isDone) return 0;
    this.#iterators.pop();
    if (!this.isCounting) for (const counter of this.#counters.values()) counter.isCounted = true;
    return remaining;
  }

  forKey(key: Uint8Array): UsageCounter[] {
    const sets: Set<UsageCounter>[] = [];
    this.#index.collect(key, sets);
    const matches: UsageCounter[] = [];
    for (const set of sets)
      for (const counter of set) if (counter.isExact || counter.covers.some((cover) => cover.has(key))) matches.push(counter);
    return matches;
  }

  /** Must be called for every put and deletion. The deltas may be negative. */
  record(key: Uint8Array, keys: number, bytes: number): void {
    for (const counter of this.forKey(key)) addUsage(counter, keys, bytes);
  }

  #getKeySets({ of }: UsageLimit): readonly KeyRangeSet[] {
    if ("prefix" in of) {
      const { end } = prefixInterval(of.prefix);
      return [new KeyRangeSet([["write", of.prefix, end === undefined ? "\0" : mapKey(end)]], "write")];
    }
    const roles = this.#authStore.user(of.user)?.roles ?? [];
    if (roles.includes(ROOT)) return ALL_KEYS;
    return roles.flatMap((name) => this.#authStore.role(name)?.write ?? []).filter(({ size }) => size > 0);
  }

  /** A role gets new key sets whenever it changes, so comparing them by identity is enough. */
  #hasSameKeys({ limit, covers }: UsageCounter): boolean {
    if ("prefix" in limit.of) return true;
    const current = this.#getKeySets(limit);
    return current.length === covers.length && current.every((cover, at) => cover === covers[at]);
  }

  /** Returns the spans that must be counted. */
  #add(limit: UsageLimit): readonly Span[] {
    const covers = this.#getKeySets(limit);
    const isExact = covers.reduce((sum, { size }) => sum + size, 0) <= USAGE_COUNTER_SPANS_MAX;
    const merged = mergeSpans(covers.flatMap((cover) => (isExact ? cover.spans() : [cover.hull()])));
    const spans: readonly Span[] = isExact ? merged : [[merged[0]![0], merged.at(-1)![1]]];
    const counter = { limit, covers, spans, isExact, keys: 0, bytes: 0, isCounted: spans.length === 0 };
    this.#counters.set(limit.slot, counter);
    for (const interval of intervalsOf(counter)) {
      const set = this.#index.get(interval);
      if (set === undefined) this.#index.add(interval, new Set([counter]));
      else set.add(counter);
    }
    return spans;
  }

  #remove(counter: UsageCounter): void {
    this.#counters.delete(counter.limit.slot);
    for (const interval of intervalsOf(counter)) {
      const set = this.#index.get(interval)!;
      set.delete(counter);
      if (set.size === 0) this.#index.remove(interval);
    }
  }
}

/**
 * Returns whether the limit applies to a write by this user. `user` is undefined unless the writer
 * is a user in the auth store.
 */
export function limitAppliesTo({ limit: { of } }: UsageCounter, user: string | undefined): boolean {
  return "prefix" in of || of.user === user;
}

/**
 * Returns the limit that this growth would exceed, if any. Usage that does not grow may stay above
 * its limit.
 */
export function findLimitExcess({ limit, keys, bytes }: UsageCounter, growth: Readonly<StorageUsage>): LimitExcess | undefined {
  const { maxKeys = Infinity, maxBytes = Infinity } = limit.values;
  if (growth.keys > 0 && keys + growth.keys > maxKeys) return { code: "keysLimit", used: keys, max: maxKeys, of: limit.of };
  if (growth.bytes > 0 && bytes + growth.bytes > maxBytes)
    return { code: "bytesLimit", used: bytes, max: maxBytes, of: limit.of };
  return undefined;
}

export function addUsage(usage: StorageUsage, keys: number, bytes: number): void {
  usage.keys += keys;
  usage.bytes += bytes;
}

function limitsStorage({ values }: UsageLimit): boolean {
  return values.maxKeys !== undefined || values.maxBytes !== undefined;
}

function intervalsOf({ spans }: UsageCounter): KeyInterval[] {
  return spans.map(spanToInterval);
}
