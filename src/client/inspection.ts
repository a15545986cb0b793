/** What operators can see and control: a cluster's keys, locks, leases, schedules and queues. */
import type { CallOptions, Key, KeyRange, LeaseId, Revision } from "./kv.ts";
import type { StoredError } from "./stored-error.ts";
import type { QueueCounts } from "../features/queues/api.ts";
import type { Page, PageOptions } from "./common-types.ts";

/**
 * Read-only. Each call returns one page of what the caller may read, with at most 10,000 entries and about 1 MiB. `limit`
 * defaults to 1,000 children, 100 matches or 500 other entries. The node does the work in time slices, and stops when
 * `signal` aborts. Against etcd, children() and locks() scan the keys in the client instead, and the other calls reject
 * with UNSUPPORTED. In a namespace, names are relative to it.
 */
export interface Inspection {
  /**
   * Lists the keys and directories directly under `prefix`, in key order. "" is the root.
   *
   * @example
   * const { children } = await client.inspect.children("config/");
   */
  children(prefix: Key, options?: ChildrenOptions): Promise<ChildrenResult>;
  /**
   * Finds the keys whose name or value contains `text`, which is at most 250 bytes and not a pattern.
   *
   * @example
   * const { matches } = await client.inspect.search({ all: true }, "db.internal", { in: "values" });
   */
  search(range: KeyRange, text: string, options?: SearchOptions): Promise<SearchResult>;

  /**
   * Lists locks, elections, semaphores and the locks of tasks, by name. Includes those of etcd's clients. The cost
   * depends on the number of leases, not of keys.
   */
  locks(options?: ListingOptions): Promise<InspectionPage & { readonly locks: readonly LockInfo[] }>;
  /**
   * Lists leases by ID. An administrator sees all of them. A namespace, or any other user, sees
   * those with a key that it may read.
   */
  leases(options?: PageOptions): Promise<Page & { readonly leases: readonly LeaseSummary[] }>;
  /** Lists schedules by name, including those that no replica runs any more. */
  schedules(options?: ListingOptions): Promise<InspectionPage & { readonly schedules: readonly ScheduleInfo[] }>;
  /** Lists the queues that have any keys, in all namespaces. `prefix` applies to the queue's key prefix. */
  queues(options?: ListingOptions): Promise<InspectionPage & { readonly queues: readonly QueueInfo[] }>;
  /** Lists the rate limiters that are counting any keys, in all namespaces. `prefix` applies to the limiter's prefix. */
  rateLimiters(options?: ListingOptions): Promise<InspectionPage & { readonly limiters: readonly RateLimiterInfo[] }>;
}

/** Against etcd, only pausing and resuming work. In a namespace, names are relative to it. */
export interface Admin {
  /**
   * Takes the lock `name`, as listed by inspect.locks(), away from its holders. Their leases can no longer be renewed, so their
   * signals abort at the next keep-alive. The next waiter enters once a holder has released the lock or its TTL has
   * run out. Resolves without waiting for that, with false if there was no such holder.
   *
   * Requires write permission on all keys of the holder's lease.
   */
  forceRelease(name: string, options?: ForceReleaseOptions): Promise<boolean>;
  /**
   * Asks the replica that owns a schedule to run it once now, even if it is paused. Resolves once the request is
   * stored. Rejects with NOT_FOUND if there is no such schedule, and with REJECTED if no replica runs it.
   */
  runSchedule(name: string, options?: CallOptions): Promise<void>;
  /** Drops a schedule's occurrences until it is resumed. A run in progress continues. Rejects with NOT_FOUND. */
  pauseSchedule(name: string, options?: CallOptions): Promise<void>;
  /** Rejects with NOT_FOUND if there is no such schedule. */
  resumeSchedule(name: string, options?: CallOptions): Promise<void>;
}

export interface InspectionPage extends Page {
  /**
   * Whether entries may be missing from all pages, because more than 65,536 tasks and namespaces have recipe state, or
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

export interface ForceReleaseOptions extends CallOptions {
  /** Releases only the holder with this fencing token. */
  readonly token?: number | undefined;
}

export type LockKind = "lock" | "election" | "semaphore" | "singleton" | "schedule";

export interface LockWaiter {
  readonly key: string;
  readonly lease: LeaseId;
  /** The `owner` option or an election's value, up to 256 bytes. Empty for etcd's lock clients. */
  readonly owner: string;
  readonly mode: "exclusive" | "shared";
  /** When it joined the queue. Undefined if that revision has been compacted. */
  readonly queuedAt: Date | undefined;
}

export interface LockHolder extends LockWaiter {
  readonly token: number;
  /** When it acquired the lock. For etcd's clients, undefined once that revision has been compacted. */
  readonly acquiredAt: Date | undefined;
  /** Whether it has been told to release the lock by forceRelease(). */
  readonly isReleasing: boolean;
}

export interface LockInfo {
  /** The prefix of its keys, without the final slash. For a semaphore, that starts with `__d-engine/semaphores/`. */
  readonly name: string;
  /** The name as the application wrote it. It differs from `name` only for a semaphore. */
  readonly displayName: string;
  /** An election or singleton appears as a "lock" in its holder's first two seconds, and if the holder is an etcd client. */
  readonly kind: LockKind;
  /** Set for a semaphore. */
  readonly permits: number | undefined;
  /** Oldest first, up to 100. Empty for a failing singleton that is waiting to be restarted. */
  readonly holders: readonly LockHolder[];
  /** The number of holders. */
  readonly holding: number;
  /** Oldest first, up to 100. */
  readonly waiters: readonly LockWaiter[];
  /** The number of waiters. */
  readonly waiting: number;
  /** Set for a singleton whose function has thrown in the last five minutes. */
  readonly lastFailure: TaskRun | undefined;
  /** How often that singleton has failed since it last went five minutes without failing. */
  readonly failures: number;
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

export interface TaskRun {
  readonly scheduledAt: Date;
  readonly startedAt: Date;
  /** Undefined while it runs, and if it was skipped or its replica never reported back. */
  readonly durationMs: number | undefined;
  /** "lost" means that its replica died, lost the lock or was closed before the function finished. */
  readonly outcome: "running" | "succeeded" | "failed" | "lost" | "skipped";
  /** What the function threw, or why the run was lost or skipped. */
  readonly error: StoredError | undefined;
  readonly owner: string;
  /** Whether runSchedule() started it. */
  readonly isManual: boolean;
}

export interface ScheduleInfo {
  readonly name: string;
  readonly cron?: string | undefined;
  readonly everyMs?: number | undefined;
  readonly timeZone?: string | undefined;
  /** Undefined if it is paused, has no replicas, or has no further occurrence. */
  readonly nextAt: Date | undefined;
  readonly isPaused: boolean;
  /** The replica that will run the next occurrence. */
  readonly owner: string | undefined;
  readonly replicas: number;
  readonly isRunning: boolean;
  /** The last ten, newest first, followed by `lastFailure` if it is older. */
  readonly runs: readonly TaskRun[];
  /** The last run that failed or was lost, however long ago. */
  readonly lastFailure: TaskRun | undefined;
  /** When the last successful run finished. */
  readonly lastSuccessAt: Date | undefined;
  /** The number of runs that have failed or were lost since then. */
  readonly consecutiveFailures: number;
  /** The number of runs by outcome since the schedule was created. */
  readonly totals: Readonly<Record<Exclude<TaskRun["outcome"], "running">, number>>;
}

export interface RateLimiterInfo {
  readonly name: string;
  /** The namespace that it lives in, or "". */
  readonly namespace: string;
  /** The number of keys that it is counting. An expired key is included for up to two seconds. */
  readonly keys: number;
}

export interface QueueInfo extends QueueCounts {
  readonly name: string;
  /** The prefix of its keys, including the namespace. */
  readonly prefix: string;
  /** The namespace that it lives in, or "". */
  readonly namespace: string;
}
