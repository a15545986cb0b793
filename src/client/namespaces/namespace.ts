/**
 * A client confined to a prefix. It forwards the primitives to its parent with rewritten keys.
 * Features are built on the primitives, so locks, tasks and views stay under the prefix
 * automatically.
 */
import { TxnBudget } from "../calls/txn-budget.ts";
import { POINT_READS_MAX } from "../../core/limits.ts";
import { checkList } from "../validation.ts";
import { EngineError } from "../../errors.ts";
import { withKeyName } from "../calls/arguments.ts";
import { checkSubscribeOptions } from "../validation.ts";
import type { Client, Features } from "../client.ts";
import type { Cluster, Maintenance, Members } from "../cluster.ts";
import type {
  CallOptions,
  DeleteOptions,
  DeleteResult,
  IncrementOptions,
  Key,
  KeyRange,
  KeyValue,
  PutOptions,
  PutResult,
  RangeOptions,
  RangeResult,
  ReadOptions,
  Revision,
  Scan,
  Target,
  Value,
  KeyHistoryOptions,
  KeyVersion,
} from "../kv.ts";
import type { Lease, LeaseOptions, Leases } from "../lease.ts";
import type { Op, Txn, TxnResult } from "../transaction.ts";
import { decodeText, encodeText } from "../../host/text.ts";
import type { Watch, WatchOptions } from "../watch.ts";
import type { CloseOptions } from "../background-work.ts";
import { checkCloseOptions } from "../shutdown.ts";
import { Cancellation } from "../../host/async/cancellation.ts";
import { closedError } from "../scope/feature-errors.ts";
import type { Scope } from "../scope/scope.ts";
import { closingIterator, derivedStream } from "../views/closing-iterator.ts";
import { KeyPrefix } from "./key-prefix.ts";
import type { Auth } from "../auth.ts";
import type { Page, PageOptions } from "../common-types.ts";
import type { Primitives } from "../primitives.ts";
import { AuthCalls } from "../auth/auth-calls.ts";
import { ClusterCalls } from "../cluster/cluster-calls.ts";

// oxlint-disable typescript/no-unsafe-declaration-merging

// The constructor defines these methods.
export interface Namespace extends Features {}

function deniedError(): EngineError {
  return new EngineError("PERMISSION_DENIED", "cluster-wide calls are not available in a namespace", { access: "admin" });
}

const deny = (): Promise<never> => Promise.reject(deniedError());

/** Returns an object that denies every method of the class. */
function denyAll<T extends object>({ prototype }: { readonly prototype: T }): T {
  const methods = Object.getOwnPropertyNames(prototype).filter((name) => name !== "constructor");
  return Object.fromEntries(methods.map((name) => [name, deny])) as T;
}

const NO_CLUSTER: Cluster = denyAll(ClusterCalls);
const NO_AUTH: Auth = denyAll(AuthCalls);
const NO_MAINTENANCE: Maintenance = {
  status: deny,
  getDiagnostics: deny,
  compact: deny,
  hash: deny,
  disarm: deny,
  snapshot: () => ({ [Symbol.asyncIterator]: () => ({ next: deny }) }),
};

export class Namespace implements Client {
  readonly cluster: Cluster = NO_CLUSTER;
  readonly maintenance: Maintenance = NO_MAINTENANCE;
  readonly auth: Auth = NO_AUTH;
  readonly leases: Leases;
  readonly #parentClient: Client;
  readonly #prefix: KeyPrefix;
  readonly #scope: Scope;
  /** Stops streams and keep-alives, but only after the features, which need both, have closed. */
  readonly #cancellation = new Cancellation();

  constructor(parent: Client, prefix: string, addFeatures: (client: Primitives) => Scope) {
    this.#parentClient = parent;
    this.#prefix = new KeyPrefix(prefix);
    this.#scope = addFeatures(this);
    this.leases = confinedLeases(() => this.#parent.leases, this.#prefix);
    // Updates to a key share one queue, whichever namespace they come through.
    this.update = async (key, change, ...rest) => {
      const inner: typeof change = typeof change === "function" ? (kv) => change(this.#prefix.kv(kv)) : change;
      const result = await this.#parent.update(this.#prefix.key(key), inner, ...rest);
      return result && this.#prefix.putResult(result);
    };
  }

  get #parent(): Client {
    if (this.#cancellation.isCancelled()) throw closedError("namespace");
    return this.#parentClient;
  }

  // These methods forward all trailing arguments, so that the parent can reject a callback passed by mistake.

  async get(key: Key, ...rest: [ReadOptions?]): Promise<KeyValue | undefined> {
    return this.#prefix.kv(await this.#parent.get(this.#prefix.key(key), ...rest));
  }

  async getMany(keys: readonly Key[], ...rest: [ReadOptions?]): Promise<readonly (KeyValue | undefined)[]> {
    checkList(keys, "keys", POINT_READS_MAX);
    const prefixed = Array.from(keys, (key: Key) => this.#prefix.key(key));
    return (await this.#parent.getMany(prefixed, ...rest)).map((kv) => this.#prefix.kv(kv));
  }

  async range(range: KeyRange, ...rest: [(RangeOptions & PageOptions)?]): Promise<RangeResult & Page> {
    return this.#prefix.rangeResult(await this.#parent.range(this.#prefix.range(range), ...rest));
  }

  async count(range: KeyRange, ...rest: [ReadOptions?]): Promise<number> {
    return await this.#parent.count(this.#prefix.range(range), ...rest);
  }

  scan(range: KeyRange, ...rest: [Omit<RangeOptions, "sortBy">?]): Scan {
    return this.#wrapStream(this.#parent.scan(this.#prefix.range(range), ...rest), rest[0]?.signal, (kv) => this.#prefix.kv(kv));
  }

  async put(key: Key, value: Value | undefined, ...rest: [PutOptions?]): Promise<PutResult> {
    return this.#prefix.putResult(await withUnprefixedKey(key, this.#parent.put(this.#prefix.key(key), value!, ...rest)));
  }

  async delete(target: Target, ...rest: [DeleteOptions?]): Promise<DeleteResult> {
    return this.#prefix.deleteResult(await this.#parent.delete(this.#prefix.target(target), ...rest));
  }

  async compareAndSwap(key: Key, ...rest: [Value | undefined, Value, PutOptions?]): Promise<boolean> {
    return await this.#parent.compareAndSwap(this.#prefix.key(key), ...rest);
  }

  async increment(key: Key, ...rest: [number?, IncrementOptions?]): Promise<number> {
    return await withUnprefixedKey(key, this.#parent.increment(this.#prefix.key(key), ...rest));
  }

  async txn<S extends readonly Op[], F extends readonly Op[]>(txn: Txn<S, F>, ...rest: [CallOptions?]): Promise<TxnResult<S, F>> {
    const prefixed = this.#prefix.txn(txn, new TxnBudget(this.#scope.host));
    return this.#prefix.txnResult(prefixed, await this.#parent.txn(prefixed, ...rest)) as TxnResult<S, F>;
  }

  watch(target: Target, ...rest: [WatchOptions?]): Watch {
    const watch = this.#parent.watch(this.#prefix.target(target), ...rest);
    const stream = this.#wrapStream(watch, rest[0]?.signal, (batch) => this.#prefix.batch(batch));
    return { ...stream, requestProgress: (call) => watch.requestProgress(call) };
  }

  async getRevisionAt(time: Date | string, options?: CallOptions): Promise<Revision> {
    return await this.#parent.getRevisionAt(time, options);
  }

  async getRevisionTime(revision: Revision, options?: CallOptions): Promise<Date | undefined> {
    return await this.#parent.getRevisionTime(revision, options);
  }

  async *scanHistory(target: Target, options?: KeyHistoryOptions): AsyncGenerator<KeyVersion> {
    for await (const version of this.#parent.scanHistory(this.#prefix.target(target), options)) {
      const key = this.#prefix.strip(typeof version.key === "string" ? encodeText(version.key) : new Uint8Array(version.key));
      yield { ...version, key: decodeText(key) ?? key };
    }
  }

  async lease(options: LeaseOptions): Promise<Lease> {
    return this.#cancellation.abandonOnCancel(await this.#parent.lease(options));
  }

  async listMembers(options?: CallOptions): Promise<Members> {
    return await this.#parent.listMembers(options);
  }

  watchMembers(options: Pick<CallOptions, "signal"> = {}): AsyncIterable<Members> {
    const cancellation = this.#createStreamCancellation(checkSubscribeOptions(options));
    const members = this.#parent.watchMembers()[Symbol.asyncIterator]();
    cancellation.onCancel(() => void members.return?.());
    const close = (): void => cancellation.cancel(() => closedError("stream"));
    const finish = (): void => {
      close();
      if (cancellation.reason?.code === "ABORTED") cancellation.throwIfCancelled();
    };
    const stream = mapStream(members, (membership) => membership, finish);
    return { [Symbol.asyncIterator]: () => closingIterator(stream, close) };
  }

  async close(options?: CloseOptions): Promise<void> {
    const featuresClosed = this.#scope.close(checkCloseOptions(options));
    if (!this.#scope.isEmpty) await featuresClosed;
    this.#cancellation.cancel(() => closedError("namespace"));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Returns a Cancellation that fires with the namespace's or with the signal, and then unregisters itself. */
  #createStreamCancellation(signal: AbortSignal | undefined): Cancellation {
    const cancellation = new Cancellation();
    cancellation.cancelWith(this.#cancellation);
    cancellation.onCancel(cancellation.cancelOnAbort(signal));
    return cancellation;
  }

  /** Wraps a stream to strip the prefix from its keys. It throws CLOSED if the namespace closes first. */
  #wrapStream<T>(source: Scan<T>, signal: AbortSignal | undefined, strip: (element: T) => T): Scan<T> {
    const cancellation = this.#createStreamCancellation(signal);
    let isNamespaceClosed = false;
    cancellation.onCancel(() => {
      isNamespaceClosed = this.#cancellation.isCancelled();
      if (isNamespaceClosed) source.close().catch(() => {}); // Never rejects.
    });
    const close = (): Promise<void> => {
      cancellation.cancel(() => closedError("stream"));
      return source.close();
    };
    const finish = (): void => {
      cancellation.cancel(() => closedError("stream"));
      if (isNamespaceClosed) throw closedError("namespace");
    };
    return derivedStream(source, () => mapStream(source[Symbol.asyncIterator](), strip, finish), close);
  }
}

/** Makes errors name the unprefixed key. */
function withUnprefixedKey<T>(key: Key, call: Promise<T>): Promise<T> {
  return call.catch((error: unknown) => {
    throw withKeyName(error, key);
  });
}

/** Calls `finish` when the source ends or throws. */
async function* mapStream<T>(source: AsyncIterator<T>, map: (element: T) => T, finish: () => void): AsyncGenerator<T, void> {
  try {
    for await (const element of { [Symbol.asyncIterator]: () => source }) yield map(element);
  } catch (error) {
    finish();
    throw error;
  }
  finish();
}

/** Leases are not prefixed, but a namespace neither lists nor deletes attached keys outside its prefix. */
function confinedLeases(leases: () => Leases, prefix: KeyPrefix): Leases {
  return {
    list: async (options) => await leases().list(options),
    renew: async (id, options) => await leases().renew(id, options),
    get: async (id, options) => {
      const lease = await leases().get(id, options);
      return lease && { ...lease, keys: lease.keys.filter((key) => prefix.covers(key)).map((key) => prefix.strip(key)) };
    },
    revoke: async (id, options) => {
      const lease = await leases().get(id, { ...options, keys: true });
      if (lease?.keys.some((key) => !prefix.covers(key)) === true)
        throw new EngineError("PERMISSION_DENIED", `lease ${id} has keys outside the namespace`, { access: "write" });
      await leases().revoke(id, options);
    },
  };
}
