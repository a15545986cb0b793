/**
 * The listings that find leases and the state of features, neither of which visits ordinary keys.
 *
 * Tasks are found through a derived index. They could not write a registry key, because a task's permission covers only its
 * prefix.
 */
import type { LeaseTable } from "../../core/kv/state/lease-table.ts";
import { RC4_RUN_LOG_SUFFIX, RUN_LOG_SUFFIX } from "../../core/feature-keys.ts";
import type { RecordRef } from "../../core/kv/table/table.ts";
import type { ListingQuery, ListedLease } from "../../core/listings.ts";
import { SEEK_COST } from "./key-listings.ts";
import { SmallestStrings, ListingPage, type ListingContext } from "./listing-page.ts";
import type { Sliced } from "./visible-keys.ts";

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

/** Lists the keys of tasks' run logs. A task's position is its name and a slash, as in the listing of locks. */
export function* listRunLogs({ keys, machine }: ListingContext, query: ListingQuery): Sliced<ListingPage<string>> {
  const { runLogs } = machine.data;
  const positions = new SmallestStrings(query);
  for (const key of runLogs.values()) {
    const suffix = key.endsWith(RUN_LOG_SUFFIX) ? RUN_LOG_SUFFIX : RC4_RUN_LOG_SUFFIX;
    if (keys.walk(key, `${key}\0`).next() > 0) positions.add(`${key.slice(0, -suffix.length)}/`);
    yield SEEK_COST;
  }
  const page = new ListingPage<string>(query.limit);
  for (const position of positions.sorted)
    if (!page.add(position, position.slice(0, -1) + RUN_LOG_SUFFIX, position.length)) break;
  page.isIncomplete = runLogs.isIncomplete;
  return page;
}
