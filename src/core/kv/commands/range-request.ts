import type { KeyInterval } from "../../bytes.ts";

/** Says which key-values a read wants, in which order, and as of which revision. */
export interface RangeRequest {
  readonly interval: KeyInterval;
  /** The largest number of key-values to return. 0 means no limit. */
  readonly limit: number;
  readonly order: "ascending" | "descending";
  readonly sortBy: "key" | "version" | "createRevision" | "modRevision" | "value";
  readonly keysOnly: boolean;
  readonly countOnly: boolean;
  /** The revision to read. undefined means the present one. */
  readonly revision: number | undefined;
  /** These bounds are inclusive. They do not change `count` in the result. */
  readonly minModRevision?: number | undefined;
  readonly maxModRevision?: number | undefined;
  readonly minCreateRevision?: number | undefined;
  readonly maxCreateRevision?: number | undefined;
}

/**
 * Tells whether a page leaves out key-values that the request wants. `skipped` is the number of
 * key-values in the pages before it.
 */
export function isCut(
  { limit }: RangeRequest,
  page: { readonly more: boolean; readonly returned: number },
  skipped = 0,
): boolean {
  return page.more && (limit === 0 || skipped + page.returned < limit);
}
