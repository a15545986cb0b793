/**
 * Lists the prefixes of a feature's records. A prefix is visible to a caller that may read it as a key. Records have no history,
 * so the listing's revision does not apply.
 */
import { mapKey, mapKeyToBytes } from "../../core/bytes.ts";
import { prefixSpan } from "../../core/key-spans.ts";
import { splitRecordKey } from "../../core/kv/unversioned/record-format.ts";
import type { ListingQuery } from "../../core/listings.ts";
import { SEEK_COST } from "./key-listings.ts";
import { ITEM_OVERHEAD_BYTES, ListingPage, type ListingContext } from "./listing-page.ts";
import type { Sliced } from "./visible-keys.ts";

/** Visits one record of each prefix. `describe` returns undefined for a prefix that belongs to another feature. */
export function* listPrefixes<Item extends object>(
  { machine, keys }: ListingContext,
  query: ListingQuery,
  describe: (prefix: Uint8Array) => Item | undefined,
  unversioned: ListingContext["machine"]["unversioned"] = machine.unversioned,
): Sliced<ListingPage<unknown>> {
  const page = new ListingPage<unknown>(query.limit);
  for (let position = query.from ?? ""; unversioned.table !== undefined; yield 2 * SEEK_COST) {
    const span = keys.spanAfter(position);
    if (span === undefined) break;
    const start = mapKeyToBytes(span[0] > position ? span[0] : position);
    const ref = unversioned.table.cursor({ start, end: undefined }, "ascending").next();
    if (ref === 0) break;
    const bytes = splitRecordKey(unversioned.key(ref)).prefix;
    const prefix = mapKey(bytes);
    const item = keys.has(prefix) ? describe(bytes) : undefined;
    // The keys of all its records start with the prefix and this byte.
    if (item !== undefined && !page.add(`${prefix}\xff`, { prefix, ...item }, prefix.length + ITEM_OVERHEAD_BYTES)) break;
    position = prefixSpan(`${prefix}\xff`)[1];
  }
  return page;
}
