/**
 * A client confined to a prefix. It forwards the primitives to its parent with rewritten keys.
 * Recipes are built on the primitives, so locks, jobs and views stay under the prefix
 * automatically.
 */
import { EngineError } from "../../../errors.ts";
import { namingKey } from "../../calls/arguments.ts";
import { followSignal } from "../../checks.ts";
import type { Client, Primitives, Recipes } from "../../client.ts";
import type { Cluster, Maintenance, Members } from "../../cluster.ts";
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
  Scan,
  Target,
  Value,
} from "../../kv.ts";
import type { Lease, LeaseOptions, Leases } from "../../lease.ts";
import type { Op, Txn, TxnResult } from "../../transaction.ts";
import type { Watch, WatchOptions } from "../../watch.ts";
import { Ending } from "../ending.ts";
import { closedError } from "../failures.ts";
import type { Scope } from "../scope.ts";
import { closingIterator } from "./closing-iterator.ts";
import { KeyPrefix } from "./key-prefix.ts";
import type { Auth } from "../../auth.ts";

// oxlint-disable-next-line typescript/no-unsafe-declaration-merging -- the constructor calls addRecipes()
export interface Namespace extends Recipes {}

/** The methods common to scans and watches. */
type Stream<T> = AsyncIterable<T> & AsyncDisposable & Pick<Watch, "ready" | "close">;

function denied(): EngineError {
  return new EngineError("PERMISSION_DENIED", "cluster-wide calls are not available in a namespace", { access: "admin" });
}

const refuse = (): Promise<never> => Promise.reject(denied());

const NO_CLUSTER: Cluster = {
  moveLeader: refuse,
  add: refuse,
  remove: refuse,
  promote: refuse,
  demote: refuse,
  replace: refuse,
  repair: refuse,
  updateAddress: refuse,
  finishUpgrade: refuse,
};

const NO_MAINTENANCE: Maintenance = {
  status: refuse,
  compact: refuse,
  hash: refuse,
  disarm: refuse,
  backup: () => ({ [Symbol.asyncIterator]: () => ({ next: refuse }) }),
};

const NO_AUTH: Auth = {
  enable: refuse,
  disable: refuse,
  status: refuse,
  addUser: refuse,
  changePassword: refuse,
  deleteUser: refuse,
  users: refuse,
  grantRole: refuse,
  revokeRole: refuse,
  addRole: refuse,
  deleteRole: refuse,
  roles: refuse,
  grantPermission: refuse,
  revokePermission: refuse,
  setLimits: refuse,
  limits: refuse,
};

/** See the Client interface for method documentation. */
export class Namespace implements Client {
  readonly cluster: Cluster = NO_CLUSTER;
  readonly maintenance: Maintenance = NO_MAINTENANCE;
  readonly auth: Auth = NO_AUTH;
  readonly leases: Leases;
  readonly #parentClient: Client;
  readonly #prefix: KeyPrefix;
  readonly #scope: Scope;
  /** Stops streams and keep-alives, but only after the recipes, which need both, have closed. */
  readonly #ending = new Ending();

  constructor(parent: Client, prefix: string, addRecipes: (client: Primitives) => Scope) {
    this.#parentClient = parent;
    this.#prefix = new KeyPrefix(prefix);
    this.#scope = addRecipes(this);
    this.leases = confinedLeases(() => this.#parent.leases, this.#prefix);
    // Updates to a key share one queue, whichever namespace they come through.
    this.update = async (key, change, options) => {
      const inner: typeof change = typeof change === "function" ? (kv) => change(this.#prefix.kv(kv)) : change;
      const result = await this.#parent.update(this.#prefix.key(key), inner, options);
      return result && this.#prefix.putResult(result);
    };
  }

  get #parent(): Client {
    if (this.#ending.isOver()) throw closedError("namespace");
    return this.#parentClient;
  }

  async get(key: Key, options?: ReadOptions): Promise<KeyValue | undefined> {
    return this.#prefix.kv(await this.#parent.get(this.#prefix.key(key), options));
  }

  async getMany(keys: readonly Key[], options?: ReadOptions): Promise<readonly (KeyValue | undefined)[]> {
    const whole = Array.isArray(keys) ? Array.from(keys, (key: Key) => this.#prefix.key(key)) : keys;
    return (await this.#parent.getMany(whole, options)).map((kv) => this.#prefix.kv(kv));
  }

  async range(range: KeyRange, options?: RangeOptions): Promise<RangeResult> {
    return this.#prefix.rangeResult(await this.#parent.range(this.#prefix.range(range), options));
  }

  async count(range: KeyRange, options?: ReadOptions): Promise<number> {
    return await this.#parent.count(this.#prefix.range(range), options);
  }

  scan(range: KeyRange, options?: Omit<RangeOptions, "sortBy">): Scan {
    return this.#stream(this.#parent.scan(this.#prefix.range(range), options), options?.signal, (kv) => this.#prefix.kv(kv));
  }

  async put(key: Key, value: Value | undefined, options?: PutOptions): Promise<PutResult> {
    return this.#prefix.putResult(await ofKey(key, this.#parent.put(this.#prefix.key(key), value!, options)));
  }

  async delete(target: Target, options?: DeleteOptions): Promise<DeleteResult> {
    return this.#prefix.deleteResult(await this.#parent.delete(this.#prefix.target(target), options));
  }

  async compareAndSwap(key: Key, expected: Value | undefined, value: Value, options?: PutOptions): Promise<boolean> {
    return await this.#parent.compareAndSwap(this.#prefix.key(key), expected, value, options);
  }

  async increment(key: Key, by?: number, options?: IncrementOptions): Promise<number> {
    return await ofKey(key, this.#parent.increment(this.#prefix.key(key), by, options));
  }

  async txn<const S extends readonly Op[] = readonly [], const F extends readonly Op[] = readonly []>(
    txn: Txn<S, F>,
    options?: CallOptions,
  ): Promise<TxnResult<S, F>> {
    const whole = this.#prefix.txn(txn);
    return this.#prefix.txnResult(whole, await this.#parent.txn(whole, options)) as TxnResult<S, F>;
  }

  watch(target: Target, options?: WatchOptions): Watch {
    const watch = this.#parent.watch(this.#prefix.target(target), options);
    const stream = this.#stream(watch, options?.signal, (batch) => this.#prefix.batch(batch));
    return { ...stream, requestProgress: () => watch.requestProgress() };
  }

  async lease(options: LeaseOptions): Promise<Lease> {
    return this.#ending.abandons(await this.#parent.lease(options));
  }

  async members(options?: CallOptions): Promise<Members> {
    return await this.#parent.members(options);
  }

  watchMembers(options: Pick<CallOptions, "signal"> = {}): AsyncIterable<Members> {
    const ending = this.#endingOfStream(followSignal(options));
    const members = this.#parent.watchMembers({ signal: ending.signal });
    const close = (): void => ending.end(() => closedError("stream"));
    return {
      [Symbol.asyncIterator]: () =>
        closingIterator(
          mapped(members[Symbol.asyncIterator](), (each) => each, close),
          close,
        ),
    };
  }

  async close(): Promise<void> {
    const recipesClosed = this.#scope.close();
    if (!this.#scope.isEmpty) await recipesClosed;
    this.#ending.end(() => closedError("namespace"));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Returns an Ending that fires with the namespace's or with the signal, and then unregisters itself. */
  #endingOfStream(signal: AbortSignal | undefined): Ending {
    const ending = new Ending();
    ending.onEnd(ending.endWith(this.#ending));
    ending.onEnd(ending.endOnAbort(signal));
    return ending;
  }

  /** Wraps a stream to strip the prefix from its keys. It throws CLOSED if the namespace closes first. */
  #stream<T>(source: Stream<T>, signal: AbortSignal | undefined, strip: (element: T) => T): Stream<T> {
    const ending = this.#endingOfStream(signal);
    let isCutOff = false;
    ending.onEnd(() => {
      isCutOff = this.#ending.isOver();
      if (isCutOff) source.close().catch(() => {}); // Never rejects.
    });
    const close = (): Promise<void> => {
      ending.end(() => closedError("stream"));
      return source.close();
    };
    const finish = (): void => {
      ending.end(() => closedError("stream"));
      if (isCutOff) throw closedError("namespace");
    };
    return {
      ready: () => source.ready(),
      close,
      [Symbol.asyncDispose]: close,
      [Symbol.asyncIterator]: () => closingIterator(mapped(source[Symbol.asyncIterator](), strip, finish), close),
    };
  }
}

/** Makes errors name the unprefixed key. */
async function ofKey<T>(key: Key, call: Promise<T>): Promise<T> {
  try {
    return await call;
  } catch (error) {
    throw namingKey(error, key);
  }
}

/** Calls `finish` when the source ends or throws. */
async function* mapped<T>(source: AsyncIterator<T>, map: (element: T) => T, finish: () => void): AsyncGenerator<T, void> {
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
