/** The types of `client.inspect` for keys and leases, and those that the features' listings share. */
import type { Key, LeaseId, Revision } from "./kv.ts";
import type { Page, PageOptions } from "./common-types.ts";

export interface InspectionPage extends Page {
  /**
   * Whether entries may be missing from all pages, because more than 65,536 tasks have a run log, or
   * because a scan of etcd reached its limit.
   */
  readonly isIncomplete: boolean;
}

interface KeyPageOptions extends PageOptions {
  /** Defaults to the current revision. Pass the first page's revision to read the others consistently. */
  readonly revision?: Revision | undefined;
}

export interface ChildrenOptions extends KeyPageOptions {
  /**
   * Whether to count the keys and bytes of directories, which visits every key in them. Without sizes, the cost
   * depends only on the number of children. Defaults to true.
   */
  readonly sizes?: boolean | undefined;
  /** Ends a directory's name. Defaults to "/". */
  readonly delimiter?: string | undefined;
}

export interface Child {
  /** The full key, or a directory's full prefix with its delimiter. A string unless it is not valid UTF-8. */
  readonly key: Key;
  /** A key that equals the listed prefix is a "key", even if it ends with the delimiter. */
  readonly kind: "key" | "directory";
  /** Undefined for a directory if `sizes` is false, like `bytes`. */
  readonly keys: number | undefined;
  /** The total length of the keys and their values, without history. */
  readonly bytes: number | undefined;
}

export interface ChildrenResult extends Page {
  readonly children: readonly Child[];
  readonly revision: Revision;
}

export interface SearchOptions extends KeyPageOptions {
  /** Defaults to "both". */
  readonly in?: "keys" | "values" | "both" | undefined;
  /** Defaults to false. */
  readonly ignoreCase?: boolean | undefined;
}

export interface SearchMatch {
  /** A string unless it is not valid UTF-8. */
  readonly key: Key;
  readonly modRevision: Revision;
  /** The length of the key and its value. */
  readonly bytes: number;
  /** The text around the first match in the value. Undefined if only the key matches. */
  readonly excerpt: string | undefined;
}

export interface SearchResult extends Page {
  readonly matches: readonly SearchMatch[];
  readonly revision: Revision;
}

export interface ListingOptions extends PageOptions {
  /** Lists only the names that start with this. */
  readonly prefix?: string | undefined;
}

export interface LeaseSummary {
  readonly id: LeaseId;
  readonly ttlMs: number;
  readonly remainingMs: number;
  /** The number of keys that the caller may read. Unless it is an administrator, at most 10,000 are counted. */
  readonly keyCount: number;
  /** Up to five of them, each a string unless it is not valid UTF-8. */
  readonly keys: readonly Key[];
}
