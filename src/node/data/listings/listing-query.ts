/** Validates the query of a listing. */
import { isCount } from "../../../core/count.ts";
import { isKeyBound } from "../../../core/kv/auth/grants.ts";
import { SEARCH_TEXT_BYTES_MAX, LISTING_ITEMS_MAX } from "../../../core/limits.ts";
import type { ListingQuery } from "../../../core/listings.ts";
import { decodeJson } from "../../../host/text.ts";

/** Returns undefined unless the bytes, which may come from any client, are a query that this version knows. */
export function parseListingQuery(bytes: Uint8Array): ListingQuery | undefined {
  const query = decodeJson(bytes) as ListingQuery | undefined;
  if (query === undefined || !isKeyBound(query.start) || (query.end !== undefined && !isKeyBound(query.end))) return undefined;
  if (!isCount(query.revision) || !isCount(query.limit) || query.limit < 1 || query.limit > LISTING_ITEMS_MAX) return undefined;
  return (query.from === undefined || isKeyBound(query.from)) && hasValidFields(query) ? query : undefined;
}

function hasValidFields(query: ListingQuery): boolean {
  const isText = (text: string): boolean => isKeyBound(text) && text !== "" && text.length <= SEARCH_TEXT_BYTES_MAX;
  switch (query.kind) {
    case "children":
      return isCount(query.prefixBytes) && isText(query.delimiter);
    case "search":
      return isCount(query.prefixBytes) && isText(query.text);
    case "reserved":
      return isText(query.suffix);
    case "locks":
    case "leases":
    case "queues":
    case "limiters":
    case "webSessions":
      return true;
    default:
      return false;
  }
}
