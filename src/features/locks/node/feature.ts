/** Finds the locks on a node, without visiting ordinary keys. */
import { mapKey } from "../../../core/bytes.ts";
import { prefixSpan } from "../../../core/key-spans.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import type { ListingQuery } from "../../../core/listings.ts";
import { isNamedAfterLease, stampKeyOf, RC4_STAMP_SUFFIX } from "../../../core/feature-keys.ts";
import { isLockPrefix, type ListedCandidate, type LocksQuery, type ListedLock } from "../commands/lock-listing.ts";
import type { NodeFeature } from "../../../node/feature-hooks.ts";
import { firstRefs, LISTING_LEASE_KEYS_MAX } from "../../../node/listings/coordination-listings.ts";
import { SEEK_COST } from "../../../node/listings/key-listings.ts";
import { ListingPage, ITEM_OVERHEAD_BYTES, SmallestStrings, type ListingContext } from "../../../node/listings/listing-page.ts";
import { ABSENT, type Sliced } from "../../../node/listings/visible-keys.ts";

/** Candidates that are listed for each lock. Further ones are only counted. */
const LISTING_LOCK_CANDIDATES_MAX = 1_000;
/** Bytes of a candidate's value that are listed: its mode and its owner. */
const LISTING_LOCK_VALUE_BYTES_MAX = 288;
/** The cost of passing over a lease without reading its keys, in records. */
const SLOT_COST = 1 / 4;

export const LOCK_NODE: NodeFeature = { listings: { locks: listLocks } };

/** Finds the names through the keys of granted leases, then reads each queue at the listing's revision. */
function* listLocks(state: ListingContext, query: ListingQuery & LocksQuery): Sliced<ListingPage<ListedLock>> {
  const page = new ListingPage<ListedLock>(query.limit);
  const prefixes = query.isExact ? undefined : yield* findLockPrefixes(state, query);
  for (const prefix of prefixes?.sorted ?? [query.start]) {
    const lock = yield* readQueue(state, prefix);
    const bytes = lock.candidates.reduce((sum, { value }) => sum + value.length + 2 * ITEM_OVERHEAD_BYTES, prefix.length);
    if (lock.count > 0 && !page.add(prefix, lock, bytes)) break;
  }
  page.next ??= prefixes?.next;
  return page;
}

function* findLockPrefixes({ keys, leases }: ListingContext, query: ListingQuery): Sliced<SmallestStrings> {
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

function* readQueue({ keys, leases, machine }: ListingContext, prefix: string): Sliced<ListedLock> {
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
  const find = (key: string): RecordRef => Math.max(0, keys.walk(key, `${key}\0`).next());
  const candidates: ListedCandidate[] = [];
  for (const ref of refs) {
    const key = keys.keyOf(ref);
    const lease = table.lease(ref)!;
    const token = table.createRevision(ref);
    const stamp = find(stampKeyOf(key)) || find(key + RC4_STAMP_SUFFIX);
    candidates.push({
      suffix: key.slice(prefix.length),
      lease,
      token,
      value: textOf(ref),
      queuedAtMs: machine.timeOf(token),
      stamp: stamp > 0 && table.createRevision(stamp) > token ? textOf(stamp) : undefined,
      isDraining: leases.isDraining(lease),
    });
    yield 3 * SEEK_COST;
  }
  return { prefix, candidates, count };
}
