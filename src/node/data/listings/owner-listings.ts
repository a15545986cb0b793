/** Lists the job queues, rate limiters and session stores. It reads their current counts, whatever the listing's revision. */
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { prefixSpan } from "../../../core/key-spans.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { countJobs } from "../../../features/queues/state/queue-lookups.ts";
import { splitRecordKey } from "../../../core/kv/unversioned/record-format.ts";
import type { ListingItems, ListingQuery } from "../../../core/listings.ts";
import { SEEK_COST } from "./key-listings.ts";
import { ITEM_OVERHEAD_BYTES, ListingPage } from "./listing-page.ts";
import type { Sliced, VisibleKeys } from "./visible-keys.ts";

export function listQueues(
  machine: KvMachine,
  keys: VisibleKeys,
  query: ListingQuery,
): Sliced<ListingPage<ListingItems["queues"]>> {
  const { store } = machine.queues;
  return listOwners(machine, keys, query, (owner, prefix) => {
    const queue = store.findQueue(owner);
    return queue && { prefix, counts: countJobs(store, queue) };
  });
}

export function listLimiters(
  machine: KvMachine,
  keys: VisibleKeys,
  query: ListingQuery,
): Sliced<ListingPage<ListingItems["limiters"]>> {
  return listOwners(machine, keys, query, (owner, prefix) => {
    const count = machine.unversioned.countOf(machine.limiters.counters.listOf(owner));
    return count === 0 ? undefined : { prefix, keys: count };
  });
}

export function listWebSessionStores(
  machine: KvMachine,
  keys: VisibleKeys,
  query: ListingQuery,
): Sliced<ListingPage<ListingItems["webSessions"]>> {
  return listOwners(machine, keys, query, (owner, prefix) => {
    const usage = machine.webSessions.usageOf(owner);
    return usage.sessions === 0 ? undefined : { prefix, ...usage };
  });
}

/** Visits one record of each owner. `describe` returns undefined for an owner of another kind. */
function* listOwners<Item>(
  { unversioned }: KvMachine,
  keys: VisibleKeys,
  query: ListingQuery,
  describe: (owner: Uint8Array, prefix: string) => Item | undefined,
): Sliced<ListingPage<Item>> {
  const page = new ListingPage<Item>(query.limit);
  for (let position = query.from ?? ""; unversioned.table !== undefined; yield 2 * SEEK_COST) {
    const span = keys.spanAfter(position);
    if (span === undefined) break;
    const start = mapKeyToBytes(span[0] > position ? span[0] : position);
    const ref = unversioned.table.cursor({ start, end: undefined }, "ascending").next();
    if (ref === 0) break;
    const { owner } = splitRecordKey(unversioned.key(ref));
    const prefix = mapKey(owner);
    const item = keys.has(prefix) ? describe(owner, prefix) : undefined;
    // All of an owner's records start with its prefix and this byte.
    if (item !== undefined && !page.add(`${prefix}\xff`, item, prefix.length + ITEM_OVERHEAD_BYTES)) break;
    position = prefixSpan(`${prefix}\xff`)[1];
  }
  return page;
}
