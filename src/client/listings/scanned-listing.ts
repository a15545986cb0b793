/**
 * Answers the listings for children and locks with ordinary reads, for etcd, which does not know the call.
 * The caller must be able to read the whole range.
 */
import { mapKey, mapKeyToBytes } from "../../core/bytes.ts";
import { AFTER_ALL_KEYS, prefixSpan, type Span } from "../../core/key-spans.ts";
import { isLockPrefix, isNamedAfterLease } from "../../core/recipe-keys.ts";
import type { ListedCandidate, ListingItems, ListingQuery, ListingResult } from "../../core/listings.ts";
import type { Primitives } from "../client.ts";
import type { CallOptions, KeyRange } from "../kv.ts";

/** Keys that are scanned for locks if the server cannot find them itself. */
const INSPECT_SCANNED_KEYS_MAX = 100_000;

/** `client` addresses the whole store. Resolves with undefined for the other kinds of listing. */
export async function scanListing(
  client: Primitives,
  query: ListingQuery,
  options: CallOptions,
): Promise<ListingResult | undefined> {
  if (query.kind === "children") return await scanChildren(client, query, options);
  return query.kind === "locks" ? await scanLocks(client, query, options) : undefined;
}

function toRange([start, end]: Span): KeyRange {
  const first = mapKeyToBytes(start || "\0");
  return end === AFTER_ALL_KEYS ? { start: first } : { start: first, end: mapKeyToBytes(end) };
}

async function scanChildren(
  client: Primitives,
  {
    start,
    end = AFTER_ALL_KEYS,
    prefixBytes,
    delimiter,
    sizes,
    from = "",
    limit,
    revision: requested,
  }: ListingQuery & { readonly kind: "children" },
  options: CallOptions,
): Promise<ListingResult<"children">> {
  const items: ListingItems["children"][] = [];
  let revision = requested;
  for (let position = from > start ? from : start; position < end;) {
    const scan = client.scan(toRange([position, end]), { ...options, revision: revision || undefined });
    revision ||= (await scan.ready()).revision;
    position = end;
    for await (const { keyBytes, value } of scan) {
      const key = mapKey(keyBytes);
      const at = key.indexOf(delimiter, prefixBytes);
      const name = at < 0 ? key : key.slice(0, at + delimiter.length);
      if (items.at(-1)?.key !== name) {
        if (items.length === limit) return { items, next: name, isIncomplete: false, revision };
        items.push({ key: name, isDirectory: at >= 0 });
      }
      if (at >= 0 && !sizes) {
        [, position] = prefixSpan(name);
        break;
      }
      const child = items.at(-1)!;
      child.keys = (child.keys ?? 0) + 1;
      child.bytes = (child.bytes ?? 0) + keyBytes.length + value.length;
    }
  }
  return { items, isIncomplete: false, revision };
}

async function scanLocks(
  client: Primitives,
  { start, end = AFTER_ALL_KEYS, isExact, from = "", limit }: ListingQuery & { readonly kind: "locks" },
  options: CallOptions,
): Promise<ListingResult<"locks">> {
  const queues = new Map<string, ListedCandidate[]>();
  const scan = client.scan(toRange([start, end]), { ...options, limit: INSPECT_SCANNED_KEYS_MAX });
  const { revision } = await scan.ready();
  let scanned = 0;
  for await (const { keyBytes, value, lease, createRevision: token } of scan) {
    scanned++;
    const key = mapKey(keyBytes);
    const prefix = key.slice(0, key.lastIndexOf("/") + 1);
    const suffix = key.slice(prefix.length);
    if (
      prefix === "" ||
      prefix < from ||
      !isNamedAfterLease(suffix, lease) ||
      (isExact ? prefix !== start : !isLockPrefix(prefix))
    )
      continue;
    if (!queues.has(prefix)) queues.set(prefix, []);
    queues.get(prefix)!.push({ suffix, lease: lease!, token, value: mapKey(value), isDraining: false });
  }
  const items = Array.from(queues, ([prefix, candidates]) => {
    return { prefix, candidates: candidates.toSorted((a, b) => a.token - b.token), count: candidates.length };
  }).toSorted((a, b) => (a.prefix < b.prefix ? -1 : 1));
  return {
    items: items.slice(0, limit),
    next: items[limit]?.prefix,
    isIncomplete: scanned === INSPECT_SCANNED_KEYS_MAX,
    revision,
  };
}
