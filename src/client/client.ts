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
import type { Channel, ChannelOptions } from "../features/channels/api.ts";
import type { Members, Cluster, Maintenance } from "./cluster.ts";
import type { LeaseOptions, Lease, Leases } from "./lease.ts";
import type {
  Presence,
  RegisterOptions,
  Recurrence,
  Schedule,
  ScheduleContext,
  ScheduleOptions,
  Singleton,
  SingletonOptions,
} from "../features/tasks/api.ts";
import type { Election, LockContext, Lock, LockOptions, Semaphore, SemaphoreOptions } from "../features/locks/api.ts";
import type { Collection, CollectionOptions } from "../features/collections/api.ts";
import type { DistributeOptions, Distribution, Distributor, ItemHandler } from "../features/distributions/api.ts";
import type { Queue, QueueOptions } from "../features/queues/api.ts";
import type { RateLimiter, RateLimiterOptions, TokenBucketLimiter, TokenBucketOptions } from "../features/rate-limits/api.ts";
import type {
  ExportOptions,
  ImportOptions,
  ImportResult,
  KeyHistoryOptions,
  KeyVersion,
  RevertOptions,
  RevertPlan,
} from "../features/undo/api.ts";
import type { View } from "./view.ts";
import type { WatchOptions, Watch } from "./watch.ts";
import type {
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
import type { Admin, Inspection } from "./inspection.ts";
import type { Page, PageOptions } from "./common-types.ts";

/** The API that an embedded `Engine` and a `RemoteClient` have in common. Safe to share and to use concurrently. */
export interface Client extends Primitives, Recipes {}

/**
 * Higher-level operations built entirely on the primitives. Closing a client closes everything they
 * created.
 */
export interface Recipes {
  /** Lists and searches keys, and shows locks, leases, schedules and queues, for dashboards and operators. */
  readonly inspect: Inspection;
  /** Lets an operator take a lock from its holder, and run, pause or resume a schedule. */
  readonly admin: Admin;

  /**
   * Atomic read-modify-write: reads the key, calls `change` and writes the result. If the key was
   * modified concurrently, `change` is called again with the new key-value. If `change` returns
   * undefined, the key is left unchanged and the call resolves with undefined. If `change` throws,
   * the call rejects with that error.
   *
   * Updates to the same key through the same client are serialized, so `change` must not await another one. An
   * explicit `timeoutMs` covers the wait and all attempts. The default timeout restarts whenever an update queued
   * ahead of this one succeeds. At most 100,000 updates can be queued.
   */
  update(
    key: Key,
    change: (current: KeyValue | undefined) => Value | undefined | Promise<Value | undefined>,
    options?: PutOptions,
  ): Promise<PutResult | undefined>;
  /**
   * Creates an in-process copy of a range and keeps it up to date until it is closed. The copy initially includes
   * every write acknowledged before the call. The options apply only to this call. Creating a view requires a
   * quorum, and the whole range is held on the heap.
   */
  view(target: Target, options?: CallOptions): Promise<View>;
  /**
   * Returns typed access to the documents under `name/`. Sends no request and does not need to be closed. Keep lock
   * names outside that prefix, or their keys appear in the collection's watches.
   */
  collection<In, Out>(name: string, options: CollectionOptions<In, Out>): Collection<In, Out>;
  /**
   * Returns a client that prepends `prefix` to all keys and names and strips it from all results. Its `cluster`,
   * `maintenance` and `auth` calls reject with PERMISSION_DENIED. Closing it closes only what it created. In-flight
   * calls are unaffected, and a namespace that holds no resources need not be closed.
   *
   * End the prefix with a separator, because "a" also matches "ab". Namespaces can be nested, and `{ all: true }`
   * selects the keys under the prefix. Revisions and lease IDs are cluster-wide: `leases.get` returns only keys
   * under the prefix, and `leases.revoke` rejects a lease that has others. A namespace guards against mistakes, not
   * against malicious code in the process.
   */
  namespace(prefix: string): Client;

  /**
   * Previews the writes that would return a range to its state at an earlier time or revision. Rejects
   * with COMPACTED if history starts later. With a backup in `from`, it rejects as Engine.restore would.
   *
   * @example
   * const plan = await client.planRevert({ prefix: "config/" }, { to: "10 minutes ago" });
   * const { applied, conflicts } = await plan.apply();
   */
  planRevert(range: KeyRange, options: RevertOptions): Promise<RevertPlan>;
  /**
   * Streams a range from one revision as JSON lines, each ending in a newline.
   *
   * @example
   * await pipeline(client.export({ prefix: "config/" }), createWriteStream("config.jsonl"));
   */
  export(range: KeyRange, options?: ExportOptions): AsyncIterable<string>;
  /**
   * Writes the JSON lines of an export, given in chunks of any size. It is not atomic, but can be repeated.
   * Rejects with INVALID_ARGUMENT at the first malformed line.
   *
   * @example
   * await client.import(createReadStream("config.jsonl"), { ifExists: "overwrite" });
   */
  import(
    lines: AsyncIterable<string | Uint8Array> | Iterable<string | Uint8Array>,
    options?: ImportOptions,
  ): Promise<ImportResult>;

  /**
   * Acquires a distributed lock. Waiters are served in FIFO order, and the lock is not reentrant.
   * By default, waits for `ttlMs` plus five seconds and then rejects with a TIMEOUT that names the
   * holder.
   *
   * Each caller writes a key under `name/`, so choose a name such as "locks/invoices" that is not a
   * prefix of your data. Up to 32 names can be locked together, in any order, without deadlock.
   *
   * During an outage, a waiter that loses its position requeues, and a timeout can be up to a second late. Each
   * holder and waiter uses one lease and one watch. A client can have 100,000 locks, tasks and similar objects.
   */
  lock(name: string | readonly string[], options?: LockOptions): Promise<Lock>;
  /** Resolves with undefined if the request would have to wait. `timeoutMs` defaults to the client's. */
  tryLock(name: string | readonly string[], options?: LockOptions): Promise<Lock | undefined>;
  /**
   * Runs `fn` while holding the lock and releases it once `fn` settles. Rejects with the error from
   * `fn`, if any, or else with LOST if the lock was lost in the meantime. The lock is not
   * reentrant: a nested request for the same name times out.
   *
   * @example
   * await client.withLock(["locks/accounts/a", "locks/accounts/b"], ({ txn }) => transfer(txn));
   * await client.withLock("locks/catalog", { mode: "shared" }, () => exportCatalog());
   */
  withLock<T>(name: string | readonly string[], fn: (lock: Lock) => T): Promise<Awaited<T>>;
  withLock<T>(name: string | readonly string[], options: LockOptions | undefined, fn: (lock: Lock) => T): Promise<Awaited<T>>;
  /**
   * Returns the semaphore `name`, whose keys are under `__d-engine/semaphores/name/`. Sends no
   * request and does not need to be closed.
   *
   * @example
   * await client.semaphore("exports", { permits: 3 }).withPermit(({ signal }) => runExport(signal));
   */
  semaphore(name: string, options: SemaphoreOptions): Semaphore;
  /** Uses the same keys as the lock `name`, so choose a name such as "elections/billing". */
  election(name: string): Election;

  /**
   * Runs `fn` under the lock `name` on one of the replicas that make this call. `fn` must stop when
   * its signal aborts. Throws INVALID_ARGUMENT or CLOSED; later errors go to `onError`. Several
   * singletons are spread over the replicas. Keys are written under `name/`, so choose a name such
   * as "tasks/outbox" that is not a prefix of your data.
   *
   * The signal aborts when the lock is lost, when the task closes or moves, and once `fn` has settled. Declaring a
   * task again under the same name replaces the earlier one. See docs/guides/tasks.md.
   */
  singleton(name: string, fn: (context: LockContext) => unknown): Singleton;
  singleton(name: string, options: SingletonOptions | undefined, fn: (context: LockContext) => unknown): Singleton;
  /**
   * Runs `fn` at most once per occurrence, on one of the replicas that make this call. `when` is a
   * cron expression or `{ everyMs }`. Errors are reported as for singleton().
   *
   * @example
   * client.schedule("tasks/export", "0 3 * * *", { timeZone: "Europe/Berlin" }, ({ signal }) => runExport(signal));
   */
  schedule(name: string, when: Recurrence, fn: (context: ScheduleContext) => unknown): Schedule;
  schedule(
    name: string,
    when: Recurrence,
    options: ScheduleOptions | undefined,
    fn: (context: ScheduleContext) => unknown,
  ): Schedule;
  /**
   * Spreads items evenly over the replicas that make this call, and runs `fn` for each item on its owner until its
   * signal aborts. `items` is compared with the list of the previous call in the cluster: new entries are added and
   * missing ones are removed. The name must not contain a slash. Throws INVALID_ARGUMENT or CLOSED; later errors go
   * to `onError`. Names and items have at most 256 characters.
   *
   * @example
   * const tenants = client.distribute("tenants", ["acme", "globex"], (tenant, { signal }) => sync(tenant, signal));
   * await tenants.add("initech");
   */
  distribute(name: string, items: readonly string[], fn: ItemHandler): Distributor;
  distribute(name: string, items: readonly string[], options: DistributeOptions | undefined, fn: ItemHandler): Distributor;
  /**
   * Returns a handle for inspecting and changing a distribution without running any of its items.
   * Sends no request and does not need to be closed. The keys are under `__d-engine/distributions/name/`.
   */
  distribution(name: string): Distribution;
  /**
   * Registers an ephemeral key that is deleted when this process dies and restored automatically
   * after an outage. Overwrites any current value. If another process later overwrites the key,
   * this one waits until that key is gone.
   */
  register(key: Key, value: Value, options?: RegisterOptions): Promise<Presence>;
  /**
   * Returns the durable job queue `name`, whose prefix is `__d-engine/queues/name/`. Sends no
   * request and does not need to be closed. The name must not contain a slash. Does not work
   * against etcd.
   */
  queue<In = unknown, Out = In, Result = unknown>(name: string, options?: QueueOptions<In, Out>): Queue<In, Out, Result>;
  /**
   * Returns the rate limiter `name`, whose prefix is `__d-engine/rate-limits/name/`. Sends no
   * request and does not need to be closed. Does not work against etcd.
   */
  rateLimiter(name: string, options: TokenBucketOptions): TokenBucketLimiter;
  rateLimiter(name: string, options: RateLimiterOptions): RateLimiter;
  /**
   * Returns the channel `name`, whose permissions are those of the key `__d-engine/channels/name`. Sends no
   * request and does not need to be closed. Does not work against etcd.
   */
  channel<In = unknown, Out = In>(name: string, options?: ChannelOptions<In, Out>): Channel<In, Out>;
}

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

  /** Delivers every change to a key or range, in order. See docs/guides/watches.md. */
  watch(target: Target, options?: WatchOptions): Watch;

  /**
   * Returns the revision that was current at `time`: a Date, ISO 8601 text (local time unless it has an
   * offset), or text such as "10 minutes ago". Rejects with COMPACTED if history starts later, and with
   * UNSUPPORTED against etcd.
   *
   * @example
   * const before = await client.get("config/port", { revision: await client.revisionAt("1 hour ago") });
   */
  revisionAt(time: Date | string, options?: CallOptions): Promise<Revision>;
  /**
   * Returns when a revision was written. Timestamps are the same on all members and never go backwards.
   * Resolves with undefined if the revision is compacted, does not exist yet, or was written by etcd.
   */
  timeOf(revision: Revision, options?: CallOptions): Promise<Date | undefined>;
  /**
   * Streams the retained versions of a key or range in revision order, up to the current revision. They are
   * preceded, in key order, by the versions that were current when the retained history starts. Throws
   * COMPACTED if a compaction overtakes the reader. While history is being compacted continuously, it
   * starts slightly after the oldest revision. `timeoutMs` applies to each request.
   *
   * @example
   * for await (const { writtenAt, kind, key } of client.history({ prefix: "config/" })) console.log(writtenAt, kind, key);
   */
  history(target: Target, options?: KeyHistoryOptions): AsyncIterable<KeyVersion>;

  /**
   * Grants a lease and keeps it alive until it is closed, revoked or abandoned. Attached keys are deleted when it
   * ends. Deleting its last key does not end it.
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

  /** Returns the membership, with a linearizable read. */
  members(options?: CallOptions): Promise<Members>;
  /** Yields the current membership, then each committed change. A slow consumer sees only the latest. */
  watchMembers(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<Members>;

  /**
   * Closes the client's background work with these options, and then its locks, whose signals abort. Functions can use the
   * client until they settle, or until a second after the grace period; their leases are then left to expire. Pending calls
   * reject with CLOSED and indicate whether they may have been applied. Idempotent.
   */
  close(options?: CloseOptions): Promise<void>;
}
