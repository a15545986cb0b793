/**
 * Emulates the listing of children with ordinary reads, for etcd, which does not know the call.
 * The caller must be able to read the whole range.
 */
import { mapKey, mapKeyToBytes } from "../../core/bytes.ts";
import { AFTER_ALL_KEYS, prefixSpan, type Span } from "../../core/key-spans.ts";
import type { ListingQuery, ListingResult, ChildrenQuery, ListedChild } from "../../core/listings.ts";
import type { CallOptions, KeyRange } from "../kv.ts";
import type { Primitives } from "../primitives.ts";

export function spanToRange([start, end]: Span): KeyRange {
  const first = mapKeyToBytes(start || "\0");
  return end === AFTER_ALL_KEYS ? { start: first } : { start: first, end: mapKeyToBytes(end) };
}

export async function scanChildren(
  client: Primitives,
  query: ListingQuery & ChildrenQuery,
  options: CallOptions,
): Promise<ListingResult<ListedChild>> {
  const { start, end = AFTER_ALL_KEYS, prefixBytes, delimiter, sizes, from = "", limit } = query;
  const items: ListedChild[] = [];
  let { revision } = query;
  for (let position = from > start ? from : start; position < end;) {
    const scan = client.scan(spanToRange([position, end]), { ...options, revision: revision || undefined });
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
