/** The listings that find locks, leases and the state of recipes, none of which visits ordinary keys. */
import { mapKey } from "../../../core/bytes.ts";
import { prefixSpan } from "../../../core/key-spans.ts";
import type { LeaseTable } from "../../../core/kv/state/lease-table.ts";
import { isLockPrefix, isNamedAfterLease, STAMP_SUFFIX } from "../../../core/recipe-keys.ts";
import type { ReservedPrefixes } from "../../../core/kv/state/reserved-prefixes.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import type { ListedCandidate, ListingItems, ListingQuery } from "../../../core/listings.ts";
import {
  LISTING_LEASE_KEYS_LISTED,
  LISTING_LEASE_KEYS_MAX,
  LISTING_LOCK_CANDIDATES_MAX,
  LISTING_LOCK_VALUE_BYTES_MAX,
} from "../../limits.ts";
import { SEEK_COST } from "./key-listings.ts";
import { ITEM_OVERHEAD_BYTES, SmallestStrings, ListingPage } from "./listing-page.ts";
import { ABSENT, type Sliced, type VisibleKeys } from "./visible-keys.ts";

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
  { start, limit, isExact }: ListingQuery & { readonly kind: "locks" },
): Sliced<ListingPage<ListingItems["locks"]>> {
  const page = new ListingPage<ListingItems["locks"]>(limit);
  const prefixes = isExact ? [start] : yield* findLockPrefixes(state, limit);
  for (const prefix of prefixes) {
    const lock = yield* readQueue(state, prefix);
    const bytes = lock.candidates.reduce((sum, { value }) => sum + value.length + 2 * ITEM_OVERHEAD_BYTES, prefix.length);
    if (lock.count > 0 && !page.add(lock, bytes)) break;
  }
  page.more ||= prefixes.length > limit;
  return page;
}

function* findLockPrefixes({ keys, leases }: CoordinationState, limit: number): Sliced<readonly string[]> {
  const prefixes = new SmallestStrings(limit);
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
  return prefixes.sorted;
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

export function* listLeases(state: CoordinationState, { limit }: ListingQuery): Sliced<ListingPage<ListingItems["leases"]>> {
  const { keys, leases, seesAllLeases } = state;
  const page = new ListingPage<ListingItems["leases"]>(limit);
  for (let slot = 0; slot < leases.slotCount; slot++) {
    yield SLOT_COST;
    const id = leases.idAt(slot);
    if (id === undefined) continue;
    const refs = firstRefs(leases, id, seesAllLeases ? LISTING_LEASE_KEYS_LISTED : LISTING_LEASE_KEYS_MAX);
    const visible = refs.map((ref) => keys.keyOf(ref)).filter((key) => keys.has(key));
    const remainingMs = Math.floor(leases.dueOf(id)! - state.clockMs());
    if (remainingMs > 0 && (seesAllLeases || visible.length > 0)) {
      const keyCount = seesAllLeases ? leases.refs(id).count : visible.length;
      const listed = visible.slice(0, LISTING_LEASE_KEYS_LISTED).toSorted();
      const ttlMs = leases.ttlOf(id)!;
      const lease = { id, ttlMs, remainingMs: Math.min(ttlMs, remainingMs), keyCount, keys: listed };
      if (!page.add(lease, listed.join("").length)) break;
    }
    yield 2 * refs.length;
  }
  return page;
}

function firstRefs(leases: LeaseTable, id: string, limit: number): RecordRef[] {
  const refs: RecordRef[] = [];
  for (const ref of leases.refs(id).refs) if (refs.push(ref) === limit) break;
  return refs;
}

export function* listReserved(
  { keys, reservedPrefixes }: CoordinationState,
  { suffix, limit }: ListingQuery & { readonly kind: "reserved" },
): Sliced<ListingPage<string>> {
  const found = new SmallestStrings(limit);
  for (const prefix of reservedPrefixes.values()) {
    const walk = keys.walk(...prefixSpan(prefix + suffix));
    let ref = walk.next();
    for (; ref === ABSENT; ref = walk.next()) yield 1;
    if (ref !== 0) found.add(prefix + suffix);
    yield SEEK_COST;
  }
  const page = new ListingPage<string>(limit);
  for (const prefix of found.sorted) if (!page.add(prefix, prefix.length)) break;
  page.more ||= reservedPrefixes.isIncomplete;
  return page;
}
