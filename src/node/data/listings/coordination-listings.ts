/** The listings that find locks, leases and the state of recipes, none of which visits ordinary keys. */
import { mapKey } from "../../../core/bytes.ts";
import { prefixSpan } from "../../../core/key-spans.ts";
import type { LeaseTable } from "../../../core/kv/state/lease-table.ts";
import { isLockPrefix, isNamedAfterLease, RESERVED_SEGMENT, STAMP_SUFFIX } from "../../../core/recipe-keys.ts";
import type { ReservedPrefixes } from "../../../core/kv/state/reserved-prefixes.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import type { ListedCandidate, ListingItems, ListingQuery } from "../../../core/listings.ts";
import { SEEK_COST } from "./key-listings.ts";
import { ITEM_OVERHEAD_BYTES, SmallestStrings, ListingPage } from "./listing-page.ts";
import { ABSENT, type Sliced, type VisibleKeys } from "./visible-keys.ts";

/** Keys of one lease that a listing examines. They are read in one slice, because the set may change in between. */
const LISTING_LEASE_KEYS_MAX = 10_000;
/** Keys that are listed for each lease. */
const LISTING_LEASE_KEYS_LISTED = 5;
/** Candidates that are listed for each lock. Further ones are only counted. */
const LISTING_LOCK_CANDIDATES_MAX = 1_000;
/** Bytes of a candidate's value that are listed: its mode and its owner. */
const LISTING_LOCK_VALUE_BYTES_MAX = 288;

export interface CoordinationState {
  readonly keys: VisibleKeys;
  readonly leases: LeaseTable;
  readonly reservedPrefixes: ReservedPrefixes;
  /** Whether the caller may see leases that have no visible key. */
  readonly seesAllLeases: boolean;
  clockMs(): number;
  timeOf(revision: number): number | undefined;
}

/** The cost of passing over a lease without reading its keys, in records. */
const SLOT_COST = 1 / 4;

/** Finds the names through the keys of granted leases, then reads each queue at the listing's revision. */
export function* listLocks(
  state: CoordinationState,
  query: ListingQuery & { readonly kind: "locks" },
): Sliced<ListingPage<ListingItems["locks"]>> {
  const page = new ListingPage<ListingItems["locks"]>(query.limit);
  const prefixes = query.isExact ? undefined : yield* findLockPrefixes(state, query);
  for (const prefix of prefixes?.sorted ?? [query.start]) {
    const lock = yield* readQueue(state, prefix);
    const bytes = lock.candidates.reduce((sum, { value }) => sum + value.length + 2 * ITEM_OVERHEAD_BYTES, prefix.length);
    if (lock.count > 0 && !page.add(prefix, lock, bytes)) break;
  }
  page.next ??= prefixes?.next;
  return page;
}

function* findLockPrefixes({ keys, leases }: CoordinationState, query: ListingQuery): Sliced<SmallestStrings> {
  const prefixes = new SmallestStrings(query);
  for (let slot = 0; slot < leases.slotCount; slot++) {
    const id = leases.isImplicitAt(slot) ? undefined : leases.idAt(slot);
    const refs = id === undefined ? [] : firstRefs(leases, id, LISTING_LEASE_KEYS_MAX);
    for (const ref of refs) {
      const key = keys.keyOf(ref);
      const prefix = key.slice(0, key.lastIndexOf("/") + 1);
      if (prefix !== "" && isNamedAfterLease(key.slice(prefix.length), id) && isLockPrefix(prefix) && keys.has(key))
        prefixes.add(prefix);
    }
    yield SLOT_COST + 2 * refs.length;
  }
  return prefixes;
}

function* readQueue({ keys, leases, timeOf }: CoordinationState, prefix: string): Sliced<ListingItems["locks"]> {
  const { table } = keys;
  const refs: RecordRef[] = [];
  const keepOldest = (): void => {
    refs.sort((a, b) => table.createRevision(a) - table.createRevision(b)).splice(LISTING_LOCK_CANDIDATES_MAX);
  };
  let count = 0;
  const walk = keys.walk(...prefixSpan(prefix));
  for (let ref = walk.next(); ref !== 0; ref = walk.next()) {
    yield 1;
    if (ref === ABSENT) continue;
    const key = keys.keyOf(ref);
    const slashAt = key.indexOf("/", prefix.length);
    if (slashAt >= 0) walk.seek(prefixSpan(key.slice(0, slashAt + 1))[1]);
    else if (isNamedAfterLease(key.slice(prefix.length), table.lease(ref))) {
      count++;
      if (refs.push(ref) === 2 * LISTING_LOCK_CANDIDATES_MAX) keepOldest();
    }
  }
  keepOldest();
  const textOf = (ref: RecordRef): string => mapKey(table.value(ref).subarray(0, LISTING_LOCK_VALUE_BYTES_MAX));
  const candidates: ListedCandidate[] = [];
  for (const ref of refs) {
    const [key, lease, token] = [keys.keyOf(ref), table.lease(ref)!, table.createRevision(ref)];
    const stamp = keys.walk(key + STAMP_SUFFIX, `${key}${STAMP_SUFFIX}\0`).next();
    candidates.push({
      suffix: key.slice(prefix.length),
      lease,
      token,
      value: textOf(ref),
      queuedAtMs: timeOf(token),
      stamp: stamp > 0 && table.createRevision(stamp) > token ? textOf(stamp) : undefined,
      isDraining: leases.isDraining(lease),
    });
    yield 2 * SEEK_COST;
  }
  return { prefix, candidates, count };
}

/** Lists by ID, because slots differ between members, and the next page may come from another one. */
export function* listLeases(state: CoordinationState, query: ListingQuery): Sliced<ListingPage<ListingItems["leases"]>> {
  const ids = new SmallestStrings(query);
  for (let slot = 0; slot < state.leases.slotCount; slot++) {
    yield 1;
    const id = state.leases.idAt(slot);
    if (id !== undefined && ids.accepts(id) && (state.seesAllLeases || (yield* readLease(state, id)) !== undefined)) ids.add(id);
  }
  const page = new ListingPage<ListingItems["leases"]>(query.limit);
  for (const id of ids.sorted) {
    const lease = yield* readLease(state, id);
    if (lease !== undefined && !page.add(id, lease, lease.keys.join("").length)) break;
  }
  page.next ??= ids.next;
  return page;
}

/** Returns undefined if the lease has ended, or the caller may not see it. */
function* readLease(state: CoordinationState, id: string): Sliced<ListingItems["leases"] | undefined> {
  const { keys, leases, seesAllLeases } = state;
  const ttlMs = leases.ttlOf(id);
  if (ttlMs === undefined) return undefined;
  const refs = firstRefs(leases, id, seesAllLeases ? LISTING_LEASE_KEYS_LISTED : LISTING_LEASE_KEYS_MAX);
  const visible = refs.map((ref) => keys.keyOf(ref)).filter((key) => keys.has(key));
  const remainingMs = Math.min(ttlMs, Math.floor(leases.dueOf(id)! - state.clockMs()));
  const keyCount = seesAllLeases ? leases.refs(id).count : visible.length;
  yield 1 + 2 * refs.length;
  if (remainingMs <= 0 || (!seesAllLeases && keyCount === 0)) return undefined;
  return { id, ttlMs, remainingMs, keyCount, keys: visible.slice(0, LISTING_LEASE_KEYS_LISTED).toSorted() };
}

function firstRefs(leases: LeaseTable, id: string, limit: number): RecordRef[] {
  const refs: RecordRef[] = [];
  for (const ref of leases.refs(id).refs) if (refs.push(ref) === limit) break;
  return refs;
}

export function* listReserved(
  { keys, reservedPrefixes }: CoordinationState,
  query: ListingQuery & { readonly kind: "reserved" },
): Sliced<ListingPage<string>> {
  const { suffix, limit } = query;
  const found = new SmallestStrings(query);
  for (const prefix of reservedPrefixes.values()) {
    const walk = keys.walk(...prefixSpan(prefix + suffix));
    let ref = walk.next();
    for (; ref === ABSENT; ref = walk.next()) yield 1;
    if (ref !== 0) found.add(prefix.slice(0, -RESERVED_SEGMENT.length));
    yield SEEK_COST;
  }
  const page = new ListingPage<string>(limit);
  for (const owner of found.sorted) if (!page.add(owner, owner + RESERVED_SEGMENT + suffix, owner.length)) break;
  page.isIncomplete = reservedPrefixes.isIncomplete;
  return page;
}
