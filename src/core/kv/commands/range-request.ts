import type { KeyInterval } from "../../bytes.ts";

/** The parameters of a range read: which key-value pairs, in what order, and at which revision. */
export interface RangeRequest {
  readonly interval: KeyInterval;
  /** Maximum number of key-value pairs to return. 0 means no limit. */
  readonly limit: number;
  readonly order: "ascending" | "descending";
  readonly sortBy: "key" | "version" | "createRevision" | "modRevision" | "value";
  readonly keysOnly: boolean;
  readonly countOnly: boolean;
  /** The revision to read at, or undefined for the current revision. */
  readonly revision: number | undefined;
  /** These filters are inclusive and do not affect `count` in the result. */
  readonly minModRevision?: number | undefined;
  readonly maxModRevision?: number | undefined;
  readonly minCreateRevision?: number | undefined;
  readonly maxCreateRevision?: number | undefined;
}

/**
 * Returns whether a page omits key-value pairs that the request asked for. `skipped` is the number
 * of pairs in earlier pages.
 */
export function isPageTruncated(
  { limit }: RangeRequest,
  page: { readonly more: boolean; readonly returned: number },
  skipped = 0,
): boolean {
  return page.more && (limit === 0 || skipped + page.returned < limit);
}
