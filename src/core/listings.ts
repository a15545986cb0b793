/**
 * The queries and results of the "listing" call, which backs `client.inspect`. Both are JSON on every transport, and
 * keys in them are strings with one character per byte (mapKey).
 */

export interface ListingQuery {
  readonly kind: string;
  /** Only keys from here on are considered, up to `end` if it is set. */
  readonly start: string;
  readonly end?: string | undefined;
  /** The `next` of the previous page. It only skips items, and never widens the bounds. */
  readonly from?: string | undefined;
  readonly limit: number;
  /** 0 for the current one. */
  readonly revision: number;
}

export interface ChildrenQuery {
  readonly kind: "children";
  readonly prefixBytes: number;
  readonly delimiter: string;
  readonly sizes: boolean;
}

export interface SearchQuery {
  readonly kind: "search";
  readonly text: string;
  /** The length of a namespace's prefix, which is not searched. */
  readonly prefixBytes: number;
  readonly inKeys: boolean;
  readonly inValues: boolean;
  readonly ignoreCase: boolean;
}

export interface ListedChild {
  readonly key: string;
  readonly isDirectory: boolean;
  keys?: number;
  bytes?: number;
}

export interface ListedMatch {
  readonly key: string;
  readonly modRevision: number;
  readonly bytes: number;
  readonly excerpt?: string | undefined;
}

export interface ListedLease {
  readonly id: string;
  readonly ttlMs: number;
  readonly remainingMs: number;
  readonly keyCount: number;
  readonly keys: readonly string[];
}

export interface ListingResult<Item> {
  readonly items: readonly Item[];
  /**
   * The position of the next page, if there is one. An item's position is its key, its lease ID, the prefix of its lock,
   * or what precedes its reserved segment. A task's lock and run log therefore have the same position.
   */
  readonly next?: string | undefined;
  /** Whether some items may be on no page. */
  readonly isIncomplete: boolean;
  readonly revision: number;
}
