/** d-engine/keyv: a store for Keyv 5 and 6, and thus for cache-manager and @nestjs/cache-manager. */
import { BULK_ITEMS_MAX } from "../../../client/limits.ts";
import { whenOpen, type WhenOpen } from "../../../adapters/when-open.ts";
import type { Client } from "../../../client/client.ts";
import { shortened } from "../../../client/scope/record-names.ts";
import { checkList, checkOptions, checkTimeout, describeValue } from "../../../client/validation.ts";
import { EngineError, invalidArgument } from "../../../errors.ts";
import type { NamedCache } from "../client/named-cache.ts";
import { CACHE_KEY_BYTES_MAX, CACHE_TTL_MS_MAX } from "../limits.ts";
import { CallOrder } from "./call-order.ts";

export interface KeyvStoreOptions {
  /** The name of the cache. Defaults to "keyv". */
  readonly name?: string | undefined;
  /** Timeout of each call. Defaults to the client's. */
  readonly timeoutMs?: number | undefined;
}

/** The storage adapter of Keyv 5 and 6. `expiry` is a TTL in milliseconds, or under Keyv 6, a time like Date.now(). */
export interface KeyvStore {
  /** Set by Keyv. clear() and iterator() cover only this namespace. */
  namespace: string | undefined;
  get<Value>(key: string): Promise<Value | undefined>;
  getMany<Value>(keys: readonly string[]): Promise<(Value | undefined)[]>;
  has(key: string): Promise<boolean>;
  hasMany(keys: readonly string[]): Promise<boolean[]>;
  /** If the value cannot be cached, it deletes the key and rejects. */
  set(key: string, value: unknown, expiry?: number): Promise<boolean>;
  setMany(entries: readonly { key: string; value: unknown; ttl?: number; expires?: number }[]): Promise<boolean[]>;
  delete(key: string): Promise<boolean>;
  /** Under Keyv 5, it resolves with whether any key existed, as @keyv/redis does. */
  deleteMany(keys: readonly string[]): Promise<boolean[]>;
  clear(): Promise<void>;
  iterator<Value>(): AsyncGenerator<[string, Awaited<Value>], void>;
  /** Waits for the calls that have been made. The client stays open. */
  disconnect(): Promise<void>;
  /** Failed calls reject. Under Keyv 5, which reports only failed writes itself, a failed read also emits "error". */
  on(event: string, listener: (...values: never[]) => void): this;
}

/**
 * Creates a store whose entries are in `client.cache(name)`, under their namespace and a slash. Closing the client is up to the
 * application. Given the promise of a client, calls wait for it. Throws INVALID_ARGUMENT.
 *
 * Pass it to Keyv as `new Keyv({ store: createKeyvStore(engine) })`, and give each Keyv its own.
 */
export function createKeyvStore(client: Client | PromiseLike<Client>, options?: KeyvStoreOptions): KeyvStore {
  checkOptions(options, new Set(["name", "timeoutMs"]), "options");
  const { name = "keyv", timeoutMs } = options ?? {};
  checkTimeout(timeoutMs);
  const cache = whenOpen(client, (opened) => opened.cache(name) as Cache);
  return new CacheStore(cache, timeoutMs);
}

type Cache = NamedCache<unknown>;

/** What is stored under the hash of a key, so that iterator() can yield the key. */
interface HashedEntry {
  readonly key: string;
  readonly value?: unknown;
  readonly base64?: string;
}

class CacheStore implements KeyvStore {
  /** Keyv 5 offers iterator() only for the dialects that it knows. */
  readonly opts = { dialect: "etcd" };
  readonly #cache: WhenOpen<Cache>;
  readonly #call: { readonly timeoutMs: number } | undefined;
  readonly #order = new CallOrder();
  readonly #errorListeners = new Set<(error: never) => void>();
  #namespace: string | undefined;
  #prefix = "/";
  #isKeyv6 = false;

  constructor(cache: WhenOpen<Cache>, timeoutMs: number | undefined) {
    this.#cache = cache;
    this.#call = timeoutMs === undefined ? undefined : { timeoutMs };
  }

  /** Only Keyv 6 reads this, when it adopts the store. It then passes times of expiry instead of TTLs. */
  get capabilities(): object {
    this.#isKeyv6 = true;
    return { expires: true };
  }

  get namespace(): string | undefined {
    return this.#namespace;
  }

  set namespace(namespace: string | undefined) {
    this.#namespace = namespace;
    // No prefix starts with another.
    this.#prefix = `${shortened(String(namespace ?? "").replaceAll(/[%/#]/g, encodeURIComponent))}/`;
  }

  get<Value>(key: string): Promise<Value | undefined> {
    const open = this.#cache.value;
    if (open === undefined || !this.#order.isIdle) return this.#read((cache) => this.#get(cache, key) as Value | undefined);
    // Most reads come from memory, and then need no turn.
    try {
      const name = this.#keyOf(key);
      const value = open.read(name, this.#call);
      if (typeof value === "string" && !this.#isHashed(name)) return Promise.resolve(value as Value);
      return this.#read(() => this.#getInTurn(name, () => value) as Value | undefined);
    } catch (error) {
      return this.#read(() => Promise.reject(error as Error));
    }
  }

  getMany<Value>(keys: readonly string[]): Promise<(Value | undefined)[]> {
    return this.#read((cache) => inBulk(keys, (key) => this.#get(cache, key)) as Promise<(Value | undefined)[]>);
  }

  async has(key: string): Promise<boolean> {
    return (await this.hasMany([key]))[0]!;
  }

  hasMany(keys: readonly string[]): Promise<boolean[]> {
    return this.#read((cache) => inBulk(keys, (key) => this.#has(cache, key)));
  }

  set(key: string, value: unknown, expiry?: number): Promise<boolean> {
    return this.#use((cache) => this.#set(cache, key, value, expiry));
  }

  setMany(entries: Parameters<KeyvStore["setMany"]>[0]): Promise<boolean[]> {
    return this.#use((cache) => inBulk(entries, ({ key, value, ttl, expires }) => this.#set(cache, key, value, expires ?? ttl)));
  }

  delete(key: string): Promise<boolean> {
    return this.#use((cache) => this.#delete(cache, key));
  }

  async deleteMany(keys: readonly string[]): Promise<boolean[]> {
    const deleted = await this.#use((cache) => inBulk(keys, (key) => this.#delete(cache, key)));
    return this.#isKeyv6 ? deleted : (deleted.includes(true) as never);
  }

  async clear(): Promise<void> {
    await this.#use((cache) => this.#write(undefined, 0, () => cache.deletePrefix(this.#prefix, this.#call)));
  }

  async *iterator<Value>(): AsyncGenerator<[string, Awaited<Value>], void> {
    const prefix = this.#prefix;
    await this.disconnect();
    let cursor: string | undefined;
    do {
      const options = { ...this.#call, prefix, cursor };
      const page = await this.#read((cache) => cache.list(options));
      for (const { key, value } of page.entries) {
        if (this.#isHashed(key)) yield [(value as HashedEntry).key, valueOfHashed(value) as Awaited<Value>];
        else yield [key.slice(prefix.length).replace(/^##/, "#"), value as Awaited<Value>];
      }
      ({ cursor } = page);
    } while (cursor !== undefined);
  }

  disconnect(): Promise<void> {
    return this.#use(() => this.#write(undefined, 0, () => Promise.resolve()));
  }

  on(event: string, listener: (...values: never[]) => void): this {
    if (event === "error") this.#errorListeners.add(listener);
    return this;
  }

  /** Waits for the client. Returns a promise only if the call has to wait, or has failed. */
  #use<T>(call: (cache: Cache) => T): T | Promise<Awaited<T>> {
    const cache = this.#cache.value;
    if (cache === undefined) return this.#cache.use(() => Promise.resolve(this.#use(call)));
    try {
      this.#order.checkCapacity();
      return call(cache);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  #read<T>(call: (cache: Cache) => T | Promise<T>): Promise<T> {
    const result = this.#use(call);
    if (this.#isKeyv6 || !(result instanceof Promise)) return Promise.resolve(result);
    return result.catch((error: unknown) => {
      for (const listener of this.#errorListeners) listener(error as never);
      throw error;
    });
  }

  #write<T>(key: string | undefined, bytes: number, start: () => Promise<T>): Promise<T> {
    return this.#order.run({ key, isRead: false, bytes, start }) as Promise<T>;
  }

  #get(cache: Cache, original: string): unknown {
    const key = this.#keyOf(original);
    return this.#getInTurn(key, () => cache.read(key, this.#call));
  }

  #getInTurn(key: string, start: () => unknown): unknown {
    const value = this.#order.run({ key, isRead: true, bytes: 0, start });
    return this.#isHashed(key) ? Promise.resolve(value).then(valueOfHashed) : value;
  }

  async #has(cache: Cache, original: string): Promise<boolean> {
    const key = this.#keyOf(original);
    return (await this.#order.run({ key, isRead: true, bytes: 0, start: () => cache.getTtl(key, this.#call) })) !== undefined;
  }

  #set(cache: Cache, original: string, value: unknown, expiry: number | undefined): Promise<boolean> {
    const key = this.#keyOf(original);
    const stored = this.#isHashed(key) ? toHashedEntry(original, value) : value;
    return this.#write(key, typeof value === "string" || value instanceof Uint8Array ? value.length : 0, () => {
      try {
        const ttlMs = this.#ttlOf(expiry);
        return ttlMs > 0
          ? cache.store(key, stored, { ttlMs, timeoutMs: this.#call?.timeoutMs })
          : cache.delete(key, this.#call).then(() => true);
      } catch (error) {
        // Keyv turns the rejection into an event, so the older value would still be served.
        if (EngineError.is(error, "INVALID_ARGUMENT")) return cache.delete(key, this.#call).then(() => Promise.reject(error));
        throw error;
      }
    });
  }

  #delete(cache: Cache, original: string): Promise<boolean> {
    const key = this.#keyOf(original);
    return this.#write(key, 0, () => cache.delete(key, this.#call));
  }

  /**
   * Keys are often URLs, whose length the application does not choose. One that is too long is replaced by "#" and its hash, so
   * another that starts with "#" gets a second one. As on Redis, a lone surrogate becomes a replacement character.
   */
  #keyOf(original: string): string {
    const key = String(original).toWellFormed();
    const escaped = key[0] === "#" ? `#${key}` : key;
    const whole = this.#prefix + escaped;
    const fits = 3 * whole.length <= CACHE_KEY_BYTES_MAX || Buffer.byteLength(whole) <= CACHE_KEY_BYTES_MAX;
    return fits ? whole : this.#prefix + shortened(escaped);
  }

  #isHashed(key: string): boolean {
    return key[this.#prefix.length] === "#" && key[this.#prefix.length + 1] !== "#";
  }

  /** Keyv 5 passes on whatever it was given, such as a string from the environment. Throws INVALID_ARGUMENT. */
  #ttlOf(expiry: unknown): number {
    if (this.#isKeyv6 ? expiry === undefined : !expiry) return Number.POSITIVE_INFINITY;
    // oxlint-disable-next-line no-restricted-globals -- Keyv has computed it from the real time
    const ttlMs = Math.ceil(Number(expiry) - (this.#isKeyv6 ? Date.now() : 0));
    if (Number.isNaN(ttlMs)) throw invalidArgument("ttl", `must be a number of milliseconds, got ${describeValue(expiry)}`);
    return ttlMs > CACHE_TTL_MS_MAX ? Number.POSITIVE_INFINITY : ttlMs;
  }
}

function inBulk<Item, Result>(items: readonly Item[], call: (item: Item) => Result): Promise<Awaited<Result>[]> {
  checkList(items, "keys", BULK_ITEMS_MAX);
  return Promise.all(items.map(call));
}

function toHashedEntry(key: string, value: unknown): HashedEntry {
  return value instanceof Uint8Array ? { key, base64: value.toBase64() } : { key, value };
}

function valueOfHashed(entry: unknown): unknown {
  const { value, base64 } = (entry ?? {}) as HashedEntry;
  return base64 === undefined ? value : Buffer.from(base64, "base64");
}
