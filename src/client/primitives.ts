/**
 * The client API, implemented by both the embedded engine and the remote client returned by
 * connect().
 *
 * Revisions, versions and terms are numbers. IDs are lowercase hex strings. Durations are in
 * milliseconds and have names ending in `Ms`. Keys and values are accepted as strings or bytes and
 * returned as bytes; the text accessors throw on invalid UTF-8. Missing data is `undefined`, but a
 * property that selects data must not be `undefined`.
 */
import type { Auth } from "./auth.ts";
import type { CloseOptions } from "./background-work.ts";
import type { Members, Cluster, Maintenance } from "./cluster.ts";
import type { LeaseOptions, Lease, Leases } from "./lease.ts";
import type { WatchOptions, Watch } from "./watch.ts";
import type {
  KeyHistoryOptions,
  KeyVersion,
  Key,
  Value,
  KeyRange,
  Target,
  CallOptions,
  ReadOptions,
  KeyMeta,
  KeyValue,
  RangeOptions,
  RangeResult,
  Revision,
  Scan,
  IncrementOptions,
  PutOptions,
  PutResult,
  DeleteOptions,
  DeleteResult,
} from "./kv.ts";
import type { Op, Txn, TxnResult } from "./transaction.ts";
import type { Page, PageOptions } from "./common-types.ts";

/** The core operations, which each kind of client implements itself. */
export interface Primitives extends AsyncDisposable {
  /** Returns the key-value, or undefined if the key does not exist. */
  get(key: Key, options?: ReadOptions): Promise<KeyValue | undefined>;
  /** Returns one result per key, in order, all from the same revision. Limited to 65,536 keys and 64 MiB of results. */
  getMany(keys: readonly Key[], options?: ReadOptions): Promise<readonly (KeyValue | undefined)[]>;
  /**
   * Returns one page, held entirely in memory. Rejects with OVERLOADED beyond 64 MiB plus one key-value, or less if
   * the process has under 2 GiB of memory.
   */
  range(range: KeyRange, options: RangeOptions & PageOptions & { readonly keysOnly: true }): Promise<RangeResult<KeyMeta> & Page>;
  range(range: KeyRange, options?: RangeOptions & PageOptions): Promise<RangeResult & Page>;
  /** Returns the number of keys in the range. */
  count(range: KeyRange, options?: ReadOptions): Promise<number>;
  /** Streams the whole range in bounded memory. */
  scan(range: KeyRange, options: Omit<RangeOptions, "sortBy"> & { readonly keysOnly: true }): Scan<KeyMeta>;
  scan(range: KeyRange, options?: Omit<RangeOptions, "sortBy">): Scan;

  /** Writes a key. Resolves once the write is durable on a majority of the voters. */
  put(key: Key, value: Value, options?: PutOptions): Promise<PutResult>;
  /**
   * Keeps the key's current value. Rejects with NOT_FOUND if the key does not exist. Concurrent writes of this kind
   * can retain 64 MiB of values, beyond which they reject with OVERLOADED.
   */
  put(key: Key, value: undefined, options: PutOptions & { readonly ignoreValue: true }): Promise<PutResult>;
  /** Deletes a key or a range. If nothing matches, no revision is created. */
  delete(target: Target, options?: DeleteOptions): Promise<DeleteResult>;
  /**
   * Writes the key only if its value equals `expected`. If `expected` is undefined, the key must not exist. Returns
   * whether the key was written.
   */
  compareAndSwap(
    key: Key,
    expected: Value | undefined,
    value: Value,
    options?: Pick<PutOptions, "lease" | "ttlMs" | "signal" | "timeoutMs">,
  ): Promise<boolean>;
  /**
   * Atomically adds `by` (a safe integer, default 1) to a counter and returns the new value. A counter is stored as
   * decimal text, and a missing key counts as 0. The key keeps its lease. Rejects with INVALID_VALUE if the value is
   * not a counter or the sum is not a safe integer. Concurrent increments never conflict.
   */
  increment(key: Key, by?: number, options?: IncrementOptions): Promise<number>;

  /**
   * Executes `success` if all comparisons hold, and otherwise `failure`. The operations are applied
   * atomically at one revision. A transaction with only gets and ranges is a linearizable read at
   * one revision.
   *
   * Rejects with the errors of its operations, and with OVERLOADED if the results exceed 64 MiB, in which case
   * `mayHaveApplied` is true if it wrote anything.
   */
  txn<const S extends readonly Op[] = readonly [], const F extends readonly Op[] = readonly []>(
    txn: Txn<S, F>,
    options?: CallOptions,
  ): Promise<TxnResult<S, F>>;

  /** Delivers every change to a key or range, in order. See docs/keys.md#watch-for-changes. */
  watch(target: Target, options?: WatchOptions): Watch;

  /**
   * Returns the revision that was current at `time`: a Date, ISO 8601 text (local time unless it has an
   * offset), or text such as "10 minutes ago". Rejects with COMPACTED if history starts later, and with
   * UNSUPPORTED against etcd.
   *
   * It also accepts "now". A relative time, such as "1h30m ago", goes by the caller's clock. The call is linearizable.
   *
   * @example
   * const before = await client.get("config/port", { revision: await client.getRevisionAt("1 hour ago") });
   */
  getRevisionAt(time: Date | string, options?: CallOptions): Promise<Revision>;
  /**
   * Returns when a revision was written. Timestamps are the same on all members and never go backwards.
   * Resolves with undefined if the revision is compacted, does not exist yet, or was written by etcd.
   *
   * A timestamp is within about 50 ms of the leader's clock. A leader whose clock is more than five seconds from the
   * other voters' uses their time, and warns. At least the last 1,000,000 revisions of the history keep their
   * timestamps. Those from a clock that was more than a day ahead are dropped once the history is compacted up to the
   * last jump.
   */
  getRevisionTime(revision: Revision, options?: CallOptions): Promise<Date | undefined>;
  /**
   * Streams the retained versions of a key or range in revision order, up to the current revision. They are
   * preceded, in key order, by the versions that were current when the retained history starts. Throws
   * COMPACTED if a compaction overtakes the reader. While history is being compacted continuously, it
   * starts slightly after the oldest revision. `timeoutMs` applies to each request.
   *
   * @example
   * for await (const { writtenAt, kind, key } of client.scanHistory({ prefix: "config/" })) console.log(writtenAt, kind, key);
   */
  scanHistory(target: Target, options?: KeyHistoryOptions): AsyncIterable<KeyVersion>;

  /**
   * Grants a lease and keeps it alive until it is closed, revoked or abandoned. Attached keys are deleted when it
   * ends. Deleting its last key does not end it. It waits for an unavailable cluster, unless `timeoutMs` or `id` is set, or
   * `keepAlive` is false.
   *
   * Rejects with OVERLOADED if the cluster has 1,000,000 leases or this client keeps 100,000 alive. If the response
   * is lost, an orphaned lease may remain until its TTL expires.
   */
  lease(options: LeaseOptions): Promise<Lease>;
  /** Inspects and manages all leases of the cluster. */
  readonly leases: Leases;
  /** Status, diagnostics, snapshots and compaction. */
  readonly maintenance: Maintenance;
  /** Changes the membership and the Raft leader. */
  readonly cluster: Cluster;
  /** Manages users, roles and their limits. */
  readonly auth: Auth;

  /** Returns the membership, with a linearizable read, and says which members are alive and which one leads. */
  listMembers(options?: CallOptions): Promise<Members>;
  /**
   * Yields the current membership, then each change of it, of a member's liveness or of the leader. It needs no quorum. A slow
   * consumer sees only the latest. A member that is starting first waits up to an election timeout for its peers.
   * See docs/membership.md.
   */
  watchMembers(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<Members>;

  /**
   * Closes the client's background work with these options, and then its locks, whose signals abort. Functions can use the
   * client until they settle, or until a second after the grace period; their leases are then left to expire. Pending calls
   * reject with CLOSED and indicate whether they may have been applied. Idempotent.
   */
  close(options?: CloseOptions): Promise<void>;
}
