/** The listings that find leases and the state of features, neither of which visits ordinary keys. */
import { prefixSpan } from "../../core/key-spans.ts";
import type { LeaseTable } from "../../core/kv/state/lease-table.ts";
import { RESERVED_SEGMENT } from "../../core/feature-keys.ts";
import type { RecordRef } from "../../core/kv/table/table.ts";
import type { ListingQuery, ListedLease, ReservedQuery } from "../../core/listings.ts";
import { SEEK_COST } from "./key-listings.ts";
import { SmallestStrings, ListingPage, type ListingContext } from "./listing-page.ts";
import { ABSENT, type Sliced } from "./visible-keys.ts";

/** Keys of one lease that a listing examines. They are read in one slice, because the set may change in between. */
export const LISTING_LEASE_KEYS_MAX = 10_000;
/** Keys that are listed for each lease. */
const LISTING_LEASE_KEYS_LISTED = 5;

/** Lists by ID, because slots differ between members, and the next page may come from another one. */
export function* listLeases(state: ListingContext, query: ListingQuery): Sliced<ListingPage<ListedLease>> {
  const ids = new SmallestStrings(query);
  for (let slot = 0; slot < state.leases.slotCount; slot++) {
    yield 1;
    const id = state.leases.idAt(slot);
    if (id !== undefined && ids.accepts(id) && (state.seesAllLeases || (yield* readLease(state, id)) !== undefined)) ids.add(id);
  }
  const page = new ListingPage<ListedLease>(query.limit);
  for (const id of ids.sorted) {
    const lease = yield* readLease(state, id);
    if (lease !== undefined && !page.add(id, lease, lease.keys.join("").length)) break;
  }
  page.next ??= ids.next;
  return page;
}

/** Returns undefined if the lease has ended, or the caller may not see it. */
function* readLease(state: ListingContext, id: string): Sliced<ListedLease | undefined> {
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

export function firstRefs(leases: LeaseTable, id: string, limit: number): RecordRef[] {
  const refs: RecordRef[] = [];
  for (const ref of leases.refs(id).refs) if (refs.push(ref) === limit) break;
  return refs;
}

export function* listReserved(
  { keys, machine }: ListingContext,
  query: ListingQuery & ReservedQuery,
): Sliced<ListingPage<string>> {
  const { suffix, limit } = query;
  const { reservedPrefixes } = machine.data;
  const found = new SmallestStrings(query);
  for (const prefix of reservedPrefixes.values()) {
    const walk = keys.walk(...prefixSpan(prefix + suffix));
    let ref = walk.next();
    for (; ref === ABSENT; ref = walk.next()) yield 1;
    if (ref !== 0) found.add(prefix.slice(0, -RESERVED_SEGMENT.length));
    yield SEEK_COST;
  }
  const page = new ListingPage<string>(limit);
  for (const start of found.sorted) if (!page.add(start, start + RESERVED_SEGMENT + suffix, start.length)) break;
  page.isIncomplete = reservedPrefixes.isIncomplete;
  return page;
}
