/** Emulates the listing of locks with ordinary reads, for etcd. The caller must be able to read the whole range. */
import type { CallOptions } from "../../../client/common-types.ts";
import { spanToRange } from "../../../client/listings/scanned-listing.ts";
import type { Primitives } from "../../../client/primitives.ts";
import { mapKey } from "../../../core/bytes.ts";
import { AFTER_ALL_KEYS } from "../../../core/key-spans.ts";
import type { ListingQuery, ListingResult } from "../../../core/listings.ts";
import { isNamedAfterLease } from "../../../core/recipe-keys.ts";
import { isLockPrefix, type LocksQuery, type ListedLock, type ListedCandidate } from "../commands/lock-listing.ts";

/** Keys that are scanned for locks if the server cannot find them itself. */
const INSPECT_SCANNED_KEYS_MAX = 100_000;

export async function scanLocks(
  client: Primitives,
  { start, end = AFTER_ALL_KEYS, isExact, from = "", limit }: ListingQuery & LocksQuery,
  options: CallOptions,
): Promise<ListingResult<ListedLock>> {
  const queues = new Map<string, ListedCandidate[]>();
  const scan = client.scan(spanToRange([start, end]), { ...options, limit: INSPECT_SCANNED_KEYS_MAX });
  const { revision } = await scan.ready();
  let scanned = 0;
  for await (const { keyBytes, value, lease, createRevision: token } of scan) {
    scanned++;
    const key = mapKey(keyBytes);
    const prefix = key.slice(0, key.lastIndexOf("/") + 1);
    const suffix = key.slice(prefix.length);
    const isWanted = prefix !== "" && prefix >= from && (isExact ? prefix === start : isLockPrefix(prefix));
    if (!isWanted || !isNamedAfterLease(suffix, lease)) continue;
    if (!queues.has(prefix)) queues.set(prefix, []);
    queues.get(prefix)!.push({ suffix, lease: lease!, token, value: mapKey(value), isDraining: false });
  }
  const items = Array.from(queues, ([prefix, candidates]) => {
    return { prefix, candidates: candidates.toSorted((a, b) => a.token - b.token), count: candidates.length };
  }).toSorted((a, b) => (a.prefix < b.prefix ? -1 : 1));
  const isIncomplete = scanned === INSPECT_SCANNED_KEYS_MAX;
  return { items: items.slice(0, limit), next: items[limit]?.prefix, isIncomplete, revision };
}
