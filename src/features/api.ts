/** The features' methods on a client. Each feature's api.ts has their types. */
import type { CallOptions, PageOptions, Page } from "../client/common-types.ts";
import type {
  ChildrenOptions,
  ChildrenResult,
  SearchOptions,
  SearchResult,
  ListingOptions,
  InspectionPage,
  LeaseSummary,
} from "../client/inspection.ts";
import type { Key, KeyValue, Value, PutOptions, PutResult, Target, KeyRange } from "../client/kv.ts";
import type { Primitives } from "../client/primitives.ts";
import type { Recurrence } from "../client/recurrence.ts";
import type { View } from "../client/view.ts";
import type { Cache, CacheOptions } from "./cache/api.ts";
import type { ChannelOptions, Channel } from "./channels/api.ts";
import type { CollectionOptions, Collection } from "./collections/api.ts";
import type { ItemHandler, Distributor, DistributeOptions, Distribution } from "./distributions/api.ts";
import type {
  LockOptions,
  Lock,
  SemaphoreOptions,
  Semaphore,
  Election,
  LockContext,
  LockInfo,
  ForceReleaseOptions,
} from "./locks/api.ts";
import type { AnyDefinedMachine, Machine, MachineInfo, MachineOptions, RemoteMachine } from "./machines/api.ts";
import type { QueueOptions, Queue, QueueInfo } from "./queues/api.ts";
import type {
  TokenBucketOptions,
  TokenBucketLimiter,
  RateLimiterOptions,
  RateLimiter,
  RateLimiterInfo,
} from "./rate-limits/api.ts";
import type {
  Singleton,
  SingletonOptions,
  ScheduleContext,
  Schedule,
  ScheduleOptions,
  RegisterOptions,
  Presence,
  ScheduleInfo,
  WhileLeaderOptions,
} from "./tasks/api.ts";
import type { RevertOptions, RevertPlan, ExportOptions, ImportOptions, ImportResult } from "./undo/api.ts";

/** The API that an embedded `Engine` and a `RemoteClient` have in common. Safe to share and to use concurrently. */
export interface Client extends Primitives, Features {}

/**
 * Higher-level operations built entirely on the primitives. Closing a client closes everything they
 * created.
 */
export interface Features {
  /**
   * Lists and searches keys, and shows locks, leases, schedules and queues, for dashboards and operators.
   *
   * @experimental
   */
  readonly inspect: Inspection;
  /**
   * Lets an operator take a lock from its holder, run, pause or resume a schedule, and upgrade or delete a state machine.
   *
   * @experimental
   */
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
   * every write acknowledged before the call. The options apply only to this call. Creating a view waits for a
   * quorum, without limit unless `timeoutMs` is set. The whole range is held on the heap.
   */
  view(target: Target, options?: CallOptions): Promise<View>;
  /**
   * Returns typed access to the documents under `name/`. Sends no request and does not need to be closed. Keep lock
   * names outside that prefix, or their keys appear in the collection's watches.
   */
  collection<In, Out>(name: string, options: CollectionOptions<In, Out>): Collection<In, Out>;
  /**
   * Opens a replicated state machine in this process, and creates it if it does not exist. Resolves once the local state
   * includes every command acknowledged before the call. Does not work against etcd.
   *
   * Rejects with INCOMPATIBLE if the definition lacks a version that the machine needs, and with UNAVAILABLE if its
   * commands do not reproduce the recorded state.
   *
   * @example
   * const machine = await client.machine(counter);
   * await machine.execute("add", 5);
   */
  machine<D extends AnyDefinedMachine>(definition: D, options?: MachineOptions): Promise<Machine<D>>;
  /**
   * Returns a handle that calls a state machine through the processes that have it open. This process needs only its types,
   * holds no state, and delays no upgrade. Sends no request.
   *
   * @example
   * const remote = await client.remoteMachine<typeof counter>("counter");
   * await remote.close();
   */
  remoteMachine<D extends AnyDefinedMachine = AnyDefinedMachine>(name: string): Promise<RemoteMachine<D>>;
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
   * @experimental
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
   * By default, waits for `leaseTtlMs` plus five seconds and then rejects with a TIMEOUT that names the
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
   * task again under the same name replaces the earlier one. See docs/leadership.md#schedules.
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
   * @experimental
   * @example
   * const tenants = client.distribute("tenants", ["acme", "globex"], (tenant, { signal }) => sync(tenant, signal));
   * await tenants.add("initech");
   */
  distribute(name: string, items: readonly string[], fn: ItemHandler): Distributor;
  /** @experimental */
  distribute(name: string, items: readonly string[], options: DistributeOptions | undefined, fn: ItemHandler): Distributor;
  /**
   * Returns a handle for inspecting and changing a distribution without running any of its items.
   * Sends no request and does not need to be closed. The keys are under `__d-engine/distributions/name/`.
   *
   * @experimental
   */
  distribution(name: string): Distribution;
  /**
   * Registers an ephemeral key that is deleted when this process dies and restored automatically
   * after an outage. Overwrites any current value. If another process later overwrites the key,
   * this one waits until that key is gone. It waits for an unavailable cluster, without limit unless `timeoutMs` is set.
   */
  register(key: Key, value: Value, options?: RegisterOptions): Promise<Presence>;
  /**
   * Returns the durable job queue `name`, whose prefix is `__d-engine/queues/name/`. Sends no
   * request and does not need to be closed. The name must not contain a slash. Does not work
   * against etcd.
   */
  queue<In = unknown, Result = unknown, Out = In>(name: string, options?: QueueOptions<In, Out>): Queue<In, Result, Out>;
  /**
   * Returns the rate limiter `name`, whose prefix is `__d-engine/rate-limits/name/`. Sends no
   * request and does not need to be closed. Does not work against etcd.
   */
  rateLimiter(name: string, options: TokenBucketOptions): TokenBucketLimiter;
  rateLimiter(name: string, options: RateLimiterOptions): RateLimiter;
  /**
   * Returns the cache `name`, whose prefix is `__d-engine/caches/name/`. Sends no request and does not
   * need to be closed. The name must not contain a slash. Does not work against etcd.
   */
  cache<T = unknown>(name: string, options?: CacheOptions): Cache<T>;
  /**
   * Returns the channel `name`, whose permissions are those of the key `__d-engine/channels/name`. Sends no
   * request and does not need to be closed. Does not work against etcd.
   */
  channel<In = unknown, Out = In>(name: string, options?: ChannelOptions<In, Out>): Channel<In, Out>;
}

/**
 * Read-only. Each call returns one page of what the caller may read, with at most 10,000 entries and about 1 MiB. `limit`
 * defaults to 1,000 children, 100 matches or 500 other entries. The node does the work in time slices, and stops when
 * `signal` aborts. Against etcd, listChildren() and listLocks() scan the keys in the client, and the other calls reject
 * with UNSUPPORTED. In a namespace, names are relative to it.
 */
export interface Inspection {
  /**
   * Lists the keys and directories directly under `prefix`, in key order. "" is the root.
   *
   * @example
   * const { children } = await client.inspect.listChildren("config/");
   */
  listChildren(prefix: Key, options?: ChildrenOptions): Promise<ChildrenResult>;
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
  listLocks(options?: ListingOptions): Promise<InspectionPage & { readonly locks: readonly LockInfo[] }>;
  /**
   * Lists leases by ID. An administrator sees all of them. A namespace, or any other user, sees
   * those with a key that it may read.
   */
  listLeases(options?: PageOptions): Promise<Page & { readonly leases: readonly LeaseSummary[] }>;
  /** Lists schedules by name, including those that no replica runs any more. */
  listSchedules(options?: ListingOptions): Promise<InspectionPage & { readonly schedules: readonly ScheduleInfo[] }>;
  /** Lists state machines, in all namespaces. `prefix` applies to the name. */
  listMachines(options?: ListingOptions): Promise<InspectionPage & { readonly machines: readonly MachineInfo[] }>;
  /** Lists the queues that have any keys, in all namespaces. `prefix` applies to the queue's key prefix. */
  listQueues(options?: ListingOptions): Promise<InspectionPage & { readonly queues: readonly QueueInfo[] }>;
  /** Lists the rate limiters that are counting any keys, in all namespaces. `prefix` applies to the limiter's prefix. */
  listRateLimiters(options?: ListingOptions): Promise<InspectionPage & { readonly limiters: readonly RateLimiterInfo[] }>;
}

/** Against etcd, only pausing and resuming work. In a namespace, names are relative to it. */
export interface Admin {
  /**
   * Takes the lock `name`, as listed by inspect.listLocks(), away from its holders. Their leases can no longer be renewed,
   * so their signals abort at the next keep-alive. The next waiter enters once a holder has released the lock or its TTL has
   * run out. Resolves without waiting for that, with false if there was no such holder.
   *
   * Requires write permission on all keys of the holder's lease.
   */
  forceRelease(name: string, options?: ForceReleaseOptions): Promise<boolean>;
  /**
   * Deletes a state machine with its state, timers and effects. Wherever it is open, its calls reject with NOT_FOUND
   * from then on, and opening it again starts from the initial state. Rejects with NOT_FOUND if there is no such machine.
   */
  deleteMachine(name: string, options?: CallOptions): Promise<void>;
  /** Like Machine.upgrade(), for a process that does not have the machine open. */
  upgradeMachine(name: string, options?: CallOptions): Promise<number>;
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

/** The features that only an embedded member has. */
export interface MemberFeatures {
  /**
   * Runs `fn` whenever this member becomes the Raft leader. Make the same call on every member: if the leader has not made it,
   * `fn` runs nowhere. `peer.priority` chooses the preferred member.
   *
   * The signal aborts when the member stops leading or the work is closed, even if `fn` has already returned. If `fn` throws, its
   * signal aborts and it restarts with a backoff. Each run has a higher `token` than all earlier ones, and its `txn()` commits
   * only until a successor starts.
   *
   * A successor starts within a second if its predecessor's process was killed. Otherwise it waits for the predecessor's `fn` to
   * settle, for up to five seconds, and for only as long as that member is alive and connected. Two runs overlap if the old one
   * outlasts this wait, so fence any write that matters. See docs/leadership.md.
   *
   * It is a singleton() that only the leader competes for, and uses the lock `name`. Throws INVALID_ARGUMENT or CLOSED; later
   * errors go to `onError`.
   *
   * @example
   * engine.whileLeader("tasks/reconcile", async ({ signal, txn }) => {
   *   while (!signal.aborted) await reconcile(txn, signal);
   * });
   */
  whileLeader(name: string, fn: (context: LockContext) => unknown): Singleton;
  whileLeader(name: string, options: WhileLeaderOptions | undefined, fn: (context: LockContext) => unknown): Singleton;
}
