/** Lists the job queues. It visits one record of each, and reads their current counts, whatever the listing's revision. */
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { prefixSpan } from "../../../core/key-spans.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { countJobs } from "../../../core/kv/queues/queue-lookups.ts";
import { splitRecordKey } from "../../../core/kv/unversioned/record-format.ts";
import type { ListingItems, ListingQuery } from "../../../core/listings.ts";
import { SEEK_COST } from "./key-listings.ts";
import { ITEM_OVERHEAD_BYTES, ListingPage } from "./listing-page.ts";
import type { Sliced, VisibleKeys } from "./visible-keys.ts";

export function* listQueues(
  { unversioned, queues: { store } }: KvMachine,
  keys: VisibleKeys,
  query: ListingQuery,
): Sliced<ListingPage<ListingItems["queues"]>> {
  const page = new ListingPage<ListingItems["queues"]>(query.limit);
  for (let position = query.from ?? ""; unversioned.table !== undefined; yield 2 * SEEK_COST) {
    const span = keys.spanAfter(position);
    if (span === undefined) break;
    const start = mapKeyToBytes(span[0] > position ? span[0] : position);
    const ref = unversioned.table.cursor({ start, end: undefined }, "ascending").next();
    if (ref === 0) break;
    const { owner } = splitRecordKey(unversioned.key(ref));
    const prefix = mapKey(owner);
    const queue = keys.has(prefix) ? store.findQueue(owner) : undefined;
    const item = queue && { prefix, counts: countJobs(store, queue) };
    // All of an owner's records start with its prefix and this byte.
    if (item !== undefined && !page.add(`${prefix}\xff`, item, prefix.length + ITEM_OVERHEAD_BYTES)) break;
    position = prefixSpan(`${prefix}\xff`)[1];
  }
  return page;
}
