/**
 * The queries and results of the "listing" call, which backs `client.inspect`. Both are JSON on every transport, and
 * keys in them are strings with one character per byte (mapKey).
 */

interface ListingBounds {
  /** Only keys from here on are considered, up to `end` if it is set. */
  readonly start: string;
  readonly end?: string | undefined;
  /** The `next` of the previous page. It only skips items, and never widens the bounds. */
  readonly from?: string | undefined;
  readonly limit: number;
  /** 0 for the current one. */
  readonly revision: number;
}

export type ListingQuery = ListingBounds &
  (
    | { readonly kind: "children"; readonly prefixBytes: number; readonly delimiter: string; readonly sizes: boolean }
    | {
        readonly kind: "search";
        readonly text: string;
        /** The length of a namespace's prefix, which is not searched. */
        readonly prefixBytes: number;
        readonly inKeys: boolean;
        readonly inValues: boolean;
        readonly ignoreCase: boolean;
      }
    /** The queues of locks. With `isExact`, only that of the lock whose keys start with `start`. */
    | { readonly kind: "locks"; readonly isExact: boolean }
    | { readonly kind: "leases" }
    /** The job queues, rate limiters and stores of web sessions, whose prefixes count as their keys. */
    | { readonly kind: "queues" }
    | { readonly kind: "limiters" }
    | { readonly kind: "webSessions" }
    /** The prefixes that end with the reserved segment and `suffix`, and have a key. */
    | { readonly kind: "reserved"; readonly suffix: string }
  );

export interface ListedCandidate {
  /** The key, without the lock's prefix. */
  readonly suffix: string;
  readonly lease: string;
  readonly token: number;
  /** Truncated. */
  readonly value: string;
  /** The timestamp of `token`. */
  readonly queuedAtMs?: number | undefined;
  /** The value of its stamp (recipe-keys.ts). */
  readonly stamp?: string | undefined;
  readonly isDraining: boolean;
}

export interface JobCounts {
  readonly waiting: number;
  readonly delayed: number;
  readonly active: number;
  readonly completed: number;
  readonly failed: number;
  readonly canceled: number;
  readonly workers: number;
  readonly isPaused: boolean;
  /** When the oldest waiting job began to wait, on the cluster's wall clock. Absent if none waits. */
  readonly waitingSince?: number | undefined;
}

export interface ListingItems {
  readonly children: { readonly key: string; readonly isDirectory: boolean; keys?: number; bytes?: number };
  readonly search: {
    readonly key: string;
    readonly modRevision: number;
    readonly bytes: number;
    readonly excerpt?: string | undefined;
  };
  /** `prefix` is the name with a slash. `candidates` has the oldest of `count`. */
  readonly locks: { readonly prefix: string; readonly candidates: readonly ListedCandidate[]; readonly count: number };
  readonly leases: {
    readonly id: string;
    readonly ttlMs: number;
    readonly remainingMs: number;
    readonly keyCount: number;
    readonly keys: readonly string[];
  };
  readonly queues: { readonly prefix: string; readonly counts: JobCounts };
  readonly limiters: { readonly prefix: string; readonly keys: number };
  readonly webSessions: { readonly prefix: string; readonly sessions: number; readonly bytes: number; readonly maxBytes: number };
  readonly reserved: string;
}

export interface ListingResult<K extends ListingQuery["kind"] = ListingQuery["kind"]> {
  readonly items: readonly ListingItems[K][];
  /**
   * The position of the next page, if there is one. An item's position is its key, its lease ID, the prefix of its lock,
   * or what precedes its reserved segment. A task's lock and run log therefore have the same position.
   */
  readonly next?: string | undefined;
  /** Whether some items may be on no page. */
  readonly isIncomplete: boolean;
  readonly revision: number;
}
