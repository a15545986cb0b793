/**
 * The calls for everybody who uses the data. The embedded engine has this interface, and so has
 * the client that connect() returns.
 *
 * Revisions, versions and terms are numbers. Ids are strings of lower-case hex digits. Durations
 * are milliseconds, and their names end in `Ms`. You pass keys and values as text or as bytes, and
 * get them back as bytes. You can ask for text, which throws if the bytes are not UTF-8. Something
 * that is missing is `undefined`. Where a property selects data, it must not be `undefined`.
 */
import type { Auth } from "./auth.ts";
import type { Members, Cluster, Maintenance } from "./cluster.ts";
import type { LeaseOptions, Lease, Leases } from "./lease.ts";
import type {
  Presence,
  RegisterOptions,
  Schedule,
  ScheduleContext,
  ScheduleOptions,
  Singleton,
  SingletonOptions,
} from "./job.ts";
import type { Election, HeldContext, Lock, LockOptions } from "./lock.ts";
import type { Collection, CollectionOptions } from "./collection.ts";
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
  Scan,
  IncrementOptions,
  PutOptions,
  PutResult,
  DeleteOptions,
  DeleteResult,
} from "./kv.ts";
import type { Op, Txn, TxnResult } from "./transaction.ts";

/** You can share a client, and call its methods from anywhere. */
export interface Client extends Primitives, Recipes {}

/** The calls that are written only on the primitive calls. Closing a client ends what they made. */
export interface Recipes {
  /**
   * Reads the key, calls `change`, and writes what it returns. If somebody else has written the
   * key meanwhile, `change` is called again with the new key-value. If `change` returns undefined,
   * the key stays as it is, and so does this call. An error of `change` rejects the call.
   *
   * Updates of one key through one client take turns, so `change` must not wait for another of
   * them. A given `timeoutMs` covers the wait and all attempts. The default one begins again
   * whenever an update before this one succeeds.
   */
  update(
    key: Key,
    change: (current: KeyValue | undefined) => Value | undefined | Promise<Value | undefined>,
    options?: PutOptions,
  ): Promise<PutResult | undefined>;
  /**
   * Makes a copy of a range in this process, and keeps it up to date until it is closed. The copy
   * begins with every write that was acknowledged before the call. The options limit only this call.
   */
  view(target: Target, options?: CallOptions): Promise<View>;
  /** Returns typed access to the documents under `name/`. It makes no call, and needs no closing. */
  collection<In, Out>(name: string, options: CollectionOptions<In, Out>): Collection<In, Out>;
  /**
   * Returns a client that puts `prefix` before all keys and names, and takes it off all answers. Its
   * `cluster`, `maintenance` and `auth` reject with PERMISSION_DENIED. Closing it ends only what it made.
   */
  namespace(prefix: string): Client;

  /**
   * Waits until all who asked earlier have had the lock. It is not reentrant. By default it waits
   * for `ttlMs` and five seconds, and then rejects with a TIMEOUT that names the holder.
   */
  lock(name: string, options?: LockOptions): Promise<Lock>;
  /** Resolves with undefined if somebody holds the lock or waits for it. */
  tryLock(name: string, options?: LockOptions): Promise<Lock | undefined>;
  /**
   * Calls `fn` with the lock, and releases it when `fn` has settled. Rejects with the error of `fn`
   * if there is one, and otherwise with LOST if the lock was lost meanwhile.
   */
  withLock<T>(name: string, fn: (lock: Lock) => T): Promise<Awaited<T>>;
  withLock<T>(name: string, options: LockOptions | undefined, fn: (lock: Lock) => T): Promise<Awaited<T>>;
  election(name: string): Election;

  /**
   * Runs `fn` on one of the replicas that make this call, under the lock `name`. The function must
   * stop when its signal aborts. Throws INVALID_ARGUMENT and CLOSED. Later errors go to `onError`.
   */
  singleton(name: string, fn: (context: HeldContext) => unknown): Singleton;
  singleton(name: string, options: SingletonOptions | undefined, fn: (context: HeldContext) => unknown): Singleton;
  /**
   * Starts `fn` at most once for each tick, on one of the replicas that make this call. `when` is a
   * cron expression in UTC, or options. Errors are told as by singleton().
   */
  schedule(name: string, when: string | ScheduleOptions, fn: (context: ScheduleContext) => unknown): Schedule;
  /**
   * Puts a key that goes when this process dies, and that comes back by itself after an outage. It
   * replaces what is there now. If another process replaces it later, it waits until that key is gone.
   */
  register(key: Key, value: Value, options?: RegisterOptions): Promise<Presence>;
}

/** The calls that each kind of client makes in its own way. */
export interface Primitives extends AsyncDisposable {
  get(key: Key, options?: ReadOptions): Promise<KeyValue | undefined>;
  /** Returns one answer for each key, in the same order, all as of one revision. */
  getMany(keys: readonly Key[], options?: ReadOptions): Promise<readonly (KeyValue | undefined)[]>;
  /** Returns one page, which is held in memory as a whole. */
  range(range: KeyRange, options: RangeOptions & { readonly keysOnly: true }): Promise<RangeResult<KeyMeta>>;
  range(range: KeyRange, options?: RangeOptions): Promise<RangeResult>;
  count(range: KeyRange, options?: ReadOptions): Promise<number>;
  /** Reads the whole range in bounded memory. */
  scan(range: KeyRange, options: Omit<RangeOptions, "sortBy"> & { readonly keysOnly: true }): Scan<KeyMeta>;
  scan(range: KeyRange, options?: Omit<RangeOptions, "sortBy">): Scan;

  put(key: Key, value: Value, options?: PutOptions): Promise<PutResult>;
  /** Keeps the value that the key has. Rejects with NOT_FOUND if there is no such key. */
  put(key: Key, value: undefined, options: PutOptions & { readonly ignoreValue: true }): Promise<PutResult>;
  delete(target: Target, options?: DeleteOptions): Promise<DeleteResult>;
  /**
   * Writes the key only if its value is `expected`. If that is undefined, the key must not exist.
   */
  compareAndSwap(
    key: Key,
    expected: Value | undefined,
    value: Value,
    options?: Pick<PutOptions, "lease" | "ttlMs" | "signal" | "timeoutMs">,
  ): Promise<boolean>;
  /**
   * Adds `by` to a counter, and returns the new number. `by` is a safe integer, and 1 by default.
   * A counter is decimal text, and a missing key counts as 0. The key stays on the lease that it
   * has. Rejects with INVALID_VALUE if the value is no such text, or the sum no safe integer.
   */
  increment(key: Key, by?: number, options?: IncrementOptions): Promise<number>;

  /**
   * Does the operations of `success` if every comparison holds, and otherwise those of `failure`.
   * All of them happen at one revision, or none. A transaction that only gets and ranges is a
   * linearizable read at one revision.
   */
  txn<const S extends readonly Op[] = readonly [], const F extends readonly Op[] = readonly []>(
    txn: Txn<S, F>,
    options?: CallOptions,
  ): Promise<TxnResult<S, F>>;

  watch(target: Target, options?: WatchOptions): Watch;

  /**
   * Makes a lease. Keys that are put with it go when it ends. It is renewed until it is closed,
   * revoked or abandoned.
   */
  lease(options: LeaseOptions): Promise<Lease>;
  readonly leases: Leases;
  readonly maintenance: Maintenance;
  readonly cluster: Cluster;
  readonly auth: Auth;

  members(options?: CallOptions): Promise<Members>;
  /**
   * Yields the present members, and then each committed change. A slow reader gets only the
   * latest.
   */
  watchMembers(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<Members>;

  /**
   * Always settles, within `closeTimeoutMs`. Calls that still wait reject with CLOSED, and say
   * whether they may have applied. You may call it twice.
   */
  close(): Promise<void>;
}
