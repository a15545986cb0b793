/**
 * Tracks the number and size of the live keys under each key or byte limit. A prefix limit counts
 * the keys under the prefix, and a user limit counts the keys that the user may write. The tallies
 * derive solely from the data and the auth store, so they are identical on all members and are not
 * stored in snapshots.
 */
import { mapKey, type KeyInterval } from "../../bytes.ts";
import { intervalOfPrefix, type AccountLimit } from "../accounts/account-limits.ts";
import { ROOT, type Accounts } from "../accounts/accounts.ts";
import { intervalOfSpan, joinSpans, type Span } from "../accounts/grants.ts";
import { KeyCover } from "../accounts/key-cover.ts";
import type { LimitExcess } from "../refusals.ts";
import { IntervalIndex } from "../table/interval-index.ts";
import type { RecordRef, Table, TableCursor } from "../table/table.ts";

/** A user with more ranges than this is indexed by a single span that encloses them all. */
const SPANS_MAX = 16;
const ALL_KEYS: readonly KeyCover[] = [new KeyCover([["write", "\0", "\0"]], "write")];

/** A key count, and the total size of those keys and their values. */
export interface Amount {
  keys: number;
  bytes: number;
}

export interface LimitTally extends Amount {
  limit: AccountLimit;
  /** False until the preexisting keys have been counted. */
  isCounted: boolean;
  readonly covers: readonly KeyCover[];
  /** Disjoint spans. If `isExact` is false, they also include keys outside `covers`. */
  readonly spans: readonly Span[];
  readonly isExact: boolean;
}

/** Iterates over the live keys in a set of spans, visiting each key once. */
export class SpanWalk {
  readonly #table: Table;
  readonly #spans: Span[];
  #cursor: TableCursor | undefined = undefined;

  constructor(table: Table, spans: readonly Span[]) {
    this.#table = table;
    this.#spans = joinSpans(spans);
  }

  get isDone(): boolean {
    return this.#cursor === undefined && this.#spans.length === 0;
  }

  /** Returns the next record, or 0 at the end of a span. */
  next(): RecordRef {
    this.#cursor ??= this.#table.cursor(intervalOfSpan(this.#spans.pop()!), "ascending", "live");
    const ref = this.#cursor.next();
    if (ref === 0) this.#cursor = undefined;
    return ref;
  }
}

/** One per state. After an auth store change, call follow(), then count() while `isCounting`. */
export class LimitTallies {
  /** While false, only follow() needs to be called. */
  isActive = false;
  readonly #accounts: Accounts;
  readonly #table: Table;
  /** Keyed by the limit's slot. */
  readonly #tallies = new Map<number, LimitTally>();
  readonly #index = new IntervalIndex<Set<LimitTally>>();
  #walk: SpanWalk | undefined = undefined;

  constructor(accounts: Accounts, table: Table) {
    this.#accounts = accounts;
    this.#table = table;
  }

  get isCounting(): boolean {
    return this.#walk !== undefined;
  }

  /** Returns undefined if the limit covers neither keys nor bytes, or if counting is still in progress. */
  amountOf({ slot }: AccountLimit): Readonly<Amount> | undefined {
    const tally = this.#tallies.get(slot);
    return tally?.isCounted === true ? tally : undefined;
  }

  /** Updates the tallies after an auth store change. All tallies whose key set changed share one scan. */
  follow(): void {
    const { limits } = this.#accounts;
    for (const tally of this.#tallies.values()) {
      const limit = limits.get(tally.limit.of);
      if (limit !== undefined && boundsData(limit) && this.#hasSameKeys(tally)) tally.limit = limit;
      else this.#remove(tally);
    }
    const spans: Span[] = [];
    for (const limit of limits.all()) if (boundsData(limit) && !this.#tallies.has(limit.slot)) spans.push(...this.#add(limit));
    if (spans.length > 0) this.#walk = new SpanWalk(this.#table, spans);
    this.isActive = this.#tallies.size > 0;
  }

  /** Counts up to `budget` keys and returns the remaining budget. */
  count(budget: number): number {
    const walk = this.#walk!;
    const table = this.#table;
    let left = budget;
    for (; left > 0 && !walk.isDone; left--) {
      const ref = walk.next();
      if (ref === 0) continue;
      const found = this.of(table.key(ref));
      for (const tally of found) if (!tally.isCounted) grow(tally, 1, table.keyBytes(ref) + table.valueBytes(ref));
      left -= found.length >>> 3;
    }
    if (!walk.isDone) return 0;
    this.#walk = undefined;
    for (const tally of this.#tallies.values()) tally.isCounted = true;
    return left;
  }

  /** Returns the tallies that count the key. */
  of(key: Uint8Array): LimitTally[] {
    const sets: Set<LimitTally>[] = [];
    this.#index.collect(key, sets);
    const found: LimitTally[] = [];
    for (const set of sets)
      for (const tally of set) if (tally.isExact || tally.covers.some((cover) => cover.has(key))) found.push(tally);
    return found;
  }

  /** Must be called for every put and deletion. The deltas may be negative. */
  note(key: Uint8Array, keys: number, bytes: number): void {
    for (const tally of this.of(key)) grow(tally, keys, bytes);
  }

  #coversOf({ of }: AccountLimit): readonly KeyCover[] {
    if ("prefix" in of) {
      const { end } = intervalOfPrefix(of.prefix);
      return [new KeyCover([["write", of.prefix, end === undefined ? "\0" : mapKey(end)]], "write")];
    }
    const roles = this.#accounts.user(of.user)?.roles ?? [];
    if (roles.includes(ROOT)) return ALL_KEYS;
    return roles.flatMap((name) => this.#accounts.role(name)?.write ?? []).filter(({ size }) => size > 0);
  }

  /** A role gets new covers whenever it changes, so comparing them by identity is enough. */
  #hasSameKeys({ limit, covers }: LimitTally): boolean {
    if ("prefix" in limit.of) return true;
    const present = this.#coversOf(limit);
    return present.length === covers.length && present.every((cover, at) => cover === covers[at]);
  }

  /** Returns the spans that must be counted. */
  #add(limit: AccountLimit): readonly Span[] {
    const covers = this.#coversOf(limit);
    const isExact = covers.reduce((sum, { size }) => sum + size, 0) <= SPANS_MAX;
    const joined = joinSpans(covers.flatMap((cover) => (isExact ? cover.spans() : [cover.hull()])));
    const spans: readonly Span[] = isExact ? joined : [[joined[0]![0], joined.at(-1)![1]]];
    const tally = { limit, covers, spans, isExact, keys: 0, bytes: 0, isCounted: spans.length === 0 };
    this.#tallies.set(limit.slot, tally);
    for (const interval of intervalsOf(tally)) {
      const set = this.#index.get(interval);
      if (set === undefined) this.#index.add(interval, new Set([tally]));
      else set.add(tally);
    }
    return spans;
  }

  #remove(tally: LimitTally): void {
    this.#tallies.delete(tally.limit.slot);
    for (const interval of intervalsOf(tally)) {
      const set = this.#index.get(interval)!;
      set.delete(tally);
      if (set.size === 0) this.#index.remove(interval);
    }
  }
}

/**
 * Returns whether the limit applies to a write by this user. `user` is undefined unless the writer
 * is a user in the auth store.
 */
export function holdsFor({ limit: { of } }: LimitTally, user: string | undefined): boolean {
  return "prefix" in of || of.user === user;
}

/**
 * Returns the limit that this growth would exceed, if any. Usage that does not grow may stay above
 * its limit.
 */
export function excessOf({ limit, keys, bytes }: LimitTally, growth: Readonly<Amount>): LimitExcess | undefined {
  const { keysMax = Infinity, bytesMax = Infinity } = limit.values;
  if (growth.keys > 0 && keys + growth.keys > keysMax) return { code: "keysLimit", used: keys, max: keysMax, of: limit.of };
  if (growth.bytes > 0 && bytes + growth.bytes > bytesMax)
    return { code: "bytesLimit", used: bytes, max: bytesMax, of: limit.of };
  return undefined;
}

export function grow(amount: Amount, keys: number, bytes: number): void {
  amount.keys += keys;
  amount.bytes += bytes;
}

function boundsData({ values }: AccountLimit): boolean {
  return values.keysMax !== undefined || values.bytesMax !== undefined;
}

function intervalsOf({ spans }: LimitTally): KeyInterval[] {
  return spans.map(intervalOfSpan);
}
